//! Tests of authentication and certificate reloads, with real handshakes over loopback.

mod monitoring;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pi_auth::pki::{self, Validity};
use pi_test_support::certificates::Authority;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

const NODE_1: &str = "pi://prod/region/us/node/1";
const NODE_2: &str = "pi://prod/region/us/node/2";
const GATEWAY: &str = "pi://prod/gateway/gw-1";
const TIMEOUT: Duration = Duration::from_secs(10);
const HOSTS: &[&str] = &["localhost", "127.0.0.1"];

/// Writes a certificate and its key. [`Authority`] links this crate's ordinary build, `pi_auth`,
/// whose `Pair` is another type than that of the build under test.
fn write(authority: &Authority, issued: &pki::Issued) -> Pair {
    let written = authority.write(issued);
    Pair { certificate: written.certificate, key: written.key }
}

/// The files of a peer.
fn paths_of(authority: &Authority, uri: &str) -> Paths {
    let pair = write(authority, &authority.issue(uri, HOSTS, days(30)));
    Paths { ca: Some(authority.ca.certificate_path().to_owned()), pair: Some(pair) }
}

fn peer_of(authority: &Authority, uri: &str) -> Arc<Material> {
    Material::load(paths_of(authority, uri)).unwrap()
}

/// A user's material: only the CA.
fn user_of(authority: &Authority) -> Arc<Material> {
    Material::load(Paths { ca: Some(authority.ca.certificate_path().to_owned()), pair: None }).unwrap()
}

fn days(days: u32) -> Validity {
    Validity::days(SystemTime::now(), days)
}

fn node(id: u64) -> Expected {
    Expected::node(&"prod".parse().unwrap(), &"us".parse().unwrap(), id)
}

fn nodes() -> Expected {
    Expected::node_of(&"prod".parse().unwrap(), &"us".parse().unwrap())
}

fn gateways() -> Expected {
    Expected::gateway(&"prod".parse().unwrap())
}

/// Each side's result of a handshake: the identity that it saw, or its error.
#[derive(Debug)]
struct Outcome {
    server: Result<Option<PeerIdentity>, String>,
    client: Result<Option<PeerIdentity>, String>,
}

impl Outcome {
    #[track_caller]
    fn server_refuses(&self, why: &str) {
        let error = self.server.as_ref().expect_err("the server accepted the client");
        assert!(error.contains(why), "server: {error}");
        assert!(self.client.is_err(), "the client noticed nothing");
    }

    #[track_caller]
    fn client_refuses(&self, why: &str) {
        let error = self.client.as_ref().expect_err("the client accepted the server");
        assert!(error.contains(why), "client: {error}");
        assert!(self.server.is_err(), "the server noticed nothing");
    }

    #[track_caller]
    fn both_accept(&self, server_sees: Option<&str>, client_sees: Option<&str>) {
        let parsed = |uri: Option<&str>| uri.map(|uri| uri.parse().unwrap());
        assert_eq!(self.server, Ok(parsed(server_sees)));
        assert_eq!(self.client, Ok(parsed(client_sees)));
    }
}

async fn handshake(server: Arc<ServerConfig>, client: Arc<ClientConfig>) -> Outcome {
    handshake_as(server, client, peer_server_name()).await
}

/// Also exchanges a byte, because a TLS 1.3 client only sees a refusal at its first read.
async fn handshake_as(
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    name: ServerName<'static>,
) -> Outcome {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let serve = async {
        let (socket, _) = listener.accept().await.unwrap();
        let mut stream = TlsAcceptor::from(server).accept(socket).await.map_err(text)?;
        let mut byte = [0];
        stream.read_exact(&mut byte).await.map_err(text)?;
        stream.write_all(&byte).await.map_err(text)?;
        stream.shutdown().await.map_err(text)?;
        Ok(PeerIdentity::from_connection(stream.get_ref().1))
    };
    let connect = async {
        let socket = TcpStream::connect(address).await.unwrap();
        let mut stream = TlsConnector::from(client).connect(name, socket).await.map_err(text)?;
        stream.write_all(b"x").await.map_err(text)?;
        let mut byte = [0];
        stream.read_exact(&mut byte).await.map_err(text)?;
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
        assert_eq!(stream.get_ref().1.protocol_version(), Some(rustls::ProtocolVersion::TLSv1_3));
        Ok(PeerIdentity::from_connection(stream.get_ref().1))
    };
    let both = async { tokio::join!(serve, connect) };
    let (server, client) = tokio::time::timeout(TIMEOUT, both).await.expect("a handshake hangs");
    Outcome { server, client }
}

