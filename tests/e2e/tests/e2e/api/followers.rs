//! Requests that reach a follower instead of the leader.

use pi_client::{CallOptions, reason, secrets};
use pi_dev::{Role, Spec};
use pi_e2e::raw::{Call, Connection};
use pi_e2e::request::store;
use pi_e2e::{TestCluster, US, await_equal_replicas, one_region, payload, request, tenant};
use prost::Message as _;

/// Three nodes whose leader stays the same, also during a pause of the machine.
fn steady(spec: &mut Spec) {
    one_region(spec);
    for (key, value) in [("raft.election_min_ms", "10000"), ("raft.election_max_ms", "20000")] {
        spec.region_settings.push((key.to_owned(), value.to_owned()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_names_the_leader_and_serves_only_stale_reads() {
    let (cluster, tenant) = (TestCluster::start("follower", steady).await.unwrap(), tenant("follower"));
    let leader = cluster.await_leader(US).await.unwrap();
    let follower = &cluster.process(Role::Region, US, leader % 3 + 1).address;
    let stored = store(&cluster.client(&tenant, US).await.unwrap(), "db", payload("x")).await;

    let connection = Connection::open(&cluster, follower).await.unwrap();
    let create = secrets::CreateRequest { region: US.to_owned(), ..request::create("other", payload("x")) };
    let access = secrets::AccessRequest { region: US.to_owned(), ..request::access("db") };
    for (method, message) in [("Create", create.encode_to_vec()), ("Access", access.encode_to_vec())] {
        let call = Call::new(&format!("/pi.secrets.v1.Secrets/{method}"), &tenant, &message);
        let refusal = connection.call(&call).await.details().unwrap();
        assert_eq!(
            (refusal.reason.as_deref(), refusal.not_proposed, refusal.leader),
            (Some(reason::NO_LEADER), true, Some(leader)),
            "{method}"
        );
    }

    let client = cluster.client_through(vec![follower.clone()], &tenant, US).await.unwrap();
    await_equal_replicas(&cluster, US).await.unwrap();
    let stale =
        secrets::ListRequest { consistency: secrets::Consistency::Stale.into(), ..Default::default() };
    let listed = client.list(stale, CallOptions::default()).await.unwrap();
    assert!(listed.stale);
    assert_eq!(Vec::from_iter(listed.secrets.iter().map(|secret| &secret.uid)), [&stored.uid]);
}
