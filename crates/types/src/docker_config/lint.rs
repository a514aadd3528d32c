//! Validates a payload before it is stored, so that mistakes do not surface later as failed pulls.
//!
//! A payload that no client can use is refused. An entry that never matches only gets a warning,
//! because the user's client may have other rules.

use std::num::NonZeroU16;
use std::ops::RangeInclusive;

use serde::de::IgnoredAny;

use super::address::is_account_token;
use super::go_url::{self, GoUrl};
use super::image::{HUB, HUB_ALIASES, HUB_KEY, ImageName};
use super::read::{self, RawEntry};
use super::{FIELD, IDENTITY_TOKEN_USER, Summary, date_member};
use crate::phrases::MATCHES_NO_IMAGE;
use crate::{DEFAULT_SERVER, Invalid};

/// The characters with which users join several addresses. No image name contains them.
pub const LIST_SEPARATORS: [char; 2] = [',', ';'];

/// Ends a warning about an address that the warning names only as `auths[entry 1]`.
const HIDDEN_ADDRESS: &str = ". The address is not shown, because it may contain a password";

/// Checks a payload's format, but not its size. Returns warnings that suggest a correction.
///
/// It refuses anything but a JSON object, duplicate keys, missing or empty `auths`, an `auth` that
/// does not decode to `username:password`, and a document without any inline credential.
pub fn check(bytes: &[u8]) -> Result<Vec<String>, Invalid> {
    check_and_summarize(bytes).map(|(warnings, _)| warnings)
}

/// Like [`check`], and also returns the summary, so that a write parses its payload only once.
pub(crate) fn check_and_summarize(bytes: &[u8]) -> Result<(Vec<String>, Summary), Invalid> {
    let document = read::read(bytes)?;
    let hint = if document.has_helpers {
        ". This Docker config uses a credential helper to store passwords. To import them, run \
         `pi secret create NAME --from-docker-config` on the machine where you ran `docker login`"
    } else {
        ""
    };

    let Some(mut entries) = document.entries else {
        let older = if document.has_bare_entries {
            ". The JSON is in the legacy .dockercfg format. To convert it, wrap it in {\"auths\": …}"
        } else {
            ""
        };
        return Err(Invalid::new(format!("{FIELD}.auths"), format!("Required value{older}{hint}")));
    };
    if entries.is_empty() {
        return Err(Invalid::new(format!("{FIELD}.auths"), format!("must have at least one entry{hint}")));
    }

    // An entry without a credential is an error only if no other entry has one.
    let has_credential = entries.iter().any(|entry| entry.login().is_some());
    let mut warnings = Vec::from_iter(document.has_misplaced_date.then(|| ignored_date(FIELD).to_string()));
    for entry in &entries {
        if entry.login().is_none() {
            let token = if entry.has_token() { " (kubelets ignore registrytoken)" } else { "" };
            let reason =
                format!("has no login: set \"auth\", or both \"username\" and \"password\"{token}{hint}");
            if !has_credential {
                return Err(Invalid::new(entry.path.clone(), reason));
            }
            // Kubernetes accepts such an entry, and pulls from its registry anonymously.
            warnings.push(format!("{}: {reason}", entry.path));
            continue;
        }
        if is_account_token(&entry.key) {
            warnings.push(format!(
                "{}: is a token of a Docker account, not a registry login. Pi uses it for no image, but \
                 every reader of the payload gets it. Remove the entry, or use --from-docker-config, which \
                 leaves it out",
                entry.path
            ));
            continue;
        }
        warnings.extend(credential_warnings(entry));
        warnings.extend(entry.has_malformed_date.then(|| ignored_date(&entry.path).to_string()));

        let note = if read::is_safe_to_show(&entry.key) { "" } else { HIDDEN_ADDRESS };
        warnings.extend(key_warning(entry).map(|warning| warning + note));
    }

    entries.retain(|entry| !is_account_token(&entry.key));
    Ok((warnings, Summary::from_entries(&entries)))
}

/// The dates that [`check`] warns of, because they are malformed or stand beside `auths`.
pub fn ignored_dates(bytes: &[u8]) -> Vec<Invalid> {
    let Ok(document) = read::read(bytes) else { return Vec::new() };
    let malformed = document.entries.iter().flatten().filter(|entry| entry.has_malformed_date);
    let paths =
        malformed.map(|entry| entry.path.as_str()).chain(document.has_misplaced_date.then_some(FIELD));
    paths.map(ignored_date).collect()
}

/// It does not quote the value, which may be a misplaced password.
fn ignored_date(path: &str) -> Invalid {
    let reason = format!(
        "Pi ignores this {:?}, so no list or alert warns of it. In the login's entry, write a time in UTC in \
         exactly this form: \"2030-03-01T00:00:00Z\"",
        date_member::MEMBER
    );
    Invalid::new(path, reason)
}

