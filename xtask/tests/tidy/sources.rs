//! Rules for the form and the content of source files.
//!
//! These are the rules that Clippy cannot check. Its lints apply to all packages alike, and so also
//! to tools, the helpers of tests and generated code. Its `allow_attributes` misses `#![allow]`.

use std::path::{Path, PathBuf};

use crate::metadata::{array, our_packages, text};
use crate::repository::{files, report, root, sources};

/// Longer files are split.
const LINES_MAX: usize = 800;

/// Maximum characters in a line with a comment. Stable rustfmt does not wrap comments.
const COMMENT_COLUMNS_MAX: usize = 100;

#[test]
fn every_source_file_starts_with_a_module_comment() {
    let silent = sources().into_iter().filter(|(_, text)| !text.starts_with("//! "));
    report("a file starts with `//!`", silent.map(|(path, _)| path).collect());
}

#[test]
fn no_source_file_is_too_long() {
    let long = sources().into_iter().map(|(path, text)| (path, text.lines().count()));
    let long = long.filter(|(_, lines)| *lines > LINES_MAX);
    report(
        &format!("at most {LINES_MAX} lines a file"),
        long.map(|(path, lines)| format!("{path}: {lines}")).collect(),
    );
}

/// Only the printer knows whether an earlier step of the command has changed something.
#[test]
fn only_the_printer_of_pi_says_that_nothing_was_changed() {
    // `root.rs` has the help on exit codes.
    let exempt = ["changes.rs", "failure.rs", "root.rs"];
    let is_checked = |path: &str| {
        let file = path.strip_prefix("crates/cli/src/");
        file.is_some_and(|file| !exempt.contains(&file) && !file.ends_with("tests.rs"))
    };
    let wrong = sources().into_iter().filter(|(path, text)| is_checked(path) && denies_changes(text));
    report("call `Failure::no_effect` instead", wrong.map(|(path, _)| path).collect());
}

#[test]
fn the_rule_for_the_printer_reads_wrapped_strings_but_no_comments() {
    assert!(denies_changes("\"it failed. Nothing \\\n     was changed\""));
    assert!(denies_changes("\"so nothing was copied\""));
    assert!(denies_changes("format!(\"{NO_CHANGE}\")"));
    assert!(!denies_changes("// Nothing was changed.\nmod tests {\n\"Nothing was changed\""));
}

fn denies_changes(source: &str) -> bool {
    let lines = source.lines().take_while(|line| *line != "mod tests {").map(str::trim);
    let code: String =
        lines.filter(|line| !line.starts_with("//")).map(|it| it.trim_end_matches('\\')).collect();
    code.contains("NO_CHANGE")
        || ["nothing was ", "nothing changed"].iter().any(|it| code.to_lowercase().contains(it))
}

#[test]
fn comments_fit_in_100_columns() {
    let files = [sources(), files(".proto")].concat();
    report(&format!("wrap comments at {COMMENT_COLUMNS_MAX} columns"), long_comments(&files));
}

#[test]
fn the_rule_for_columns_flags_only_comments() {
    let file = |text: &str| [("a.rs".to_owned(), text.to_owned())];
    for (start, columns, found) in
        [("  /// ", 100, 0), ("  /// ", 101, 1), ("f(); // ", 101, 1), ("f(\"a // ", 101, 0)]
    {
        assert_eq!(long_comments(&file(&format!("{start:µ<columns$}"))).len(), found, "{start}");
    }
}

#[test]
fn lints_are_expected_with_a_reason_and_never_allowed() {
    // Concatenated so that this file does not match.
    let banned = [["#[", "allow("].concat(), ["#![", "allow("].concat()];
    let found = matches(&sources(), |line| banned.iter().any(|ban| line.contains(ban.as_str())));
    report("`#[expect(…, reason)]`, so that an unneeded exception is reported", found);
}

#[test]
fn only_build_scripts_name_the_path_of_a_module() {
    let others: Vec<_> = sources().into_iter().filter(|(path, _)| !path.ends_with("/build.rs")).collect();
    report(
        "put a module where its name says, and share test code through `pi-test-support`",
        matches(&others, |line| line.trim_start().starts_with("#[path")),
    );
}

#[test]
fn nothing_is_unwrapped_outside_tests() {
    let product = outside_tests(|_| true);
    let found = matches(&product, |line| line.contains(".unwrap()") || line.contains(".unwrap_err()"));
    report("an error is handled, or `expect` says why it cannot happen", found);
}

#[test]
fn no_thread_sleeps_outside_tests() {
    let product = outside_tests(|path| path.starts_with("crates/"));
    report(
        "a sleeping thread may be the one that runs everything else: tokio::time::sleep",
        matches(&product, |line| line.contains("thread::sleep")),
    );
}

#[test]
fn no_program_prints_with_a_macro_that_panics() {
    let product = outside_tests(|path| path.starts_with("crates/") && path.contains("/src/"));
    report(
        "`println!` and its like panic if the output is closed: use `pi_runtime::console`",
        matches(&product, |line| line.contains("println!(") || line.contains("print!(")),
    );
}

