//! Makes text safe to print on a terminal, and words safe to paste into a shell.
//!
//! Annotations, file names and messages of other programs may contain anything. A control character
//! could recolour the terminal, overwrite a line, or imitate a line of our own.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::path::Path;

/// `text` on one line, with every control character written as text: `^[` for escape, as kubectl
/// does, `\n`, `\r` and `\t`, and otherwise the code point, such as `\u{7}`.
pub fn escaped(text: &str) -> Cow<'_, str> {
    escape(text, is_control)
}

/// Like [`escaped`], but keeps line breaks and tabs.
pub fn escaped_lines(text: &str) -> Cow<'_, str> {
    escape(text, |c| is_control(c) && !matches!(c, '\n' | '\t'))
}

/// Whether a terminal acts on the character instead of showing it. This includes the characters
/// that separate lines or reverse the direction of text.
pub fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape(text: &str, is_escaped: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_escaped) {
        return Cow::Borrowed(text);
    }

    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            c if !is_escaped(c) => shown.push(c),
            '\u{1b}' => shown.push_str("^["),
            c => shown.extend(c.escape_default()),
        }
    }
    Cow::Owned(shown)
}

/// Quotes one word of a suggested command, so that a shell reads it back unchanged. A word that
/// needs no quotes gets none.
///
/// A word with control characters is written as `$'…'`, which is also safe to print.
pub fn shell_word(word: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+".contains(c);
    // zsh expands a leading `=` to the path of a command.
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_plain) {
        return Cow::Borrowed(word);
    }
    if !word.contains(is_control) {
        return Cow::Owned(format!("'{}'", word.replace('\'', r"'\''")));
    }

    let mut quoted = String::from("$'");
    for c in word.chars() {
        match c {
            '\'' | '\\' => quoted.extend(['\\', c]),
            c if is_control(c) => {
                c.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| _ = write!(quoted, "\\{byte:03o}"));
            }
            c => quoted.push(c),
        }
    }
    Cow::Owned(quoted + "'")
}

/// [`shell_word`] for a path.
pub fn shell_path(path: &Path) -> String {
    shell_word(&path.to_string_lossy()).into_owned()
}

/// Puts a command in backticks, for use in a sentence. Single quotes would be ambiguous, because
/// the command's own words may be quoted with them.
pub fn in_backticks(command: &str) -> String {
    format!("`{command}`")
}