fn credential_warnings(entry: &RawEntry) -> Vec<String> {
    let path = &entry.path;
    if entry.login().is_some_and(|(username, _)| username == IDENTITY_TOKEN_USER) {
        return vec![format!(
            "{path}: has an identity token instead of a password. Docker and Podman can use it, but kubelets \
             ignore identitytoken"
        )];
    }

    let mut warnings = Vec::from_iter(typos_in(entry));
    if entry.contradicts_auth && warnings.is_empty() {
        warnings.push(format!(
            "{path}: \"username\" and \"password\" do not match the \"auth\" field. Only \"auth\" is used. \
             If you changed the password, remove \"auth\" and store the login again. A username must \
             not contain ':'"
        ));
    }
    if entry.username.is_empty() {
        warnings.push(format!("{path}: the username is empty"));
    }
    if entry.password.is_empty() {
        let token = if entry.has_token() { "; kubelets ignore registrytoken" } else { "" };
        warnings.push(format!("{path}: the password is empty{token}"));
    }
    warnings
}

/// The warnings of [`check`] about accidental characters in usernames and passwords.
pub fn typos(bytes: &[u8]) -> Vec<String> {
    let entries = read::registry_entries(bytes).unwrap_or_default();
    let has_password = |entry: &&RawEntry| entry.login().is_some_and(|(user, _)| user != IDENTITY_TOKEN_USER);
    entries.iter().filter(has_password).flat_map(typos_in).collect()
}

fn typos_in(entry: &RawEntry) -> impl Iterator<Item = String> {
    let typos = [("username", typo(&entry.username)), ("password", typo(&entry.password))];
    typos.into_iter().filter_map(|(name, typo)| Some(format!("{}: the {name} {}", entry.path, typo?)))
}

/// Describes a character that is probably accidental. Registries compare credentials exactly.
pub fn typo(text: &str) -> Option<&'static str> {
    const INVISIBLE: &str = "contains an invisible character, such as a zero-width or non-breaking space. If \
                             that is a mistake, copy the text again from its source";

    // White space does not matter in a JSON key, and a password of several lines is probably one.
    let is_json = text.trim_start().starts_with('{') && serde_json::from_str::<IgnoredAny>(text).is_ok();
    if is_json || text.trim().contains('\n') {
        return text.contains(is_invisible).then_some(INVISIBLE);
    }

    let line = text.trim_end_matches(['\r', '\n']);
    if line.contains('\n') {
        return Some("has a blank line before or after it. Remove that line");
    }
    if line.len() < text.len() {
        return Some(
            "ends with a newline, so the registry will reject it. Use `printf` or `echo -n` instead of \
             `echo`",
        );
    }
    if text.starts_with('\u{feff}') {
        return Some("begins with a byte-order mark (BOM). Save the file without a BOM");
    }
    if text.contains(char::is_control) {
        return Some("contains a control character");
    }
    if text.trim() != text {
        return Some("begins or ends with whitespace. If that is a mistake, remove the whitespace");
    }
    text.contains(is_invisible).then_some(INVISIBLE)
}

/// Whether a character looks like a plain space, or like nothing. The ranges have Unicode's
/// marks for joining, direction and variants, and its fillers.
fn is_invisible(c: char) -> bool {
    const IGNORABLE: [RangeInclusive<char>; 16] = [
        '\u{ad}'..='\u{ad}',
        '\u{34f}'..='\u{34f}',
        '\u{61c}'..='\u{61c}',
        '\u{115f}'..='\u{1160}',
        '\u{17b4}'..='\u{17b5}',
        '\u{180b}'..='\u{180f}',
        '\u{200b}'..='\u{200f}',
        '\u{202a}'..='\u{202e}',
        '\u{2060}'..='\u{206f}',
        '\u{3164}'..='\u{3164}',
        '\u{fe00}'..='\u{fe0f}',
        '\u{feff}'..='\u{feff}',
        '\u{ffa0}'..='\u{ffa0}',
        '\u{fff0}'..='\u{fffb}',
        '\u{1d173}'..='\u{1d17a}',
        '\u{e0000}'..='\u{e0fff}',
    ];
    !c.is_ascii() && (c.is_whitespace() || IGNORABLE.iter().any(|range| range.contains(&c)))
}

/// Explains why an entry's address matches no image, or few, and how to correct it.
fn key_warning(entry: &RawEntry) -> Option<String> {
    let path = &entry.path;
    let key = entry.key.as_str();
    if key.contains(['@', '?', '#']) {
        return Some(format!(
            "{path}: a registry address should not contain '@', '?' or '#'. Kubelets ignore the text before \
             '@' and after '?' or '#'. Use only the registry host, such as \"quay.io\""
        ));
    }
    let (scheme, rest) = go_url::split_scheme(key);
    let Some(url) = go_url::parse(rest).filter(|url| !url.host.is_empty()) else {
        return Some(format!(
            "{path}: is not a valid registry address, so it matches no image. Use the registry host, such \
             as \"quay.io\""
        ));
    };

    // A placeholder such as `REGISTRY` is not a host, so lower case would not help.
    let is_placeholder = !url.host.contains(['.', ':']) && !url.host.eq_ignore_ascii_case("localhost");
    let Some(Misspelled { why, right, matches_same_spelling }) =
        misspelled(scheme, &url).filter(|_| !is_placeholder)
    else {
        let url = GoUrl { host: url.host.to_ascii_lowercase(), ..url };
        return impossible(&url).map(|why| format!("{path}: {MATCHES_NO_IMAGE}, because {why}"));
    };
    let (effect, remedy) = if matches_same_spelling {
        ("use this entry only for images that spell the host in the same way", "If your images do not, use")
    } else {
        ("will not use this entry for any image", "Use")
    };
    let advice = if read::is_address(&right) { format!(". {remedy} {right:?}") } else { String::new() };
    Some(format!("{path}: kubelets {effect}, because {why}{advice}"))
}

