//! Compares the output that a page shows with the real one, and corrects it.

use pi_e2e::mask::{Mask, region_of, replace_pattern};

/// Stands for any text within a line, or alone for any number of lines.
const ELLIPSIS: &str = "…";

/// The values that vary between runs, besides those of [`Mask`]. `#` matches digits.
const VARYING: [&str; 4] = ["node #", "node/#", "process #", "#m#.#s"];

/// Whether `shown` describes `printed`.
pub fn matches(shown: &str, printed: &str) -> bool {
    lines_match(&normalized(shown), &normalized(printed))
}

/// Replaces each outdated line of `shown` by the most similar printed one, which keeps the page's
/// omissions. Returns all of `printed` if that is not enough.
pub fn corrected(shown: &str, printed: &str) -> String {
    let printed_lines = normalized(printed);
    let mut result = String::new();
    for (line, pattern) in shown.lines().zip(normalized(shown)) {
        let is_current = printed_lines.iter().any(|candidate| line_matches(&pattern, candidate));
        let most_similar = printed.lines().max_by_key(|candidate| common_words(line, candidate));
        result.push_str(if is_current { line } else { most_similar.unwrap_or_default() });
        result.push('\n');
    }
    if matches(&result, printed) { result } else { printed.to_owned() }
}

fn common_words(first: &str, second: &str) -> usize {
    first.split_whitespace().filter(|word| second.split_whitespace().any(|other| other == *word)).count()
}

/// The lines of a text, without varying values and with single spaces between words.
fn normalized(text: &str) -> Vec<String> {
    let mut text = Mask::default().apply(text);
    for pattern in VARYING {
        text = replace_pattern(&text, pattern, pattern);
    }
    let mut lines: Vec<_> =
        text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();

    // Regions answer in any order.
    for answers in lines.split_mut(|line| region_of(line).is_none()) {
        answers.sort();
    }
    lines
}

fn lines_match(shown: &[String], printed: &[String]) -> bool {
    match (shown, printed) {
        ([first, rest @ ..], _) if first == ELLIPSIS => {
            (0..=printed.len()).any(|skipped| lines_match(rest, &printed[skipped..]))
        }
        ([first, rest @ ..], [line, later @ ..]) => line_matches(first, line) && lines_match(rest, later),
        _ => shown.is_empty() && printed.is_empty(),
    }
}

fn line_matches(shown: &str, printed: &str) -> bool {
    let Some((start, rest)) = shown.split_once(ELLIPSIS) else { return shown == printed };
    let Some(after) = printed.strip_prefix(start) else { return false };
    (0..=after.len()).filter_map(|skipped| after.get(skipped..)).any(|tail| line_matches(rest, tail))
}
