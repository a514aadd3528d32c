//! Tests misaddressed and malformed requests, and calls to unreachable peers.

use bytes::Bytes;
use openraft::RaftNetworkFactory;
use openraft::network::RaftNetworkV2;
use openraft::raft::VoteRequest;
use pi_net::Security;
use pi_proto::raft::v1 as pb;
use pi_proto::{reason, status};
use pi_raft::Threads;
use pi_raft::types::{Entry, EntryPayload, LogId, Vote};
use pi_test_support::proxy::{Proxy, State, closed_address};
use pi_transport::Network;
use prost::Message;
use tonic::{Code, Status};

use crate::support::calls::{
    assert_unchanged, channel, member, network, option, peer, raft, raw, short_option, vote_request,
};
use crate::support::{Node, identity};

#[tokio::test]
async fn a_node_joins_one_group_and_refuses_others() {
    let node = Node::alone(2).await;
    let of = |group: u8| vote_request(pb::Peer { group: vec![group; 16].into(), ..peer(1, 2) });
    let mut raft = raft(&node.address);
    // A sender without a group is always accepted.
    raft.pre_vote(vote_request(peer(1, 2))).await.unwrap();
    // A vote binds the node to the sender's group; a pre-vote does not.
    raft.pre_vote(of(2)).await.unwrap();
    raft.vote(of(1)).await.unwrap();
    let refused = raft.pre_vote(of(2)).await.unwrap_err();
    assert_eq!(status::decode(&refused).reason.as_deref(), Some(reason::OTHER_GROUP));
    assert!(refused.message().contains("group 02020202-"), "{}", refused.message());
    raft.pre_vote(of(1)).await.unwrap();
    assert_unchanged(&node).await;
    node.stop().await;
}

#[tokio::test]
async fn a_request_for_another_node_is_refused_with_its_reason() {
    let node = Node::alone(2).await;
    let wrong = [
        ("cluster", pb::Peer { cluster: "other".into(), ..peer(1, 2) }),
        ("region", pb::Peer { region: "elsewhere".into(), ..peer(1, 2) }),
        ("this is node 2", peer(1, 3)),
        ("the client certificate belongs to", peer(3, 2)),
        ("connected to itself", peer(2, 3)),
        ("connected to itself", peer(2, 2)),
    ];
    for (why, peer) in wrong {
        let refused = |status: Status| {
            assert_eq!(status.code(), Code::FailedPrecondition);
            assert_eq!(status::decode(&status).reason.as_deref(), Some(reason::WRONG_PEER));
            assert!(status.message().contains(why), "{}", status.message());
        };
        let mut raft = raft(&node.address);
        refused(raft.vote(vote_request(peer.clone())).await.unwrap_err());
        refused(raft.pre_vote(vote_request(peer.clone())).await.unwrap_err());
        let append = pb::AppendRequest { peer: Some(peer.clone()), ..pb::AppendRequest::default() };
        refused(raft.append(append.clone()).await.unwrap_err());
        let mut answers = raft.append_stream(futures::stream::iter([append])).await.unwrap().into_inner();
        refused(answers.message().await.unwrap_err());
        let transfer = pb::TransferLeaderRequest { peer: Some(peer.clone()), ..Default::default() };
        refused(raft.transfer_leader(transfer).await.unwrap_err());
        let begin = pb::snapshot_frame::Begin { peer: Some(peer), ..Default::default() };
        let frame = pb::SnapshotFrame { frame: Some(pb::snapshot_frame::Frame::Begin(begin)) };
        refused(raft.install_snapshot(futures::stream::iter([frame])).await.unwrap_err());
    }
    assert_unchanged(&node).await;
    node.stop().await;
}

#[tokio::test]
async fn a_node_that_calls_itself_in_plaintext_gets_no_vote() {
    let node = Node::start_with(1, Security::Plaintext).await;
    // Node 2's address leads to node 1.
    let network = Network::new(identity(1), Security::Plaintext, Threads::Real);
    let mut client = network.clone().new_client(2, &member(&node.address)).await;
    let request = VoteRequest::new(Vote::new(1, 1), None);
    let error = client.vote(request, option()).await.unwrap_err().to_string();
    assert!(error.contains("connected to itself") && error.contains("raft_address of node 2"), "{error}");
    node.stop().await;
}

#[tokio::test]
async fn an_unreachable_peer_grants_nothing() {
    let closed_port = closed_address().to_string();
    let mut client = network(1).new_client(2, &member(&closed_port)).await;
    let request = || VoteRequest::new(Vote::new(1, 1), None);
    assert!(matches!(
        client.pre_vote(request(), option()).await.unwrap_err(),
        openraft::errors::RPCError::Unreachable(_)
    ));
    client.vote(request(), option()).await.unwrap_err();

    let node = Node::alone(2).await;
    let (proxy, link) = Proxy::to(node.address.parse().unwrap());
    link.set(State::Stalled);
    let mut client = network(1).new_client(2, &member(&proxy.address.to_string())).await;
    let error = client.pre_vote(request(), short_option()).await.unwrap_err();
    let openraft::errors::RPCError::Timeout(waited) = error else { panic!("{error}") };
    assert!(waited.timeout < short_option().hard_ttl(), "it must fail before openraft's own deadline");
    node.stop().await;
}

