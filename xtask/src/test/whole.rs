//! The order of `cargo xtask test --all`.
//!
//! Every check that compiles runs beside the tests, in the CPU time that they leave.

use anyhow::Result;

use super::program::Program;
use super::runner::{self, Job};
use super::{Options, job, prerelease, quick};
use crate::step::{self, Profile};
use crate::summary::Summary;
use crate::{compat, stages, verify};

const PROFILE: Profile = Profile::Optimised;

/// Runs every check and test of CI.
///
/// # Errors
/// A build or a check failed. `summary` has the failed tests.
pub(super) fn run(options: &Options, summary: &mut Summary) -> Result<()> {
    verify::sources(summary)?;
    compat::check_protos(summary)?;
    let jobs = jobs(&Program::build_all(PROFILE)?, options);

    let (ran, checked) = stages::beside(
        || stages::timed("tests", || runner::run(jobs, summary)),
        || {
            lints()?;
            quick::check(PROFILE)?;
            verify::documentation(PROFILE)?;
            doctests()
        },
    );
    ran.and(checked)
}

/// One job for each program that has tests of CI.
pub(super) fn jobs(programs: &[Program], options: &Options) -> Vec<Job> {
    let selection = prerelease::tests_of_ci();
    programs.iter().filter_map(|program| job(program, &selection, options)).collect()
}

fn lints() -> Result<()> {
    if verify::build_runs_lints() { Ok(()) } else { verify::lints(PROFILE) }
}

fn doctests() -> Result<()> {
    let doctests = ["test", "--quiet", "--workspace", "--doc", "--locked", PROFILE.option()];
    step::run("doctests", &mut step::cargo(&doctests))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ci_opens_the_released_data_but_does_not_start_the_previous_release() {
        let programs = [
            Program::example("tests/e2e", "e2e", &["upgrades::compat::upgrade", "upgrades::released::opens"]),
            Program::example("tests/sim", "sim", &["worlds"]),
        ];

        let tests = jobs(&programs, &Options::default()).into_iter().flat_map(|job| job.selected);
        assert_eq!(Vec::from_iter(tests), ["upgrades::released::opens", "worlds"]);
    }
}
