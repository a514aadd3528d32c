//! Checks credentials, encryption seeds, audit log heads and node ids against indexes and counts.
//!
//! Each function returns the number of keys that it checked, so that `check.rs` can detect keys
//! that belong to no table.

use std::collections::BTreeMap;

use pi_types::SeedId;
use pi_types::limits::{
    AUDIT_HEADS_MAX, CREDENTIALS_MAX, CREDENTIALS_PER_TENANT_MAX, NODE_IDS_RESERVED_MAX, SEEDS_MAX,
    WRAPPED_SEED_BYTES_MAX,
};
use pi_types::revocation::Revocation;

use super::{Census, ensure};
use crate::keys::records::{NodeIds, Revoked, Security, SeedUses};
use crate::keys::{
    AUDIT_HEADS, CREDENTIALS, DELETED_OPERATORS, NODE_IDS, RESERVES, REVOCATIONS, REVOKED_UP_TO, SECURITY,
    SEED_USES, SEEDS, TENANT_CREDENTIALS,
};
use crate::{Fatal, Read};

/// The number of payloads that were found for each seed.
type Payloads = BTreeMap<SeedId, u64>;

/// Runs all checks of this file, and adds the counts of credentials, seeds and heads to `census`.
pub(super) fn check(state: &dyn Read, payloads: Payloads, census: &mut Census) -> Result<u64, Fatal> {
    // This single record holds the region's number of credentials, and the id of the encryption
    // seed for new payloads. It is not stored while both have their default.
    let key = &SECURITY.key(());
    let stored = SECURITY.get(state, ())?;
    ensure(stored != Some(Security::default()), key, "the database's security metadata record is empty")?;
    let Security { credentials, active_seed } = stored.unwrap_or_default();

    let credential_keys = check_credentials(state, credentials, census)?;
    let seed_keys = check_seeds(state, active_seed, payloads, census)?;
    census.audit_heads = AUDIT_HEADS.each(state, |_, _, _| Ok(()))?;
    ensure(
        census.audit_heads <= AUDIT_HEADS_MAX as u64,
        key,
        "the number of stored audit log checkpoints exceeds the limit",
    )?;

    let node_keys = NODE_IDS.each(state, |key, (), NodeIds { highest, reserved }| {
        ensure(highest > 0, key, "invalid record of assigned node ids: the highest id is 0")?;
        ensure(reserved.is_sorted_by(|a, b| a < b), key, "a node id is reserved twice")?;
        ensure(
            reserved.last().is_none_or(|last| *last <= highest),
            key,
            "a reserved node id is out of range",
        )?;
        ensure(reserved.len() <= NODE_IDS_RESERVED_MAX, key, "too many node ids are reserved")
    })?;

    Ok(u64::from(stored.is_some()) + credential_keys + seed_keys + census.audit_heads + node_keys)
}

/// `counted` is the number of credentials that the `SECURITY` record states.
fn check_credentials(state: &dyn Read, counted: u32, census: &mut Census) -> Result<u64, Fatal> {
    let security = &SECURITY.key(());
    let mut by_tenant = BTreeMap::new();
    census.credentials = CREDENTIALS.each(state, |key, id, credential| {
        if let Some(tenant) = credential.grant.tenant().cloned() {
            let is_indexed = TENANT_CREDENTIALS.contains(state, (&tenant, id))?;
            ensure(is_indexed, key, "a credential is missing from its tenant's list of credentials")?;
            let count = by_tenant.entry(tenant).or_insert(0);
            *count += 1;
            ensure(*count <= CREDENTIALS_PER_TENANT_MAX, security, "a tenant has too many credentials")?;
        }
        ensure(!DELETED_OPERATORS.contains(state, id)?, key, "a deleted credential is still in the database")
    })?;

    // Check the index in the other direction too.
    let indexed = TENANT_CREDENTIALS.each(state, |key, (owner, id), _| {
        let grant = CREDENTIALS.get(state, id)?.map(|credential| credential.grant);
        let agrees = grant.is_some_and(|grant| grant.tenant() == Some(&owner));
        ensure(agrees, key, "invalid entry in a tenant's list of credentials")
    })?;

    // A deleted operator's access key stays on record, so that it is never reused. It still counts
    // against the limit.
    let found = census.credentials + DELETED_OPERATORS.each(state, |_, _, _| Ok(()))?;
    ensure(
        found == u64::from(counted),
        security,
        "the region's credential count does not match the number of stored credentials",
    )?;
    ensure(counted <= CREDENTIALS_MAX, security, "the number of credentials exceeds the limit")?;

    // A credential may make a few *reserved requests* while its tenant's table of remembered
    // requests is full (`apply/full_table.rs`). The record of their use must not outlive the
    // credential.
    let reserves = RESERVES.each(state, |key, id, _| {
        ensure(CREDENTIALS.contains(state, id)?, key, "a deleted credential still has reserved requests")
    })?;
    Ok(found + indexed + reserves + check_revocations(state)?)
}

fn check_revocations(state: &dyn Read) -> Result<u64, Fatal> {
    let revocations = REVOCATIONS.each(state, |key, id, Revoked { time_ms, signed }| {
        let credential = CREDENTIALS.get(state, id)?.map(|stored| stored.with_id(id));
        ensure(credential.is_some(), key, "a deleted credential still has a revocation")?;
        if signed.is_empty() {
            return Ok(());
        }

        let named = Revocation::from_bytes(&signed).map(|it| (it.access_key_id, it.time_ms));
        ensure(named == Some((id, time_ms)), key, "a revocation does not match its record")?;
        ensure(credential.is_some_and(|it| it.disabled), key, "an enabled credential has a revocation")
    })?;
    Ok(revocations + REVOKED_UP_TO.each(state, |_, _, _| Ok(()))?)
}

fn check_seeds(
    state: &dyn Read,
    active: SeedId,
    mut payloads: Payloads,
    census: &mut Census,
) -> Result<u64, Fatal> {
    let security = &SECURITY.key(());
    census.seeds = SEEDS.each(state, |key, id, seed| {
        ensure(id != SeedId::NONE, key, "an encryption seed's id is all zeros")?;
        ensure(
            (1..=WRAPPED_SEED_BYTES_MAX).contains(&seed.wrapped.0.len()),
            key,
            "a stored encryption seed is empty or too large",
        )?;
        ensure(SEED_USES.contains(state, id)?, key, "missing usage count for an encryption seed")
    })?;
    ensure(census.seeds <= SEEDS_MAX as u64, security, "the number of encryption seeds exceeds the limit")?;
    match active {
        SeedId::NONE => ensure(census.seeds == 0, security, "no encryption seed is marked as active")?,
        _ => ensure(SEEDS.contains(state, active)?, security, "the active encryption seed is missing")?,
    }
    let counts = SEED_USES.each(state, |key, id, SeedUses(uses)| {
        ensure(uses == payloads.remove(&id).unwrap_or(0), key, "wrong usage count for an encryption seed")?;
        // Unencrypted payloads are counted under `SeedId::NONE`. No such seed is stored, so that
        // count may exist only while there are such payloads.
        let is_needed = if id == SeedId::NONE { uses > 0 } else { SEEDS.contains(state, id)? };
        ensure(is_needed, key, "leftover usage count for an encryption seed that does not exist")
    })?;
    ensure(payloads.is_empty(), security, "stored secrets refer to a missing encryption seed")?;
    Ok(census.seeds + counts)
}
