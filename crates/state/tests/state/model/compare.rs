//! Compares the queries of the real state with the naive reference model, and checks the state's
//! invariants. `replicas.rs` calls `everything` after both have applied the same random commands.

use std::collections::BTreeMap;

use pi_state::memory::MemoryState;
use pi_state::query::{self, AuditHead, CredentialsQuery, ListQuery, PodListQuery, TooOld};
use pi_state::{Header, Response, check};
use pi_types::{SeedId, Selector, TenantId};
use proptest::prelude::*;
use proptest::test_runner::TestCaseResult;

use super::naive::{Model, Tenant};
use crate::support::parse;

/// A page size above the length of every list.
const ALL: usize = 1_000;
/// How many unused reservations of node ids the state keeps.
const RESERVED_MAX: usize = 64;

pub fn everything(state: &MemoryState, model: &Model) -> TestCaseResult {
    let census = check::check(state)?;
    let header = Header::read(state)?;
    prop_assert_eq!(header.revision, model.revision);
    prop_assert_eq!(header.log_time_ms, model.requests.log_time_ms);
    prop_assert_eq!(header.log_format, model.log_format);
    prop_assert_eq!(header.reported_backup_ms, model.reported_backup_ms);

    for (id, tenant) in &model.tenants {
        secrets(state, model, &parse(id), tenant)?;
        pods(state, model, &parse(id), tenant)?;
    }
    history(state, model)?;
    machines(state, model)?;
    totals(state, model, census)?;
    expiries(state, model)?;
    requests(state, model)?;
    credentials(state, model)?;
    seeds(state, model)?;
    nodes(state, model)
}

fn secrets(state: &MemoryState, model: &Model, id: &TenantId, tenant: &Tenant) -> TestCaseResult {
    let selector = Selector::default();
    let query = ListQuery { tenant: id, namespace: None, selector: &selector, after: None, limit: ALL };
    let expected: Vec<_> = tenant.secrets.values().map(|(secret, _)| secret.clone()).collect();
    prop_assert_eq!(query::list(state, &query)?, (expected, false));

    for (secret, sealed) in tenant.secrets.values() {
        let found = query::payload(state, id, &secret.namespace, &secret.name)?;
        let (found, found_sealed) = found.expect("a listed secret has a payload");
        prop_assert_eq!(&found, secret);
        prop_assert_eq!(&found_sealed.sealed, &sealed.sealed);
        prop_assert_eq!(found_sealed.seed_id, sealed.seed_id);
        prop_assert_eq!(found_sealed.plaintext_bytes, sealed.plaintext_bytes);
    }

    let usage = query::usage(state, id)?;
    prop_assert_eq!((usage.used, usage.quota), (tenant.used(), tenant.quota()));

    // The `feed` keeps only the last changes. A watch that needs an evicted one gets `TooOld`.
    for after in [0, tenant.last_evicted, tenant.last_evicted + 1, model.revision / 2, model.revision] {
        let expected = if after < tenant.last_evicted {
            Err(TooOld { oldest: tenant.last_evicted })
        } else {
            Ok(tenant.feed.iter().filter(|change| change.revision > after).cloned().collect())
        };
        prop_assert_eq!(query::changes(state, id, after, ALL)?, expected);
    }
    Ok(())
}

