//! Reads of secrets and their sealed (encrypted) payloads.
//!
//! After a new seed is added, the leader finds the payloads of older seeds here, and *reseals*
//! them: it encrypts them again.

use pi_types::{Namespace, SecretName, SeedId, TenantId};

use super::{ListQuery, ObjectPath, Usage, list_range, read_tenant};
use crate::keys::{SECRET_FEED, SECRETS, VERSIONS, secret};
use crate::{Fatal, Read, SealedPayload, SecretMeta};

/// The full name of a secret.
pub type SecretPath = ObjectPath<SecretName>;

/// One batch of [`payloads_to_reseal`] or [`payloads_without_summary`].
#[derive(Clone, Debug)]
pub struct ResealBatch {
    /// The payloads that must be encrypted again.
    pub found: Vec<(SecretPath, SealedPayload)>,
    /// The `after` of the next call; `None` at the end.
    pub next: Option<SecretPath>,
}

/// A secret without its payload.
pub fn get(
    state: &dyn Read,
    tenant: &TenantId,
    namespace: &Namespace,
    name: &SecretName,
) -> Result<Option<SecretMeta>, Fatal> {
    let key = SECRETS.key((tenant, namespace, name));
    state.get(&key)?.map(|value| secret::decode_meta(&key, &value)).transpose()
}

/// A secret with its sealed payload.
pub fn payload(
    state: &dyn Read,
    tenant: &TenantId,
    namespace: &Namespace,
    name: &SecretName,
) -> Result<Option<(SecretMeta, SealedPayload)>, Fatal> {
    let key = SECRETS.key((tenant, namespace, name));
    let Some(value) = state.get(&key)? else { return Ok(None) };
    let (secret, payload) = secret::decode(&key, &value)?;
    let sealed = payload.to_sealed(&secret);
    Ok(Some((secret, sealed)))
}

/// A page of a tenant's secrets, and whether more follow.
pub fn list(state: &dyn Read, query: &ListQuery<'_>) -> Result<(Vec<SecretMeta>, bool), Fatal> {
    list_range(SECRETS, query).page(state, query.limit, |key, value| {
        let secret = secret::decode_meta(key, value)?;
        Ok(query.selector.matches(&secret.labels).then_some(secret))
    })
}

/// The names of a tenant's secrets, and of the former ones that its history or its change feed
/// still has. Reads at most `limit` from each of the three, and can return a name more than once.
pub fn known_names(
    state: &dyn Read,
    tenant: &TenantId,
    limit: usize,
) -> Result<Vec<(Namespace, SecretName)>, Fatal> {
    let without_tenant = |(_, namespace, name): (TenantId, Namespace, SecretName)| Some((namespace, name));
    let present = SECRETS
        .under(tenant, None)
        .take(state, limit, |key, _| SECRETS.decode_key(key).map(without_tenant))?;
    let kept = VERSIONS
        .under(tenant, None)
        .take(state, limit, |key, _| VERSIONS.decode_key(key).map(without_tenant))?;
    let changed = SECRET_FEED.under(tenant).take(state, limit, |key, value| {
        let SecretMeta { namespace, name, .. } = SECRET_FEED.decode(key, value)?.meta.into_owned();
        Ok(Some((namespace, name)))
    })?;
    Ok(present.into_iter().chain(kept).chain(changed).collect())
}

/// How many secrets a tenant has, and may have. An unknown tenant has the default quota.
pub fn usage(state: &dyn Read, tenant: &TenantId) -> Result<Usage, Fatal> {
    let record = read_tenant(state, tenant)?;
    Ok(Usage { used: record.secrets, quota: record.secrets_quota() })
}

/// Scans the next `scan_max` secrets for payloads that use an encryption seed other than `seed_id`.
pub fn payloads_to_reseal(
    state: &dyn Read,
    seed_id: &SeedId,
    after: Option<&SecretPath>,
    scan_max: usize,
) -> Result<ResealBatch, Fatal> {
    scan_payloads(state, after, scan_max, |_, sealed_with| sealed_with != *seed_id)
}

/// Scans the next `scan_max` secrets for those whose metadata lacks the registries and expiry time.
pub fn payloads_without_summary(
    state: &dyn Read,
    after: Option<&SecretPath>,
    scan_max: usize,
) -> Result<ResealBatch, Fatal> {
    scan_payloads(state, after, scan_max, |secret, _| secret.summary.is_none())
}

/// Reads up to `scan_max` secrets of all tenants, starting after the secret `after`. Returns the
/// payloads of those that `is_wanted` selects by their metadata and their encryption seed.
fn scan_payloads(
    state: &dyn Read,
    after: Option<&SecretPath>,
    scan_max: usize,
    is_wanted: impl Fn(&SecretMeta, SeedId) -> bool,
) -> Result<ResealBatch, Fatal> {
    let (scanned, more) = SECRETS.after(after.map(ObjectPath::key)).page(state, scan_max, |key, value| {
        let (tenant, namespace, name) = SECRETS.decode_key(key)?;
        let (secret, payload) = secret::decode(key, value)?;
        let payload = is_wanted(&secret, payload.seed_id).then(|| payload.to_sealed(&secret));
        Ok(Some((ObjectPath { tenant, namespace, name }, payload)))
    })?;
    let next = if more { scanned.last().map(|(path, _)| path.clone()) } else { None };
    let found = scanned.into_iter().filter_map(|(path, payload)| Some((path, payload?))).collect();
    Ok(ResealBatch { found, next })
}
