//! Recognizes the text of a credential file where a path is expected, as when a CI variable holds
//! the text and not the file. An error about that "path" would print the secret key into a log.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;

/// How the text of a secret key begins.
const KEY_PREFIX: &str = "pisk_";
/// A secret key has more characters after its prefix, and a directory such as `tropisk_hage` fewer.
const KEY_CHARACTERS_MIN: usize = 24;
/// The longest name of a file on Linux and macOS.
const NAME_BYTES_MAX: usize = 255;

/// The refusal of a file's text as a path. The message quotes no command of `pi`, which would be
/// completed with the user's `--config`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected the path of a file, but got what looks like a file's text. It is not shown, because it may \
     contain a secret key. Save the text in a file with mode 0600, and give that file's path"
)]
pub struct TextAsPath;

/// Refuses a path that is the text of a credential or a configuration, plain or in base64.
pub fn check_path(path: &Path) -> Result<(), TextAsPath> {
    let text = path.to_string_lossy();
    let is_too_long = path.iter().any(|name| name.len() > NAME_BYTES_MAX);
    let is_text = is_too_long || text.contains('\n') || has_key(&text) || has_key(&base64_decoded(&text));

    if is_text && !path.exists() { Err(TextAsPath) } else { Ok(()) }
}

fn has_key(text: &str) -> bool {
    let is_of_key = |it: &char| it.is_ascii_alphanumeric() || "-_".contains(*it);
    let is_key =
        |at| text[at + KEY_PREFIX.len()..].chars().take_while(is_of_key).count() >= KEY_CHARACTERS_MIN;
    text.match_indices(KEY_PREFIX).any(|(at, _)| is_key(at))
}

/// Empty if `text` is not base64. A shell may have turned its line breaks into spaces.
fn base64_decoded(text: &str) -> String {
    let bytes = STANDARD_NO_PAD.decode(text.replace([' ', '\r', '='], "")).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}
