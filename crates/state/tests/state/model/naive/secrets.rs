//! The reference model's secrets and quotas; a test compares its answers with the state machine's.
//!
//! A payload is sealed for its secret's uid and *generation* (its count of payloads). The answers
//! `Reseal` (wrong uid or generation) and `SealAgain` (unusable seed) change nothing, and ask the
//! proposing node to encrypt the payload again.

use pi_state::query::{Change, ChangeKind};
use pi_state::{Outcome, Reject, SealedPayload, SecretMeta};
use pi_types::{Annotations, Labels, Namespace, SecretName, SeedId, Uid};

use super::{Decided, FEED_MAX, Model, invalid};

const PAYLOAD_BYTES_MAX: u32 = 4_096;
const SECRETS_QUOTA_MAX: u32 = 1_000_000;
const PODS_QUOTA_MAX: u32 = 10_000;

/// Tenant, namespace and name.
pub(super) type Path<'a> = (&'a str, &'a Namespace, &'a SecretName);

impl Model {
    pub(super) fn create_secret(
        &mut self,
        path: Path<'_>,
        labels: &Labels,
        annotations: &Annotations,
        payload: &SealedPayload,
    ) -> Decided {
        let (tenant, namespace, name) = path;
        if self.secret(path).is_some() {
            return Err(Reject::AlreadyExists);
        }
        check_size(payload)?;
        let used = self.tenant(tenant).used();
        let quota = self.tenant(tenant).quota();
        if used >= quota {
            return Err(Reject::QuotaExceeded { used, quota });
        }
        if let Some(seal_again) = self.seal_again(payload) {
            return Ok(seal_again);
        }

        let secret = SecretMeta {
            namespace: namespace.clone(),
            name: name.clone(),
            uid: payload.uid,
            labels: labels.clone(),
            annotations: annotations.clone(),
            revision: self.index,
            generation: 1,
            create_time_ms: self.now_ms,
            update_time_ms: self.now_ms,
            payload_bytes: payload.plaintext_bytes,
            summary: payload.summary.clone(),
        };
        self.store_secret(tenant, &secret, payload);
        self.secret_changed(tenant, ChangeKind::Created, &secret);
        Ok(Outcome::Created { secret, used: used + 1, quota })
    }

    pub(super) fn check_preconditions(
        &self,
        path: Path<'_>,
        uid: Option<Uid>,
        revision: Option<u64>,
    ) -> Result<(), Reject> {
        let (secret, _) = self.secret(path).ok_or(Reject::NotFound)?;
        if uid.is_some_and(|uid| uid != secret.uid)
            || revision.is_some_and(|revision| revision != secret.revision)
        {
            return Err(Reject::PreconditionFailed { uid: secret.uid, revision: secret.revision });
        }
        Ok(())
    }

    pub(super) fn update_secret(
        &mut self,
        path: Path<'_>,
        payload: Option<&SealedPayload>,
        equal_to: Option<(Uid, u64)>,
        labels: Option<&Labels>,
        annotations: Option<&Annotations>,
    ) -> Decided {
        let (tenant, ..) = path;
        let (before, old_payload) = self.secret(path).expect("the preconditions hold").clone();
        let reseal = Outcome::Reseal { uid: before.uid, generation: before.generation };
        if equal_to.is_some_and(|compared| compared != (before.uid, before.generation)) {
            return Ok(reseal);
        }

        let mut secret = before.clone();
        secret.labels = labels.unwrap_or(&before.labels).clone();
        secret.annotations = annotations.unwrap_or(&before.annotations).clone();
        if let Some(payload) = payload {
            if (payload.uid, payload.generation) != (before.uid, before.generation + 1) {
                return Ok(reseal);
            }
            check_size(payload)?;
            if let Some(seal_again) = self.seal_again(payload) {
                return Ok(seal_again);
            }
            secret.generation += 1;
            secret.payload_bytes = payload.plaintext_bytes;
            secret.summary = payload.summary.clone();
        }

        let changed = secret != before;
        if changed {
            secret.revision = self.index;
            secret.update_time_ms = self.now_ms.max(secret.create_time_ms);
            self.store_secret(tenant, &secret, payload.unwrap_or(&old_payload));
            self.secret_changed(tenant, ChangeKind::Updated, &secret);
        }
        Ok(Outcome::Updated { secret, changed })
    }

