//! The next step of a change of members: a pure function of what the nodes say, decided by the leader.
//!
//! Whatever a request asks for, the step follows from the members as they are, so that a request may come again at any time, from
//! anybody, after any interruption.
//!
//! **Invariant:** no step is taken after which fewer voters that are there and have caught up are left than decide. Raft would accept
//! it, and the region would stop.

use std::collections::BTreeSet;

use pi_raft::NodeId;

use super::{CAUGHT_UP, Inspection};
use crate::quorum::{Strength, majority};

/// What to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// A change was interrupted between its two entries: end it first.
    Settle,
    /// The node is no member yet: let it receive the log.
    Join,
    /// It lacks so many entries: ask again later.
    Wait { behind: u64 },
    /// It receives the log and does not answer, as one may that installs a snapshot: ask again later.
    AwaitAnswer,
    /// It would serve users worse than the leader does ([`super::fitness`]), and gets no vote before that is mended: ask again
    /// later.
    Unfit,
    /// It has caught up: give it a vote, and take that of the one it replaces.
    Promote {
        /// The one, if it has a vote.
        instead_of: Option<NodeId>,
    },
    /// This node leads and shall go: let another one lead, which then goes on.
    HandOver,
    /// Take its vote.
    Demote(NodeId),
    /// It has no vote: let it go.
    Leave(NodeId),
    /// Nothing is left to do.
    Done,
}

/// Why the next step is not taken. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Too few voters would be left that are there and have caught up.
    #[error("too few voters would be left")]
    Quorum {
        /// How many voters there would be.
        voters: usize,
        /// How many of them would be there and up to date.
        fit: usize,
        /// The others, but for the one that shall go.
        unfit: Vec<NodeId>,
    },
    /// The node cannot take its part; the text says why and what to do.
    #[error("{0}")]
    NotReady(String),
}

/// The next step towards `node` having a vote, and `replaces` being no member.
pub fn add(seen: &Inspection, node: NodeId, replaces: Option<NodeId>) -> Result<Next, Refusal> {
    let members = &seen.members;
    if members.voter_sets.len() > 1 {
        return Ok(Next::Settle);
    }
    let old = replaces.filter(|old| members.nodes.contains_key(old));
    if members.voters.contains(&node) {
        // Its vote went with the one that the new node got. So this is another node's, or a slip.
        if let Some(old) = old.filter(|old| members.voters.contains(old)) {
            return Err(Refusal::NotReady(format!(
                "node {node} has a vote of its own already, so it cannot take that of node {old}; to do without node {old}: `pi \
                 cluster remove-node {old}`"
            )));
        }
        return old.map_or(Ok(Next::Done), |old| remove(seen, old));
    }
    if let (Some(replaces), None) = (replaces, old) {
        return Err(Refusal::NotReady(format!(
            "node {replaces} is no member, so node {node} cannot replace it; `pi cluster status` shows who is"
        )));
    }
    if !members.nodes.contains_key(&node) {
        return Ok(Next::Join);
    }
    let Some(behind) = seen.behind(node) else { return Ok(Next::AwaitAnswer) };
    if behind > CAUGHT_UP {
        return Ok(Next::Wait { behind });
    }
    if seen.burden(node) > seen.burden(seen.me) {
        return Ok(Next::Unfit);
    }
    let instead_of = old.filter(|old| members.voters.contains(old));
    if instead_of == Some(seen.me) {
        return Ok(Next::HandOver);
    }
    let voters = members.voters.iter().copied().chain([node]);
    enough(seen, voters.filter(|voter| Some(*voter) != instead_of).collect())?;
    Ok(Next::Promote { instead_of })
}

/// The log format that the region may go over to: every member reads it.
pub fn finalize(seen: &Inspection) -> Result<u32, Refusal> {
    let latest = seen.answering().map(|(_, status)| status.log_format).max().unwrap_or_default();
    for node in &seen.nodes {
        let id = node.id;
        match seen.status(id) {
            None => {
                return Err(Refusal::NotReady(format!(
                    "node {id} does not say which version it runs: {}; start it, or remove it (`pi cluster remove-node {id}`)",
                    seen.silence(id)
                )));
            }
            Some(status) if status.log_format < latest => {
                return Err(Refusal::NotReady(format!(
                    "node {id} runs version {}, which reads log entries up to format {}, and others write format {latest}: upgrade it first",
                    status.version, status.log_format
                )));
            }
            Some(_) => {}
        }
    }
    Ok(latest)
}

/// The next step towards `node` being no member.
pub fn remove(seen: &Inspection, node: NodeId) -> Result<Next, Refusal> {
    let members = &seen.members;
    if members.voter_sets.len() > 1 {
        return Ok(Next::Settle);
    }
    if !members.nodes.contains_key(&node) {
        return Ok(Next::Done);
    }
    if !members.voters.contains(&node) {
        // One that lost its vote while it led leads on until another one does.
        return Ok(if node == seen.me { Next::HandOver } else { Next::Leave(node) });
    }
    let voters: BTreeSet<_> = members.voters.iter().copied().filter(|voter| *voter != node).collect();
    if voters.is_empty() {
        return Err(Refusal::NotReady(format!(
            "node {node} is the only one with a vote, and the region's data would go with it; add another one first \
             (`pi cluster add-node`)"
        )));
    }
    enough(seen, voters)?;
    Ok(if node == seen.me { Next::HandOver } else { Next::Demote(node) })
}

/// Whether the region goes on while `node` is away, and those that were drained before it: they are about to be restarted, too.
pub fn stop(seen: &Inspection, node: NodeId) -> Result<(), Refusal> {
    let mut fit = seen.fit();
    fit.retain(|id| *id != node && seen.status(*id).is_some_and(|status| !status.drained));
    if Strength::of(&seen.members.voter_sets, &fit).missing == 0 {
        return Ok(());
    }
    let voters = &seen.members.voters;
    let unfit = voters.difference(&fit).copied().filter(|voter| *voter != node).collect();
    Err(Refusal::Quorum { voters: voters.len(), fit: voters.intersection(&fit).count(), unfit })
}

/// Whether enough of these voters could decide at once.
fn enough(seen: &Inspection, voters: BTreeSet<NodeId>) -> Result<(), Refusal> {
    let unfit: Vec<_> = voters.difference(&seen.fit()).copied().collect();
    let fit = voters.len() - unfit.len();
    if fit >= majority(voters.len()) {
        return Ok(());
    }
    Err(Refusal::Quorum { voters: voters.len(), fit, unfit })
}
