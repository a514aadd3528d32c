//! Tests the PROXY header with stored bytes. The end-to-end tests have real load balancers.

use std::io;

use hyper_util::rt::TokioIo;
use pi_proto::metadata::{AUDITED_ADDRESS, CLIENT_ADDRESS};
use pi_proto::reason;
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_test_support::node::Fake;
use pi_test_support::{HANG_GUARD, ignore_pauses};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::support::{Gateway, assert_refused, config, get};

const BALANCER: &str = "127.0.0.5";
const LISTED: (&str, &str) = ("proxy_protocol_from", r#"["127.0.0.4/30"]"#);
const V1: &[u8] = b"PROXY TCP4 192.0.2.21 192.0.2.1 40000 7100\r\n";
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// A header of version 2 for the caller 192.0.2.22, which an optional field pads to `bytes`.
fn v2(bytes: u16) -> Vec<u8> {
    let addresses = [192, 0, 2, 22, 192, 0, 2, 1, 0x9c, 0x40, 0x1b, 0xbc];
    let (length, padding) = ((bytes - 16).to_be_bytes(), (bytes - 31).to_be_bytes());
    let mut header = [V2_SIGNATURE, b"\x21\x11", &length, &addresses, b"\x04", &padding].concat();
    header.resize(bytes.into(), 0);
    header
}

async fn open(gateway: &Gateway, from: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(format!("{from}:0").parse().unwrap()).unwrap();
    let stream = socket.connect(gateway.address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// Sends a request over a connection, which stays open as long as the result.
async fn call_over(stream: TcpStream) -> Result<SecretsClient<Channel>, Status> {
    let mut unused = Some(TokioIo::new(stream));
    let connect = move |_| std::future::ready(unused.take().ok_or_else(|| io::Error::other("closed")));
    let endpoint = Endpoint::from_static("http://gateway.invalid");

    let mut client = SecretsClient::new(endpoint.connect_with_connector_lazy(tower::service_fn(connect)));
    client.get(get()).await?;
    Ok(client)
}

async fn call(gateway: &Gateway, from: &str, header: &[u8]) -> Result<SecretsClient<Channel>, Status> {
    let mut stream = open(gateway, from).await;
    stream.write_all(header).await.unwrap();
    call_over(stream).await
}

async fn assert_closed_without_answer(mut stream: TcpStream) {
    let read = timeout(HANG_GUARD, stream.read(&mut [0])).await.unwrap();
    assert!(!matches!(read, Ok(1)));
}

#[tokio::test]
async fn a_node_gets_the_address_in_the_header_and_never_takes_it_for_local() {
    ignore_pauses();
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::with(&[&node], &[LISTED]).await;

    for (header, audited, outside) in [
        (V1, "192.0.2.21", "192.0.2.21"),
        (&v2(2_048), "192.0.2.22", "192.0.2.22"),
        (b"PROXY TCP6 2001:db8::7 2001:db8::1 40000 7100\r\n", "2001:db8::7", "2001:db8::7"),
        (b"PROXY TCP6 ::ffff:192.0.2.23 ::ffff:192.0.2.1 40000 7100\r\n", "192.0.2.23", "192.0.2.23"),
        (b"PROXY TCP4 127.0.0.1 127.0.0.1 40000 7100\r\n", "127.0.0.1", "unknown"),
        (b"PROXY TCP6 ::ffff:127.0.0.1 ::1 40000 7100\r\n", "127.0.0.1", "unknown"),
        (b"PROXY UNKNOWN\r\n", BALANCER, "unknown"),
        // The command LOCAL, whose addresses must be ignored.
        (&[V2_SIGNATURE, b"\x20", &v2(40)[13..]].concat(), BALANCER, "unknown"),
    ] {
        call(&gateway, BALANCER, header).await.unwrap();
        let seen = node.seen().pop().unwrap().metadata;
        assert_eq!([&seen[AUDITED_ADDRESS], &seen[CLIENT_ADDRESS]], [audited, outside]);
    }
}

#[tokio::test]
async fn a_header_may_arrive_in_pieces() {
    ignore_pauses();
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::with(&[&node], &[LISTED]).await;

    for (header, caller) in [(V1, "192.0.2.21"), (&v2(40), "192.0.2.22")] {
        let mut stream = open(&gateway, BALANCER).await;
        for byte in header {
            stream.write_u8(*byte).await.unwrap();
            tokio::task::yield_now().await;
        }
        call_over(stream).await.unwrap();
        assert_eq!(node.seen().pop().unwrap().metadata[AUDITED_ADDRESS], caller);
    }
}

#[tokio::test]
async fn only_listed_addresses_may_and_must_send_a_header() {
    ignore_pauses();
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::with(&[&node], &[LISTED]).await;

    let missing = call(&gateway, BALANCER, b"").await.unwrap_err();
    assert_refused(&missing, Code::Unavailable, reason::PROXY_HEADER_MISSING);
    for (from, header) in [
        ("127.0.0.8", V1),
        ("127.0.0.8", &v2(40)),
        (BALANCER, &v2(2_049)),
        (BALANCER, b"PROXY TCP4 192.0.2.256 192.0.2.1 40000 7100\r\n"),
        // A caller's own header follows the balancer's.
        (BALANCER, &[V1, &v2(40)].concat()),
    ] {
        call(&gateway, from, header).await.unwrap_err();
    }
    assert!(node.seen().is_empty());

    // A reload changes the rule for new connections only.
    let mut earlier = call(&gateway, BALANCER, V1).await.unwrap();
    (gateway.reloader)(&config("insecure_plaintext = true", &[("eu", vec![node.address])], &[]));
    call(&gateway, BALANCER, V1).await.unwrap_err();
    call(&gateway, BALANCER, b"").await.unwrap();
    earlier.get(get()).await.unwrap();

    let audited = Vec::from_iter(node.seen().iter().map(|seen| seen.metadata[AUDITED_ADDRESS].clone()));
    assert_eq!(audited, ["192.0.2.21", BALANCER, "192.0.2.21"]);
}

#[tokio::test]
async fn the_limit_of_an_address_applies_to_each_caller_and_not_to_the_balancer() {
    ignore_pauses();
    let node = Fake::start(1, "eu").await;
    let settings = [LISTED, ("limits.connections_per_address_max", "1")];
    let gateway = Gateway::start(&[("eu", vec![node.address])], &settings).await;

    let _first = call(&gateway, BALANCER, V1).await.unwrap();
    let _other = call(&gateway, BALANCER, &v2(40)).await.unwrap();
    let refused = call(&gateway, BALANCER, V1).await.unwrap_err();
    assert_refused(&refused, Code::Unavailable, reason::OVERLOADED);
    assert!(refused.message().contains("from address 192.0.2.21"), "{refused}");
}

#[tokio::test]
async fn an_unfinished_header_counts_towards_all_connections_until_it_times_out() {
    ignore_pauses();
    let node = Fake::start(1, "eu").await;
    let settings = [LISTED, ("limits.connections_max", "1")];
    let gateway = Gateway::start(&[("eu", vec![node.address])], &settings).await;

    let mut slow = open(&gateway, BALANCER).await;
    slow.write_all(&V1[..20]).await.unwrap();
    let refused = call(&gateway, "127.0.0.1", b"").await.unwrap_err();
    assert_refused(&refused, Code::Unavailable, reason::OVERLOADED);
    call(&gateway, BALANCER, V1).await.unwrap_err();

    assert_closed_without_answer(slow).await;
    call(&gateway, BALANCER, V1).await.unwrap();
}
