//! Tests of acceptors, connectors and streams over real loopback sockets.

use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use pi_auth::pki::{Issued, Validity};
use pi_runtime::files;
use pi_runtime::shutdown::Shutdown;
use pi_test_support::certificates::Authority;
use pi_test_support::http::{Answer, Server};
use pi_test_support::proxy::{Link, Proxy, Route};
use pi_test_support::until;
use tokio::io::{AsyncReadExt as _, AsyncWrite as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(20);
const HOSTS: &[&str] = &["localhost", "127.0.0.1"];

fn peer(authority: &Authority, uri: &str) -> Security {
    Security::load(authority.paths(Some(authority.pair(uri, HOSTS)))).unwrap()
}

fn user(authority: &Authority) -> Security {
    Security::load(authority.paths(None)).unwrap()
}

/// Starts an echo server and returns its address.
async fn echo(security: &Security, clients: ClientAuth) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let acceptor = security.acceptor(clients).unwrap();
    tokio::spawn(async move {
        let connections = incoming(listener.into(), None, acceptor, "test");
        tokio::pin!(connections);
        while let Some(Ok(stream)) = connections.next().await {
            tokio::spawn(async move {
                let (mut read, mut write) = tokio::io::split(stream);
                _ = tokio::io::copy(&mut read, &mut write).await;
            });
        }
    });
    address
}

async fn exchange(connector: &Connector, address: &str) -> std::io::Result<Stream> {
    let both = async {
        let mut stream = connector.connect(address).await?;
        stream.write_all(b"x").await?;
        stream.flush().await?;
        stream.read_exact(&mut [0]).await?;
        Ok(stream)
    };
    tokio::time::timeout(TIMEOUT, both).await.expect("a connection hangs")
}

#[tokio::test]
async fn concurrent_connections_are_limited_per_address() {
    let address = echo(&Security::Plaintext, ClientAuth::None).await;
    let connector = Security::Plaintext.connector(ServerAuth::Name).unwrap();
    let mut held = Vec::new();
    for _ in 0..listen::CONNECTIONS_PER_ADDRESS_MAX {
        held.push(exchange(&connector, &address).await.unwrap());
    }
    assert!(exchange(&connector, &address).await.is_err());
    held.pop();
    let again = async { while exchange(&connector, &address).await.is_err() {} };
    tokio::time::timeout(TIMEOUT, again).await.expect("a closed connection frees its permit");
}

fn nodes() -> Expected {
    Expected::node_of(&"c".parse().unwrap(), &"r".parse().unwrap())
}

const NODE: &str = "pi://c/region/r/node/1";

#[tokio::test]
async fn both_sides_see_the_peers_identity_and_address() {
    let authority = Authority::of("c");
    let node = peer(&authority, NODE);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let acceptor = node.acceptor(ClientAuth::Required(nodes())).unwrap();
    let connector = node.connector(ServerAuth::Peer(nodes())).unwrap();
    let (served, connected) = tokio::join!(
        async { acceptor.accept(listener.accept().await.unwrap().0.into()).await.unwrap() },
        async { connector.connect(&address).await.unwrap() },
    );
    for side in [&served, &connected] {
        assert!(side.is_tls());
        assert_eq!(side.info().peer.as_deref(), Some(&NODE.parse().unwrap()));
        assert!(side.info().remote.unwrap().ip().is_loopback());
    }
}

#[tokio::test]
async fn a_user_verifies_a_server_by_the_dialled_name() {
    let authority = Authority::of("c");
    let address = echo(&peer(&authority, "pi://c/gateway/g"), ClientAuth::None).await;
    let connector = user(&authority).connector(ServerAuth::Name).unwrap();
    exchange(&connector, &address).await.unwrap();
    let port = address.rsplit_once(':').unwrap().1;
    exchange(&connector, &format!("localhost:{port}")).await.unwrap();
    let pair = Some(authority.pair("pi://c/gateway/g", &[]));
    let other = echo(&Security::load(Paths { ca: None, pair }).unwrap(), ClientAuth::None).await;
    let message = exchange(&connector, &other).await.unwrap_err().to_string();
    assert!(message.contains("not valid for name"), "{message}");
    let stranger = user(&Authority::of("c")).connector(ServerAuth::Name).unwrap();
    let message = exchange(&stranger, &address).await.map(drop).unwrap_err().to_string();
    assert!(message.contains("is signed by an unknown CA"), "{message}");
}

