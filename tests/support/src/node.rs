//! A scripted node for the tests of the client and the gateway.
//!
//! It runs behind a [`Proxy`], so that a test can cut its connections to simulate a crash.

mod revocations;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pi_net::{Acceptor, ClientAuth, Security};
use pi_proto::raft::v1 as raft;
use pi_proto::raft::v1::revocations_server::RevocationsServer;
use pi_proto::raft::v1::routing_server::{Routing, RoutingServer};
use pi_proto::reason;
use pi_proto::secrets::v1::secrets_server::{Secrets, SecretsServer};
use pi_proto::secrets::v1::*;
use pi_proto::status::status;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

pub use self::revocations::Carried;
use crate::proxy::{self, Link, Proxy};

/// The node's reaction to one call. A call without a scripted reaction succeeds.
#[derive(Clone, Debug)]
pub enum Act {
    /// Refuses as a follower, with an optional leader hint.
    NotLeader(Option<u64>),
    /// Refuses with this code and reason.
    Refuse(Code, &'static str),
    /// Answers with this status.
    Fail(Status),
    /// Answers with this status after this time.
    FailAfter(Duration, Status),
    /// Fails without our `ErrorInfo`, like a proxy.
    Foreign(Code),
    /// Applies the request, then cuts the connection instead of answering.
    ApplyThenCut,
    /// Cuts the connection without applying the request.
    Cut,
    /// Never answers.
    Hang,
    /// Answers after this time.
    Slow(Duration),
    /// Streams these revisions, which are also their resume tokens, then cuts the connection.
    StreamThenCut(Vec<u64>),
    /// Streams these revisions and stays open.
    Stream(Vec<u64>),
}

/// A received call.
#[derive(Clone, Debug)]
pub struct Seen {
    /// The method's name in snake case.
    pub method: &'static str,
    /// The region that the request names.
    pub region: String,
    /// The name of the secret, or the image.
    pub name: String,
    /// The resume token of a watch.
    pub resume_token: String,
    /// The metadata by key.
    pub metadata: BTreeMap<String, String>,
}

impl Seen {
    /// The request id; empty if there is none.
    pub fn request_id(&self) -> &str {
        self.metadata.get("pi-request-id").map_or("", String::as_str)
    }
}

#[derive(Default)]
struct State {
    acts: VecDeque<Act>,
    seen: Vec<Seen>,
    applied: BTreeSet<String>,
    members: raft::GetMembersResponse,
    poll_delay: Duration,
    polled_from: Vec<SocketAddr>,
    carried: Carried,
    refuses_held: bool,
}

/// The node. Cheap to clone; it lives as long as the test's runtime.
#[derive(Clone)]
pub struct Fake {
    /// The node id.
    pub id: u64,
    /// The node's region.
    pub region: String,
    /// The proxy's address.
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
    link: Link,
    _proxy: Arc<Proxy>,
}

impl Fake {
    /// Starts a node in plaintext that leads a region of its own.
    pub async fn start(id: u64, region: &str) -> Fake {
        Self::start_with(id, region, Security::Plaintext.acceptor(ClientAuth::None).unwrap()).await
    }

    /// Starts a node whose connections go through `acceptor`, for example for TLS.
    pub async fn start_with(id: u64, region: &str, acceptor: Acceptor) -> Fake {
        let behind = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (proxy, link) = Proxy::to(behind.local_addr().unwrap());
        let (region, address) = (region.to_owned(), proxy.address);
        let fake = Fake { id, region, address, state: Arc::default(), link, _proxy: Arc::new(proxy) };

        let server = tonic::transport::Server::builder()
            .add_service(SecretsServer::new(fake.clone()))
            .add_service(RevocationsServer::new(fake.clone()))
            .add_service(RoutingServer::new(fake.clone()));
        let incoming = pi_net::incoming(behind.into(), None, acceptor, "fake");
        tokio::spawn(server.serve_with_incoming(incoming));
        fake.lead(&[&fake], id);
        fake
    }

    /// Queues one reaction for each of the next calls.
    pub fn script(&self, acts: impl IntoIterator<Item = Act>) {
        self.state.lock().acts.extend(acts);
    }

