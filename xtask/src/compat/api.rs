//! Compares the Rust API of `pi-client` with that of a release, using cargo-semver-checks.
//!
//! That tool looks at one crate, but the API includes types of our other crates, such as a
//! credential's `Grant`. Those crates are compared too, reduced to their [`super::exposed`] items.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::exposed;
use crate::{rustdoc, step};

/// The package whose API is promised.
pub const PACKAGE: &str = "pi-client";
/// The crate of that package.
const CLIENT: &str = "pi_client";
/// The definition of the function that `docs/api.md` promises too. It exposes `Login`.
const PAYLOAD_WRITER: &str = "pi_types::docker_config::write::write";
/// The crate that is generated from the `.proto` files.
const GENERATED: &str = "pi_proto";
/// What a new field, enum value or RPC causes in [`GENERATED`]. Protocol buffers allow these.
const ADDITIONS: [&str; 3] = ["constructible_struct_adds_field", "enum_variant_added", "trait_method_added"];

/// Breaks of the API: each of the tool's lints, with the items as its report names them.
type Breaks<'a> = &'a [(&'a str, &'a [&'a str])];

/// The breaks that the changelog lists.
/// Rolling upgrade from 0.16.0: these are the differences from that release.
const INTENDED: Breaks<'_> = &[];

/// The options with which cargo-semver-checks itself runs rustdoc.
const RUSTDOC_FLAGS: &str = "-Zunstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow";

/// The command that describes `package` and the crates of its workspace that it uses, each in a
/// JSON file in `out`. The workspace is in `source`, and `build` has cargo's options of its build.
pub fn describe(package: &str, source: &Path, build: &[&str], out: &Path) -> Result<Command> {
    let mut tree =
        step::cargo(&["tree", "--locked", "--edges=normal", "--prefix=none", "--package", package]);
    let tree = step::text(tree.current_dir(source))?;
    let used: Vec<&str> = tree.lines().filter_map(|line| line.split(' ').next()).collect();

    let mut describe = rustdoc::command(build, RUSTDOC_FLAGS, out);
    describe.env("PI_DOC_PACKAGES", used.join(" ")).current_dir(source);
    Ok(describe)
}

/// Compares two directories of [`describe`]. `tool` is the path of cargo-semver-checks.
///
/// # Errors
/// A program that compiles with the released API may not compile with the current one.
pub fn compare(tool: &Path, released: &Path, current: &Path) -> Result<()> {
    eprintln!("\n==> Rust API of pi-client against the release (cargo semver-checks)");

    let mut broken = Vec::new();
    for (name, description) in exposed::by(&[CLIENT, PAYLOAD_WRITER], released)? {
        let baseline = current.join(format!("released-{name}.json"));
        fs::write(&baseline, description.to_string())?;

        let mut check = Command::new(tool);
        check.args(["semver-checks", "--release-type=minor", "--color=never", "--baseline-rustdoc"]);
        check.arg(&baseline).arg("--current-rustdoc").arg(current.join(format!("{name}.json")));
        let output = check.output().context("cannot start cargo-semver-checks")?;

        let report = String::from_utf8_lossy(&output.stdout);
        if output.status.success() || has_only_allowed_failures(&name, &report, INTENDED) {
            eprintln!("    {name}: compatible");
        } else {
            eprintln!("{report}{}", String::from_utf8_lossy(&output.stderr));
            broken.push(name);
        }
    }

    if !broken.is_empty() {
        bail!(
            "the released API is broken in {}. If users gain from that, list it in the changelog and in `INTENDED`",
            broken.join(", ")
        );
    }
    Ok(())
}

/// Whether the tool's report about a crate has failures, and all of them are allowed.
fn has_only_allowed_failures(name: &str, report: &str, intended: Breaks<'_>) -> bool {
    let mut failures = report.split("--- ").filter_map(|section| section.strip_prefix("failure ")).peekable();
    failures.peek().is_some() && failures.all(|failure| is_allowed(name, failure, intended))
}

/// Whether a section of the report, which begins with its lint, names only allowed changes.
fn is_allowed(name: &str, failure: &str, intended: Breaks<'_>) -> bool {
    let lint = failure.split(':').next().unwrap_or_default();
    if name == GENERATED && ADDITIONS.contains(&lint) {
        return true;
    }

    let Some((_, items)) = intended.iter().find(|(of, _)| *of == lint) else { return false };
    let Some((_, places)) = failure.split_once("Failed in:") else { return false };

    // A line names the item, and then its file.
    let is_intended = |line: &str| {
        let item = line.split(" in ").next().unwrap_or_default();
        items.contains(&item.trim_end_matches(", previously"))
    };
    places.lines().map(str::trim).filter(|line| !line.is_empty()).all(is_intended)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_generated_code_may_gain_fields_and_it_may_lose_none() {
        let added = "--- failure constructible_struct_adds_field: a struct adds a field ---\n";
        let removed = "--- failure struct_pub_field_missing: a field was removed ---\n";

        assert!(has_only_allowed_failures(GENERATED, added, &[]));
        assert!(!has_only_allowed_failures(CLIENT, added, &[]));
        assert!(!has_only_allowed_failures(GENERATED, &format!("{added}{removed}"), &[]));
        assert!(!has_only_allowed_failures(GENERATED, "", &[]), "the tool itself failed");
    }

    #[test]
    fn an_intended_break_excuses_no_other() {
        let report = |lint: &str, items: &[&str]| {
            let lines =
                Vec::from_iter(items.iter().map(|item| format!("  {item}, previously in file a.rs:1\n")));
            format!("--- failure {lint}: text ---\n\nDescription:\ntext\n\nFailed in:\n{}\n", lines.concat())
        };
        let (lint, item) = ("function_missing", "function pi_client::config::load");
        let is_excused = |report: String| has_only_allowed_failures(CLIENT, &report, &[(lint, &[item])]);

        assert!(is_excused(report(lint, &[item])));
        assert!(!is_excused(report(lint, &[item, "Client::create"])));
        assert!(!is_excused(report("trait_missing", &[item])));
    }
}
