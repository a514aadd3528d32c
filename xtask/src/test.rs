//! `cargo xtask test`: builds the tests and runs the quick ones, those that match a filter, or all.

mod busy;
pub mod prerelease;
mod program;
mod quick;
mod runner;
pub mod search;
mod timing;
mod whole;

use std::ffi::OsStr;
use std::path::Path;
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use lexopt::prelude::*;

use self::program::{Program, Selection};
use self::runner::Job;
use crate::setup::{self, Purpose};
use crate::step::{self, Profile};
use crate::summary::{SkipPolicy, Summary};
use crate::{compat, stages};

/// How many of the slowest tests a run lists.
const SLOWEST: usize = 10;

/// The command line of the task.
#[derive(Debug, Default, PartialEq, Eq)]
struct Options {
    /// `--all`: use optimised servers, and run every check and test of CI.
    all: bool,
    /// Run only the tests whose names contain one of these texts, and no other check.
    filters: Vec<String>,
    /// `--nocapture`: show what passed tests print.
    show_output: bool,
    /// `--seed`: replaces the recorded seeds.
    seed: Option<u64>,
}

impl Options {
    fn parse(args: &[String]) -> Result<Self> {
        let mut options = Self::default();
        let mut parser = lexopt::Parser::from_args(args);
        while let Some(arg) = parser.next()? {
            match arg {
                Long("all") => options.all = true,
                Long("nocapture" | "no-capture" | "show-output") => options.show_output = true,
                Long("seed") => options.seed = Some(parser.value()?.parse()?),
                Value(filter) => options.filters.push(filter.string()?),
                _ => bail!(arg.unexpected()),
            }
        }
        Ok(options)
    }

    /// Whether these options select the quick tests.
    fn is_quick(&self) -> bool {
        !self.all && self.filters.is_empty()
    }

    /// Installs what the tests need, and returns their profile.
    fn set_up(&self) -> Result<Profile> {
        if self.all {
            setup::run(Purpose::Test)?;
            setup::tools::for_tests()?;
            Ok(Profile::Optimised)
        } else {
            setup::run(Purpose::Demo)?;
            Ok(Profile::Quick)
        }
    }
}

/// Runs the checks and tests that `args` select.
///
/// # Errors
/// A check, the build or a test failed, or a test was skipped in CI.
pub fn run(args: &[String]) -> Result<()> {
    let begun = Instant::now();
    let options = Options::parse(args)?;
    let profile = options.set_up()?;

    let mut summary = Summary::default();
    let finished = if !options.filters.is_empty() {
        let jobs = select(&Program::build_all(profile)?, &options)?;
        stages::timed("tests", || runner::run(jobs, &mut summary))
    } else if options.all {
        whole::run(&options, &mut summary)
    } else {
        quick::run(&options, &mut summary)
    };

    eprintln!("\nThe stages:\n{}", stages::report());
    eprintln!("The tests' durations, added up by module:\n{}", stages::table(&summary.modules()));
    eprintln!("The slowest tests:\n{}", stages::table(&summary.slowest(SLOWEST)));
    eprintln!("The run took {}.", step::minutes_and_seconds(begun.elapsed()));
    if options.is_quick() {
        eprintln!(
            "`cargo xtask test --all` adds the slower tests, and checks format, lints and documentation."
        );
    }

    // A check can fail while the tests run, and must not hide their results.
    let concluded = summary.conclude(SkipPolicy::from_environment());
    finished.and(concluded)
}

/// `cargo xtask compat`: runs the checks and tests against the release that `args` name.
///
/// # Errors
/// The build, a check or a test failed.
pub fn run_against_release(args: &[String]) -> Result<()> {
    let mut summary = Summary::default();
    let released = compat::prepare(args, &mut summary)?;

    let programs = Program::build_all(Profile::Quick)?;
    let options = Options { filters: vec!["compat::".to_owned()], show_output: true, ..Options::default() };
    let mut jobs = select(&programs, &options)?;
    use_release(&mut jobs, &released);

    runner::run(jobs, &mut summary)?;
    summary.conclude(SkipPolicy::from_environment())
}

/// Runs the tests that match `filters` with these environment variables.
///
/// # Errors
/// The build or a test failed.
pub fn run_with_variables(filters: &[&str], variables: &[(&str, &OsStr)]) -> Result<()> {
    let programs = Program::build_all(Profile::Quick)?;
    let mut summary = Summary::default();
    for &filter in filters {
        let mut jobs =
            select(&programs, &Options { filters: vec![filter.to_owned()], ..Options::default() })?;
        for job in &mut jobs {
            job.command.envs(variables.iter().copied());
        }
        runner::run(jobs, &mut summary)?;
    }
    summary.conclude(SkipPolicy::from_environment())
}

/// Names the released programs for the tests in `tests/e2e/tests/e2e/upgrades/compat`.
fn use_release(jobs: &mut [Job], released: &Path) {
    for job in jobs {
        job.command.env(pi_test_report::RELEASED_BIN_DIR, released);
    }
}

/// One job for each program that has selected tests.
fn select(programs: &[Program], options: &Options) -> Result<Vec<Job>> {
    let selection = Selection { only_quick: options.is_quick(), ..Selection::of(&options.filters) };
    let jobs = Vec::from_iter(programs.iter().filter_map(|program| job(program, &selection, options)));
    ensure!(!jobs.is_empty(), "no test has {} in its name", options.filters.join(" or "));
    Ok(jobs)
}

/// The job that runs `selection`, unless `program` has no such test.
fn job(program: &Program, selection: &Selection, options: &Options) -> Option<Job> {
    if program.count(selection) == 0 {
        return None;
    }

    let mut job = Job::new(program, selection);
    if options.show_output {
        job.show_output();
    }
    if let Some(seed) = options.seed {
        job.command.envs([pi_test_report::SEED, "PROPTEST_RNG_SEED"].map(|name| (name, seed.to_string())));
    }
    if options.all {
        // The model of the state machine runs more random cases in an optimised program.
        job.command.env("PI_TEST_FULL", "1");
    }
    Some(job)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options> {
        Options::parse(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    fn selected(programs: &[Program], line: &str) -> Result<Vec<String>> {
        Ok(select(programs, &parse(line)?)?.into_iter().map(|job| job.name).collect())
    }

    #[test]
    fn a_misspelt_option_is_refused_instead_of_running_fewer_tests() {
        assert_eq!(parse("--al").unwrap_err().to_string(), "invalid option '--al'");
        assert!(
            parse("--seed quota").unwrap_err().to_string().starts_with("cannot parse argument \"quota\"")
        );
    }

    #[test]
    fn only_all_runs_the_model_at_its_full_size() {
        let programs = [Program::example("crates/state", "state", &["model"])];
        let is_full = |line| {
            let jobs = select(&programs, &parse(line).unwrap()).unwrap();
            jobs[0].command.get_envs().any(|(name, _)| name == "PI_TEST_FULL")
        };
        assert_eq!(["--all", "--all model", "model"].map(is_full), [true, true, false]);
    }

    #[test]
    fn all_selects_every_program_and_a_filter_only_those_with_a_match() {
        let programs = [
            Program::example("crates/state", "state", &["model::quota_holds"]),
            Program::example("tests/chaos", "chaos", &["run::guarantees_hold"]),
        ];

        assert_eq!(selected(&programs, "--all").unwrap(), ["crates/state state", "tests/chaos chaos"]);
        assert_eq!(selected(&programs, "guarantees").unwrap(), ["tests/chaos chaos"]);
        assert_eq!(selected(&programs, "qouta").unwrap_err().to_string(), "no test has qouta in its name");
    }
}
