//! Why a change of members or leadership is refused.

use pi_raft::NodeId;

/// Why a step is refused. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The voters that can be relied on would not be a majority.
    #[error("too few healthy voters would remain for a quorum")]
    Quorum {
        /// The number of voters after the step.
        voters: usize,
        /// The number of those voters that can be relied on, and reach each other.
        fit: usize,
        /// The voters that cannot be relied on, except the node that is being removed or drained.
        unfit: Vec<NodeId>,
    },
    /// A node is not ready. The text has the cause and the remedy.
    #[error("{0}")]
    NotReady(String),
}
