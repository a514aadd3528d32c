//! What the sync remembers of a Secret in Kubernetes. `plan` draws the conclusions.

use std::collections::HashMap;
use std::rc::{Rc, Weak};

use k8s_openapi::api::core::v1::Secret;
use pi_types::docker_config::{PERSONAL_LOGINS, Summary, are_all_personal, drop_revealing};
use pi_types::limits::PAYLOAD_BYTES_MAX;
use pi_types::{PAYLOAD_KEY, SECRET_TYPE};
use zeroize::Zeroizing;

use super::{CLUSTER, GROUP, LAST_APPLIED, Map, NAMESPACE, ORIGINS, Original, PLACE, REGION, TENANT, UID};

/// The *marks*: the labels and annotations by which a sync recognizes its copies. They name the
/// original in Pi, its Raft group, and where in Kubernetes the sync wrote the copy ([`PLACE`]).
const MARKS: [&str; 7] = [CLUSTER, REGION, TENANT, NAMESPACE, UID, GROUP, PLACE];

/// The largest payload of a copy that is kept. Borrowed logins can be longer than the original's.
const KEPT_BYTES_MAX: usize = 16 * PAYLOAD_BYTES_MAX;

type Payload = Zeroizing<Vec<u8>>;

/// A Secret in Kubernetes. It has no `Debug`, and its payload is wiped on drop.
#[derive(Clone)]
pub(crate) struct Observed {
    pub name: String,
    pub uid: String,
    pub version: String,
    pub is_pull_secret: bool,
    /// Whether this sync has seen the copy change its source.
    pub has_moved: bool,
    /// Whether it has only personal logins.
    /// Stored data: syncs up to 0.14.0 wrote such copies, and `--keep` preserves one whose secret
    /// is gone from Pi.
    pub(super) is_personal: bool,
    pub(super) is_immutable: bool,
    /// The Secret has been deleted, and a finalizer still holds it.
    pub(super) is_deleted: bool,
    pub(super) finalizers: Vec<String>,
    pub(super) labels: Map,
    /// The annotations, except those that `revealing` names.
    pub(super) annotations: Map,
    /// The keys of the annotations that contain a password.
    pub(super) revealing: Vec<String>,
    digest: Option<blake3::Hash>,
    /// Only of a copy, whose logins may have to outlast an outage of their region.
    payload: Option<Rc<Payload>>,
    /// Marks that an earlier version of this Secret had. See [`Observed::inherit_marks`].
    removed_marks: Map,
}

impl From<Secret> for Observed {
    fn from(secret: Secret) -> Observed {
        let payload = secret.data.and_then(|mut data| data.remove(PAYLOAD_KEY));
        let payload = payload.map(|payload| Zeroizing::new(payload.0));
        let metadata = secret.metadata;
        let mut annotations = metadata.annotations.unwrap_or_default();
        let bytes: &[u8] = payload.as_deref().map_or(&[], Vec::as_slice);
        let revealing = take_revealing(&mut annotations, bytes);

        let is_personal = annotations.contains_key(PERSONAL_LOGINS)
            && are_all_personal(Summary::of(bytes).registries(), &annotations);

        let labels = metadata.labels.unwrap_or_default();
        let is_kept = labels.contains_key(REGION) && bytes.len() <= KEPT_BYTES_MAX;

        Observed {
            name: metadata.name.unwrap_or_default(),
            uid: metadata.uid.unwrap_or_default(),
            version: metadata.resource_version.unwrap_or_default(),
            is_pull_secret: secret.type_.as_deref() == Some(SECRET_TYPE),
            has_moved: false,
            is_personal,
            is_immutable: secret.immutable == Some(true),
            is_deleted: metadata.deletion_timestamp.is_some(),
            finalizers: metadata.finalizers.unwrap_or_default(),
            labels,
            annotations,
            revealing,
            digest: payload.as_ref().map(|payload| blake3::hash(payload)),
            payload: payload.filter(|_| is_kept).map(Rc::new),
            removed_marks: Map::new(),
        }
    }
}

