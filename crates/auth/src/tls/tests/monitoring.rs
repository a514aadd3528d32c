//! Tests which clients a monitoring listener accepts.

use super::*;

/// A monitoring listener of node 1. It speaks HTTP/2, as the clients of these tests do.
fn listener(authority: &Authority) -> Arc<ServerConfig> {
    let mut config = Arc::unwrap_or_clone(monitor_config(&peer_of(authority, NODE_1)).unwrap());
    assert_eq!(config.alpn_protocols, [b"http/1.1"]);
    config.alpn_protocols = vec![ALPN.to_vec()];
    Arc::new(config)
}

fn scraper(authority: &Authority) -> pki::Issued {
    pki::issue_scraper(&authority.ca, "prometheus", days(1)).unwrap()
}

#[tokio::test]
async fn a_client_presents_a_scrapers_certificate_or_none() {
    let authority = Authority::of("prod");
    let server = listener(&authority);
    handshake(server.clone(), client_with(&authority, &scraper(&authority)))
        .await
        .both_accept(None, Some(NODE_1));

    let anonymous = client_config(&user_of(&authority), ServerAuth::Name).unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    handshake_as(server.clone(), anonymous, name).await.both_accept(None, Some(NODE_1));

    let node = client_with(&authority, &authority.issue(NODE_2, HOSTS, days(1)));
    handshake(server, node).await.server_refuses("expected pi://prod/scraper/<any>");
}

#[tokio::test]
async fn a_scraper_of_another_cluster_is_refused_although_its_ca_is_trusted() {
    let (authority, other) = (Authority::of("prod"), Authority::of("test"));
    let bundle = [&authority, &other].map(|it| std::fs::read(it.ca.certificate_path()).unwrap()).concat();
    std::fs::write(authority.ca.certificate_path(), bundle).unwrap();

    let outcome = handshake(listener(&authority), client_with(&authority, &scraper(&other))).await;
    outcome.server_refuses("the peer is pi://test/scraper/prometheus");
}
