//! Reaches the default limits, which the other tests scale down.

use pi_gateway::config::Limits;
use pi_proto::reason;
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_proto::secrets::v1::{CreateRequest, WatchRequest};
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::fake::{Act, Fake};
use crate::floods::with_token;
use crate::following::until;
use crate::routing::{Gateway, assert_refused, create};

/// No request ends during a test.
pub(crate) const NO_TIMEOUTS: [(&str, &str); 3] = [
    ("limits.deadline_default_ms", "600000"),
    ("limits.deadline_max_ms", "600000"),
    ("nodes.silent_after_ms", "60000"),
];

/// Checks that exactly `limit` requests can be open at a node that answers with `act`. `send` gets
/// a new token for each, and returns only if the request fails.
async fn assert_limit<F>(limit: usize, act: Act, send: impl Fn(SecretsClient<Channel>, String) -> F)
where
    F: Future<Output = Status> + Send + 'static,
{
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::with(&[&node], &NO_TIMEOUTS).await;
    node.script(std::iter::repeat_n(act, limit));

    // Each connection stays within its share.
    let mut open = JoinSet::new();
    while open.len() < limit {
        let raw = gateway.raw().await;
        for _ in 0..((limit - open.len()) / 4).clamp(1, 128) {
            open.spawn(send(raw.clone(), open.len().to_string()));
        }
        until("the requests reach the node", async || node.seen().len() == open.len()).await;
    }

    let refusal = send(gateway.raw().await, "last".to_owned()).await;
    assert_refused(&refusal, Code::Unavailable, reason::OVERLOADED);
    assert!(open.try_join_next().is_none());
}

#[tokio::test]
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
