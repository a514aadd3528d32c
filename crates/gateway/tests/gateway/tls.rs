//! Tests TLS towards clients and nodes, and the certificate checks at startup.

use std::net::SocketAddr;
use std::time::Duration;

use pi_auth::Token;
use pi_client::{CallOptions, Client, Error, secrets};
use pi_gateway::Server;
use pi_gateway::config::Config;
use pi_net::{ClientAuth, Expected, Pair};
use pi_test_support::certificates::Authority;
use pi_test_support::ignore_pauses;
use pi_test_support::node::Fake;
use pi_test_support::proxy::closed_address;

use crate::support::{self, Gateway};

const GATEWAY: &str = "pi://prod/gateway/gw-1";

/// Starts a node with a certificate for `uri`. It accepts only gateways.
async fn start_node(authority: &Authority, id: u64, uri: &str) -> Fake {
    let gateways = ClientAuth::Required(Expected::gateway(&"prod".parse().unwrap()));
    Fake::start_with(id, "eu", authority.security(uri).acceptor(gateways).unwrap()).await
}

/// The configuration of a gateway of region `eu`; `more` are lines of its section `[tls]`.
fn config(authority: &Authority, pair: &Pair, contact: SocketAddr, more: &str) -> Config {
    let text = format!(
        "nodes.refresh_ms = 100\nnodes.unavailable_after_ms = 300\n\
         [tls]\nca = '{}'\ncertificate = '{}'\nkey = '{}'\n{more}",
        authority.ca.certificate_path().display(),
        pair.certificate.display(),
        pair.key.display()
    );
    support::config(&text, &[("eu", vec![contact])], &[])
}

/// Starts a gateway with a certificate for 127.0.0.1, and returns its address.
async fn start_gateway(authority: &Authority, contact: SocketAddr) -> SocketAddr {
    let pair = authority.pair(GATEWAY, &["127.0.0.1"]);
    Gateway::serve(config(authority, &pair, contact, "")).await.address
}

fn client(trusted: &Authority, gateway: SocketAddr) -> Client {
    let builder = Client::builder()
        .endpoints(vec![gateway.to_string()])
        .token(Token::new("insecure:acme".to_owned()).unwrap())
        .region("eu".parse().unwrap())
        .ca(trusted.ca.certificate_path().to_owned())
        .deadline(Duration::from_secs(10));
    builder.connect_lazy().unwrap()
}

fn create() -> secrets::CreateRequest {
    secrets::CreateRequest { name: "a".to_owned(), ..secrets::CreateRequest::default() }
}

/// A deadline longer than the gateway's retries, so that the client gets the gateway's error.
fn long_deadline() -> CallOptions {
    CallOptions { deadline: Some(Duration::from_secs(5)), ..CallOptions::default() }
}

#[tokio::test]
async fn both_hops_of_a_request_use_tls() {
    let authority = Authority::of("prod");
    let node = start_node(&authority, 1, "pi://prod/region/eu/node/1").await;
    let gateway = start_gateway(&authority, node.address).await;
    client(&authority, gateway).create(create(), CallOptions::default()).await.unwrap();
    assert_eq!(node.seen().len(), 1);
}

#[tokio::test]
async fn a_server_without_the_regions_node_certificate_gets_no_request() {
    ignore_pauses();
    for uri in ["pi://prod/region/us/node/1", "pi://prod/gateway/gw-2"] {
        let authority = Authority::of("prod");
        let stranger = start_node(&authority, 1, uri).await;
        let gateway = start_gateway(&authority, stranger.address).await;
        let client = client(&authority, gateway).without_waiting_for_regions();
        let error = client.create(create(), CallOptions::default()).await.unwrap_err();
        assert!(matches!(error, Error::Unavailable { .. }), "{uri}: {error}");
        assert!(error.to_string().contains(uri), "{error}");
        assert_eq!(stranger.seen().len(), 0, "{uri}");
    }
    // A node without TLS, and one with a certificate from another authority.
    let authority = Authority::of("prod");
    let plain = Fake::start(1, "eu").await;
    let impostor = start_node(&Authority::of("prod"), 1, "pi://prod/region/eu/node/1").await;
    for stranger in [plain, impostor] {
        let gateway = start_gateway(&authority, stranger.address).await;
        let client = client(&authority, gateway).without_waiting_for_regions();
        let error = client.create(create(), CallOptions::default()).await.unwrap_err();
        assert!(matches!(error, Error::Unavailable { .. }), "{error}");
        assert_eq!(stranger.seen().len(), 0);
    }
}

