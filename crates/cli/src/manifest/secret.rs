//! Validates a `v1 Secret` manifest and extracts its metadata and payload.

use std::collections::BTreeMap;

use base64::Engine;
use pi_types::docker_config::drop_revealing;
use pi_types::document::Node;
use pi_types::{Annotations, Invalid, Labels, PAYLOAD_KEY, SECRET_TYPE};
use zeroize::Zeroizing;

use super::{
    Content, Document, Kind, LAST_APPLIED, NewSecret, optional_string, read_header, required_string,
    string_or_null,
};
use crate::credential::{Accepted, accept, doubts};

/// Fields of `metadata` that servers and controllers write. They are not part of the desired state.
const METADATA_IGNORED: [&str; 14] = [
    "clusterName",
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "expirationTimestamp",
    "finalizers",
    "generation",
    "managedFields",
    "ownerReferences",
    "region",
    "registries",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// Reads a `v1 Secret`. Stops at the first validation error.
pub(super) fn read(document: &Node, place: &str) -> Result<Document, Invalid> {
    let version = required_string(document, "apiVersion", "apiVersion")?;
    if version != "v1" {
        let reason = format!("{version:?} is not supported for Secret; expected \"v1\"");
        return Err(Invalid::new("apiVersion", reason));
    }

    // An unknown field is usually a typo, so it is an error, as in kubectl's strict validation.
    for field in document.keys() {
        match field {
            "apiVersion" | "kind" | "metadata" | "type" | "data" | "stringData" | "status" => {}
            "immutable" if !matches!(document.get("immutable"), Some(Node::Bool(true))) => {}
            "immutable" => {
                let reason = "immutable secrets are not supported. Remove the field";
                return Err(Invalid::new("immutable", reason));
            }
            other => {
                let known = ["apiVersion", "metadata", "type", "data", "stringData", "immutable"];
                let hint = match other {
                    "name" | "namespace" | "labels" | "annotations" => {
                        ": indent it under metadata".to_owned()
                    }
                    PAYLOAD_KEY => ": indent it under data or stringData".to_owned(),
                    _ => case_hint(other, &known),
                };
                return Err(Invalid::new(other, format!("unknown field of Secret{hint}")));
            }
        }
    }

    check_type(document)?;
    let metadata = optional_object(document, "metadata", "metadata")?.unwrap_or(&Node::Null);
    let mut warnings = Vec::new();
    check_metadata_fields(metadata)?;
    let header = read_header(document, Kind::Secret, place)?;
    let labels = string_map(metadata, "labels", "metadata.labels")?
        .map(|labels| {
            Labels::try_from(labels).map_err(|invalid| Invalid::new("metadata.labels", invalid.to_string()))
        })
        .transpose()?;
    let annotations = string_map(metadata, "annotations", "metadata.annotations")?;
    let (field, accepted) = read_payload(document, &header.name)?;

    // Copies of the object are dropped first, because they may exceed the limit of annotations.
    let annotations = annotations
        .map(|mut annotations| {
            if annotations.remove(LAST_APPLIED).is_some() {
                warnings.push(format!(
                    "annotation {LAST_APPLIED} was dropped, because it contains a copy of the payload"
                ));
            }
            warnings.extend(drop_revealing(&mut annotations, accepted.payload.expose()));
            Annotations::try_from(annotations)
                .map_err(|invalid| Invalid::new("metadata.annotations", invalid.to_string()))
        })
        .transpose()?;
    warnings.extend(accepted.warnings);
    warnings.extend(doubts(&accepted.payload));
    warnings.extend(accepted.shortened.map(|shortened| format!("{field} {shortened}")));
    let secret = NewSecret { name: header.name.clone(), labels, annotations, payload: accepted.payload };
    Ok(Document { header, content: Content::Secret(secret), warnings })
}

fn check_type(document: &Node) -> Result<(), Invalid> {
    match optional_string(document, "type", "type")? {
        Some(SECRET_TYPE) => Ok(()),
        Some(other) => {
            Err(Invalid::new("type", format!("{other:?} is not supported; the type must be {SECRET_TYPE:?}")))
        }
        // Kubernetes would default to `Opaque`, which Pi does not support.
        None => Err(Invalid::new("type", format!("Required value: the type must be {SECRET_TYPE:?}"))),
    }
}

fn check_metadata_fields(metadata: &Node) -> Result<(), Invalid> {
    for field in metadata.keys() {
        match field {
            "name" | "namespace" | "labels" | "annotations" => {}
            ignored if METADATA_IGNORED.contains(&ignored) => {}
            // An object exported from Kubernetes has both `generateName` and the generated name.
            "generateName" if metadata.get("name").is_some() => {}
            "generateName" => {
                return Err(Invalid::new(
                    "metadata.generateName",
                    "this field is not supported. Use metadata.name",
                ));
            }
            "type" | "data" | "stringData" => {
                let reason = "not supported here: remove its indentation, so that it is not under metadata";
                return Err(Invalid::new(format!("metadata.{field}"), reason));
            }
            other => {
                let hint = match case_hint(other, &["name", "namespace", "labels", "annotations"]) {
                    hint if hint.is_empty() => ": remove the field".to_owned(),
                    hint => hint,
                };
                return Err(Invalid::new(format!("metadata.{other}"), format!("not supported{hint}")));
            }
        }
    }
    Ok(())
}

/// Returns a hint if `field` differs from a known field only in case, or else an empty string.
fn case_hint(field: &str, known: &[&str]) -> String {
    let known = known.iter().find(|known| known.eq_ignore_ascii_case(field));
    known.map_or(String::new(), |known| format!(": did you mean {known:?}?"))
}

/// Returns the payload's field path and the payload. As in Kubernetes, `stringData` overrides
/// `data`.
fn read_payload(document: &Node, name: &str) -> Result<(String, Accepted), Invalid> {
    let mut bytes: Option<(String, Zeroizing<Vec<u8>>)> = None;
    for section in ["data", "stringData"] {
        let Some(entries) = optional_object(document, section, section)? else { continue };
        for key in entries.keys() {
            let field = format!("{section}[{key}]");
            if key != PAYLOAD_KEY {
                let reason = format!("only the key {PAYLOAD_KEY} is supported. Rename or remove this key");
                return Err(Invalid::new(field, reason));
            }
            // A template may leave `data` without a value, and fill in `stringData`.
            let value = optional_string(entries, key, &field)?.unwrap_or_default();
            let decoded = if section == "data" { decode(value, &field)? } else { value.as_bytes().to_vec() };
            bytes = Some((field, Zeroizing::new(decoded)));
        }
    }

    let Some((field, bytes)) = bytes else {
        let reason = format!(
            "Required value (`pi get -o yaml` includes it only with --reveal). If the secret was deleted, \
             restore it in its namespace and region: `pi secret rollback {name}`"
        );
        return Err(Invalid::new(format!("data[{PAYLOAD_KEY}]"), reason));
    };

    let accepted = accept(&bytes, &field)?;
    Ok((field, accepted))
}

/// Decodes padded standard base64. Ignores all whitespace, where Kubernetes ignores line breaks.
fn decode(text: &str, field: &str) -> Result<Vec<u8>, Invalid> {
    let compact: Zeroizing<String> = Zeroizing::new(text.split_ascii_whitespace().collect());
    base64::engine::general_purpose::STANDARD.decode(compact.as_bytes()).map_err(|_| {
        Invalid::new(
            field,
            "invalid base64 (expected the standard alphabet, padded). For plain text, use stringData",
        )
    })
}

fn optional_object<'a>(node: &'a Node, key: &str, field: &str) -> Result<Option<&'a Node>, Invalid> {
    match node.get(key) {
        None | Some(Node::Null) => Ok(None),
        Some(object @ Node::Map(_)) => Ok(Some(object)),
        Some(other) => Err(Invalid::new(field, format!("expected an object, found {}", other.kind()))),
    }
}

fn string_map(node: &Node, key: &str, field: &str) -> Result<Option<BTreeMap<String, String>>, Invalid> {
    let Some(Node::Map(entries)) = optional_object(node, key, field)? else { return Ok(None) };
    let mut map = BTreeMap::new();
    for (key, value) in entries {
        let key = key.as_str();
        // Kubernetes reads a key without a value as an empty string.
        let value = string_or_null(value, &format!("{field}[{key}]"))?.unwrap_or_default();
        map.insert(key.to_owned(), value.to_owned());
    }
    Ok(Some(map))
}