/// Finds what no image name can contain, although a URL may. Returns the cause and the remedy.
fn impossible(url: &GoUrl) -> Option<&'static str> {
    let GoUrl { host, path } = url;
    if host.contains(LIST_SEPARATORS) || path.contains(LIST_SEPARATORS) {
        return Some("an address cannot be a list. Give each registry its own entry");
    }

    // To validate a host with wildcards, validate one example of the hosts that it matches.
    let is_ipv6 = host.starts_with('[') && ImageName::from_server(host).is_ok();
    let host = if is_ipv6 { host.clone() } else { example_of(host) };
    let port = host.rsplit_once(':').map(|(_, port)| port).filter(|port| !port.ends_with(']'));
    if ImageName::from_server(&host).is_err() || port.is_some_and(|port| port.parse::<NonZeroU16>().is_err())
    {
        return Some(
            "its host or port is invalid. Write them as in an image name, such as \"quay.io\" or \
             \"registry.example.com:5000\"",
        );
    }
    if !host.contains(['.', ':']) && host != "localhost" {
        return Some(
            "the address has neither a dot nor a port. Use the registry's full host, such as \"quay.io\", or \
             \"docker.io\" for Docker Hub",
        );
    }

    let is_invalid = path.contains("//") || ImageName::from_server(&format!("{host}{path}")).is_err();
    is_invalid.then_some(
        "its path is not the start of a repository name. A path needs no wildcard: \"quay.io/team\" covers \
         all images below it",
    )
}

/// Replaces each `*` and each class, such as `[12]`, by a digit.
fn example_of(pattern: &str) -> String {
    let mut example = String::new();
    let mut rest = pattern;
    while let Some((before, class)) = rest.split_once('[')
        && let Some((_, after)) = class.split_once(']')
    {
        example.extend([before, "1"]);
        rest = after;
    }
    (example + rest).replace('*', "1")
}

struct Misspelled {
    why: String,
    right: String,
    /// Whether the address still matches images that spell the host and port in the same way.
    matches_same_spelling: bool,
}

/// Finds mistakes in an address that is syntactically valid.
fn misspelled(scheme: &str, url: &GoUrl) -> Option<Misspelled> {
    let host = url.host.to_ascii_lowercase();
    let (name, port) = host.rsplit_once(':').unwrap_or((&host, ""));
    let has_api_path = matches!(url.path.as_str(), "/v1" | "/v2");
    let is_known_scheme = matches!(scheme, "" | "https://" | "http://");
    let repository = url.path.split(':').next().unwrap_or_default().to_ascii_lowercase();
    let matches_same_spelling = is_known_scheme && !has_api_path && repository == url.path;

    // The correction replaces the whole address, so the other checks do not matter.
    if HUB_ALIASES.contains(&name) {
        let why = format!("Docker Hub image names use the host docker.io, not {name}");
        return Some(Misspelled { why, right: DEFAULT_SERVER.to_owned(), matches_same_spelling });
    }

    // Collect every mistake, so that one correction is enough.
    let mut why = Vec::new();
    if !is_known_scheme {
        why.push("the scheme must be https:// or http://".to_owned());
    }
    let scheme = if is_known_scheme { scheme } else { "" };
    if host != url.host {
        why.push("the host has upper-case letters, but image names normally have none".to_owned());
    }
    let is_default_port = port == "443" || (port == "80" && scheme == "http://");
    if is_default_port {
        why.push(format!("the address includes port {port}, but image names normally omit that port"));
    }
    if has_api_path {
        why.push("a registry address that ends in /v1 or /v2 needs a trailing slash".to_owned());
    } else if repository != url.path {
        why.push("the repository path must not contain a tag or upper-case letters".to_owned());
    }
    if why.is_empty() {
        return None;
    }

    // Build the key that the user probably meant.
    let host = if is_default_port { name } else { &host };
    let slash = if has_api_path { "/" } else { "" };
    let is_hub = matches!(host, HUB | HUB_KEY) && (has_api_path || repository.is_empty());
    let right = if is_hub { DEFAULT_SERVER.to_owned() } else { format!("{scheme}{host}{repository}{slash}") };
    Some(Misspelled { why: why.join("; "), right, matches_same_spelling })
}
