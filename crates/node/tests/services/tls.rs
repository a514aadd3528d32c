//! A node accepts only its cluster's gateways, and starts only with its own certificate.

use std::sync::Arc;

use pi_net::config::Files;
use pi_net::{Expected, Pair, Paths, Security, ServerAuth};
use pi_node::config::Config;
use pi_proto::admin::v1::admin_client::AdminClient;
use pi_proto::admin::v1::{StatusRequest, StatusResponse};
use pi_proto::{metadata, status};
use pi_runtime::shutdown::Shutdown;
use pi_storage::memory::MemoryStore;
use pi_test_support::certificates::Authority;
use tokio::task::JoinHandle;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::harness::*;

const NODE: &str = "pi://pi/region/us-central1/node/1";
const GATEWAY: &str = "pi://pi/gateway/gw-1";

/// A node's configuration with a certificate for `uri`.
fn config_as(issuer: &Authority, uri: &str) -> Config {
    let Pair { certificate, key } = issuer.pair(uri, &[]);
    let files = Files { ca: issuer.ca.certificate_path().to_owned(), certificate, key };
    Config { insecure_plaintext: false, tls: Some(files), ..config(issuer.dir(), 1) }
}

fn start(config: Config) -> (JoinHandle<anyhow::Result<()>>, Shutdown) {
    run(config.check().unwrap(), Arc::new(MemoryStore::new()))
}

/// A channel with these certificates that accepts any node of the test region as the server.
fn channel(security: &Security, address: &str) -> Channel {
    let expected = Expected::node_of(&"pi".parse().unwrap(), &REGION.parse().unwrap());
    let connector = security.connector(ServerAuth::Peer(expected)).unwrap();
    Endpoint::from_shared(format!("https://{address}")).unwrap().connect_with_connector_lazy(connector)
}

/// Calls Status as an operator. `client` is the client address that a gateway would forward.
async fn get_status(channel: Channel, client: Option<&'static str>) -> Result<StatusResponse, Status> {
    let mut request = operator(StatusRequest { region: REGION.into() });
    if let Some(client) = client {
        request.metadata_mut().insert(metadata::CLIENT_ADDRESS, client.parse().unwrap());
    }
    AdminClient::new(channel).status(request).await.map(tonic::Response::into_inner)
}

#[tokio::test]
async fn only_a_gateway_of_the_cluster_can_connect() {
    let issuer = Authority::of("pi");
    let node = config_as(&issuer, NODE);
    let address = node.client_listen.clone();
    let files = node.tls.clone().unwrap();
    let own = Security::load(Paths::peer(&files.ca, &files.certificate, &files.key)).unwrap();
    let (task, shutdown) = start(node);
    let gateway = issuer.security(GATEWAY);
    let answer = retry("answer", || get_status(channel(&gateway, &address), None)).await;
    assert_eq!(answer.node_id, 1);

    for (what, stranger) in [
        ("a node's certificate", issuer.security("pi://pi/region/us-central1/node/2")),
        ("its own certificate", own),
        ("another authority", impostor(&issuer)),
    ] {
        let refused = get_status(channel(&stranger, &address), None).await.expect_err(what);
        assert_eq!(status::decode(&refused).reason, None, "{what}: it must be cut off, and got: {refused}");
    }
    // Connections without a client certificate or without TLS fail too.
    let user =
        Security::load(Paths { ca: Some(issuer.ca.certificate_path().to_owned()), pair: None }).unwrap();
    let by_name = user.connector(ServerAuth::Name).unwrap();
    let endpoint = Endpoint::from_shared(format!("https://{address}")).unwrap();
    let refused = by_name.connect(&address).await.unwrap_err().to_string();
    assert!(refused.contains(&format!("expected a gateway, but the peer is {NODE}")), "{refused}");
    get_status(endpoint.connect_with_connector_lazy(by_name), None).await.expect_err("no certificate");
    let plain = Endpoint::from_shared(format!("http://{address}")).unwrap();
    get_status(plain.connect_lazy(), None).await.expect_err("plaintext");

    shutdown.trigger();
    task.await.unwrap().unwrap();
}

/// A gateway that trusts the real CA but has its certificate from another CA.
fn impostor(issuer: &Authority) -> Security {
    let other = Authority::of("pi");
    let bundle = other.dir().join("both.crt");
    let pem = |issuer: &Authority| std::fs::read_to_string(issuer.ca.certificate_path()).unwrap();
    std::fs::write(&bundle, format!("{}{}", pem(issuer), pem(&other))).unwrap();
    Security::load(Paths { ca: Some(bundle), pair: Some(other.pair(GATEWAY, &[])) }).unwrap()
}

#[tokio::test]
async fn unsigned_tokens_over_tls_are_accepted_only_from_loopback() {
    let issuer = Authority::of("pi");
    let node = config_as(&issuer, NODE);
    let address = node.client_listen.clone();
    let (task, shutdown) = start(node);
    let gateway = channel(&issuer.security(GATEWAY), &address);
    retry("answer", || get_status(gateway.clone(), None)).await;
    get_status(gateway.clone(), Some("127.0.0.1")).await.unwrap();
    for elsewhere in ["192.0.2.9", "2001:db8::9", "unknown"] {
        let refused = get_status(gateway.clone(), Some(elsewhere)).await;
        assert_refused(refused, Code::Unauthenticated, "UNAUTHENTICATED");
    }
    shutdown.trigger();
    task.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_node_does_not_start_with_the_certificate_of_another() {
    let issuer = Authority::of("pi");
    for uri in ["pi://pi/region/us-central1/node/2", "pi://pi/region/eu-west1/node/1", GATEWAY] {
        let (task, _shutdown) = start(config_as(&issuer, uri));
        let message = format!("{:#}", task.await.unwrap().unwrap_err());
        assert!(
            message.contains(uri) && message.contains(NODE) && message.contains("tls.certificate"),
            "{message}"
        );
    }
    let config = config_as(&issuer, NODE);
    let files = config.tls.clone().unwrap();
    std::fs::remove_file(&files.key).unwrap();
    let message = format!("{:#}", start(config).0.await.unwrap().unwrap_err());
    assert!(message.contains(files.key.to_str().unwrap()), "{message}");
}
