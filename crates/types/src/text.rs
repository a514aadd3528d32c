//! Decodes users' files and passwords to UTF-8.
//!
//! Editors and shells on Windows often write byte-order marks and UTF-16. [`read`] accepts both,
//! and refuses other encodings. [`password`] also strips the line break that editors and `echo`
//! add. No error quotes the text.

use zeroize::Zeroizing;

use crate::document::{NON_BREAKING_SPACES, Text};

/// How a block of a PEM file begins.
pub const PEM_BEGIN: &str = "-----BEGIN ";

/// Why bytes cannot be decoded. Each message is meant to follow a file's name and a colon.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// The text is in UTF-32.
    #[error("the text is encoded as UTF-32: save it as UTF-8")]
    Utf32,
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
    /// The text contains a forbidden control character.
    #[error("line {line} contains the control character {name}: remove it")]
    Control {
        /// The line, counted from 1.
        line: usize,
        /// The character's name or code point.
        name: String,
    },
}

/// The text in `bytes`, without its byte-order mark: UTF-8, or UTF-16 in either byte order. UTF-16
/// without a mark is recognised when most of it is ASCII. Text with NUL characters is refused.
pub fn read(bytes: &[u8]) -> Result<Text, NotText> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(NotText::Utf32),
        [0xff, 0xfe, units @ ..] => utf16(units, u16::from_le_bytes)?,
        [0xfe, 0xff, units @ ..] => utf16(units, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest)?,
        _ => without_mark(bytes)?,
    };
    check_controls(&text, |c| c == '\0')?;
    Ok(text)
}

/// Like [`read`], for a format that ignores the bytes around its content, such as PEM: a comment
/// may be in any 8-bit encoding. Also removes the byte-order marks of files that were joined.
pub fn ascii_format(bytes: &[u8]) -> Result<Zeroizing<Vec<u8>>, NotText> {
    let text = match read(bytes) {
        // A file that was joined from parts in ASCII and in UTF-16 can look like UTF-16.
        _ if bytes.windows(PEM_BEGIN.len()).any(|it| it == PEM_BEGIN.as_bytes()) => None,
        Err(NotText::Utf8 { .. } | NotText::Control { .. }) => None,
        text => Some(text?),
    };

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
    let password = text.strip_suffix('\n').unwrap_or(&text);
    let password = password.strip_suffix('\r').unwrap_or(password);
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
        let line = str::from_utf8(line.strip_suffix(b"\r").unwrap_or(line)).ok()?;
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
    let name = match c {
        '\0' => "NUL".to_owned(),
        '\u{1b}' => "ESC".to_owned(),
        _ => format!("U+{:04X}", u32::from(c)),
    };
    Err(NotText::Control { line: line_of(&text.as_bytes()[..at]), name })
}

/// Decodes text without a byte-order mark. The positions of NUL bytes show the encoding.
fn without_mark(bytes: &[u8]) -> Result<Text, NotText> {
    let count = |first: usize| bytes.iter().skip(first).step_by(2).filter(|byte| **byte == 0).count();
    let even = count(0);
    let odd = count(1);
    let units = bytes.len() / 2;
    // Require two units, because one character followed by NUL is more likely a C string.
    let is_text = bytes.len().is_multiple_of(2) && units >= 2;
    match (is_text, even, odd) {
        (true, 0, _) if odd * 2 > units => utf16(bytes, u16::from_le_bytes),
        (true, _, 0) if even * 2 > units => utf16(bytes, u16::from_be_bytes),
        (true, ..) if bytes.len().is_multiple_of(4) && (even + odd) * 2 > bytes.len() => Err(NotText::Utf32),
        _ => utf8(bytes),
    }
}

fn utf8(bytes: &[u8]) -> Result<Text, NotText> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(Zeroizing::new(text.to_owned())),
        Err(error) => {
            let before = &bytes[..error.valid_up_to()];
            let line_start = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            Err(NotText::Utf8 { line: line_of(before), byte: before.len() - line_start + 1 })
        }
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Text, NotText> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    // A unit takes at most three bytes. Growing the buffer would leave an unwiped copy behind.
    let mut text = Zeroizing::new(String::with_capacity(pairs.len() * 3));
    for c in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        let c = c.map_err(|_| NotText::Utf16 { line: line_of(text.as_bytes()) })?;
        text.push(c);
    }
    if rest.is_empty() { Ok(text) } else { Err(NotText::Utf16 { line: line_of(text.as_bytes()) }) }
}

/// The line in which the text after `before` begins, counted from 1.
fn line_of(before: &[u8]) -> usize {
    before.iter().filter(|byte| **byte == b'\n').count() + 1
}
