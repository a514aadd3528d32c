//! Tests of the queries that the randomized test in `model.rs` does not cover.

use pi_state::query::{self, Holding, InventoryBuilder, NodePods, Totals, Usage, VersionCount};
use pi_state::{CommandKind, DigestCheck, Header, Outcome, Reject, SealedPayload, WrappedSeed, dry_run};
use pi_types::authorize::Pods as _;
use pi_types::docker_config::Summary;
use pi_types::limits::VERSION_AGE_MS_MAX;
use pi_types::{Namespace, SecretName};

use crate::region::{Region, bind, create, create_with, delete, pod, put_credential, update, user};
use crate::support::{EPOCH_MS, parse, payload, seed_id, uid};

fn quotas(secrets_max: Option<u32>, pods_max: Option<u32>) -> CommandKind {
    CommandKind::SetQuota { secrets_max, pods_max }
}

/// Each of the tenants `a` to `f` exists for one reason. The tenant `gone` has deleted its secret.
fn region_with_tenants() -> Region {
    let mut region = Region::new();
    for (tenant, kind) in [
        ("a", put_credential(1, user("a", "read"))),
        ("a", put_credential(2, user("a", "read"))),
        ("b", create(1)),
        ("c", CommandKind::CreatePod(pod(1))),
        ("d", quotas(Some(3), None)),
        ("e", quotas(None, Some(4))),
        ("f", put_credential(3, user("f", "read"))),
        ("gone", create(1)),
        ("gone", delete(1)),
    ] {
        region.run(tenant, kind);
    }
    region
}

#[test]
fn a_tenant_is_listed_while_it_has_a_credential_a_secret_a_pod_or_a_quota() {
    let (all, more) = query::tenants(&region_with_tenants().state, None, 100).unwrap();
    let usage = |Usage { used, quota }| format!("{used}/{quota}");
    let rows = all
        .iter()
        .map(|it| format!("{} {} {} {}", it.name, usage(it.secrets), usage(it.pods), it.credentials));
    let expected =
        ["a 0/8 0/20 2", "b 1/8 0/20 0", "c 0/8 1/20 0", "d 0/3 0/20 0", "e 0/8 0/4 0", "f 0/8 0/20 1"];
    assert_eq!(rows.collect::<Vec<_>>(), expected);
    assert!(!more);
}

#[test]
fn tenants_are_listed_in_pages() {
    let region = region_with_tenants();
    for (after, limit, names, more) in [
        (None, 1, "a", true),
        (Some("a"), 2, "bc", true),
        (Some("c"), 3, "def", false),
        (Some("f"), 1, "", false),
    ] {
        let (page, has_more) = query::tenants(&region.state, after.map(parse).as_ref(), limit).unwrap();
        let found: String = page.iter().map(|tenant| tenant.name.as_str()).collect();
        assert_eq!((found.as_str(), has_more), (names, more), "after {after:?}");
    }
}

#[test]
fn a_tenant_is_full_only_if_it_has_something_and_has_reached_its_quota() {
    let mut region = Region::new();
    for (tenant, quota) in [("below", 2), ("full", 1), ("over", 0)] {
        region.run(tenant, create(1));
        region.run(tenant, CommandKind::CreatePod(pod(1)));
        region.run(tenant, quotas(Some(quota), Some(quota)));
    }
    region.run("empty", quotas(Some(0), Some(0)));
    region.run("pods", CommandKind::CreatePod(pod(1)));

    let expected = Totals { tenants: 4, secrets: 3, pods: 4, full_of_secrets: 2, full_of_pods: 2 };
    assert_eq!(query::totals(&region.state).unwrap(), expected);
}

#[test]
fn an_inventory_has_the_tenants_with_payloads_the_credentials_and_the_seeds() {
    let mut region = region_with_tenants();
    let (wrapped, expect_active) = (WrappedSeed(vec![7]), seed_id(0));
    region.run("a", CommandKind::PutSeed { seed_id: seed_id(1), wrapped, expect_active });

    let mut builder = InventoryBuilder::default();
    region.state.pairs().for_each(|(key, value)| builder.add(key, value));
    let inventory = builder.finish().unwrap();

    let holding = |tenant, secrets, versions| Holding { tenant: parse(tenant), secrets, versions };
    assert_eq!(inventory.holdings, [holding("b", 1, 0), holding("gone", 0, 1)]);
    assert_eq!((inventory.keeps_history, inventory.credentials.len()), (true, 3));
    assert_eq!((inventory.seeds.active, inventory.seeds.unsealed), (Some(seed_id(1)), 2));
}

#[test]
fn a_stream_of_pairs_shows_its_header_after_the_first() {
    let state = region_with_tenants().state;
    let (key, value) = state.pairs().next().unwrap();
    let mut check = DigestCheck::default();
    check.add(key, value).unwrap();
    assert_eq!(check.header(), &Header::read(&state).unwrap());
}

/// The payloads, secrets, deleted secrets and tenants that a rollback can use at this time.
fn count_versions(region: &Region, now_ms: i64) -> [u64; 4] {
    let mut count = VersionCount::default();
    let batches = (1..10).find(|_| !count.add_batch(&region.state, now_ms, 2).unwrap());
    assert_eq!(batches, Some(2), "four names, two at a time");
    [count.payloads, count.secrets, count.deleted_secrets, count.tenants]
}

