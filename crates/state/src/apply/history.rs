//! Keeps the payloads that updates and deletes replace (*versions*), and rolls secrets back.
//!
//! - Keeping a payload never refuses a write. At the limit of a name, its oldest version is erased.
//!   At the limit of a tenant, the namespace with the most versions loses its oldest.
//! - A version is *redated* if its successor has the same logins with other dates. At either limit,
//!   the changed name first loses its oldest redated version, because that erases no password. The
//!   version that the change adds always stays, so that a rollback undoes exactly that change.
//! - A version stays sealed (encrypted) for its old uid and generation, so its encryption seed
//!   counts as in use.
//! - A rollback is an ordinary update or create with a copy that the proposing node encrypted. The
//!   version must still exist at that place in the log, so a purge that comes first wins.
//! - The state machine has no clock of its own, so the leader proposes to drop expired versions. It
//!   also drops those from before history was turned off. Both kinds are already unusable.
//!
//! A version is known by two revisions. If a secret is created at revision 10 and gets a new
//! password at 20, the old payload has `origin.revision` 10 and `end_revision` 20. A rollback at 30
//! stores a copy of it, and erases that version. The payload of revision 20 becomes a version
//! instead. The copy is needed because a ciphertext opens only for one *generation*, the secret's
//! count of payloads. A *purge* erases all versions of a name.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use pi_types::docker_config::PERSONAL_LOGINS;
use pi_types::limits::{VERSIONS_PER_NAME_MAX, VERSIONS_PER_QUOTA_MAX};
use pi_types::{Annotations, Invalid, Namespace, PrincipalName, SeedId, TenantId, Uid};

use super::secrets::{Current, Earlier, SecretPath, Successor, Update, check_resealed};
use super::{Handled, Txn, require};
use crate::keys::records::{IndexedVersion, Share};
use crate::keys::tenant::Tenant;
use crate::keys::{Range, SECRETS, TENANTS, VERSION_SHARES, VERSIONS, VERSIONS_BY_AGE, secret};
use crate::{Fatal, LOSSLESS_ROLLBACKS, Origin, Outcome, Reject, Return, Rollback, SealedPayload, Version};

/// The most versions that one change erases for the tenant's limit. Only a lowered quota needs more
/// than one.
const EVICTED_PER_ENTRY: u32 = 8;

/// The most namespaces that an eviction reads to find the one with the most versions. It bounds the
/// work of one entry. A tenant keeps 4 versions for each secret of its quota, so only one with a
/// quota above 63 can have versions in more namespaces.
const NAMESPACES_COMPARED: usize = 256;

