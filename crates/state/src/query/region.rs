//! Reads of the region's own records: credentials, encryption seeds, audit log heads and node ids.

use pi_types::credential::{AccessKeyId, CredentialRecord};
use pi_types::revocation::Revocation;
use pi_types::{SeedId, TenantId};

use crate::keys::records::{AuditHead, NodeIds, SeedUses, StoredSeed};
use crate::keys::{
    AUDIT_HEADS, CREDENTIALS, DELETED_OPERATORS, NODE_IDS, REVOCATIONS, SECURITY, SEED_USES, SEEDS,
    TENANT_CREDENTIALS,
};
use crate::{Fatal, Read, WrappedSeed};

/// Selects a page of credentials, ordered by access key.
#[derive(Clone, Copy, Debug)]
pub struct CredentialsQuery<'a> {
    /// Filters by tenant. `None` lists all credentials, including kubelets and operators.
    pub tenant: Option<&'a TenantId>,
    /// The last access key of the previous page.
    pub after: Option<&'a AccessKeyId>,
    /// The maximum number of items.
    pub limit: usize,
}

/// The region's seeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seeds {
    /// The seed for new payloads, if the region has one.
    pub active: Option<SeedId>,
    /// All seeds, ordered by id.
    pub seeds: Vec<Seed>,
    /// The number of unencrypted payloads.
    pub unsealed: u64,
}

/// A seed, from which payload keys are derived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seed {
    /// The seed's id.
    pub id: SeedId,
    /// The seed, encrypted by the KMS.
    pub wrapped: WrappedSeed,
    /// The region's time when it was added, in milliseconds since 1970.
    pub created_ms: i64,
    /// The number of payloads that are encrypted with the seed.
    pub payloads: u64,
}

/// The credential with this access key.
pub fn credential(state: &dyn Read, id: &AccessKeyId) -> Result<Option<CredentialRecord>, Fatal> {
    Ok(CREDENTIALS.get(state, *id)?.map(|stored| stored.with_id(*id)))
}

/// Whether this is the access key of a deleted operator, which can never be used again.
pub fn credential_was_deleted(state: &dyn Read, id: &AccessKeyId) -> Result<bool, Fatal> {
    DELETED_OPERATORS.contains(state, *id)
}

/// The time of the credential's latest signed revocation, even if that was withdrawn.
pub fn last_revoked_ms(state: &dyn Read, id: &AccessKeyId) -> Result<Option<i64>, Fatal> {
    Ok(REVOCATIONS.get(state, *id)?.map(|it| it.time_ms))
}

/// The credential's signed revocation, unless it was withdrawn.
pub fn revocation(state: &dyn Read, id: &AccessKeyId) -> Result<Option<Revocation>, Fatal> {
    Ok(REVOCATIONS.get(state, *id)?.and_then(|it| Revocation::from_bytes(&it.signed)))
}

/// A page of the revocations that are not withdrawn, by access key, and whether more follow.
pub fn revocations(
    state: &dyn Read,
    after: Option<AccessKeyId>,
    limit: usize,
) -> Result<(Vec<Revocation>, bool), Fatal> {
    REVOCATIONS
        .after(after)
        .page(state, limit, |key, value| Ok(Revocation::from_bytes(&REVOCATIONS.decode(key, value)?.signed)))
}

/// A page of credentials, and whether more follow.
pub fn credentials(
    state: &dyn Read,
    query: &CredentialsQuery<'_>,
) -> Result<(Vec<CredentialRecord>, bool), Fatal> {
    let Some(tenant) = query.tenant else {
        return CREDENTIALS.after(query.after.copied()).page(state, query.limit, |key, value| {
            Ok(Some(CREDENTIALS.decode(key, value)?.with_id(CREDENTIALS.decode_key(key)?)))
        });
    };
    let after = query.after.map(|id| TENANT_CREDENTIALS.key((tenant, *id)));
    TENANT_CREDENTIALS.under(tenant).after(after).page(state, query.limit, |key, _| {
        let (_, id) = TENANT_CREDENTIALS.decode_key(key)?;
        let missing =
            || Fatal::corrupt(key, "a tenant's credential list contains a credential that does not exist");
        credential(state, &id)?.ok_or_else(missing).map(Some)
    })
}

/// The region's seeds and how many payloads are encrypted with each.
pub fn seeds(state: &dyn Read) -> Result<Seeds, Fatal> {
    let active =
        SECURITY.get(state, ())?.map(|security| security.active_seed).filter(|id| *id != SeedId::NONE);
    let uses = |id| SEED_USES.get(state, id).map(|uses| uses.map_or(0, |SeedUses(count)| count));
    let mut seeds = Vec::new();
    SEEDS.each(state, |_, id, StoredSeed { wrapped, created_ms }| {
        seeds.push(Seed { id, wrapped, created_ms, payloads: uses(id)? });
        Ok(())
    })?;
    Ok(Seeds { active, seeds, unsealed: uses(SeedId::NONE)? })
}

/// The head (last committed record) of each node's audit log, ordered by node id.
pub fn audit_heads(state: &dyn Read) -> Result<Vec<AuditHead>, Fatal> {
    AUDIT_HEADS.all().take(state, usize::MAX, |key, value| {
        Ok(Some(AuditHead { node_id: AUDIT_HEADS.decode_key(key)?, ..AUDIT_HEADS.decode(key, value)? }))
    })
}

/// The ids that the region has given to its nodes.
pub fn node_ids(state: &dyn Read) -> Result<NodeIds, Fatal> {
    Ok(NODE_IDS.get(state, ())?.unwrap_or_default())
}