    /// Sets the members and the leader that the node reports.
    pub fn lead(&self, members: &[&Fake], leader: u64) {
        let mut state = self.state.lock();
        let index = state.members.membership_index + 1;
        state.members = raft::GetMembersResponse {
            cluster: "test".to_owned(),
            region: self.region.clone(),
            nodes: members
                .iter()
                .map(|fake| raft::Node {
                    id: fake.id,
                    client_address: fake.address.to_string(),
                    ..raft::Node::default()
                })
                .collect(),
            leader_id: leader,
            term: index,
            membership_index: index,
            group: state.members.group.clone(),
            node_id: self.id,
            credentials_version: None,
        };
    }

    /// Sets the id of the node's Raft group.
    pub fn join(&self, group: u8) {
        self.state.lock().members.group = vec![group; 16].into();
    }

    /// Makes the node report neither a group nor members, like one with a new disk.
    pub fn wipe(&self) {
        let region = self.region.clone();
        self.state.lock().members = raft::GetMembersResponse { region, ..Default::default() };
    }

    /// Delays the answers to a gateway's polls, like a long round trip.
    pub fn delay_polls(&self, delay: Duration) {
        self.state.lock().poll_delay = delay;
    }

    /// The connection of each poll so far.
    pub fn polled_from(&self) -> Vec<SocketAddr> {
        self.state.lock().polled_from.clone()
    }

    /// The calls so far.
    pub fn seen(&self) -> Vec<Seen> {
        self.state.lock().seen.clone()
    }

    /// The number of calls so far. Unlike [`Self::seen`], it stays cheap with thousands of them.
    pub fn calls(&self) -> usize {
        self.state.lock().seen.len()
    }

    /// The ids of the applied requests.
    pub fn applied(&self) -> Vec<String> {
        self.state.lock().applied.iter().cloned().collect()
    }

    /// Closes all connections.
    pub fn cut(&self) {
        self.link.cut();
    }

    /// Simulates SIGSTOP and SIGCONT: a frozen node keeps and accepts connections but never
    /// answers.
    pub fn freeze(&self, frozen: bool) {
        self.link.set(if frozen { proxy::State::Stalled } else { proxy::State::Open });
    }

    fn arrive<T>(
        &self,
        method: &'static str,
        request: &Request<T>,
        region: &str,
        name: &str,
    ) -> (Seen, Option<Act>) {
        let metadata = request.metadata().iter().map(|entry| match entry {
            tonic::metadata::KeyAndValueRef::Ascii(key, value) => {
                (key.to_string(), value.to_str().unwrap_or("?").to_owned())
            }
            tonic::metadata::KeyAndValueRef::Binary(key, _) => (key.to_string(), "binary".to_owned()),
        });
        let seen = Seen {
            method,
            region: region.to_owned(),
            name: name.to_owned(),
            resume_token: String::new(),
            metadata: metadata.collect(),
        };
        let mut state = self.state.lock();
        state.seen.push(seen.clone());
        if state.refuses_held && seen.metadata.contains_key(pi_proto::metadata::HELD) {
            return (seen, Some(Act::NotLeader(Some(state.members.leader_id).filter(|id| *id != 0))));
        }
        (seen, state.acts.pop_front())
    }

    async fn act(&self, act: Option<Act>, seen: &Seen) -> Result<(), Status> {
        let apply = || self.state.lock().applied.insert(seen.request_id().to_owned());
        match act {
            None | Some(Act::Stream(_) | Act::StreamThenCut(_)) => drop(apply()),
            Some(Act::Slow(delay)) => {
                tokio::time::sleep(delay).await;
                apply();
            }
            Some(Act::NotLeader(leader)) => {
                return Err(status(Code::Unavailable, reason::NO_LEADER, "not the leader", &[])
                    .retry_after(Duration::from_millis(1))
                    .not_proposed(leader)
                    .build());
            }
            Some(Act::Refuse(code, reason)) => {
                return Err(status(code, reason, "refused by the fake", &[]).build());
            }
            Some(Act::Fail(status)) => return Err(status),
            Some(Act::FailAfter(delay, status)) => {
                tokio::time::sleep(delay).await;
                return Err(status);
            }
            Some(Act::Foreign(code)) => return Err(Status::new(code, "not ours")),
            Some(Act::ApplyThenCut) => {
                apply();
                self.cut();
                std::future::pending::<()>().await;
            }
            Some(Act::Cut) => {
                self.cut();
                std::future::pending::<()>().await;
            }
            Some(Act::Hang) => std::future::pending::<()>().await,
        }
        Ok(())
    }