impl Txn<'_> {
    pub(super) fn set_history(&mut self, enabled: bool) -> Outcome {
        if self.header.keeps_history != enabled {
            self.header.keeps_history = enabled;
            if !enabled {
                self.header.history_cleared = self.entry_revision;
            }
            self.move_revision();
        }
        Outcome::HistorySet
    }

    /// The revision, time and author of a payload that this entry stores; `None` without history.
    pub(super) fn new_origin(&self, author: &PrincipalName) -> Option<Origin> {
        self.header.keeps_history.then(|| Origin {
            revision: self.entry_revision,
            time_ms: self.now_ms,
            author: author.as_str().to_owned(),
            copy_of: None,
        })
    }

    /// Makes a version the current payload again, by updating the secret or recreating a deleted
    /// one.
    pub(super) fn roll_back(
        &mut self,
        tenant: &TenantId,
        rollback: &Rollback,
        author: &PrincipalName,
    ) -> Handled {
        let &Rollback { ref namespace, ref name, to_revision, expect_revision, ref payload, .. } = rollback;
        let path = (tenant, namespace, name);
        require(self.header.keeps_history, Reject::HistoryOff)?;
        if expect_revision.is_some() {
            self.expected_secret(path, (None, expect_revision))?;
        }

        let current = self.secret(path)?;
        // Nothing changes if the secret already has the requested payload.
        if let (Some(Current { secret, origin, .. }), Some(revision)) = (&current, to_revision) {
            let origin = origin.clone().unwrap_or_else(|| Origin::unknown(secret));
            if let Some(source) = origin.source_of(secret, revision) {
                return Ok(Outcome::RolledBack { secret: secret.clone(), source, how: Return::Unchanged });
            }
        }

        let mut versions = self.versions(path)?;
        // Select the version again, because the history may have changed since the proposer read
        // it. Versions that have expired, or that predate turning history off, do not count.
        versions.retain(|version| !self.header.cleared_history_after(version.end_revision));
        require(current.is_some() || !versions.is_empty(), Reject::NotFound)?;
        let version = Version::select(&versions, to_revision).filter(|it| self.now_ms < it.keep_until_ms());
        let version = version.ok_or(Reject::VersionNotFound { revision: to_revision })?;
        // A version is identified by the revision that stored its payload, as in `rollback.source`.
        let source = version.origin.revision;

        // The answer `Reseal` makes the proposer read the state again and send a new copy. That is
        // needed if it sent none, copied another version, or prepared an update of a secret that
        // has been deleted since. A deleted secret is created again, which needs generation 1.
        let is_usable =
            |copy: &&SealedPayload| rollback.source == source && (current.is_some() || copy.generation == 1);
        let Some(copy) = payload.as_ref().filter(is_usable) else {
            let last = current.as_ref().map_or(&version.secret, |it| &it.secret);
            return Ok(Outcome::Reseal { uid: last.uid, generation: last.generation });
        };

        // The rollback removes the version from the history. Note where the payload came from, so
        // that a repeated rollback recognizes it.
        let copy_of = Some((source, version.secret.revision));
        let origin = self.new_origin(author).map(|origin| Origin { copy_of, ..origin });
        let outcome = if let Some(Current { secret, .. }) = &current {
            // `None` leaves the annotations unchanged.
            // Stored data: a log below format 9 was applied that way, and must replay alike.
            let annotations = &if self.header.log_format >= LOSSLESS_ROLLBACKS {
                with_personal_logins(&secret.annotations, &version.secret.annotations)?
            } else {
                None
            };
            let earlier = Earlier::Swap(version.end_revision);
            let successor = Successor::of_update(rollback.changes_only_dates);
            let update =
                Update { payload, equal_to: &None, labels: &None, annotations, earlier, successor, origin };
            self.update_secret(path, (None, None), update)?
        } else {
            self.create_secret(path, &version.secret.labels, &version.secret.annotations, copy, origin)?
        };
        Ok(match outcome {
            Outcome::Updated { secret, .. } => Outcome::RolledBack { secret, source, how: Return::Updated },
            Outcome::Created { secret, .. } => {
                // An update removes the restored version through `Swap`, but a create does not.
                self.erase(path, |it| it.end_revision == version.end_revision)?;
                Outcome::RolledBack { secret, source, how: Return::Restored }
            }
            // `Reseal` or `SealAgain`: nothing was written, and the proposer prepares a new copy.
            seal_again => seal_again,
        })
    }

    /// Moves the current payload to the history or drops it, before an update or a delete.
    pub(super) fn retire_payload(
        &mut self,
        path: SecretPath<'_>,
        successor: Successor,
        earlier: Earlier,
    ) -> Result<(), Fatal> {
        let key = SECRETS.key(path);
        let value = self
            .overlay
            .read(key.clone())?
            .ok_or_else(|| Fatal::corrupt(&key, "a secret's record is unexpectedly missing"))?;
        let (secret, payload) = secret::decode(&key, value)?;
        let seed_id = payload.seed_id;
        if earlier == Earlier::Purge || !self.header.keeps_history {
            return self.remove_use(seed_id);
        }

        let version = Version {
            origin: payload.origin.unwrap_or_else(|| Origin::unknown(&secret)),
            end_revision: self.entry_revision,
            end_ms: self.now_ms,
            deleted: successor == Successor::None,
            is_redated: successor == Successor::Redated,
            sealed: payload.sealed.to_vec(),
            seed_id,
            secret,
        };
        let mut versions = self.versions(path)?;
        let (tenant, namespace, _) = path;
        // A rollback (`Swap`) removes the version that becomes current again.
        let evicted = match earlier {
            Earlier::Swap(end_revision) => versions.iter().position(|it| it.end_revision == end_revision),
            Earlier::Keep | Earlier::Purge => self.version_to_evict(tenant, &versions)?,
        };
        if let Some(at) = evicted {
            self.remove_from_index_and_counts(tenant, &versions.remove(at))?;
        }

        self.add_to_index_and_counts(tenant, &version)?;
        versions.push(version);
        self.overlay.put(VERSIONS, path, &versions)?;

        // A rollback that swaps two payloads adds no version, so it evicts none, even if a lowered
        // quota is exceeded.
        if matches!(earlier, Earlier::Swap(_)) && self.header.log_format >= LOSSLESS_ROLLBACKS {
            return Ok(());
        }
        self.evict_over_limit(tenant, namespace)
    }

    /// Which of a name's `versions` must go before the name gains another, if any.
    fn version_to_evict(&mut self, tenant: &TenantId, versions: &[Version]) -> Result<Option<usize>, Fatal> {
        let redated = versions.iter().position(|version| version.is_redated);
        if versions.len() >= VERSIONS_PER_NAME_MAX {
            return Ok(redated.or(Some(0)));
        }

        let record = self.tenant(Some(tenant))?;
        Ok(redated.filter(|_| record.versions >= versions_max(record)))
    }

    /// Erases all versions of a name, and returns the last.
    pub(super) fn purge(&mut self, path: SecretPath<'_>) -> Result<Option<Version>, Fatal> {
        Ok(self.erase(path, |_| true)?.pop())
    }

    /// Erases the versions of a secret that is already deleted. This adds nothing to the change
    /// feed, which has already reported the deletion.
    pub(super) fn purge_deleted(&mut self, path: SecretPath<'_>) -> Handled {
        let (tenant, ..) = path;
        let Version { secret, .. } = self.purge(path)?.ok_or(Reject::NotFound)?;
        self.move_revision();
        let record = self.tenant(Some(tenant))?;
        Ok(Outcome::Deleted { secret, used: record.secrets, quota: record.secrets_quota() })
    }

    pub(super) fn drop_version(&mut self, path: SecretPath<'_>, uid: Uid, generation: u64) -> Handled {
        self.erase(path, |it| (it.secret.uid, it.secret.generation) == (uid, generation))?;
        Ok(Outcome::VersionDropped)
    }

    /// Replaces a version's ciphertext with one under another encryption seed. This also handles a
    /// payload that was current when the proposer read it, and has become a version since.
    pub(super) fn reseal_version(
        &mut self,
        path: SecretPath<'_>,
        old_seed: SeedId,
        new: &SealedPayload,
    ) -> Handled {
        let mut versions = self.versions(path)?;
        let expected = (new.uid, new.generation, old_seed);
        let version =
            versions.iter_mut().find(|it| (it.secret.uid, it.secret.generation, it.seed_id) == expected);
        let version = version.ok_or(Reject::ResealMissed)?;
        check_resealed(new, &version.secret)?;
        if let Some(seal_again) = self.seal_again_if_unusable(new.seed_id)? {
            return Ok(seal_again);
        }

        version.sealed.clone_from(&new.sealed);
        version.seed_id = new.seed_id;
        self.overlay.put(VERSIONS, path, &versions)?;
        self.remove_use(old_seed)?;
        self.add_use(new.seed_id)?;
        Ok(Outcome::Resealed)
    }

    /// Erases versions while the tenant has too many, after a change in the namespace `changed`.
    fn evict_over_limit(&mut self, tenant: &TenantId, changed: &Namespace) -> Result<(), Fatal> {
        let record = self.tenant(Some(tenant))?;
        let excess = record.versions.saturating_sub(versions_max(record)).min(EVICTED_PER_ENTRY);
        for _ in 0..excess {
            let (namespace, share) = self.largest_share(tenant, changed)?;
            self.evict_oldest(tenant, &namespace, share)?;
        }
        Ok(())
    }

    /// The namespace with the most versions, and its count (its *share*). A tie goes to the one
    /// that gained a version least recently. `changed` is compared even if it is beyond
    /// `NAMESPACES_COMPARED`, so a change never evicts from a namespace that has fewer versions
    /// than its own.
    fn largest_share(&mut self, tenant: &TenantId, changed: &Namespace) -> Result<(Namespace, Share), Fatal> {
        let own = self.overlay.get(VERSION_SHARES, (tenant, changed))?;
        let mut shares = Vec::from_iter(own.map(|share| (changed.clone(), share)));
        for (key, value) in self.overlay.scan(&VERSION_SHARES.under(tenant), NAMESPACES_COMPARED)? {
            let (_, namespace) = VERSION_SHARES.decode_key(&key)?;
            shares.push((namespace, VERSION_SHARES.decode(&key, &value)?));
        }

        let largest = shares.into_iter().max_by_key(|(_, share)| (share.versions, Reverse(share.last)));
        largest.ok_or_else(|| {
            TENANTS.corrupt(
                Some(tenant),
                "wrong count of old secret versions for a tenant: the count is too high",
            )
        })
    }

    fn evict_oldest(&mut self, tenant: &TenantId, namespace: &Namespace, share: Share) -> Result<(), Fatal> {
        let from = VERSIONS_BY_AGE.key((tenant, namespace, share.from));
        let range = Range { from, ..VERSIONS_BY_AGE.under(tenant, Some(namespace)) };
        let oldest = self.overlay.scan(&range, 1)?.pop();
        let (key, value) = oldest.ok_or_else(|| {
            Fatal::corrupt(&range.from, "missing database index entry for an old version of a secret")
        })?;
        let (.., end_revision) = VERSIONS_BY_AGE.decode_key(&key)?;
        let IndexedVersion { name, .. } = VERSIONS_BY_AGE.decode(&key, &value)?;

        // The namespace's next eviction starts its search after the version that is erased here.
        self.overlay.put(VERSION_SHARES, (tenant, namespace), &Share { from: end_revision + 1, ..share })?;
        if self.erase((tenant, namespace, &name), |version| version.end_revision == end_revision)?.is_empty()
        {
            return Err(Fatal::corrupt(
                &key,
                "a database index lists an old secret version that does not exist",
            ));
        }
        Ok(())
    }

    /// Erases the matching versions of a name, and returns them.
    fn erase(
        &mut self,
        path: SecretPath<'_>,
        matches: impl Fn(&Version) -> bool,
    ) -> Result<Vec<Version>, Fatal> {
        let (tenant, ..) = path;
        let (erased, kept): (Vec<_>, Vec<_>) = self.versions(path)?.into_iter().partition(matches);
        for version in &erased {
            self.remove_from_index_and_counts(tenant, version)?;
        }
        if kept.is_empty() {
            self.overlay.delete(VERSIONS, path)?;
        } else {
            self.overlay.put(VERSIONS, path, &kept)?;
        }
        Ok(erased)
    }

    /// Adds a version to the index and to the counts of its namespace and its tenant. Its seed
    /// already counts it.
    fn add_to_index_and_counts(&mut self, tenant: &TenantId, version: &Version) -> Result<(), Fatal> {
        let namespace = &version.secret.namespace;
        let last = version.end_revision;
        self.overlay.insert(VERSIONS_BY_AGE, (tenant, namespace, last), &IndexedVersion::of(version))?;

        let share = match self.overlay.get(VERSION_SHARES, (tenant, namespace))? {
            Some(share) => Share { versions: share.versions + 1, last, ..share },
            None => Share { versions: 1, from: last, last },
        };
        self.overlay.put(VERSION_SHARES, (tenant, namespace), &share)?;
        self.tenant(Some(tenant))?.versions += 1;
        Ok(())
    }

    /// Removes a version from the index and from the counts of its namespace, tenant and seed.
    fn remove_from_index_and_counts(&mut self, tenant: &TenantId, version: &Version) -> Result<(), Fatal> {
        let namespace = &version.secret.namespace;
        self.overlay.delete(VERSIONS_BY_AGE, (tenant, namespace, version.end_revision))?;

        let key = (tenant, namespace);
        match self.overlay.get(VERSION_SHARES, key)? {
            Some(Share { versions: 1, .. }) => self.overlay.delete(VERSION_SHARES, key)?,
            Some(share @ Share { versions: 2.., .. }) => {
                self.overlay.put(VERSION_SHARES, key, &Share { versions: share.versions - 1, ..share })?;
            }
            _ => {
                return Err(VERSION_SHARES.corrupt(
                    key,
                    "wrong count of old secret versions for a namespace: the count is too low",
                ));
            }
        }

        let record = self.tenant(Some(tenant))?;
        let miscounted = || {
            TENANTS.corrupt(
                Some(tenant),
                "wrong count of old secret versions for a tenant: the count is too low",
            )
        };
        record.versions = record.versions.checked_sub(1).ok_or_else(miscounted)?;
        self.remove_use(version.seed_id)
    }

    fn versions(&mut self, path: SecretPath<'_>) -> Result<Vec<Version>, Fatal> {
        Ok(self.overlay.get(VERSIONS, path)?.unwrap_or_default())
    }
}

