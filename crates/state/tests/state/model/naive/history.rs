//! The reference model's copy of `src/apply/history.rs`; a test compares the answers of the two.
//!
//! While history is on, an update or a delete keeps the old payload as a *version*, which a
//! rollback can restore. A payload's *origin* is the change that stored it. Each tenant has one
//! list of versions, oldest first. The counters in `History` only show `coverage.rs` what occurred.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use pi_state::{LOSSLESS_ROLLBACKS, Origin, Outcome, Reject, Return, Rollback, SealedPayload, SecretMeta};
use pi_types::docker_config::PERSONAL_LOGINS;
use pi_types::{Annotations, Namespace, SecretName, SeedId, Uid};

use super::secrets::Path;
use super::{Decided, Model};

const PER_NAME_MAX: usize = 3;
const PER_QUOTA_MAX: usize = 4;
const EVICTED_PER_ENTRY: usize = 8;
const AGE_MS_MAX: i64 = 7 * 24 * 3_600_000;

#[derive(Default)]
pub struct History {
    pub versions: Vec<Kept>,
    /// The origins of the current payloads that were stored while history was on.
    origins: BTreeMap<(Namespace, SecretName), Origin>,
    /// The last revision that added a version to each namespace.
    last_kept: BTreeMap<Namespace, u64>,
    /// How many versions were evicted for the limit of a name.
    pub evicted_for_name: usize,
    /// How many versions were evicted for the limit of the tenant.
    pub evicted_for_tenant: usize,
    /// How many of those were in another namespace than the change.
    pub evicted_elsewhere: usize,
    /// How many rollbacks asked for a version that had expired.
    pub expired: usize,
    /// How many rollbacks ignored versions because history was turned off in between.
    pub cleared: usize,
    /// How many rollbacks marked a personal login again.
    pub marked_again: usize,
    /// How many redated versions were evicted for the limit of a name, instead of an older one.
    pub redated_for_name: usize,
    /// How many redated versions were evicted for the limit of the tenant.
    pub redated_for_tenant: usize,
}

impl History {
    /// The position of the oldest version in the namespace with the most versions.
    fn next_to_evict(&self) -> usize {
        let rank = |at: &usize| {
            let namespace = &self.versions[*at].secret.namespace;
            let count = self.versions.iter().filter(|other| other.secret.namespace == *namespace).count();
            (Reverse(count), self.last_kept[namespace], *at)
        };
        (0..self.versions.len()).min_by_key(rank).expect("there are some")
    }
}

/// A version. `end_revision`, `end_ms` and `deleted` describe the change that replaced its payload.
#[derive(Clone)]
pub struct Kept {
    pub secret: SecretMeta,
    pub payload: SealedPayload,
    pub origin: Origin,
    pub end_revision: u64,
    pub end_ms: i64,
    pub deleted: bool,
    /// Whether the next payload differs only in dates.
    pub is_redated: bool,
    /// Whether history was turned off since.
    pub is_cleared: bool,
}

impl Kept {
    fn is_at(&self, (_, namespace, name): Path<'_>) -> bool {
        (&self.secret.namespace, &self.secret.name) == (namespace, name)
    }
}

impl Model {
    pub fn versions(&self, path: Path<'_>) -> Vec<Kept> {
        let all = self.tenants.get(path.0).into_iter().flat_map(|tenant| &tenant.history.versions);
        all.filter(|version| version.is_at(path)).cloned().collect()
    }

    pub fn origin(&self, tenant: &str, secret: &SecretMeta) -> Origin {
        let known =
            self.tenants[tenant].history.origins.get(&(secret.namespace.clone(), secret.name.clone()));
        let unknown = Origin {
            revision: secret.revision,
            time_ms: secret.update_time_ms,
            author: String::new(),
            copy_of: None,
        };
        known.cloned().unwrap_or(unknown)
    }

