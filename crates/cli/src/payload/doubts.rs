//! Recognizes new passwords that are probably something else, such as a template's placeholder.
//! Any text can be a password, so these are warnings. They never quote the password.

use base64::Engine;
use pi_types::Payload;
use pi_types::docker_config::{Keyring, typos};
use zeroize::Zeroizing;

/// How templates and shells enclose a name.
const ENCLOSURES: [(&str, &str); 4] = [("${", "}"), ("$(", ")"), ("{{", "}}"), ("<", ">")];

/// What programs print for a missing or hidden value, and what examples contain.
const STAND_INS: [&str; 9] =
    ["-", "null", "nil", "none", "undefined", "redacted", "[redacted]", "changeme", "todo"];

/// How the access tokens of GitHub, GitLab and Docker Hub begin.
const TOKEN_PREFIXES: [&str; 6] = ["ghp_", "gho_", "ghs_", "github_pat_", "glpat-", "dckr_pat_"];

/// A warning for each username and password of the payload that is unlikely to be meant.
pub(crate) fn doubts(payload: &Payload) -> Vec<String> {
    let Ok(keyring) = Keyring::parse([payload.expose()]) else { return Vec::new() };
    let mut doubts = Vec::new();
    for entry in keyring.entries() {
        let registry = entry.shown_registry().unwrap_or_else(|| "a registry".to_owned());
        // Some registries ignore the username, and Docker calls that of a token `<token>`.
        let is_unfilled = is_variable(entry.username()) || is_leftover(entry.username());
        if is_unfilled && entry.username() != super::IDENTITY_TOKEN_USER {
            doubts.push(format!("the username for {registry} {VARIABLE}"));
        }
        // GitHub accepts a token as the username, with this fixed password.
        if is_token(entry.username()) && !is_token(entry.password()) && entry.password() != "x-oauth-basic" {
            doubts.push(format!(
                "the username for {registry} looks like a token, and usernames are not hidden. Check whether \
                 the username and the password are swapped"
            ));
        }
        if is_auth_of(entry.username(), entry.password()) {
            doubts.push(format!(
                "the password for {registry} is USERNAME:PASSWORD in base64, like \"auth\" in a Docker \
                 config. Decode it, and pass only the password"
            ));
        }
        doubts.extend(doubt(entry.password()).map(|why| format!("the password for {registry} {why}")));
    }

    doubts.dedup();
    doubts
}

/// Whether there are [`doubts`], or accidental characters such as a trailing space.
pub(crate) fn looks_wrong(payload: &Payload) -> bool {
    !doubts(payload).is_empty() || !typos(payload.expose()).is_empty()
}

const VARIABLE: &str = "looks like an unexpanded variable or a placeholder. Substitute its value first";

fn doubt(password: &str) -> Option<&'static str> {
    let text = password.trim();
    let is_mask = text.len() > 2 && text.bytes().all(|byte| byte == b'*');
    let is_quoted = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')]
        .into_iter()
        .any(|(open, close)| text.strip_prefix(open).is_some_and(|rest| rest.ends_with(close)));
    let is_assignment = text.split_once('=').is_some_and(|(name, _)| {
        let name = name.trim_start_matches("export ");
        is_upper_case_name(name) && ["PASSWORD", "TOKEN", "SECRET"].iter().any(|word| name.ends_with(word))
    });

    if is_variable(text) {
        Some(VARIABLE)
    } else if is_mask || is_leftover(text) || STAND_INS.iter().any(|word| word.eq_ignore_ascii_case(text)) {
        Some("looks like a placeholder for a missing value. Check the file or command that supplied it")
    } else if text.contains('\n') && !(text.starts_with('{') && text.ends_with('}')) {
        Some("has several lines and is not a JSON key. Pass only the line with the password")
    } else if is_quoted {
        Some("includes the quotes around it. Remove them, for example with `jq -r`")
    } else if is_assignment {
        Some("looks like a NAME=VALUE line. Pass only the value")
    } else {
        None
    }
}

fn is_token(text: &str) -> bool {
    text.len() >= 20 && TOKEN_PREFIXES.iter().any(|prefix| text.starts_with(prefix))
}

/// Whether `password` is the base64 of `username`, a colon and more.
fn is_auth_of(username: &str, password: &str) -> bool {
    let decoded = base64::engine::general_purpose::STANDARD.decode(password.trim()).map(Zeroizing::new);
    let has_user =
        |bytes: &[u8]| bytes.strip_prefix(username.as_bytes()).is_some_and(|it| it.starts_with(b":"));
    !username.is_empty() && decoded.is_ok_and(|bytes| has_user(&bytes))
}

/// Whether the whole text is a reference such as `$NAME`, `%NAME%`, `${name}` or `{{ name }}`.
fn is_variable(text: &str) -> bool {
    let inside = |(open, close): (&str, &str)| text.strip_prefix(open)?.strip_suffix(close);
    let bare = text.strip_prefix("$env:").or_else(|| text.strip_prefix('$')).or_else(|| inside(("%", "%")));
    ENCLOSURES.into_iter().any(|ends| inside(ends).is_some()) || bare.is_some_and(is_upper_case_name)
}

/// Whether Helm or SOPS has left the text in place of a value.
fn is_leftover(text: &str) -> bool {
    // Helm's `printf` writes `%!s(<nil>)` for a missing value, and `%!s(int64=1234)` for a number.
    let is_format_error = text.ends_with(')')
        && text
            .split("%!")
            .skip(1)
            .any(|rest| matches!(rest.as_bytes(), [b'(', ..] | [b'a'..=b'z', b'(', ..]));
    // Elsewhere, Helm writes a long number of a values file as `1.2345678e+07`.
    let is_float = text.contains("e+") && text.parse::<f64>().is_ok();
    // An encrypted value has colons, so in `auth` its beginning may count as the username.
    let is_encrypted = text.contains("ENC[AES256_GCM,") || (text.starts_with("ENC[") && text.ends_with(']'));

    is_format_error || is_float || is_encrypted
}

fn is_upper_case_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_uppercase())
        && text.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
}
