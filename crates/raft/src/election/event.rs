//! The input and output of the election state machine (`machine.rs`), which times heartbeats and
//! elections. `adapter.rs` sends it the events and carries out its actions. The events about saving
//! a vote come from the log store.
//!
//! - A `Vote` is openraft's: a term and the node voted for. It is *committed* once that node has
//!   won, and then identifies the leader and its term.
//! - A *pre-vote* is a trial vote: a candidate asks whether it would win, without raising any term.
//! - A *hand-over* is a planned transfer of leadership to another node.
//! - An *append stream* is a long-lived RPC on which a leader sends entries or heartbeats.

use std::time::Duration;

use openraft::ServerState;
use tokio::time::Instant;

use crate::types::{LogId, NodeId, Vote};

/// The input of [`ElectionMachine::step`](super::ElectionMachine::step).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Time has passed, so the timers are checked. The caller must send the next tick at
    /// [`ElectionMachine::deadline`](super::ElectionMachine::deadline).
    Tick,
    /// openraft's current state. The state machine cannot query openraft, so the caller sends this
    /// before each event whose actions depend on that state.
    Observed(Observation),

    /// This node has begun to write a new vote to its disk. openraft is blocked until it is saved.
    SavingVote(Vote),
    /// The vote of `SavingVote` is durable.
    SavedVote,

    /// This node's Raft listener accepts peers from now on.
    ListenerOpened,
    /// The Raft listener has closed. Missing heartbeats now do not mean that the leader has failed.
    ListenerClosed,
    /// A peer has opened an append stream to this node.
    StreamOpened(NodeId),
    /// One of a peer's append streams has ended. If it was the leader's last, it may have exited.
    StreamClosed(NodeId),

    /// The leader with this vote has sent a heartbeat or entries.
    LeaderRequest(Vote),
    /// The leader with this vote has announced a hand-over, and serves no more requests.
    LeaderResigned(Vote),
    /// [`Action::ProbeLeader`] has found that the process of the leader with this vote is dead.
    /// No event reports a probe with any other result.
    LeaderDead(Vote),
    /// This node has passed a received heartbeat to openraft, where it may block on disk I/O. The
    /// next heartbeat is not read meanwhile, so the election timer must not run.
    HeartbeatWaits,
    /// The heartbeat of `HeartbeatWaits` was answered or dropped.
    HeartbeatEnded,

    /// A candidate asks whether this node would vote for it.
    PreVoteRequested {
        /// The vote that the candidate would ask for.
        vote: Vote,
        /// The end of the candidate's log.
        last_log: Option<LogId>,
    },
    /// A candidate asks for this node's vote.
    VoteRequested,

    /// This node, the leader, has started a hand-over.
    HandOver,
    /// This node's tokio runtime has been too busy to send heartbeats for this long. Reported by
    /// the transport's *standby thread*, which watches that runtime from outside.
    RuntimeLate(Duration),
}

/// The output of [`ElectionMachine::step`](super::ElectionMachine::step).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send a heartbeat to each member.
    SendHeartbeats,
    /// Send heartbeats with this vote from the standby thread, because the runtime is too busy.
    SendStandbyHeartbeats(Vote),
    /// Connect to the leader with this vote, to find out whether its process is dead.
    ProbeLeader(Vote),
    /// Ask for pre-votes, and for votes if a majority grants them.
    Campaign {
        /// The vote of the leader that this node has given up on; `None` if it knows of no other
        /// node that has won its term.
        lost_leader: Option<Vote>,
    },
    /// Become leader without asking for pre-votes, because there is no other voter.
    ElectSelf,
    /// Grant the requested pre-vote. Without this action, it is refused.
    GrantPreVote,
    /// Let openraft decide on the requested vote as if the leader's *lease* had expired. That is
    /// the time after a leader's last request, during which openraft refuses all candidates.
    IgnoreLease,
}

/// What the state machine needs to know about openraft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The node's role.
    pub role: ServerState,
    /// The vote that openraft reports with `role`. Both are outdated while a newer vote is saved.
    pub vote: Vote,
    /// The voters, in ascending order.
    pub voters: Vec<NodeId>,
    /// The end of the node's log.
    pub last_log: Option<LogId>,
    /// The last entry that the node knows to be committed.
    pub committed: Option<LogId>,
    /// On a leader, the last entry that it knows a majority to have. This can rise while
    /// `committed` does not, because Raft commits entries of earlier terms only together with one
    /// of the current term. So it shows progress while followers catch up.
    pub replicated: Option<LogId>,
    /// On a leader, when it sent the last request that a majority has answered.
    pub majority_heard_at: Option<Instant>,
}
