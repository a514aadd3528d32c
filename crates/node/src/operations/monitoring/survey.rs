//! Polls all members in the background, for `/metrics` and `/readyz`.
//!
//! Raft does not notify a follower when the majority is lost or the follower is removed. Polling
//! lets each monitored node detect both, and raise the region's alarms without a leader.

use std::sync::Arc;
use std::time::Duration;

use pi_health::alarms::alarms;
use pi_proto::admin::v1::Alarm;
use pi_proto::alarm::Name;
use pi_proto::reason;
use pi_transport::PeerError;
use tokio::time::sleep;

use super::Monitoring;

const POLL_EVERY: Duration = Duration::from_secs(2);
/// A removed node polls rarely, because the members log each of its requests.
const POLL_EVERY_WHEN_REMOVED: Duration = Duration::from_secs(60);

/// The result of the last poll.
#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    /// Whether this node was removed from its region. It has no alarms then.
    pub removed: bool,
    /// Whether this node was a member, and no other member could decrypt all payloads.
    pub has_nothing_to_protect: bool,
    alarms: Vec<Alarm>,
}

impl Survey {
    /// How many alarms of this name the region has.
    pub(crate) fn count(&self, name: Name) -> usize {
        self.alarms.iter().filter(|alarm| Name::of(alarm) == Some(name)).count()
    }
}

pub(crate) async fn run(monitoring: Arc<Monitoring>) -> anyhow::Result<()> {
    loop {
        let seen = monitoring.node.inspect().await;
        let is_removal = |silence: &PeerError| silence.reason.as_deref() == Some(reason::NODE_REMOVED);
        let removed = seen.nodes.iter().any(|node| node.status.as_ref().is_err_and(is_removal));
        let (alarms, pause) = if removed {
            tracing::warn!(
                "this node was removed from its region: stop it, and delete its TLS private key and its \
                 data directory"
            );
            (Vec::new(), POLL_EVERY_WHEN_REMOVED)
        } else {
            (alarms(&seen, monitoring.node.core.region().as_str()), POLL_EVERY)
        };
        let has_nothing_to_protect =
            seen.members.nodes.contains_key(&seen.me) && !seen.health().another_node_decrypts();
        *monitoring.survey.lock() = Survey { removed, has_nothing_to_protect, alarms };
        sleep(pause).await;
    }
}
