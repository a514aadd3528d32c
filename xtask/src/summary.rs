//! Reads the output of test programs, and prints the last lines of a run: what was skipped and why,
//! and what failed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::process::Output;
use std::time::Duration;

use anyhow::{Result, ensure};
use pi_test_report::{NOTE, SKIPPED};

/// A module whose tests take less time together gets no line of its own.
const MODULE_LISTED_FROM: Duration = Duration::from_secs(5);

/// The result of one test program.
pub struct Outcome {
    /// The name of the program.
    pub program: String,
    /// The names of the failed tests, or the exit status of a program that crashed.
    pub failures: Vec<String>,
    /// The name and duration of each test.
    pub durations: Vec<(String, Duration)>,
    /// Tests that ran completely and passed.
    passed: usize,
    /// Tests that skipped all or some of their checks.
    skipped: usize,
    /// `test: reason` for each skip.
    skips: BTreeSet<String>,
    /// `test: fact` for each note.
    notes: BTreeSet<String>,
}

impl Outcome {
    /// Reads the lines of the test harness and of `pi_test_report`. A program that did not run all
    /// `selected` tests has failed, whatever its exit status.
    pub fn read(program: String, selected: usize, output: &Output) -> Self {
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        let reported = |kind: &str| -> BTreeSet<String> {
            stderr.lines().filter_map(|line| line.strip_prefix(kind)).map(str::to_owned).collect()
        };
        let skips = reported(SKIPPED);

        let passed_or_skipped = passed_by_harness(&stdout).unwrap_or(0);
        let mut failures = Vec::new();
        if !output.status.success() {
            let failed = stdout.lines().filter_map(|line| line.strip_circumfix("test ", " ... FAILED"));
            failures.extend(failed.map(str::to_owned));
            if failures.is_empty() {
                failures.push(format!("the program ended with {}", output.status));
            }
        } else if passed_or_skipped != selected {
            failures.push(format!("the program ran {passed_or_skipped} of {selected} selected tests"));
        }

        // The harness counts a test that skipped its checks as passed.
        let mut skipped: BTreeSet<&str> =
            skips.iter().filter_map(|skip| Some(skip.split_once(": ")?.0)).collect();
        skipped.retain(|test| !failures.iter().any(|failed| failed == test));
        let skipped = skipped.len();
        let passed = passed_or_skipped.saturating_sub(skipped);

        Self { program, failures, durations: Vec::new(), passed, skipped, skips, notes: reported(NOTE) }
    }
}

/// The number in the last line like `test result: ok. 12 passed; 0 failed; …`.
fn passed_by_harness(stdout: &str) -> Option<usize> {
    let result = stdout.lines().rev().find_map(|line| line.strip_prefix("test result: "))?;
    result.split(' ').nth(1)?.parse().ok()
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} passed", self.program, self.passed)?;
        if self.skipped > 0 {
            write!(f, ", {} skipped", self.skipped)?;
        }
        if !self.failures.is_empty() {
            write!(f, ", {} FAILED", self.failures.len())?;
        }
        Ok(())
    }
}

/// What a skipped test means for the run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SkipPolicy {
    /// The run lists the skip and passes.
    List,
    /// The run lists the skip and fails.
    Fail,
}

impl SkipPolicy {
    /// A skip fails the run in CI, where the variable `CI` is set.
    pub fn from_environment() -> Self {
        match std::env::var("CI").unwrap_or_default().as_str() {
            "" | "0" | "false" => Self::List,
            _ => Self::Fail,
        }
    }

    fn apply(self, skipped: usize) -> Result<()> {
        ensure!(skipped == 0 || self == Self::List, "{skipped} skipped. CI must run every test and check");
        Ok(())
    }
}

/// The results of all programs of a run.
#[derive(Default)]
pub struct Summary {
    outcomes: Vec<Outcome>,
    /// `check: reason` for each check that could not run.
    skipped_checks: Vec<String>,
}

impl Summary {
    /// Adds the result of a program.
    pub fn add(&mut self, outcome: Outcome) {
        self.outcomes.push(outcome);
    }

