//! Creates, updates and deletes secrets, and reseals them (encrypts them under another seed).
//!
//! The checks here are authoritative, because they run in log order. The node that proposes a
//! command (the *proposer*) also checks the payload's size, but only to fail early. Whether the
//! name is free and the quota allows another secret is decided only here.
//!
//! The proposer *seals* (encrypts) a payload for the secret's uid and *generation*, which counts
//! its payloads from 1. Two answers write nothing, and make the proposer seal again:
//! `Outcome::Reseal` if the uid or the generation is outdated, and `Outcome::SealAgain` if the seed
//! is not usable.

use pi_types::limits::{PAYLOAD_BYTES_MAX, SEAL_OVERHEAD_BYTES_MAX};
use pi_types::{Annotations, Labels, Namespace, SecretName, SeedId, TenantId, Uid};

use super::{Handled, Stop, Txn, invalid, require};
use crate::keys::records::ChangeKind;
use crate::keys::secret::StoredPayload;
use crate::keys::{SECRETS, TENANTS, secret};
use crate::{Fatal, Origin, Outcome, RESEALS_ADD_SUMMARIES, Reject, SealedPayload, SecretMeta};

pub(crate) type SecretPath<'a> = (&'a TenantId, &'a Namespace, &'a SecretName);

/// The uid and the revision that the caller expects a secret to have.
type Expected = (Option<Uid>, Option<u64>);

/// The fields of [`crate::CommandKind::UpdateSecret`] that describe the change.
pub(crate) struct Update<'a> {
    pub payload: &'a Option<SealedPayload>,
    /// The uid and generation of the stored payload that the proposer found equal to the new one.
    pub equal_to: &'a Option<(Uid, u64)>,
    pub labels: &'a Option<Labels>,
    pub annotations: &'a Option<Annotations>,
    pub earlier: Earlier,
    pub successor: Successor,
    /// The revision, time and author of the new payload, if the region keeps history.
    pub origin: Option<Origin>,
}

/// A stored secret, without the bytes of its payload.
pub(crate) struct Current {
    pub secret: SecretMeta,
    pub seed_id: SeedId,
    pub origin: Option<Origin>,
}

/// What a change does with the earlier payloads of its name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Earlier {
    /// Adds the old payload to them.
    Keep,
    /// For a rollback: adds the old payload, and removes the one that was replaced at this
    /// revision, which becomes current again. So rolling back repeatedly evicts nothing.
    Swap(u64),
    /// Erases them all.
    Purge,
}

/// What follows the payload that a change retires.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Successor {
    /// Another payload.
    Other,
    /// A payload with the same logins, but other dates.
    Redated,
    /// Nothing, because the secret is deleted.
    None,
}

impl Successor {
    pub(super) const fn of_update(changes_only_dates: bool) -> Self {
        if changes_only_dates { Self::Redated } else { Self::Other }
    }
}

