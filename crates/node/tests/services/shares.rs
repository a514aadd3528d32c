//! One caller fills each shared table of a running node. Another tenant, and another namespace of
//! the same tenant, must still be served.
//!
//! The tables that are too large to fill through the API are filled by the tests of
//! `core/readers.rs` and of `pi-state`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use pi_node::config::Limits;
use pi_proto::admin::v1::Role;
use pi_proto::pods::v1 as pods;
use pi_proto::secrets::v1::{AccessRequest, CreateRequest, ListRequest};
use pi_raft::store::Store as _;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tonic::Code;

use crate::harness::*;

const MEMBER: &[Role] = &[Role::Writer, Role::MetadataReader];

/// Credentials of tenant acme for the namespaces dev and prod. They have the same name.
async fn dev_and_prod(node: &Harness) -> (Holder, Holder) {
    (stored(node, MEMBER, limited(&["dev"])).await, stored(node, MEMBER, limited(&["prod"])).await)
}

/// Stops the node, which writes all records and counts, and returns them.
async fn final_records(node: Harness) -> Vec<Value> {
    records(&node.restart().await)
}

/// How many of a principal's refusals with this outcome have a record, and how many are counted.
fn recorded_and_counted(records: &[Value], principal: &str, outcome: &str) -> (u64, u64) {
    let own = || records.iter().filter(|it| it["principal"] == principal);
    let recorded = own().filter(|it| it["outcome"] == outcome).count() as u64;
    (recorded, own().filter_map(|it| it["detail"]["outcomes"][outcome].as_u64()).sum())
}

#[tokio::test]
async fn a_caller_with_all_watches_loses_one_to_each_newcomer() {
    let node = Harness::start_with(Limits { watches_max: 64, ..Limits::default() }).await;
    let (dev, prod) = dev_and_prod(&node).await;

    let mut flood = Vec::new();
    for _ in 0..64 {
        flood.push(node.secrets().watch(dev.sign(watch_request())).await.unwrap().into_inner());
    }
    assert_eq!(refusal(node.secrets().watch(dev.sign(watch_request())).await).code, Code::ResourceExhausted);

    let _of_prod = node.secrets().watch(prod.sign(watch_request())).await.unwrap();
    assert_eq!(final_status(&mut flood[0]).await.code(), Code::ResourceExhausted);
    let _of_zeta = node.secrets().watch(tenant("zeta", watch_request())).await.unwrap();
    assert_eq!(final_status(&mut flood[1]).await.code(), Code::Unavailable);
    assert_eq!(refusal(node.secrets().watch(dev.sign(watch_request())).await).code, Code::Unavailable);
}

/// A leader without a majority, so that changes stay open, and credentials for dev and prod.
async fn stalled_leader(requests_max: usize) -> (Harness, Holder, Holder) {
    let mut nodes = three_configured(|config| {
        config.limits.requests_max = requests_max;
        config.limits.deadline_default_ms = 60_000;
        // The leader accepts changes for this long after it has lost its majority.
        (config.raft.election_min_ms, config.raft.election_max_ms) = (30_000, 60_000);
    })
    .await;
    let leader = take_leader(&mut nodes).await;
    leader.create("first").await.unwrap();
    let (dev, prod) = dev_and_prod(&leader).await;

    stop_all(nodes).await;
    (leader, dev, prod)
}

#[tokio::test]
async fn a_caller_whose_requests_fill_the_node_does_not_block_other_callers() {
    const REQUESTS_MAX: usize = 30;
    let (leader, dev, prod) = stalled_leader(REQUESTS_MAX).await;

    // dev sends creates until one is refused.
    let create = |number: usize| {
        let request = CreateRequest { namespace: "dev".into(), ..create_request(&format!("s{number}")) };
        let (mut secrets, request) = (leader.secrets(), dev.sign(request));
        async move { secrets.create(request).await }
    };
    let mut flood: FuturesUnordered<_> = (0..=REQUESTS_MAX).map(create).collect();
    let refused = refusal(flood.next().await.unwrap());
    assert_eq!((refused.reason.as_deref(), refused.not_proposed), (Some("OVERLOADED"), true));

    leader.secrets().list(prod.sign(stale_list_request())).await.unwrap();
    leader.secrets().list(tenant("zeta", stale_list_request())).await.unwrap();
}