#[tokio::test]
async fn mixing_tls_and_plaintext_fails_with_a_hint() {
    let authority = Authority::of("c");
    let node = peer(&authority, NODE);
    let tls_address = echo(&node, ClientAuth::Required(nodes())).await;
    let plain_address = echo(&Security::Plaintext, ClientAuth::None).await;
    let plain = Security::Plaintext.connector(ServerAuth::Name).unwrap();
    let mut stream = plain.connect(&tls_address).await.unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    stream.flush().await.unwrap();
    let mut answer = Vec::new();
    // The server sends at most an alert before it closes the connection.
    tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut answer)).await.expect("it is closed").ok();
    assert!(answer.len() < 16, "{answer:?}");

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let acceptor = node.acceptor(ClientAuth::Required(nodes())).unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    let message =
        acceptor.accept(listener.accept().await.unwrap().0.into()).await.map(drop).unwrap_err().to_string();
    assert!(message.contains("does not use TLS"), "{message}");

    let http2 = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = http2.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let (mut socket, _) = http2.accept().await.unwrap();
        // An HTTP/2 server starts with a SETTINGS frame.
        socket.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
        socket.read_to_end(&mut Vec::new()).await.ok();
    });
    let secure = node.connector(ServerAuth::Peer(nodes())).unwrap();
    let message = exchange(&secure, &address).await.map(drop).unwrap_err().to_string();
    assert!(message.contains("may not use TLS"), "{message}");
    exchange(&plain, &plain_address).await.unwrap();
}

#[tokio::test]
async fn a_missing_client_certificate_shows_in_the_error_of_the_first_read() {
    let authority = Authority::of("c");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let acceptor = peer(&authority, NODE).acceptor(ClientAuth::Required(nodes())).unwrap().tls.unwrap();
    let connector = user(&authority).connector(ServerAuth::Name).unwrap();

    // The socket stays open, so that no reset overtakes the alert.
    let serve = async { acceptor.accept(listener.accept().await.unwrap().0).into_fallible().await };
    let (_socket, stream) = tokio::join!(serve, connector.connect(&address));
    let error = stream.unwrap().read_u8().await.unwrap_err();
    assert_eq!(Mismatch::of(&error), Some(Mismatch::CertificateRequired), "{error}");
}

#[tokio::test]
async fn idle_clients_do_not_block_other_handshakes() {
    let authority = Authority::of("c");
    let node = peer(&authority, NODE);
    let address = echo(&node, ClientAuth::Required(nodes())).await;
    let connector = node.connector(ServerAuth::Peer(nodes())).unwrap();
    let mut silent = Vec::new();
    for _ in 0..20 {
        silent.push(TcpStream::connect(&address).await.unwrap());
    }
    exchange(&connector, &address).await.unwrap();
}

/// Counts TLS application records. A record's header has type (1 byte), version (2) and length (2).
fn records(bytes: &[u8]) -> usize {
    let (mut at, mut count) = (0, 0);
    while let Some(head) = bytes.get(at..at + 5) {
        count += usize::from(head[0] == 23);
        at += 5 + usize::from(u16::from_be_bytes([head[3], head[4]]));
    }
    assert_eq!(at, bytes.len(), "whole records");
    count
}

#[tokio::test]
async fn writes_before_a_flush_become_one_tls_record() {
    let authority = Authority::of("c");
    let node = peer(&authority, NODE);
    let target = echo(&node, ClientAuth::Required(nodes())).await;
    let sent = Link::recording();
    let route = Route { there: sent.clone(), back: Link::default() };
    let route = move |_| std::future::ready(route.clone());
    let proxy = Proxy::start(([127, 0, 0, 1], 0).into(), target.parse().unwrap(), route).unwrap();
    let address = proxy.address.to_string();

    let connector = node.connector(ServerAuth::Peer(nodes())).unwrap();
    let mut stream = exchange(&connector, &address).await.unwrap();
    let before = records(&sent.recorded());
    assert!(!stream.is_write_vectored(), "h2 would write each larger frame by itself");
    // As HTTP/2 writes a request: small frames, a payload, more small frames.
    let parts: [&[u8]; 3] = [&[1; 90], &[2; 4_000], &[3; 60]];
    for part in parts {
        stream.write_all(part).await.unwrap();
    }
    assert_eq!(records(&sent.recorded()), before);
    stream.flush().await.unwrap();
    stream.read_exact(&mut vec![0; parts.iter().map(|part| part.len()).sum()]).await.unwrap();
    assert_eq!(records(&sent.recorded()), before + 1);
}

