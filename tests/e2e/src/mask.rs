//! Replaces the parts of an output that differ between runs with named placeholders.

use pi_test_support::is_waiting_note;

use crate::{EU, US};

/// Patterns and their replacements. `#` matches digits, `%` hexadecimal digits, and `*` the
/// characters of URL-safe base64. Each matches one or more, without backtracking.
const PATTERNS: [(&str, &str); 11] = [
    ("127.0.0.1:#", "127.0.0.1:<port>"),
    ("#-#-#T#:#:#Z", "<time>"),
    ("%-%-%-%-%", "<uid>"),
    ("PIAK*", "<access-key>"),
    (r#""publicKey": "*""#, r#""publicKey": "<public-key>""#),
    (r##""resourceVersion": "#""##, r#""resourceVersion": "<revision>""#),
    (r##"resourceVersion: "#""##, r#"resourceVersion: "<revision>""#),
    (r#""revision": #"#, r#""revision": <revision>"#),
    ("revision #", "revision <revision>"),
    ("leader node #", "leader node <node>"),
    ("term #", "term <term>"),
];

/// The headers of table columns that depend on time, the machine, elections or other tests.
const VARYING_COLUMNS: [&str; 12] = [
    "AGE",
    "Age",
    "UPDATED",
    "REVISION",
    "ROLE",
    "TERM",
    "LAST",
    "APPLIED",
    "SNAPSHOT",
    "LAG",
    "DISK FREE",
    "CERTIFICATE",
];

/// The minimum space between two columns of a table.
const COLUMN_GAP: &str = "   ";

/// Masks the outputs of one script.
#[derive(Default)]
pub struct Mask {
    /// Values that are known in advance, with their placeholders.
    literals: Vec<(String, &'static str)>,
}

/// Whether `pi` prints this note only if an answer is slow, or only if another region's is quick.
fn depends_on_speed(line: &str) -> bool {
    is_waiting_note(line) || line.starts_with("note: this command left out ")
}

impl Mask {
    /// Adds a value that is replaced wherever it appears.
    pub fn add(&mut self, value: &str, placeholder: &'static str) {
        self.literals.push((value.to_owned(), placeholder));
    }

    /// Masks the text of one stream.
    pub fn apply(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (value, placeholder) in &self.literals {
            text = text.replace(value, placeholder);
        }
        for (pattern, replacement) in PATTERNS {
            text = replace_pattern(&text, pattern, replacement);
        }

        let mut lines: Vec<&str> =
            text.split_inclusive('\n').filter(|line| !depends_on_speed(line)).collect();

        // Regions answer in any order.
        if lines.iter().all(|line| region_of(line).is_some()) {
            lines.sort_by_key(|line| region_of(line));
        }
        mask_tables(&lines)
    }
}

/// The region that labels a line.
pub fn region_of(line: &str) -> Option<&str> {
    line.split_once(": ").map(|(label, _)| label).filter(|label| [US, EU].contains(label))
}

/// Replaces every match of a pattern, written as in `PATTERNS`.
pub fn replace_pattern(text: &str, pattern: &str, replacement: &str) -> String {
    let mut result = String::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        if let Some(after) = strip_pattern(rest, pattern) {
            result.push_str(replacement);
            rest = after;
        } else {
            result.push(first);
            rest = &rest[first.len_utf8()..];
        }
    }
    result
}

/// The rest of `text`, if it starts with a match of `pattern`.
fn strip_pattern<'a>(text: &'a str, pattern: &str) -> Option<&'a str> {
    pattern.chars().try_fold(text, |rest, symbol| {
        let class: fn(char) -> bool = match symbol {
            '#' => |letter| letter.is_ascii_digit(),
            '%' => |letter| letter.is_ascii_hexdigit(),
            '*' => |letter| letter.is_ascii_alphanumeric() || "-_".contains(letter),
            _ => return rest.strip_prefix(symbol),
        };
        rest.starts_with(class).then(|| rest.trim_start_matches(class))
    })
}

/// Joins the lines, and masks every table that has one of the [`VARYING_COLUMNS`].
fn mask_tables(mut lines: &[&str]) -> String {
    let mut text = String::new();
    while let Some(first) = lines.first() {
        let header = cells(first);
        if header.iter().any(|name| VARYING_COLUMNS.contains(name)) {
            let rows: Vec<_> =
                lines.iter().map(|line| cells(line)).take_while(|row| row.len() == header.len()).collect();
            let indent = &first[..first.len() - first.trim_start().len()];
            text.push_str(&mask_table(&rows, indent));
            lines = &lines[rows.len()..];
        } else {
            text.push_str(first);
            lines = &lines[1..];
        }
    }
    text
}

fn cells(line: &str) -> Vec<&str> {
    line.split(COLUMN_GAP).map(str::trim).filter(|cell| !cell.is_empty()).collect()
}

/// Masks a table whose first row is the header. Realigns it, because the widths vary too.
fn mask_table(rows: &[Vec<&str>], indent: &str) -> String {
    let mut lines = vec![indent.to_owned(); rows.len()];
    for (index, name) in rows[0].iter().enumerate() {
        let placeholder = format!("<{}>", name.to_lowercase().replace(' ', "-"));
        let mut column: Vec<&str> = rows.iter().map(|row| row[index]).collect();
        if VARYING_COLUMNS.contains(name) {
            column[1..].fill(&placeholder);
        }

        let width = column.iter().map(|cell| cell.len()).max().unwrap_or(0);
        for (line, cell) in lines.iter_mut().zip(column) {
            line.extend([&format!("{cell:width$}"), COLUMN_GAP]);
        }
    }
    lines.iter().flat_map(|line| [line.trim_end(), "\n"]).collect()
}