    /// Lists a check that could not run. Like a skipped test, it fails a run in CI.
    pub fn skip_check(&mut self, check: &str, reason: &str) {
        self.skipped_checks.push(format!("{check}: {reason}"));
    }

    /// Whether no test and no program has failed.
    pub fn has_passed(&self) -> bool {
        self.outcomes.iter().all(|outcome| outcome.failures.is_empty())
    }

    /// The names of the failed tests. The failure of a whole program is a sentence, and is omitted.
    pub fn failed_tests(&self) -> impl Iterator<Item = &str> {
        let failures = self.outcomes.iter().flat_map(|outcome| &outcome.failures);
        failures.map(String::as_str).filter(|failure| !failure.contains(' '))
    }

    /// The `count` slowest tests, each after the name of its program.
    pub fn slowest(&self, count: usize) -> Vec<(String, Duration)> {
        let mut tests = Vec::new();
        for Outcome { program, durations, .. } in &self.outcomes {
            tests.extend(durations.iter().map(|(test, took)| (format!("{program}, {test}"), *took)));
        }

        tests.sort_by_key(|(_, took)| Reverse(*took));
        tests.truncate(count);
        tests
    }

    /// The total duration of each module's tests, longest first. Short modules share a row.
    pub fn modules(&self) -> Vec<(String, Duration)> {
        let mut totals = BTreeMap::<String, Duration>::new();
        for Outcome { program, durations, .. } in &self.outcomes {
            for (test, took) in durations {
                let mut modules = Vec::from_iter(test.split("::"));
                modules.pop();
                // Two levels, as in `kubernetes::deploy`, include the modules below them.
                modules.truncate(2);

                let name = format!("{program} {}", modules.join("::"));
                *totals.entry(name.trim_end().to_owned()).or_default() += *took;
            }
        }

        let (mut rows, short): (Vec<_>, Vec<_>) =
            totals.into_iter().partition(|(_, took)| *took >= MODULE_LISTED_FROM);
        rows.sort_by_key(|(_, took)| Reverse(*took));
        rows.push(("all other modules".to_owned(), short.iter().map(|(_, took)| took).sum()));
        rows
    }

    /// Prints the summary.
    ///
    /// # Errors
    /// A test failed, or was skipped against `policy`.
    pub fn conclude(&self, policy: SkipPolicy) -> Result<()> {
        println!("{self}");

        let failed = self.sum(|outcome| outcome.failures.len());
        ensure!(failed == 0, "{failed} failed. To repeat one: cargo xtask test [--all] NAME");
        policy.apply(self.skipped())
    }

    /// Ends a run without tests: prints the skipped checks.
    ///
    /// # Errors
    /// A check was skipped against `policy`.
    pub fn conclude_checks(&self, policy: SkipPolicy) -> Result<()> {
        self.skipped_checks.iter().for_each(|check| println!("{SKIPPED}{check}"));
        policy.apply(self.skipped())
    }

    fn skipped(&self) -> usize {
        self.sum(|outcome| outcome.skipped) + self.skipped_checks.len()
    }

