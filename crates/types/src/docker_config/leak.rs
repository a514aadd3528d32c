//! Finds annotations that reveal a payload's credentials.
//!
//! Annotations are stored unencrypted, and the role `read` shows them. Tools copy a whole object or
//! command line into one under names of their own, so only the content can tell. It may be escaped
//! or encoded several times: a password in `auth`, in `data`, in JSON.
//!
//! Nested encodings can be removed in hundreds of orders, so the search has a budget of bytes. An
//! annotation that exceeds it is dropped too, because it may hide a password.

use std::collections::{BTreeMap, BTreeSet};

use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose};
use zeroize::Zeroizing;

use super::read::{self, RawEntry, decode_base64, decoder};
use crate::document::Text;

/// How many layers of encoding are removed.
const LAYERS_MAX: usize = 4;
/// For each of its bytes, an annotation and its decodings may have this many that are searched.
const BUDGET_PER_BYTE: usize = 16;
/// A further budget that all annotations of a secret share. Short ones with many escapes need it.
const SHARED_BUDGET_BYTES: usize = 32 * 1024;
/// Kubernetes' limit for all annotations. A larger value is refused for its size in any case.
const SEARCHED_BYTES_MAX: usize = 256 * 1024;
/// A password of this length does not occur in other text by chance.
const DISTINCT_BYTES_MIN: usize = 8;
/// A password of this length does not occur as a whole word by chance.
const DISTINCT_WORD_BYTES_MIN: usize = 6;

const BASE64: GeneralPurpose = decoder(&STANDARD, DecodePaddingMode::Indifferent);

const DECODERS: [fn(&str) -> Text; 5] =
    [unescaped, shell_unquoted, percent_decoded, base64_decoded, wrapped_base64_decoded];

/// Removes the annotations that contain a password or token of `payload`, or a copy of any payload,
/// and those that are too costly to search. Returns a warning for each.
pub fn drop_revealing(annotations: &mut BTreeMap<String, String>, payload: &[u8]) -> Vec<String> {
    if annotations.is_empty() {
        return Vec::new();
    }
    let entries = read::read(payload).ok().and_then(|document| document.entries).unwrap_or_default();
    let mut search = Search { wanted: Wanted::of(&entries), shared_budget: SHARED_BUDGET_BYTES };

    let mut warnings = Vec::new();
    annotations.retain(|key, value| {
        let cause = match search.run(value) {
            Verdict::Harmless => return true,
            Verdict::Revealing => "it contains a password or other secret data",
            Verdict::OverBudget => "it has too many nested encodings to be checked for passwords",
        };
        warnings.push(format!("annotation {key} was dropped because {cause}. Annotations are not encrypted"));
        false
    });
    warnings
}

enum Verdict {
    Harmless,
    Revealing,
    OverBudget,
}

/// The search in all annotations of one secret.
struct Search<'a> {
    wanted: Wanted<'a>,
    /// What is left of [`SHARED_BUDGET_BYTES`].
    shared_budget: usize,
}

impl Search<'_> {
    /// Searches each distinct decoding once, those with the fewest layers first.
    fn run(&mut self, annotation: &str) -> Verdict {
        if annotation.len() > SEARCHED_BYTES_MAX {
            return Verdict::Harmless;
        }
        let mut own_budget = BUDGET_PER_BYTE * annotation.len();
        let mut texts = vec![(Zeroizing::new(annotation.to_owned()), 0)];

        let mut next = 0;
        while let Some((text, layers)) = texts.get(next) {
            next += 1;
            if has_payload(text) || self.wanted.is_in(text) {
                return Verdict::Revealing;
            }
            if *layers == LAYERS_MAX {
                continue;
            }

            let layers = layers + 1;
            for decoded in DECODERS.map(|decode| decode(text)) {
                if decoded.is_empty() || texts.iter().any(|(known, _)| *known == decoded) {
                    continue;
                }
                if !self.spend(&mut own_budget, decoded.len()) {
                    return Verdict::OverBudget;
                }
                texts.push((decoded, layers));
            }
        }
        Verdict::Harmless
    }

    /// Spends an annotation's own budget first, so that a costly one does not drop the others.
    fn spend(&mut self, own_budget: &mut usize, bytes: usize) -> bool {
        let beyond_own = bytes.saturating_sub(*own_budget);
        *own_budget = own_budget.saturating_sub(bytes);
        let Some(left) = self.shared_budget.checked_sub(beyond_own) else { return false };
        self.shared_budget = left;
        true
    }
}

/// Also finds the copy of an earlier payload, whose password may still be valid.
fn has_payload(text: &str) -> bool {
    let has_field = |name| text.contains(name);
    has_field("\"auths\"") && ["\"auth\"", "\"password\"", "\"identitytoken\""].into_iter().any(has_field)
}

