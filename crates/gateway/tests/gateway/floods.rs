//! Tests that a flood leaves a part of the gateway's limits to other callers.
//!
//! A token or a connection gets another request only while it holds fewer than the limit has free,
//! so it takes at most half. `requests_per_token` of a token's requests go to the node, and its
//! others queue at the gateway. `Act::Hang` makes the fake node keep a request open.

use std::time::Duration;

use pi_proto::reason;
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_proto::secrets::v1::{CreateRequest, GetRequest};
use pi_test_support::node::{Act, Fake};
use pi_test_support::{HANG_GUARD, until};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::support::{Gateway, LONG_DEADLINE, assert_refused, create, with_token};

/// A gateway that allows 12 requests for its region and 2 for a token, and holds 6 of a flood.
struct Flood {
    node: Fake,
    gateway: Gateway,
    /// The flood's connection.
    raw: SecretsClient<Channel>,
    pending: JoinSet<Result<(), Status>>,
}

impl Flood {
    /// Sends 20 creates over one connection. Returns when the gateway has refused 14 of them, and
    /// `at_node` hang at the node.
    async fn start(token: impl Fn(usize) -> String, at_node: usize) -> Self {
        let node = Fake::start(1, "eu").await;
        let limits = [("limits.requests_per_region_max", "12"), ("limits.requests_per_token", "2")];
        let gateway = Gateway::with(&[&node], &[limits[0], limits[1], LONG_DEADLINE]).await;
        node.script(std::iter::repeat_n(Act::Hang, at_node));
        let raw = gateway.raw().await;

        let mut pending = JoinSet::new();
        for number in 0..20 {
            let (mut raw, request) = (raw.clone(), with_token(create("eu", "flood"), &token(number)));
            pending.spawn(async move { raw.create(request).await.map(drop) });
        }

        for _ in 0..14 {
            let answer = timeout(HANG_GUARD, pending.join_next()).await.unwrap().unwrap().unwrap();
            assert_refused(&answer.unwrap_err(), Code::Unavailable, reason::OVERLOADED);
        }
        until("the requests reach the node", async || node.seen().len() >= at_node).await;
        Self { node, gateway, raw, pending }
    }
}

#[tokio::test]
async fn a_flood_with_one_token_waits_at_the_gateway_and_other_tokens_are_served() {
    // Two requests reach the node, and four are queued.
    let mut flood = Flood::start(|_| "flood".to_owned(), 2).await;

    flood.raw.create(with_token(create("eu", "quiet"), "quiet")).await.unwrap();
    let names: Vec<_> = flood.node.seen().into_iter().map(|seen| seen.name).collect();
    assert_eq!(names, ["flood", "flood", "quiet"]);

    // The token's reads do not wait for its writes.
    let read = with_token(GetRequest { region: "eu".into(), ..GetRequest::default() }, "flood");
    timeout(HANG_GUARD, flood.raw.get(read)).await.unwrap().unwrap();
    assert!(flood.pending.try_join_next().is_none());
}

#[tokio::test]
async fn cancelled_requests_keep_their_permits_while_a_node_has_them_and_are_not_retried() {
    let Flood { node, mut raw, mut pending, .. } = Flood::start(|_| "flood".to_owned(), 2).await;
    pending.shutdown().await;
    // The gateway reads the cancellations before this request.
    raw.create(with_token(create("eu", "quiet"), "quiet")).await.unwrap();

    let mut early = with_token(create("eu", "early"), "flood");
    early.set_timeout(Duration::from_secs(1));
    raw.create(early).await.expect_err("the token is at its limit");

    node.cut();
    raw.create(with_token(create("eu", "late"), "flood")).await.unwrap();
    let mut names: Vec<_> = node.seen().into_iter().map(|seen| seen.name).collect();
    names.retain(|name| name != "late");
    assert_eq!(names, ["flood", "flood", "quiet"]);
}

#[tokio::test]
async fn a_flood_with_new_tokens_leaves_room_for_other_connections() {
    let flood = Flood::start(|number| number.to_string(), 6).await;
    flood.gateway.raw().await.create(create("eu", "quiet")).await.unwrap();
}

#[tokio::test]
async fn floods_with_new_tokens_over_many_connections_leave_a_part_of_each_limit() {
    for (setting, bytes) in [("limits.requests_per_region_max", 0), ("limits.large_requests_max", 20_000)] {
        let node = Fake::start(1, "eu").await;
        let gateway = Gateway::with(&[&node], &[(setting, "18"), LONG_DEADLINE]).await;
        let request =
            |token: &str| with_token(CreateRequest { payload: vec![0; bytes], ..create("eu", "a") }, token);
        node.script(std::iter::repeat_n(Act::Hang, 16));

        // Eight connections hold two requests each, which leaves 2 of the 18 free. So the third
        // request of each is refused, while a new connection is still served.
        let connections = futures::future::join_all((0..8).map(|_| gateway.raw())).await;
        let mut pending = JoinSet::new();
        for (number, mut raw) in connections.iter().cloned().cycle().take(16).enumerate() {
            let request = request(&number.to_string());
            pending.spawn(async move { raw.create(request).await });
            until("the request arrives", async || node.seen().len() > number).await;
        }
        for mut raw in connections {
            let error = raw.create(request("new")).await.unwrap_err();
            assert_refused(&error, Code::Unavailable, reason::OVERLOADED);
        }

        gateway.raw().await.create(request("quiet")).await.unwrap();
    }
}
