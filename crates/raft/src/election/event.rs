//! The election state machine's input and output. A `Vote` is openraft's: a term and the node voted
//! for. It is *committed* once that node has won, and then identifies the leader.

use std::time::Duration;

use openraft::ServerState;
use tokio::time::Instant;

use crate::types::{LogId, NodeId, Vote};

/// The input of [`Election::step`](super::Election::step).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Time has passed. It must arrive at [`Election::deadline`](super::Election::deadline).
    Tick,
    /// openraft's current state. It precedes each event whose answer depends on it.
    Observed(Observation),

    /// The node has begun to save a new vote. openraft does nothing else meanwhile.
    SavingVote(Vote),
    /// The vote of `SavingVote` is durable.
    SavedVote,

    /// Peers can reach this node from now on.
    ListenerOpened,
    /// Peers can no longer reach this node, so the leader's silence is no sign of its failure.
    ListenerClosed,
    /// A peer has opened an append stream.
    StreamOpened(NodeId),
    /// One of a peer's append streams has ended.
    StreamClosed(NodeId),

    /// The leader with this vote has sent a heartbeat or entries.
    LeaderRequest(Vote),
    /// The leader with this vote is handing over, and serves no more requests.
    LeaderResigned(Vote),
    /// The answer to [`Action::ProbeLeader`], if the process is dead.
    LeaderDead(Vote),
    /// A heartbeat waits for openraft, and so perhaps for the disk. No further one comes meanwhile.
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

    /// This node is to hand over to another one.
    HandOver,
    /// The node's runtime has been too busy for heartbeats for this long.
    RuntimeLate(Duration),
}

/// The output of [`Election::step`](super::Election::step).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send a heartbeat to each member.
    SendHeartbeats,
    /// Send heartbeats with this vote from a separate thread, because the runtime is too busy.
    SendStandbyHeartbeats(Vote),
    /// Find out whether the process of the leader with this vote is dead.
    ProbeLeader(Vote),
    /// Ask for pre-votes, and for votes if a majority grants them.
    Campaign {
        /// The vote of the leader that this node has given up on.
        lost_leader: Option<Vote>,
    },
    /// Become leader without asking, because there is no other voter.
    ElectSelf,
    /// Grant the requested pre-vote. Without this action, it is refused.
    GrantPreVote,
    /// Decide on the requested vote as if the leader's lease had ended.
    IgnoreLease,
}

/// What the state machine needs to know about openraft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The node's role.
    pub role: ServerState,
    /// The vote that belongs to the role. It is outdated while a newer one is saved.
    pub vote: Vote,
    /// The voters, in ascending order.
    pub voters: Vec<NodeId>,
    /// The end of the node's log.
    pub last_log: Option<LogId>,
    /// The last entry that the node knows to be committed.
    pub committed: Option<LogId>,
    /// The last entry that the leader knows a majority to have. It also rises while followers catch
    /// up with earlier terms, which commits nothing.
    pub replicated: Option<LogId>,
    /// When the leader sent the last request that a majority has answered.
    pub majority_heard_at: Option<Instant>,
}