    fn sum(&self, count: impl Fn(&Outcome) -> usize) -> usize {
        self.outcomes.iter().map(count).sum()
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Outcome { program, notes, .. } in &self.outcomes {
            notes.iter().try_for_each(|note| writeln!(f, "{NOTE}{program}, {note}"))?;
        }
        for Outcome { program, skips, .. } in &self.outcomes {
            skips.iter().try_for_each(|skip| writeln!(f, "{SKIPPED}{program}, {skip}"))?;
        }
        self.skipped_checks.iter().try_for_each(|check| writeln!(f, "{SKIPPED}{check}"))?;
        for Outcome { program, failures, .. } in &self.outcomes {
            failures.iter().try_for_each(|failure| writeln!(f, "FAILED {program}, {failure}"))?;
        }

        let passed = self.sum(|outcome| outcome.passed);
        let failed = self.sum(|outcome| outcome.failures.len());
        write!(f, "{passed} passed, {failed} failed, {} skipped", self.skipped())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::{Command, ExitStatus};

    use super::*;

    const CHILD: &str = "PI_XTASK_TEST_CHILD";

    fn summary_of(output: &Output) -> Summary {
        Summary { outcomes: vec![Outcome::read("xtask unit".to_owned(), 1, output)], ..Summary::default() }
    }

    /// Runs the test `name` again in a real harness, with [`CHILD`] set.
    fn run_as_child(name: &str) -> Output {
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args([name, "--test-threads=2"]).env(CHILD, "1").output().unwrap()
    }

    #[test]
    fn a_skip_is_listed_and_fails_only_ci() {
        if std::env::var_os(CHILD).is_some() {
            pi_test_report::note("seed 7");
            pi_test_report::skip("it needs root");
            return pi_test_report::forward_skips("ok\nSKIPPED compose: no Docker\n");
        }

        let summary = summary_of(&run_as_child("a_skip_is_listed_and_fails_only_ci"));

        let test = "xtask unit, summary::tests::a_skip_is_listed_and_fails_only_ci";
        let expected = format!(
            "NOTE {test}: seed 7\nSKIPPED {test}: compose: no Docker\nSKIPPED {test}: it needs root\n\
             0 passed, 0 failed, 1 skipped"
        );
        assert_eq!(summary.to_string(), expected);
        assert!(summary.conclude(SkipPolicy::List).is_ok());
        assert!(summary.conclude(SkipPolicy::Fail).is_err());
    }

    #[test]
    fn a_check_without_its_release_is_listed_and_fails_only_ci() {
        let mut summary = Summary::default();
        summary.skip_check("programs", "no commit");

        assert_eq!(summary.to_string(), "SKIPPED programs: no commit\n0 passed, 0 failed, 1 skipped");
        assert!(summary.conclude(SkipPolicy::List).is_ok());
        assert!(summary.conclude(SkipPolicy::Fail).is_err());
        assert!(summary.conclude_checks(SkipPolicy::Fail).is_err());
    }

    #[test]
    fn a_failed_test_is_named_and_fails_the_run() {
        assert!(std::env::var_os(CHILD).is_none(), "the child fails on purpose");

        let summary = summary_of(&run_as_child("a_failed_test_is_named_and_fails_the_run"));

        let expected = "FAILED xtask unit, summary::tests::a_failed_test_is_named_and_fails_the_run\n\
                        0 passed, 1 failed, 0 skipped";
        assert_eq!(summary.to_string(), expected);
        assert!(summary.conclude(SkipPolicy::List).is_err());
    }

    #[test]
    fn a_program_that_leaves_out_a_selected_test_fails_the_run() {
        let summary = summary_of(&run_as_child("no_such_test"));

        assert!(summary.to_string().contains("ran 0 of 1 selected tests"), "{summary}");
        assert!(summary.conclude(SkipPolicy::List).is_err());
    }

    #[test]
    fn durations_add_up_by_module_and_short_modules_share_a_row() {
        let seconds = |(name, seconds): (&str, u64)| (name.to_owned(), Duration::from_secs(seconds));
        let tests = [
            ("cli::inputs::bom", 1),
            ("cli::options::all", 2),
            ("kubernetes::deploy::keys::rotates", 4),
            ("kubernetes::deploy::waits::ends", 3),
            ("outside_a_module", 9),
        ];
        let output = Output { status: ExitStatus::default(), stdout: Vec::new(), stderr: Vec::new() };
        let mut summary = summary_of(&output);
        summary.outcomes[0].durations = tests.map(seconds).to_vec();

        let expected = [("xtask unit", 9), ("xtask unit kubernetes::deploy", 7), ("all other modules", 3)];
        assert_eq!(summary.modules(), expected.map(seconds));
    }

    #[test]
    fn a_program_that_crashes_fails_the_run() {
        let stdout = b"running 2 tests\ntest first ... ok\n".to_vec();
        let summary = summary_of(&Output { status: ExitStatus::from_raw(6), stdout, stderr: Vec::new() });

        assert!(summary.to_string().contains("ended with signal: 6"), "{summary}");
        assert!(summary.conclude(SkipPolicy::List).is_err());
    }
}
