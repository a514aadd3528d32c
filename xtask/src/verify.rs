//! `cargo xtask verify` runs the read-only checks, and `cargo xtask fix` applies automatic fixes.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::rustdoc;
use crate::setup::tools;
use crate::step::{self, Profile};
use crate::summary::{SkipPolicy, Summary};

/// A firewall may drop the download of the advisories without an answer.
const FETCH_TIMEOUT: &str = "60s";

/// Cargo's options for two runs of the linter that together cover all code. `--all-targets` lacks
/// the suites with `test = false`, and overrides any `--test` beside it.
const LINTED_TARGETS: [&str; 2] = ["--all-targets", "--test=*"];

/// Git's patterns for the scripts that the packages ship or run, and the other scripts beside them.
const SCRIPTS: [&str; 3] = ["deploy/*.sh", "deploy/debian/*/pre*", "deploy/debian/*/post*"];

/// `cargo xtask verify`: runs [`sources`] and [`lints`], and lists what it has skipped.
///
/// # Errors
/// A check failed, or was skipped in CI.
pub fn run() -> Result<()> {
    let mut summary = Summary::default();
    sources(&mut summary)?;
    lints(Profile::Quick)?;
    summary.conclude_checks(SkipPolicy::from_environment())
}

/// Checks format, repository rules, workflows, scripts and dependencies. That takes seconds.
///
/// # Errors
/// A check failed.
pub fn sources(summary: &mut Summary) -> Result<()> {
    step::run("format (cargo fmt --check)", &mut step::cargo(&["fmt", "--all", "--check"]))?;

    // Only this package, whose dependencies `cargo xtask` has already built with the same features.
    let tidy = ["test", "--quiet", "--package=xtask", "--test=tidy", "--locked"];
    step::run("repository rules (xtask/tests/tidy)", &mut step::cargo(&tidy))?;

    workflows(summary)?;
    scripts(summary)?;
    dependencies(summary)
}

/// Runs the linter on all code.
///
/// # Errors
/// It warns.
pub fn lints(profile: Profile) -> Result<()> {
    // Clippy needs the output of build scripts, RocksDB included. It shares them with `profile`.
    step::announce_slow_build();
    for targets in LINTED_TARGETS {
        let clippy = ["clippy", "--workspace", targets, "--locked", profile.option(), "--", "-D", "warnings"];
        step::run(&format!("lints (cargo clippy {targets})"), &mut step::cargo(&clippy))?;
    }
    Ok(())
}

/// Whether each build runs the linter, as that of `.ci/run` does. It makes [`lints`] needless.
pub fn build_runs_lints() -> bool {
    std::env::var_os(step::WRAPPER).is_some_and(|wrapper| Path::new(&wrapper).ends_with("rustc-in-ci"))
}

/// Builds the API documentation. After a build with the same profile, nothing is compiled.
///
/// # Errors
/// Rustdoc warns, for example about a broken link.
pub fn documentation(profile: Profile) -> Result<()> {
    let out = step::target_dir()?.join("doc");
    let mut document = rustdoc::command(&["--workspace", profile.option()], "-D warnings", &out);
    step::run("documentation (rustdoc)", &mut document)
}

/// Formats and applies what clippy suggests.
///
/// # Errors
/// A command failed.
pub fn fix() -> Result<()> {
    for targets in LINTED_TARGETS {
        let clippy = ["clippy", "--workspace", targets, "--fix", "--allow-dirty", "--allow-staged"];
        step::run(&format!("cargo clippy --fix {targets}"), &mut step::cargo(&clippy))?;
    }
    step::run("cargo fmt", &mut step::cargo(&["fmt", "--all"]))
}

/// `cargo xtask advisories`: checks the dependencies against RustSec's current database.
///
/// # Errors
/// A dependency has an advisory, or the database or cargo-deny is not available.
pub fn advisories() -> Result<()> {
    let deny = tools::cargo_deny()?.context("this needs cargo-deny or micromamba on PATH")?;
    step::run("advisories (cargo deny)", &mut deny_check(&deny, &["advisories"]))
}

/// Applies `deny.toml`. The advisories are left out on a machine that cannot download them.
fn dependencies(summary: &mut Summary) -> Result<()> {
    let Some(deny) = tools::cargo_deny()? else {
        summary.skip_check("dependencies", "it needs cargo-deny or micromamba on PATH");
        return Ok(());
    };
    step::run("licences and sources (cargo deny)", &mut deny_check(&deny, &["licenses", "sources"]))?;

    let mut fetch = Command::new("timeout");
    if step::output(fetch.arg(FETCH_TIMEOUT).arg(&deny).args(["fetch", "db"]).current_dir(step::root()))
        .is_err()
    {
        eprintln!(
            "    advisories: not checked, because the download failed. Details: cargo xtask advisories"
        );
        return Ok(());
    }
    advisories()
}

fn deny_check(deny: &Path, checks: &[&str]) -> Command {
    let mut command = Command::new(deny);
    command.args(["--workspace", "--locked", "check"]).args(checks).current_dir(step::root());
    command
}

fn workflows(summary: &mut Summary) -> Result<()> {
    let Some(actionlint) = tools::actionlint()? else {
        summary.skip_check("workflows", "it needs actionlint or micromamba on PATH");
        return Ok(());
    };
    step::run("workflows (actionlint)", Command::new(actionlint).current_dir(step::root()))
}

fn scripts(summary: &mut Summary) -> Result<()> {
    let Some(shellcheck) = tools::shellcheck()? else {
        summary.skip_check("scripts", "it needs shellcheck or micromamba on PATH");
        return Ok(());
    };

    let mut list = Command::new("git");
    list.args(["ls-files", "--cached", "--others", "--exclude-standard"]).args(SCRIPTS);
    let files = step::text(list.current_dir(step::root()))?;
    step::run("scripts (shellcheck)", Command::new(shellcheck).args(files.lines()).current_dir(step::root()))
}
