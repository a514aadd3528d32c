//! Tests how the gateway handles the timing of a node's frames, and each kind of refusal.
//!
//! The mock node uses h2 directly, so that a test controls when each frame is sent.

mod deadlines;
mod retries;
mod stalled;

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response};
use pi_proto::frame;
use pi_proto::raft::v1 as raft;
use pi_proto::reason;
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_proto::secrets::v1::{
    CreateRequest, CreateResponse, GetRequest, ListRequest, ListResponse, Secret, WatchRequest, WatchResponse,
};
use pi_proto::status::{decode, status};
use pi_test_support::ignore_pauses;
use pi_types::limits::LIST_PAGE_BYTES_MAX;
use prost::Message as _;
use tokio::net::TcpListener;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::support::{self, Gateway};

const GET_MEMBERS: &str = "/pi.raft.v1.Routing/GetMembers";

/// A part of an answer.
#[derive(Clone)]
enum Part {
    Data(Bytes),
    Wait(Duration),
    /// Trailers, which are last.
    Ended(Status),
    /// Resets the stream.
    Reset,
    /// Leaves the stream open and sends nothing more.
    Hang,
}

#[derive(Default)]
struct State {
    answers: VecDeque<Vec<Part>>,
    seen: Vec<HeaderMap>,
    /// The gateway's id in each poll.
    polled_by: Vec<u64>,
    members: raft::GetMembersResponse,
    /// Leaves the relay stream open without ever reporting it ready.
    keeps_relay_open: bool,
    closed_connections: usize,
}

/// A mock node with scripted responses. When the script is empty, it returns a successful create.
#[derive(Clone)]
struct Node {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Node {
    async fn start() -> Node {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let node = Node { address: listener.local_addr().unwrap(), state: Arc::default() };
        let serving = node.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let node = serving.clone();
                tokio::spawn(async move {
                    let mut connection = h2::server::handshake(socket).await.unwrap();
                    while let Some(Ok((request, respond))) = connection.accept().await {
                        tokio::spawn(node.clone().answer(request, respond));
                    }
                    node.state.lock().unwrap().closed_connections += 1;
                });
            }
        });
        node
    }

    fn script(&self, answers: impl IntoIterator<Item = Vec<Part>>) {
        self.state.lock().unwrap().answers.extend(answers);
    }

    fn seen(&self) -> Vec<HeaderMap> {
        self.state.lock().unwrap().seen.clone()
    }

    async fn answer(
        self,
        mut request: http::Request<h2::RecvStream>,
        mut respond: h2::server::SendResponse<Bytes>,
    ) {
        let parts = self.parts_for(&request);
        if request.uri().path() == GET_MEMBERS
            && let Some(Ok(body)) = request.body_mut().data().await
        {
            let poll = raft::GetMembersRequest::decode(frame::message_of(&body).unwrap()).unwrap();
            self.state.lock().unwrap().polled_by.push(poll.gateway_id);
        }

        let mut response = Response::new(());
        response.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
        // The gateway may cancel the stream at any point.
        let Ok(mut stream) = respond.send_response(response, false) else { return };
        for part in parts {
            match part {
                Part::Data(data) => stream.send_data(data, false).unwrap(),
                Part::Wait(time) => tokio::time::sleep(time).await,
                Part::Ended(status) => {
                    let mut trailers = HeaderMap::new();
                    status.add_header(&mut trailers).unwrap();
                    drop(stream.send_trailers(trailers));
                    return;
                }
                Part::Reset => return stream.send_reset(h2::Reason::INTERNAL_ERROR),
                Part::Hang => std::future::pending().await,
            }
        }
    }

    fn parts_for(&self, request: &http::Request<h2::RecvStream>) -> Vec<Part> {
        let mut state = self.state.lock().unwrap();
        if request.uri().path() == GET_MEMBERS {
            return vec![Part::Data(frame::encode(&state.members)), ended()];
        }
        if request.uri().path() == "/pi.raft.v1.Routing/Relay" {
            // Without a relay each request has its own stream, whose frames the test controls.
            let refusal = Part::Ended(Status::unimplemented("no relay"));
            return vec![if state.keeps_relay_open { Part::Hang } else { refusal }];
        }
        state.seen.push(request.headers().clone());
        state.answers.pop_front().unwrap_or_else(|| vec![created(), ended()])
    }
}

