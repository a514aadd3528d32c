//! Transfers leadership without waiting for an election timeout.
//!
//! openraft refuses requests from the start of a transfer, even if the target is down. The leader
//! therefore inspects the voters first, and [`pi_health::leadership`] chooses among them.

use std::time::{Duration, Instant};

use pi_health::PEER_TIMEOUT;
use pi_raft::{NodeId, ReadError};
use pi_transport::StatusDetail;

use crate::Result;
use crate::operations::Operations;

/// How long to wait for the new leader. An election needs up to eight disk syncs in a row.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_EVERY: Duration = Duration::from_millis(5);
/// The longest time that [`Operations::stop_leading`] takes.
pub(crate) const HANDING_OVER_MAX: Duration = PEER_TIMEOUT.saturating_add(HAND_OVER_TIMEOUT);

impl Operations {
    /// Transfers leadership to `to`, waits until another node leads, and returns that node. Even
    /// after a timeout, this node serves no further request in its term.
    pub(crate) async fn hand_over(&self, to: NodeId) -> Result<NodeId> {
        self.core.replica().transfer_leader(to).await?;
        let leader = self.await_other_leader(Instant::now() + HAND_OVER_TIMEOUT).await;
        let leader = leader.ok_or(ReadError::NotLeader { leader: None })?;
        tracing::info!(wanted = to, leader, "transferred leadership");
        Ok(leader)
    }

    pub(super) async fn await_other_leader(&self, deadline: Instant) -> Option<NodeId> {
        loop {
            match self.core.replica().leader() {
                Some(leader) if leader != self.core.node_id() => return Some(leader),
                _ if Instant::now() >= deadline => return None,
                _ => tokio::time::sleep(CHECK_EVERY).await,
            }
        }
    }

    /// If this node leads, transfers leadership to the best successor. After a failure, the other
    /// nodes elect a leader once this one has stopped.
    pub(crate) async fn stop_leading(&self) -> Result<()> {
        let members = self.core.replica().members();
        // A single voter has no successor.
        if members.leader == Some(self.core.node_id()) && members.voters.len() > 1 {
            let health = self.collect(StatusDetail::Brief, PEER_TIMEOUT).await.health();
            self.hand_over(health.best_successor()?).await?;
        }
        Ok(())
    }
}
