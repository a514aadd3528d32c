//! Clients and requests with which a test calls a node as its peer.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use openraft::network::RPCOption;
use pi_net::{Expected, Security, ServerAuth};
use pi_proto::raft::v1 as pb;
use pi_proto::raft::v1::raft_client::RaftClient;
use pi_proto::raw::Raw;
use pi_raft::Threads;
use pi_raft::types::{Member, NodeId};
use pi_transport::Network;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::{Node, identity, security};

/// A deadline that a busy machine meets.
pub fn option() -> RPCOption {
    RPCOption::new(Duration::from_secs(20))
}

/// A deadline for calls that are expected to time out.
pub fn short_option() -> RPCOption {
    RPCOption::new(Duration::from_millis(400))
}

pub fn network(node_id: NodeId) -> Network {
    Network::new(identity(node_id), security(node_id), Threads::Real)
}

/// A channel with the certificate in `security`, which accepts any node of the region.
pub fn channel_as(security: &Security, address: &str) -> Channel {
    let id = identity(1);
    let expected = Expected::node_of(&id.cluster, &id.region);
    let connector = security.connector(ServerAuth::Peer(expected)).unwrap();
    Endpoint::from_shared(format!("https://{address}")).unwrap().connect_with_connector_lazy(connector)
}

/// A channel with node 1's certificate.
pub fn channel(address: &str) -> Channel {
    static NODE_1: LazyLock<Security> = LazyLock::new(|| security(1));
    channel_as(&NODE_1, address)
}

pub fn raft(address: &str) -> RaftClient<Channel> {
    RaftClient::new(channel(address))
}

pub fn member(address: &str) -> Member {
    Member { raft_address: address.to_owned(), ..Member::default() }
}

pub fn peer(from: NodeId, to: NodeId) -> pb::Peer {
    pb::Peer { cluster: "test".into(), region: "here".into(), from, to, ..pb::Peer::default() }
}

fn vote(from: NodeId) -> pb::Vote {
    pb::Vote { term: 1, node_id: from, committed: false }
}

pub fn vote_request(peer: pb::Peer) -> pb::VoteRequest {
    pb::VoteRequest {
        vote: Some(vote(peer.from)),
        peer: Some(peer),
        last_log_id: None,
        leader_transfer: false,
    }
}

/// Asserts that the node is running, has stored nothing and still answers a valid request.
pub async fn assert_unchanged(node: &Node) {
    assert_eq!(node.fatal.tripped(), None);
    assert_eq!(node.replica.status().unwrap().last_log_index, 0);
    assert_eq!(node.replica.status().unwrap().applied_index, 0);
    let answer = raft(&node.address).pre_vote(vote_request(peer(1, 2))).await.unwrap().into_inner();
    assert!(answer.vote.is_some());
}

/// Sends one message to a method and returns how the call ended.
pub async fn raw(channel: &Channel, method: &str, message: Bytes) -> Result<(), Status> {
    let mut grpc = tonic::client::Grpc::new(channel.clone());
    grpc.ready().await.unwrap();
    let path = http::uri::PathAndQuery::try_from(format!("/pi.raft.v1.Raft/{method}")).unwrap();
    let request = Request::new(futures::stream::iter([message]));
    let call = async {
        let mut answers = grpc.streaming(request, path, Raw).await?.into_inner();
        while answers.message().await?.is_some() {}
        Ok(())
    };
    tokio::time::timeout(Duration::from_secs(15), call).await.expect("a malformed request must be answered")
}
