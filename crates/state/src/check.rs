//! Checks a state against its invariants. Tests and the simulation call it, but no server does.
//!
//! The state stores some facts twice: a tenant's record, for example, counts the tenant's secrets.
//! The check scans each *table* (the keys of one kind of record), and compares it with such counts
//! and with its indexes. It keeps only counts in memory, not the records.

mod history;
mod pods;
mod security;

use std::collections::BTreeMap;

use pi_types::limits::{FEED_EVENTS_PER_TENANT_MAX, PAYLOAD_BYTES_MAX};
use pi_types::{SeedId, TenantId};

use crate::keys::tenant::{Bounds, Feed, Tenant};
use crate::keys::{
    END, FIRST, FeedTable, HEADER, POD_FEED, PODS, REQUESTS, Range, SECRET_FEED, SECRETS, TENANTS, header,
    secret,
};
use crate::query::verify_digest;
use crate::{Fatal, Header, Read};

/// How many keys of each kind a state has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// Tenants with a record.
    pub tenants: u64,
    /// Secrets, each with one payload.
    pub secrets: u64,
    /// Requests whose answers are stored for retries.
    pub requests: u64,
    /// Changes of secrets that are kept for watches (the feeds).
    pub changes: u64,
    /// Credentials, without deleted ones.
    pub credentials: u64,
    /// Encryption seeds.
    pub seeds: u64,
    /// Heads of audit logs.
    pub audit_heads: u64,
    /// Pods, each with one manifest.
    pub pods: u64,
    /// Changes in the feeds of pods.
    pub pod_changes: u64,
    /// Machines.
    pub machines: u64,
}

/// Checks every invariant of a state and counts its keys. Reads the whole state several times.
///
/// - The checksum (digest) in the state's header matches all other key-value pairs. The header's
///   revision is at least that of every change, and at least `revision_base`, which a restore
///   raises.
/// - Each tenant's record has the right counts, and the right first and last revision of the
///   changes that are kept for its watches.
/// - No answer for retries has a request id below `Header::requests_from`, where eviction starts.
/// - Credentials match their index by tenant and the region's count. None is marked as deleted.
/// - Every count of reserved requests (those beyond a tenant's limit) belongs to a credential.
/// - Each seed's count equals the number of its payloads. The active seed and every payload's seed
///   exist.
/// - Each pod has a manifest with its uid, and is in either the bound or the unbound index.
///   Machines count their pods correctly. No manifest, event or index entry is orphaned.
/// - Earlier payloads match their index and their counts, and a name has at most 3.
/// - No node id is reserved twice.
/// - Every key belongs to a known table.
pub fn check(state: &dyn Read) -> Result<Census, Fatal> {
    let header = Header::read(state)?;
    ensure(verify_digest(state)? == header.digest, header::KEY, "the stored digest does not match the data")?;
    ensure(
        header.revision >= header.revision_base,
        header::KEY,
        "invalid database revision: it is lower than the initial revision",
    )?;

    let mut requests_by_tenant = BTreeMap::new();
    let requests = REQUESTS.each(state, |key, (id, tenant, _), _| {
        *requests_by_tenant.entry(tenant).or_default() += 1;
        ensure(
            *id.as_bytes() >= header.requests_from,
            key,
            "an expired response was not deleted from the response cache",
        )
    })?;

    // Count the records of each table, and compare them with the tenants' own counts.
    let mut census = check_tenants(state, &requests_by_tenant)?;
    let mut payloads_by_seed = check_secrets(state, &header)?;
    let secrets = payloads_by_seed.values().sum();
    let changes = SECRET_FEED.each(state, |key, (_, revision), change| {
        ensure(
            revision <= header.revision,
            key,
            "invalid watch event for a secret: its revision is in the future",
        )?;
        ensure(
            change.meta.revision <= revision,
            key,
            "inconsistent revisions in a stored watch event for a secret",
        )
    })?;
    let pods = pods::check_pods(state, &header)?;
    let pod_changes = POD_FEED.each(state, |key, (_, revision), change| {
        ensure(
            revision <= header.revision,
            key,
            "invalid watch event for a pod: its revision is in the future",
        )?;
        ensure(
            change.meta.revision <= revision,
            key,
            "inconsistent revisions in a stored watch event for a pod",
        )
    })?;
    // `census` has the sums of the tenants' counts, and `found` what the tables really hold.
    let found = Census { secrets, requests, changes, pods, pod_changes, ..census };
    ensure(
        found == census,
        header::KEY,
        "the tenants' record counts do not match the contents of the database",
    )?;

    // A key that none of the checks has counted belongs to no table.
    let mut known = census.tenants + secrets + requests + changes + pods + pod_changes;
    known += u64::from(HEADER.contains(state, ())?);
    known += history::check(state, &header, &mut payloads_by_seed)?;
    known += security::check(state, payloads_by_seed, &mut census)?;
    known += pods::check_dependents(state, &mut census)?;
    let all = count(state, &Range { from: FIRST.to_vec(), to: END.to_vec() })?;
    ensure(all == known, header::KEY, "the database contains keys of an unknown type")?;
    Ok(census)
}