impl Txn<'_> {
    /// The quota is checked after name and size, because a higher quota would not fix those.
    pub(super) fn create_secret(
        &mut self,
        path: SecretPath<'_>,
        labels: &Labels,
        annotations: &Annotations,
        payload: &SealedPayload,
        origin: Option<Origin>,
    ) -> Handled {
        let (tenant, namespace, name) = path;
        require(!self.overlay.contains(SECRETS, path)?, Reject::AlreadyExists)?;
        check_payload(payload)?;
        let generation = payload.generation;
        if generation != 1 {
            let reason = format!("a new secret's generation must be 1, but is {generation}");
            return invalid("payload", reason);
        }

        // Every node checks the quota here, in log order, so concurrent creates cannot exceed it.
        let record = self.tenant(Some(tenant))?;
        let used = record.secrets;
        let quota = record.secrets_quota();
        require(used < quota, Reject::QuotaExceeded { used, quota })?;
        if let Some(seal_again) = self.seal_again_if_unusable(payload.seed_id)? {
            return Ok(seal_again);
        }

        let record = self.tenant(Some(tenant))?;
        record.secrets += 1;
        assert!(record.secrets <= quota, "a create never exceeds the quota");

        let secret = SecretMeta {
            namespace: namespace.clone(),
            name: name.clone(),
            uid: payload.uid,
            labels: labels.clone(),
            annotations: annotations.clone(),
            revision: self.entry_revision,
            generation,
            create_time_ms: self.now_ms,
            update_time_ms: self.now_ms,
            payload_bytes: payload.plaintext_bytes,
            summary: payload.summary.clone(),
        };

        self.write_secret(path, &secret, payload, origin)?;
        self.secret_changed(tenant, ChangeKind::Created, &secret)?;
        Ok(Outcome::Created { secret, used: used + 1, quota })
    }

    /// An update that changes nothing moves no revision. A payload always counts as a change,
    /// because ciphertexts cannot be compared. The node compares plaintexts before it proposes.
    pub(super) fn update_secret(
        &mut self,
        path: SecretPath<'_>,
        expected: Expected,
        update: Update<'_>,
    ) -> Handled {
        let (tenant, ..) = path;
        let mut secret = self.expected_secret(path, expected)?;
        let SecretMeta { uid, generation, .. } = secret;

        // The proposer sealed and compared the payload before this entry. If the secret has changed
        // since, the proposer must do that again.
        if let Some(payload) = update.payload {
            if payload.uid != uid || Some(payload.generation) != generation.checked_add(1) {
                return Ok(Outcome::Reseal { uid, generation });
            }
            check_payload(payload)?;
            if let Some(seal_again) = self.seal_again_if_unusable(payload.seed_id)? {
                return Ok(seal_again);
            }
        }
        if update.equal_to.is_some_and(|compared| compared != (uid, generation)) {
            return Ok(Outcome::Reseal { uid, generation });
        }

        // An update that changes nothing keeps the secret's revision and wakes no watcher.
        let labels = update.labels.clone().filter(|new| *new != secret.labels);
        let annotations = update.annotations.clone().filter(|new| *new != secret.annotations);
        let purged = update.earlier == Earlier::Purge && self.purge(path)?.is_some();
        if update.payload.is_none() && labels.is_none() && annotations.is_none() {
            // Erasing earlier payloads is visible to users, so the region's revision advances.
            if purged {
                self.move_revision();
            }
            return Ok(Outcome::Updated { secret, changed: false });
        }

        assert!(self.entry_revision > secret.revision, "a secret's revision only increases");
        secret.revision = self.entry_revision;
        // Clocks may have been set back since its creation.
        secret.update_time_ms = self.now_ms.max(secret.create_time_ms);
        secret.labels = labels.unwrap_or(secret.labels);
        secret.annotations = annotations.unwrap_or(secret.annotations);

        if let Some(payload) = update.payload {
            secret.generation = payload.generation;
            secret.payload_bytes = payload.plaintext_bytes;
            secret.summary = payload.summary.clone();
            self.retire_payload(path, update.successor, update.earlier)?;
            self.write_secret(path, &secret, payload, update.origin)?;
        } else {
            // Only metadata changed. It shares a record with the payload, which is copied over.
            let key = SECRETS.key(path);
            let missing = || Fatal::corrupt(&key, "the secret being updated is unexpectedly missing");
            let old = self.overlay.read(key.clone())?.ok_or_else(missing)?;
            let value = secret::encode(&secret, &secret::decode(&key, old)?.1);
            self.overlay.write(key, Some(value))?;
        }

        self.secret_changed(tenant, ChangeKind::Updated, &secret)?;
        Ok(Outcome::Updated { secret, changed: true })
    }

    pub(super) fn delete_secret(
        &mut self,
        path: SecretPath<'_>,
        expected: Expected,
        earlier: Earlier,
    ) -> Handled {
        let (tenant, ..) = path;
        // A deleted secret may still have earlier payloads, which a purge erases. With a
        // precondition, the secret itself must exist.
        if earlier == Earlier::Purge && expected == (None, None) && !self.overlay.contains(SECRETS, path)? {
            return self.purge_deleted(path);
        }
        let secret = self.expected_secret(path, expected)?;
        let record = self.tenant(Some(tenant))?;
        let miscounted = || {
            TENANTS
                .corrupt(Some(tenant), "wrong secret count for a tenant: 0 is recorded, but a secret exists")
        };
        record.secrets = record.secrets.checked_sub(1).ok_or_else(miscounted)?;
        let used = record.secrets;
        let quota = record.secrets_quota();
        if earlier == Earlier::Purge {
            self.purge(path)?;
        }
        self.retire_payload(path, Successor::None, earlier)?;
        self.overlay.delete(SECRETS, path)?;
        self.secret_changed(tenant, ChangeKind::Deleted, &secret)?;
        Ok(Outcome::Deleted { secret, used, quota })
    }

    /// Replaces a payload with the same plaintext under another seed. Users see no change, except
    /// that a secret without a summary (its registries and expiry) gets one, which watches report.
    /// The secret keeps its revision, so a caller's precondition still holds.
    pub(super) fn reseal(&mut self, path: SecretPath<'_>, old_seed: SeedId, new: &SealedPayload) -> Handled {
        let is_target =
            |Current { secret, .. }: &Current| secret.uid == new.uid && secret.generation == new.generation;
        let Some(Current { mut secret, seed_id, origin }) = self.secret(path)?.filter(is_target) else {
            // The payload is not the current one, so look for it among the earlier payloads.
            return self.reseal_version(path, old_seed, new);
        };

        require(seed_id == old_seed, Reject::ResealMissed)?;
        check_resealed(new, &secret)?;
        if let Some(seal_again) = self.seal_again_if_unusable(new.seed_id)? {
            return Ok(seal_again);
        }

        // Stored data: secrets from below log format 7 have no summary. Watchers must see that one
        // was added. A log below format 8 was applied without this step, and must replay alike.
        if secret.summary.is_none()
            && new.summary.is_some()
            && self.header.log_format >= RESEALS_ADD_SUMMARIES
        {
            let (tenant, ..) = path;
            secret.summary = new.summary.clone();
            self.secret_changed(tenant, ChangeKind::Updated, &secret)?;
        }

        self.remove_use(old_seed)?;
        self.write_secret(path, &secret, new, origin)?;
        Ok(Outcome::Resealed)
    }

    pub(super) fn secret(&mut self, path: SecretPath<'_>) -> Result<Option<Current>, Fatal> {
        let Some(value) = self.overlay.read(SECRETS.key(path))? else { return Ok(None) };
        let (secret, payload) = secret::decode(&SECRETS.key(path), value)?;
        Ok(Some(Current { secret, seed_id: payload.seed_id, origin: payload.origin }))
    }

    pub(super) fn expected_secret(
        &mut self,
        path: SecretPath<'_>,
        (uid, revision): Expected,
    ) -> Result<SecretMeta, Stop> {
        let Current { secret, .. } = self.secret(path)?.ok_or(Reject::NotFound)?;
        let holds = uid.is_none_or(|uid| uid == secret.uid)
            && revision.is_none_or(|revision| revision == secret.revision);
        require(holds, Reject::PreconditionFailed { uid: secret.uid, revision: secret.revision })?;
        Ok(secret)
    }

    /// Stores a secret with a new payload, and counts the payload for its seed.
    fn write_secret(
        &mut self,
        path: SecretPath<'_>,
        meta: &SecretMeta,
        new: &SealedPayload,
        origin: Option<Origin>,
    ) -> Result<(), Fatal> {
        let payload = StoredPayload { sealed: &new.sealed, seed_id: new.seed_id, origin };
        self.overlay.write(SECRETS.key(path), Some(secret::encode(meta, &payload)))?;
        self.add_use(new.seed_id)
    }
}

/// Checks a payload that must have the same plaintext as that of `secret`.
pub(super) fn check_resealed(new: &SealedPayload, secret: &SecretMeta) -> Result<(), Stop> {
    let bytes = new.plaintext_bytes;
    let old_bytes = secret.payload_bytes;
    if bytes != old_bytes {
        let reason =
            format!("re-encryption must not change the secret's size from {old_bytes} to {bytes} bytes");
        return invalid("payload", reason);
    }
    check_payload(new)
}

fn check_payload(payload: &SealedPayload) -> Result<(), Stop> {
    let bytes = payload.plaintext_bytes;
    if bytes == 0 {
        return invalid("payload", "the secret's data must not be empty");
    }
    require(bytes as usize <= PAYLOAD_BYTES_MAX, Reject::PayloadTooLarge { bytes })?;
    let sealed = payload.sealed.len();
    let max = bytes as usize + SEAL_OVERHEAD_BYTES_MAX;
    if sealed > max {
        let reason = format!(
            "the encrypted data must be at most {max} bytes, but is {sealed} (plaintext: {bytes} bytes)"
        );
        return invalid("payload", reason);
    }
    Ok(())
}
