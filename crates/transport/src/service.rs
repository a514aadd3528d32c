//! The way in: `pi.raft.v1.Raft` around openraft's handle.
//!
//! Each handler checks who speaks, converts, asks openraft, converts back. Bytes that are no message of ours are
//! answered with INVALID_ARGUMENT, a request for another node with FAILED_PRECONDITION/WRONG_PEER; neither stops this
//! node. What is trusted is a leader's content: the commands in its entries are not decoded on receipt (each was when it
//! was proposed), nor are a snapshot's pairs. One that does not decode stops the node when it is applied or read.

use std::convert::Infallible;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::Snapshot;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, VoteResponse};
use parking_lot::Mutex;
use pi_net::{ConnectInfo, PeerIdentity};
use pi_proto::admin::v1::StatusResponse;
use pi_proto::raft::v1 as pb;
use pi_proto::raft::v1::raft_server::Raft;
use pi_raft::codec::vote_to_proto;
use pi_raft::store::Store;
use pi_raft::types::{LogId, NodeId, StoreId, TypeConfig, Vote};
use pi_raft::{FatalSignal, Group, SnapshotSource, Threads};
use pi_runtime::shutdown::Shutdown;
use tokio::sync::{Semaphore, mpsc};
use tonic::{Request, Response, Status, Streaming};

use crate::frames::Progress;
use crate::identity::{group_of, other_group};
use crate::receive::{Announced, Receiving, announced, next_frame};
use crate::succession::{LeaderContact, OpenStream, replace_lost_leaders};
use crate::{Duties, Error, Identity, Sent, convert};

/// Longest wait for openraft on behalf of one unary request, whatever deadline the peer set.
const UNARY_MAX: Duration = Duration::from_secs(5);

/// The service of one node; cheap to clone.
pub struct RaftService<S: Store> {
    node: Arc<Node<S>>,
}

struct Node<S: Store> {
    identity: Identity,
    raft: Group<S>,
    store: Arc<S>,
    fatal: FatalSignal,
    threads: Threads,
    /// One snapshot is received at a time: each takes the disk space of a whole state.
    receiving: Semaphore,
    /// Ends the streams, which otherwise live as long as their peers.
    closing: Shutdown,
    /// Where followers' audit heads go.
    heads: OnceLock<mpsc::Sender<ReportedHead>>,
    /// Answers what peers ask beside consensus.
    duties: OnceLock<Arc<dyn Duties>>,
    contact: Arc<LeaderContact>,
}

/// How far a peer's audit trail has come, as it says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportedHead {
    /// The peer.
    pub node_id: NodeId,
    /// Of its last record.
    pub sequence: u64,
    /// Of its last record.
    pub hash: [u8; 32],
}

impl<S: Store> Clone for RaftService<S> {
    fn clone(&self) -> Self {
        Self { node: Arc::clone(&self.node) }
    }
}

impl<S: Store> fmt::Debug for RaftService<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftService").field("identity", &self.node.identity).finish_non_exhaustive()
    }
}

impl<S: Store> RaftService<S> {
    /// The service of the node that `identity` names. `fatal` is tripped when `store` fails while a snapshot arrives.
    #[must_use]
    pub fn new(
        identity: Identity,
        raft: Group<S>,
        store: Arc<S>,
        fatal: FatalSignal,
        threads: Threads,
    ) -> Self {
        let node = Node {
            identity,
            raft,
            store,
            fatal,
            threads,
            receiving: Semaphore::new(1),
            closing: Shutdown::new(),
            heads: OnceLock::new(),
            duties: OnceLock::new(),
            contact: Arc::default(),
        };
        Self { node: Arc::new(node) }
    }

    /// Hands audit heads that followers report to `heads`. Without it, or when it is full, they are dropped; they come
    /// again.
    pub fn on_audit_head(&self, heads: mpsc::Sender<ReportedHead>) {
        // Set once, when the node is wired.
        _ = self.node.heads.set(heads);
    }

    /// Has `duties` answer what peers ask beside consensus. Without it they are logged that the node is starting.
    pub fn on_duty(&self, duties: Arc<dyn Duties>) {
        // Set once, when the node is wired.
        _ = self.node.duties.set(duties);
    }

