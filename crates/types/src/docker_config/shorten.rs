//! Shortens a payload that exceeds the size limit.
//!
//! kubectl writes each password twice: in `password`, and as base64 in `auth`. A kubelet needs only
//! one. Only such redundancy is removed; all other fields stay.

use zeroize::Zeroizing;

use super::read::{decode_auth, shown_key};
use super::{FIELD, write};
use crate::Invalid;
use crate::document::{Node, Text};
use crate::limits::PAYLOAD_BYTES_MAX;

/// A payload that was shortened.
pub struct Shortened {
    /// The payload, at most [`PAYLOAD_BYTES_MAX`] bytes.
    pub bytes: Zeroizing<Vec<u8>>,
    /// A phrase that follows "written" in a message, such as `with "auth" alone`.
    pub form: &'static str,
}

/// Shortens the fields of one entry.
type Shorten = fn(&mut Vec<(Text, Node)>);

/// Returns the first of these forms that fits:
/// 1. without white space;
/// 2. with `auth` alone, which most tools read;
/// 3. with either `auth` or `username` and `password`, whichever is shorter for each registry.
///
/// The error reports the size of the shortest form, and its largest part.
pub fn shorten(bytes: &[u8]) -> Result<Shortened, Invalid> {
    let Ok(mut document) = serde_json::from_slice::<Node>(bytes) else {
        return Err(Invalid::new(FIELD, format!("has {} bytes{LIMIT}", bytes.len())));
    };

    // Try the forms in the order of how much they change.
    let forms: [(&str, Shorten); 3] = [
        ("without whitespace", |_| {}),
        ("with \"auth\" alone", auth_alone),
        ("without duplicate passwords", shortest),
    ];
    for (form, shorten_entry) in forms {
        for (_, entry) in auths(&mut document) {
            if let Node::Map(fields) = entry {
                shorten_entry(fields);
            }
        }
        if document.bytes() <= PAYLOAD_BYTES_MAX {
            return Ok(Shortened { bytes: document.to_bytes(), form });
        }
    }

    // No form is short enough. Name the largest part, which the user has to move out.
    let short = document.bytes();
    let largest = largest(&mut document);
    let form = if short < bytes.len() { format!(" ({short} when minified)") } else { String::new() };
    let reason = format!("has {} bytes{form}{LIMIT}{largest}", bytes.len());
    Err(Invalid::new(FIELD, reason))
}

/// A warning if `payload` has logins without `auth`, and no space for that field. The last form of
/// [`shorten`] has such logins.
pub fn missing_auth_warning(payload: &[u8]) -> Option<String> {
    let mut document = serde_json::from_slice::<Node>(payload).ok()?;
    let mut registries = Vec::new();
    for (at, (key, entry)) in auths(&mut document).iter_mut().enumerate() {
        if let Node::Map(fields) = entry
            && text(fields, "auth").is_none()
            && let Some((username, password)) = credential(fields)
        {
            fields.push(("auth".to_owned().into(), Node::String(write::auth(&username, &password))));
            registries.push(shown_key(key, at));
        }
    }

    (!registries.is_empty() && document.bytes() > PAYLOAD_BYTES_MAX).then(|| {
        format!(
            "Skopeo, Podman and Buildah find no login for {} in a file with this payload, because \"auth\" \
             does not fit into its {PAYLOAD_BYTES_MAX} bytes. Kubelets and Pi's plugins are not affected. If \
             you need such a file, use one secret for each registry, or a shorter password, such as a Google \
             key without base64",
            registries.join(", ")
        )
    })
}

const LIMIT: &str = ", but the limit is 4096 bytes";
const _: () = assert!(PAYLOAD_BYTES_MAX == 4096, "LIMIT must state the value of PAYLOAD_BYTES_MAX");

/// The entries of `auths`; none where there is no such object.
pub(super) fn auths(document: &mut Node) -> &mut [(Text, Node)] {
    let Node::Map(fields) = document else { return &mut [] };
    match fields.iter_mut().find(|(key, _)| key.as_str() == "auths") {
        Some((_, Node::Map(entries))) => entries,
        _ => &mut [],
    }
}

/// Describes the largest registry entry or other top-level field.
fn largest(document: &mut Node) -> String {
    let shown = |at: usize, (key, node): &(Text, Node)| (node.bytes(), shown_key(key, at));
    let entry = auths(document).iter().enumerate().map(|(at, entry)| shown(at, entry)).max();
    let Node::Map(fields) = document else { return String::new() };
    let others = fields.iter().enumerate().filter(|(_, (key, _))| key.as_str() != "auths");
    let other = others.map(|(at, field)| shown(at, field)).max();
    match (entry, other) {
        (Some((bytes, key)), other) if other.as_ref().is_none_or(|other| other.0 <= bytes) => {
            format!(". The largest entry is auths[{key}], with {bytes} bytes")
        }
        (_, Some((bytes, key))) => format!(". The largest field is {key}, with {bytes} bytes"),
        _ => String::new(),
    }
}

/// Removes `username` and `password` if `auth` contains the same values.
fn auth_alone(fields: &mut Vec<(Text, Node)>) {
    if text(fields, "auth").is_some() && credential(fields).is_some() {
        fields.retain(|(key, _)| !matches!(key.as_str(), "username" | "password"));
    }
}

/// Writes the credential in the shorter of its two forms.
fn shortest(fields: &mut Vec<(Text, Node)>) {
    let Some((username, password)) = credential(fields) else { return };
    let mut rest = std::mem::take(fields);
    rest.retain(|(key, _)| !matches!(key.as_str(), "username" | "password" | "auth"));
    let field = |name: &str, text: Text| (Zeroizing::new(name.to_owned()), Node::String(text));
    let auth = vec![field("auth", write::auth(&username, &password))];
    let plain = vec![field("username", username), field("password", password)];
    let forms = [Node::Map(auth), Node::Map(plain)];
    let Some(Node::Map(shorter)) = forms.into_iter().min_by_key(Node::bytes) else { return };
    *fields = shorter;
    fields.append(&mut rest);
}

/// The credential of an entry, where it is complete and all its fields agree.
fn credential(fields: &[(Text, Node)]) -> Option<(Text, Text)> {
    let username = text(fields, "username");
    let password = text(fields, "password");
    let found = match text(fields, "auth") {
        Some(auth) => decode_auth(auth).ok()?,
        None => (username?.clone(), password?.clone()),
    };
    let agrees =
        |given: Option<&Text>, found: &Text| given.is_none_or(|text| text.as_str() == found.as_str());
    // `auth` cannot represent a username that contains a colon.
    let is_plain = !found.0.is_empty() && !found.0.contains(':') && !found.1.is_empty();
    (is_plain && agrees(username, &found.0) && agrees(password, &found.1)).then_some(found)
}

/// The field's value, if it is a non-empty string.
fn text<'a>(fields: &'a [(Text, Node)], name: &str) -> Option<&'a Text> {
    match fields.iter().find(|(key, _)| key.as_str() == name) {
        Some((_, Node::String(text))) if !text.is_empty() => Some(text),
        _ => None,
    }
}
