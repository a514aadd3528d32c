//! The order of `cargo xtask test --all`.
//!
//! Every check that compiles runs beside the tests, in the CPU time that they leave. The tests
//! that start the previous release come last, because it is built beside the others.

use anyhow::Result;

use super::program::{Program, Selection};
use super::runner::{self, Job};
use super::{Options, job, quick, use_release};
use crate::step::{self, Profile};
use crate::summary::Summary;
use crate::{compat, stages, verify};

const PROFILE: Profile = Profile::Optimised;

/// Parts of the names of the tests that start programs of the previous release. A test that is
/// missing here reports a skip.
const WITH_RELEASE: [&str; 3] =
    ["compat::", "several_regions::clients::", "sync::regions::a_sync_with_only_the_first_region"];

/// Runs every check and test.
///
/// # Errors
/// A build or a check failed. `summary` has the failed tests.
pub(super) fn run(options: &Options, summary: &mut Summary) -> Result<()> {
    verify::sources(summary)?;
    let programs = Program::build_all(PROFILE)?;
    let (first, mut last) = divide(&programs, options);

    let mut checks = Summary::default();
    let (ran, released) = stages::beside(
        || stages::timed("tests", || runner::run(first, summary)),
        || {
            lints()?;
            quick::check(PROFILE)?;
            compat::check_previous_release(PROFILE, &mut checks)
        },
    );
    summary.add_checks(checks);
    ran?;

    if let Some(released) = released? {
        use_release(&mut last, &released);
    }
    let (ran, documented) = stages::beside(
        || {
            stages::timed("tests with the previous release, and the simulation", || {
                runner::run(last, summary)
            })
        },
        || verify::documentation(PROFILE).and_then(|()| doctests()),
    );
    ran.and(documented)
}

/// The jobs that run first, and those that run last. Each test is in exactly one.
fn divide(programs: &[Program], options: &Options) -> (Vec<Job>, Vec<Job>) {
    let with_release = Selection::of(&WITH_RELEASE);
    let without_release = Selection { skips: with_release.filters.clone(), ..Selection::default() };

    let (mut first, mut last) = (Vec::new(), Vec::new());
    for program in programs {
        if program.name() == runner::ALONE {
            last.extend(job(program, &Selection::default(), options));
        } else {
            first.extend(job(program, &without_release, options));
            last.extend(job(program, &with_release, options));
        }
    }
    (first, last)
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
    fn every_test_runs_once_and_those_with_the_release_run_last() {
        let programs = [
            Program::example("tests/e2e", "e2e", &["compat::upgrade", "limits::quota"]),
            Program::example("tests/sim", "sim", &["worlds"]),
        ];
        let tests = |jobs: Vec<Job>| Vec::from_iter(jobs.into_iter().flat_map(|job| job.selected));

        let (first, last) = divide(&programs, &Options::default());
        assert_eq!(tests(first), ["limits::quota"]);
        assert_eq!(tests(last), ["compat::upgrade", "worlds"]);
    }
}