#[test]
fn earlier_payloads_are_counted_until_they_expire_or_history_is_turned_off() {
    let mut region = Region::new();
    for kind in [create(1), update(1, 2), update(1, 3), create(2), delete(2), create(3), update(3, 2)] {
        region.run("acme", kind);
    }
    region.now_ms += 1;
    region.run("zeta", create(1));
    region.run("zeta", update(1, 2));

    let expiry_ms = EPOCH_MS + VERSION_AGE_MS_MAX;
    assert_eq!(count_versions(&region, expiry_ms - 1), [5, 4, 1, 2]);
    assert_eq!(count_versions(&region, expiry_ms), [1, 1, 0, 1]);

    region.run("acme", CommandKind::SetHistory { enabled: false });
    assert_eq!(count_versions(&region, EPOCH_MS), [0; 4]);
}

#[test]
fn only_secrets_without_a_summary_are_found_to_get_one() {
    let mut region = Region::new();
    let summary = Some(Summary::default());
    region.run("acme", create_with(1, SealedPayload { summary, ..payload(uid(1), 1, 10, 38) }));
    region.run("acme", create(2));

    let batch = query::payloads_without_summary(&region.state, None, 10).unwrap();
    assert_eq!(batch.found.iter().map(|(place, _)| place.name.as_str()).collect::<Vec<_>>(), ["s2"]);
}

#[test]
fn the_end_of_a_feed_moves_only_with_the_tenants_own_secrets() {
    let mut region = Region::new();
    let end = |region: &Region| query::feed_end(&region.state, &parse("acme")).unwrap();
    let empty = end(&region);
    assert_eq!(empty.revision(), 0);

    region.run("acme", create(1));
    let revision = Header::read(&region.state).unwrap().revision;
    region.run("acme", CommandKind::CreatePod(pod(1)));
    region.run("zeta", create(1));
    assert!(end(&region).is_next_after(empty));
    assert_eq!(end(&region).revision(), revision);
}

#[test]
fn a_dry_run_gives_the_outcome_and_leaves_the_request_unanswered() {
    let mut region = Region::new();
    region.run("acme", create(1));
    let taken = region.command("acme", create(1));
    assert_eq!(dry_run(&region.state, &taken).unwrap(), Outcome::Rejected(Reject::AlreadyExists));

    let free = region.command("acme", create(2));
    assert!(matches!(dry_run(&region.state, &free).unwrap(), Outcome::Created { used: 2, .. }));
    assert!(!query::is_answered(&region.state, &free).unwrap());
    region.apply(&free);
    assert!(query::is_answered(&region.state, &free).unwrap());
}

#[test]
fn a_kubelets_lookup_finds_only_bound_pods_and_reports_a_corrupt_one() {
    let mut region = Region::new();
    region.add_machine();
    for kind in [CommandKind::CreatePod(pod(1)), CommandKind::CreatePod(pod(2)), bind(1)] {
        region.run("acme", kind);
    }
    let is_bound = |pods: &NodePods<'_>, number| pods.bound_to(&parse("m1"), &parse("acme"), uid(number));

    let pods = NodePods::new(&region.state);
    assert!(is_bound(&pods, 1) && !is_bound(&pods, 2));
    assert!(pods.finish().is_ok());

    // Delete the record of the pod `p1`, but leave it in its machine's index.
    region.state.absorb([(b"\x0facme\0default\0p1\0".to_vec(), None)].into());
    let pods = NodePods::new(&region.state);
    assert!(!is_bound(&pods, 1));
    assert!(pods.finish().is_err());
}

#[test]
fn the_manifest_of_a_recreated_pod_is_not_returned_for_the_old_one() {
    let mut region = Region::new();
    let (tenant, new) = (parse("acme"), pod(1));
    region.run("acme", CommandKind::CreatePod(new.clone()));
    let stored = query::pod(&region.state, &tenant, &new.namespace, &new.name).unwrap().unwrap();

    assert_eq!(query::pod_manifest(&region.state, &tenant, &stored).unwrap(), "{}");
    assert!(
        query::pod_manifest(&region.state, &tenant, &pi_state::PodMeta { uid: uid(9), ..stored }).is_err()
    );
}

#[test]
fn a_purge_of_a_deleted_secret_erases_its_versions_unless_it_has_a_precondition() {
    let mut region = Region::new();
    region.run("acme", create(1));
    region.run("acme", delete(1));
    let (namespace, name) = (Namespace::default(), parse::<SecretName>("s1"));
    let kept = |region: &Region| query::versions(&region.state, &parse("acme"), &namespace, &name).unwrap();

    for (expect_uid, refusal, versions) in [(Some(uid(1)), Some(Reject::NotFound), 1), (None, None, 0)] {
        let purge = CommandKind::DeleteSecret {
            namespace: namespace.clone(),
            name: name.clone(),
            expect_uid,
            expect_revision: None,
            purge: true,
        };
        assert_eq!((region.refusal("acme", purge), kept(&region).len()), (refusal, versions));
    }
}
