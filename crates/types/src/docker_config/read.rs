//! Parses a payload into entries, and refuses malformed or ambiguous JSON.
//!
//! Kubernetes uses Go's `encoding/json`, which keeps the last duplicate key and ignores the case of
//! field names. Other parsers could find a different credential in such a document, so both are
//! refused. [`super::lint`] checks whether the entries are usable.

use base64::Engine as _;
use base64::alphabet::{Alphabet, STANDARD};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use zeroize::Zeroizing;

use super::address::is_account_token;
use super::go_url::{HOST_LABEL_BYTES_MAX, without_scheme};
use super::{FIELD, IDENTITY_TOKEN_USER, date_member};
use crate::document::{self, Node, Text};
use crate::phrases::{LOGINS_PATH, UNNAMED_ENTRY};
use crate::{Invalid, limits};

pub(super) struct Document {
    /// In the order of the document; `None` where there is no `auths`.
    pub(super) entries: Option<Vec<RawEntry>>,
    /// `credsStore` or `credHelpers` is set, so credentials may be stored on the user's machine.
    pub(super) has_helpers: bool,
    /// Registries appear at the top level, as in the older `.dockercfg` format.
    pub(super) has_bare_entries: bool,
    /// A date stands beside `auths`, where it belongs to no login.
    pub(super) has_misplaced_date: bool,
}

/// One entry of `auths`.
pub(super) struct RawEntry {
    /// The registry's address as written. It may contain a password, so messages must use `path`.
    pub(super) key: Zeroizing<String>,
    /// The entry's location, safe to show in errors and warnings.
    pub(super) path: String,
    /// The effective username: from `auth` if set, otherwise from `username`.
    pub(super) username: Zeroizing<String>,
    /// The effective password: from `auth` if set, otherwise from `password`.
    pub(super) password: Zeroizing<String>,
    /// The field `username` or `password` differs from `auth`, which takes precedence.
    pub(super) contradicts_auth: bool,
    /// The field `identitytoken`, which Docker exchanges for access tokens. Kubelets ignore it.
    pub(super) identity_token: Zeroizing<String>,
    /// The field `registrytoken`, which neither kubelets nor credential helpers support.
    pub(super) registry_token: Zeroizing<String>,
    /// The login's date in milliseconds since the Unix epoch, unless it is absent or malformed.
    pub(super) date_ms: Option<i64>,
    /// The entry has the date's member, but its value is no date.
    pub(super) has_malformed_date: bool,
}

impl RawEntry {
    /// There is neither a username nor a password: a kubelet pulls anonymously.
    pub(super) fn is_empty(&self) -> bool {
        self.username.is_empty() && self.password.is_empty()
    }

    pub(super) fn has_token(&self) -> bool {
        !self.identity_token.is_empty() || !self.registry_token.is_empty()
    }

    pub(super) fn has_only_a_token(&self) -> bool {
        self.password.is_empty() && self.has_token()
    }

    /// Whether user, password and tokens are equal.
    pub(super) fn has_credentials_of(&self, other: &Self) -> bool {
        self.username == other.username
            && self.password == other.password
            && self.identity_token == other.identity_token
            && self.registry_token == other.registry_token
    }

    /// The username and secret as a credential helper returns them. `None` if there are none.
    pub(super) fn login(&self) -> Option<(&str, &str)> {
        if self.password.is_empty() && !self.identity_token.is_empty() {
            return Some((IDENTITY_TOKEN_USER, &self.identity_token));
        }
        (!self.is_empty()).then_some((&self.username, &self.password))
    }
}

/// Parses a payload. The error names the first invalid field, but never its value.
pub(super) fn read(bytes: &[u8]) -> Result<Document, Invalid> {
    let node: Node = serde_json::from_slice(bytes)
        .map_err(|error| Invalid::new(FIELD, format!("is {}", document::not_json(bytes, &error))))?;
    let Node::Map(fields) = node else {
        return Err(Invalid::new(FIELD, format!("must be a JSON object, but is {}", node.kind())));
    };
    let fields = Fields::new(FIELD, &fields, &["auths", "HttpHeaders"])?;
    check_headers(&fields)?;
    let entries = match fields.get("auths") {
        None | Some(Node::Null) => None,
        Some(Node::Map(auths)) => Some(read_auths(auths)?),
        Some(other) => return Err(fields.wrong_kind("auths", "a JSON object", other)),
    };
    let has_helpers = fields.get("credsStore").or(fields.get("credHelpers")).is_some();
    let has_bare_entries =
        fields.fields.iter().any(|(key, node)| is_address(key) && matches!(node, Node::Map(_)));
    let has_misplaced_date = fields.get(date_member::MEMBER).is_some();
    Ok(Document { entries, has_helpers, has_bare_entries, has_misplaced_date })
}