/// Lets equal copies share one payload in memory, because a secret can have thousands of copies.
#[derive(Default)]
pub(crate) struct Payloads(HashMap<blake3::Hash, Weak<Payload>>);

impl Payloads {
    pub(crate) fn observe(&mut self, secret: Secret) -> Observed {
        let mut observed = Observed::from(secret);
        let (Some(digest), Some(payload)) = (observed.digest, &mut observed.payload) else { return observed };

        if let Some(shared) = self.0.get(&digest).and_then(Weak::upgrade) {
            *payload = shared;
        } else {
            // Prune only before the map would grow, so that a listing takes linear time.
            if self.0.len() == self.0.capacity() {
                self.0.retain(|_, payload| payload.strong_count() > 0);
            }
            self.0.insert(digest, Rc::downgrade(payload));
        }
        observed
    }
}

/// Removes the annotations that contain a password, and returns their keys.
fn take_revealing(annotations: &mut Map, payload: &[u8]) -> Vec<String> {
    // Skip the sync's own annotations: they contain a password such as "default" only by chance.
    let mut harmless: Map = annotations.extract_if(.., |key, _| !key.starts_with("secrets.pi/")).collect();
    let mut keys: Vec<String> = harmless.keys().cloned().collect();
    harmless.retain(|key, value| key != LAST_APPLIED || !value.contains(PAYLOAD_KEY));
    drop_revealing(&mut harmless, payload);

    keys.retain(|key| !harmless.contains_key(key));
    annotations.append(&mut harmless);
    keys
}

impl Observed {
    /// Remembers the marks that `before`, the previous version of this Secret, had and this one
    /// lacks. The sync then still recognizes its copy, and restores them.
    pub(crate) fn inherit_marks(&mut self, before: &Observed) {
        let sources = before.mark(NAMESPACE).zip(self.mark(NAMESPACE));
        self.has_moved = before.uid == self.uid && (before.has_moved || sources.is_some_and(|(a, b)| a != b));

        // A Secret that has lost its label keeps no payload of its own.
        if self.payload.is_none() && self.digest == before.digest {
            self.payload.clone_from(&before.payload);
        }
        for key in MARKS {
            if let Some(value) = before.mark(key)
                && before.uid == self.uid
                && self.mark(key).is_none()
            {
                self.removed_marks.insert(key.to_owned(), value.to_owned());
            }
        }
    }

    /// The value of one of [`MARKS`].
    pub(super) fn mark(&self, key: &str) -> Option<&str> {
        let is_label = [CLUSTER, REGION, TENANT, NAMESPACE].contains(&key);
        let present = if is_label { &self.labels } else { &self.annotations };
        present.get(key).or_else(|| self.removed_marks.get(key)).map(String::as_str)
    }

    pub(super) fn annotation(&self, key: &str) -> &str {
        self.annotations.get(key).map_or("", String::as_str)
    }

    /// Empty unless the Secret has a sync's label.
    pub(super) fn payload(&self) -> &[u8] {
        self.payload.as_deref().map_or(&[], |payload| payload.as_slice())
    }

    pub(crate) fn has_origins(&self) -> bool {
        self.annotations.contains_key(ORIGINS)
    }

    pub(super) fn has_payload_of(&self, original: &Original) -> bool {
        self.digest == Some(original.digest)
    }

    /// The entries of an annotation that is a list with semicolons.
    pub(super) fn entries(&self, key: &str) -> impl Iterator<Item = &str> {
        self.annotation(key).split(';').filter(|entry| !entry.is_empty())
    }

    pub(super) fn lists(&self, key: &str, entry: &str) -> bool {
        self.entries(key).any(|listed| listed == entry)
    }

    /// Describes the labels of another owner.
    pub(super) fn origin(&self) -> String {
        let parts = [("tenant", TENANT), ("cluster", CLUSTER), ("region", REGION), ("namespace", NAMESPACE)];
        let parts = parts.iter().filter_map(|(word, label)| Some(format!("{word} {}", self.mark(label)?)));
        parts.collect::<Vec<_>>().join(", ")
    }
}