#[tokio::test]
async fn a_pre_vote_does_not_count_while_a_vote_of_the_same_peer_is_pending() {
    let node = Node::alone(2).await;
    let (proxy, link) = Proxy::to(node.address.parse().unwrap());
    link.set(State::Stalled);
    let mut network = network(1);
    let mut direct = network.new_client(2, &member(&node.address)).await;
    let mut stalled = network.new_snapshot_client(2, &member(&proxy.address.to_string())).await;
    let mut is_granted = async || {
        let request = VoteRequest::new(Vote::new(2, 1), None);
        direct.pre_vote(request, option()).await.unwrap().vote_granted
    };

    tokio::select! {
        biased;
        answer = stalled.vote(VoteRequest::new(Vote::new(1, 1), None), option()) => panic!("{answer:?}"),
        is_granted = is_granted() => assert!(!is_granted),
    }
    assert!(is_granted().await);
    node.stop().await;
}

const METHODS: [&str; 6] = ["Append", "AppendStream", "Vote", "PreVote", "TransferLeader", "InstallSnapshot"];

#[tokio::test]
async fn malformed_bytes_are_answered_with_an_error_at_every_method() {
    let node = Node::alone(2).await;
    let channel = channel(&node.address);
    // A fixed pseudo-random sequence, so that failures are reproducible.
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state
    };
    for method in METHODS {
        for round in 0..200 {
            let length = (next() % 60) as usize;
            let mut message: Vec<u8> = (0..length).map(|_| next() as u8).collect();
            if round % 2 == 0 {
                // Start with a valid peer, so that the remaining fields are checked.
                let mut with_peer =
                    pb::VoteRequest { peer: Some(peer(1, 2)), ..Default::default() }.encode_to_vec();
                with_peer.append(&mut message);
                message = with_peer;
            }
            let ended = raw(&channel, method, message.into()).await;
            let status = ended.expect_err("random bytes are not a valid request");
            assert_ne!(status.code(), Code::Unavailable, "{method}: the connection must live: {status}");
        }
    }
    assert_unchanged(&node).await;
    node.stop().await;
}

#[tokio::test]
async fn inconsistent_requests_are_refused_before_openraft_sees_them() {
    let node = Node::alone(2).await;
    let leader = pb::Vote { term: 5, node_id: 1, committed: true };
    let log_id = |term, index| Some(pb::LogId { term, index });
    let entry = |term, index| {
        let entry = Entry { log_id: LogId::new(u64::into(term), index), payload: EntryPayload::Blank };
        pi_raft::codec::encode_entry(&entry)
    };
    let good = pb::AppendRequest {
        peer: Some(peer(1, 2)),
        vote: Some(leader),
        prev_log_id: None,
        entries: vec![entry(5, 0)],
        leader_commit: None,
    };
    let bad = [
        pb::AppendRequest { vote: None, ..good.clone() },
        pb::AppendRequest { vote: Some(pb::Vote { committed: false, ..leader }), ..good.clone() },
        pb::AppendRequest { vote: Some(pb::Vote { node_id: 3, ..leader }), ..good.clone() },
        pb::AppendRequest { entries: vec![entry(5, 1)], ..good.clone() },
        pb::AppendRequest { entries: vec![entry(5, 0), entry(5, 2)], ..good.clone() },
        pb::AppendRequest { entries: vec![entry(5, 0), entry(4, 1)], ..good.clone() },
        pb::AppendRequest { entries: vec![entry(6, 0)], ..good.clone() },
        pb::AppendRequest { prev_log_id: log_id(5, u64::MAX), entries: vec![entry(5, 0)], ..good.clone() },
        pb::AppendRequest { entries: vec![Bytes::from_static(b"\xff\xff")], ..good.clone() },
        pb::AppendRequest { entries: vec![Bytes::new()], ..good.clone() },
    ];
    let mut raft = raft(&node.address);
    for request in bad {
        let status = raft.append(request.clone()).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{request:?}: {status}");
        let mut answers = raft.append_stream(futures::stream::iter([request])).await.unwrap().into_inner();
        assert_eq!(answers.message().await.unwrap_err().code(), Code::InvalidArgument);
    }
    let request = pb::VoteRequest { vote: Some(leader), ..vote_request(peer(1, 2)) };
    assert_eq!(raft.vote(request).await.unwrap_err().code(), Code::InvalidArgument);
    let request = pb::VoteRequest { last_log_id: log_id(9, 9), ..vote_request(peer(1, 2)) };
    assert_eq!(raft.vote(request).await.unwrap_err().code(), Code::InvalidArgument);
    assert_unchanged(&node).await;
    node.stop().await;
}

#[tokio::test]
async fn an_oversized_message_is_refused_without_stopping_the_node() {
    let node = Node::alone(2).await;
    let huge = pb::AppendRequest {
        peer: Some(peer(1, 2)),
        entries: vec![vec![0; pi_types::limits::PEER_MESSAGE_BYTES_MAX + 1].into()],
        ..Default::default()
    };
    let status = raft(&node.address).append(huge).await.unwrap_err();
    assert!(matches!(status.code(), Code::OutOfRange | Code::ResourceExhausted), "{status}");
    assert_unchanged(&node).await;
    node.stop().await;
}
