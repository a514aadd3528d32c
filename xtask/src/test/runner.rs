//! Runs test programs concurrently. Most tests wait for timers and disks, so one program alone
//! leaves the cores idle.

use std::collections::{BTreeSet, VecDeque};
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Instant;

use anyhow::{Context, Result};

use super::program::Program;
use super::summary::{Outcome, Summary};
use crate::step;

/// How many programs run concurrently. More would starve the tests that have deadlines.
const CONCURRENT_MAX: usize = 2;

/// The longest program. It starts first, and the others run beside it.
const LONGEST: &str = "tests/e2e e2e";
/// Concurrent tests in [`LONGEST`]. `tests/e2e/src/cluster.rs` limits their clusters.
const LONGEST_THREADS: &str = "--test-threads=3";

/// Programs that compute for a fixed time. They run alone, because any other program would reduce
/// the number of cases that they check.
const ALONE: [&str; 2] = ["tests/fuzz targets", "tests/sim sim"];

/// One run of a test program.
pub struct Job {
    /// The name of the program.
    pub name: String,
    /// The program with its filters and environment.
    pub command: Command,
    shows_output: bool,
}

impl Job {
    /// A run of all tests in `program`.
    pub fn new(program: &Program) -> Self {
        let mut job = Self { name: program.name(), command: program.command(), shows_output: false };
        if job.name == LONGEST && std::env::var_os("RUST_TEST_THREADS").is_none() {
            job.command.arg(LONGEST_THREADS);
        }
        job
    }

    /// Prints the output of the program even if it passes.
    pub fn show_output(&mut self) {
        self.command.arg("--show-output");
        self.shows_output = true;
    }

    fn run(mut self) -> Result<Outcome> {
        let begun = Instant::now();
        let output = self.command.output().with_context(|| format!("cannot start {}", self.name))?;
        let outcome = Outcome::read(self.name, &output);

        if self.shows_output || !outcome.failures.is_empty() {
            println!(
                "{}{}",
                String::from_utf8_lossy(&output.stdout),
                String::from_utf8_lossy(&output.stderr)
            );
        }
        eprintln!("    {outcome} in {:.1} s", begun.elapsed().as_secs_f64());
        Ok(outcome)
    }
}

/// Runs all jobs, also after one has failed, and adds their outcomes to `summary`.
pub fn run(mut jobs: Vec<Job>, summary: &mut Summary) -> Result<()> {
    eprintln!("\n==> tests");
    jobs.sort_by_key(|job| job.name != LONGEST);
    let (alone, together) = jobs.into_iter().partition(|job| ALONE.contains(&job.name.as_str()));

    run_queue(together, CONCURRENT_MAX, summary)?;
    run_queue(alone, 1, summary)
}

fn run_queue(mut waiting: VecDeque<Job>, concurrent_max: usize, summary: &mut Summary) -> Result<()> {
    let (finished, outcomes) = sync_channel(concurrent_max);
    let mut running = BTreeSet::new();
    loop {
        while running.len() < concurrent_max
            && let Some(job) = waiting.pop_front()
        {
            running.insert(job.name.clone());
            let finished = finished.clone();
            std::thread::spawn(move || finished.send(job.run()));
        }
        if running.is_empty() {
            return Ok(());
        }

        match outcomes.recv_timeout(step::PROGRESS_EVERY) {
            Ok(outcome) => {
                let outcome = outcome?;
                running.remove(&outcome.program);
                summary.add(outcome);
            }
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {
                eprintln!("    still running: {}", Vec::from_iter(running.clone()).join(", "));
            }
        }
    }
}
