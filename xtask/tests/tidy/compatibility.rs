//! The mark of code for the previous release. It has one form, so that the release's checklist
//! finds every place, and it names that release, so that no place outlives the next one.

use crate::repository::{files, read, report};

const MARK: &str = "Rolling upgrade from ";

#[test]
fn code_for_a_rolling_upgrade_names_the_previous_release() {
    let changelog = read("CHANGELOG.md");
    let released = changelog.split("\n## ").find(|section| section.contains("\nCommit "));
    let previous = released.and_then(|section| section.lines().next()).unwrap();

    let mut wrong = Vec::new();
    for (path, text) in [".rs", ".sh", ".tpl", ".yaml", ".yml"].into_iter().flat_map(files) {
        let lines = text.lines().filter(|line| is_wrong(line, previous));
        wrong.extend(lines.map(|line| format!("{path}: {}", line.trim())));
    }
    report(&format!("begin a line of the comment with `{MARK}{previous}:`, or delete the code"), wrong);
}

#[test]
fn the_rule_for_marks_checks_the_place_and_the_release() {
    for (line, expected) in [
        (format!("    /// {MARK}0.7.0: its nodes send 0."), false),
        (format!("{{{{- /* {MARK}0.7.0: no defaults. */}}}}"), false),
        (format!("let text = \"{MARK}Docker\";"), false),
        (format!("// {MARK}the last release."), true),
        (format!("# {MARK}0.6.0: an older release."), true),
        (format!("// May be 0. {MARK}0.7.0: its nodes send 0."), true),
    ] {
        assert_eq!(is_wrong(&line, "0.7.0"), expected, "{line}");
    }
}

/// Whether `line` is a comment with a mark that does not begin it, or that names another release.
fn is_wrong(line: &str, previous: &str) -> bool {
    let starts = ["///", "//!", "//", "#", "{{- /*", "{{/*"];
    let comment = starts.into_iter().find_map(|start| line.trim_start().strip_prefix(start));
    let Some((before, after)) = comment.and_then(|comment| comment.split_once(MARK)) else { return false };

    !before.trim().is_empty() || !after.starts_with(&format!("{previous}:"))
}