fn text(error: std::io::Error) -> String {
    error.to_string()
}

/// Connects a client that expects `servers` to a server that expects `clients`.
async fn connect_peers(
    server: &Arc<Material>,
    clients: Expected,
    client: &Arc<Material>,
    servers: Expected,
) -> Outcome {
    let server = server_config(server, ClientAuth::Required(clients)).unwrap();
    let client = client_config(client, ServerAuth::Peer(servers)).unwrap();
    handshake(server, client).await
}

#[tokio::test]
async fn peers_of_one_cluster_authenticate_each_other() {
    let authority = Authority::of("prod");
    let (one, two) = (peer_of(&authority, NODE_1), peer_of(&authority, NODE_2));
    let gateway = peer_of(&authority, GATEWAY);
    connect_peers(&one, nodes(), &two, node(1)).await.both_accept(Some(NODE_2), Some(NODE_1));
    connect_peers(&one, gateways(), &gateway, nodes()).await.both_accept(Some(GATEWAY), Some(NODE_1));
    connect_peers(&one, gateways(), &gateway, node(1)).await.both_accept(Some(GATEWAY), Some(NODE_1));
}

#[tokio::test]
async fn a_node_refuses_clients_with_an_unexpected_identity() {
    let authority = Authority::of("prod");
    let one = peer_of(&authority, NODE_1);
    for (uri, expected) in [
        ("pi://prod/region/eu/node/2", nodes()),
        (GATEWAY, nodes()),
        (NODE_2, gateways()),
        ("pi://prod/region/us/node/3", node(2)),
    ] {
        let client = peer_of(&authority, uri);
        let outcome = connect_peers(&one, expected.clone(), &client, node(1)).await;
        outcome.server_refuses(&format!("expected {expected}, but the peer is {uri}"));
    }
}

#[tokio::test]
async fn a_client_refuses_servers_with_an_unexpected_identity() {
    let authority = Authority::of("prod");
    let two = peer_of(&authority, NODE_2);
    for (uri, expected) in [
        ("pi://prod/region/eu/node/1", node(1)),
        ("pi://prod/region/eu/node/1", nodes()),
        ("pi://prod/region/us/node/3", node(1)),
        (NODE_2, node(1)),
        (GATEWAY, nodes()),
        (NODE_1, gateways()),
    ] {
        let server = peer_of(&authority, uri);
        let outcome = connect_peers(&server, nodes(), &two, expected.clone()).await;
        outcome.client_refuses(&format!("expected {expected}, but the peer is {uri}"));
    }
}

#[tokio::test]
async fn certificates_of_another_authority_are_refused_by_both_sides() {
    let (authority, impostor) = (Authority::of("prod"), Authority::of("prod"));
    let (one, two) = (peer_of(&authority, NODE_1), peer_of(&authority, NODE_2));
    let (false_one, false_two) = (peer_of(&impostor, NODE_1), peer_of(&impostor, NODE_2));
    connect_peers(&false_one, nodes(), &two, node(1)).await.client_refuses("UnknownIssuer");
    // This client trusts the server, but presents a certificate from the impostor's CA.
    let mixed = client_with(&authority, &impostor.issue(NODE_2, HOSTS, days(1)));
    let server = server_config(&one, ClientAuth::Required(nodes())).unwrap();
    handshake(server, mixed).await.server_refuses("UnknownIssuer");
    connect_peers(&one, nodes(), &false_two, node(1)).await.client_refuses("UnknownIssuer");
}