    pub(super) fn delete_secret(&mut self, (id, namespace, name): Path<'_>) -> Outcome {
        let removed = self.tenant(id).secrets.remove(&(namespace.clone(), name.clone()));
        let (secret, _) = removed.expect("the preconditions hold");
        self.secret_changed(id, ChangeKind::Deleted, &secret);

        let tenant = self.tenant(id);
        Outcome::Deleted { secret, used: tenant.used(), quota: tenant.quota() }
    }

    /// Stores the same plaintext under another seed. A secret without a *summary* (its registries
    /// and expiry time) may get the command's. An existing summary stays.
    pub(super) fn reseal(&mut self, path: Path<'_>, expect_seed: SeedId, new: &SealedPayload) -> Decided {
        let (tenant, ..) = path;
        let (mut secret, old) = self.secret(path).ok_or(Reject::ResealMissed)?.clone();
        if (new.uid, new.generation, expect_seed) != (secret.uid, secret.generation, old.seed_id) {
            return Err(Reject::ResealMissed);
        }
        if let Some(seal_again) = self.seal_again(new) {
            return Ok(seal_again);
        }

        if self.log_format >= pi_state::RESEALS_ADD_SUMMARIES
            && secret.summary.is_none()
            && new.summary.is_some()
        {
            secret.summary = new.summary.clone();
            self.secret_changed(tenant, ChangeKind::Updated, &secret);
        }
        self.store_secret(tenant, &secret, new);
        Ok(Outcome::Resealed)
    }

    pub(super) fn set_quota(&mut self, id: &str, secrets_max: Option<u32>, pods_max: Option<u32>) -> Decided {
        check_quota("secrets_max", secrets_max, SECRETS_QUOTA_MAX)?;
        check_quota("pods_max", pods_max, PODS_QUOTA_MAX)?;

        let tenant = self.tenant(id);
        let before = (tenant.quota(), tenant.pods_quota());
        tenant.quota = secrets_max.or(tenant.quota);
        tenant.pods_quota = pods_max.or(tenant.pods_quota);

        let outcome = Outcome::QuotaSet { used: tenant.used(), quota: tenant.quota() };
        if before != (tenant.quota(), tenant.pods_quota()) {
            self.move_revision();
        }
        Ok(outcome)
    }

    pub(super) fn secret(&self, (tenant, namespace, name): Path<'_>) -> Option<&(SecretMeta, SealedPayload)> {
        self.tenants.get(tenant)?.secrets.get(&(namespace.clone(), name.clone()))
    }

    fn store_secret(&mut self, tenant: &str, secret: &SecretMeta, payload: &SealedPayload) {
        let place = (secret.namespace.clone(), secret.name.clone());
        self.tenant(tenant).secrets.insert(place, (secret.clone(), payload.clone()));
    }

    fn secret_changed(&mut self, id: &str, kind: ChangeKind, secret: &SecretMeta) {
        self.move_revision();
        let change = Change { revision: self.revision, kind, secret: secret.clone() };

        let tenant = self.tenant(id);
        tenant.feed.push_back(change);
        if tenant.feed.len() > FEED_MAX {
            tenant.last_evicted = tenant.feed.pop_front().expect("a full feed").revision;
        }
    }

    /// The answer to a payload whose seed cannot be used.
    pub(super) fn seal_again(&self, payload: &SealedPayload) -> Option<Outcome> {
        let is_usable = if payload.seed_id == SeedId::NONE {
            self.active_seed.is_none()
        } else {
            self.seeds.contains_key(&payload.seed_id)
        };
        (!is_usable).then(|| Outcome::SealAgain { active: self.active_seed_or_none() })
    }
}

/// The only invalid payloads that the test generates are oversized ones.
fn check_size(payload: &SealedPayload) -> Result<(), Reject> {
    let bytes = payload.plaintext_bytes;
    if bytes > PAYLOAD_BYTES_MAX { Err(Reject::PayloadTooLarge { bytes }) } else { Ok(()) }
}

fn check_quota(field: &str, wanted: Option<u32>, limit: u32) -> Result<(), Reject> {
    match wanted {
        Some(wanted) if wanted > limit => {
            Err(invalid(field, format!("the quota must be at most {limit}, but is {wanted}")))
        }
        _ => Ok(()),
    }
}
