//! Decides which names a service account gains and loses in its `imagePullSecrets`.
//!
//! An annotation on the account records the names that this sync added. It removes no others.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::ServiceAccount;
use serde_json::{Value, json};

use super::{Facts, Map, Observed, Owner, Ownership, Plan};

/// What the sync remembers of a service account.
#[derive(Debug, Clone)]
pub(crate) struct Account {
    pub uid: String,
    pub version: String,
    pub pull_secrets: Vec<String>,
    annotations: Map,
}

impl From<ServiceAccount> for Account {
    fn from(account: ServiceAccount) -> Account {
        Account {
            uid: account.metadata.uid.unwrap_or_default(),
            version: account.metadata.resource_version.unwrap_or_default(),
            pull_secrets: account.image_pull_secrets.into_iter().flatten().map(|it| it.name).collect(),
            annotations: account.metadata.annotations.unwrap_or_default(),
        }
    }
}

impl Account {
    /// The names in the annotation `key`, in which a sync lists those that it added.
    fn record(&self, key: &str) -> BTreeSet<&str> {
        let names = self.annotations.get(key).into_iter().flat_map(|names| names.split(','));
        names.filter(|name| !name.is_empty()).collect()
    }
}

/// What happens to a name that this sync added.
#[derive(PartialEq, Eq)]
enum Disposition {
    Stays,
    /// The name stays in `imagePullSecrets`, but this sync stops tracking it, because the Secret is
    /// now another sync's copy.
    Released,
    Removed,
}

impl Plan<'_> {
    /// A merge patch that adds a secret's name once its copy in Kubernetes exists, and removes it
    /// once the copy is gone for good. `secrets` are those of the account's namespace.
    ///
    /// `imagePullSecrets` is an atomic list, so a server-side apply would take over every entry.
    pub(crate) fn account_patch<'f>(
        &self,
        account: &Account,
        secrets: impl Iterator<Item = &'f Observed>,
        facts: &Facts,
    ) -> Option<Value> {
        let secrets: BTreeMap<&str, &Observed> =
            secrets.map(|observed| (observed.name.as_str(), observed)).collect();
        let is_own = |name: &str| {
            secrets
                .get(name)
                .is_some_and(|it| self.ownership(it) == Ownership::Own && self.is_responsible_for(it))
        };
        let disposition = |name: &str| self.disposition(name, secrets.get(name).copied(), facts);

        // Releases up to 0.3.0 recorded the added names in one annotation for all tenants. The
        // names of this sync's copies move from there to its own annotation.
        let Owner { cluster, region, tenant } = self.owner;
        let own_key = format!("{tenant}.{region}.{cluster}.secrets.pi/{}", self.source);
        let shared_key = format!("{region}.secrets.pi/{}", self.source);
        let (moved, shared): (BTreeSet<&str>, BTreeSet<&str>) = account
            .record(&shared_key)
            .into_iter()
            .partition(|name| is_own(name) || facts.deleted.contains(*name));
        let added = &account.record(&own_key) | &moved;

        let listed: Vec<&str> = account.pull_secrets.iter().map(String::as_str).collect();
        let is_kept = self.is_selected && self.keep;
        let is_wanted =
            |name: &str| is_own(name) && !secrets[name].is_personal && (self.wants(name) || is_kept);
        let new = secrets.keys().copied().filter(|name| is_wanted(name) && !listed.contains(name));
        let kept = listed
            .iter()
            .copied()
            .filter(|name| !added.contains(name) || disposition(name) != Disposition::Removed);
        let wanted: Vec<&str> = kept.chain(new.clone()).collect();
        let own: BTreeSet<&str> =
            added.iter().copied().filter(|name| disposition(name) == Disposition::Stays).chain(new).collect();
        if wanted == listed && own == added && moved.is_empty() {
            return None;
        }

        let record = |names: BTreeSet<&str>| (!names.is_empty()).then(|| Vec::from_iter(names).join(","));
        let annotations = json!({own_key: record(own), shared_key: record(shared)});
        let references: Vec<Value> = wanted.iter().map(|name| json!({"name": name})).collect();
        Some(json!({
            "metadata": {"resourceVersion": account.version, "annotations": annotations},
            "imagePullSecrets": references,
        }))
    }

    fn disposition(&self, name: &str, observed: Option<&Observed>, facts: &Facts) -> Disposition {
        // In a namespace that its label selector does not match, the sync removes only the names of
        // copies that it deleted.
        let is_responsible = self.is_selected || facts.deleted.contains(name);
        match observed.map(|observed| self.ownership(observed)) {
            _ if !is_responsible => Disposition::Stays,
            Some(Ownership::Own | Ownership::Legacy) => Disposition::Stays,
            None if self.wants(name) => Disposition::Stays,
            Some(Ownership::OtherSync) => Disposition::Released,
            Some(Ownership::User) | None => Disposition::Removed,
        }
    }
}
