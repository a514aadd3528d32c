//! Clients that stop in the middle of a request, or of its answer, must not block other clients.
//!
//! The gateway closes connections once unread answers exceed 256 MiB together, or occupy more than
//! half of a region's streams. The mock `Node` and its scripted `Part`s are in `answers.rs`.

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use pi_proto::nodes::v1::nodes_client::NodesClient;
use pi_test_support::until;
use tokio::net::TcpSocket;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::*;
use crate::support::LONG_DEADLINE;

const WATCH: &str = "/pi.secrets.v1.Secrets/Watch";
const HANG_GUARD: Duration = Duration::from_secs(60);
/// More than a client's receive window.
static LONG: [u8; 1 << 20] = [0; _];

/// A client at an address of its own, which sends and reads only what a test asks for.
struct SlowClient {
    sender: SendRequest<Bytes>,
    connection: JoinHandle<Result<(), h2::Error>>,
}

impl SlowClient {
    async fn connect(gateway: SocketAddr) -> Self {
        Self::connect_from("127.0.0.2", gateway).await
    }

    async fn connect_from(address: &str, gateway: SocketAddr) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(format!("{address}:0").parse().unwrap()).unwrap();
        let socket = socket.connect(gateway).await.unwrap();
        socket.set_nodelay(true).unwrap();

        let mut builder = h2::client::Builder::new();
        let handshake = builder.initial_connection_window_size(1 << 30).handshake(socket);
        let (sender, connection) = handshake.await.unwrap();
        Self { sender, connection: tokio::spawn(connection) }
    }

    /// Sends only the headers of a request.
    async fn begin(&self) -> Result<(ResponseFuture, SendStream<Bytes>), h2::Error> {
        let request = http::Request::post(format!("http://gateway{WATCH}"))
            .header("content-type", "application/grpc")
            .header("grpc-timeout", "1H");
        self.sender.clone().ready().await?.send_request(request.body(()).unwrap(), false)
    }

    /// Asks for a long answer, and reads only its headers.
    async fn leave_unread(&self, node: &Node) -> Result<RecvStream, h2::Error> {
        node.script([vec![Part::Data(Bytes::from_static(&LONG)), ended()]]);
        let (answer, mut request) = self.begin().await?;
        request.send_data(frame::encode(&watch()), true)?;

        let answer = answer.await?;
        assert!(Status::from_header_map(answer.headers()).is_none(), "{:?}", answer.headers());
        Ok(answer.into_body())
    }

    /// Leaves `count` answers unread, and waits until the gateway closes the connection for it.
    async fn stall_until_closed(self, node: &Node, count: usize) {
        let mut unread = Vec::new();
        while unread.len() < count
            && let Ok(answer) = self.leave_unread(node).await
        {
            unread.push(answer);
        }
        _ = timeout(HANG_GUARD, self.connection).await.expect("the connection is closed");
    }
}

async fn assert_whole(mut answer: RecvStream) {
    let mut length = 0;
    while let Some(data) = answer.data().await {
        let received = data.unwrap().len();
        answer.flow_control().release_capacity(received).unwrap();
        length += received;
    }

    let status = Status::from_header_map(&answer.trailers().await.unwrap().unwrap()).unwrap();
    assert_eq!((length, status.code()), (LONG.len(), Code::Ok));
}

#[tokio::test]
async fn unread_answers_do_not_block_the_connection_to_a_node() {
    let [node] = nodes().await;
    let (address, mut other) = gateway_and_address(std::slice::from_ref(&node), &[]).await;
    let slow = SlowClient::connect(address).await;

    let mut unread = Vec::new();
    for _ in 0..100 {
        unread.push(slow.leave_unread(&node).await.unwrap());
    }
    other.create(create()).await.unwrap();

    assert_whole(unread.remove(0)).await;
}

#[tokio::test]
async fn too_much_unread_data_closes_only_the_connection_with_the_most() {
    let [node] = nodes().await;
    let (address, _) = gateway_and_address(std::slice::from_ref(&node), &[]).await;
    let paused = SlowClient::connect(address).await;
    let oldest = paused.leave_unread(&node).await.unwrap();

    SlowClient::connect(address).await.stall_until_closed(&node, 300).await;

    assert_whole(oldest).await;
}

