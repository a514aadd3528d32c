//! Tests how a gateway follows a region that is far away, hangs, has no leader or is restored.
//!
//! The gateway *follows* a region by polling its nodes. A test sets what a `Fake` node answers:
//! `lead` sets the members and the leader (0 for none), `join` sets the id of its Raft group, and
//! `wipe` clears all three. `script` queues its reactions to the next requests of clients.

use std::time::Duration;

use pi_proto::problem::Kind;
use pi_proto::reason;
use pi_proto::secrets::v1::WatchRequest;
use pi_proto::status::decode;
use pi_test_support::node::{Act, Fake};
use pi_test_support::{HANG_GUARD, ignore_pauses, until};
use tokio::time::{sleep, timeout};
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::support::{Gateway, LONG_DEADLINE, QUICK_SILENCE, assert_refused, create, get, three};

#[tokio::test]
async fn a_region_whose_answers_take_700_ms_is_served() {
    ignore_pauses();
    let node = Fake::start(1, "eu").await;
    node.delay_polls(Duration::from_millis(700));
    let mut raw = Gateway::with(&[&node], &[QUICK_SILENCE]).await.raw().await;
    for _ in 0..30 {
        raw.get(get()).await.unwrap();
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn a_write_and_a_watch_leave_a_hanging_leader_that_still_claims_to_lead() {
    ignore_pauses();
    let nodes = three("eu").await;
    let all = nodes.each_ref();
    let gateway = Gateway::with(&all, &[LONG_DEADLINE, ("nodes.unavailable_after_ms", "200")]).await;
    nodes[0].script([Act::Stream(vec![1]), Act::Hang]);
    let mut raw = gateway.raw().await;
    let watch = WatchRequest { region: "eu".to_owned(), ..WatchRequest::default() };
    let mut stream = raw.watch(watch).await.unwrap().into_inner();
    stream.message().await.unwrap();

    // The election ends after the time for finding a leader would have been used up.
    let elect = async {
        until("the write arrives", async || nodes[0].seen().len() == 2).await;
        sleep(Duration::from_millis(300)).await;
        nodes[1..].iter().for_each(|node| node.lead(&all, 2));
    };
    let (created, ()) = tokio::join!(raw.create(create("eu", "a")), elect);
    created.unwrap();
    assert_eq!(nodes[1].applied(), [nodes[0].seen()[1].request_id()]);

    let ended = timeout(HANG_GUARD, stream.message()).await.unwrap().unwrap_err();
    assert!(ended.message().contains("another node is now the leader"), "{ended}");
}

#[tokio::test]
async fn a_region_whose_nodes_answer_without_a_leader_is_not_down() {
    ignore_pauses();
    let nodes = three("eu").await;
    let all = nodes.each_ref();
    let gateway = Gateway::with(&all, &[("limits.deadline_default_ms", "500")]).await;
    nodes.iter().for_each(|node| node.lead(&all, 0));
    let has_leader = async || gateway.client().list_regions(Default::default()).await.unwrap()[0].available;
    until("the leader is gone", async || !has_leader().await).await;

    nodes.iter().for_each(|node| node.script([Act::Hang]));
    let error = gateway.raw().await.get(get()).await.unwrap_err();
    assert_refused(&error, Code::Unavailable, reason::NO_LEADER);
}

#[tokio::test]
async fn a_region_that_is_wiped_and_formed_again_is_followed_but_not_back() {
    let node = Fake::start(1, "eu").await;
    node.join(9);
    let gateway = Gateway::with(&[&node], &[QUICK_SILENCE]).await;
    let has_leader = async || gateway.client().list_regions(Default::default()).await.unwrap()[0].available;

    node.wipe();
    until("the leader is gone", async || !has_leader().await).await;
    sleep(Duration::from_millis(300)).await;
    until("requests reach a new disk", async || gateway.raw().await.get(get()).await.is_ok()).await;

    // The new group has a smaller id, but is followed because it runs at the old one's address.
    node.join(4);
    node.lead(&[&node], 1);
    gateway.until_available("eu").await;

    // The first group returns, with data that is now outdated.
    node.join(9);
    let is_ignored = async || {
        let problem = gateway.raw().await.get(get()).await.err().and_then(|error| decode(&error).problem);
        problem.is_some_and(|problem| problem.kind == Some(Kind::GroupIgnored(())))
    };
    until("the first group is ignored", is_ignored).await;
}

#[tokio::test]
async fn a_node_is_always_polled_over_the_same_connection() {
    let node = Fake::start(1, "eu").await;
    let _gateway = Gateway::with(&[&node], &[("nodes.connections", "4"), ("nodes.refresh_ms", "100")]).await;
    until("the node is polled", async || node.polled_from().len() >= 8).await;

    // The first polls may have come over the contact's connection.
    let polls = node.polled_from().split_off(4);
    assert!(polls.iter().all(|from| *from == polls[0]), "{polls:?}");
}

#[tokio::test]
async fn grpc_health_follows_readiness() {
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::with(&[&node], &[QUICK_SILENCE]).await;
    let mut health = HealthClient::new(gateway.channel().await);
    let mut watch = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();

    for (frozen, expected) in
        [(false, ServingStatus::Serving), (true, ServingStatus::NotServing), (false, ServingStatus::Serving)]
    {
        node.freeze(frozen);
        assert_eq!(timeout(HANG_GUARD, watch.message()).await.unwrap().unwrap().unwrap().status(), expected);
        let checked = health.check(HealthCheckRequest::default()).await.unwrap().into_inner();
        assert_eq!(checked.status(), expected);
    }
}
