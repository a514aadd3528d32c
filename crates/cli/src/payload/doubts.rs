//! Recognizes new passwords that are probably something else, such as a template's placeholder.
//!
//! Any text can be a password. So a new secret only gets a warning, and `--force` overrides the
//! refusal of a change. No message quotes the password.

use base64::Engine;
use pi_types::Payload;
use pi_types::docker_config::{Entry, Keyring, typo};
use zeroize::Zeroizing;

use crate::output;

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
    let mut doubts = Vec::from_iter(keyring.entries().flat_map(doubts_about));
    doubts.dedup();
    doubts
}

/// Why the login is unlikely to work: one of the [`doubts`], an accidental character, a missing
/// password, an edit that has no effect, or an expired token.
pub(crate) fn fault(login: &Entry, now_ms: i64) -> Option<String> {
    let registry = registry_of(login);
    let fields = [("username", login.username()), ("password", login.password())];
    let typo = fields
        .into_iter()
        .find_map(|(name, text)| Some(format!("the {name} for {registry} {}", typo(text)?)));

    if let Some(why) = doubts_about(login).into_iter().next().or(typo) {
        Some(why)
    } else if login.password().is_empty() && !login.has_only_a_token {
        Some(format!("the password for {registry} is empty. Check the variable that supplies it"))
    } else if login.contradicts_auth {
        Some(format!(
            "\"username\" and \"password\" for {registry} do not match the field \"auth\", and pulls use only \
             \"auth\". If you have changed the login, remove that field"
        ))
    } else {
        expired(login, now_ms)
    }
}

/// The message if the login is a token that has expired.
pub(crate) fn expired(login: &Entry, now_ms: i64) -> Option<String> {
    let end_ms = login.expire_time_ms().filter(|end_ms| *end_ms <= now_ms)?;
    let (registry, ago) = (registry_of(login), output::age(now_ms - end_ms));
    Some(format!("the registry token for {registry} expired {ago} ago, so pulls with it will fail"))
}

fn doubts_about(entry: &Entry) -> Vec<String> {
    let registry = registry_of(entry);
    let mut doubts = Vec::new();

    // Some registries ignore the username, and Docker calls that of a token `<token>`.
    let is_unfilled = is_variable(entry.username()) || is_leftover(entry.username());
    if is_unfilled && entry.username() != super::IDENTITY_TOKEN_USER {
        doubts.push(format!("the username for {registry} {VARIABLE}"));
    }
    // GitHub accepts a token as the username, with this fixed password.
    if is_token(entry.username()) && !is_token(entry.password()) && entry.password() != "x-oauth-basic" {
        doubts.push(format!(
            "the username for {registry} looks like a token, and usernames are not hidden. Check whether the \
             username and the password are swapped"
        ));
    }

    if is_auth_of(entry.username(), entry.password()) {
        doubts.push(format!(
            "the password for {registry} is USERNAME:PASSWORD in base64, like \"auth\" in a Docker config. \
             Decode it, and pass only the password"
        ));
    }
    doubts.extend(doubt(entry.password()).map(|why| format!("the password for {registry} {why}")));
    doubts
}

fn registry_of(login: &Entry) -> String {
    login.shown_registry().unwrap_or_else(|| "a registry".to_owned())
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
    let inside = |(open, close): (&str, &str)| text.strip_circumfix(open, close);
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