#[tokio::test]
async fn unread_answers_leave_streams_to_clients_that_read() {
    let [node] = nodes().await;
    let settings = [("limits.streams_per_region_max", "4")];
    let (address, mut other) = gateway_and_address(std::slice::from_ref(&node), &settings).await;
    node.script([vec![watch_event(1), Part::Hang]]);
    let mut idle = other.watch(watch()).await.unwrap().into_inner();
    idle.message().await.unwrap();

    SlowClient::connect(address).await.stall_until_closed(&node, 3).await;

    node.script([vec![watch_event(1), watch_event(2), Part::Hang]]);
    other.watch(watch()).await.expect("the closed connection's permits are free");
    assert!(idle.message().now_or_never().is_none(), "the idle watch is still open");
}

#[tokio::test]
async fn kubelets_and_tenants_take_no_streams_from_each_other() {
    let [node] = nodes().await;
    let (address, mut tenant) = gateway_and_address(std::slice::from_ref(&node), &[ONE_STREAM]).await;
    node.script(std::iter::repeat_n(vec![watch_event(1), Part::Hang], 3));
    let kubelet = NodesClient::connect(format!("http://{address}")).await.unwrap();
    let watch_machine = async || {
        let request = pi_proto::nodes::v1::WatchRequest { region: watch().region, ..Default::default() };
        kubelet.clone().watch(request).await
    };

    let _first = watch_machine().await.unwrap();
    let _of_tenant = tenant.watch(watch()).await.expect("the kubelet has left the only permit");
    watch_machine().await.expect("a kubelet needs no permit of the tenants");
}

#[tokio::test]
async fn incomplete_requests_of_one_address_take_half_of_a_limit() {
    for (setting, bytes) in [("limits.requests_max", 0), ("limits.large_requests_max", 40_000)] {
        let [node] = nodes().await;
        let (address, mut other) = gateway_and_address(&[node], &[(setting, "4")]).await;

        let (mut answers, mut requests) = (FuturesUnordered::new(), Vec::new());
        // An address may hold half of what is free. Each sends four requests: the first address
        // gets two of the four permits, and the second gets one. The last is left for `other`.
        for (source, refused) in [("127.0.0.2", 2), ("127.0.0.3", 3)] {
            let slow = SlowClient::connect_from(source, address).await;
            for _ in 0..4 {
                let (answer, mut request) = slow.begin().await.unwrap();
                request.send_data(vec![0; bytes].into(), false).unwrap();
                answers.push(answer);
                requests.push(request);
            }

            for _ in 0..refused {
                let answer = timeout(HANG_GUARD, answers.next()).await.unwrap().unwrap().unwrap();
                let refusal = Status::from_header_map(answer.headers()).unwrap();
                assert_eq!(kind(&refusal), is(Code::Unavailable, reason::OVERLOADED), "{setting}");
                assert!(refusal.message().contains(&format!("from address {source}")), "{refusal}");
            }
        }
        other.create(CreateRequest { payload: vec![0; bytes], ..create() }).await.unwrap();
    }
}

#[tokio::test]
async fn a_small_request_in_several_frames_is_not_a_large_one() {
    let all: [Node; 1] = nodes().await;
    let settings = [("limits.large_requests_max", "1"), LONG_DEADLINE];
    let (address, mut other) = gateway_and_address(&all, &settings).await;
    all[0].script([vec![Part::Hang]]);
    tokio::spawn(async move { other.create(CreateRequest { payload: vec![0; 20_000], ..create() }).await });
    until("the large request arrives", async || all[0].seen().len() == 1).await;

    let (answer, mut request) = SlowClient::connect(address).await.begin().await.unwrap();
    let mut body = frame::encode(&watch());
    request.send_data(body.split_to(frame::PREFIX_BYTES), false).unwrap();
    request.send_data(body, true).unwrap();

    let refusal = Status::from_header_map(answer.await.unwrap().headers());
    assert!(refusal.is_none(), "{refusal:?}");
}
