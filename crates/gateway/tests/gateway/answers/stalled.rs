//! Clients that stop in the middle of a request, or of its answer, must not block other clients.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use tokio::net::TcpSocket;
use tokio::time::timeout;

use super::*;

const WATCH: &str = "/pi.secrets.v1.Secrets/Watch";
const BACKUP: &str = "/pi.admin.v1.Admin/Backup";
const HANG_GUARD: Duration = Duration::from_secs(60);
/// More than a client's receive window.
const LONG_BYTES: usize = 1024 * 1024;

/// A client at an address of its own, which sends and reads only what a test asks for.
struct SlowClient(SendRequest<Bytes>);

impl SlowClient {
    async fn connect(gateway: SocketAddr) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
        let socket = socket.connect(gateway).await.unwrap();
        socket.set_nodelay(true).unwrap();

        let mut builder = h2::client::Builder::new();
        let handshake = builder.initial_connection_window_size(1 << 30).handshake(socket);
        let (sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        Self(sender)
    }

    /// Sends only the headers of a request.
    async fn begin(&self, path: &str) -> (ResponseFuture, SendStream<Bytes>) {
        let request = http::Request::post(format!("http://gateway{path}"))
            .header("content-type", "application/grpc")
            .header("grpc-timeout", "1H");
        self.0.clone().ready().await.unwrap().send_request(request.body(()).unwrap(), false).unwrap()
    }

    /// Asks for a long answer, and reads only its headers.
    async fn leave_unread(&self, node: &Node, path: &str) -> RecvStream {
        node.script([vec![Part::Data(vec![0; LONG_BYTES].into()), ended()]]);
        let (answer, mut request) = self.begin(path).await;
        request.send_data(frame::encode(&watch()), true).unwrap();

        let answer = answer.await.unwrap();
        assert!(Status::from_header_map(answer.headers()).is_none(), "{:?}", answer.headers());
        answer.into_body()
    }
}

/// The length and the status of an answer.
async fn read_to_end(mut answer: RecvStream) -> (usize, Status) {
    let mut length = 0;
    while let Some(data) = answer.data().await {
        let received = data.unwrap().len();
        answer.flow_control().release_capacity(received).unwrap();
        length += received;
    }
    (length, Status::from_header_map(&answer.trailers().await.unwrap().unwrap()).unwrap())
}

#[tokio::test]
async fn unread_answers_do_not_block_the_connection_to_a_node() {
    let [node] = nodes().await;
    let (address, mut other) = gateway_and_address(std::slice::from_ref(&node), &[]).await;
    let slow = SlowClient::connect(address).await;

    // Together they exceed the connection's window.
    let backup = slow.leave_unread(&node, BACKUP).await;
    let mut unread = Vec::new();
    for _ in 0..100 {
        unread.push(slow.leave_unread(&node, WATCH).await);
    }
    other.create(create()).await.unwrap();

    let (_, oldest) = read_to_end(unread.remove(0)).await;
    assert_eq!(kind(&oldest), is(Code::Unavailable, reason::REGION_UNAVAILABLE));
    assert!(oldest.message().contains("did not read"), "{oldest}");
    for kept in [unread.pop().unwrap(), backup] {
        let (length, status) = read_to_end(kept).await;
        assert_eq!((length, status.code()), (LONG_BYTES, Code::Ok));
    }
}

#[tokio::test]
async fn unread_answers_leave_streams_to_clients_that_read() {
    let [node] = nodes().await;
    let settings = [("limits.streams_per_region_max", "4")];
    let (address, mut other) = gateway_and_address(std::slice::from_ref(&node), &settings).await;
    node.script([vec![watch_event(1), Part::Hang]]);
    let mut idle = other.watch(watch()).await.unwrap().into_inner();
    idle.message().await.unwrap();

    let slow = SlowClient::connect(address).await;
    let mut unread = Vec::new();
    for _ in 0..3 {
        unread.push(slow.leave_unread(&node, WATCH).await);
    }

    let admitted = async {
        loop {
            node.script([vec![watch_event(1), watch_event(2), Part::Hang]]);
            if other.watch(watch()).await.is_ok() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(HANG_GUARD, admitted).await.expect("another client gets a stream");

    // The idle watch is older, but it waits for its node and not for its client.
    let mut codes = Vec::new();
    for answer in unread {
        codes.push(read_to_end(answer).await.1.code());
    }
    codes.retain(|code| *code != Code::Ok);
    assert_eq!(codes, [Code::Unavailable]);
}

#[tokio::test]
async fn incomplete_requests_of_one_address_take_half_of_a_limit() {
    for (setting, bytes) in [("limits.requests_max", 0), ("limits.large_requests_max", 40_000)] {
        let [node] = nodes().await;
        let (address, mut other) = gateway_and_address(&[node], &[(setting, "4")]).await;
        let slow = SlowClient::connect(address).await;

        let (mut answers, mut requests) = (FuturesUnordered::new(), Vec::new());
        for _ in 0..4 {
            let (answer, mut request) = slow.begin(WATCH).await;
            request.send_data(vec![0; bytes].into(), false).unwrap();
            answers.push(answer);
            requests.push(request);
        }

        for _ in 0..2 {
            let refusal = Status::from_header_map(answers.next().await.unwrap().unwrap().headers()).unwrap();
            assert_eq!(kind(&refusal), is(Code::Unavailable, reason::OVERLOADED), "{setting}");
            assert!(refusal.message().contains("from address 127.0.0.2"), "{refusal}");
        }
        other.create(CreateRequest { payload: vec![0; bytes], ..create() }).await.unwrap();
    }
}
