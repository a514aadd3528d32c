//! openraft's network: one [`PeerClient`] for each peer and purpose.
//!
//! Every call has a deadline from openraft's option, because openraft enforces none. A failure
//! never becomes an answer: an unreachable peer has granted no vote and no pre-vote.

use std::sync::Arc;
use std::time::Duration;

use openraft::base::BoxFuture;
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RPCTypes, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use pi_net::Security;
use pi_proto::raft::v1 as pb;
use pi_raft::types::{Member, NodeId, TypeConfig, Vote};
use pi_raft::{SnapshotSource, Threads};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::append::{self, Flow, Piece, read_answer, split};
use crate::channel::{Channels, Client, Lease, Purpose};
use crate::error::CallError;
use crate::identity::Identity;
use crate::peer::{NoAnswer, Peer};
use crate::{convert, send};

/// A node's client for calling its peers. Clones share the connections.
#[derive(Clone, Debug)]
pub struct Network {
    channels: Arc<Channels>,
    threads: Threads,
}

impl Network {
    /// Connections are made when they are first needed.
    pub fn new(identity: Identity, security: Security, threads: Threads) -> Self {
        Self { channels: Arc::new(Channels::new(identity, security)), threads }
    }

    /// Takes the members' data directory ids and the state of the elections from `replica`. Call it
    /// as soon as that has started.
    pub fn follow(&self, replica: &pi_raft::Replica) {
        self.channels.recorded.follow(replica.raft());
        self.channels.votes.follow(replica.elections());
    }

    /// Calls a peer at `address` from now on, whichever address openraft has for it.
    pub fn redirect(&self, target: NodeId, address: &str) {
        self.channels.redirect(target, address);
    }

    /// The followers that have lost entries which they had acknowledged to this node in `term`.
    pub fn reverted_followers(&self, term: u64) -> Vec<NodeId> {
        self.channels.reverted.in_term(term)
    }

    pub(crate) fn peer(&self, id: NodeId, member: &Member, purpose: Purpose) -> Peer {
        Peer { channels: Arc::clone(&self.channels), id, member: member.clone(), purpose }
    }