#[tokio::test]
async fn requests_that_wait_for_a_majority_do_not_hold_up_the_others_of_their_caller() {
    const BURST: u64 = 300;
    let (leader, dev, _) = stalled_leader(Limits::default().requests_max).await;
    let last_index = || leader.store.log_bounds().unwrap().last.unwrap().index;
    let before = last_index();

    let create = |number| {
        let request = CreateRequest { namespace: "dev".into(), ..create_request(&format!("s{number}")) };
        let (mut secrets, request) = (leader.secrets(), dev.sign(request));
        async move { secrets.create(request).await }
    };
    let _burst: JoinSet<_> = (0..BURST).map(create).collect();
    let appended = || async { last_index() - before };
    wait_for("append the whole burst", appended, |appended| *appended >= BURST).await;
}

/// A refusal waits for the majority to confirm the credential.
#[tokio::test]
async fn refusals_that_fill_the_node_do_not_block_other_callers() {
    const REQUESTS_MAX: usize = 30;
    let (leader, dev, prod) = stalled_leader(REQUESTS_MAX).await;
    let stranger = Holder::new();

    for sender in [&dev, &stranger] {
        let list = |_| {
            let request = sender.sign(ListRequest { namespace: "prod".into(), ..list_request() });
            let mut secrets = leader.secrets();
            async move { secrets.list(request).await }
        };
        // Earlier gates can refuse a part of a burst, so later bursts take the remaining places.
        let mut flood = FuturesUnordered::new();
        for _ in 0..3 {
            flood.extend((0..=REQUESTS_MAX).map(list));
            while flood.len() > REQUESTS_MAX {
                assert_eq!(reason(flood.next().await.unwrap()), "OVERLOADED");
            }
        }

        leader.secrets().list(prod.sign(stale_list_request())).await.unwrap();
        leader.secrets().list(tenant("zeta", stale_list_request())).await.unwrap();
    }

    let (_, counted) = recorded_and_counted(&final_records(leader).await, "system", "OVERLOADED");
    assert!(counted > 0, "the stranger's requests left no trace");
}

#[tokio::test]
async fn a_caller_with_many_large_changes_leaves_space_for_those_of_others() {
    let (leader, dev, prod) = stalled_leader(Limits::default().requests_max).await;
    let large = |kind: &str, namespace: &str| {
        let spec = json!({"containers": [{"name": "c", "image": "a", "args": ["x".repeat(9_000)]}]});
        let manifest = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "p"}, "spec": spec});
        let (namespace, manifest) = (namespace.into(), manifest.to_string());
        pods::CreateRequest { region: REGION.into(), namespace, manifest, ..Default::default() }
    };
    let create = |request| {
        let mut pods = leader.pods();
        async move { pods.create(request).await }
    };
    let _flood: JoinSet<_> = (0..64).map(|_| create(dev.sign(large("Pod", "dev")))).collect();

    // An invalid manifest needs no majority, so its refusal shows that it got a turn.
    let probe = || async {
        let mut probe = dev.sign(large("Invalid", "dev"));
        probe.set_timeout(Duration::from_secs(1));
        refusal(create(probe).await).reason
    };
    wait_for("refuse a large change of dev", probe, |reason| reason.as_deref() == Some("OVERLOADED")).await;
    for probe in [prod.sign(large("Invalid", "prod")), tenant("zeta", large("Invalid", "dev"))] {
        assert_eq!(refusal(create(probe).await).code, Code::InvalidArgument);
    }
}

#[tokio::test]
async fn a_flood_of_denials_is_counted_under_its_name_and_hides_no_other_denial() {
    let node = Harness::start_configured(|config| config.audit.denials_per_second_max = 8).await;
    let (dev, prod) = dev_and_prod(&node).await;

    for _ in 0..200 {
        node.secrets().access(dev.sign(access_request("flood"))).await.unwrap_err();
    }
    let (id_of_prod, id_of_zeta) = (new_id(), new_id());
    node.secrets().access(with_id(&id_of_prod, prod.sign(access_request("db")))).await.unwrap_err();
    let invalid = with_id(&id_of_zeta, tenant("zeta", access_request("Not a name")));
    node.secrets().access(invalid).await.unwrap_err();

    let records = final_records(node).await;
    for id in [id_of_prod, id_of_zeta] {
        assert!(records.iter().any(|it| it["request_id"] == id), "{records:?}");
    }
    let (recorded, counted) = recorded_and_counted(&records, "tenant:acme/ci", "PERMISSION_DENIED");
    assert_eq!(recorded + counted, 201);
}

