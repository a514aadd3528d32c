//! `cargo xtask search --busy`: runs the tests beside busy loops, to find those that depend on the
//! machine's speed.

use std::sync::mpsc::{TryRecvError, sync_channel};
use std::thread;
use std::time::Instant;

use anyhow::Result;

use super::program::Program;
use super::{Options, quick, runner, select, whole};
use crate::jobs::cores;
use crate::step;
use crate::summary::{SkipPolicy, Summary};

/// Each thread of a test then gets at most a quarter of a core.
const LOOPS_PER_CORE: usize = 4;
/// How often the quick tests run. `--all` takes much longer, and runs once.
const QUICK_RUNS: usize = 3;

/// Runs the tests that `args` select, as for `cargo xtask test`. The builds run without the loops.
///
/// # Errors
/// The build or a test failed. No further run follows a failed one.
pub fn run(args: &[String]) -> Result<()> {
    let options = Options::parse(args)?;
    let profile = options.set_up()?;
    let programs = if options.is_quick() { quick::build()? } else { Program::build_all(profile)? };
    let loops = LOOPS_PER_CORE * cores();
    let runs = if options.all { 1 } else { QUICK_RUNS };

    for run in 1..=runs {
        let is_whole = options.all && options.filters.is_empty();
        let jobs = if is_whole { whole::jobs(&programs, &options) } else { select(&programs, &options)? };
        let mut summary = Summary::default();

        let begun = Instant::now();
        beside_busy_loops(loops, || runner::run(jobs, &mut summary))?;

        let took = step::minutes_and_seconds(begun.elapsed());
        eprintln!("\nRun {run} of {runs} beside {loops} busy loops took {took}.");
        summary.conclude(SkipPolicy::from_environment())?;
    }
    Ok(())
}

/// The loops are threads, so they also end if this process is killed.
fn beside_busy_loops<T>(count: usize, work: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        let start_loop = |_| {
            let (running, ended) = sync_channel::<()>(1);
            scope.spawn(move || while ended.try_recv() == Err(TryRecvError::Empty) {});
            running
        };
        let _running: Vec<_> = (0..count).map(start_loop).collect();
        work()
    })
}
