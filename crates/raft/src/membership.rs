//! Changing who belongs to the group, one step at a time. Each is guarded by the membership it was decided on, so that two who
//! change it at the same time cannot undo each other.
//!
//! Left to others: whether a step is wise, and which comes next (`pi-region`).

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

/// One step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A node receives the log from now on, without a vote.
    Join(NodeId, Member),
    /// A learner votes from now on.
    Promote {
        /// Which one.
        node: NodeId,
        /// A voter that becomes a learner in the same change.
        instead_of: Option<NodeId>,
    },
    /// A voter goes on to receive the log, and votes no more.
    Demote(NodeId),
    /// A learner is no member any more.
    Leave(NodeId),
    /// A member has new addresses, or its store has become known.
    Update(NodeId, Member),
    /// Ends a change of voters that was interrupted between its two entries.
    Settle,
}

/// Why a step was not taken, as far as is known. It can be decided on and tried again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This node does not lead (any more).
    #[error("this node does not lead")]
    NotLeader {
        /// Who may lead.
        leader: Option<NodeId>,
    },
    /// The members are others than those it was decided on, or another change is under way.
    #[error("the members changed meanwhile: {0}")]
    Moved(String),
    /// It may have happened, or may yet.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
    /// The group has stopped on this node.
    #[error("the group has stopped on this node")]
    Stopped,
}

impl<S: Store> Replica<S> {
    /// Takes one step on the leader, if the membership is still that of the log index `decided_on`
    /// ([`crate::Members::membership_index`]), and waits until it is committed.
    pub async fn change_members(
        &self,
        change: Change,
        decided_on: u64,
        deadline: impl Into<Instant>,
    ) -> Result<(), ChangeError> {
        let now = *self.raft().metrics().borrow_watched().membership_config.log_id();
        if now.map_or(0, |log_id| log_id.index) != decided_on {
            return Err(ChangeError::Moved(format!("they are those of log entry {now:?}")));
        }
        let guard = Precondition::LastMembershipLogId { last_membership_log_id: now };
        let group = self.raft().clone();
        // A task of its own: a change of voters is two entries, and whoever asked may go away between them.
        let changing =
            tokio::spawn(async move { group.change_membership_if(members(change), true, [guard]).await });
        match tokio::time::timeout_at(deadline.into(), changing).await {
            Ok(Ok(Ok(_))) => Ok(()),
            Ok(Ok(Err(RaftError::APIError(error)))) => Err(change_error(error)),
            Ok(Ok(Err(RaftError::Fatal(_)))) => Err(ChangeError::Stopped),
            Ok(Err(ended)) => Err(ChangeError::Unknown(ended.to_string())),
            Err(_) => Err(ChangeError::Unknown("it was not committed by the deadline".to_owned())),
        }
    }
}

/// Whether an id that is no member's was one's before. Ids are used once: one that was given out and waits for no node had one.
pub fn has_left<S: Store>(store: &S, node: NodeId) -> io::Result<bool> {
    let ids = query::node_ids(&*store.reader()).map_err(io::Error::other)?;
    Ok(node <= ids.highest && !ids.reserved.contains(&node))
}

/// In openraft's words. Voters that go are kept as learners: a node that was told so calls no elections.
fn members(change: Change) -> ChangeMembers<NodeId, Member> {
    match change {
        Change::Join(node, member) => ChangeMembers::AddNodes(BTreeMap::from([(node, member)])),
        Change::Promote { node, instead_of } => ChangeMembers::Batch(vec![
            ChangeMembers::AddVoterIds(BTreeSet::from([node])),
            ChangeMembers::RemoveVoters(instead_of.into_iter().collect()),
        ]),
        Change::Demote(node) => ChangeMembers::RemoveVoters(BTreeSet::from([node])),
        // openraft warns that two nodes could then answer to one id. Here only the node with the
        // member's store answers, whatever the address.
        Change::Update(node, member) => ChangeMembers::SetNodes(BTreeMap::from([(node, member)])),
        Change::Leave(node) => ChangeMembers::RemoveNodes(BTreeSet::from([node])),
        Change::Settle => ChangeMembers::AddVoterIds(BTreeSet::new()),
    }
}

fn change_error(error: ClientWriteError<TypeConfig>) -> ChangeError {
    match error {
        ClientWriteError::ForwardToLeader(forward) => ChangeError::NotLeader { leader: forward.leader_id },
        ClientWriteError::LogEntryDiscarded(_) => {
            ChangeError::Unknown("leadership changed before it was committed here".to_owned())
        }
        error @ (ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_)) => {
            ChangeError::Moved(error.to_string())
        }
    }
}