#[tokio::test]
async fn invalid_and_rate_limited_requests_are_audited_under_their_callers_name() {
    let limits =
        Limits { requests_per_credential_per_s: 1, requests_per_credential_burst: 3, ..Limits::default() };
    let node = Harness::start_with(limits).await;
    let user = stored(&node, &[Role::Admin], None).await;

    let too_large = CreateRequest { payload: payload_of(5_000), ..create_request("db") };
    let of_zeta = AccessRequest { tenant: "zeta".into(), ..access_request("db") };
    node.secrets().create(user.sign(too_large)).await.unwrap_err();
    node.secrets().access(user.sign(of_zeta)).await.unwrap_err();
    node.secrets().list(with_id("not an id", user.sign(list_request()))).await.unwrap_err();
    while node.secrets().list(user.sign(list_request())).await.is_ok() {}

    let records = final_records(node).await;
    let outcomes = ["PAYLOAD_TOO_LARGE", "INVALID_ARGUMENT", "RATE_LIMITED"];
    let found = outcomes.map(|outcome| recorded_and_counted(&records, "tenant:acme/ci", outcome));
    assert_eq!(found, [(1, 0), (2, 0), (0, 1)]);
    let too_large = records.iter().find(|it| it["outcome"] == "PAYLOAD_TOO_LARGE").unwrap();
    assert!(too_large["resource"]["secret"].is_string(), "{too_large}");
}

#[tokio::test]
async fn only_a_caller_that_may_list_secrets_is_warned_of_other_secrets() {
    let node = Harness::start().await;
    node.create("partner").await.unwrap();

    for (roles, warnings) in [(MEMBER, 1), (&[Role::Writer, Role::Accessor], 0)] {
        let caller = stored(&node, roles, None).await;
        let probe = CreateRequest { validate_only: true, ..create_request("probe") };
        let answer = node.secrets().create(caller.sign(probe)).await.unwrap().into_inner();
        assert_eq!(answer.warnings.len(), warnings, "{answer:?}");
        assert!(answer.warnings.iter().all(|it| it.contains("partner")));
    }
}

#[tokio::test]
async fn the_reason_for_a_login_names_only_secrets_that_the_caller_may_list_or_has_named() {
    let node = Harness::start().await;
    node.create("chosen").await.unwrap();
    node.create("partner").await.unwrap();

    for (roles, secrets, other) in [
        (&[Role::Puller, Role::MetadataReader][..], &[][..], "secret \"partner\""),
        (&[Role::Accessor], &["chosen", "partner"], "secret \"partner\""),
        (&[Role::Accessor], &[], "another secret"),
    ] {
        let request = image_request("alpine", secrets);
        let caller = stored(&node, roles, None).await;
        let answer = node.secrets().access_image(caller.sign(request)).await.unwrap().into_inner();
        assert_eq!(answer.reason, format!("it is older than {other}"));
    }
}

#[tokio::test]
async fn concurrent_searches_of_annotations_all_get_their_turn() {
    let node = Harness::start().await;
    let (dev, prod) = dev_and_prod(&node).await;
    let annotated = |namespace: &str| CreateRequest {
        namespace: namespace.into(),
        annotations: BTreeMap::from([("note".into(), "bob:pw".into()), ("team".into(), "web".into())]),
        validate_only: true,
        ..create_request("db")
    };

    let flood = (0..32).map(|_| dev.sign(annotated("dev")));
    let requests = flood.chain([prod.sign(annotated("prod")), tenant("zeta", annotated("dev"))]);
    let creates = requests.map(async |request| node.secrets().create(request).await);
    for answer in futures::future::join_all(creates).await {
        assert_eq!(answer.unwrap().into_inner().secret.unwrap().annotations, map(&[("team", "web")]));
    }
}
