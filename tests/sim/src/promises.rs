//! Checks that the status is true: if a serving region promises to survive some failures, or
//! accepts a drain, then it also serves without those nodes.

use std::time::Duration;

use pi_client::{CallOptions, Client, admin};
use rand::seq::SliceRandom as _;
use tokio::time::{Instant, sleep_until};

use crate::service;

/// The time that the nodes need to measure a fault. A slow link takes longest.
const MEASURED_WITHIN: Duration = Duration::from_secs(12);

/// Tests one promise of a region whose last fault began at `damaged_at`. `stop` kills the nodes
/// with these ids. Returns the promise if it was broken.
pub async fn check(
    tenant: &Client,
    operator: &Client,
    damaged_at: Instant,
    stop: impl Fn(&[u64]),
) -> Option<String> {
    sleep_until(damaged_at + MEASURED_WITHIN).await;
    let request = admin::InspectRegionRequest::default();
    let status = operator.inspect_region(request, CallOptions::default()).await.ok()?;

    // Stopping a node that does not answer would show nothing. The leader shows most.
    let answering = status.nodes.iter().filter_map(|node| node.status.as_ref());
    let mut nodes: Vec<_> = answering.map(|node| node.node_id).collect();
    nodes.shuffle(&mut rand::rng());
    if rand::random() {
        nodes.sort_by_key(|id| *id != status.leader_id);
    }

    let promise = if status.failure_tolerance > 0 && rand::random() {
        nodes.truncate(status.failure_tolerance as usize);
        format!("the status promised to survive {} failure(s)", status.failure_tolerance)
    } else {
        nodes = vec![drain_any(operator, &nodes).await?];
        "a drain was accepted".to_owned()
    };

    stop(&nodes);
    let is_kept = service::recovers(tenant).await;
    (!is_kept).then(|| format!("{promise}, but the region does not serve without nodes {nodes:?}"))
}

/// Drains the first of `nodes` whose drain the region accepts.
async fn drain_any(operator: &Client, nodes: &[u64]) -> Option<u64> {
    for &node_id in nodes {
        let request = admin::DrainNodeRequest { node_id, ..Default::default() };
        match operator.drain_node(request, CallOptions::default()).await {
            Ok(_) => return Some(node_id),
            Err(pi_client::Error::Refused(_)) => {}
            // The node may be drained, which would change the answers for the others.
            Err(_) => return None,
        }
    }
    None
}