    /// What `answer` makes of this node's duties, for a peer of this region.
    fn for_peer<T>(
        &self,
        peer: Option<&pb::Peer>,
        certificate: &Certificate,
        check: impl FnOnce(NodeId) -> Result<(), Error>,
        answer: impl FnOnce(&dyn Duties) -> Result<T, String>,
    ) -> Result<Response<T>, Status> {
        let answer = self.sender(peer, certificate).and_then(|from| {
            check(from)?;
            let duties = self.node.duties.get().ok_or_else(|| Error::Stopped("it is starting".to_owned()))?;
            answer(&**duties).map_err(Error::Stopped)
        });
        answer.map(Response::new).map_err(|error| self.refuse(error))
    }

    /// Drains or undrains this node for a member. A node that waits to join is a peer, but may not.
    fn for_member(
        &self,
        request: &Request<pb::DrainRequest>,
        act: impl FnOnce(&dyn Duties),
    ) -> Result<Response<pb::DrainResponse>, Status> {
        let is_member = |from| {
            let metrics = self.node.raft.metrics();
            let found = metrics.borrow_watched().membership_config.membership().get_node(&from).is_some();
            let refused =
                || Error::WrongPeer(format!("node {from} is no member of this region and may drain nobody"));
            found.then_some(()).ok_or_else(refused)
        };
        self.for_peer(request.get_ref().peer.as_ref(), &certificate(request), is_member, |duties| {
            act(duties);
            Ok(pb::DrainResponse {})
        })
    }

    /// Ends running streams and refuses new ones.
    pub(crate) fn close(&self) {
        self.node.closing.trigger();
    }

    /// Has a leader replaced that has ended or fallen silent, for as long as this node runs.
    pub(crate) async fn replace_lost_leaders(&self) -> Infallible {
        replace_lost_leaders(&self.node.raft, &self.node.contact).await
    }

    /// Resolves when the service is closed; owned.
    fn closed(&self) -> impl Future<Output = ()> + Send + use<S> {
        let closing = self.node.closing.clone();
        async move { closing.requested().await }
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.node.identity
    }

    fn sender(&self, peer: Option<&pb::Peer>, certificate: &Certificate) -> Result<NodeId, Error> {
        self.node.identity.check(peer, certificate.as_deref(), |from| self.node.joined_with(from))
    }

    /// The same for a request that binds this node to the sender's group: a vote, or entries.
    fn binding(&self, peer: Option<&pb::Peer>, certificate: &Certificate) -> Result<NodeId, Error> {
        let from = self.sender(peer, certificate)?;
        self.node.join_group_of(from, peer)?;
        Ok(from)
    }

    /// Refuses what the disk has no room for, before it is stored: a write that fails would end this node. Whoever sent it
    /// sends it again.
    fn check_room(&self, sent: Sent) -> Result<(), Error> {
        self.node.duties.get().map_or(Ok(()), |duties| duties.has_room(sent)).map_err(Error::Full)
    }

    /// A request to append, as openraft takes it.
    fn append_from(
        &self,
        message: pb::AppendRequest,
        from: NodeId,
    ) -> Result<AppendEntriesRequest<TypeConfig>, Error> {
        self.node.contact.request();
        if !message.entries.is_empty() {
            self.check_room(Sent::Entries)?;
        }
        convert::append_from_proto(message, from)
    }

    /// Logs a refusal that a human must act on, and answers it.
    fn refuse(&self, error: Error) -> Status {
        match &error {
            Error::Storage { .. } => self.node.fatal.trip(with_source(&error)),
            Error::WrongPeer(_)
            | Error::Removed(_)
            | Error::OtherStore(_)
            | Error::OtherGroup(_)
            | Error::Malformed { .. }
            | Error::Frames(_) => {
                tracing::warn!(node = self.node.identity.node_id, %error, "refused a request from a peer");
            }
            Error::EntryTooLarge { .. }
            | Error::Address { .. }
            | Error::Tls(_)
            | Error::Listen { .. }
            | Error::Serve(_)
            | Error::Busy
            | Error::Full(_)
            | Error::Broken(_)
            | Error::Silent(_)
            | Error::Stopped(_) => tracing::debug!(%error, "refused a request from a peer"),
        }
        error.into_status()
    }

