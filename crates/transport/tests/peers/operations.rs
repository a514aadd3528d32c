//! Tests the operations service: its answers, its permission checks and its paths on the wire.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use pi_net::Security;
use pi_proto::raft::v1 as pb;
use pi_proto::{reason, status};
use pi_raft::{Options, Threads};
use pi_transport::{AuditFilter, AuditSearch, Network, OperationsHandler, ReportedHead, StatusDetail};
use prost::Message;
use tonic::Status;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use crate::support::calls::{channel, member, network, peer, raft, raw};
use crate::support::{Group, Node, identity};

/// Released nodes call and serve these under `/pi.raft.v1.Raft/`.
const RELEASED: [&str; 5] = ["Identify", "GetStatus", "Drain", "Undrain", "ReportAuditHead"];
const LIMIT: Duration = Duration::from_secs(20);
const HEAD: ReportedHead = ReportedHead { node_id: 1, sequence: 7, hash: [9; 32] };

#[tokio::test]
async fn a_node_serves_the_released_paths_and_checks_the_sender() {
    let node = Node::alone(2).await;
    // Field 1 of every request is the peer. The connection has the certificate of node 1.
    let request = pb::IdentifyRequest { peer: Some(peer(3, 2)), ..Default::default() }.encode_to_vec();
    for method in RELEASED {
        let refused = raw(&channel(&node.address), method, request.clone().into()).await.unwrap_err();
        assert!(refused.message().contains("the client certificate belongs to"), "{method}: {refused}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_node_calls_the_paths_that_released_nodes_serve() {
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let released = member(&incoming.local_addr().unwrap().to_string());
    let echo_path = |uri: http::Uri| async move {
        Status::unimplemented(format!("<{}>", uri.path())).into_http::<tonic::body::Body>()
    };
    let routes = Routes::default().into_axum_router().fallback(echo_path);
    tokio::spawn(Server::builder().add_routes(routes.into()).serve_with_incoming(incoming));
    let network = Network::new(identity(1), Security::Plaintext, Threads::Real);
    let errors = [
        network.identify(2, &released).await.unwrap_err().text,
        network.status(2, &released, StatusDetail::Full, LIMIT).await.unwrap_err().text,
        network.drain(2, &released, LIMIT).await.unwrap_err().text,
        network.undrain(2, &released, LIMIT).await.unwrap_err().text,
        network.report_audit_head(2, &released, &HEAD, LIMIT).await.unwrap_err().text,
    ];
    for (method, error) in RELEASED.iter().zip(errors) {
        assert!(error.contains(&format!("</pi.raft.v1.Raft/{method}>")), "{error}");
    }
}

#[tokio::test]
async fn a_node_without_a_group_answers_any_peer_of_its_region() {
    let mut node = Node::alone(2).await;
    let (network, member) = (network(1), member(&node.address));
    let peer_info = network.identify(2, &member).await.unwrap();
    assert_eq!((peer_info.formed, peer_info.client_address.as_str()), (false, "127.0.0.1:1"));
    assert_eq!(network.time_ms(2, &member).await, Ok(Some(1_234)));
    assert_eq!(network.status(2, &member, StatusDetail::Full, LIMIT).await.unwrap().node_id, 42);
    network.report_audit_head(2, &member, &HEAD, LIMIT).await.unwrap();
    assert_eq!(node.reported_heads.try_recv(), Ok(HEAD));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_members_drain_and_undrain_a_node() {
    let group = Group::start(Options::default()).await;
    group.write(0, None).await;
    let node = &group.nodes[&1];
    let (member, drained) = (member(&node.address), || node.handler.drained.load(Relaxed));
    let refused = network(4).drain(1, &member, LIMIT).await.unwrap_err();
    assert_eq!((refused.reason.as_deref(), drained()), (Some(reason::WRONG_PEER), false));
    network(2).drain(1, &member, LIMIT).await.unwrap();
    network(4).undrain(1, &member, LIMIT).await.unwrap_err();
    assert!(drained());
    network(2).undrain(1, &member, LIMIT).await.unwrap();
    assert!(!drained());
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_forwards_the_status_of_members_only() {
    let group = Group::start(Options::default()).await;
    group.write(0, None).await;
    group.nodes[&3].handler.drain();
    let (network, messenger) = (network(2), member(&group.nodes[&1].address));
    let forwarded = |id| network.forwarded_status((1, &messenger), id, StatusDetail::Brief, LIMIT);

    let status = forwarded(3).await.unwrap();
    assert_eq!((status.drained, status.version.as_str()), (true, "Brief"));
    assert_eq!(forwarded(9).await.unwrap_err().reason.as_deref(), Some(reason::NODE_NOT_READY));
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_members_search_the_audit_trail() {
    let group = Group::start(Options::default()).await;
    group.write(0, None).await;
    let member = member(&group.nodes[&1].address);
    let of_secret =
        AuditFilter::of_secret("acme".parse().unwrap(), Default::default(), "db".parse().unwrap(), 0);
    let from = pb::AuditPosition { offset: 7, ..Default::default() };

    for filter in [AuditFilter { name: None, ..of_secret.clone() }, of_secret] {
        let search = AuditSearch { filter, from, limit: LIMIT };
        let refused = network(4).search_audit(1, &member, &search).await.unwrap_err();
        assert_eq!(refused.reason.as_deref(), Some(reason::WRONG_PEER));
        assert_eq!(network(2).search_audit(1, &member, &search).await.unwrap().next, Some(from));
    }
    group.stop().await;
}

#[tokio::test]
async fn a_full_disk_refuses_entries_but_not_heartbeats() {
    let node = Node::alone(2).await;
    node.handler.disk_full.store(true, Relaxed);
    let vote = Some(pb::Vote { term: 1, node_id: 1, committed: true });
    let heartbeat = pb::AppendRequest { peer: Some(peer(1, 2)), vote, ..Default::default() };
    let entries = pb::AppendRequest { entries: vec![Default::default()], ..heartbeat.clone() };
    let requests = futures::stream::iter([heartbeat, entries]);
    let mut answers = raft(&node.address).append_stream(requests).await.unwrap().into_inner();
    answers.message().await.unwrap().unwrap();
    let refused = answers.message().await.unwrap_err();
    assert_eq!(status::decode(&refused).reason.as_deref(), Some(reason::STORAGE_FULL));
    node.stop().await;
}
