//! Pure functions with which the leader plans the next step of a membership change.
//!
//! Each step follows from the current membership and the nodes' statuses, so any operator can
//! repeat a request after any interruption.
//!
//! **Invariant:** after every step, a majority of the voters can commit (`tolerance.rs`).
//! Raft would accept a step that breaks this, and the region would stop.

use std::collections::BTreeSet;

use pi_raft::NodeId;

use crate::Inspection;
use crate::health::{CAUGHT_UP, Link};
pub use crate::refusal::Refusal;

/// The next step of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// First finish an earlier change that was interrupted in joint consensus.
    Settle,
    /// Add the new node as a learner.
    Join,
    /// Retry later: the learner lags by this many entries.
    Wait {
        /// The number of committed entries that it lacks.
        behind: u64,
    },
    /// Retry later: the learner does not answer, perhaps because it is installing a snapshot.
    AwaitAnswer,
    /// Retry later: the learner has the log, but has not decrypted the encryption seeds yet.
    AwaitSeeds,
    /// Retry after a repair: the learner is less healthy than the leader ([`crate::leadership`]).
    Unfit,
    /// Make the learner a voter.
    Promote {
        /// The voter that becomes a learner in the same step.
        instead_of: Option<NodeId>,
    },
    /// The leader itself is to be removed. Transfer leadership, and let the new leader continue.
    HandOver,
    /// Make this voter a learner.
    Demote(NodeId),
    /// Remove this learner.
    Leave(NodeId),
    /// The change is complete.
    Done,
}

/// The next step to make `node` a voter and to remove `replaces`.
pub fn add(seen: &Inspection, node: NodeId, replaces: Option<NodeId>) -> Result<Next, Refusal> {
    let members = &seen.members;
    if members.voter_sets.len() > 1 {
        return Ok(Next::Settle);
    }

    let old = replaces.filter(|old| members.nodes.contains_key(old));
    if members.voters.contains(&node) {
        // A replacement promotes and demotes in one step. If both nodes vote, `node` did not
        // replace `old`, and the request is probably a mistake.
        if let Some(old) = old.filter(|old| members.voters.contains(old)) {
            return Err(Refusal::NotReady(format!(
                "node {node} is already a voter, so it cannot replace node {old}. To remove node {old}, {}",
                seen.setup.remove(old)
            )));
        }
        return old.map_or(Ok(Next::Done), |old| remove(seen, old));
    }
    if let (Some(replaces), None) = (replaces, old) {
        return Err(Refusal::NotReady(format!(
            "node {replaces} is not a member, so node {node} cannot replace it. To list the members: \
             `pi cluster status`"
        )));
    }

    // The node joins as a learner, and must be up to date and healthy before it votes.
    if !members.nodes.contains_key(&node) {
        return Ok(Next::Join);
    }
    let health = seen.health();
    if health.link(seen.me, node) == Link::Down {
        return Ok(Next::AwaitAnswer);
    }
    if members.unrecorded().contains(&node) {
        return Err(Refusal::NotReady(format!(
            "node {node} cannot become a voter yet. After a restore from backup, a majority of the \
             original voters must be running. Start those nodes, or remove the lost ones: {}",
            seen.setup.change("`pi cluster remove-node`", "move their ids to `removed`")
        )));
    }
    if health.nodes[&node].is_reverted {
        return Err(Refusal::NotReady(format!("node {node} has lost data and must be replaced")));
    }
    let behind = health.nodes[&node].behind;
    if behind > CAUGHT_UP {
        return Ok(Next::Wait { behind });
    }
    if !health.may_promote(node) {
        let seal = seen.status(node).and_then(|status| status.seal.as_ref());
        return Ok(if seal.is_some_and(|seal| seal.loading) { Next::AwaitSeeds } else { Next::Unfit });
    }

    // The leader cannot give away its own vote, so it hands over first.
    let instead_of = old.filter(|old| members.voters.contains(old));
    if instead_of == Some(seen.me) {
        return Ok(Next::HandOver);
    }
    let voters = members.voters.iter().copied().chain([node]);
    health.check_voters(voters.filter(|voter| Some(*voter) != instead_of).collect())?;
    Ok(Next::Promote { instead_of })
}

/// Returns the newest log format (feature level) of any member, if all members can read it.
pub fn finalize(seen: &Inspection) -> Result<u32, Refusal> {
    let latest = seen.answering().map(|(_, status)| status.log_format).max().unwrap_or_default();
    for node in &seen.nodes {
        let id = node.id;
        match seen.status(id) {
            None => {
                return Err(Refusal::NotReady(format!(
                    "cannot get the version of node {id}: {}. Start the node, or remove it: {}",
                    seen.silence(id),
                    seen.setup.remove(id)
                )));
            }
            Some(status) if status.log_format < latest => {
                return Err(Refusal::NotReady(format!(
                    "node {id} runs version {}, which supports Raft log formats up to {}, but other nodes \
                     support format {latest}. Upgrade node {id} first",
                    status.version, status.log_format
                )));
            }
            Some(_) => {}
        }
    }
    Ok(latest)
}

/// The next step to remove `node`.
pub fn remove(seen: &Inspection, node: NodeId) -> Result<Next, Refusal> {
    let members = &seen.members;
    if members.voter_sets.len() > 1 {
        return Ok(Next::Settle);
    }
    if !members.nodes.contains_key(&node) {
        return Ok(Next::Done);
    }
    if !members.voters.contains(&node) {
        // A demoted leader keeps leading until another node takes over.
        return Ok(if node == seen.me { Next::HandOver } else { Next::Leave(node) });
    }

    let voters: BTreeSet<_> = members.voters.iter().copied().filter(|voter| *voter != node).collect();
    if voters.is_empty() {
        return Err(Refusal::NotReady(format!(
            "node {node} is the only voter, so removing it would lose the region's data. Add another node \
             first: {}",
            seen.setup.change("`pi cluster add-node`", "list it")
        )));
    }
    seen.health().check_voters(voters)?;
    Ok(if node == seen.me { Next::HandOver } else { Next::Demote(node) })
}
