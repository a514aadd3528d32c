//! Runs test programs concurrently. Most tests wait for timers and disks, so one program alone
//! leaves the cores idle.

use std::collections::VecDeque;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::process::{Command, Output, Stdio};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Instant;

use anyhow::{Context, Result};

use super::program::{Program, Selection};
use super::timing::Timing;
use crate::jobs::cores;
use crate::step;
use crate::summary::{Outcome, Summary};

/// Long programs whose tests mostly wait for servers, so more of them run at a time.
const WAITING: [&str; 4] =
    ["tests/e2e e2e", "tests/e2e quick", "crates/node services", "crates/region region"];
/// The longest unit tests. Like [`WAITING`], they start first, so that they do not end alone.
const LONG_UNIT_TESTS: &str = "crates/storage unit";

/// A program that uses all cores. It runs alone, because it would starve tests with deadlines.
pub const ALONE: &str = "tests/sim sim";

/// One run of a test program.
pub struct Job {
    /// The name of the program.
    pub name: String,
    /// The program with its filters and environment.
    pub command: Command,
    /// The tests that the program must run, in the harness's order.
    pub selected: Vec<String>,
    /// How many of them run concurrently.
    threads: usize,
    shows_output: bool,
}

impl Job {
    /// A run of some tests of `program`.
    pub fn new(program: &Program, selection: &Selection) -> Self {
        let name = program.name();

        let usual_threads = if WAITING.contains(&name.as_str()) { 2 * cores() } else { cores() };
        let threads = std::env::var("RUST_TEST_THREADS").ok().and_then(|threads| threads.parse().ok());
        let threads = threads.unwrap_or(usual_threads);

        let mut command = program.command();
        command.args(selection.options()).arg(format!("--test-threads={threads}"));
        let selected = program.selected(selection).cloned().collect();
        Self { name, command, selected, threads, shows_output: false }
    }

    /// Prints the output of the program even if it passes.
    pub fn show_output(&mut self) {
        self.command.arg("--show-output");
        self.shows_output = true;
    }

    fn run(mut self) -> Result<Outcome> {
        let begun = Instant::now();
        let mut timing = Timing::new(self.selected.clone(), self.threads);
        let output = self.output(&mut timing).with_context(|| format!("cannot run {}", self.name))?;
        let mut outcome = Outcome::read(self.name, self.selected.len(), &output);
        outcome.durations = timing.finished;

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
    fn output(&mut self, timing: &mut Timing) -> io::Result<Output> {
        let begun = Instant::now();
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
            timing.read(&String::from_utf8_lossy(&line), begun.elapsed());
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
    let first = || WAITING.into_iter().chain([LONG_UNIT_TESTS]);
    jobs.sort_by_key(|job| first().position(|name| name == job.name).unwrap_or(usize::MAX));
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
            std::thread::spawn(move || _ = finished.send(job.run()));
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
