//! What `pi sync` has to change in Kubernetes: compares Pi's secrets with the Secrets and service
//! accounts there. Pure.
//!
//! A Secret that a sync writes has two labels, which say whose copy it is, and annotations, which
//! say of what. So nothing else has to be remembered, and a restart writes nothing again.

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

/// The region and Pi's namespace that Secrets are copied from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub region: String,
    pub namespace: String,
}

/// Tells one payload of a secret from all others that it had or will have. A region that was
/// restored from a backup gives out generations a second time, and goes on with revisions that are
/// 2^32 higher.
pub fn payload_id(uid: &str, generation: u64, revision: u64) -> (&str, u64, u64) {
    (uid, generation, revision >> 32)
}

impl Source {
    /// Where a Secret was copied from; `None` when no sync wrote it.
    pub fn of(secret: &ObjectMeta) -> Option<Source> {
        let labels = secret.labels.as_ref()?;
        Some(Source { region: labels.get(REGION)?.clone(), namespace: labels.get(NAMESPACE)?.clone() })
    }

    /// The copy of a secret that is not in Kubernetes yet.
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

    /// What has to change in an existing copy. `is_touched`: others changed it since this sync last
    /// saw it.
    pub fn change(&self, original: &PiSecret, copy: &ObjectMeta, is_touched: bool) -> Option<Change> {
        let of = |key| copy.annotations.as_ref().and_then(|it| it.get(key)).map_or("", String::as_str);
        let (generation, revision) = (of(GENERATION).parse().unwrap_or(0), of(REVISION).parse().unwrap_or(0));
        let is_other_payload = payload_id(of(UID), generation, revision)
            != payload_id(&original.uid, original.generation, original.revision);
        if revision == original.revision && !is_other_payload && !is_touched {
            return None;
        }
        // Labels that other programs added stay until Pi's change.
        let is_exact = revision != original.revision;
        let metadata = json!({
            // Kubernetes refuses the change if the Secret is at another version by then.
            "resourceVersion": copy.resource_version,
            "labels": difference(copy.labels.as_ref(), &self.labels(original), is_exact),
            "annotations": difference(copy.annotations.as_ref(), &annotations(original), is_exact),
        });
        Some(Change { metadata, needs_payload: is_other_payload || is_touched })
    }

    /// What has to change in a service account, so that it has these names as `imagePullSecrets`,
    /// and none that this sync once added beside them. An annotation says which it added.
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
    /// Whether the payload is to be written, too.
    pub needs_payload: bool,
}

impl Change {
    /// As a JSON merge patch.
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

/// The entries to set, and with `is_exact` those to remove, as `null`.
fn difference(present: Option<&Map>, wanted: &Map, is_exact: bool) -> Value {
    let present = || present.into_iter().flatten();
    let removed = present().filter(|(key, _)| is_exact && !wanted.contains_key(*key));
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
