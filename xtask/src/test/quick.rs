//! Which tests `cargo xtask test` builds and runs without `--all`.
//!
//! These tests need no root, no Docker and no package beyond those of `cargo xtask dev`, and they
//! are fast enough without optimisation.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::program::{Program, Selection};
use super::{Options, runner, select};
use crate::stages;
use crate::step::{self, Profile};
use crate::summary::Summary;

/// The packages without quick tests. `xtask/tests/tidy` checks that leaving them out changes no
/// feature of a dependency, which would compile it a second time.
const NOT_BUILT: [&str; 4] =
    ["--exclude=pi-bench", "--exclude=pi-chaos", "--exclude=pi-fuzz", "--exclude=pi-sim"];

/// The quick tests outside `crates/`: a program's name, and parts of the names of its tests.
const OUTSIDE_CRATES: &[(&str, &[&str])] = &[
    (
        // Their modules are listed in `tests/e2e/tests/e2e/quick.rs`.
        "tests/e2e quick",
        &[
            // The main job: secrets, their limits, a waiting pod and its pull.
            "usage::",
            "limits::",
            "kubelet::a_private_image_is_pulled_with_the_secret_and_reported",
            "kubelet::the_specifications_pod_waits_for_its_secret_and_then_pulls",
            "pods::",
            "guides::the_commands_of_the_readme_work",
            "program::pi_",
            "plugins::provider_responses_are_valid_and_never_cached_past_expiry",
            // The servers start with this system's libraries.
            "allocator::",
            // What released builds promise: stored data, command lines and settings.
            "released::the_data_and_the_backup_of_0_1_0_open_whole",
            "command_lines::",
            "settings::",
        ],
    ),
    ("xtask tidy", &[]),
    ("xtask unit", &[]),
];

/// The tests of these programs and of `crates/` that are left to `--all`, in the same form.
const LEFT_OUT: &[(&str, &[&str])] = &[
    // They fill a limit at its default size.
    ("crates/audit audit", &["defaults::"]),
    ("crates/cli unit", &["a_list_of_5000_secrets"]),
    ("crates/gateway gateway", &["defaults::"]),
    // It runs thousands of random steps.
    ("crates/state state", &["random_clock_jumps"]),
    // They write much, or open the database hundreds of times.
    ("crates/storage unit", &["differential::", "power_cut::", "read_only_works_while", "a_large_snapshot"]),
    // It reads rustdoc's JSON, which any version of Rust may change.
    ("xtask unit", &["compat::exposed::"]),
];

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

/// Checks that the quick tests compile in `profile`, without running them. `programs` are those of
/// [`Program::build_all`], which lack only the quick end-to-end tests.
///
/// # Errors
/// The build failed, or a listed program or test does not exist.
pub(super) fn check(mut programs: Vec<Program>, profile: Profile) -> Result<()> {
    programs.extend(Program::build("build the quick end-to-end tests", &["build", "--test=quick"], profile)?);
    check_names(&programs)
}

fn check_names(programs: &[Program]) -> Result<()> {
    for (name, _) in OUTSIDE_CRATES.iter().chain(LEFT_OUT) {
        let program = programs.iter().find(|program| program.name() == *name);
        let program = program
            .with_context(|| format!("there is no test program {name}. Update xtask/src/test/quick.rs"))?;
        selection(program)?;
    }
    Ok(())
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
    let outside = OUTSIDE_CRATES.iter().filter_map(|(program, _)| program.split(' ').nth(1));
    let mut names: Vec<String> = outside.filter(|name| *name != "unit").map(str::to_owned).collect();

    let metadata = step::metadata(&step::root())?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    for target in packages.filter_map(|package| package["targets"].as_array()).flatten() {
        let source = Path::new(step::field(target, "/src_path")?);
        if target["kind"][0] == "test" && source.starts_with(step::root().join("crates")) {
            names.push(step::field(target, "/name")?.to_owned());
        }
    }
    Ok(names)
}

/// The quick tests of a program, or `None` if it has none.
///
/// # Errors
/// A listed name matches no test, so a renamed test would change sides unnoticed.
pub fn selection(program: &Program) -> Result<Option<Selection>> {
    let skips = listed(LEFT_OUT, program)?.unwrap_or_default();
    if program.package.starts_with("crates") {
        return Ok(Some(Selection { filters: Vec::new(), skips }));
    }
    Ok(listed(OUTSIDE_CRATES, program)?.map(|filters| Selection { filters, skips }))
}

/// The parts of names that `table` has for `program`.
fn listed(table: &[(&str, &[&str])], program: &Program) -> Result<Option<Vec<String>>> {
    let name = program.name();
    let Some((_, parts)) = table.iter().find(|(listed, _)| *listed == name) else { return Ok(None) };

    for part in *parts {
        let matches = program.count(&Selection::of(&[part]));
        ensure!(matches > 0, "{name} has no test {part}. Update xtask/src/test/quick.rs");
    }
    Ok(Some(parts.iter().map(|&part| part.to_owned()).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_test_of_a_new_crate_is_quick_and_chaos_is_not() {
        let quick = |package, target| selection(&Program::example(package, target, &["a"])).unwrap();
        assert_eq!(quick("crates/new", "unit"), Some(Selection::default()));
        assert_eq!(quick("tests/chaos", "chaos"), None);
    }

    #[test]
    fn only_the_integration_tests_that_run_are_built() {
        let names = integration_tests().unwrap();
        let is_built = |name: &str| names.iter().any(|built| built == name);

        assert_eq!(["services", "openraft_suite", "quick", "tidy"].map(is_built), [true; 4]);
        assert_eq!(["e2e", "sim", "unit"].map(is_built), [false; 3]);
    }

    #[test]
    fn a_slow_test_of_a_crate_is_left_out() {
        let audit = Program::example("crates/audit", "audit", &["defaults::rotates", "trail::appends"]);
        let quick = selection(&audit).unwrap().unwrap();

        assert_eq!(audit.count(&quick), 1);
        assert!(quick.options().any(|option| option == "--skip=defaults::"));
    }

    #[test]
    fn the_check_names_a_listed_program_or_test_that_is_gone() {
        let error =
            |target| check_names(&[Program::example("tests/e2e", target, &["a"])]).unwrap_err().to_string();

        assert!(error("renamed").starts_with("there is no test program tests/e2e quick."));
        assert!(error("quick").starts_with("tests/e2e quick has no test usage::"));
    }

    #[test]
    fn a_renamed_quick_or_slow_test_is_an_error() {
        for (package, target, missing) in
            [("tests/e2e", "quick", "usage::"), ("crates/audit", "audit", "defaults::")]
        {
            let error = selection(&Program::example(package, target, &["renamed"])).unwrap_err();
            assert!(error.to_string().contains(&format!("has no test {missing}")), "{error}");
        }
    }
}