/// Nodes 1, 2, … of the region `eu`; the first leads.
async fn nodes<const N: usize>() -> [Node; N] {
    let mut all = Vec::new();
    for _ in 0..N {
        all.push(Node::start().await);
    }
    let members = (1..).zip(&all).map(|(id, node)| raft::Node {
        id,
        raft_address: String::new(),
        client_address: node.address.to_string(),
        ..raft::Node::default()
    });
    let members = raft::GetMembersResponse {
        cluster: "test".to_owned(),
        region: "eu".to_owned(),
        nodes: members.collect(),
        leader_id: 1,
        term: 1,
        membership_index: 1,
        ..Default::default()
    };
    all.iter().for_each(|node| node.state.lock().unwrap().members = members.clone());
    all.try_into().unwrap_or_else(|_| unreachable!("N were started"))
}

fn created() -> Part {
    created_with("a")
}

fn created_with(name: &str) -> Part {
    let secret = Secret { name: name.to_owned(), ..Secret::default() };
    Part::Data(frame::encode(&CreateResponse { secret: Some(secret), ..CreateResponse::default() }))
}

fn watch_event(revision: u64) -> Part {
    Part::Data(frame::encode(&WatchResponse { revision, ..WatchResponse::default() }))
}

fn ended() -> Part {
    Part::Ended(Status::new(Code::Ok, ""))
}

/// A refusal without the `pi-not-proposed` trailer.
fn refused(code: Code, reason: &'static str) -> Vec<Part> {
    vec![Part::Ended(status(code, reason, "refused by the test", &[]).build())]
}

fn not_proposed(reason: &'static str, leader: Option<u64>) -> Vec<Part> {
    let refusal = status(Code::Unavailable, reason, "refused by the test", &[]);
    vec![Part::Ended(refusal.not_proposed(leader).build())]
}

/// Starts a gateway for these nodes and waits until it has found the leader.
async fn gateway(nodes: &[Node], settings: &[(&str, &str)]) -> SecretsClient<Channel> {
    gateway_and_address(nodes, settings).await.1
}

async fn gateway_and_address(
    nodes: &[Node],
    settings: &[(&str, &str)],
) -> (SocketAddr, SecretsClient<Channel>) {
    let regions = [("eu", nodes.iter().map(|node| node.address).collect())];
    let config = support::config("insecure_plaintext = true\nnodes.refresh_ms = 60000", &regions, settings);
    let gateway = Gateway::serve(config).await;
    gateway.until_available("eu").await;
    (gateway.address, SecretsClient::new(gateway.channel().await))
}

fn create() -> CreateRequest {
    CreateRequest { region: "eu".to_owned(), name: "a".to_owned(), ..CreateRequest::default() }
}

fn watch() -> WatchRequest {
    WatchRequest { region: "eu".to_owned(), ..WatchRequest::default() }
}

/// Code and reason.
fn kind(status: &Status) -> (Code, Option<String>) {
    (status.code(), decode(status).reason)
}

fn is(code: Code, reason: &str) -> (Code, Option<String>) {
    (code, Some(reason.to_owned()))
}

const ONE_STREAM: (&str, &str) = ("limits.streams_per_region_max", "1");

/// Starts a gateway whose only stream permit is held by the returned stream.
async fn at_stream_limit(node: &Node) -> (SecretsClient<Channel>, tonic::Streaming<WatchResponse>) {
    let mut raw = gateway(std::slice::from_ref(node), &[ONE_STREAM]).await;
    node.script([vec![watch_event(1), Part::Hang]]);
    let taken = raw.watch(watch()).await.unwrap().into_inner();
    (raw, taken)
}

#[tokio::test]
async fn a_unary_response_with_late_trailers_is_not_shed() {
    let [node] = nodes().await;
    let (mut raw, _taken) = at_stream_limit(&node).await;
    let pause = || Part::Wait(Duration::from_millis(200));
    // A message of several HTTP/2 frames, with a split inside its length prefix.
    let large = "n".repeat(50_000);
    let Part::Data(bytes) = created_with(&large) else { unreachable!() };
    let torn = [bytes.slice(..3), bytes.slice(3..20_000), bytes.slice(20_000..)].map(Part::Data);
    let [start, middle, end] = torn;
    node.script([
        vec![created(), pause(), ended()],
        vec![start, pause(), middle, pause(), end, pause(), ended()],
    ]);
    for name in ["a", &large] {
        let answer = raw.create(create()).await.unwrap().into_inner();
        assert!(answer.secret.unwrap().name == name, "the response is complete");
    }
    assert_eq!(node.seen().len(), 3, "no request was retried");
}

#[tokio::test]
async fn at_the_limit_a_stream_is_refused_before_it_is_sent() {
    let [node] = nodes().await;
    let (mut raw, _taken) = at_stream_limit(&node).await;
    node.script([vec![watch_event(1), Part::Hang]]);

    let error = raw.watch(watch()).await.unwrap_err();
    assert_eq!(kind(&error), is(Code::Unavailable, reason::OVERLOADED));
    assert_eq!(node.seen().len(), 1);
}

