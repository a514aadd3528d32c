//! Finds out why a cloud's credential helper failed. In a renewal job, no person can repeat the
//! helper's call, and its files end with the pod.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;

use zeroize::Zeroizing;

use crate::context::Context;

/// Reports every error as "not found", and writes the cause to [`EcrLog`].
pub(super) const ECR_HELPER: &str = "ecr-login";
/// The helpers whose errors may be quoted: their only secrets are tokens, which [`quote`] removes.
pub(super) const CLOUD_HELPERS: [&str; 4] = [ECR_HELPER, "gcr", "gcloud", "acr-env"];

const QUOTE_CHARS_MAX: usize = 1_000;
/// How much of the end of a log is searched.
const LOG_BYTES_MAX: u64 = 64 * 1024;
/// A word of this length may be a token. AWS's secret keys, the shortest ones, have 40 characters.
const TOKEN_CHARS_MIN: usize = 32;

/// The log of `ecr-login`, from the start of one call on.
pub(super) struct EcrLog {
    path: PathBuf,
    start: u64,
}

impl EcrLog {
    pub(super) fn path(cx: &Context) -> Option<PathBuf> {
        let directory = cx.var("AWS_ECR_CACHE_DIR").unwrap_or("~/.ecr");
        let directory = match directory.strip_prefix("~/") {
            Some(below) => cx.home()?.join(below),
            None => PathBuf::from(directory),
        };
        Some(directory.join("log/ecr-login.log"))
    }

    /// Call it before the helper starts, so that no earlier error is quoted.
    pub(super) fn mark_end(path: PathBuf) -> Self {
        Self { start: path.metadata().map_or(0, |metadata| metadata.len()), path }
    }

    /// A sentence with the log's path, and the error that the helper has added to it.
    pub(super) fn describe(&self) -> String {
        let path = self.path.display();
        let added = self.added().unwrap_or_default();
        let added = Zeroizing::new(String::from_utf8_lossy(&added).into_owned());

        let lines = || added.lines().rev().filter(|line| !line.trim().is_empty());
        match lines().find(|line| line.contains("level=error")).or_else(|| lines().next()) {
            Some(line) => format!("Its log {path} has the cause: {}", quote(line)),
            None => format!("It writes the cause of an error to {path}"),
        }
    }

    fn added(&self) -> std::io::Result<Zeroizing<Vec<u8>>> {
        // Opening a named pipe would block.
        let length = self.path.metadata()?.len();
        let mut bytes = Zeroizing::new(Vec::new());
        if length > self.start {
            let mut file = File::open(&self.path)?;
            file.seek(SeekFrom::Start(self.start.max(length.saturating_sub(LOG_BYTES_MAX))))?;
            file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;
        }
        Ok(bytes)
    }
}

/// A helper's error on one line, without anything that looks like a token.
pub(super) fn quote(text: &str) -> String {
    // A helper may fail after it has printed its answer.
    let text = text.to_ascii_lowercase().find("\"secret\"").map_or(text, |answer| &text[..answer]);

    let is_token_char = |c: char| c.is_ascii_alphanumeric() || "+/=_-.~%".contains(c);
    let mut quoted = String::new();
    for piece in text.split_inclusive(|c| !is_token_char(c)) {
        let word = piece.trim_end_matches(|c| !is_token_char(c));
        quoted.push_str(if may_be_token(word) { "[redacted]" } else { word });
        quoted.push_str(&piece[word.len()..]);
    }
    Vec::from_iter(quoted.split_whitespace()).join(" ").chars().take(QUOTE_CHARS_MAX).collect()
}

/// Tokens are long and random. Host names, UUIDs and the names of errors lack capitals or digits.
fn may_be_token(word: &str) -> bool {
    let has = |class: fn(&u8) -> bool| word.as_bytes().iter().any(class);
    let is_mixed = has(u8::is_ascii_uppercase) && (has(u8::is_ascii_digit) || word.contains('+'));
    let has_long_part = word.split(['/', '.', '-', '_', '=']).any(|part| part.len() >= TOKEN_CHARS_MIN);
    (word.len() >= TOKEN_CHARS_MIN && is_mixed) || has_long_part
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quote_keeps_the_cause_and_drops_tokens() {
        let plain = "AccessDeniedException: 403 from https://123456789012.dkr.ecr.eu-west-1.amazonaws.com/v2/ \
                     for 0190a5c2-0000-4000-8000-000000000001 (ecr:GetAuthorizationToken)";
        assert_eq!(quote(plain), plain);
        for (text, expected) in [
            ("bad\n token ya29.a0AfB_byC-made-up-made-up-made-up1, sorry", "bad token [redacted], sorry"),
            ("Bearer eyJhbGciOiJub25lIn0.eyJleHAiOjF9.c2ln", "Bearer [redacted]"),
            ("key=\"0123456789abcdef0123456789abcdef\"", "key=\"[redacted]\""),
            (r#"oops {"Username":"u","Secret":"short"}"#, r#"oops {"Username":"u","#),
        ] {
            assert_eq!(quote(text), expected);
        }
        assert_eq!(quote(&"ü ".repeat(5_000)).chars().count(), QUOTE_CHARS_MAX);
    }
}
