//! Tests that both ends of a connection check the other's certificate.

use std::time::{Duration, SystemTime};

use openraft::RaftNetworkFactory;
use openraft::network::RaftNetworkV2;
use openraft::raft::VoteRequest;
use pi_auth::pki::Validity;
use pi_net::Security;
use pi_proto::raft::v1::raft_client::RaftClient;
use pi_proto::{reason, status};
use pi_raft::types::Vote;
use pi_test_support::certificates::Authority;
use tonic::{Code, Status};

use crate::support::calls::{assert_unchanged, channel_as, member, network, option, peer, vote_request};
use crate::support::{AUTHORITY, Node, security};

/// Sends a valid request from node 1 to node 2, with the certificate in `security`.
async fn send_pre_vote(security: &Security, node: &Node) -> Result<(), Status> {
    let mut raft = RaftClient::new(channel_as(security, &node.address));
    raft.pre_vote(vote_request(peer(1, 2))).await.map(drop)
}

/// Asserts that the connection was refused, so the status did not come from the service.
#[track_caller]
fn assert_connection_refused(what: &str, refused: Result<(), Status>) {
    let status = refused.expect_err(what);
    assert_eq!(status::decode(&status).reason, None, "{what}: {status}");
}

#[tokio::test]
async fn only_nodes_of_this_region_can_connect() {
    let node = Node::alone(2).await;
    for uri in ["pi://test/gateway/gw-1", "pi://test/region/elsewhere/node/1"] {
        assert_connection_refused(uri, send_pre_vote(&AUTHORITY.security(uri), &node).await);
    }
    // The right names, signed by another authority.
    let impostor = Authority::of("test").security("pi://test/region/here/node/1");
    assert_connection_refused("another authority", send_pre_vote(&impostor, &node).await);
    let other = Authority::of("other").security("pi://other/region/here/node/1");
    assert_connection_refused("another cluster", send_pre_vote(&other, &node).await);
    assert_unchanged(&node).await;
    node.stop().await;
}

#[tokio::test]
async fn a_client_in_plaintext_is_refused() {
    let node = Node::alone(2).await;
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", node.address)).unwrap();
    let mut raft = RaftClient::new(endpoint.connect_lazy());
    assert_connection_refused("plaintext", raft.pre_vote(vote_request(peer(1, 2))).await.map(drop));
    assert_unchanged(&node).await;
    node.stop().await;
}

#[tokio::test]
async fn an_expired_certificate_is_refused() {
    let node = Node::alone(2).await;
    // An expired certificate cannot be loaded, so this one expires while it is in use.
    let ends = SystemTime::now() + Duration::from_secs(2);
    let validity = Validity { not_after: ends, ..Validity::days(SystemTime::now(), 1) };
    let pair = AUTHORITY.write(&AUTHORITY.issue("pi://test/region/here/node/1", &[], validity));
    let expiring = Security::load(AUTHORITY.paths(Some(pair))).unwrap();
    let mut accepted = 0;
    let until = tokio::time::Instant::now() + Duration::from_secs(20);
    while let Ok(()) = send_pre_vote(&expiring, &node).await {
        accepted += 1;
        assert!(tokio::time::Instant::now() < until, "still accepted long after its expiry");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(accepted > 0, "the certificate was accepted before its expiry");
    assert!(SystemTime::now() + Duration::from_secs(1) >= ends, "refused before its expiry");
    assert_unchanged(&node).await;
    node.stop().await;
}

#[tokio::test]
async fn a_sender_that_differs_from_its_certificate_is_refused() {
    let node = Node::alone(2).await;
    let status = send_pre_vote(&security(3), &node).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    assert_eq!(status::decode(&status).reason.as_deref(), Some(reason::WRONG_PEER));
    let message = status.message();
    assert!(message.contains("from node 1") && message.contains("pi://test/region/here/node/3"), "{message}");
    assert_unchanged(&node).await;
    node.stop().await;
}

/// The error that node 1 gets if the server at node 2's address has these certificates.
async fn error_from(security: Security) -> String {
    let node = Node::start_with(2, security).await;
    let mut client = network(1).new_client(2, &member(&node.address)).await;
    let error = client.vote(VoteRequest::new(Vote::new(1, 1), None), option()).await.unwrap_err();
    node.stop().await;
    error.to_string()
}

#[tokio::test]
async fn a_caller_rejects_and_names_an_unexpected_server() {
    let expected = "pi://test/region/here/node/2";
    for answers in [
        "pi://test/region/here/node/1",
        "pi://test/region/here/node/3",
        "pi://test/region/elsewhere/node/2",
        "pi://test/gateway/gw-1",
    ] {
        let message = error_from(AUTHORITY.security(answers)).await;
        assert!(message.contains(expected) && message.contains(answers), "{message}");
        assert!(message.contains("is for a different server"), "{message}");
    }
    let message = error_from(Authority::of("test").security(expected)).await;
    assert!(message.contains("is signed by an unknown CA"), "{message}");
    let message = error_from(Security::Plaintext).await;
    assert!(message.contains("may not use TLS"), "{message}");
}