/// A client that presents any certificate, even one that [`Material::load`] would refuse.
fn client_with(trusts: &Authority, presents: &pki::Issued) -> Arc<ClientConfig> {
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    let material = user_of(trusts);
    let chain = vec![CertificateDer::from_pem_slice(presents.certificate_pem.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(presents.key_pem.as_bytes()).unwrap();
    let verifier = Verifier { material, accepts: ServerAuth::Peer(nodes()) };
    let config = ClientConfig::builder_with_provider(PROVIDER.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_auth_cert(chain, key);
    let mut config = config.unwrap();
    config.alpn_protocols = vec![ALPN.to_vec()];
    Arc::new(config)
}

#[tokio::test]
async fn an_expired_certificate_is_refused() {
    let authority = Authority::of("prod");
    let one = peer_of(&authority, NODE_1);
    let now = SystemTime::now();
    let minute = Duration::from_secs(60);
    let past = Validity { not_before: now - 10 * minute, not_after: now - minute };
    let server = server_config(&one, ClientAuth::Required(nodes())).unwrap();
    handshake(server, client_with(&authority, &authority.issue(NODE_2, HOSTS, past)))
        .await
        .server_refuses("expired");
}

#[tokio::test]
async fn a_client_without_a_certificate_is_refused() {
    let authority = Authority::of("prod");
    let (one, user) = (peer_of(&authority, NODE_1), user_of(&authority));
    let client = client_config(&user, ServerAuth::Name).unwrap();
    let name = || ServerName::try_from("localhost").unwrap();
    let required = server_config(&one, ClientAuth::Required(nodes())).unwrap();
    handshake_as(required, client.clone(), name()).await.server_refuses("peer sent no certificates");
}

#[tokio::test]
async fn a_user_verifies_a_gateway_by_its_name_or_address() {
    let authority = Authority::of("prod");
    let server = server_config(&peer_of(&authority, GATEWAY), ClientAuth::None).unwrap();
    let client = client_config(&user_of(&authority), ServerAuth::Name).unwrap();
    for name in ["localhost", "127.0.0.1"] {
        let name = ServerName::try_from(name).unwrap();
        handshake_as(server.clone(), client.clone(), name).await.both_accept(None, Some(GATEWAY));
    }
    let other = ServerName::try_from("gateway.example").unwrap();
    handshake_as(server.clone(), client, other).await.client_refuses("not valid for name");
    let stranger = client_config(&user_of(&Authority::of("prod")), ServerAuth::Name).unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    handshake_as(server, stranger, name).await.client_refuses("UnknownIssuer");
}

#[tokio::test]
async fn a_plaintext_client_is_refused() {
    let authority = Authority::of("prod");
    let server = server_config(&peer_of(&authority, NODE_1), ClientAuth::Required(nodes())).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    let (socket, _) = listener.accept().await.unwrap();
    let accepted = tokio::time::timeout(TIMEOUT, TlsAcceptor::from(server).accept(socket)).await.unwrap();
    let Err(error) = accepted else { panic!("plaintext got in") };
    assert!(error.to_string().contains("corrupt message"), "{error}");
}

#[tokio::test]
async fn tls_1_2_is_refused_on_both_sides() {
    let authority = Authority::of("prod");
    let one = peer_of(&authority, NODE_1);
    let server = server_config(&one, ClientAuth::None).unwrap();
    let roots = one.trust().unwrap().roots.clone();
    let old_client = ClientConfig::builder_with_provider(PROVIDER.clone())
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let name = ServerName::try_from("localhost").unwrap();
    let outcome = handshake_as(server, Arc::new(old_client), name.clone()).await;
    outcome.server_refuses("Tls12NotOfferedOrEnabled");
    let old_server = ServerConfig::builder_with_provider(PROVIDER.clone())
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(one.clone());
    let client = client_config(&user_of(&authority), ServerAuth::Name).unwrap();
    let outcome = handshake_as(Arc::new(old_server), client, name).await;
    assert!(outcome.server.is_err() && outcome.client.is_err(), "{outcome:?}");
}

/// Replaces certificate and key by renaming, as certificate managers do.
fn replace(paths: &Paths, issued: &pki::Issued) {
    let pair = paths.pair.as_ref().unwrap();
    let fresh = |path: &PathBuf, text: &str| {
        let next = path.with_extension("next");
        files::create_private(&next, text.as_bytes()).unwrap();
        std::fs::rename(next, path).unwrap();
    };
    fresh(&pair.certificate, &issued.certificate_pem);
    fresh(&pair.key, &issued.key_pem);
}

#[tokio::test]
async fn an_existing_configuration_presents_the_reloaded_certificate() {
    let authority = Authority::of("prod");
    let paths = paths_of(&authority, NODE_1);
    let one = Material::load(paths.clone()).unwrap();
    let server = server_config(&one, ClientAuth::Required(nodes())).unwrap();
    let client = client_config(&peer_of(&authority, NODE_2), ServerAuth::Peer(node(1))).unwrap();
    let before = leaf_seen(&server, &client).await;
    assert_eq!(one.poll().unwrap(), Reload::Unchanged);
    assert_eq!(leaf_seen(&server, &client).await, before);

    replace(&paths, &authority.issue(NODE_1, HOSTS, days(90)));
    assert_eq!(leaf_seen(&server, &client).await, before, "no poll has run yet");
    let old_end = one.not_after_ms().unwrap();
    assert_eq!(one.poll().unwrap(), Reload::Reloaded);
    assert_eq!(one.poll().unwrap(), Reload::Unchanged);
    assert_ne!(leaf_seen(&server, &client).await, before);
    let days_more = (one.not_after_ms().unwrap() - old_end) / 86_400_000;
    assert!((59..=60).contains(&days_more), "{days_more}");
}

async fn leaf_seen(server: &Arc<ServerConfig>, client: &Arc<ClientConfig>) -> Vec<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (accepted, _) = listener.accept().await.unwrap();
    let (served, connected) = tokio::join!(
        TlsAcceptor::from(server.clone()).accept(accepted),
        TlsConnector::from(client.clone()).connect(peer_server_name(), socket),
    );
    served.unwrap();
    connected.unwrap().get_ref().1.peer_certificates().unwrap()[0].to_vec()
}

#[tokio::test]
async fn an_authority_is_replaced_through_a_bundle_of_both() {
    let (old, new) = (Authority::of("prod"), Authority::of("prod"));
    let bundle = old.dir().join("bundle.crt");
    let pem = |authority: &Authority| std::fs::read_to_string(authority.ca.certificate_path()).unwrap();
    let trust = |text: String| {
        let next = bundle.with_extension("next");
        std::fs::write(&next, text).unwrap();
        std::fs::rename(next, &bundle).unwrap();
    };
    trust(pem(&old));
    let mut paths = paths_of(&old, NODE_1);
    paths.ca = Some(bundle.clone());
    let one = Material::load(paths.clone()).unwrap();
    let server = server_config(&one, ClientAuth::Required(nodes())).unwrap();
    let old_client = client_with(&old, &old.issue(NODE_2, HOSTS, days(1)));
    let new_client = client_with(&old, &new.issue(NODE_2, HOSTS, days(1)));
    handshake(server.clone(), new_client.clone()).await.server_refuses("UnknownIssuer");

    trust(format!("{}{}", pem(&old), pem(&new)));
    assert_eq!(one.poll().unwrap(), Reload::Reloaded);
    handshake(server.clone(), old_client).await.both_accept(Some(NODE_2), Some(NODE_1));
    handshake(server.clone(), new_client).await.both_accept(Some(NODE_2), Some(NODE_1));

    replace(&paths, &new.issue(NODE_1, HOSTS, days(1)));
    trust(pem(&new));
    assert_eq!(one.poll().unwrap(), Reload::Reloaded);
    let old_client = client_with(&new, &old.issue(NODE_2, HOSTS, days(1)));
    let new_client = client_with(&new, &new.issue(NODE_2, HOSTS, days(1)));
    handshake(server.clone(), old_client).await.server_refuses("UnknownIssuer");
    handshake(server, new_client).await.both_accept(Some(NODE_2), Some(NODE_1));
}

#[test]
fn a_failed_reload_changes_nothing_and_is_retried() {
    let authority = Authority::of("prod");
    let paths = paths_of(&authority, NODE_1);
    let one = Material::load(paths.clone()).unwrap();
    let end = one.not_after_ms();
    let certificate = &paths.pair.as_ref().unwrap().certificate;
    // The certificate is replaced before its key.
    let issued = authority.issue(NODE_1, HOSTS, days(90));
    std::fs::write(certificate, &issued.certificate_pem).unwrap();
    assert!(matches!(one.poll(), Err(Error::KeyMismatch { .. })));
    assert!(matches!(one.poll(), Err(Error::KeyMismatch { .. })), "a failed reload is retried");
    assert_eq!(one.not_after_ms(), end);
    std::fs::remove_file(certificate).unwrap();
    assert!(matches!(one.poll(), Err(Error::File(_))));
    replace(&paths, &issued);
    assert_eq!(one.poll().unwrap(), Reload::Reloaded);
    assert_ne!(one.not_after_ms(), end);
    replace(&paths, &authority.issue(NODE_2, HOSTS, days(90)));
    assert!(matches!(one.poll(), Err(Error::IdentityChanged { .. })));
    assert_eq!(one.identity().unwrap().to_string(), NODE_1);
}

#[test]
fn unusable_certificates_and_keys_are_refused_at_load() {
    use std::os::unix::fs::PermissionsExt;
    let (authority, other) = (Authority::of("prod"), Authority::of("prod"));
    let good = paths_of(&authority, NODE_1);
    let pair = good.pair.clone().unwrap();
    let refusal = |paths: Paths| Material::load(paths).expect_err("must be refused");
    let with_pair = |pair: Pair| Paths { ca: good.ca.clone(), pair: Some(pair) };
    let foreign = write(&authority, &other.issue(NODE_1, HOSTS, days(1)));
    assert!(matches!(refusal(with_pair(foreign.clone())), Error::NotOfCa { .. }));
    let mixed = Pair { key: foreign.key, ..pair.clone() };
    assert!(matches!(refusal(with_pair(mixed)), Error::KeyMismatch { .. }));
    let swapped = Pair { certificate: pair.key.clone(), key: pair.key.clone() };
    assert!(matches!(
        refusal(with_pair(swapped)),
        Error::NoPem(crate::pem::Error::Missing { label: "CERTIFICATE", .. })
    ));
    let no_key = Pair { key: pair.certificate.clone(), ..pair.clone() };
    assert!(matches!(
        refusal(with_pair(no_key)),
        Error::NoPem(crate::pem::Error::Missing { label: "PRIVATE KEY", .. })
    ));
    let now = SystemTime::now();
    let minute = Duration::from_secs(60);
    let past = Validity { not_before: now - 10 * minute, not_after: now - minute };
    let expired = write(&authority, &authority.issue(NODE_1, HOSTS, past));
    assert!(matches!(refusal(with_pair(expired)), Error::Expired(_, 59..=120)));
    let future = Validity { not_before: now + minute, not_after: now + 2 * minute };
    let early = write(&authority, &authority.issue(NODE_1, HOSTS, future));
    assert!(matches!(refusal(with_pair(early)), Error::NotYetValid { .. }));
    std::fs::set_permissions(&pair.key, PermissionsExt::from_mode(0o644)).unwrap();
    let open = refusal(good.clone());
    assert!(matches!(open, Error::File(files::Error::Mode(_, 0o644))));
    assert!(open.to_string().contains(pair.key.to_str().unwrap()), "{open}");
}

#[test]
fn a_configuration_without_a_required_file_is_refused() {
    let authority = Authority::of("prod");
    let user = user_of(&authority);
    assert!(matches!(server_config(&user, ClientAuth::None), Err(Error::NotConfigured { .. })));
    assert!(matches!(client_config(&user, ServerAuth::Peer(node(1))), Err(Error::NotConfigured { .. })));
    let pair = write(&authority, &authority.issue(GATEWAY, HOSTS, days(1)));
    let without_ca = Material::load(Paths { ca: None, pair: Some(pair) }).unwrap();
    assert!(server_config(&without_ca, ClientAuth::None).is_ok());
    assert!(matches!(
        server_config(&without_ca, ClientAuth::Required(nodes())),
        Err(Error::NotConfigured { .. })
    ));
    assert!(matches!(client_config(&without_ca, ServerAuth::Name), Err(Error::NotConfigured { .. })));
    let gateway: PeerIdentity = GATEWAY.parse().unwrap();
    assert_eq!((without_ca.identity(), without_ca.ca_expiry()), (Some(gateway), None));
}

#[test]
fn configurations_print_no_keys() {
    let authority = Authority::of("prod");
    let one = peer_of(&authority, NODE_1);
    let server = server_config(&one, ClientAuth::Required(nodes())).unwrap();
    let client = client_config(&one, ServerAuth::Peer(node(1))).unwrap();
    let printed = format!("{server:?}{client:?}");
    assert!(printed.contains("Material") && printed.len() < 20_000, "{} bytes", printed.len());
    assert!(!printed.to_lowercase().contains("private"), "{printed}");
}

#[tokio::test]
async fn a_user_who_dials_a_node_by_a_wrong_name_learns_that_it_is_no_gateway() {
    let authority = Authority::of("prod");
    let server = server_config(&peer_of(&authority, NODE_1), ClientAuth::None).unwrap();
    let dial = |trusted: &Authority| {
        let material = Material::from_authorities(&std::fs::read(trusted.ca.certificate_path()).unwrap());
        let client = client_config(&material.unwrap(), ServerAuth::Name).unwrap();
        handshake_as(server.clone(), client, ServerName::try_from("gateway.example").unwrap())
    };
    dial(&authority).await.client_refuses(&format!("expected a gateway, but the peer is {NODE_1}"));
    dial(&Authority::of("prod")).await.client_refuses("UnknownIssuer");
}

#[test]
fn the_cause_of_a_failed_reload_is_kept_until_one_succeeds() {
    let authority = Authority::of("prod");
    let paths = paths_of(&authority, NODE_1);
    let one = Material::load(paths.clone()).unwrap();

    std::fs::write(&paths.pair.as_ref().unwrap().certificate, "nonsense").unwrap();
    let error = one.poll().unwrap_err();
    assert_eq!(one.failure(), Some(error.to_string()));

    replace(&paths, &authority.issue(NODE_1, HOSTS, days(1)));
    assert_eq!((one.poll().unwrap(), one.failure()), (Reload::Reloaded, None));
}

#[test]
fn a_bundle_skips_cas_that_are_not_valid_now_unless_it_has_no_other() {
    let (authority, now, hour) = (Authority::of("prod"), SystemTime::now(), Duration::from_secs(3_600));
    let key = std::fs::read_to_string(authority.dir().join(pki::CA_KEY_FILE)).unwrap();
    let valid = |not_before, not_after| {
        pki::ca_certificate(authority.ca.cluster(), &key, Validity { not_before, not_after }).unwrap()
    };
    let load = |pem: &str| Material::from_authorities(pem.as_bytes());
    let (expired, early) = (valid(now - 2 * hour, now - hour), valid(now + hour, now + 2 * hour));

    assert!(matches!(load(&expired), Err(Error::Expired(_, 3_600..7_200))));
    assert!(matches!(load(&early), Err(Error::NotYetValid(_, 2..=3_600))));

    let bundle = load(&[expired, valid(now - hour, now + 3 * hour), early].concat()).unwrap();
    let expiry = bundle.ca_expiry().unwrap();
    assert_eq!(bundle.cas().trusted.len(), 1);
    assert_eq!([-1, 0].map(|ms| expiry.is_near(expiry.warn_ms + ms)), [false, true]);
}

#[test]
fn a_sender_must_be_the_node_of_its_connection() {
    let (peer, region): (PeerIdentity, _) = (NODE_1.parse().unwrap(), "us".parse().unwrap());
    assert_eq!([1, 2].map(|id| peer.expect_node(peer.cluster(), &region, id).is_ok()), [true, false]);
}
