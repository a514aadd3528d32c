//! Decides which names a service account gains and loses in its `imagePullSecrets`.
//!
//! For each source, an annotation on the account records the names that this sync added. It removes
//! no others.
//!
//! Kubernetes copies an account's `imagePullSecrets` into a pod only when it creates the pod. So
//! the name of a deleted secret stays for `--keep-names-for`: pods that are created meanwhile can
//! pull as soon as the secret is restored. A second annotation records when each such name expires,
//! so a restart of the sync does not change that time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::ServiceAccount;
use serde_json::{Value, json};

use super::{Facts, Map, Observed, Owner, Ownership, Plan};

/// The longest wait before an expiry is checked again. An edited annotation can have any time.
const WAIT_SECONDS_MAX: i64 = 24 * 60 * 60;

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

    /// The entries `NAME=TIME` of the annotation `key`. Each time is in seconds since 1970.
    fn expiries(&self, key: &str) -> BTreeMap<&str, i64> {
        let entries = self.record(key).into_iter().filter_map(|entry| entry.split_once('='));
        entries.filter_map(|(name, time)| Some((name, time.parse().ok()?))).collect()
    }

    /// The namespaces in Pi from which a sync of `owner` has added names.
    pub(crate) fn sources(&self, owner: &Owner) -> impl Iterator<Item = &str> {
        let prefix = owner.added_key("");
        self.annotations.keys().filter_map(move |key| key.strip_prefix(&prefix))
    }

    /// The time from `now` until the next name expires that a sync of `owner` has added.
    pub(crate) fn next_expiry(&self, owner: &Owner, now: i64) -> Option<Duration> {
        let expiries = self.sources(owner).flat_map(|source| self.expiries(&owner.expiries_key(source)));
        let time = expiries.map(|(_, time)| time).min()?;
        Some(Duration::from_secs(time.saturating_sub(now).clamp(1, WAIT_SECONDS_MAX).unsigned_abs()))
    }
}

impl Owner {
    /// The annotation that lists the names which the sync of Pi's namespace `source` has added.
    fn added_key(&self, source: &str) -> String {
        format!("{}.{}.{}.secrets.pi/{source}", self.tenant, self.region, self.cluster)
    }

    /// The annotation that lists when the added names of deleted secrets expire.
    fn expiries_key(&self, source: &str) -> String {
        format!("expires.{}", self.added_key(source))
    }
}

/// What happens to a name that this sync added.
#[derive(PartialEq, Eq)]
enum Disposition<'a> {
    Stays,
    /// The secret was deleted. Its name stays until this time, in seconds since 1970.
    Expires(i64),
    /// The copy is now from this other source, whose record gets the name.
    Moved(&'a str),
    /// The name stays in `imagePullSecrets`, but this sync stops tracking it, because the Secret is
    /// now another sync's copy.
    Released,
    Removed,
}

impl Plan<'_> {
    /// A merge patch that adds a secret's name once its copy in Kubernetes exists, and removes it
    /// once the copy is gone for good. `secrets` are those of the account's namespace, and `now`
    /// is in seconds since 1970.
    ///
    /// `imagePullSecrets` is an atomic list, so a server-side apply would take over every entry.
    pub(crate) fn account_patch<'f>(
        &self,
        account: &Account,
        secrets: impl Iterator<Item = &'f Observed>,
        facts: &Facts,
        now: i64,
    ) -> Option<Value> {
        let secrets: BTreeMap<&str, &Observed> =
            secrets.map(|observed| (observed.name.as_str(), observed)).collect();
        let is_own = |name: &str| {
            secrets
                .get(name)
                .is_some_and(|it| self.ownership(it) == Ownership::Own && self.is_responsible_for(it))
        };
        let expiries_key = self.owner.expiries_key(self.source);
        let expiries = account.expiries(&expiries_key);
        let disposition = |name: &str| match secrets.get(name) {
            Some(observed) => self.disposition(observed, facts),
            None => self.disposition_without_secret(name, expiries.get(name).copied(), facts, now),
        };

        let own_key = self.owner.added_key(self.source);
        let added = account.record(&own_key);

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

        let mut own: BTreeSet<&str> = new.collect();
        let mut expiring = BTreeMap::new();
        let mut records = BTreeMap::new();
        for &name in &added {
            match disposition(name) {
                Disposition::Stays => {}
                Disposition::Expires(time) => _ = expiring.insert(name, time),
                Disposition::Moved(source) => {
                    let key = self.owner.added_key(source);
                    records.entry(key).or_insert_with_key(|key| account.record(key)).insert(name);
                    continue;
                }
                Disposition::Released | Disposition::Removed => continue,
            }
            own.insert(name);
        }
        if wanted == listed && own == added && expiring == expiries {
            return None;
        }

        let record = |names: BTreeSet<&str>| (!names.is_empty()).then(|| Vec::from_iter(names).join(","));
        let expiring = Vec::from_iter(expiring.iter().map(|(name, time)| format!("{name}={time}")));
        records.extend([(own_key, own), (expiries_key, expiring.iter().map(String::as_str).collect())]);
        let annotations = BTreeMap::from_iter(records.into_iter().map(|(key, names)| (key, record(names))));
        let references: Vec<Value> = wanted.iter().map(|name| json!({"name": name})).collect();
        Some(json!({
            "metadata": {"resourceVersion": account.version, "annotations": annotations},
            "imagePullSecrets": references,
        }))
    }

    /// In a namespace that its label selector does not match, and without a rule, the sync removes
    /// only the names of copies that it deleted.
    fn may_remove(&self, name: &str, facts: &Facts) -> bool {
        self.is_selected || facts.deleted.contains(name)
    }

    fn disposition<'o>(&self, observed: &'o Observed, facts: &Facts) -> Disposition<'o> {
        if let Some(source) = self.owner.source_of(observed).filter(|source| *source != self.source) {
            return Disposition::Moved(source);
        }
        match self.ownership(observed) {
            _ if !self.may_remove(&observed.name, facts) => Disposition::Stays,
            Ownership::Own => Disposition::Stays,
            Ownership::OtherSync => Disposition::Released,
            Ownership::User => Disposition::Removed,
        }
    }

    /// Decides what happens to a name in the account if no Secret has that name. `expiry` is the
    /// time at which the name expires, if the account records one.
    fn disposition_without_secret(
        &self,
        name: &str,
        expiry: Option<i64>,
        facts: &Facts,
        now: i64,
    ) -> Disposition<'static> {
        // A shorter `--keep-names-for` also applies to recorded times. Outside the selection, the
        // time may be that of another sync.
        let latest = now.saturating_add_unsigned(self.keep_names_for.as_secs());
        let is_kept_name = self.is_selected || (!self.has_rule && facts.deleted.contains(name));
        let expiry = if is_kept_name { Some(expiry.unwrap_or(latest).min(latest)) } else { expiry };

        let is_personal = self.listing.personal.contains(name);
        match expiry {
            _ if self.wants(name) => Disposition::Stays,
            None if !self.may_remove(name, facts) => Disposition::Stays,
            Some(time) if time > now && !is_personal => Disposition::Expires(time),
            None | Some(_) => Disposition::Removed,
        }
    }
}