    async fn receive_snapshot(
        &self,
        mut stream: Streaming<pb::SnapshotFrame>,
        certificate: Certificate,
    ) -> Result<pb::SnapshotResponse, Error> {
        let node = &self.node;
        let first = next_frame(&mut stream).await?;
        let joined_with = |from| node.joined_with(from);
        let announced = announced(&node.identity, certificate.as_deref(), joined_with, first)?;
        node.join_group_of(announced.vote.leader_id.voted_for, announced.begin.peer.as_ref())?;
        // A deposed leader learns so before it sends a whole state.
        let seen = node.raft.metrics().borrow_watched().vote;
        if seen > announced.vote {
            return Ok(pb::SnapshotResponse { vote: Some(vote_to_proto(&seen)) });
        }
        let _permit = node.receiving.try_acquire().map_err(|_| Error::Busy)?;
        let mut receiving = Receiving::start(Arc::clone(&node.store), node.threads, &announced).await?;
        let mut progress = Progress::Incomplete;
        while let Some(frame) = next_frame(&mut stream).await? {
            self.check_room(Sent::Snapshot)?;
            // A frame behind the end is refused by the decoder.
            progress = receiving.frame(frame).await?;
        }
        tracing::debug!(?progress, "a snapshot's stream ended");
        let received = receiving.finish().await?;
        self.install(announced, received).await
    }

    async fn install(
        &self,
        announced: Announced,
        received: pi_raft::store::ReceivedSnapshot,
    ) -> Result<pb::SnapshotResponse, Error> {
        let meta = announced.manifest.meta;
        let committed = self.node.raft.metrics().borrow_watched().local_committed;
        if contradicts(meta.last_log_id, committed) {
            let reason = "it contradicts what is committed here; one of the two was built by another group";
            return Err(Error::Malformed { what: "snapshot", reason: reason.to_owned() });
        }
        let snapshot = Snapshot { meta, snapshot: SnapshotSource::Received(received) };
        let answer = self.node.raft.install_full_snapshot(announced.vote, snapshot).await;
        let answer = answer.map_err(|fatal| stopped(&fatal))?;
        Ok(pb::SnapshotResponse { vote: Some(vote_to_proto(&answer.vote)) })
    }
}

impl<S: Store> Node<S> {
    /// This node's vote, if it is for a leader that speaks to it.
    fn vote_for_heard_leader(&self) -> Option<Vote> {
        let heartbeat = Duration::from_millis(self.raft.config().heartbeat_interval);
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        now.current_leader.filter(|leader| self.contact.is_active(*leader, heartbeat)).map(|_| now.vote)
    }

    /// Joins the sender's life of the region's group, if this node belongs to none yet. Durable before anything of the request is done:
    /// a vote or an entry binds a node to its group.
    fn join_group_of(&self, from: NodeId, peer: Option<&pb::Peer>) -> Result<(), Error> {
        let (theirs, own) = (group_of(peer)?, &self.identity.group);
        let joined = self.store.join_group(theirs);
        match joined.map_err(|source| Error::Storage { doing: "noting the region's group", source })? {
            true => Ok(()),
            false => Err(other_group(from, theirs, self.identity.node_id, own.get())),
        }
    }

    /// The store that `node` became a member with, as far as this node knows: a newcomer, and whoever lags, knows less than its
    /// peers. A node that was removed keeps its certificate, and is a peer no more.
    fn joined_with(&self, node: NodeId) -> Result<StoreId, Error> {
        let metrics = self.raft.metrics();
        let member = metrics.borrow_watched().membership_config.membership().get_node(&node).cloned();
        if let Some(member) = member {
            return Ok(member.store);
        }
        let left = pi_raft::has_left(&*self.store, node);
        if left.map_err(|source| Error::Storage { doing: "looking up the ids of former nodes", source })? {
            return Err(Error::Removed(node));
        }
        Ok(StoreId::UNKNOWN)
    }
}

/// Who is at the other end of a connection; `None` only in plaintext.
type Certificate = Option<Arc<PeerIdentity>>;

fn certificate<T>(request: &Request<T>) -> Certificate {
    request.extensions().get::<ConnectInfo>()?.peer.clone()
}

/// openraft asserts that a snapshot ahead of the committed position is ahead in index too.
fn contradicts(snapshot: Option<LogId>, committed: Option<LogId>) -> bool {
    match (snapshot, committed) {
        (Some(snapshot), Some(committed)) => snapshot > committed && snapshot.index <= committed.index,
        (Some(_) | None, None) | (None, Some(_)) => false,
    }
}