/// Replaces certificate and key by renaming, as certificate managers do.
fn replace(pair: &Pair, issued: &Issued) {
    files::replace(&pair.certificate, issued.certificate_pem.as_bytes(), &|_| Ok(())).unwrap();
    files::replace(&pair.key, issued.key_pem.as_bytes(), &|_| Ok(())).unwrap();
}

#[tokio::test]
async fn a_certificate_reload_keeps_open_connections_working() {
    let authority = Authority::of("c");
    let pair = authority.pair(NODE, HOSTS);
    let server = Security::load(authority.paths(Some(pair.clone()))).unwrap();
    let address = echo(&server, ClientAuth::Required(nodes())).await;
    let (Security::Tls(material), stop) = (server.clone(), Shutdown::new()) else { unreachable!() };
    let task = tokio::spawn(reload::follow(server, stop.clone()));
    let connector = peer(&authority, NODE).connector(ServerAuth::Peer(nodes())).unwrap();
    let mut old = exchange(&connector, &address).await.unwrap();
    let end = material.not_after_ms().unwrap();
    replace(&pair, &authority.issue(NODE, &[], Validity::days(SystemTime::now(), 300)));
    until("the new certificate is in use", async || material.not_after_ms() != Some(end)).await;
    exchange(&connector, &address).await.unwrap();
    old.write_all(b"y").await.unwrap();
    old.flush().await.unwrap();
    old.read_exact(&mut [0]).await.unwrap();
    stop.trigger();
    tokio::time::timeout(TIMEOUT, task).await.expect("the reload task ends").unwrap().unwrap();
}

#[tokio::test]
async fn a_reloading_connector_picks_up_a_new_ca() {
    let authority = Authority::of("c");
    let address = echo(&peer(&authority, "pi://c/gateway/g"), ClientAuth::None).await;
    let ca = authority.dir().join("trusted.crt");
    let other = Authority::of("c");
    std::fs::copy(other.ca.certificate_path(), &ca).unwrap();
    let security = Security::load(Paths { ca: Some(ca.clone()), pair: None }).unwrap();
    let connector = security.connector(ServerAuth::Name).unwrap().reloading();
    exchange(&connector, &address).await.map(drop).unwrap_err();
    let next = ca.with_extension("next");
    std::fs::copy(authority.ca.certificate_path(), &next).unwrap();
    std::fs::rename(next, &ca).unwrap();
    exchange(&connector, &address).await.unwrap();
}

/// Starts a proxy that demands `bob:hunter/2`, and connects every tunnel to `target`.
async fn proxy(target: String) -> String {
    let proxy = Server::start(move |_, request| {
        assert!(request.text.starts_with("CONNECT localhost:1 HTTP/1.1\r\n"), "{request:?}");
        match request.header("proxy-authorization") {
            "Basic Ym9iOmh1bnRlci8y" => Answer::tunnel(&target),
            _ => Answer { reason: "hunter3 is wrong", ..Answer::status(407) },
        }
    });
    proxy.await.address
}

#[tokio::test]
async fn tls_runs_through_a_proxy_and_no_error_shows_its_password() {
    let ca = Authority::of("c");
    let proxy = proxy(echo(&peer(&ca, "pi://c/gateway/g"), ClientAuth::None).await).await;
    let through = |password: &str| {
        let proxy = format!("bob:{password}@{proxy}").parse().ok();
        user(&ca).connector(ServerAuth::Name).unwrap().through(proxy)
    };
    assert!(exchange(&through("hunter%2F2"), "localhost:1").await.unwrap().is_tls());

    let error = exchange(&through("hunter3"), "localhost:1").await.unwrap_err();
    let expected = format!("the proxy http://{proxy} requires a valid username and password (status 407)");
    assert!(Refused::is_cause(&error) && error.to_string() == expected, "{error}");
}