fn versions_max(tenant: &Tenant) -> u32 {
    tenant.secrets_quota().saturating_mul(VERSIONS_PER_QUOTA_MAX)
}

/// The annotations of a secret after a rollback; `None` if `earlier` lists no personal logins.
///
/// A *personal login* is one that `docker login` has added. The annotation `PERSONAL_LOGINS` lists
/// their registries, so that other users' pulls do not get them. This adds `earlier`'s list to
/// `current`'s. Otherwise a restored personal login would be served to all users.
fn with_personal_logins(
    current: &Annotations,
    earlier: &Annotations,
) -> Result<Option<Annotations>, Invalid> {
    let Some(restored) = earlier.get(PERSONAL_LOGINS) else { return Ok(None) };
    let mut registries: Vec<&str> =
        current.get(PERSONAL_LOGINS).into_iter().flat_map(|list| list.split(',')).collect();
    let mut seen = BTreeSet::from_iter(registries.iter().copied());
    registries.extend(restored.split(',').filter(|registry| seen.insert(registry)));

    let mut annotations = current.as_map().clone();
    annotations.insert(PERSONAL_LOGINS.to_owned(), registries.join(","));
    let refused = |Invalid { field, reason }| {
        let remedy = "Remove an annotation, and repeat the rollback";
        Invalid::new(field, format!("the rollback must also restore {PERSONAL_LOGINS}: {reason}. {remedy}"))
    };
    Annotations::from_map(annotations).map(Some).map_err(refused)
}