fn stopped(error: &dyn fmt::Display) -> Error {
    Error::Stopped(error.to_string())
}

fn with_source(error: &Error) -> String {
    match std::error::Error::source(error) {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}

/// One unary answer of openraft, bounded in time.
async fn ask<T, E: fmt::Display>(answer: impl Future<Output = Result<T, E>>) -> Result<T, Error> {
    match tokio::time::timeout(UNARY_MAX, answer).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(fatal)) => Err(stopped(&fatal)),
        Err(_) => Err(Error::Stopped(format!("no answer from the Raft core within {UNARY_MAX:?}"))),
    }
}

/// Why an incoming stream ended before its sender ended it; told behind the answers to what came before.
type Refusal = Arc<Mutex<Option<Error>>>;

/// The requests of one stream. Its first message names the sender; a message that is not right ends it.
fn requests<S: Store>(
    service: RaftService<S>,
    messages: Streaming<pb::AppendRequest>,
    certificate: Certificate,
    refusal: Refusal,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static {
    let closing = service.closed();
    let state = (service, messages, certificate, refusal, None);
    futures::stream::unfold(state, |(service, mut messages, certificate, refusal, from)| async move {
        let message = match messages.message().await {
            Ok(message) => message?,
            Err(status) => {
                *refusal.lock() = Some(Error::of_stream("append stream", &status));
                return None;
            }
        };
        match read_request(&service, message, &certificate, from) {
            Ok((request, from)) => Some((request, (service, messages, certificate, refusal, Some(from)))),
            Err(error) => {
                *refusal.lock() = Some(error);
                None
            }
        }
    })
    .take_until(closing)
}

fn read_request<S: Store>(
    service: &RaftService<S>,
    message: pb::AppendRequest,
    certificate: &Certificate,
    from: Option<OpenStream>,
) -> Result<(AppendEntriesRequest<TypeConfig>, OpenStream), Error> {
    let from = match (from, &message.peer) {
        (Some(from), None) => from,
        (_, peer) => service.node.contact.stream(service.binding(peer.as_ref(), certificate)?),
    };
    Ok((service.append_from(message, from.from())?, from))
}

/// The answers of one stream, in the order of its requests; then the reason it ended, if there is one.
fn answers<S: Store>(
    service: RaftService<S>,
    results: impl Stream<Item = Result<openraft::raft::StreamAppendResult<TypeConfig>, Fatal<TypeConfig>>>
    + Send
    + 'static,
    refusal: Refusal,
) -> impl Stream<Item = Result<pb::AppendResponse, Status>> + Send + 'static {
    let closing = service.closed();
    let results = results.map(|result| match result {
        Ok(result) => Ok(convert::stream_result_to_proto(&result)),
        Err(fatal) => Err(stopped(&fatal).into_status()),
    });
    let last = futures::stream::once(async move { refusal.lock().take() })
        .filter_map(move |error| std::future::ready(error.map(|error| Err(service.refuse(error)))));
    results.chain(last).take_until(closing)
}

#[tonic::async_trait]
impl<S: Store> Raft for RaftService<S> {
    type AppendStreamStream = Pin<Box<dyn Stream<Item = Result<pb::AppendResponse, Status>> + Send>>;

    async fn append_stream(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        // Answered at once: an idle leader opens the stream long before it has something to send.
        let refusal = Refusal::default();
        let certificate = certificate(&request);
        let requests = requests(self.clone(), request.into_inner(), certificate, Arc::clone(&refusal));
        let results = self.node.raft.stream_append(requests);
        Ok(Response::new(Box::pin(answers(self.clone(), results, refusal))))
    }

