//! The one form of the comments that mark code for an earlier release, so that a search finds all.

use crate::repository::{files, read, report};

const MARKS: [&str; 2] = ["Compatibility with ", "Rolling upgrade from "];

#[test]
fn a_mark_of_compatibility_names_a_release() {
    let changelog = read("CHANGELOG.md") + &read("CHANGELOG-archive.md");
    let releases: Vec<_> = changelog.lines().filter_map(|line| line.strip_prefix("## ")).collect();

    let mut wrong = Vec::new();
    for (path, text) in [".rs", ".sh", ".tpl", ".yaml", ".yml", "postinst"].into_iter().flat_map(files) {
        let lines = text.lines().filter(|line| is_malformed(line, &releases));
        wrong.extend(lines.map(|line| format!("{path}: {}", line.trim())));
    }
    report("begin a line of the comment with the mark, the release and a colon", wrong);
}

#[test]
fn the_rule_for_marks_checks_the_place_and_the_release() {
    for (line, expected) in [
        ("    /// Compatibility with 0.7.0: its nodes send 0.", false),
        ("{{- /* Compatibility with 0.7.0: no defaults. */}}", false),
        ("let text = \"Compatibility with Docker\";", false),
        ("// Rolling upgrade from 0.7.0: its nodes send 0.", false),
        ("// Rolling upgrade from the last release.", true),
        ("# Compatibility with 0.7.9: no such release.", true),
        ("// Compatibility with older nodes.", true),
        ("// May be 0. Compatibility with 0.7.0: its nodes send 0.", true),
    ] {
        assert_eq!(is_malformed(line, &["0.7.0"]), expected, "{line}");
    }
}

/// Whether `line` is a comment with a mark that does not begin it, or that names no release.
fn is_malformed(line: &str, releases: &[&str]) -> bool {
    let starts = ["///", "//!", "//", "#", "{{- /*", "{{/*"];
    let comment = starts.into_iter().find_map(|start| line.trim_start().strip_prefix(start));
    let marked = comment.and_then(|comment| MARKS.into_iter().find_map(|mark| comment.split_once(mark)));
    let Some((before, after)) = marked else { return false };

    let names_a_release = after.split_once(':').is_some_and(|(release, _)| releases.contains(&release));
    !before.trim().is_empty() || !names_a_release
}
