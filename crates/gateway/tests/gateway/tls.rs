//! Tests TLS towards clients and nodes, and the certificate checks at startup.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use crate::fake::{self, Fake};
use crate::pauses::ignore_pauses;
use crate::support;
use pi_auth::Token;
use pi_auth::pki::{self, Ca, Validity};
use pi_client::{CallOptions, Client, Error, secrets};
use pi_gateway::Server;
use pi_gateway::config::Config;
use pi_net::{ClientAuth, Expected, Pair, Paths, Security};
use pi_runtime::shutdown::Shutdown;
use tempfile::TempDir;

const GATEWAY: &str = "pi://prod/gateway/gw-1";

/// A certificate authority and the directory of its certificates.
struct Authority {
    dir: TempDir,
    ca: Ca,
}

impl Authority {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca = pki::create_ca(dir.path(), &"prod".parse().unwrap(), SystemTime::now()).unwrap();
        Self { dir, ca }
    }

    fn pair(&self, stem: &str, uri: &str, names: &[&str]) -> Pair {
        let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
        let validity = Validity::days(SystemTime::now(), 1);
        pki::issue(&self.ca, &uri.parse().unwrap(), &names, validity)
            .unwrap()
            .write(self.dir.path(), stem)
            .unwrap()
    }

    /// Starts a node with a certificate for `uri`. It accepts only gateways.
    async fn node(&self, id: u64, stem: &str, uri: &str) -> Fake {
        let ca = Some(self.ca.certificate_path().to_owned());
        let security = Security::load(Paths { ca, pair: Some(self.pair(stem, uri, &[])) }).unwrap();
        let gateways = ClientAuth::Required(Expected::gateway(&"prod".parse().unwrap()));
        Fake::start_with(id, "eu", security.acceptor(gateways).unwrap()).await
    }

    /// The configuration of a gateway of region `eu`; `more` are lines of its section `[tls]`.
    fn config(&self, pair: &Pair, seed: SocketAddr, more: &str) -> Config {
        let text = format!(
            "nodes.refresh_ms = 100\nnodes.unavailable_after_ms = 300\n\
             [tls]\nca = '{}'\ncertificate = '{}'\nkey = '{}'\n{more}",
            self.ca.certificate_path().display(),
            pair.certificate.display(),
            pair.key.display()
        );
        support::config(&text, &[("eu", vec![seed])], &[])
    }

    /// Starts a gateway with a certificate for 127.0.0.1, and returns its address.
    async fn gateway(&self, seed: SocketAddr) -> SocketAddr {
        let pair = self.pair("gateway", GATEWAY, &["127.0.0.1"]);
        start(self.config(&pair, seed, "")).await
    }

    fn client(&self, gateway: SocketAddr) -> Client {
        client(gateway, self.ca.certificate_path())
    }
}

async fn start(config: Config) -> SocketAddr {
    let server = Server::bind(config).await.unwrap();
    let address = server.local_address();
    tokio::spawn(server.run(Shutdown::new()));
    address
}

fn client(gateway: SocketAddr, ca: &std::path::Path) -> Client {
    let builder = Client::builder()
        .endpoints(vec![gateway.to_string()])
        .token(Token::new("insecure:acme".to_owned()).unwrap())
        .region("eu".parse().unwrap())
        .ca(ca.to_owned())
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
    let authority = Authority::new();
    let node = authority.node(1, "node", "pi://prod/region/eu/node/1").await;
    let gateway = authority.gateway(node.address).await;
    authority.client(gateway).create(create(), CallOptions::default()).await.unwrap();
    assert_eq!(node.seen().len(), 1);
}

