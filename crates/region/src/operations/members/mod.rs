//! The region's nodes as one of them sees them: how each is, who should lead, which step of a change comes next.
//!
//! The members are those of the group's log ([`pi_raft::Members`]); nothing here remembers any. What else is known of a node, it
//! says itself when it is asked, over the Raft listener ([`Inspection`]). All decisions are functions of an inspection: [`alarms`]
//! says what an operator should do, [`plan`] the next step of a change, [`fitness`] who may lead, [`lead`] who should lead next. The services
//! (`service`) ask, decide and do it.

pub mod alarms;
mod fitness;
pub mod lead;
pub mod moves;
mod newcomer;
pub mod plan;
pub mod reach;
mod service;
#[cfg(test)]
mod tests;
pub mod watch;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use pi_proto::admin::v1::StatusResponse;
use pi_raft::store::Store;
use pi_raft::{Member, Members, NodeId};
use pi_transport::Silence;

use super::Operations;
use crate::disk::Levels;
use crate::quorum::Strength;

/// How long a node may take to say how it is. It answers from memory.
pub const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// A node that lacks no more entries than this has caught up: it stores the rest before an operator has read so.
pub const CAUGHT_UP: u64 = 1_024;

/// What each member says of itself, as one node was told a moment ago.
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    /// Who asked.
    pub me: NodeId,
    /// The members, as that node knows them.
    pub members: Members,
    /// Each of them, by id.
    pub nodes: Vec<Inspected>,
    /// How much room a disk needs, as that node knows it.
    pub room: Levels,
    /// When it asked, by the region's time in milliseconds since the Unix epoch.
    pub now_ms: i64,
}

/// A member, and its own word.
#[derive(Clone, Debug)]
pub struct Inspected {
    pub id: NodeId,
    pub member: Member,
    /// What it says of itself, or why it says nothing.
    pub status: Result<Box<StatusResponse>, Silence>,
}

impl Inspection {
    /// What a member says of itself, if it answers.
    pub fn status(&self, id: NodeId) -> Option<&StatusResponse> {
        self.nodes.iter().find(|node| node.id == id)?.status.as_deref().ok()
    }

    /// Those that answer.
    pub fn answering(&self) -> impl Iterator<Item = (NodeId, &StatusResponse)> {
        self.nodes.iter().filter_map(|node| Some((node.id, node.status.as_deref().ok()?)))
    }

    /// How many more of the answering voters may fail, or how many are missing.
    pub fn strength(&self) -> Strength {
        Strength::of(&self.members.voter_sets, &self.answering().map(|(id, _)| id).collect())
    }

    /// Who leads, and in which term: who says so of itself in the latest one.
    pub fn leader(&self) -> Option<(NodeId, u64)> {
        let leaders = self.answering().filter(|(_, status)| status.role == pi_raft::Role::Leader.as_str());
        leaders.map(|(id, status)| (id, status.term)).max_by_key(|(_, term)| *term)
    }

    /// Why a member says nothing, in words.
    pub fn silence(&self, id: NodeId) -> &str {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.and_then(|node| node.status.as_ref().err()).map_or("it was not asked", |silence| &silence.text)
    }

    /// How many entries a member lacks of the longest log; `None` when it does not answer.
    pub fn behind(&self, id: NodeId) -> Option<u64> {
        let longest = match self.leader() {
            // Read before the others were asked: what they have had since is no lag of those that answered sooner.
            Some((leader, _)) if leader == self.me => self.status(leader)?.last_log_index,
            _ => self.answering().map(|(_, status)| status.last_log_index).max()?,
        };
        Some(longest.saturating_sub(self.status(id)?.last_log_index))
    }

    /// Whether a member votes, also when a change of members is ended.
    pub fn votes(&self, id: NodeId) -> bool {
        let sets = &self.members.voter_sets;
        !sets.is_empty() && sets.iter().all(|set| set.contains(&id))
    }

    /// Those that could take part in a decision at once: they answer, and have nearly all of the log.
    pub fn fit(&self) -> BTreeSet<NodeId> {
        let fits = |id: &NodeId| self.behind(*id).is_some_and(|behind| behind <= CAUGHT_UP);
        self.nodes.iter().map(|node| node.id).filter(fits).collect()
    }
}

impl<S: Store> Operations<S> {
    /// Asks every member how it is. Takes [`ASK_TIMEOUT`] at most.
    pub async fn inspect(&self) -> Inspection {
        let (me, members) = (self.core.node_id(), self.core.replica().members());
        let now_ms = self.core.clock().now_ms();
        // Before the others are asked: a log that grows meanwhile would make them look behind.
        let own = &self.node_status().map_err(|failure| Silence { reason: None, text: failure.to_string() });
        let asked = members.nodes.iter().map(|(&id, member)| async move {
            let status =
                if id == me { own.clone() } else { self.network.status(id, member, ASK_TIMEOUT).await };
            Inspected { id, member: member.clone(), status: status.map(Box::new) }
        });
        let nodes = join_all(asked).await;
        Inspection { me, members, nodes, room: self.local.disk.levels(), now_ms }
    }
}
