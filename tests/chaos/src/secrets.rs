//! Encodes operation ids into the load's secrets, and decodes them from responses.

use std::collections::BTreeMap;

use pi_client::secrets;
use pi_e2e::canary::PASSWORD;

use crate::history::{Name, OpId, SeenSecret};

/// Secret names per tenant. More than the quota, so that clients often reach it.
pub const NAMES: Name = 12;
/// The label with the id of the creating operation.
const CREATOR: &str = "creator";
/// The annotation with the id of the last writing operation.
const WRITER: &str = "writer";

/// Namespace and name. A tenant has two namespaces, and one quota for both.
#[must_use]
pub fn place(name: Name) -> (String, String) {
    let namespace = if name.is_multiple_of(2) { "default" } else { "other" };
    (namespace.to_owned(), format!("s-{name}"))
}

/// The labels of a secret that this operation creates.
#[must_use]
pub fn labels(id: OpId) -> BTreeMap<String, String> {
    [(CREATOR.to_owned(), id.0.to_string())].into()
}

/// The annotations of a secret that this operation changed.
#[must_use]
pub fn annotations(id: OpId) -> BTreeMap<String, String> {
    [(WRITER.to_owned(), id.0.to_string())].into()
}

/// The payload that an operation writes; some are large.
#[must_use]
pub fn payload(id: OpId) -> Vec<u8> {
    let more = if id.0.is_multiple_of(8) { 3_000 } else { 0 };
    pi_e2e::payload(&format!("{}-{}", id.0, "x".repeat(more)))
}

/// The operation that wrote exactly this payload.
#[must_use]
pub fn payload_of(bytes: &[u8]) -> Option<OpId> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (_, password) = text.split_once(PASSWORD)?;
    let id = OpId(password.split('-').next()?.parse().ok()?);
    (payload(id) == bytes).then_some(id)
}

/// Decodes a secret from a response; `None` if the load cannot have written it.
#[must_use]
pub fn seen(secret: &secrets::Secret) -> Option<SeenSecret> {
    let name: Name = secret.name.strip_prefix("s-")?.parse().ok()?;
    let id = |map: &BTreeMap<String, String>, key| Some(OpId(map.get(key)?.parse().ok()?));
    let seen = SeenSecret {
        name,
        uid: secret.uid.clone(),
        revision: secret.revision,
        generation: secret.generation,
        creator: id(&secret.labels, CREATOR)?,
        writer: id(&secret.annotations, WRITER)?,
    };
    (place(name) == (secret.namespace.clone(), secret.name.clone())).then_some(seen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_payload_identifies_its_operation() {
        for id in [OpId(7), OpId(8), OpId(1_234_567)] {
            let mut bytes = payload(id);
            assert!(bytes.len() <= 4_096);
            assert_eq!(payload_of(&bytes), Some(id));
            *bytes.last_mut().unwrap() = b' ';
            assert_eq!(payload_of(&bytes), None);
        }
    }
}
