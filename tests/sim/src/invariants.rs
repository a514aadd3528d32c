//! Invariants of a region, checked on the nodes' disks during a run. `pi_chaos::check` checks the
//! responses to clients.

mod audited;
mod bounded;
mod committed;
mod ids;
mod leaders;
mod replicas;
pub mod sealed;
mod votes;

use std::sync::Arc;

use anyhow::Result;
use pi_chaos::check::Rule;
use pi_raft::types::Vote;
use pi_storage::memory::MemoryStore;

use crate::disk::Disk;

pub use bounded::long_log;
pub use replicas::{check_states, converged};

/// A running node.
pub struct Node {
    pub id: u64,
    /// The node's view of its disk.
    pub live: Arc<MemoryStore>,
    /// The last vote whose save was acknowledged, possibly before a restart.
    pub vote: Option<Vote>,
}

/// The invariant checkers of one region.
#[derive(Default)]
pub struct Invariants {
    audited: audited::Audited,
    committed: committed::Committed,
    leaders: leaders::Leaders,
    replicas: replicas::Replicas,
}

impl Invariants {
    /// Checks the current state. `disks` has every machine's disk by node id, even if it is down.
    ///
    /// # Errors
    /// The first violation.
    pub fn verify(&mut self, nodes: &[Node], disks: &[(u64, Arc<Disk>)]) -> Result<(), (Rule, String)> {
        let violation = |rule| move |error: anyhow::Error| (rule, format!("{error:#}"));
        ids::verify(disks).map_err(violation(Rule::Consensus))?;
        votes::verify(nodes).map_err(violation(Rule::Consensus))?;
        self.leaders.verify(nodes).map_err(violation(Rule::Consensus))?;
        self.committed.verify(nodes, disks, &mut self.audited).map_err(violation(Rule::Consensus))?;
        self.replicas.verify(nodes).map_err(violation(Rule::Replicas))
    }

    /// Notes that a node was killed, which loses the audit records that it has not written.
    pub fn note_kill(&mut self, node: u64, vote: Option<Vote>) {
        self.audited.note_kill(node, vote.map_or(0, |vote| vote.leader_id.term));
    }

    /// Describes a committed change that has no audit record so far.
    #[must_use]
    pub fn unaudited(&self) -> Option<String> {
        self.audited.missing(&self.leaders)
    }

    /// The number of terms that had a leader.
    #[must_use]
    pub fn terms(&self) -> usize {
        self.leaders.terms()
    }
}