#[tokio::test]
async fn a_server_without_the_regions_node_certificate_gets_no_request() {
    ignore_pauses();
    for uri in ["pi://prod/region/us/node/1", "pi://prod/gateway/gw-2"] {
        let authority = Authority::new();
        let stranger = authority.node(1, "stranger", uri).await;
        let gateway = authority.gateway(stranger.address).await;
        let client = authority.client(gateway).without_waiting_for_regions();
        let error = client.create(create(), CallOptions::default()).await.unwrap_err();
        assert!(matches!(error, Error::Unavailable { .. }), "{uri}: {error}");
        assert!(error.to_string().contains(uri), "{error}");
        assert_eq!(stranger.seen().len(), 0, "{uri}");
    }
    // A node without TLS, and one with a certificate from another authority.
    let authority = Authority::new();
    let plain = Fake::start(1, "eu").await;
    let impostor = Authority::new().node(1, "impostor", "pi://prod/region/eu/node/1").await;
    for stranger in [plain, impostor] {
        let pair = authority.pair(&format!("gateway-{}", stranger.address.port()), GATEWAY, &["127.0.0.1"]);
        let gateway = start(authority.config(&pair, stranger.address, "")).await;
        let client = authority.client(gateway).without_waiting_for_regions();
        let error = client.create(create(), CallOptions::default()).await.unwrap_err();
        assert!(matches!(error, Error::Unavailable { .. }), "{error}");
        assert_eq!(stranger.seen().len(), 0);
    }
}

#[tokio::test]
async fn a_member_whose_address_leads_to_another_member_gets_no_request() {
    let authority = Authority::new();
    let one = authority.node(1, "one", "pi://prod/region/eu/node/1").await;
    // Node 2 is the leader, but its address presents the certificate of node 3.
    let two = authority.node(2, "two", "pi://prod/region/eu/node/3").await;
    one.lead(&[&one, &two], 2);
    let gateway = authority.gateway(one.address).await;
    let error = authority.client(gateway).create(create(), long_deadline()).await;
    assert_eq!(two.seen().len(), 0, "{error:?}");
}

#[tokio::test]
async fn clients_verify_the_gateways_authority_and_host_name() {
    let authority = Authority::new();
    let node = authority.node(1, "node", "pi://prod/region/eu/node/1").await;
    let gateway = authority.gateway(node.address).await;
    let stranger = Authority::new();
    let message = client(gateway, stranger.ca.certificate_path()).create(create(), long_deadline()).await;
    let message = message.unwrap_err().to_string();
    assert!(message.contains("is signed by an unknown CA"), "{message}");

    let pair = authority.pair("elsewhere", GATEWAY, &["pi.example.com"]);
    let elsewhere = start(authority.config(&pair, node.address, "")).await;
    let message =
        authority.client(elsewhere).create(create(), long_deadline()).await.unwrap_err().to_string();
    assert!(message.contains("127.0.0.1"), "{message}");
    assert_eq!(node.seen().len(), 0);

    // A separate certificate for users from another authority, as from a public CA.
    let public = stranger.pair("public", GATEWAY, &["127.0.0.1"]);
    let more = format!(
        "user_certificate = '{}'\nuser_key = '{}'",
        public.certificate.display(),
        public.key.display()
    );
    let gateway = start(authority.config(&pair, node.address, &more)).await;
    let user = client(gateway, stranger.ca.certificate_path());
    user.create(create(), CallOptions::default()).await.unwrap();
    assert_eq!(node.seen().len(), 1);
}

#[tokio::test]
async fn a_user_in_plaintext_is_refused() {
    let authority = Authority::new();
    let node = authority.node(1, "node", "pi://prod/region/eu/node/1").await;
    let gateway = authority.gateway(node.address).await;
    let builder = Client::builder().endpoints(vec![gateway.to_string()]).insecure_plaintext();
    let plain = builder.region("eu".parse().unwrap()).connect_lazy().unwrap();
    plain.create(create(), long_deadline()).await.unwrap_err();
    assert_eq!(node.seen().len(), 0);
}

#[tokio::test]
async fn a_gateway_does_not_start_without_a_gateways_certificate() {
    let authority = Authority::new();
    let dead = fake::dead_address().await;
    let pair = authority.pair("node", "pi://prod/region/eu/node/1", &[]);
    let message = format!("{:#}", Server::bind(authority.config(&pair, dead, "")).await.err().unwrap());
    assert!(
        message.contains("pi://prod/region/eu/node/1") && message.contains("pi-region cert gateway"),
        "{message}"
    );
    let pair = Pair { key: "/nowhere/g.key".into(), ..authority.pair("gateway", GATEWAY, &[]) };
    let message = format!("{:#}", Server::bind(authority.config(&pair, dead, "")).await.err().unwrap());
    assert!(message.contains("/nowhere/g.key"), "{message}");
}
