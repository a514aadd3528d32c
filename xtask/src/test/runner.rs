//! Runs test programs concurrently. Most tests wait for timers and disks, so one program alone
//! leaves the cores idle.

use std::collections::VecDeque;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::process::{Command, Output, Stdio};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Instant;

use anyhow::{Context, Result};

use super::program::{Program, Selection};
use crate::jobs::cores;
use crate::step;
use crate::summary::{Outcome, Summary};

/// The longest program. It starts first, and the others run beside it.
const LONGEST: &str = "tests/e2e e2e";

/// A program that uses all cores. It runs alone, because it would starve tests with deadlines.
const ALONE: &str = "tests/sim sim";

/// One run of a test program.
pub struct Job {
    /// The name of the program.
    pub name: String,
    /// The program with its filters and environment.
    pub command: Command,
    /// The number of tests that the program must run.
    selected: usize,
    shows_output: bool,
}

impl Job {
    /// A run of some tests of `program`.
    pub fn new(program: &Program, selection: &Selection) -> Self {
        let selected = program.count(selection);
        let mut job =
            Self { name: program.name(), command: program.command(), selected, shows_output: false };
        job.command.args(selection.options());

        // The harness runs one test for each core, but these tests mostly wait for their clusters.
        if job.name == LONGEST && std::env::var_os("RUST_TEST_THREADS").is_none() {
            job.command.arg(format!("--test-threads={}", (3 * cores()).div_ceil(2)));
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
        let output = self.output().with_context(|| format!("cannot run {}", self.name))?;
        let outcome = Outcome::read(self.name, self.selected, &output);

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

    /// Collects the program's output. Slow and failed tests are named immediately, so that the log
    /// of an aborted run has them too.
    fn output(&mut self) -> io::Result<Output> {
        let mut child = self.command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let lines = BufReader::new(child.stdout.take().expect("stdout is piped")).split(b'\n');
        let mut errors = child.stderr.take().expect("stderr is piped");
        let reading_errors = std::thread::spawn(move || {
            let mut stderr = Vec::new();
            errors.read_to_end(&mut stderr).map(|_| stderr)
        });

        let mut stdout = Vec::new();
        for line in lines {
            let line = line?;
            if line.ends_with(b" ... FAILED") || line.ends_with(b" has been running for over 60 seconds") {
                eprintln!("    {}: {}", self.name, String::from_utf8_lossy(&line));
            }
            stdout.extend(line);
            stdout.push(b'\n');
        }

        let stderr = reading_errors.join().expect("reading does not panic")?;
        Ok(Output { status: child.wait()?, stdout, stderr })
    }
}

/// Runs all jobs, also after one has failed, and adds their outcomes to `summary`.
pub fn run(mut jobs: Vec<Job>, summary: &mut Summary) -> Result<()> {
    eprintln!("\n==> tests");
    jobs.sort_by_key(|job| job.name != LONGEST);
    let (alone, together) = jobs.into_iter().partition(|job| job.name == ALONE);

    // Each program has a thread for each core, so a program for each core would overload a large
    // machine, and starve the tests that have deadlines.
    run_queue(together, 1 + cores().isqrt(), summary)?;
    run_queue(alone, 1, summary)
}

fn run_queue(mut waiting: VecDeque<Job>, concurrent_max: usize, summary: &mut Summary) -> Result<()> {
    let (finished, outcomes) = sync_channel(concurrent_max);
    let mut running = Vec::new();
    loop {
        while running.len() < concurrent_max
            && let Some(job) = waiting.pop_front()
        {
            running.push(job.name.clone());
            let finished = finished.clone();
            std::thread::spawn(move || finished.send(job.run()));
        }
        if running.is_empty() {
            return Ok(());
        }

        match outcomes.recv_timeout(step::PROGRESS_EVERY) {
            Ok(outcome) => {
                let outcome = outcome?;
                // The unit tests of a package's library and of its binary have the same name.
                let position = running.iter().position(|name| *name == outcome.program);
                running.remove(position.expect("only a running job finishes"));
                summary.add(outcome);
            }
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {
                eprintln!("    still running: {}", running.join(", "));
            }
        }
    }
}
