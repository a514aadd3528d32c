//! What nodes ask each other beside consensus: how a node is, and to be ready for being stopped.
//!
//! Responsible for who may ask whom, and deadlines. What a node answers, whoever runs it provides ([`Duties`]).

use std::future::Future;
use std::time::Duration;

use pi_proto::admin::v1::StatusResponse;
use pi_proto::raft::v1 as pb;
use pi_proto::raft::v1::raft_client::RaftClient;
use pi_raft::types::{Member, NodeId};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::Network;
use crate::channel::Purpose;
use crate::error::with_causes;
use crate::network::raft_client;

/// What a node does for its peers; must answer from memory, or nearly so.
pub trait Duties: Send + Sync + 'static {
    /// What the node says of itself.
    ///
    /// # Errors
    /// Why it cannot, in words.
    fn status(&self) -> Result<StatusResponse, String>;

    /// `host:port` of its listener for clients.
    fn client_address(&self) -> String;

    /// What its machine's clock shows, in milliseconds since the Unix epoch.
    fn clock_ms(&self) -> i64;

    /// Makes it ready to be stopped; it stays so until it is restarted or undrained.
    fn drain(&self);

    /// Puts it back into service.
    fn undrain(&self);

    /// Whether its disk has room for what another node sends.
    ///
    /// # Errors
    /// It has not; how much there is, in words.
    fn has_room(&self, sent: Sent) -> Result<(), String>;
}

/// What a node is sent to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// Log entries.
    Entries,
    /// A snapshot: a whole state.
    Snapshot,
}

/// Why a peer gave no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Silence {
    /// Its reason (`pi_proto::reason`), if it refused; `None` when it was not reached.
    pub reason: Option<String>,
    /// In words.
    pub text: String,
}

impl Network {
    /// Asks a peer how it is.
    ///
    /// # Errors
    /// It did not answer within `limit`, or refused.
    pub async fn status(
        &self,
        target: NodeId,
        member: &Member,
        limit: Duration,
    ) -> Result<StatusResponse, Silence> {
        self.ask(target, member, limit, |mut client, peer| async move {
            client.get_status(Request::new(pb::GetStatusRequest { peer: Some(peer) })).await
        })
        .await
    }

    /// Has a peer make itself ready for being stopped.
    ///
    /// # Errors
    /// It did not answer within `limit`, or refused.
    pub async fn drain(&self, target: NodeId, member: &Member, limit: Duration) -> Result<(), Silence> {
        self.ask(target, member, limit, |mut client, peer| async move {
            client.drain(Request::new(pb::DrainRequest { peer: Some(peer) })).await
        })
        .await
        .map(|pb::DrainResponse {}| ())
    }

    /// Puts a drained peer back into service.
    ///
    /// # Errors
    /// It did not answer within `limit`, or refused.
    pub async fn undrain(&self, target: NodeId, member: &Member, limit: Duration) -> Result<(), Silence> {
        self.ask(target, member, limit, |mut client, peer| async move {
            client.undrain(pb::DrainRequest { peer: Some(peer) }).await
        })
        .await
        .map(drop)
    }

    async fn ask<T, F>(
        &self,
        target: NodeId,
        member: &Member,
        limit: Duration,
        call: impl FnOnce(RaftClient<Channel>, pb::Peer) -> F,
    ) -> Result<T, Silence>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let client = self.client(target, member, Purpose::Append);
        let unreached = |text: String| Silence { reason: None, text };
        let lease = client.lease().map_err(|error| unreached(error.to_string()))?;
        match tokio::time::timeout(limit, call(raft_client(&lease), client.peer())).await {
            Ok(Ok(answer)) => {
                client.channels().worked(&lease);
                Ok(answer.into_inner())
            }
            Ok(Err(status)) => {
                // Drops the connection, if that is to blame.
                let _ = client.failed(&lease, &status);
                let reason = pi_proto::status::decode(&status).reason;
                Err(Silence { reason, text: with_causes(&status) })
            }
            Err(_) => {
                client.channels().timed_out(&lease);
                Err(unreached(format!("no answer within {limit:?}")))
            }
        }
    }
}