/// Compares the earlier payloads that are kept for rollbacks (*versions*), and the two scans over
/// them. One finds those to encrypt again, because their encryption seed is not the active one. The
/// other finds those to erase: replaced by `cutoff_ms`, or before history was turned off.
fn history(state: &MemoryState, model: &Model) -> TestCaseResult {
    prop_assert_eq!(Header::read(state)?.keeps_history, model.keeps_history);
    let (active, cutoff_ms) = (model.active_seed_or_none(), model.now_ms - 600_000);
    let (mut all, mut to_drop, mut to_reseal) = (0, Vec::new(), 0);
    for (id, tenant) in &model.tenants {
        for (secret, _) in tenant.secrets.values() {
            let found = query::origin(state, &parse(id), &secret.namespace, &secret.name)?;
            prop_assert_eq!(found.map(|(_, origin)| origin), Some(model.origin(id, secret)));
        }

        for kept in &tenant.history.versions {
            let found = query::versions(state, &parse(id), &kept.secret.namespace, &kept.secret.name)?;
            let found = found.iter().find(|it| it.end_revision == kept.end_revision).expect("a kept version");
            prop_assert_eq!((&found.secret, &found.origin), (&kept.secret, &kept.origin));
            prop_assert_eq!((found.end_ms, found.deleted), (kept.end_ms, kept.deleted));
            prop_assert_eq!(found.is_redated, kept.is_redated);
            prop_assert_eq!(&found.payload().sealed, &kept.payload.sealed);
            prop_assert_eq!(found.payload().seed_id, kept.payload.seed_id);

            all += 1;
            to_reseal += usize::from(kept.payload.seed_id != active);
            if kept.end_ms <= cutoff_ms || kept.is_cleared {
                to_drop.push((kept.secret.uid, kept.secret.generation));
            }
        }
    }

    prop_assert_eq!(query::versions_to_drop(state, i64::MAX, None, ALL)?.found.len(), all);
    prop_assert_eq!(query::versions_to_reseal(state, &active, None, ALL)?.found.len(), to_reseal);
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let batch = query::versions_to_drop(state, cutoff_ms, after.as_ref(), 7)?;
        found.extend(batch.found.iter().map(|it| (it.uid, it.generation)));
        after = batch.next;
        if after.is_none() {
            found.sort_unstable();
            to_drop.sort_unstable();
            prop_assert_eq!(found, to_drop);
            return Ok(());
        }
    }
}

fn pods(state: &MemoryState, model: &Model, id: &TenantId, tenant: &Tenant) -> TestCaseResult {
    let pods = &tenant.pods;
    let selector = Selector::default();
    let query = PodListQuery { tenant: id, namespace: None, selector: &selector, after: None, limit: ALL };
    prop_assert_eq!(query::list_pods(state, &query)?, (pods.all().cloned().collect(), false));

    for pod in pods.all() {
        prop_assert_eq!(query::pod_events(state, id, pod)?, pods.events(pod));
        prop_assert_eq!(query::pod_manifest(state, id, pod)?.len(), pod.manifest_bytes as usize);
    }

    for after in [0, pods.last_evicted, model.revision / 2, model.revision] {
        let expected = if after < pods.last_evicted {
            Err(TooOld { oldest: pods.last_evicted })
        } else {
            Ok(pods.feed.iter().filter(|change| change.revision > after).cloned().collect())
        };
        prop_assert_eq!(query::pod_changes(state, id, after, ALL)?, expected);
    }
    Ok(())
}

fn machines(state: &MemoryState, model: &Model) -> TestCaseResult {
    let machines = query::machines(state, None, ALL)?;
    prop_assert_eq!(&machines, &model.machines().collect::<Vec<_>>());

    for machine in &machines {
        let bound = query::pods_of_machine(state, &machine.name, None)?;
        let bound: BTreeMap<_, _> = bound.into_iter().map(|bound| (bound.path, bound.pod)).collect();
        prop_assert_eq!(bound, model.pods_of(&machine.name));
    }

    let unbound = query::unbound_pods(state, None, ALL)?;
    let pods = model.tenants.values().flat_map(|tenant| tenant.pods.all());
    let expected: Vec<_> = pods.filter(|pod| pod.status.node.is_none()).collect();
    prop_assert_eq!(unbound.iter().map(|unbound| &unbound.pod).collect::<Vec<_>>(), expected);
    Ok(())
}

