//! Decodes users' files and passwords to UTF-8.
//!
//! Editors and shells on Windows often write a byte-order mark, and UTF-16. The mark alone decides
//! the encoding, and text without one is UTF-8. [`password`] also strips the line break that
//! editors and `echo` add. No error quotes the text.

use encoding_rs::{DecoderResult, Encoding, UTF_8};
use zeroize::Zeroizing;

use crate::document::{NON_BREAKING_SPACES, Text};

/// How a block of a PEM file begins.
pub const PEM_BEGIN: &str = "-----BEGIN ";
/// The same in UTF-16 of either byte order.
const PEM_BEGIN_UTF16: &str = "-\0-\0-\0-\0-\0B\0E\0G\0I\0N\0 ";

/// What a NUL usually means.
const NUL_CAUSE: &str =
    "contains the control character NUL: remove it. If the text is in UTF-16 or UTF-32, save it as UTF-8";

/// Why bytes cannot be decoded. Each message is meant to follow a file's name and a colon.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// The text is in UTF-16, and a character is incomplete.
    #[error("the UTF-16 text has an incomplete character in line {line}: save it as UTF-8")]
    Utf16 {
        /// The line, counted from 1.
        line: usize,
    },
    /// The input is binary, or in an unsupported encoding such as Windows-1252.
    #[error("has invalid UTF-8 in line {line}, byte {byte}: save it as UTF-8")]
    Utf8 {
        /// The line, counted from 1.
        line: usize,
        /// The byte in the line, counted from 1.
        byte: usize,
    },
    /// A PEM block has another encoding than the start of its file shows.
    #[error(
        "has a PEM block in UTF-16 without a byte-order mark, or joins UTF-16 with another encoding: save each \
         part as UTF-8"
    )]
    Mixed,
    /// `cat` or `echo` has appended ASCII to a text in UTF-16.
    #[error("begins in UTF-16, but ends with a line break in ASCII: save each part as UTF-8")]
    Appended,
    /// The text contains NUL, as UTF-32 and UTF-16 without a mark do.
    #[error("line {line} {NUL_CAUSE}")]
    Nul {
        /// The line, counted from 1.
        line: usize,
    },
    /// The text contains a forbidden control character.
    #[error("line {line} contains the control character {name}: remove it")]
    Control {
        /// The line, counted from 1.
        line: usize,
        /// The character's name or code point.
        name: String,
    },
}

/// The text in `bytes`: UTF-8, or UTF-16 after a byte-order mark. Drops the mark, and refuses NUL.
pub fn read(bytes: &[u8]) -> Result<Text, NotText> {
    let mut decoder = UTF_8.new_decoder();
    // Growing the buffer would leave an unwiped copy behind.
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = Zeroizing::new(String::with_capacity(capacity.expect("the input is in memory")));
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);
    check_controls(&text, |c| c == '\0')?;

    // Any two bytes of ASCII are valid UTF-16 too, so the decoder would not refuse them.
    if is_utf16(bytes) && bytes.ends_with(b"\n") && !text.ends_with('\n') {
        return Err(NotText::Appended);
    }
    if result == DecoderResult::InputEmpty {
        return Ok(text);
    }
    let line = line_of(&text);
    let byte = text.rsplit('\n').next().unwrap_or_default().len() + 1;
    Err(if is_utf16(bytes) { NotText::Utf16 { line } } else { NotText::Utf8 { line, byte } })
}

/// Like [`read`], for a format that ignores the bytes around its content, such as PEM: a comment
/// may be in any 8-bit encoding. Also removes the byte-order marks of files that were joined.
pub fn ascii_format(bytes: &[u8]) -> Result<Zeroizing<Vec<u8>>, NotText> {
    // A block in the other encoding would pass as a comment, and be lost.
    let other = if is_utf16(bytes) { PEM_BEGIN } else { PEM_BEGIN_UTF16 };
    if bytes.windows(other.len()).any(|it| it == other.as_bytes()) {
        return Err(NotText::Mixed);
    }

    let text = is_utf16(bytes).then(|| read(bytes)).transpose()?;
    let mut rest = text.as_ref().map_or(bytes, |text| text.as_bytes());
    let mut kept = Zeroizing::new(Vec::with_capacity(rest.len()));
    loop {
        rest = match rest {
            [] => return Ok(kept),
            [0xef, 0xbb, 0xbf, later @ ..] => later,
            [byte, later @ ..] => {
                kept.push(*byte);
                later
            }
        };
    }
}

/// Decodes a password with [`read`], and strips one final line break. Inner line breaks and tabs
/// are allowed, because JSON keys serve as passwords. Other control characters are refused.
pub fn password(bytes: &[u8]) -> Result<Text, NotText> {
    let text = read(bytes)?;
    let password = text.trim_suffix('\n').trim_suffix('\r');
    check_password(password)?;
    Ok(Zeroizing::new(password.to_owned()))
}

/// Refuses control characters other than line breaks and tabs.
pub fn check_password(password: &str) -> Result<(), NotText> {
    check_controls(password, |c| c.is_control() && !matches!(c, '\t' | '\n' | '\r'))
}

/// Names the first damage that pasting or a transfer left in a text, for the error of a parser that
/// has refused it.
///
/// The result is empty if there is no damage. Otherwise it begins with a period, so that the caller
/// can append it to the error. Non-breaking spaces after a `#` are ignored.
pub fn paste_hint(text: impl AsRef<[u8]>) -> String {
    let lines = text.as_ref().split(|byte| *byte == b'\n').zip(1..);
    let mut hints = lines.filter_map(|(line, number): (_, usize)| {
        if line.contains(&0) {
            return Some(format!(". Line {number} {NUL_CAUSE}"));
        }
        let line = str::from_utf8(line.trim_suffix(b"\r")).ok()?;
        let content = line.split('#').next().unwrap_or_default();
        let cause = if line.contains('\r') {
            "has a carriage return without a line feed: save the file with Unix line ends (LF)"
        } else if content.trim_start().starts_with("```") {
            "is a Markdown code fence (```): remove it"
        } else if content.contains(NON_BREAKING_SPACES) {
            "contains a non-breaking space: replace it with a normal space"
        } else {
            return None;
        };
        Some(format!(". Line {number} {cause}"))
    });
    hints.next().unwrap_or_default()
}

fn check_controls(text: &str, is_refused: impl Fn(char) -> bool) -> Result<(), NotText> {
    let Some((at, c)) = text.char_indices().find(|(_, c)| is_refused(*c)) else { return Ok(()) };
    let line = line_of(&text[..at]);
    Err(match c {
        '\0' => NotText::Nul { line },
        '\u{1b}' => NotText::Control { line, name: "ESC".to_owned() },
        _ => NotText::Control { line, name: format!("U+{:04X}", u32::from(c)) },
    })
}

fn is_utf16(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some_and(|(encoding, _)| encoding != UTF_8)
}

/// The line in which the text after `before` begins, counted from 1.
fn line_of(before: &str) -> usize {
    before.matches('\n').count() + 1
}