    fn client(&self, target: NodeId, member: &Member, purpose: Purpose) -> PeerClient {
        PeerClient { peer: self.peer(target, member, purpose), threads: self.threads, heartbeats: None }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> PeerClient {
        self.client(target, member, Purpose::Append)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, member: &Member) -> PeerClient {
        self.client(target, member, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, member: &Member) -> PeerClient {
        self.client(target, member, Purpose::Snapshot)
    }
}

/// openraft's calls to one peer for one purpose.
#[derive(Debug)]
pub struct PeerClient {
    peer: Peer,
    threads: Threads,
    /// `None` before the first heartbeat and after a failure.
    heartbeats: Option<(Lease, HeartbeatStream)>,
}

/// Carries one append at a time. A unary call would wake the follower twice, for the headers and
/// for the request, and every linearizable read waits for a heartbeat.
type HeartbeatStream = (mpsc::Sender<pb::AppendRequest>, Streaming<pb::AppendResponse>);

impl PeerClient {
    /// Sends one append over the heartbeat stream and waits for its answer.
    async fn exchange(
        &mut self,
        Piece { mut request, range, .. }: Piece,
        limit: Duration,
    ) -> Result<AppendResult<TypeConfig>, CallError> {
        let peer = &self.peer;
        // Take the stream, so a timeout drops it and no late answer is taken for the next one's.
        let (lease, open) = match self.heartbeats.take() {
            Some((lease, stream)) => (lease, Some(stream)),
            None => (peer.lease()?, None),
        };

        let exchange = async {
            let (outgoing, mut incoming) = match open {
                Some((outgoing, incoming)) => {
                    // Fails only when the stream has ended; then the answer has the reason.
                    _ = outgoing.try_send(request);
                    (outgoing, incoming)
                }
                None => {
                    request.peer = Some(peer.header());
                    let (outgoing, requests) = mpsc::channel(1);
                    _ = outgoing.try_send(request);
                    let answers = lease.client().append_stream(ReceiverStream::new(requests)).await?;
                    (outgoing, answers.into_inner())
                }
            };
            let answer =
                incoming.message().await?.ok_or_else(|| Status::aborted("the peer closed the stream"))?;
            Ok((answer, (outgoing, incoming)))
        };

        let exchanged = peer.within(&lease, limit, std::pin::pin!(exchange)).await;
        let (answer, stream) = exchanged.map_err(|failure| peer.error(RPCTypes::AppendEntries, failure))?;
        peer.channels.succeeded(&lease);

        // The stream is reused only if the peer continues to read it.
        let (result, flow) = read_answer(answer, range).map_err(|what| peer.bad_answer(what))?;
        self.heartbeats = (flow == Flow::Continue).then_some((lease, stream));
        Ok(result)
    }

    /// Makes a unary call whose deadline the peer knows, so that it stops working when we give up.
    async fn call<Q, A>(
        &self,
        action: RPCTypes,
        message: Q,
        option: RPCOption,
        method: impl AsyncFnOnce(Client, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, CallError> {
        let mut request = Request::new(message);
        // Later than our own deadline, because tonic enforces it on this side too, with an error
        // that looks like a broken connection.
        request.set_timeout(option.hard_ttl());
        let answer = self.peer.call(option.soft_ttl(), |client| method(client, request)).await;
        answer.map_err(|failure| self.peer.error(action, failure))
    }
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotSource;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, CallError> {
        // Only the first piece is sent. openraft sends the rest after the partial success.
        let piece = split(&rpc)?
            .pop_front()
            .ok_or_else(|| self.peer.bad_answer("the AppendEntries request is empty"))?;
        let answer = self.exchange(piece, option.soft_ttl()).await?;

        if self.peer.purpose == Purpose::Heartbeat {
            self.peer.channels.reverted.observe(self.peer.id, &rpc.vote, &answer)?;
        }
        Ok(answer)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<append::Results<'s>, CallError>>
    where
        S: futures::Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        if self.peer.purpose == Purpose::Append {
            return Box::pin(append::open(&self.peer, input, option.soft_ttl()));
        }
        // openraft opens a stream for each heartbeat. They all go over one `HeartbeatStream`.
        stream_append_sequential(self, input, option)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, CallError> {
        self.peer.check_vote()?;
        let request = convert::vote_request_to_proto(&rpc, self.peer.header());
        let method = async |mut client: Client, request| client.vote(request).await;
        let _pending = self.peer.channels.votes.begin(self.peer.id);
        let answer = self.call(RPCTypes::Vote, request, option, method).await?;
        convert::vote_response_from_proto(&answer)
            .ok_or_else(|| self.peer.bad_answer("the vote field is missing"))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, CallError> {
        self.peer.check_vote()?;
        let request = convert::vote_request_to_proto(&rpc, self.peer.header());
        let method = async |mut client: Client, request| client.pre_vote(request).await;
        let mut answer = self.call(RPCTypes::Vote, request, option, method).await?;
        answer.granted &= self.peer.channels.votes.allow_pre_vote(self.peer.id);
        convert::vote_response_from_proto(&answer)
            .ok_or_else(|| self.peer.bad_answer("the vote field is missing"))
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, CallError> {
        let request = convert::transfer_to_proto(&rpc, self.peer.header());
        let method = async |mut client: Client, request| client.transfer_leader(request).await;
        // Use the heartbeats' connection: the leader may be handing over because appends are stuck.
        let peer = Peer { purpose: Purpose::Heartbeat, ..self.peer.clone() };
        let client = Self { peer, threads: self.threads, heartbeats: None };
        let answer = client.call(RPCTypes::TransferLeader, request, option, method).await?;
        convert::transfer_response_from_proto(&answer).ok_or_else(|| {
            self.peer.bad_answer("missing vote field in the peer's rejection of the leadership transfer")
        })
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotSource>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.peer.channels.reverted.check(self.peer.id, &vote).map_err(CallError::from)?;

        let limit = option.hard_ttl();
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = tokio::time::timeout(limit, send::snapshot(&self.peer, self.threads, vote, snapshot)) => {
                sent.map_err(|_| self.peer.error(RPCTypes::InstallSnapshot, NoAnswer::Timeout(limit)))?
            }
        }
    }
}
