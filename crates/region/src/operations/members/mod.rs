//! Inspects the region's nodes, and manages membership and leadership.
//!
//! The membership is stored only in the Raft log ([`pi_raft::Members`]). All other facts come from
//! polling each node's status over the Raft listener ([`Inspection`]). Decisions are pure functions
//! of an inspection: [`alarms`] for operators, the next step of a membership change ([`plan`]), and
//! the next leader ([`fitness`], [`lead`]). [`service`] and [`watch`] act on them.

pub mod alarms;
mod fitness;
mod issuers;
pub mod lead;
pub mod moves;
mod newcomer;
pub mod plan;
pub mod reach;
mod service;
pub mod slow;
mod stores;
#[cfg(test)]
mod tests;
pub mod watch;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use pi_proto::admin::v1::StatusResponse;
use pi_raft::{Member, Members, NodeId};
use pi_transport::PeerError;

use super::Operations;
use crate::disk::Levels;
use crate::quorum::Strength;

/// The timeout of status and drain requests to a peer, which answers from memory.
pub const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// A node that lags by at most this many entries has caught up: it needs only moments for the rest.
pub const CAUGHT_UP: u64 = 1_024;

/// The statuses of all members, as one node has just collected them.
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    /// The inspecting node.
    pub me: NodeId,
    /// The membership as the inspecting node knows it.
    pub members: Members,
    /// Sorted by id.
    pub nodes: Vec<Inspected>,
    /// The inspecting node's thresholds of free disk space.
    pub room: Levels,
    /// The start of the inspection, in milliseconds since the Unix epoch by the corrected clock.
    pub now_ms: i64,
}

#[derive(Clone, Debug)]
pub struct Inspected {
    pub id: NodeId,
    pub member: Member,
    /// The member's status, or why it did not answer.
    pub status: Result<Box<StatusResponse>, PeerError>,
}

impl Inspection {
    pub fn status(&self, id: NodeId) -> Option<&StatusResponse> {
        self.nodes.iter().find(|node| node.id == id)?.status.as_deref().ok()
    }

    pub fn answering(&self) -> impl Iterator<Item = (NodeId, &StatusResponse)> {
        self.nodes.iter().filter_map(|node| Some((node.id, node.status.as_deref().ok()?)))
    }

    /// The sets of nodes of which a change needs a majority. In a region that was just restored,
    /// these are the former voters.
    pub fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        if self.members.awaits_voters() {
            return vec![&self.members.voters | &self.members.unrecorded()];
        }
        self.members.voter_sets.clone()
    }

    /// How many more voters may fail, or how many do not answer but would have to.
    pub fn strength(&self) -> Strength {
        let sets = self.voter_sets();
        let answering: BTreeSet<_> = self.answering().map(|(id, _)| id).collect();
        let reliable = answering.iter().copied().filter(|id| self.is_reliable(*id)).collect();
        Strength { tolerance: Strength::of(&sets, &reliable).tolerance, ..Strength::of(&sets, &answering) }
    }

    /// Whether a node that answers could also vote and store entries.
    fn is_reliable(&self, id: NodeId) -> bool {
        !self.is_held_up(id) && !self.members.unrecorded().contains(&id)
    }

    /// The node that reports itself as leader in the highest term, and that term.
    pub fn leader(&self) -> Option<(NodeId, u64)> {
        let leaders = self.answering().filter(|(_, status)| status.role == pi_raft::Role::Leader.as_str());
        leaders.map(|(id, status)| (id, status.term)).max_by_key(|(_, term)| *term)
    }

    /// Describes why a member did not answer.
    pub fn silence(&self, id: NodeId) -> &str {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.and_then(|node| node.status.as_ref().err())
            .map_or("the node's status was not checked", |silence| &silence.text)
    }

    /// How many entries a member lags behind the longest log. `None` if it did not answer.
    pub fn behind(&self, id: NodeId) -> Option<u64> {
        let longest = match self.leader() {
            // The leader read its own index first. Entries appended since then must not count as
            // lag for the nodes that answered early.
            Some((leader, _)) if leader == self.me => self.status(leader)?.last_log_index,
            _ => self.answering().map(|(_, status)| status.last_log_index).max()?,
        };
        Some(longest.saturating_sub(self.status(id)?.last_log_index))
    }

    /// Whether a member is in every voter set, and so still votes after joint consensus ends.
    pub fn votes(&self, id: NodeId) -> bool {
        let sets = &self.members.voter_sets;
        !sets.is_empty() && sets.iter().all(|set| set.contains(&id))
    }

    /// The members that answered, have caught up, and could vote and store entries.
    pub fn fit(&self) -> BTreeSet<NodeId> {
        let fits = |id: &NodeId| self.behind(*id).is_some_and(|behind| behind <= CAUGHT_UP);
        self.nodes.iter().map(|node| node.id).filter(|id| fits(id) && self.is_reliable(*id)).collect()
    }
}

impl Operations {
    /// Collects the status of every member. Takes at most [`PEER_TIMEOUT`].
    pub async fn inspect(&self) -> Inspection {
        self.inspect_within(PEER_TIMEOUT).await
    }

    /// Like [`Operations::inspect`], but if no majority answers, asks again and waits as long as
    /// Raft does. A leader keeps its majority over links that are too slow for [`PEER_TIMEOUT`].
    async fn inspect_patiently(&self) -> Inspection {
        let seen = self.inspect().await;
        if seen.strength().missing == 0 {
            return seen;
        }
        self.inspect_within(self.core.replica().elections().timing().delay_max()).await
    }

    async fn inspect_within(&self, limit: Duration) -> Inspection {
        let me = self.core.node_id();
        let members = self.core.replica().members();
        let now_ms = self.core.clock().now_ms();
        // Read the local status first. Otherwise a growing log would make the peers seem to lag.
        let own =
            &self.node_status().map_err(|failure| PeerError { reason: None, text: failure.to_string() });
        let polls = members.nodes.iter().map(|(&id, member)| async move {
            let status = if id == me { own.clone() } else { self.network.status(id, member, limit).await };
            Inspected { id, member: member.clone(), status: status.map(Box::new) }
        });
        let nodes = join_all(polls).await;
        Inspection { me, members, nodes, room: self.local.disk.levels(), now_ms }
    }
}
