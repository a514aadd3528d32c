//! Regions of three nodes: the answers of followers, leader changes and loss of quorum.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pi_node::config::Limits;
use pi_proto::admin::v1::{StatusRequest, StatusResponse};
use pi_proto::raft::v1::raft_client::RaftClient;
use pi_proto::raft::v1::routing_client::RoutingClient;
use pi_proto::raft::v1::{GetMembersRequest, Peer, TransferLeaderRequest, Vote};
use pi_proto::secrets::v1::watch_response::Kind;
use pi_proto::secrets::v1::{Consistency, ListRequest, StringMap, UpdateRequest, WatchRequest};
use tonic::Code;

use crate::harness::*;

async fn three(deadline_default_ms: u64) -> Vec<Harness> {
    let mut nodes = Vec::new();
    for id in 1..=3 {
        nodes.push(Harness::pristine_node(id, Limits { deadline_default_ms, ..Limits::default() }).await);
    }
    formed(nodes).await
}

/// Waits for a leader and removes it from `nodes`.
pub async fn take_leader(nodes: &mut Vec<Harness>) -> Harness {
    for _ in 0..1_200 {
        for at in 0..nodes.len() {
            if nodes[at].secrets().list(tenant("acme", list_request())).await.is_ok() {
                return nodes.remove(at);
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("no leader within 60 s");
}

async fn status(node: &Harness) -> StatusResponse {
    let request = operator(StatusRequest { region: REGION.into() });
    node.admin().status(request).await.unwrap().into_inner()
}

/// Transfers leadership to the first of `others`. The old leader keeps running.
pub async fn depose(leader: &Harness, others: &[Harness]) {
    let (from, to) = (leader.member.id, others[0].member.id);
    for _ in 0..200 {
        let term = status(leader).await.term;
        // Notify the target last, so that the other nodes are ready to vote for it.
        for node in others.iter().rev() {
            let peer = Peer {
                cluster: "pi".into(),
                region: REGION.into(),
                from,
                to: node.member.id,
                ..Peer::default()
            };
            let request = TransferLeaderRequest {
                peer: Some(peer),
                from_leader: Some(Vote { term, node_id: from, committed: true }),
                to_node_id: to,
                last_log_id: None,
            };
            let mut raft = RaftClient::connect(format!("http://{}", node.member.raft_address)).await.unwrap();
            raft.transfer_leader(request).await.unwrap();
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
        if ![from, 0].contains(&status(leader).await.leader_id) {
            return;
        }
    }
    panic!("node {from} is still the leader");
}

#[tokio::test]
async fn a_follower_names_the_leader_and_serves_stale_reads() {
    let mut nodes = three_steady().await;
    let leader = take_leader(&mut nodes).await;
    leader.create("db").await.unwrap();
    for follower in &nodes {
        let details = refusal(follower.create("other").await);
        assert_eq!((details.code, details.reason.as_deref()), (Code::Unavailable, Some("NO_LEADER")));
        assert!(details.not_proposed && details.retry_after.is_some());
        assert_eq!(details.leader, Some(leader.member.id));
        let watch = WatchRequest { region: REGION.into(), ..Default::default() };
        let details = refusal(follower.secrets().watch(tenant("acme", watch)).await);
        assert_eq!(details.reason.as_deref(), Some("NO_LEADER"));

        let mut routing = RoutingClient::new(follower.channel.clone());
        let members = routing
            .get_members(GetMembersRequest { region: REGION.into(), ..Default::default() })
            .await
            .unwrap();
        let members = members.into_inner();
        assert_eq!((members.leader_id, members.nodes.len()), (leader.member.id, 3));

        let stale = || ListRequest { consistency: Consistency::Stale.into(), ..list_request() };
        let answer = retry("apply the write", || async {
            let answer = follower.secrets().list(tenant("acme", stale())).await.unwrap().into_inner();
            if answer.secrets.is_empty() { Err("no secret") } else { Ok(answer) }
        })
        .await;
        assert!(answer.stale && answer.secrets.len() == 1);
        let (ours, theirs) = (status(&leader).await, status(follower).await);
        assert_eq!((theirs.role.as_str(), theirs.voters.len()), ("follower", 3));
        assert_eq!((ours.revision, ours.state_digest), (theirs.revision, theirs.state_digest));
    }
}

/// A follower may not have applied a new credential yet.
#[tokio::test]
async fn only_the_leader_refuses_credentials() {
    let mut nodes = three_steady().await;
    let leader = take_leader(&mut nodes).await;
    let stranger = Holder::new();
    let list = || stranger.sign(list_request());
    // A node without a group does not refuse credentials either.
    let pristine = Harness::pristine_node(4, Limits::default()).await;
    let details = refusal(pristine.secrets().list(list()).await);
    assert_eq!(details.reason.as_deref(), Some("NOT_BOOTSTRAPPED"));
    assert!(details.not_proposed);
    let quota = || {
        let request = quota_request(1);
        tenant("acme", request)
    };
    for follower in &nodes {
        for details in [
            refusal(follower.secrets().list(list()).await),
            refusal(follower.admin().set_quota(quota()).await),
        ] {
            assert_eq!((details.code, details.reason.as_deref()), (Code::Unavailable, Some("NO_LEADER")));
            assert_eq!(details.leader, Some(leader.member.id));
        }
    }
    let details = refusal(leader.secrets().list(list()).await);
    assert_eq!(details.reason.as_deref(), Some("UNAUTHENTICATED"));
    let details = refusal(leader.admin().set_quota(quota()).await);
    assert_eq!(details.reason.as_deref(), Some("PERMISSION_DENIED"));
}

#[tokio::test]
async fn stored_answers_and_resume_tokens_survive_a_leader_change() {
    let mut nodes = three_steady().await;
    let leader = take_leader(&mut nodes).await;
    let id = new_id();
    let create = || with_id(&id, tenant("acme", create_request("db")));
    let first = leader.secrets().create(create()).await.unwrap().into_inner();
    let request = WatchRequest { region: REGION.into(), ..Default::default() };
    let mut stream = leader.secrets().watch(tenant("acme", request.clone())).await.unwrap().into_inner();
    let token = loop {
        let message = stream.message().await.unwrap().unwrap();
        if message.kind() == Kind::Synced {
            break message.resume_token;
        }
    };
    leader.shutdown.trigger();
    let ended = final_status(&mut stream).await;
    assert_eq!(ended.code(), Code::Unavailable);
    drop(stream);
    leader.stop().await.unwrap();

    let next = take_leader(&mut nodes).await;
    let again = next.secrets().create(create()).await.unwrap().into_inner();
    assert_eq!(again, first, "the stored answer is replicated");
    next.create("more").await.unwrap();
    let resumed = WatchRequest { resume_token: token, ..request };
    let mut stream = next.secrets().watch(tenant("acme", resumed)).await.unwrap().into_inner();
    let message = stream.message().await.unwrap().unwrap();
    assert_eq!((message.kind(), message.secret.unwrap().name), (Kind::Created, "more".into()));
}

#[tokio::test]
async fn without_a_majority_no_write_or_read_succeeds() {
    // The requests have no timeout, as tonic would cancel them 50 ms after the node's deadline.
    let mut nodes = three(800).await;
    let leader = take_leader(&mut nodes).await;
    for node in nodes {
        node.stop().await.unwrap();
    }
    let id = new_id();
    let request = with_id(&id, tenant("acme", create_request("db")));
    let details = refusal(leader.secrets().create(request).await);
    match details.reason.as_deref() {
        Some("OUTCOME_UNKNOWN") => {
            assert!(!details.not_proposed, "never marked not-proposed");
            assert_eq!(details.metadata["request_id"], id);
        }
        // The leader may have noticed first that it has no majority.
        Some("NO_LEADER") => assert!(details.not_proposed),
        other => panic!("{other:?}: {}", details.message),
    }
    let request = tenant("acme", list_request());
    let details = refusal(leader.secrets().list(request).await);
    assert!(matches!(details.reason.as_deref(), Some("REGION_UNAVAILABLE" | "NO_LEADER")), "{details:?}");
}

#[tokio::test]
async fn a_leader_cut_from_its_majority_ends_its_watches() {
    let mut nodes = three(Limits::default().deadline_default_ms).await;
    // The leader is the node that accepts the watch, so no election can come between the two.
    let (at, mut stream) = retry("accept a watch", || async {
        for (at, node) in nodes.iter().enumerate() {
            let request = WatchRequest { region: REGION.into(), ..Default::default() };
            if let Ok(stream) = node.secrets().watch(tenant("acme", request)).await {
                return Ok((at, stream.into_inner()));
            }
        }
        Err("no leader")
    })
    .await;
    let _leader = nodes.remove(at);
    for node in nodes {
        node.stop().await.unwrap();
    }
    // Expected after about 200 ticks (2 s).
    let ended = within_ticks(400, final_status(&mut stream)).await;
    let details = refusal::<()>(Err(ended));
    assert_eq!((details.code, details.reason.as_deref()), (Code::Unavailable, Some("NO_LEADER")));
}

/// A deposed leader keeps applying the new leader's commits. This constant flow of changes must not
/// keep its watches from noticing that it lost leadership.
#[tokio::test]
async fn a_watch_of_a_busy_tenant_ends_on_a_leader_that_was_deposed() {
    let mut nodes = three_steady().await;
    let leader = take_leader(&mut nodes).await;
    leader.create("busy").await.unwrap();
    // Write more often than the watch's periodic check, trying each node in turn.
    let clients = [&leader, &nodes[0], &nodes[1]].map(Harness::secrets);
    let written = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&written);
    let writing = tokio::spawn(async move {
        for number in 0u64.. {
            let mut client = clients[number as usize % clients.len()].clone();
            let labels = Some(StringMap { entries: map(&[("n", &number.to_string())]) });
            let update =
                UpdateRequest { region: REGION.into(), name: "busy".into(), labels, ..Default::default() };
            if client.update(tenant("acme", update)).await.is_ok() {
                counted.fetch_add(1, Ordering::Relaxed);
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    let request = WatchRequest { region: REGION.into(), ..Default::default() };
    let mut stream = leader.secrets().watch(tenant("acme", request)).await.unwrap().into_inner();
    let reading = tokio::spawn(async move { final_status(&mut stream).await });
    depose(&leader, &nodes).await;
    let before = written.load(Ordering::Relaxed);
    let ended = tokio::time::timeout(PATIENCE, reading).await.expect("the watch must end").unwrap();
    let details = refusal::<()>(Err(ended));
    assert_eq!((details.code, details.reason.as_deref()), (Code::Unavailable, Some("NO_LEADER")));
    let busy = async {
        while written.load(Ordering::Relaxed) < before + 10 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, busy).await.expect("writes continue");
    writing.abort();
}
