//! Changes the group's membership, one step at a time.
//!
//! Each step requires the membership that it was planned on, so concurrent changes cannot undo each
//! other. `pi-node` decides which step is safe and comes next.
//!
//! A change of voters can take two log entries. The first starts a *joint configuration*, in which
//! both the old and the new voters need a majority, and the second ends it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::Precondition;
use pi_state::query;
use tokio::time::Instant;

use crate::Replica;
use crate::store::Store;
use crate::types::{Member, NodeId, TypeConfig};

/// One step of a membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a learner, which receives the log but does not vote.
    Join(NodeId, Member),
    /// Makes a learner a voter.
    Promote {
        /// The learner.
        node: NodeId,
        /// A voter that becomes a learner in the same change.
        instead_of: Option<NodeId>,
    },
    /// After a restore: records the ids of learners' data directories and makes them voters.
    Admit(BTreeMap<NodeId, Member>),
    /// Makes a voter a learner.
    Demote(NodeId),
    /// Removes a learner.
    Leave(NodeId),
    /// Updates a member's addresses or the id of its data directory (store).
    Update(NodeId, Member),
    /// Ends a joint configuration that an interrupted change of voters left behind.
    Settle,
}

/// Why a step failed or may have failed. The caller can plan again and retry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This node is not the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// The presumed leader.
        leader: Option<NodeId>,
    },
    /// The membership changed after the step was planned, another change is in progress, or a new
    /// leader does not know yet whether an earlier leader's change is still in progress.
    #[error("the region's membership changed concurrently: {0}")]
    Concurrent(String),
    /// The step may have taken effect, or may still.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
    /// The group has stopped on this node.
    #[error("Raft has stopped on this node")]
    Stopped,
}

impl Replica {
    /// Executes one step on the leader and waits until it is committed. `decided_on` is the log
    /// index of the membership that the step was planned on. Fails if there is a newer one.
    pub async fn change_members(
        &self,
        change: Change,
        decided_on: u64,
        deadline: impl Into<Instant>,
    ) -> Result<(), ChangeError> {
        let membership = *self.raft().metrics().borrow_watched().membership_config.log_id();
        if membership.map_or(0, |log_id| log_id.index) != decided_on {
            let why = format!("the membership was last changed by Raft log entry {membership:?}");
            return Err(ChangeError::Concurrent(why));
        }

        // openraft repeats the check, because another change may start before it handles this one.
        let guards = [Precondition::LastMembershipLogId { last_membership_log_id: membership }];
        let group = self.raft().clone();
        // Spawned, because a change can take two entries and must survive a cancelled caller.
        // `true` keeps a removed voter as a learner.
        let changing =
            tokio::spawn(async move { group.change_membership_if(members(change), true, guards).await });
        match tokio::time::timeout_at(deadline.into(), changing).await {
            Ok(Ok(Ok(_))) => Ok(()),
            Ok(Ok(Err(RaftError::APIError(error)))) => Err(change_error(error)),
            Ok(Ok(Err(RaftError::Fatal(_)))) => Err(ChangeError::Stopped),
            Ok(Err(ended)) => Err(ChangeError::Unknown(ended.to_string())),
            Err(_) => Err(ChangeError::Unknown(
                "the membership change was not committed before the deadline".to_owned(),
            )),
        }
    }
}

/// Whether `node`, which is not a member, used to be one. Ids are never reused, so an id that was
/// issued, and is not reserved for a node that has yet to join, belonged to a removed member.
pub fn has_left(store: &dyn Store, node: NodeId) -> io::Result<bool> {
    let ids = query::node_ids(&*store.reader()).map_err(io::Error::other)?;
    Ok(node <= ids.highest && !ids.reserved.contains(&node))
}

/// Converts a step for openraft. A removed voter stays a learner, so that it learns of its demotion
/// and starts no elections.
fn members(change: Change) -> ChangeMembers<NodeId, Member> {
    match change {
        Change::Join(node, member) => ChangeMembers::AddNodes(BTreeMap::from([(node, member)])),
        Change::Promote { node, instead_of } => ChangeMembers::Batch(vec![
            ChangeMembers::AddVoterIds(BTreeSet::from([node])),
            ChangeMembers::RemoveVoters(instead_of.into_iter().collect()),
        ]),
        Change::Admit(nodes) => {
            let voters = nodes.keys().copied().collect();
            ChangeMembers::Batch(vec![ChangeMembers::SetNodes(nodes), ChangeMembers::AddVoterIds(voters)])
        }
        Change::Demote(node) => ChangeMembers::RemoveVoters(BTreeSet::from([node])),
        // openraft warns that `SetNodes` can let two nodes share an id. That cannot happen here,
        // because the transport also checks the id of the member's data directory.
        Change::Update(node, member) => ChangeMembers::SetNodes(BTreeMap::from([(node, member)])),
        Change::Leave(node) => ChangeMembers::RemoveNodes(BTreeSet::from([node])),
        // An empty change, with which openraft only completes the joint configuration.
        Change::Settle => ChangeMembers::AddVoterIds(BTreeSet::new()),
    }
}

fn change_error(error: ClientWriteError<TypeConfig>) -> ChangeError {
    match error {
        ClientWriteError::ForwardToLeader(forward) => ChangeError::NotLeader { leader: forward.leader_id },
        ClientWriteError::LogEntryDiscarded(_) => {
            ChangeError::Unknown("the leader changed before the membership change was confirmed".to_owned())
        }
        error @ (ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_)) => {
            ChangeError::Concurrent(error.to_string())
        }
    }
}