/// Parses a payload, and returns the entries for registries: all but a Docker account's tokens.
pub(super) fn registry_entries(bytes: &[u8]) -> Result<Vec<RawEntry>, Invalid> {
    let mut entries = read(bytes)?.entries.unwrap_or_default();
    entries.retain(|entry| !is_account_token(&entry.key));
    Ok(entries)
}

fn read_auths(auths: &[(Text, Node)]) -> Result<Vec<RawEntry>, Invalid> {
    check_duplicates(LOGINS_PATH, auths)?;
    let path = |at, key| format!("{LOGINS_PATH}[{}]", shown_key(key, at));
    auths.iter().enumerate().map(|(at, (key, node))| read_entry(key, path(at, key), node)).collect()
}

fn read_entry(key: &Text, path: String, node: &Node) -> Result<RawEntry, Invalid> {
    let fields = match node {
        Node::Map(fields) => fields.as_slice(),
        Node::Null => &[],
        other => return Err(Invalid::new(path, format!("must be a JSON object, but is {}", other.kind()))),
    };

    let fields = Fields::new(&path, fields, &["username", "password", "email", "auth"])?;
    let plain_username = fields.text("username")?;
    let plain_password = fields.text("password")?;
    fields.text("email")?;
    let auth = fields.text("auth")?;

    // Kubernetes ignores these fields, so a value of another type is no error.
    let token = |name| Zeroizing::new(fields.text(name).unwrap_or_default().to_owned());
    let identity_token = token("identitytoken");
    let registry_token = token("registrytoken");
    let date_ms = date_member::parse(fields.text(date_member::MEMBER).unwrap_or_default());
    let has_malformed_date = date_ms.is_none() && fields.get(date_member::MEMBER).is_some();

    // As in Kubernetes, `auth` takes precedence over the plain fields.
    let (username, password) = match auth {
        "" => (Zeroizing::new(plain_username.to_owned()), Zeroizing::new(plain_password.to_owned())),
        auth => decode_auth(auth).map_err(|reason| Invalid::new(format!("{path}.auth"), reason))?,
    };
    let differs = |plain: &str, used: &str| !plain.is_empty() && plain != used;
    let contradicts_auth = differs(plain_username, &username) || differs(plain_password, &password);

    Ok(RawEntry {
        key: key.clone(),
        path,
        username,
        password,
        contradicts_auth,
        identity_token,
        registry_token,
        date_ms,
        has_malformed_date,
    })
}

/// Decodes `auth` as Kubernetes does: padding is optional, and line breaks and trailing bits are
/// ignored.
pub(super) fn decode_auth(auth: &str) -> Result<(Text, Text), &'static str> {
    const PADDED: GeneralPurpose = decoder(&STANDARD, DecodePaddingMode::RequireCanonical);
    const UNPADDED: GeneralPurpose = decoder(&STANDARD, DecodePaddingMode::RequireNone);
    // Allocated at full size, because growing would leave an unwiped copy behind.
    let mut compact = Zeroizing::new(Vec::with_capacity(auth.len()));
    compact.extend(auth.bytes().filter(|byte| !matches!(byte, b'\r' | b'\n')));
    let decoder = if auth.trim().ends_with('=') { &PADDED } else { &UNPADDED };
    let decoded = decode_base64(decoder, &compact).ok_or(
        "unable to parse auth field, must be formatted as base64(username:password): invalid base64",
    )?;
    let text = std::str::from_utf8(&decoded)
        .map_err(|_| "unable to parse auth field: the username and password must be valid UTF-8")?;
    let (username, password) = text.split_once(':').ok_or(
        "unable to parse auth field, must be formatted as base64(username:password): the ':' is missing",
    )?;
    Ok((Zeroizing::new(username.to_owned()), Zeroizing::new(password.to_owned())))
}

pub(super) fn decode_base64(decoder: &GeneralPurpose, text: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    // Allocated at full size, because growing would leave an unwiped copy behind.
    let mut decoded = Zeroizing::new(vec![0; base64::decoded_len_estimate(text.len())]);
    let bytes = decoder.decode_slice(text, &mut decoded).ok()?;
    decoded.truncate(bytes);
    Some(decoded)
}

pub(super) const fn decoder(alphabet: &Alphabet, padding: DecodePaddingMode) -> GeneralPurpose {
    let config =
        GeneralPurposeConfig::new().with_decode_padding_mode(padding).with_decode_allow_trailing_bits(true);
    GeneralPurpose::new(alphabet, config)
}

