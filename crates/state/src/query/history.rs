//! Reads of earlier payloads (*versions*), including expired ones that the leader has not dropped.
//!
//! An update or a delete keeps the old payload as a version, so that a rollback can restore it. Its
//! `end_revision` and `end_ms` are those of that change. A version becomes unusable when it expires
//! (`keep_until_ms`), or when history is turned off later (`cleared_history_after`). It stays
//! stored until the leader finds it with `versions_to_drop` and erases it.

use pi_types::{Namespace, SecretName, SeedId, TenantId, Uid};

use super::{ListQuery, ObjectPath, ResealBatch, SecretPath, list_range};
use crate::keys::records::IndexedVersion;
use crate::keys::{SECRETS, VERSIONS, VERSIONS_BY_AGE, secret};
use crate::{Fatal, Header, Origin, Read, SecretMeta, Version};

/// Identifies an earlier payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionId {
    /// The secret's full name.
    pub path: SecretPath,
    /// The secret's uid when it had the payload.
    pub uid: Uid,
    /// The secret's generation (its count of payloads) when it had the payload.
    pub generation: u64,
}

/// One batch of [`versions_to_drop`].
#[derive(Clone, Debug)]
pub struct VersionBatch {
    /// The matching versions.
    pub found: Vec<VersionId>,
    /// The `after` of the next call: the tenant, namespace and `end_revision` of the last scanned
    /// version. `None` at the end.
    pub next: Option<(TenantId, Namespace, u64)>,
}

/// Counts the earlier payloads that a rollback can still use, in batches.
#[derive(Clone, Debug, Default)]
pub struct VersionCount {
    /// Earlier payloads.
    pub payloads: u64,
    /// Names that have earlier payloads.
    pub secrets: u64,
    /// Names that have earlier payloads, but no secret.
    pub deleted_secrets: u64,
    /// Tenants that have earlier payloads.
    pub tenants: u64,
    last_scanned: Option<SecretPath>,
    last_tenant: Option<TenantId>,
}

impl VersionCount {
    /// Adds the next `scan_max` names of the region. Returns whether more follow.
    pub fn add_batch(&mut self, state: &dyn Read, now_ms: i64, scan_max: usize) -> Result<bool, Fatal> {
        let header = Header::read(state)?;
        let is_usable = |version: &&Version| {
            now_ms < version.keep_until_ms() && !header.cleared_history_after(version.end_revision)
        };
        let range = VERSIONS.after(self.last_scanned.as_ref().map(ObjectPath::key));
        let (scanned, more) = range.page(state, scan_max, |key, value| {
            let (tenant, namespace, name) = VERSIONS.decode_key(key)?;
            let usable = VERSIONS.decode(key, value)?.iter().filter(is_usable).count();
            Ok(Some((ObjectPath { tenant, namespace, name }, usable as u64)))
        })?;

        for (path, usable) in scanned {
            if usable > 0 {
                self.payloads += usable;
                self.secrets += 1;
                self.deleted_secrets += u64::from(!SECRETS.contains(state, path.key())?);
                // Names are sorted by tenant, so this counts each tenant once.
                self.tenants += u64::from(self.last_tenant.as_ref() != Some(&path.tenant));
                self.last_tenant = Some(path.tenant.clone());
            }
            self.last_scanned = Some(path);
        }
        Ok(more)
    }
}

/// A secret, and the change that stored its payload.
pub fn origin(
    state: &dyn Read,
    tenant: &TenantId,
    namespace: &Namespace,
    name: &SecretName,
) -> Result<Option<(SecretMeta, Origin)>, Fatal> {
    let key = SECRETS.key((tenant, namespace, name));
    let Some(value) = state.get(&key)? else { return Ok(None) };
    let (secret, payload) = secret::decode(&key, &value)?;
    let origin = payload.origin.unwrap_or_else(|| Origin::unknown(&secret));
    Ok(Some((secret, origin)))
}

/// The earlier payloads of a name, oldest first.
pub fn versions(
    state: &dyn Read,
    tenant: &TenantId,
    namespace: &Namespace,
    name: &SecretName,
) -> Result<Vec<Version>, Fatal> {
    Ok(VERSIONS.get(state, (tenant, namespace, name))?.unwrap_or_default())
}

/// A page of a tenant's names that have versions but no secret, and whether more follow. Returns
/// the last version of each, which a rollback restores unless it has expired.
pub fn deleted(state: &dyn Read, query: &ListQuery<'_>) -> Result<(Vec<Version>, bool), Fatal> {
    let header = Header::read(state)?;
    list_range(VERSIONS, query).page(state, query.limit, |key, value| {
        let (tenant, namespace, name) = VERSIONS.decode_key(key)?;
        if SECRETS.contains(state, (&tenant, &namespace, &name))? {
            return Ok(None);
        }
        Ok(VERSIONS.decode(key, value)?.pop().filter(|last| {
            !header.cleared_history_after(last.end_revision) && query.selector.matches(&last.secret.labels)
        }))
    })
}

/// Scans the next `scan_max` names for versions that use an encryption seed other than `seed_id`.
pub fn versions_to_reseal(
    state: &dyn Read,
    seed_id: &SeedId,
    after: Option<&SecretPath>,
    scan_max: usize,
) -> Result<ResealBatch, Fatal> {
    let (scanned, more) =
        VERSIONS.after(after.map(ObjectPath::key)).page(state, scan_max, |key, value| {
            let (tenant, namespace, name) = VERSIONS.decode_key(key)?;
            Ok(Some((ObjectPath { tenant, namespace, name }, VERSIONS.decode(key, value)?)))
        })?;
    let next = if more { scanned.last().map(|(path, _)| path.clone()) } else { None };

    let mut found = Vec::new();
    for (path, versions) in scanned {
        let outdated = versions.iter().filter(|version| version.seed_id != *seed_id);
        found.extend(outdated.map(|version| (path.clone(), version.payload())));
    }
    Ok(ResealBatch { found, next })
}

/// Scans the next `scan_max` versions of the region for those that were replaced or deleted at or
/// before `time_ms`, or before history was turned off. Reads no payload.
pub fn versions_to_drop(
    state: &dyn Read,
    time_ms: i64,
    after: Option<&(TenantId, Namespace, u64)>,
    scan_max: usize,
) -> Result<VersionBatch, Fatal> {
    let header = Header::read(state)?;
    let after = after.map(|(tenant, namespace, revision)| (tenant, namespace, *revision));
    let (scanned, more) = VERSIONS_BY_AGE.after(after).page(state, scan_max, |key, value| {
        Ok(Some((VERSIONS_BY_AGE.decode_key(key)?, VERSIONS_BY_AGE.decode(key, value)?)))
    })?;
    let next = if more { scanned.last().map(|(key, _)| key.clone()) } else { None };

    let mut found = Vec::new();
    for ((tenant, namespace, end_revision), IndexedVersion { name, uid, generation, end_ms }) in scanned {
        if end_ms <= time_ms || header.cleared_history_after(end_revision) {
            found.push(VersionId { path: ObjectPath { tenant, namespace, name }, uid, generation });
        }
    }
    Ok(VersionBatch { found, next })
}