#[tokio::test]
async fn the_longest_page_of_a_list_passes_at_the_limit_of_streams() {
    let [node] = nodes().await;
    let (mut raw, _taken) = at_stream_limit(&node).await;
    let secret = Secret { name: "n".repeat(LIST_PAGE_BYTES_MAX), ..Secret::default() };
    let page = ListResponse { secrets: vec![secret], ..ListResponse::default() };
    node.script([vec![Part::Data(frame::encode(&page)), ended()]]);

    let listed = raw.list(ListRequest { region: "eu".to_owned(), ..ListRequest::default() }).await.unwrap();
    assert!(listed.into_inner() == page, "the response is complete");
}

#[tokio::test]
async fn a_write_whose_answer_never_ends_has_an_unknown_outcome() {
    let all: [Node; 1] = nodes().await;
    let mut raw = gateway(&all, &[("limits.deadline_default_ms", "1000")]).await;
    all[0].script([vec![created(), Part::Hang]]);

    let error = raw.create(create()).await.unwrap_err();
    assert_eq!(decode(&error).reason.as_deref(), Some(reason::OUTCOME_UNKNOWN));
}

fn timeout_of(request: &HeaderMap) -> Duration {
    pi_proto::timeout::parse(request["grpc-timeout"].as_bytes()).unwrap()
}

#[tokio::test]
async fn the_gateways_deadline_applies_only_to_the_first_message() {
    ignore_pauses();
    let [node] = nodes().await;
    let mut raw = gateway(std::slice::from_ref(&node), &[("limits.deadline_max_ms", "300")]).await;
    let with_timeout = |seconds| {
        let mut request = Request::new(watch());
        request.set_timeout(Duration::from_secs(seconds));
        request
    };
    let late = Part::Wait(Duration::from_millis(500));
    node.script([vec![watch_event(1), late, watch_event(2), Part::Hang], vec![Part::Hang]]);
    let mut stream = raw.watch(with_timeout(3_600)).await.unwrap().into_inner();
    for revision in [1, 2] {
        assert_eq!(stream.message().await.unwrap().unwrap().revision, revision);
    }
    assert!(timeout_of(&node.seen()[0]) > Duration::from_secs(3_500), "{:?}", node.seen()[0]);

    let started = Instant::now();
    let error = raw.watch(with_timeout(3_600)).await.unwrap_err();
    assert_eq!(kind(&error), is(Code::DeadlineExceeded, reason::REGION_UNAVAILABLE));
    // Without the setting it would take 60 s. `tests/sim` checks the exact time.
    assert!(started.elapsed() < Duration::from_secs(30), "{:?}", started.elapsed());
}

#[tokio::test]
async fn an_overloaded_leader_stays_the_leader_and_its_refusal_is_not_retried() {
    let all: [Node; 3] = nodes().await;
    let mut raw = gateway(&all, &[]).await;
    // The leader names itself or no leader. Neither suggests that another node leads.
    for leader in [Some(1), None] {
        let before = all[0].seen().len();
        all[0].script([not_proposed(reason::OVERLOADED, leader)]);
        let error = raw.create(create()).await.unwrap_err();
        assert_eq!(kind(&error), is(Code::Unavailable, reason::OVERLOADED));
        assert!(!decode(&error).not_proposed && decode(&error).leader.is_none());

        raw.create(create()).await.unwrap();
        assert_eq!(all[0].seen().len() - before, 2);
    }
    assert_eq!((all[1].seen().len(), all[2].seen().len()), (0, 0), "no follower got a request");
}

#[tokio::test]
async fn an_admission_error_after_an_unanswered_write_is_an_unknown_outcome() {
    let [node] = nodes().await;
    let mut raw = gateway(std::slice::from_ref(&node), &[]).await;
    for (code, reason) in [
        (Code::Unauthenticated, reason::UNAUTHENTICATED),
        (Code::PermissionDenied, reason::PERMISSION_DENIED),
        (Code::Unavailable, reason::REGION_UNAVAILABLE),
        (Code::ResourceExhausted, reason::STORAGE_FULL),
        (Code::ResourceExhausted, reason::RATE_LIMITED),
        (Code::FailedPrecondition, reason::UPGRADE_NOT_FINAL),
        (Code::FailedPrecondition, reason::REQUEST_TOO_OLD),
        (Code::InvalidArgument, reason::REQUEST_FROM_FUTURE),
        (Code::InvalidArgument, reason::WRONG_REGION),
        (Code::Unimplemented, reason::UNKNOWN_METHOD),
        (Code::FailedPrecondition, reason::LAST_OPERATOR),
        (Code::FailedPrecondition, reason::MACHINE_ALIVE),
        (Code::DataLoss, reason::PAYLOAD_UNREADABLE),
        (Code::FailedPrecondition, "REASON_OF_A_LATER_VERSION"),
    ] {
        node.script([vec![Part::Reset], refused(code, reason)]);
        let error = raw.create(create()).await.unwrap_err();
        assert_eq!(kind(&error), is(Code::Unavailable, reason::OUTCOME_UNKNOWN), "{code:?}");
        node.script([refused(code, reason)]);
        assert_eq!(kind(&raw.create(create()).await.unwrap_err()), is(code, reason), "the only attempt");
    }
    // The state machine's refusals are final, because it deduplicates by request id.
    for (code, reason) in
        [(Code::AlreadyExists, reason::SECRET_EXISTS), (Code::ResourceExhausted, reason::QUOTA_EXCEEDED)]
    {
        node.script([vec![Part::Reset], refused(code, reason)]);
        assert_eq!(kind(&raw.create(create()).await.unwrap_err()), is(code, reason));
    }
}