fn totals(state: &MemoryState, model: &Model, census: check::Census) -> TestCaseResult {
    let mut totals = query::Totals::default();
    for tenant in model.tenants.values() {
        let secrets = u64::from(tenant.used());
        let pods = tenant.pods.all().count() as u64;
        totals.tenants += u64::from(secrets + pods > 0);
        totals.secrets += secrets;
        totals.pods += pods;
        totals.full_of_secrets += u64::from(secrets > 0 && secrets >= tenant.quota().into());
        totals.full_of_pods += u64::from(pods > 0 && pods >= tenant.pods_quota().into());
    }

    prop_assert_eq!(census.secrets, totals.secrets);
    prop_assert_eq!(census.pods, totals.pods);
    prop_assert_eq!(census.machines, model.machines.len() as u64);
    prop_assert_eq!(census.requests, model.requests.remembered.len() as u64);
    prop_assert_eq!(query::totals(state)?, totals);
    Ok(())
}

fn expiries(state: &MemoryState, model: &Model) -> TestCaseResult {
    for after in [0, model.revision / 2, model.revision] {
        let expected = model.tenants.iter().filter_map(|(id, tenant)| {
            let revision = tenant.feed.back()?.revision;
            let expiries = tenant.secrets.values().filter_map(|(secret, _)| {
                let expire_time_ms = secret.summary.as_ref()?.expire_time_ms()?;
                Some(query::SecretExpiry { since_ms: model.origin(id, secret).time_ms, expire_time_ms })
            });
            let expiries = expiries.collect();
            (revision > after).then(|| query::TenantExpiries { tenant: parse(id), revision, expiries })
        });
        prop_assert_eq!(query::expiries(state, after)?, expected.collect::<Vec<_>>());
    }
    Ok(())
}

/// `totals` compares the number of requests, so the state has no others.
fn requests(state: &MemoryState, model: &Model) -> TestCaseResult {
    for (key, request) in &model.requests.remembered {
        let stored = query::stored_response(state, key.tenant.as_ref(), &key.principal, &key.id)?;
        prop_assert_eq!(stored, Some(Response { replayed: true, ..request.answer.clone() }));
    }
    Ok(())
}

fn credentials(state: &MemoryState, model: &Model) -> TestCaseResult {
    let query = CredentialsQuery { tenant: None, after: None, limit: ALL };
    let mut expected: Vec<_> = model.credentials.values().cloned().collect();
    prop_assert_eq!(query::credentials(state, &query)?, (expected.clone(), false));

    let acme: TenantId = parse("acme");
    let query = CredentialsQuery { tenant: Some(&acme), ..query };
    expected.retain(|record| record.grant.tenant() == Some(&acme));
    prop_assert_eq!(query::credentials(state, &query)?, (expected, false));
    Ok(())
}

fn seeds(state: &MemoryState, model: &Model) -> TestCaseResult {
    let seeds = query::seeds(state)?;
    prop_assert_eq!(seeds.active, model.active_seed);
    prop_assert_eq!(seeds.unsealed, model.uses(SeedId::NONE));

    let found = seeds.seeds.iter().map(|seed| (seed.id, &seed.wrapped, seed.created_ms, seed.payloads));
    let expected =
        model.seeds.iter().map(|(id, seed)| (*id, &seed.wrapped, seed.created_ms, model.uses(*id)));
    prop_assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
    Ok(())
}

fn nodes(state: &MemoryState, model: &Model) -> TestCaseResult {
    let heads: Vec<AuditHead> = query::audit_heads(state)?;
    prop_assert_eq!(heads.iter().collect::<Vec<_>>(), model.heads.values().collect::<Vec<_>>());

    let ids = query::node_ids(state)?;
    prop_assert_eq!(ids.highest, model.nodes.last().copied().unwrap_or(0));
    prop_assert_eq!(&ids.reserved[..], &model.nodes[model.nodes.len().saturating_sub(RESERVED_MAX)..]);
    Ok(())
}