/// The distinct passwords and tokens of a payload, each with the users that have it.
///
/// Distinct words of one length cannot match at the same place. So the matches in a text do not
/// grow with the number of logins.
struct Wanted<'a>(BTreeMap<&'a str, BTreeSet<&'a str>>);

impl<'a> Wanted<'a> {
    fn of(entries: &'a [RawEntry]) -> Self {
        let mut secrets: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for entry in entries {
            // Some registries take a token as the username, without a password.
            let is_token_in_username = entry.password.is_empty() && !entry.has_token();
            let password = if is_token_in_username { &entry.username } else { &entry.password };

            for secret in [password, &entry.identity_token, &entry.registry_token] {
                secrets.entry(secret.trim()).or_default().insert(entry.username.as_str());
            }
        }
        secrets.remove("");
        Self(secrets)
    }

    fn is_in(&self, text: &str) -> bool {
        let mut has_short_password = false;
        let mut their_users = BTreeSet::new();
        for (secret, users) in self.0.iter().filter(|(secret, _)| text.contains(**secret)) {
            if secret.len() >= DISTINCT_BYTES_MIN {
                return true;
            }
            if !has_word(text, secret) {
                continue;
            }
            if secret.len() >= DISTINCT_WORD_BYTES_MIN {
                return true;
            }
            has_short_password = true;
            their_users.extend(users.iter().copied().filter(|user| user != secret));
        }

        // `test` is a password only where the text is about a login.
        has_short_password
            && (["passw", "Passw", "PASSW"].into_iter().any(|word| text.contains(word))
                || their_users.into_iter().any(|user| has_word(text, user)))
    }
}

fn has_word(text: &str, word: &str) -> bool {
    let is_inside_word = |at: usize| {
        text[..at].ends_with(char::is_alphanumeric)
            || text[at + word.len()..].starts_with(char::is_alphanumeric)
    };
    !word.is_empty() && text.match_indices(word).any(|(at, _)| !is_inside_word(at))
}

/// A shell writes a quote inside quotes as `'\''`.
fn shell_unquoted(text: &str) -> Text {
    Zeroizing::new(text.replace(r"'\''", "'"))
}

/// Removes one layer of backslash escapes, as JSON writes them.
fn unescaped(text: &str) -> Text {
    let mut plain = Zeroizing::new(String::with_capacity(text.len()));
    let mut rest = text;
    while let Some((before, escape)) = rest.split_once('\\') {
        plain.push_str(before);
        let code = escape.strip_prefix('u').and_then(|hex| u32::from_str_radix(hex.get(..4)?, 16).ok());
        let (c, bytes) = match (code.and_then(char::from_u32), escape.chars().next()) {
            (Some(c), _) => (c, "u0000".len()),
            (None, Some('n')) => ('\n', 1),
            (None, Some('r')) => ('\r', 1),
            (None, Some('t')) => ('\t', 1),
            (None, Some(c)) => (c, c.len_utf8()),
            (None, None) => ('\\', 0),
        };
        plain.push(c);
        rest = &escape[bytes..];
    }
    plain.push_str(rest);
    plain
}

/// Decodes a URL's escapes of ASCII characters.
fn percent_decoded(text: &str) -> Text {
    let mut plain = Zeroizing::new(String::with_capacity(text.len()));
    let mut rest = text;
    while let Some((before, escape)) = rest.split_once('%') {
        let byte = escape.get(..2).and_then(|hex| u8::from_str_radix(hex, 16).ok()).filter(u8::is_ascii);
        plain.push_str(before);
        plain.push(byte.map_or('%', char::from));
        rest = if byte.is_some() { &escape[2..] } else { escape };
    }
    plain.push_str(rest);
    plain
}

/// The words of `text` that are the base64 of other text, decoded, one on each line.
fn base64_decoded(text: &str) -> Text {
    let mut plain = Zeroizing::new(String::with_capacity(text.len() + 1));
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '+' && c != '/');
    // Four characters encode three bytes, and fewer are not taken for text.
    for word in words.filter(|word| word.len() >= 4) {
        let Some(bytes) = decode_base64(&BASE64, word.as_bytes()) else { continue };
        // Ordinary words are often valid base64, but rarely of printable text.
        let is_text = |text: &&str| !text.contains(|c: char| c.is_control() && !c.is_whitespace());
        if let Some(decoded) = str::from_utf8(&bytes).ok().filter(is_text) {
            plain.extend([decoded, "\n"]);
        }
    }
    plain
}

/// Like [`base64_decoded`], for base64 that is wrapped into lines.
fn wrapped_base64_decoded(text: &str) -> Text {
    let mut joined = Zeroizing::new(String::with_capacity(text.len()));
    if text.trim_end().contains('\n') {
        joined.extend(text.lines().map(str::trim));
    }
    base64_decoded(&joined)
}
