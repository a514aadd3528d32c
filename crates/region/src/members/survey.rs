//! What this node last learnt about its whole region, for `/metrics` and `/readyz`.
//!
//! Raft informs a follower neither that the majority is gone nor that the follower was removed. A
//! monitored node therefore asks its peers, and so can raise the region's alarms by itself.

use std::sync::Arc;
use std::time::Duration;

use pi_proto::admin::v1::Alarm;
use pi_proto::reason;
use pi_raft::store::Store;
use pi_runtime::shutdown::Shutdown;

use super::Inspection;
use super::alarms::{Name, alarms};
use crate::services::Node;

const ASK_EVERY: Duration = Duration::from_secs(2);
/// A removed node asks rarely, because the members log each of its requests.
const ASK_EVERY_WHEN_REMOVED: Duration = Duration::from_secs(60);

/// The result of asking all members.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// Whether this node was removed from its region. It has no alarms then.
    pub removed: bool,
    alarms: Vec<Alarm>,
}

impl Survey {
    fn of(seen: &Inspection, region: &str) -> Self {
        let mut refusals = seen.nodes.iter().filter_map(|node| node.said.as_ref().err()?.reason.as_deref());
        let removed = refusals.any(|reason| reason == reason::NODE_REMOVED);
        Self { removed, alarms: if removed { Vec::new() } else { alarms(seen, region) } }
    }

    /// How many alarms of this name the region has.
    #[must_use]
    pub fn count(&self, name: Name) -> usize {
        self.alarms.iter().filter(|alarm| alarm.name == name.as_str()).count()
    }
}

/// Keeps the node's survey current until shutdown.
///
/// # Errors
/// None: a peer that does not answer is part of the result.
pub async fn run<S: Store>(node: Arc<Node<S>>, shutdown: Shutdown) -> anyhow::Result<()> {
    loop {
        let survey = Survey::of(&node.inspect().await, node.identity.region.as_str());
        let pause = if survey.removed {
            tracing::warn!("this node was removed from its region: stop it, and delete its key and its data");
            ASK_EVERY_WHEN_REMOVED
        } else {
            ASK_EVERY
        };
        *node.metrics.survey.lock() = survey;
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = shutdown.requested() => return Ok(()),
        }
    }
}
