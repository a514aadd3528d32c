//! `cargo xtask verify` runs the read-only checks, and `cargo xtask fix` applies automatic fixes.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};

use crate::step::{self, Profile};

/// Licences a dependency may have: permissive, or weak copyleft at file level. A package with an
/// `OR` needs one of them, one with an `AND` needs all.
const LICENCES: &[&str] = &[
    "0BSD",
    "Apache-2.0",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "BlueOak-1.0.0",
    "CC0-1.0",
    "CDLA-Permissive-2.0",
    "ISC",
    "MIT",
    "MIT-0",
    "MPL-2.0",
    "OpenSSL",
    "Unicode-3.0",
    "Unlicense",
    "Zlib",
    "Apache-2.0 WITH LLVM-exception",
];

/// Checks format, repository rules, lints, and the licences and sources of dependencies.
///
/// # Errors
/// A check failed.
pub fn run(profile: Profile) -> Result<()> {
    format()?;

    // Only this package, whose dependencies `cargo xtask` has already built with the same features.
    let tidy = ["test", "--quiet", "--package=xtask", "--test=tidy", "--locked"];
    step::run("repository rules (xtask/tests/tidy.rs)", &mut step::cargo(&tidy))?;

    // Clippy needs the output of build scripts, RocksDB included. It shares them with `profile`.
    step::announce_slow_build();
    let clippy =
        ["clippy", "--workspace", "--all-targets", "--locked", profile.option(), "--", "-D", "warnings"];
    step::run("lints (cargo clippy)", &mut step::cargo(&clippy))?;
    dependencies().context("dependency policy (xtask/src/verify.rs)")
}

/// Checks the format of all Rust files.
///
/// # Errors
/// A file is not formatted.
pub fn format() -> Result<()> {
    step::run("format (cargo fmt --check)", &mut step::cargo(&["fmt", "--all", "--check"]))
}

/// Builds the API documentation. After [`run`] with the same profile, no dependency is compiled.
///
/// # Errors
/// Rustdoc warns, for example about a broken link.
pub fn documentation(profile: Profile) -> Result<()> {
    let mut doc = step::cargo(&["doc", "--workspace", "--lib", "--no-deps", "--locked", profile.option()]);
    step::run("documentation (cargo doc)", doc.arg("--keep-going").env("RUSTDOCFLAGS", "-D warnings"))
}

/// Formats and applies what clippy suggests.
///
/// # Errors
/// A command failed.
pub fn fix() -> Result<()> {
    let clippy = ["clippy", "--workspace", "--all-targets", "--fix", "--allow-dirty", "--allow-staged"];
    step::run("cargo clippy --fix", step::cargo(&clippy).arg(Profile::Quick.option()))?;
    step::run("cargo fmt", &mut step::cargo(&["fmt", "--all"]))
}

/// Checks that every dependency is from crates.io with an allowed licence, and that none is
/// vendored.
fn dependencies() -> Result<()> {
    let metadata = step::output(&mut step::cargo(&["metadata", "--format-version=1", "--locked"]))?;
    let metadata: serde_json::Value = serde_json::from_slice(&metadata)?;
    let packages = metadata["packages"].as_array().context("cargo metadata names no packages")?;
    let members = metadata["workspace_members"].as_array().context("cargo metadata names no members")?;
    let mut wrong = BTreeMap::new();
    let tracked = step::output(std::process::Command::new("git").arg("ls-files").current_dir(step::root()))?;
    for path in String::from_utf8(tracked)?.lines().filter(|path| is_foreign_licence(path)) {
        let why = "is the licence of copied source: depend on the published package instead";
        wrong.insert(path.to_owned(), why.to_owned());
    }
    for package in packages {
        let name = format!("{} {}", package["name"], package["version"]).replace('"', "");
        match package["source"].as_str() {
            None if members.contains(&package["id"]) => continue,
            None => {
                wrong.insert(
                    name.clone(),
                    "is a directory outside the workspace, not from crates.io".to_owned(),
                );
            }
            Some("registry+https://github.com/rust-lang/crates.io-index") => {}
            Some(other) => {
                wrong.insert(name.clone(), format!("comes from {other}, not from crates.io"));
            }
        }
        let licence = package["license"].as_str().unwrap_or("");
        if !acceptable(licence) {
            wrong.insert(name, format!("has the licence {licence:?}, which is not on the list"));
        }
    }
    if !wrong.is_empty() {
        bail!("{}", wrong.iter().map(|(name, why)| format!("{name} {why}")).collect::<Vec<_>>().join("\n"));
    }
    eprintln!("    licences and sources of {} packages: ok", packages.len());
    Ok(())
}

/// A licence file outside the root directory indicates vendored source.
fn is_foreign_licence(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path).to_uppercase();
    path.contains('/')
        && ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"].iter().any(|it| name.starts_with(it))
}

fn acceptable(expression: &str) -> bool {
    let all = expression.replace('/', " OR ").replace(['(', ')'], " ");
    !expression.is_empty()
        && all.split(" AND ").all(|part| part.split(" OR ").any(|one| LICENCES.contains(&one.trim())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_licence_file_below_the_root_marks_copied_source() {
        for path in ["third_party/x/LICENSE", "crates/y/src/license-mit.txt", "docs/COPYING"] {
            assert!(is_foreign_licence(path), "{path}");
        }
        for path in ["LICENSE", "docs/dependencies.md", "crates/licences/src/lib.rs"] {
            assert!(!is_foreign_licence(path), "{path}");
        }
    }
}
