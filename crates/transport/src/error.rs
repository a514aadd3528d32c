//! Errors of serving a peer's request or preparing one, and their conversion to gRPC statuses.

use std::io;
use std::time::Duration;

use openraft::errors::{Fatal, RPCError, Unreachable};
use pi_proto::problem::{Kind, Problem};
use pi_proto::{reason, status};
use pi_raft::types::{NodeId, TypeConfig};
use tonic::{Code, Status};

use crate::frames;

/// openraft's error of a call to a peer.
pub(crate) type CallError = RPCError<TypeConfig>;

/// Never shows the content of an entry or a snapshot.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The request is meant for another node, or its sender cannot be a peer.
    #[error("{}", Problem::from(Kind::WrongPeer(.0.clone())))]
    WrongPeer(String),
    #[error("{}", Problem::from(Kind::NodeRemoved(*.0)))]
    Removed(NodeId),
    /// The sender or the receiver has a new data directory, so it has lost its acknowledged data.
    #[error("{}", Problem::from(Kind::OtherStore(.0.clone())))]
    OtherStore(String),
    /// The sender or the receiver belongs to the Raft group from before a restore or recovery.
    #[error("{}", Problem::from(Kind::OtherGroup(.0.clone())))]
    OtherGroup(String),
    /// The follower has lost entries that it had acknowledged (`reverted.rs`).
    #[error("node {0} has lost Raft log entries that it had acknowledged, so it is sent no more")]
    Reverted(NodeId),
    #[error("malformed {what}: {reason}")]
    Malformed { what: &'static str, reason: String },
    #[error("the log entry at index {index} is too large to send to a peer: {bytes} bytes (limit {max})")]
    EntryTooLarge { index: u64, bytes: usize, max: usize },
    #[error("invalid peer address {address:?}: expected host:port. Fix the member's raft_address")]
    Address { address: String, source: tonic::transport::Error },
    #[error("cannot set up TLS between nodes")]
    Tls(#[from] pi_net::Error),
    #[error("snapshot stream refused: {0}")]
    Frames(#[from] frames::Error),
    /// This node must stop.
    #[error("storage failed while {doing}")]
    Storage { doing: &'static str, source: io::Error },
    #[error("another snapshot is being received; try again later")]
    Busy,
    /// The disk is full or hangs. Nothing was stored, and the node catches up later.
    #[error("cannot store the data: {0}")]
    Full(String),
    #[error("the stream was interrupted: {0}")]
    Broken(String),
    #[error("timed out: no data received from the sender for {0:?}")]
    Stalled(Duration),
    #[error("this node cannot reach node {0} either")]
    Unreached(NodeId),
    #[error("this node is stopping: {0}")]
    Stopped(String),
}

impl Error {
    pub(crate) fn malformed(what: &'static str, reason: impl Into<String>) -> Self {
        Self::Malformed { what, reason: reason.into() }
    }

    pub(crate) fn storage(doing: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Storage { doing, source }
    }

    /// Why an incoming stream failed. tonic reports invalid and oversized messages by their code.
    pub(crate) fn from_stream(what: &'static str, status: &Status) -> Self {
        match status.code() {
            Code::Internal | Code::OutOfRange | Code::Unimplemented | Code::InvalidArgument => {
                Self::malformed(what, status.message())
            }
            _ => Self::Broken(status.message().to_owned()),
        }
    }

    /// The answer to the peer. It leaves out the causes, which concern only this node.
    pub(crate) fn to_status(&self) -> Status {
        let (code, reason) = match self {
            Self::WrongPeer(cause) => return Kind::WrongPeer(cause.clone()).into(),
            Self::OtherStore(cause) => return Kind::OtherStore(cause.clone()).into(),
            Self::Removed(id) => return Kind::NodeRemoved(*id).into(),
            Self::OtherGroup(cause) => return Kind::OtherGroup(cause.clone()).into(),
            Self::Malformed { .. } | Self::Frames(_) | Self::EntryTooLarge { .. } => {
                (Code::InvalidArgument, reason::INVALID_ARGUMENT)
            }
            Self::Broken(_) => (Code::Aborted, reason::OUTCOME_UNKNOWN),
            Self::Unreached(_) | Self::Reverted(_) => (Code::Unavailable, reason::NODE_NOT_READY),
            Self::Busy => (Code::ResourceExhausted, reason::OVERLOADED),
            Self::Full(_) => (Code::ResourceExhausted, reason::STORAGE_FULL),
            Self::Stalled(_) => (Code::DeadlineExceeded, reason::OVERLOADED),
            Self::Stopped(_) | Self::Storage { .. } | Self::Address { .. } | Self::Tls(_) => {
                (Code::Unavailable, reason::SHUTTING_DOWN)
            }
        };
        status::status(code, reason, self.to_string(), &[]).build()
    }
}

impl From<pi_raft::codec::Error> for Error {
    fn from(error: pi_raft::codec::Error) -> Self {
        // The codec and prost name fields and sizes, never contents.
        Self::malformed("Raft message", pi_runtime::causes::text(&error))
    }
}

impl From<Fatal<TypeConfig>> for Error {
    fn from(fatal: Fatal<TypeConfig>) -> Self {
        Self::Stopped(fatal.to_string())
    }
}

/// The call never left this node, so an immediate retry would fail the same way.
impl From<Error> for CallError {
    fn from(error: Error) -> Self {
        Self::Unreachable(Unreachable::new(&error))
    }
}
