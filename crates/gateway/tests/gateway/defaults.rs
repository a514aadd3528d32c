//! Tests the gateway's concurrency limits at their default sizes, which the other tests reduce.
//! Each test keeps that many requests open at fake nodes, and expects the next one to be refused.

use pi_gateway::config::Limits;
use pi_proto::reason;
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_proto::secrets::v1::{CreateRequest, WatchRequest};
use pi_test_support::node::{Act, Fake};
use pi_test_support::{ignore_pauses, until};
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::support::{Gateway, assert_refused, create, with_token};

/// No request ends during a test.
const NO_TIMEOUTS: [(&str, &str); 4] = [
    ("limits.deadline_default_ms", "600000"),
    ("limits.deadline_max_ms", "600000"),
    ("nodes.silent_after_ms", "60000"),
    ("nodes.keepalive_ms", "600000"),
];

/// Sends requests until `count` are open at `node`, which answers with `act`. `send` gets a new
/// token for each, and returns only if the request fails.
async fn open_requests<F>(
    gateway: &Gateway,
    node: &Fake,
    count: usize,
    act: Act,
    send: impl Fn(SecretsClient<Channel>, String) -> F,
) -> JoinSet<Status>
where
    F: Future<Output = Status> + Send + 'static,
{
    node.script(std::iter::repeat_n(act, count));

    // The gateway lets a connection take only half of what a limit has free. So each round opens a
    // new connection, which sends a quarter of the missing requests (1 to 128).
    let mut open = JoinSet::new();
    while open.len() < count {
        let raw = gateway.raw().await;
        for _ in 0..((count - open.len()) / 4).clamp(1, 128) {
            open.spawn(send(raw.clone(), open.len().to_string()));
        }
        let have_arrived = async || {
            if let Some(ended) = open.try_join_next() {
                panic!("a request ended while {} were open: {ended:?}", open.len());
            }
            node.calls() == open.len()
        };
        until("the requests reach the node", have_arrived).await;
    }
    open
}

/// Checks that exactly `limit` requests can be open at a node, as [`open_requests`] sends them.
async fn assert_limit<F>(limit: usize, act: Act, send: impl Fn(SecretsClient<Channel>, String) -> F)
where
    F: Future<Output = Status> + Send + 'static,
{
    ignore_pauses();
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::with(&[&node], &NO_TIMEOUTS).await;
    let mut open = open_requests(&gateway, &node, limit, act, &send).await;

    let refusal = send(gateway.raw().await, "last".to_owned()).await;
    assert_refused(&refusal, Code::Unavailable, reason::OVERLOADED);
    assert!(open.try_join_next().is_none());
}

#[tokio::test]
#[ignore = "slow"]
async fn a_region_takes_its_default_number_of_small_and_of_large_requests() {
    let Limits { requests_per_region_max, large_requests_max, .. } = Limits::default();
    for (limit, bytes) in [(requests_per_region_max, 0), (large_requests_max, 20_000)] {
        assert_limit(limit, Act::Hang, |mut raw, token| async move {
            let request = CreateRequest { payload: vec![0; bytes], ..create("eu", "a") };
            raw.create(with_token(request, &token)).await.unwrap_err()
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_region_takes_its_default_number_of_streams() {
    assert_limit(
        Limits::default().streams_per_region_max,
        Act::Stream(vec![1]),
        |mut raw, token| async move {
            let request = WatchRequest { region: "eu".to_owned(), ..WatchRequest::default() };
            match raw.watch(with_token(request, &token)).await {
                Ok(_stream) => std::future::pending().await,
                Err(refusal) => refusal,
            }
        },
    )
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_gateway_takes_its_default_number_of_requests() {
    ignore_pauses();
    let Limits { requests_max, requests_per_region_max: per_region, .. } = Limits::default();
    let mut nodes = Vec::new();
    for region in ["idle", "eu", "us", "asia", "africa"] {
        nodes.push(Fake::start(1, region).await);
    }
    let regions: Vec<_> = nodes.iter().map(|node| (node.region.as_str(), vec![node.address])).collect();
    let gateway = Gateway::start(&regions, &NO_TIMEOUTS).await;

    let mut open = Vec::new();
    for node in &nodes[1..] {
        gateway.until_available(&node.region).await;
        let send = |mut raw: SecretsClient<Channel>, token: String| {
            let request = with_token(create(&node.region, "a"), &token);
            async move { raw.create(request).await.unwrap_err() }
        };
        open.push(open_requests(&gateway, node, per_region, Act::Hang, send).await);
    }
    assert_eq!(open.iter().map(JoinSet::len).sum::<usize>(), requests_max);

    let refusal = gateway.raw().await.create(with_token(create("idle", "a"), "last")).await.unwrap_err();
    assert_refused(&refusal, Code::Unavailable, reason::OVERLOADED);
    assert!(open.iter_mut().all(|region| region.try_join_next().is_none()));
}
