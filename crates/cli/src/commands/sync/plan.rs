//! Computes the patches that `pi sync` applies to Secrets and service accounts. Does no I/O.
//!
//! Each copy has labels for its source region and namespace, and annotations for the uid,
//! generation and revision of the original. The sync therefore needs no storage, and a restart
//! rewrites nothing.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use pi_client::secrets::Secret as PiSecret;
use pi_types::{PAYLOAD_KEY, SECRET_TYPE};
use serde_json::{Value, json};

const REGION: &str = "secrets.pi/region";
const NAMESPACE: &str = "secrets.pi/namespace";
const UID: &str = "secrets.pi/uid";
const GENERATION: &str = "secrets.pi/generation";
const REVISION: &str = "secrets.pi/revision";

type Map = BTreeMap<String, String>;

/// The Pi region and namespace that Secrets are copied from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub region: String,
    pub namespace: String,
}

/// Uniquely identifies one version of a payload. A region restored from a backup reuses generations
/// but advances its revision by 2^32, so the id includes the revision's high bits.
pub fn payload_id(uid: &str, generation: u64, revision: u64) -> (&str, u64, u64) {
    (uid, generation, revision >> 32)
}

impl Source {
    /// Reads a copy's source from its labels. `None` if `pi sync` did not create the Secret.
    pub fn of(secret: &ObjectMeta) -> Option<Source> {
        let labels = secret.labels.as_ref()?;
        Some(Source { region: labels.get(REGION)?.clone(), namespace: labels.get(NAMESPACE)?.clone() })
    }

    /// Builds a new Kubernetes Secret from `original`.
    pub fn copy(&self, original: &PiSecret, payload: &[u8]) -> Secret {
        let metadata = ObjectMeta {
            name: Some(original.name.clone()),
            labels: Some(self.labels(original)),
            annotations: Some(annotations(original)),
            ..ObjectMeta::default()
        };
        let data = BTreeMap::from([(PAYLOAD_KEY.to_owned(), ByteString(payload.to_vec()))]);
        Secret { metadata, data: Some(data), type_: Some(SECRET_TYPE.to_owned()), ..Secret::default() }
    }

    /// Returns the change that brings `copy` up to date, if any. `is_modified` means that another
    /// client modified the copy since the last pass.
    pub fn change(&self, original: &PiSecret, copy: &ObjectMeta, is_modified: bool) -> Option<Change> {
        let of = |key| copy.annotations.as_ref().and_then(|it| it.get(key)).map_or("", String::as_str);
        let (generation, revision) = (of(GENERATION).parse().unwrap_or(0), of(REVISION).parse().unwrap_or(0));
        let is_other_payload = payload_id(of(UID), generation, revision)
            != payload_id(&original.uid, original.generation, original.revision);
        if revision == original.revision && !is_other_payload && !is_modified {
            return None;
        }
        // Labels and annotations added by other clients are kept until the secret changes in Pi.
        let remove_others = revision != original.revision;
        let metadata = json!({
            // Makes the patch fail if the Secret changes concurrently.
            "resourceVersion": copy.resource_version,
            "labels": difference(copy.labels.as_ref(), &self.labels(original), remove_others),
            "annotations": difference(copy.annotations.as_ref(), &annotations(original), remove_others),
        });
        Some(Change { metadata, needs_payload: is_other_payload || is_modified })
    }

    /// Returns a patch that adds `names` to `imagePullSecrets` and removes obsolete entries. It
    /// removes only entries that this sync added, which an annotation on the account records.
    pub fn account_change(&self, account: &ServiceAccount, names: &BTreeSet<String>) -> Option<Value> {
        let key = format!("{}.secrets.pi/{}", self.region, self.namespace);
        let annotations = account.metadata.annotations.as_ref();
        let added = annotations.and_then(|it| it.get(&key)).map_or("", String::as_str);
        let added: BTreeSet<&str> = added.split(',').filter(|it| !it.is_empty()).collect();
        let listed = account.image_pull_secrets.iter().flatten().map(|it| it.name.as_str());
        let listed: Vec<&str> = listed.collect();
        let is_new = |name: &&str| !listed.contains(name);
        let new: Vec<&str> = names.iter().map(String::as_str).filter(is_new).collect();
        let stay = |name: &&str| names.contains(*name) || !added.contains(name);
        let wanted: Vec<&str> = listed.iter().copied().filter(stay).chain(new.iter().copied()).collect();
        let own: BTreeSet<&str> =
            added.iter().copied().filter(|name| names.contains(*name)).chain(new).collect();
        if wanted == listed && own == added {
            return None;
        }
        let own: Vec<&str> = own.into_iter().collect();
        let own = (!own.is_empty()).then(|| own.join(","));
        let references: Vec<Value> = wanted.iter().map(|name| json!({"name": name})).collect();
        Some(json!({
            "metadata": {"resourceVersion": account.metadata.resource_version, "annotations": {key: own}},
            "imagePullSecrets": references,
        }))
    }

    fn labels(&self, original: &PiSecret) -> Map {
        let own = [(REGION, &self.region), (NAMESPACE, &self.namespace)];
        let own = own.map(|(key, value)| (key.to_owned(), value.clone()));
        original.labels.clone().into_iter().chain(own).collect()
    }
}

/// A change of an existing copy.
#[derive(Debug, PartialEq)]
pub struct Change {
    metadata: Value,
    /// Whether the patch must include the payload.
    pub needs_payload: bool,
}

impl Change {
    /// Builds the JSON merge patch.
    pub fn patch(self, payload: Option<&[u8]>) -> Value {
        let mut patch = json!({"metadata": self.metadata});
        if let Some(payload) = payload {
            patch["data"] = json!({PAYLOAD_KEY: ByteString(payload.to_vec())});
        }
        patch
    }
}

fn annotations(original: &PiSecret) -> Map {
    let own = [
        (UID, original.uid.clone()),
        (GENERATION, original.generation.to_string()),
        (REVISION, original.revision.to_string()),
    ];
    original.annotations.clone().into_iter().chain(own.map(|(key, value)| (key.to_owned(), value))).collect()
}

/// Returns a merge patch that sets the `wanted` entries and, if `remove_others`, removes all
/// others.
fn difference(present: Option<&Map>, wanted: &Map, remove_others: bool) -> Value {
    let present = || present.into_iter().flatten();
    let removed = present().filter(|(key, _)| remove_others && !wanted.contains_key(*key));
    let removed = removed.map(|(key, _)| (key.clone(), Value::Null));
    let set = wanted.iter().filter(|entry| !present().any(|it| it == *entry));
    removed
        .chain(set.map(|(key, value)| (key.clone(), json!(value))))
        .collect::<serde_json::Map<_, _>>()
        .into()
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