    fn secret(&self, name: String) -> Option<Secret> {
        Some(Secret { name, region: self.region.clone(), ..Secret::default() })
    }
}

#[tonic::async_trait]
impl Routing for Fake {
    type RelayStream = tonic::codegen::BoxStream<raft::RelayAnswers>;

    async fn relay(
        &self,
        _: Request<tonic::Streaming<raft::RelayRequests>>,
    ) -> Result<Response<Self::RelayStream>, Status> {
        Err(Status::unimplemented("no relay: every request on a stream of its own"))
    }

    async fn get_members(
        &self,
        request: Request<raft::GetMembersRequest>,
    ) -> Result<Response<raft::GetMembersResponse>, Status> {
        let remote = request.extensions().get::<pi_net::ConnectInfo>().and_then(|info| info.remote);
        self.state.lock().polled_from.extend(remote);

        let delay = self.state.lock().poll_delay;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let state = self.state.lock();
        let credentials_version = Some(state.carried.version);
        Ok(Response::new(raft::GetMembersResponse { credentials_version, ..state.members.clone() }))
    }
}

#[tonic::async_trait]
impl Secrets for Fake {
    type WatchStream = ReceiverStream<Result<WatchResponse, Status>>;

    async fn create(&self, request: Request<CreateRequest>) -> Result<Response<CreateResponse>, Status> {
        let (seen, act) = self.arrive("create", &request, &request.get_ref().region, &request.get_ref().name);
        self.act(act, &seen).await?;
        let secret = self.secret(seen.name);
        Ok(Response::new(CreateResponse { secret, ..CreateResponse::default() }))
    }

    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let (seen, act) = self.arrive("get", &request, &request.get_ref().region, &request.get_ref().name);
        self.act(act, &seen).await?;
        Ok(Response::new(GetResponse { secret: self.secret(seen.name), ..GetResponse::default() }))
    }

    async fn access(&self, _: Request<AccessRequest>) -> Result<Response<AccessResponse>, Status> {
        Err(Status::unimplemented("fake"))
    }

    async fn access_image(
        &self,
        request: Request<AccessImageRequest>,
    ) -> Result<Response<AccessImageResponse>, Status> {
        let image = &request.get_ref().image;
        let (seen, act) = self.arrive("access_image", &request, &request.get_ref().region, image);
        self.act(act, &seen).await?;
        Ok(Response::new(AccessImageResponse { registry: seen.name, ..AccessImageResponse::default() }))
    }

    async fn list(&self, request: Request<ListRequest>) -> Result<Response<ListResponse>, Status> {
        let (seen, act) = self.arrive("list", &request, &request.get_ref().region, "");
        self.act(act, &seen).await?;
        Ok(Response::new(ListResponse::default()))
    }

    async fn update(&self, _: Request<UpdateRequest>) -> Result<Response<UpdateResponse>, Status> {
        Err(Status::unimplemented("fake"))
    }

    async fn delete(&self, _: Request<DeleteRequest>) -> Result<Response<DeleteResponse>, Status> {
        Err(Status::unimplemented("fake"))
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let (seen, act) = self.arrive("watch", &request, &request.get_ref().region, &request.get_ref().name);
        let token = request.into_inner().resume_token;
        self.state.lock().seen.last_mut().unwrap().resume_token = token;
        self.act(act.clone(), &seen).await?;
        let (sender, receiver) = mpsc::channel(16);
        let fake = self.clone();
        tokio::spawn(async move {
            let (revisions, then_cut) = match act {
                Some(Act::StreamThenCut(revisions)) => (revisions, true),
                Some(Act::Stream(revisions)) => (revisions, false),
                _ => (Vec::new(), false),
            };
            for revision in revisions {
                let answer = WatchResponse {
                    revision,
                    resume_token: revision.to_string(),
                    ..WatchResponse::default()
                };
                let _ = sender.send(Ok(answer)).await;
            }
            if then_cut {
                tokio::time::sleep(Duration::from_millis(50)).await;
                fake.cut();
            }
            sender.closed().await;
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}
