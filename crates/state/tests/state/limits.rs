//! Tests that the state machine accepts exactly each limit of size and count, and not one more.

use pi_state::memory::MemoryState;
use pi_state::{CommandKind, Header, NewKubelet, NewPod, Read as _, Reject, check, query};
use pi_types::Labels;
use pi_types::limits::*;

use crate::region::{Region, create, create_with, delete, pod, put_credential, user};
use crate::support::{EPOCH_MS, parse, payload, seed_id, uid};

fn register(pods_max: usize, place_bytes: usize) -> CommandKind {
    let place = "x".repeat(place_bytes);
    let kubelet = Some(NewKubelet { instance: uid(1), place, version: String::new(), instead_of: None });
    let (node_name, labels) = (parse("m1"), Labels::default());
    CommandKind::RegisterMachine { node_name, labels, pods_max: pods_max as u32, kubelet }
}

#[test]
fn a_value_of_exactly_its_limit_is_accepted_and_one_more_is_invalid() {
    type OfSize = fn(usize) -> CommandKind;
    let limits: [(&str, usize, OfSize); 7] = [
        ("secrets_max", SECRETS_QUOTA_MAX as usize, |quota| CommandKind::SetQuota {
            secrets_max: Some(quota as u32),
            pods_max: None,
        }),
        ("pods_max", PODS_QUOTA_MAX as usize, |quota| CommandKind::SetQuota {
            secrets_max: None,
            pods_max: Some(quota as u32),
        }),
        ("payload", SEAL_OVERHEAD_BYTES_MAX, |overhead| {
            create_with(1, payload(uid(1), 1, 10, 10 + overhead))
        }),
        ("spec.imagePullSecrets", POD_PULL_SECRETS_MAX, |count| {
            CommandKind::CreatePod(Box::new(NewPod { pull_secrets: vec![parse("s1"); count], ..*pod(1) }))
        }),
        ("spec.containers", POD_CONTAINERS_MAX, |count| {
            CommandKind::CreatePod(Box::new(NewPod { containers: count as u32, ..*pod(1) }))
        }),
        ("pods_max", MACHINE_PODS_MAX as usize, |pods| register(pods, 0)),
        ("place", KUBELET_INFO_BYTES_MAX, |bytes| register(1, bytes)),
    ];

    for (expected, limit, of_size) in limits {
        let mut region = Region::new();
        region.add_machine();
        for excess in [1, 2] {
            let refusal = region.refusal("acme", of_size(limit + excess));
            assert!(
                matches!(&refusal, Some(Reject::Invalid { field, .. }) if field == expected),
                "{refusal:?}"
            );
        }
        assert_eq!(region.refusal("acme", of_size(limit)), None, "{expected}");
        check::check(&region.state).unwrap();
    }
}

#[test]
fn a_further_reservation_cancels_the_oldest() {
    let mut region = Region::new();
    let limit = NODE_IDS_RESERVED_MAX as u64;
    (0..=limit).for_each(|_| region.run("acme", CommandKind::ReserveNode { above: 0 }));
    assert_eq!(query::node_ids(&region.state).unwrap().reserved, Vec::from_iter(2..=limit + 1));
    check::check(&region.state).unwrap();
}

#[test]
fn the_last_node_id_is_the_largest_integer_of_toml() {
    let mut region = Region::new();
    let reserve = CommandKind::ReserveNode { above: i64::MAX as u64 - 1 };
    assert_eq!(region.refusal("acme", reserve.clone()), None);
    assert!(matches!(region.refusal("acme", reserve), Some(Reject::Invalid { .. })));
}

#[test]
fn a_region_with_the_most_audit_heads_only_advances_those() {
    let head = |node_id, sequence| CommandKind::AuditHead { node_id, sequence, hash: [1; 32] };
    let limit = AUDIT_HEADS_MAX as u32;
    let mut region = Region::new();
    (1..=limit).for_each(|node_id| region.run("acme", head(node_id.into(), 1)));

    assert_eq!(region.refusal("acme", head(9_999, 1)), Some(Reject::AuditHeadsFull { limit }));
    assert_eq!(region.refusal("acme", head(1, 2)), None);
    check::check(&region.state).unwrap();
}

#[test]
fn a_tenant_keeps_four_earlier_payloads_for_each_secret_of_its_quota() {
    let mut region = Region::new();
    region.run("acme", CommandKind::SetQuota { secrets_max: Some(1), pods_max: None });
    let deletions = [1, 2, 3, 4, 5].map(|number| {
        region.run("acme", create(number));
        region.run("acme", delete(number));
        Header::read(&region.state).unwrap().revision
    });

    // The namespace's record in `VERSION_SHARES`: 4 payloads remain, the search for the oldest
    // starts after the first deletion, whose payload was evicted, and the fifth added the newest.
    let record = region.state.get(b"\x25acme\0default\0").unwrap().unwrap();
    assert_eq!(minicbor::decode::<(u32, u64, u64)>(&record).unwrap(), (4, deletions[0] + 1, deletions[4]));
}

#[test]
fn a_region_takes_its_last_credential_and_no_further_one() {
    // The region's record has the number of credentials, and the active seed.
    let almost_full = minicbor::to_vec((CREDENTIALS_MAX - 1, seed_id(0))).unwrap();
    let mut region = Region::new();
    region.state.absorb([(b"\x0e".to_vec(), Some(almost_full))].into());

    let refusals = [1, 2].map(|number| region.refusal("acme", put_credential(number, user("acme", "read"))));
    assert_eq!(refusals, [None, Some(Reject::CredentialsFull { limit: CREDENTIALS_MAX })]);
}

#[test]
fn raising_the_format_resets_the_log_time_only_if_it_is_more_than_a_minute_ahead() {
    for (ahead_ms, kept_ms) in [(60_000, 60_000), (60_001, 0)] {
        let mut region = Region::new();
        // An empty state has log format 0, in which the region's time never moves back.
        (region.state, region.now_ms) = (MemoryState::new(), EPOCH_MS + ahead_ms);
        region.run("acme", create(1));

        region.now_ms = EPOCH_MS;
        region.run("acme", CommandKind::RaiseFormat { format: pi_state::CLOCKS_MAY_GO_BACK });
        assert_eq!(Header::read(&region.state).unwrap().log_time_ms, EPOCH_MS + kept_ms);
    }
}
