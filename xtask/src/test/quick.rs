//! Which tests `cargo xtask test` builds and runs without `--all`.
//!
//! These tests need no root, no Docker and no package beyond those of `cargo xtask dev`, and they
//! are fast enough without optimisation. A slower test beside them has `#[ignore = "slow"]`, so
//! that plain Cargo leaves it out too.

use std::path::Path;

use anyhow::Result;

use super::program::{self, Program, QUICK_E2E};
use super::{Options, runner, select};
use crate::stages;
use crate::step::{self, Profile};
use crate::summary::Summary;

/// The packages without quick tests. `xtask/tests/tidy` checks that leaving them out changes no
/// feature of a dependency, which would compile it a second time.
const NOT_BUILT: [&str; 4] =
    ["--exclude=pi-bench", "--exclude=pi-chaos", "--exclude=pi-fuzz", "--exclude=pi-sim"];

/// The integration tests outside `crates/` that have quick tests.
const OUTSIDE_CRATES: [&str; 3] = [QUICK_E2E, "options", "tidy"];

/// Builds and runs the quick tests. The integration tests mostly wait, so the unit tests are
/// compiled meanwhile.
///
/// # Errors
/// A build failed.
pub(super) fn run(options: &Options, summary: &mut Summary) -> Result<()> {
    let jobs = select(&build_integration_tests()?, options)?;
    let (ran, unit) = stages::beside(
        || stages::timed("integration tests", || runner::run(jobs, summary)),
        build_unit_tests,
    );
    ran?;

    let jobs = select(&unit?, options)?;
    stages::timed("unit tests", || runner::run(jobs, summary))
}

/// Builds all programs with quick tests, without running any.
pub(super) fn build() -> Result<Vec<Program>> {
    let mut programs = build_integration_tests()?;
    programs.extend(build_unit_tests()?);
    Ok(programs)
}

/// Checks that the quick end-to-end tests compile in `profile`, since [`Program::build_all`] leaves
/// their program out.
///
/// # Errors
/// The build failed.
pub(super) fn check(profile: Profile) -> Result<()> {
    Program::build("build the quick end-to-end tests", &["build", "--test", QUICK_E2E], profile).map(drop)
}

fn build_integration_tests() -> Result<Vec<Program>> {
    let tests = integration_tests()?;

    // Cargo also builds the programs of these tests' packages.
    let mut build = vec!["build"];
    build.extend(tests.iter().flat_map(|name| ["--test", name]));
    build.extend(NOT_BUILT);

    step::announce_slow_build();
    Program::build("build the integration tests", &build, Profile::Quick)
}

/// The programs in `crates/` are only a `main`, so their unit tests are in their libraries.
fn build_unit_tests() -> Result<Vec<Program>> {
    let build = ["test", "--no-run", "--quiet", "--lib", "--bin=xtask"];
    Program::build("build the unit tests", &[&build[..], &NOT_BUILT].concat(), Profile::Quick)
}

/// The names of the integration tests in `crates/` and in [`OUTSIDE_CRATES`].
fn integration_tests() -> Result<Vec<String>> {
    let mut names = Vec::from(OUTSIDE_CRATES.map(str::to_owned));
    for target in &program::targets()? {
        let source = Path::new(step::field(target, "/src_path")?);
        if target["kind"][0] == "test" && source.starts_with(step::root().join("crates")) {
            names.push(step::field(target, "/name")?.to_owned());
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_integration_tests_that_run_are_built() {
        let names = integration_tests().unwrap();
        let is_built = |name: &str| names.iter().any(|built| built == name);

        assert_eq!(["services", "openraft_suite", "quick", "tidy"].map(is_built), [true; 4]);
        assert_eq!(["e2e", "sim", "unit"].map(is_built), [false; 3]);
    }
}
