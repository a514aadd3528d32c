//! What the Raft and operations services share: checks of a request's sender, and logs of refusals.

use std::sync::Arc;

use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use pi_net::ConnectInfo;
use pi_proto::raft::v1 as pb;
use pi_raft::store::Store;
use pi_raft::types::{NodeId, StoreId, TypeConfig};
use pi_raft::{Elections, FatalSignal, Group, Threads};
use tonic::{Code, Extensions, Status};

use crate::error::Error;
use crate::identity::{Identity, group_of};

/// The node that [`serve`](crate::serve) answers for.
pub struct LocalNode {
    /// Requests for any other node are refused.
    pub identity: Identity,
    /// openraft's handle.
    pub raft: Group,
    /// Answers heartbeats and candidates.
    pub elections: Elections,
    /// Receives snapshots, and knows the group and its former members.
    pub store: Arc<dyn Store>,
    /// Tripped when the store fails during a request.
    pub fatal: FatalSignal,
    /// Where writing a snapshot may block.
    pub threads: Threads,
}

/// The kind of data that a peer asks this node to store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncomingData {
    /// Log entries.
    Entries,
    /// A snapshot: a whole state.
    Snapshot,
}

/// Refuses data if the disk is too full, because a failed write would stop this node, or if it
/// hangs, because the data would collect in memory. The sender retries.
pub(crate) type CheckRoom = dyn Fn(IncomingData) -> Result<(), Error> + Send + Sync;

impl LocalNode {
    /// Checks a request's `peer` field against this node and the connection's certificate.
    pub(crate) fn sender(&self, connection: &Extensions, peer: Option<&pb::Peer>) -> Result<NodeId, Error> {
        let certificate = connection.get::<ConnectInfo>().and_then(|info| info.peer.as_deref());
        self.identity.check(peer, certificate, |from| self.joined_with(from))
    }

    /// Joins the sender's group if this node has none. A vote, an entry or a snapshot binds a node
    /// to its group, so this must be durable before any of them is accepted.
    pub(crate) fn join_group_of(&self, from: NodeId, peer: Option<&pb::Peer>) -> Result<(), Error> {
        let theirs = group_of(peer)?;
        let joined = self.store.join_group(theirs).map_err(Error::storage("saving the Raft group id"))?;
        if joined { Ok(()) } else { Err(self.identity.other_group(from, theirs)) }
    }

    /// The data directory id that `node` joined with. If this node is new or lags, it may not know.
    fn joined_with(&self, node: NodeId) -> Result<StoreId, Error> {
        if let Some(store) = self.store_of_member(node) {
            return Ok(store);
        }
        // A removed node still has a valid certificate, so it must be refused here.
        let has_left = pi_raft::has_left(&*self.store, node);
        let has_left =
            has_left.map_err(Error::storage("checking whether the sender was removed from the region"))?;
        if has_left { Err(Error::Removed(node)) } else { Ok(StoreId::UNKNOWN) }
    }

    pub(crate) fn store_of_member(&self, node: NodeId) -> Option<StoreId> {
        self.metrics(|now| now.membership_config.membership().get_node(&node).map(|member| member.store))
    }

    pub(crate) fn metrics<T>(&self, read: impl FnOnce(&RaftMetrics<TypeConfig>) -> T) -> T {
        read(&self.raft.metrics().borrow_watched())
    }

    /// Logs a refusal, as a warning if an operator must act. A storage error stops the node.
    pub(crate) fn refuse(&self, error: Error) -> Status {
        let status = error.to_status();
        if let Error::Storage { .. } = error {
            self.fatal.trip(pi_runtime::causes::text(&error));
        } else if matches!(status.code(), Code::FailedPrecondition | Code::InvalidArgument) {
            tracing::warn!(node = self.identity.node_id, %error, "refused a request from a peer");
        } else {
            tracing::debug!(%error, "refused a request from a peer");
        }
        status
    }
}