    /// Runs a create, update or delete, and derives the history from what it changed.
    pub(super) fn with_history(
        &mut self,
        path: Path<'_>,
        purge: bool,
        change: impl FnOnce(&mut Self) -> Decided,
    ) -> Decided {
        let (tenant, namespace, name) = path;
        let before = self.secret(path).cloned().map(|(secret, payload)| Kept {
            origin: self.origin(tenant, &secret),
            secret,
            payload,
            end_revision: self.index,
            end_ms: self.now_ms,
            deleted: false,
            is_redated: self.changes_only_dates,
            is_cleared: false,
        });
        let outcome = change(self)?;
        if matches!(outcome, Outcome::Reseal { .. } | Outcome::SealAgain { .. }) {
            return Ok(outcome);
        }
        if purge && !self.versions(path).is_empty() {
            self.history(tenant).versions.retain(|version| !version.is_at(path));
            self.move_revision();
        }

        // The generation counts a secret's payloads. If it is unchanged, no payload was replaced.
        let generation = self.secret(path).map(|(secret, _)| secret.generation);
        if generation == before.as_ref().map(|it| it.secret.generation) {
            return Ok(outcome);
        }
        let origin =
            Origin { revision: self.index, time_ms: self.now_ms, author: self.author.clone(), copy_of: None };
        let place = (namespace.clone(), name.clone());
        self.history(tenant).origins.remove(&place);
        if self.keeps_history {
            self.history(tenant).origins.insert(place, origin);
            if !purge && let Some(before) = before {
                let is_rollback = matches!(outcome, Outcome::RolledBack { .. });
                let spares_others = is_rollback && self.log_format >= LOSSLESS_ROLLBACKS;
                let evicted_max = if spares_others { 0 } else { EVICTED_PER_ENTRY };
                if !is_rollback {
                    self.evict_redated(path);
                }
                self.keep(path, Kept { deleted: generation.is_none(), ..before }, evicted_max);
            }
        }
        Ok(outcome)
    }

    /// Evicts the name's oldest redated version, if the name or the tenant has no room for another.
    fn evict_redated(&mut self, path: Path<'_>) {
        let own = self.versions(path);
        let Some(redated) = own.iter().find(|it| it.is_redated) else { return };
        let tenant = self.tenant(path.0);
        let is_tenant_full = tenant.history.versions.len() >= tenant.quota() as usize * PER_QUOTA_MAX;
        let history = &mut tenant.history;

        if own.len() == PER_NAME_MAX {
            history.redated_for_name += usize::from(!own[0].is_redated);
        } else if is_tenant_full {
            history.redated_for_tenant += 1;
        } else {
            return;
        }
        history.versions.retain(|it| it.end_revision != redated.end_revision);
    }

    /// Adds a version. Evicts one if its name has too many, and up to `evicted_max` if the tenant
    /// has.
    fn keep(&mut self, path: Path<'_>, version: Kept, evicted_max: usize) {
        let tenant = self.tenant(path.0);
        let limit = tenant.quota() as usize * PER_QUOTA_MAX;
        let history = &mut tenant.history;
        history.last_kept.insert(path.1.clone(), version.end_revision);
        history.versions.push(version);

        if history.versions.iter().filter(|it| it.is_at(path)).count() > PER_NAME_MAX {
            let oldest = history.versions.iter().position(|it| it.is_at(path)).expect("there are some");
            history.versions.remove(oldest);
            history.evicted_for_name += 1;
        }
        let excess = history.versions.len().saturating_sub(limit).min(evicted_max);
        for _ in 0..excess {
            let evicted = history.versions.remove(history.next_to_evict());
            history.evicted_elsewhere += usize::from(evicted.secret.namespace != *path.1);
        }
        history.evicted_for_tenant += excess;
    }

    pub(super) fn purge_deleted(&mut self, path: Path<'_>) -> Decided {
        let last = self.versions(path).pop().ok_or(Reject::NotFound)?;
        self.move_revision();
        let tenant = self.tenant(path.0);
        tenant.history.versions.retain(|version| !version.is_at(path));
        Ok(Outcome::Deleted { secret: last.secret, used: tenant.used(), quota: tenant.quota() })
    }