    async fn append(
        &self,
        request: Request<pb::AppendRequest>,
    ) -> Result<Response<pb::AppendResponse>, Status> {
        let answer = async {
            let certificate = certificate(&request);
            let request = request.into_inner();
            let from = self.binding(request.peer.as_ref(), &certificate)?;
            let request = self.append_from(request, from)?;
            let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
            let answer = ask(self.node.raft.append_entries(request)).await?;
            Ok(convert::append_response_to_proto(&answer, last.as_ref()))
        };
        answer.await.map(Response::new).map_err(|error| self.refuse(error))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>, Status> {
        let answer = async {
            let certificate = certificate(&request);
            let request = request.into_inner();
            let from = self.binding(request.peer.as_ref(), &certificate)?;
            let request = convert::vote_request_from_proto(&request, from)?;
            Ok(convert::vote_response_to_proto(&ask(self.node.raft.vote(request)).await?))
        };
        answer.await.map(Response::new).map_err(|error| self.refuse(error))
    }

    async fn pre_vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteResponse>, Status> {
        let answer = async {
            let certificate = certificate(&request);
            let request = request.into_inner();
            let from = self.sender(request.peer.as_ref(), &certificate)?;
            let request = convert::vote_request_from_proto(&request, from)?;
            if let Some(vote) = self.node.vote_for_heard_leader() {
                return Ok(convert::vote_response_to_proto(&VoteResponse::new(vote, None, false)));
            }
            Ok(convert::vote_response_to_proto(&ask(self.node.raft.pre_vote(request)).await?))
        };
        answer.await.map(Response::new).map_err(|error| self.refuse(error))
    }

    async fn identify(
        &self,
        request: Request<pb::IdentifyRequest>,
    ) -> Result<Response<pb::IdentifyResponse>, Status> {
        let certificate = certificate(&request);
        self.sender(request.get_ref().peer.as_ref(), &certificate).map_err(|error| self.refuse(error))?;
        let formed = {
            let metrics = self.node.raft.metrics();
            let now = metrics.borrow_watched();
            now.membership_config.membership().nodes().next().is_some()
        };
        let duties = self.node.duties.get();
        let client_address = duties.map(|duties| duties.client_address()).unwrap_or_default();
        let store = self.node.identity.store.to_wire();
        // 0 is taken for no answer.
        let time_ms = duties.map(|duties| duties.clock_ms()).unwrap_or_default();
        let log_format = pi_raft::codec::command_format();
        Ok(Response::new(pb::IdentifyResponse { store, formed, time_ms, client_address, log_format }))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderResponse>, Status> {
        let answer = async {
            let certificate = certificate(&request);
            let request = request.into_inner();
            let from = self.sender(request.peer.as_ref(), &certificate)?;
            let request = convert::transfer_from_proto(&request, from)?;
            Ok(convert::transfer_response_to_proto(
                &ask(self.node.raft.handle_transfer_leader(request)).await?,
            ))
        };
        answer.await.map(Response::new).map_err(|error| self.refuse(error))
    }

    async fn report_audit_head(
        &self,
        request: Request<pb::ReportAuditHeadRequest>,
    ) -> Result<Response<pb::ReportAuditHeadResponse>, Status> {
        let report = || {
            let certificate = certificate(&request);
            let request = request.into_inner();
            // Nobody reports another one's head.
            let node_id = self.sender(request.peer.as_ref(), &certificate)?;
            let hash = request.hash.as_ref().try_into().map_err(|_| Error::Malformed {
                what: "audit head",
                reason: format!("its hash has {} bytes, not 32", request.hash.len()),
            })?;
            if let Some(heads) = self.node.heads.get() {
                _ = heads.try_send(ReportedHead { node_id, sequence: request.sequence, hash });
            }
            Ok(pb::ReportAuditHeadResponse {})
        };
        report().map(Response::new).map_err(|error| self.refuse(error))
    }

    async fn get_status(
        &self,
        request: Request<pb::GetStatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        let certificate = certificate(&request);
        // A newcomer knows no members yet, and is asked all the same.
        self.for_peer(request.get_ref().peer.as_ref(), &certificate, |_| Ok(()), |duties| duties.status())
    }

    async fn drain(&self, request: Request<pb::DrainRequest>) -> Result<Response<pb::DrainResponse>, Status> {
        self.for_member(&request, |duties| duties.drain())
    }

    async fn undrain(
        &self,
        request: Request<pb::DrainRequest>,
    ) -> Result<Response<pb::DrainResponse>, Status> {
        self.for_member(&request, |duties| duties.undrain())
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotFrame>>,
    ) -> Result<Response<pb::SnapshotResponse>, Status> {
        let certificate = certificate(&request);
        let receive = self.receive_snapshot(request.into_inner(), certificate);
        let answer = tokio::select! {
            biased;
            () = self.node.closing.requested() => Err(Error::Stopped("it was asked to".to_owned())),
            answer = receive => answer,
        };
        answer.map(Response::new).map_err(|error| self.refuse(error))
    }
}
