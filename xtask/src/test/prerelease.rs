//! `cargo xtask prerelease`: the checks and tests that CI leaves out, because they take minutes and
//! rarely fail. It reuses the build of `cargo xtask test --all`.

use anyhow::{Result, ensure};

use super::program::{Program, Selection};
use super::{Options, runner, select, use_release};
use crate::compat;
use crate::summary::{SkipPolicy, Summary};

/// Parts of the names of the tests that CI leaves out: those that need the previous release, the
/// second pass through the guides, and the benchmark's cases and peers.
const NOT_IN_CI: [&str; 4] = [
    "upgrades::compat::",
    "second_pass::",
    "every_case_runs_and_checks_its_answers",
    "etcd_and_kubernetes_store_secrets",
];

/// The tests that CI runs with the current clients, and that also use those of a release if xtask
/// names one.
const ALSO_WITH_RELEASE: [&str; 2] =
    ["current_and_released_clients_reach_both_regions", "a_sync_with_only_the_first_region"];

/// All tests that this task does not take from CI.
pub(super) fn tests_of_ci() -> Selection {
    Selection { skips: NOT_IN_CI.map(str::to_owned).to_vec(), ..Selection::default() }
}

/// Runs the checks and tests.
///
/// # Errors
/// A build, a check or a test failed.
pub fn run() -> Result<()> {
    let filters = Vec::from_iter(NOT_IN_CI.into_iter().chain(ALSO_WITH_RELEASE).map(str::to_owned));
    let options = Options { all: true, filters, ..Options::default() };
    let profile = options.set_up()?;

    let programs = Program::build_all(profile)?;
    require_matches(&programs, &options.filters)?;

    let mut summary = Summary::default();
    let mut jobs = select(&programs, &options)?;
    use_release(&mut jobs, &compat::check_previous_release(profile, &mut summary)?);

    runner::run(jobs, &mut summary)?;
    summary.conclude(SkipPolicy::from_environment())
}

/// Fails if a test was renamed, so that it cannot drop out of this task unnoticed.
fn require_matches(programs: &[Program], filters: &[String]) -> Result<()> {
    for filter in filters {
        let selection = Selection::of(&[filter]);
        let matches = programs.iter().any(|program| program.count(&selection) > 0);
        ensure!(matches, "no test has {filter} in its name. Update xtask/src/test/prerelease.rs");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_without_a_test_is_refused() {
        let programs = [Program::example("tests/e2e", "e2e", &["upgrades::compat::upgrade"])];
        let check = |filter: &str| require_matches(&programs, &[filter.to_owned()]);

        assert!(check("upgrades::compat::").is_ok());
        assert_eq!(
            check("second_pass::").unwrap_err().to_string(),
            "no test has second_pass:: in its name. Update xtask/src/test/prerelease.rs"
        );
    }
}
