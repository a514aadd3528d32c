//! Makes calls to one peer with a deadline. Records failures in the connection pool and converts
//! them to openraft's errors.

use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{NetworkError, RPCError, Timeout, Unreachable};
use openraft::network::RPCTypes;
use pi_proto::raft::v1 as pb;
use pi_raft::types::{Member, NodeId};
use tonic::{Code, Response, Status};

use crate::channel::{Channels, Client, Lease, Purpose};
use crate::error::{CallError, Error};

/// A peer, and the purpose that selects the connection to it.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) channels: Arc<Channels>,
    pub(crate) id: NodeId,
    pub(crate) member: Member,
    pub(crate) purpose: Purpose,
}

/// Why a call has no answer.
pub(crate) enum NoAnswer {
    NotSent(Error),
    /// From the peer or from the transport.
    Status(Status),
    Timeout(Duration),
}

impl Peer {
    /// Names sender and receiver of a request.
    pub(crate) fn header(&self) -> pb::Peer {
        self.channels.identity.to(self.id, self.channels.recorded.store_of(self.id, self.member.store))
    }

    /// Fails if the peer's vote must not count, because the membership lacks the id of a data
    /// directory, which may therefore be an empty replacement (`recorded.rs`).
    pub(crate) fn check_vote(&self) -> Result<(), Error> {
        self.channels.recorded.check_vote(self.channels.identity.node_id, self.id)
    }

    pub(crate) fn lease(&self) -> Result<Lease, Error> {
        if self.id == self.channels.identity.node_id {
            return Err(Error::WrongPeer(format!("node {} cannot send a request to itself", self.id)));
        }
        self.channels.lease(self.id, self.purpose, &self.member.raft_address)
    }

    /// Makes one unary call.
    pub(crate) async fn call<T>(
        &self,
        limit: Duration,
        call: impl AsyncFnOnce(Client) -> Result<Response<T>, Status>,
    ) -> Result<T, NoAnswer> {
        let lease = self.lease().map_err(NoAnswer::NotSent)?;
        let answer = self.within(&lease, limit, call(lease.client())).await?;
        self.channels.succeeded(&lease);
        Ok(answer.into_inner())
    }

    /// Waits for one step of a call, and records a failure against the connection.
    pub(crate) async fn within<T>(
        &self,
        lease: &Lease,
        limit: Duration,
        step: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, NoAnswer> {
        let result = tokio::time::timeout(limit, step).await.map_err(|_| self.timed_out(lease, limit))?;
        result.map_err(|status| self.failed(lease, status))
    }

    pub(crate) fn timed_out(&self, lease: &Lease, limit: Duration) -> NoAnswer {
        self.channels.timed_out(lease);
        NoAnswer::Timeout(limit)
    }

    /// Drops the connection, unless the status came from the peer: it has one of Pi's error
    /// reasons, or an older version does not know the method.
    pub(crate) fn failed(&self, lease: &Lease, status: Status) -> NoAnswer {
        if status.code() == Code::Unimplemented || pi_proto::status::decode(&status).reason.is_some() {
            self.channels.succeeded(lease);
        } else {
            self.channels.failed(lease, &with_causes(&status));
        }
        NoAnswer::Status(status)
    }

    /// openraft retries `Network` and `Timeout` soon, and backs off after `Unreachable`. So a
    /// broken connection is `Network`; a refused connection or request is `Unreachable`.
    pub(crate) fn error(&self, action: RPCTypes, failure: NoAnswer) -> CallError {
        let id = self.channels.identity.node_id;
        let target = self.id;
        let status = match failure {
            NoAnswer::NotSent(error) => return error.into(),
            NoAnswer::Timeout(timeout) => return RPCError::Timeout(Timeout { action, id, target, timeout }),
            NoAnswer::Status(status) => status,
        };
        let text = format!("node {target}: {:?}: {}", status.code(), with_causes(&status));
        match status.code() {
            Code::Ok
            | Code::Cancelled
            | Code::Unknown
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::Internal
            | Code::DataLoss => RPCError::Network(NetworkError::from_string(text)),
            _ => RPCError::Unreachable(Unreachable::from_string(text)),
        }
    }

    /// The error for an answer that no node of this version gives.
    pub(crate) fn bad_answer(&self, what: &str) -> CallError {
        let text = format!("node {} sent an invalid response: {what}", self.id);
        RPCError::Unreachable(Unreachable::from_string(text))
    }
}

/// The message of a status and its causes, such as why a handshake failed. For display only.
pub(crate) fn with_causes(status: &Status) -> String {
    let mut text = status.message().to_owned();
    for cause in pi_runtime::causes::chain(status).skip(1).map(ToString::to_string) {
        // Layers of the transport repeat each other.
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}