/// Returns the sums of the counts in the tenants' records.
fn check_tenants(state: &dyn Read, requests: &BTreeMap<Option<TenantId>, u64>) -> Result<Census, Fatal> {
    let mut sum = Census::default();
    sum.tenants = TENANTS.each(state, |key, tenant, record| {
        ensure(record != Tenant::default(), key, "an empty tenant record was not deleted from the database")?;
        let (secrets, pods) = match &tenant {
            Some(id) => (count(state, &SECRETS.under(id, None))?, count(state, &PODS.under(id, None))?),
            // The record without a tenant counts only the requests of region-wide commands.
            None => (0, 0),
        };
        ensure(
            secrets == u64::from(record.secrets),
            key,
            "a tenant's secret count does not match its stored secrets",
        )?;
        ensure(pods == u64::from(record.pods), key, "a tenant's pod count does not match its stored pods")?;
        let requests = requests.get(&tenant).copied().unwrap_or(0);
        ensure(requests == u64::from(record.requests), key, "wrong count of cached responses for a tenant")?;
        sum.secrets += secrets;
        sum.requests += requests;
        sum.pods += pods;
        sum.changes += check_bounds(state, SECRET_FEED, tenant.as_ref(), record.bounds(Feed::Secrets))?;
        sum.pod_changes += check_bounds(state, POD_FEED, tenant.as_ref(), record.bounds(Feed::Pods))?;
        Ok(())
    })?;
    Ok(sum)
}

/// Compares the changes that are stored for a tenant's watches (a *feed*) with the count and the
/// revisions in the tenant's record (its `Bounds`). Returns the number of changes.
fn check_bounds<T: Clone>(
    state: &dyn Read,
    feed: FeedTable<'_, T>,
    tenant: Option<&TenantId>,
    Bounds { events, first, last, compacted }: Bounds,
) -> Result<u64, Fatal> {
    let revisions = match tenant {
        Some(id) => feed.under(id).take(state, usize::MAX, |key, _| Ok(Some(feed.decode_key(key)?.1)))?,
        None => Vec::new(),
    };
    let key = &TENANTS.key(tenant);
    ensure(revisions.len() as u64 == events, key, "wrong count of stored watch events for a tenant")?;
    ensure(events <= FEED_EVENTS_PER_TENANT_MAX, key, "too many watch events are stored for a tenant")?;
    ensure(
        revisions.first().copied().unwrap_or(0) == first,
        key,
        "wrong revision recorded for a tenant's oldest watch event",
    )?;
    ensure(
        revisions.last().copied().unwrap_or(0) == last,
        key,
        "wrong revision recorded for a tenant's newest watch event",
    )?;
    // `compacted` is the revision of the last evicted change, and the oldest is evicted first.
    ensure(compacted <= first, key, "compaction did not delete an old watch event")?;
    Ok(events)
}

/// Returns the number of payloads for each seed.
fn check_secrets(state: &dyn Read, header: &Header) -> Result<BTreeMap<SeedId, u64>, Fatal> {
    let mut payloads_by_seed = BTreeMap::new();
    SECRETS.all().each(state, |key, value| {
        let (_, namespace, name) = SECRETS.decode_key(key)?;
        let (meta, payload) = secret::decode(key, value)?;
        *payloads_by_seed.entry(payload.seed_id).or_default() += 1;
        ensure(
            meta.namespace == namespace && meta.name == name,
            key,
            "a secret's name or namespace does not match its database key",
        )?;
        ensure(
            meta.revision <= header.revision,
            key,
            "a secret's revision is higher than the current database revision",
        )?;
        ensure(meta.generation >= 1, key, "a secret has an invalid generation number: 0")?;
        ensure(
            meta.create_time_ms <= meta.update_time_ms,
            key,
            "a secret's update time is earlier than its creation time",
        )?;
        let size = meta.payload_bytes as usize;
        ensure(
            (1..=PAYLOAD_BYTES_MAX).contains(&size),
            key,
            "a secret's payload is empty or exceeds the size limit",
        )
    })?;
    Ok(payloads_by_seed)
}

fn count(state: &dyn Read, range: &Range) -> Result<u64, Fatal> {
    range.each(state, |_, _| Ok(()))
}

fn ensure(holds: bool, key: &[u8], why: &'static str) -> Result<(), Fatal> {
    if holds { Ok(()) } else { Err(Fatal::corrupt(key, why)) }
}