    pub(super) fn roll_back(&mut self, tenant: &str, rollback: &Rollback) -> Decided {
        let path = (tenant, &rollback.namespace, &rollback.name);
        if !self.keeps_history {
            return Err(Reject::HistoryOff);
        }
        if rollback.expect_revision.is_some() {
            self.check_preconditions(path, None, rollback.expect_revision)?;
        }

        // Nothing changes if the secret had its current payload at the wanted revision, or if an
        // earlier rollback has copied that payload from there.
        let wanted = rollback.to_revision;
        let had = |origin: &Origin, secret: &SecretMeta| {
            wanted.is_some_and(|it| origin.revision <= it && it <= secret.revision)
        };
        let current = self.secret(path).map(|(secret, _)| secret.clone());
        if let Some(secret) = current.clone().filter(|secret| had(&self.origin(tenant, secret), secret)) {
            let source = self.origin(tenant, &secret).revision;
            return Ok(Outcome::RolledBack { secret, source, how: Return::Unchanged });
        }
        if let Some(secret) = current.clone()
            && let Some((source, last)) = self.origin(tenant, &secret).copy_of
            && wanted.is_some_and(|revision| source <= revision && revision <= last)
        {
            return Ok(Outcome::RolledBack { secret, source, how: Return::Unchanged });
        }

        let mut versions = self.versions(path);
        if versions.iter().any(|version| version.is_cleared) {
            self.history(tenant).cleared += 1;
            versions.retain(|version| !version.is_cleared);
        }
        if current.is_none() && versions.is_empty() {
            return Err(Reject::NotFound);
        }
        versions.retain(|it| wanted.is_none() || had(&it.origin, &it.secret));
        let version = versions.pop().ok_or(Reject::VersionNotFound { revision: wanted })?;
        if self.now_ms - version.end_ms >= AGE_MS_MAX {
            self.history(tenant).expired += 1;
            return Err(Reject::VersionNotFound { revision: wanted });
        }

        // The command must carry a copy of this version, encrypted for the next generation.
        // Otherwise `Reseal` asks the proposing node for a new copy.
        let source = version.origin.revision;
        let last = current.as_ref().unwrap_or(&version.secret);
        let next = current.as_ref().map_or(1, |secret| secret.generation + 1);
        let copy = rollback.payload.as_ref().filter(|it| rollback.source == source && it.generation == next);
        let Some(copy) = copy else {
            return Ok(Outcome::Reseal { uid: last.uid, generation: last.generation });
        };

        let marked = if self.log_format >= LOSSLESS_ROLLBACKS { current.as_ref() } else { None };
        let marked = marked.and_then(|secret| marked_again(secret, &version.secret));
        let outcome = self.with_history(path, false, |model| {
            let outcome = match current {
                Some(_) => model.update_secret(path, Some(copy), None, None, marked.as_ref())?,
                None => {
                    model.create_secret(path, &version.secret.labels, &version.secret.annotations, copy)?
                }
            };
            let (secret, how) = match outcome {
                Outcome::Updated { secret, .. } => (secret, Return::Updated),
                Outcome::Created { secret, .. } => (secret, Return::Restored),
                other => return Ok(other),
            };
            model.history(tenant).versions.retain(|it| it.end_revision != version.end_revision);
            Ok(Outcome::RolledBack { secret, source, how })
        })?;
        if let Outcome::RolledBack { .. } = outcome {
            let place = (rollback.namespace.clone(), rollback.name.clone());
            let origin = self.history(tenant).origins.get_mut(&place).expect("history is on");
            origin.copy_of = Some((source, version.secret.revision));
            self.history(tenant).marked_again += usize::from(marked.is_some());
        }
        Ok(outcome)
    }

    pub(super) fn drop_version(&mut self, path: Path<'_>, uid: Uid, generation: u64) -> Outcome {
        let is_named =
            |it: &Kept| it.is_at(path) && (it.secret.uid, it.secret.generation) == (uid, generation);
        self.history(path.0).versions.retain(|it| !is_named(it));
        Outcome::VersionDropped
    }

    pub(super) fn reseal_version(
        &mut self,
        path: Path<'_>,
        expect_seed: SeedId,
        new: &SealedPayload,
    ) -> Decided {
        let seal_again = self.seal_again(new);
        let expected = (new.uid, new.generation, expect_seed);
        let mut versions = self.history(path.0).versions.iter_mut().filter(|it| it.is_at(path));
        let version =
            versions.find(|it| (it.secret.uid, it.secret.generation, it.payload.seed_id) == expected);
        let version = version.ok_or(Reject::ResealMissed)?;
        Ok(seal_again.unwrap_or_else(|| {
            version.payload = new.clone();
            Outcome::Resealed
        }))
    }

    pub(super) fn set_history(&mut self, enabled: bool) -> Outcome {
        if std::mem::replace(&mut self.keeps_history, enabled) != enabled {
            self.move_revision();
        }
        if !enabled {
            let versions = self.tenants.values_mut().flat_map(|tenant| &mut tenant.history.versions);
            versions.for_each(|version| version.is_cleared = true);
        }
        Outcome::HistorySet
    }

    fn history(&mut self, tenant: &str) -> &mut History {
        &mut self.tenant(tenant).history
    }
}

/// The annotation `PERSONAL_LOGINS` marks the registries whose logins are chosen last for a pull.
/// Returns the annotations of `current` plus the marks of `earlier`, or `None` if that adds none.
fn marked_again(current: &SecretMeta, earlier: &SecretMeta) -> Option<Annotations> {
    let mut annotations = current.annotations.as_map().clone();
    for registry in earlier.annotations.get(PERSONAL_LOGINS)?.split(',') {
        let list = annotations.entry(PERSONAL_LOGINS.to_owned()).or_insert_with(|| registry.to_owned());
        if !list.split(',').any(|listed| listed == registry) {
            *list = format!("{list},{registry}");
        }
    }
    Some(Annotations::from_map(annotations).unwrap()).filter(|new| *new != current.annotations)
}