#[tokio::test]
async fn an_unanswered_read_never_has_an_unknown_outcome() {
    let [node] = nodes().await;
    let mut raw = gateway(std::slice::from_ref(&node), &[("nodes.unavailable_after_ms", "200")]).await;
    let get = || GetRequest { region: "eu".to_owned(), ..GetRequest::default() };
    node.script(std::iter::repeat_n(vec![Part::Reset], 1_000));
    let error = raw.get(get()).await.unwrap_err();
    assert_eq!(kind(&error), is(Code::Unavailable, reason::REGION_UNAVAILABLE), "{error}");
    assert!(decode(&error).retry_after.is_some(), "{error}");
    let error = raw.create(create()).await.unwrap_err();
    assert_eq!(kind(&error), is(Code::Unavailable, reason::OUTCOME_UNKNOWN), "{error}");

    // For a read, an admission error passes through even after an unanswered attempt.
    node.state.lock().unwrap().answers.clear();
    node.script([vec![Part::Reset], refused(Code::PermissionDenied, reason::PERMISSION_DENIED)]);
    assert_eq!(
        kind(&raw.get(get()).await.unwrap_err()),
        is(Code::PermissionDenied, reason::PERMISSION_DENIED)
    );

    // If a response is interrupted, a watch can be resumed, but a write has an unknown outcome.
    node.script([vec![watch_event(1), Part::Wait(Duration::from_millis(50)), Part::Reset]]);
    let mut stream = raw.watch(watch()).await.unwrap().into_inner();
    stream.message().await.unwrap();
    assert_eq!(kind(&stream.message().await.unwrap_err()), is(Code::Unavailable, reason::REGION_UNAVAILABLE));
    node.script([vec![created(), Part::Wait(Duration::from_millis(50)), Part::Reset]]);
    assert_eq!(
        kind(&raw.create(create()).await.unwrap_err()),
        is(Code::Unavailable, reason::OUTCOME_UNKNOWN)
    );
}

#[tokio::test]
async fn a_contacts_connection_is_closed_once_the_members_are_known() {
    let [node] = nodes().await;
    node.state.lock().unwrap().keeps_relay_open = true;
    let mut raw = gateway(std::slice::from_ref(&node), &[]).await;
    let closed = async {
        while node.state.lock().unwrap().closed_connections == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), closed).await.expect("the connection is closed");
    raw.create(create()).await.unwrap();
}

#[tokio::test]
async fn a_stream_outlives_its_nodes_membership() {
    let all: [Node; 2] = nodes().await;
    let mut raw = gateway(&all, &[("nodes.refresh_ms", "20")]).await;
    all[0].script([vec![watch_event(1), Part::Wait(Duration::from_millis(500)), watch_event(2), Part::Hang]]);
    let mut stream = raw.watch(watch()).await.unwrap().into_inner();
    for node in &all {
        let members = &mut node.state.lock().unwrap().members;
        members.nodes.remove(0);
        (members.leader_id, members.term, members.membership_index) = (2, 2, 2);
    }
    for revision in [1, 2] {
        assert_eq!(stream.message().await.unwrap().unwrap().revision, revision);
    }
}

/// Each gateway polls the node as a contact, and then over another connection as a member.
#[tokio::test]
async fn each_gateway_polls_with_one_id_over_all_of_its_connections() {
    let all: [Node; 1] = nodes().await;
    let _gateways = [gateway(&all, &[]).await, gateway(&all, &[]).await];

    let polls = all[0].state.lock().unwrap().polled_by.clone();
    assert!(polls.len() >= 4, "{polls:?}");
    assert_eq!(BTreeSet::from_iter(polls).len(), 2);
}