#[tokio::test]
async fn a_member_whose_address_leads_to_another_member_gets_no_request() {
    let authority = Authority::of("prod");
    let one = start_node(&authority, 1, "pi://prod/region/eu/node/1").await;
    // Node 2 is the leader, but its address presents the certificate of node 3.
    let two = start_node(&authority, 2, "pi://prod/region/eu/node/3").await;
    one.lead(&[&one, &two], 2);
    let gateway = start_gateway(&authority, one.address).await;
    let error = client(&authority, gateway).create(create(), long_deadline()).await;
    assert_eq!(two.seen().len(), 0, "{error:?}");
}

#[tokio::test]
async fn clients_verify_the_gateways_authority_and_host_name() {
    let authority = Authority::of("prod");
    let node = start_node(&authority, 1, "pi://prod/region/eu/node/1").await;
    let gateway = start_gateway(&authority, node.address).await;
    let stranger = Authority::of("prod");
    let message = client(&stranger, gateway).create(create(), long_deadline()).await;
    let message = message.unwrap_err().to_string();
    assert!(message.contains("is signed by an unknown CA"), "{message}");

    let pair = authority.pair(GATEWAY, &["pi.example.com"]);
    let elsewhere = Gateway::serve(config(&authority, &pair, node.address, "")).await.address;
    let message =
        client(&authority, elsewhere).create(create(), long_deadline()).await.unwrap_err().to_string();
    assert!(message.contains("127.0.0.1"), "{message}");
    assert_eq!(node.seen().len(), 0);

    // A separate certificate for users from another authority, as from a public CA.
    let public = stranger.pair(GATEWAY, &["127.0.0.1"]);
    let more = format!(
        "user_certificate = '{}'\nuser_key = '{}'",
        public.certificate.display(),
        public.key.display()
    );
    let gateway = Gateway::serve(config(&authority, &pair, node.address, &more)).await.address;
    let user = client(&stranger, gateway);
    user.create(create(), CallOptions::default()).await.unwrap();
    assert_eq!(node.seen().len(), 1);
}

#[tokio::test]
async fn the_clusters_certificate_serves_only_the_names_that_the_one_for_users_lacks() {
    let (cluster, public) = (Authority::of("prod"), Authority::of("prod"));
    let own = cluster.pair(GATEWAY, &["pi.example.com", "pi-gateway.pi.svc", "127.0.0.1"]);
    let users = public.pair(GATEWAY, &["pi.example.com", "lb.example.com", "127.0.0.1"]);
    let more =
        format!("user_certificate = '{}'\nuser_key = '{}'", users.certificate.display(), users.key.display());
    let gateway = Gateway::serve(config(&cluster, &own, closed_address(), &more)).await;

    for (name, signer) in [
        ("pi-gateway.pi.svc", &cluster),
        ("pi.example.com", &public),
        ("lb.example.com", &public),
        ("127.0.0.1", &public),
    ] {
        let verified = signer.verify_server(gateway.address, name).await;
        assert!(verified.is_ok(), "{name}: {verified:?}");
    }
}

#[tokio::test]
async fn a_user_in_plaintext_is_refused() {
    let authority = Authority::of("prod");
    let node = start_node(&authority, 1, "pi://prod/region/eu/node/1").await;
    let gateway = start_gateway(&authority, node.address).await;
    let builder = Client::builder().endpoints(vec![gateway.to_string()]).insecure_plaintext();
    let plain = builder.region("eu".parse().unwrap()).connect_lazy().unwrap();
    plain.create(create(), long_deadline()).await.unwrap_err();
    assert_eq!(node.seen().len(), 0);
}

#[tokio::test]
async fn a_gateway_does_not_start_without_a_gateways_certificate() {
    let authority = Authority::of("prod");
    let dead = closed_address();
    let pair = authority.pair("pi://prod/region/eu/node/1", &[]);
    let message = format!("{:#}", Server::bind(config(&authority, &pair, dead, "")).await.err().unwrap());
    assert!(
        message.contains("pi://prod/region/eu/node/1") && message.contains("pi-region cert gateway"),
        "{message}"
    );
    let pair = Pair { key: "/nowhere/g.key".into(), ..authority.pair(GATEWAY, &[]) };
    let message = format!("{:#}", Server::bind(config(&authority, &pair, dead, "")).await.err().unwrap());
    assert!(message.contains("/nowhere/g.key"), "{message}");
}
