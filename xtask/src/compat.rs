//! `cargo xtask compat`: checks that what was written against a release works with this checkout.
//!
//! There are three checks: the tests in `tests/e2e/tests/e2e/upgrades/compat` with the release's
//! programs, the `.proto` files, and the Rust API of `pi-client` ([`api`]).

mod api;
mod exposed;
mod release;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

pub use self::release::Release;
use self::release::git;
use crate::setup::tools;
use crate::stages;
use crate::step::{self, Profile};
use crate::summary::Summary;

/// The programs that every release has.
const REQUIRED: [&str; 5] = ["pi", "pi-region", "pi-gateway", "pi-kubelet", "pi-dev"];
const SHALLOW_CLONE: &str = "this clone lacks the previous release. Run `git fetch --unshallow`";

/// Returns the directory with the programs of the commit or directory in `args`. The default is the
/// previous release, whose interfaces are also checked.
///
/// # Errors
/// The release cannot be found or built, or a check failed.
pub fn prepare(args: &[String], summary: &mut Summary) -> Result<PathBuf> {
    // The build of a release reuses RocksDB from this one.
    step::build(&["--bins", Profile::Quick.option()])?;

    let programs = match args {
        [] => check_previous_release(Profile::Quick, summary)?,
        [dir] if Path::new(dir).is_dir() => fs::canonicalize(dir)?,
        [commit] => Release::find(commit, Profile::Quick)?
            .with_context(|| format!("{commit} is neither a directory nor a commit of this clone"))?
            .programs(),
        _ => {
            bail!(
                "name at most one release: cargo xtask compat [COMMIT|DIR]. CHANGELOG.md and CHANGELOG-archive.md list the commits"
            )
        }
    };

    for name in REQUIRED {
        ensure!(programs.join(name).is_file(), "{} has no program {name}", programs.display());
    }
    Ok(programs)
}

/// Compares the `.proto` files with those of the previous release. That needs no build.
///
/// # Errors
/// They have changed incompatibly.
pub fn check_protos(summary: &mut Summary) -> Result<()> {
    const CHECK: &str = ".proto files of the previous release";
    let commit = previous_commit()?;
    if release::resolve(&commit).is_none() {
        summary.skip_check(CHECK, SHALLOW_CLONE);
        return Ok(());
    }
    let Some(buf) = tools::buf()? else {
        summary.skip_check(CHECK, "it needs buf or micromamba on PATH");
        return Ok(());
    };

    let archive = step::target_dir()?.join("released-protos.tar");
    step::output(git().args(["archive", &commit, "buf.yaml", "proto", "--output"]).arg(&archive))?;

    let mut breaking = Command::new(buf);
    breaking.args(["breaking", "--against"]).arg(archive).current_dir(step::root());
    step::run(&format!(".proto files against {commit} (buf breaking)"), &mut breaking)
}

/// Compares the `.proto` files and the Rust API with those of the previous release, and returns the
/// directory of its programs.
///
/// # Errors
/// The release cannot be found or built, or an interface has changed incompatibly.
pub fn check_previous_release(profile: Profile, summary: &mut Summary) -> Result<PathBuf> {
    check_protos(summary)?;
    let release = previous_release(profile)?;

    let current = step::target_dir()?.join("api");
    step::remove_dir(&current)?;
    let mut describe =
        api::describe(api::PACKAGE, &step::root(), &["--workspace", profile.option()], &current)?;
    step::run("describe the Rust API (rustdoc)", &mut describe)?;

    let tool = tools::semver_checks()?;
    stages::timed("compare the Rust API", || api::compare(&tool, &release.api(), &current))?;
    Ok(release.programs())
}

/// The previous release, which is built unless the cache has it. This checkout's programs must be
/// built with `profile`.
///
/// # Errors
/// The release cannot be found or built.
pub fn previous_release(profile: Profile) -> Result<Release> {
    Release::find(&previous_commit()?, profile)?.context(SHALLOW_CLONE)
}

fn previous_commit() -> Result<String> {
    let changelog = fs::read_to_string(step::root().join("CHANGELOG.md"))?;
    let commit = newest_release(&changelog).context("no line of CHANGELOG.md starts with \"Commit \"")?;
    Ok(commit.to_owned())
}

/// The commit of the first section that names one. A section names it when it is released.
fn newest_release(changelog: &str) -> Option<&str> {
    changelog.lines().find_map(|line| line.strip_prefix("Commit ")?.split('.').next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_previous_release_is_the_newest_with_a_commit() {
        let changelog = "## 0.3.0\n\n## 0.2.0\n\nCommit 497e982. Text.\n\n## 0.1.0\n\nCommit 457dba7.\n";
        assert_eq!(newest_release(changelog), Some("497e982"));
    }
}