/// Kubernetes rejects the whole document unless `HttpHeaders` is a map of strings.
fn check_headers(fields: &Fields<'_>) -> Result<(), Invalid> {
    let is_text = |node: &&Node| matches!(node, Node::String(_) | Node::Null);
    let wrong = match fields.get("HttpHeaders") {
        Some(Node::Null) => None,
        Some(Node::Map(headers)) => headers.iter().map(|(_, value)| value).find(|value| !is_text(value)),
        other => other,
    };
    wrong.map_or(Ok(()), |node| Err(fields.wrong_kind("HttpHeaders", "an object of strings", node)))
}

/// The fields of one object, known to be unambiguous.
struct Fields<'a> {
    path: &'a str,
    fields: &'a [(Text, Node)],
}

impl<'a> Fields<'a> {
    /// Refuses duplicates, and names that differ from a known one only in case, which Go would
    /// accept.
    fn new(path: &'a str, fields: &'a [(Text, Node)], known: &[&str]) -> Result<Self, Invalid> {
        check_duplicates(path, fields)?;
        for (key, _) in fields {
            if let Some(name) = known.iter().find(|name| key.as_str() != **name && same_folded(key, name)) {
                let reason = format!("field names are case-sensitive: use {name:?}");
                return Err(Invalid::new(format!("{path}.{name}"), reason));
            }
        }
        Ok(Self { path, fields })
    }

    fn get(&self, name: &str) -> Option<&'a Node> {
        self.fields.iter().find(|(key, _)| key.as_str() == name).map(|(_, node)| node)
    }

    /// A string; empty where it is missing or null, as in Go.
    fn text(&self, name: &str) -> Result<&'a str, Invalid> {
        match self.get(name) {
            None | Some(Node::Null) => Ok(""),
            Some(Node::String(text)) => Ok(text),
            Some(other) => Err(self.wrong_kind(name, "a string", other)),
        }
    }

    fn wrong_kind(&self, name: &str, expected: &str, found: &Node) -> Invalid {
        let path = format!("{}.{name}", self.path);
        Invalid::new(path, format!("must be {expected}, but found {}", found.kind()))
    }
}

/// Whether Go's `encoding/json` treats the names as equal. It folds Unicode case, such as `ſ` to
/// `s`.
fn same_folded(left: &str, right: &str) -> bool {
    if left.is_ascii() && right.is_ascii() {
        return left.eq_ignore_ascii_case(right);
    }
    folded(left).eq(folded(right))
}

fn folded(name: &str) -> impl Iterator<Item = char> {
    name.chars().flat_map(char::to_uppercase).flat_map(char::to_lowercase)
}

fn check_duplicates(path: &str, fields: &[(Text, Node)]) -> Result<(), Invalid> {
    let Some(key) = document::duplicate_key(fields) else { return Ok(()) };
    let at = fields.iter().rposition(|(other, _)| other.as_str() == key).unwrap_or_default();
    let shown = shown_key(key, at);
    let reason = format!("has a duplicate key ({shown}), which container runtimes handle inconsistently");
    Err(Invalid::new(path, reason))
}

/// Names a key for a message. Only addresses and known fields are quoted. Other keys are named by
/// position, because they may contain a password.
pub(super) fn shown_key(key: &str, at: usize) -> String {
    if is_safe_to_show(key) { format!("{key:?}") } else { format!("{UNNAMED_ENTRY} {}", at + 1) }
}

/// Whether a key is a plain address or a known field, and so cannot contain a password.
pub(super) fn is_safe_to_show(key: &str) -> bool {
    const FIELDS: [&str; 11] = [
        "auths",
        "HttpHeaders",
        "credsStore",
        "credHelpers",
        "username",
        "password",
        "email",
        "auth",
        "identitytoken",
        "plugins",
        "proxies",
    ];
    is_address(key) || FIELDS.contains(&key)
}

/// Whether a key is a plain registry address that is safe to show: a dotted host, `localhost` or a
/// host with a port, without user, query or fragment.
pub(super) fn is_address(key: &str) -> bool {
    let address = without_scheme(key).unwrap_or(key);
    let host = address.split('/').next().unwrap_or_default();
    let (name, port) = host.split_once(':').map_or((host, None), |(name, port)| (name, Some(port)));
    key.len() <= limits::NAME_BYTES_MAX
        && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~:/*".contains(&byte))
        && (name.contains('.') || name == "localhost" || port.is_some())
        && name.split('.').all(|label| (1..=HOST_LABEL_BYTES_MAX).contains(&label.len()))
        && port.is_none_or(|port| port.len() <= 5 && port.bytes().all(|byte| byte.is_ascii_digit()))
}
