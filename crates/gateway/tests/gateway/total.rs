//! Reaches the default limit on the requests of all regions together.

use pi_gateway::config::Limits;
use pi_proto::reason;
use tokio::task::JoinSet;
use tonic::Code;

use crate::defaults::NO_TIMEOUTS;
use crate::fake::{Act, Fake};
use crate::floods::with_token;
use crate::following::until;
use crate::routing::{Gateway, assert_refused, create};

#[tokio::test]
async fn a_gateway_takes_its_default_number_of_requests() {
    let Limits { requests_max, requests_per_region_max: per_region, .. } = Limits::default();
    let mut nodes = Vec::new();
    for region in ["idle", "eu", "us", "asia", "africa"] {
        nodes.push(Fake::start(1, region).await);
    }
    let regions: Vec<_> = nodes.iter().map(|node| (node.region.as_str(), vec![node.address])).collect();
    let gateway = Gateway::start(&regions, &NO_TIMEOUTS).await;

    let mut open = JoinSet::new();
    for node in &nodes[1..] {
        gateway.until_available(&node.region).await;
        node.script(std::iter::repeat_n(Act::Hang, per_region));

        // Each connection stays within its share.
        let mut sent = 0;
        while sent < per_region {
            let raw = gateway.raw().await;
            let end = sent + ((per_region - sent) / 4).clamp(1, 128);
            for number in sent..end {
                let mut raw = raw.clone();
                let request = with_token(create(&node.region, "a"), &number.to_string());
                open.spawn(async move { raw.create(request).await.is_ok() });
            }
            until("the requests reach the node", async || node.seen().len() == end).await;
            sent = end;
        }
    }
    assert_eq!(open.len(), requests_max);

    let refusal = gateway.raw().await.create(with_token(create("idle", "a"), "last")).await.unwrap_err();
    assert_refused(&refusal, Code::Unavailable, reason::OVERLOADED);
    assert!(open.try_join_next().is_none());
}