#[test]
fn types_and_state_know_no_clock_environment_or_unordered_map() {
    let pure =
        |path: &str| ["crates/types/src", "crates/state/src"].iter().any(|root| path.starts_with(root));
    let pure: Vec<_> = sources().into_iter().filter(|(path, _)| pure(path) && !is_test(path)).collect();
    let banned =
        ["HashMap", "HashSet", "Instant", "SystemTime", "std::env", "std::fs", "std::net", "std::thread"];
    report(
        "pi-types and pi-state must be deterministic",
        matches(&pure, |line| banned.iter().any(|ban| line.contains(ban))),
    );
}

#[test]
fn the_rules_of_health_do_no_io_and_read_no_clock() {
    let is_rule = |path: &str| path.starts_with("crates/health/src") && !is_test(path);
    let rules: Vec<_> = sources().into_iter().filter(|(path, _)| is_rule(path)).collect();
    let banned = ["async ", "::now(", "now_ms(", ".elapsed(", "std::env", "std::fs", "std::net"];
    report("pi-health must be pure", matches(&rules, |line| banned.iter().any(|ban| line.contains(ban))));
}

#[test]
fn no_program_remembers_the_checkout_it_was_built_in() {
    // Concatenated so that this file does not match.
    let banned = ["env!(\"CARGO_", "MANIFEST_DIR"].concat();
    report(
        "checkouts may share a target directory, and so a binary: ask for CARGO_MANIFEST_DIR at run time",
        matches(&sources(), |line| line.contains(&banned)),
    );
}

#[test]
fn every_package_has_the_workspaces_lints() {
    let manifests = our_packages().into_iter().map(|package| PathBuf::from(text(package, "manifest_path")));
    let without = manifests.filter(|path| {
        let manifest = std::fs::read_to_string(path).expect("cargo has just read it").replace(' ', "");
        // A test package may lower `unsafe_code` to `deny`; a shipped one may not.
        let own = path.starts_with(root().join("tests")) && manifest.contains("unsafe_code=\"deny\"");
        !own && !manifest.contains("[lints]\nworkspace=true")
    });
    report("`[lints] workspace = true`", without.map(|path| path.display().to_string()).collect());
}

/// `test = false` saves minutes of compilation, but silently skips the program's tests.
#[test]
fn programs_with_test_false_contain_no_tests() {
    let root = root().canonicalize().expect("it exists");
    let sources = sources();
    let mut wrong = Vec::new();
    for package in our_packages() {
        let targets = array(package, "targets");
        let has_library = targets.iter().any(|target| target["kind"][0] == "lib");
        for program in targets.iter().filter(|target| target["kind"][0] == "bin" && target["test"] == false) {
            let main = Path::new(text(program, "src_path")).canonicalize().expect("it exists");
            // Without a library, all modules in the directory belong to the program.
            let own =
                if has_library { main.as_path() } else { main.parent().expect("a file is in a directory") };
            let own = own.strip_prefix(&root).expect("ours").to_str().expect("ours");
            let files: Vec<_> = sources.iter().filter(|(path, _)| path.starts_with(own)).cloned().collect();
            assert!(!files.is_empty(), "{own}");
            wrong.extend(matches(&files, |line| line.contains("#[test]") || line.contains("#[tokio::test")));
        }
    }
    report("tests of a program with `test = false` are in its library", wrong);
}

/// The selected source files, without test code.
fn outside_tests(is_selected: fn(&str) -> bool) -> Vec<(String, String)> {
    let selected = sources().into_iter().filter(|(path, _)| is_selected(path) && !is_test(path));
    selected.map(|(path, text)| (path, without_tests(&text))).collect()
}

/// Whether a whole file is test code.
fn is_test(path: &str) -> bool {
    ["/tests/", "/examples/", "/benches/", "/conformance/"].iter().any(|part| path.contains(part))
        || path.starts_with("tests/")
        || path.ends_with("tests.rs")
        || path.ends_with("conformance.rs")
        // Strategies for property tests.
        || path.ends_with("/arbitrary.rs")
}

/// A file up to its test module, which comes last by convention; other test-only items count as
/// product code.
fn without_tests(text: &str) -> String {
    let mut lines = text.lines().peekable();
    let mut kept = Vec::new();
    while let Some(line) = lines.next() {
        if line == "#[cfg(test)]"
            && lines.peek().is_some_and(|next| {
                next.trim_start_matches("pub(crate) ").starts_with("mod ") && next.ends_with('{')
            })
        {
            break;
        }
        kept.push(line);
    }
    kept.join("\n")
}

/// `path:line: text` of every non-comment line that matches.
fn matches(files: &[(String, String)], holds: impl Fn(&str) -> bool) -> Vec<String> {
    find_lines(files, |line| !line.trim_start().starts_with("//") && holds(line))
}

/// `path:line: text` of every line that matches.
fn find_lines(files: &[(String, String)], mut holds: impl FnMut(&str) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in files {
        for (at, line) in text.lines().enumerate() {
            if holds(line) {
                found.push(format!("{path}:{}: {}", at + 1, line.trim()));
            }
        }
    }
    found
}

/// Slashes after an odd number of quotes count as part of a string.
fn has_comment(line: &str) -> bool {
    let is_outside_string = |(code, _): (&str, &str)| code.matches('"').count().is_multiple_of(2);
    line.trim_start().starts_with("//") || line.split_once(" // ").is_some_and(is_outside_string)
}

fn long_comments(files: &[(String, String)]) -> Vec<String> {
    find_lines(files, |line| has_comment(line) && line.chars().count() > COMMENT_COLUMNS_MAX)
}
