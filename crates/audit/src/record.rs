//! The fields of an audit record, and their JSON form.
//!
//! The caller formats the record, so that the single writer thread only adds number and hashes.
//!
//! **Invariant:** a record has no raw character that a terminal acts on, or that ends a line.

use std::io;
use std::net::IpAddr;

use jiff::Timestamp;
use pi_types::terminal::is_control;
use serde::{Serialize, Serializer};
use serde_json::ser::Formatter;

/// A longer record loses its detail, then its principal and resource. Normal ones are far shorter.
const BODY_BYTES_MAX: usize = 8 * 1024;
/// Fits a typical record, so that formatting allocates once.
const BODY_BYTES_USUAL: usize = 512;

/// One event. Absent members are left out of the JSON.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Event<'a> {
    /// Milliseconds since the Unix epoch; shown as RFC 3339 in UTC.
    #[serde(rename = "time", serialize_with = "rfc3339")]
    pub time_ms: i64,
    /// The region.
    pub region: &'a str,
    /// The node that served the request.
    pub node: u64,
    /// The caller, such as `tenant:acme/ci`; `null` if unauthenticated.
    pub principal: Option<&'a str>,
    /// The access key of the caller's credential.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key: Option<&'a str>,
    /// The address from which the caller connected to the gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<IpAddr>,
    /// The operation, such as `access_secret`.
    pub action: &'a str,
    /// The target of the operation.
    #[serde(skip_serializing_if = "Resource::is_empty")]
    pub resource: Resource<'a>,
    /// `OK`, or the reason of the refusal.
    pub outcome: &'a str,
    /// Whether the request only asked what a change would do.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// The request's id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<&'a str>,
    /// The region's revision that the answer belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The generation of the payload that was fetched or written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// The connection's remote address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<IpAddr>,
    /// Data specific to the action, such as new settings or why authentication failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<&'a serde_json::Value>,
}

/// The target of an operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Resource<'a> {
    /// The owning tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<&'a str>,
    /// A secret by its hashed namespace and name ([`crate::Names::Hashed`]).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<&'a str>,
    /// A secret's namespace, in the clear.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<&'a str>,
    /// A secret's name, in the clear.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<&'a str>,
    /// A pod's `NAMESPACE/NAME`, or its hash.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<&'a str>,
    /// A credential's access key id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credential: Option<&'a str>,
}

impl Resource<'_> {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A formatted event, a JSON object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Body(Vec<u8>);

impl Body {
    /// The JSON text.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl Event<'_> {
    /// Formats the event, and shortens it if it is too long.
    pub fn body(&self) -> Body {
        let body = self.format();
        if body.len() <= BODY_BYTES_MAX {
            return Body(body);
        }
        // The detail is dropped first: a caller may control it, and must not displace its own name.
        let detail = serde_json::json!({ "cut": "the record exceeded the size limit" });
        let cut = Event { detail: Some(&detail), ..*self };
        let body = cut.format();
        if body.len() <= BODY_BYTES_MAX {
            return Body(body);
        }
        Body(Event { principal: None, resource: Resource::default(), ..cut }.format())
    }

    fn format(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(BODY_BYTES_USUAL);
        self.serialize(&mut serde_json::Serializer::with_formatter(&mut bytes, Printable))
            .expect("serializing strings and numbers into a Vec cannot fail");
        bytes
    }
}

/// Compact JSON that also escapes the control characters that JSON allows.
struct Printable;

impl Formatter for Printable {
    fn write_string_fragment<W: ?Sized + io::Write>(&mut self, writer: &mut W, text: &str) -> io::Result<()> {
        // JSON itself escapes the bytes below the space. The fold has no branch, so it is fast.
        if text.bytes().fold(0, u8::max) <= b'~' {
            return writer.write_all(text.as_bytes());
        }

        let mut rest = text;
        while let Some((at, control)) = rest.char_indices().find(|(_, c)| is_control(*c)) {
            write!(writer, "{}\\u{:04x}", &rest[..at], u32::from(control))?;
            rest = &rest[at + control.len_utf8()..];
        }
        writer.write_all(rest.as_bytes())
    }
}

/// Serializes a time as `2026-11-24T12:00:00.123Z`.
fn rfc3339<S: Serializer>(time_ms: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    let time = Timestamp::from_millisecond(*time_ms).unwrap_or(Timestamp::UNIX_EPOCH);
    serializer.collect_str(&format_args!("{time:.3}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVENT: Event<'static> = Event {
        time_ms: 1_795_521_600_123,
        region: "us-central1",
        node: 2,
        principal: Some("tenant:acme/ci"),
        access_key: None,
        client: None,
        action: "access_secret",
        resource: Resource {
            tenant: Some("acme"),
            secret: Some("h:00"),
            namespace: None,
            name: None,
            pod: None,
            credential: None,
        },
        outcome: "OK",
        dry_run: false,
        request_id: Some("0190163d-8694-739b-aea5-966c26f8ad91"),
        revision: Some(7),
        generation: None,
        peer: None,
        detail: None,
    };

    #[test]
    fn a_record_is_one_json_object_in_a_fixed_order() {
        assert_eq!(
            String::from_utf8(EVENT.body().0).unwrap(),
            "{\"time\":\"2026-11-24T12:00:00.123Z\",\"region\":\"us-central1\",\"node\":2,\
             \"principal\":\"tenant:acme/ci\",\"action\":\"access_secret\",\
             \"resource\":{\"tenant\":\"acme\",\"secret\":\"h:00\"},\"outcome\":\"OK\",\
             \"request_id\":\"0190163d-8694-739b-aea5-966c26f8ad91\",\"revision\":7}"
        );
    }

    #[test]
    fn quotes_and_line_breaks_in_a_name_stay_inside_their_string() {
        let body = Event { principal: Some("a\"}\n{\"b"), ..EVENT }.body();
        assert!(!body.as_bytes().contains(&b'\n'));
        let value: serde_json::Value = serde_json::from_slice(body.as_bytes()).unwrap();
        assert_eq!(value["principal"], "a\"}\n{\"b");
    }

    #[test]
    fn control_characters_are_escaped_in_names_and_values() {
        let claim = "é\u{1b}[2J\n\u{7f}\u{9b}2J\u{85}\u{2028}\u{202e}\u{2066}é";
        let detail = serde_json::json!({ claim: claim });
        let text = String::from_utf8(Event { detail: Some(&detail), ..EVENT }.body().0).unwrap();
        assert!(!text.contains(is_control), "{text:?}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&text).unwrap()["detail"], detail);
    }

    #[test]
    fn an_oversized_record_is_shortened_and_marked() {
        let long = "x".repeat(100_000);
        let body = Event { principal: Some(&long), ..EVENT }.body();
        assert!(body.0.len() < 1_000);
        assert!(String::from_utf8(body.0).unwrap().contains("\"cut\""));
        // A long request must not remove the caller's name from the record.
        let detail = serde_json::json!({ "address": long });
        let body = Event { detail: Some(&detail), ..EVENT }.body();
        let text = String::from_utf8(body.0).unwrap();
        assert!(
            text.contains("\"cut\"") && text.contains("tenant:acme/ci") && text.contains("h:00"),
            "{text}"
        );
    }
}
