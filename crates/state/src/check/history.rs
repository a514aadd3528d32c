//! Checks earlier payloads (*versions*) against their index and the counts that refer to them.
//!
//! A secret's payload becomes a version when an update or a delete replaces it. It was stored at
//! the revision `origin.revision`, and replaced at `end_revision`. Three tables must agree:
//! - `VERSIONS` has the versions of each secret's name, oldest first.
//! - `VERSIONS_BY_AGE` is the index. It has one key per version: tenant, namespace, `end_revision`.
//! - `VERSION_SHARES` has a record for each namespace with versions, its *share*. It holds their
//!   number (`versions`), and a lower (`from`) and an upper bound (`last`) of their `end_revision`.

use std::collections::BTreeMap;

use pi_types::SeedId;
use pi_types::limits::VERSIONS_PER_NAME_MAX;

use super::{count, ensure};
use crate::keys::records::IndexedVersion;
use crate::keys::{TENANTS, VERSION_SHARES, VERSIONS, VERSIONS_BY_AGE, header};
use crate::{Fatal, Header, PAYLOAD_HISTORY, Read};

/// Checks the three tables of versions, and adds each version to the count of its encryption seed
/// in `payloads_by_seed`. Returns the number of keys in those tables, so that the caller can detect
/// keys that belong to no table.
pub(super) fn check(
    state: &dyn Read,
    header: &Header,
    payloads_by_seed: &mut BTreeMap<SeedId, u64>,
) -> Result<u64, Fatal> {
    let mut found = 0;
    let names = VERSIONS.each(state, |key, (tenant, namespace, name), versions| {
        let is_bounded = (1..=VERSIONS_PER_NAME_MAX).contains(&versions.len());
        ensure(is_bounded, key, "a secret's version history is empty or too long")?;
        // Each payload must have been replaced no later than the next one was stored.
        let is_sorted = versions.is_sorted_by(|a, b| a.end_revision <= b.origin.revision);
        ensure(is_sorted, key, "a secret's earlier payloads are stored out of order")?;

        let share = VERSION_SHARES.get(state, (&tenant, &namespace))?;
        let share = share
            .ok_or_else(|| Fatal::corrupt(key, "missing count of old secret versions for a namespace"))?;
        for version in &versions {
            found += 1;
            *payloads_by_seed.entry(version.seed_id).or_default() += 1;
            let is_here = version.secret.namespace == namespace && version.secret.name == name;
            ensure(is_here, key, "an old version of a secret is stored under the wrong name or namespace")?;
            // Eviction searches the index from `share.from` on, so it would miss an older version.
            // No version can have been replaced after the region's current revision.
            let is_in_range = (share.from..=share.last.min(header.revision)).contains(&version.end_revision);
            ensure(is_in_range, key, "an old version of a secret has an out-of-range revision")?;
            let indexed = VERSIONS_BY_AGE.get(state, (&tenant, &namespace, version.end_revision))?;
            ensure(
                indexed == Some(IndexedVersion::of(version)),
                key,
                "missing database index entry for an old version of a secret",
            )?;
        }
        Ok(())
    })?;

    // Each namespace's count must match the index. A namespace without versions has no share.
    let shares = VERSION_SHARES.each(state, |key, (tenant, namespace), share| {
        let indexed = count(state, &VERSIONS_BY_AGE.under(&tenant, Some(&namespace)))?;
        let is_right = indexed > 0 && indexed == u64::from(share.versions);
        ensure(is_right, key, "wrong count of old secret versions for a namespace")
    })?;

    // Each tenant's count must match the index too. The record without a tenant (`None`) belongs to
    // the region itself, which has no versions.
    let mut counted = 0;
    TENANTS.each(state, |key, tenant, record| {
        let indexed = tenant.map_or(Ok(0), |tenant| count(state, &VERSIONS_BY_AGE.under(&tenant, None)))?;
        counted += indexed;
        ensure(indexed == u64::from(record.versions), key, "wrong count of old secret versions for a tenant")
    })?;
    ensure(
        counted == found,
        header::KEY,
        "the database index of old secret versions has the wrong number of entries",
    )?;
    // Below this log format (the region's feature level), history cannot have been turned on.
    let is_allowed = header.log_format >= PAYLOAD_HISTORY || (found == 0 && !header.keeps_history);
    ensure(
        is_allowed,
        header::KEY,
        "secret version history is in use, but the region's Raft log format is too old to support it",
    )?;
    // The index has one key for each version that was found.
    Ok(names + shares + found)
}
