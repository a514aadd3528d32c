//! Regions of three nodes: the answers of followers, leader changes and loss of quorum.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pi_proto::secrets::v1::WatchRequest;
use pi_proto::secrets::v1::watch_response::Kind;
use tonic::Code;

use crate::harness::*;

#[tokio::test]
async fn a_follower_names_the_leader_and_serves_stale_reads() {
    let mut nodes = three_steady().await;
    let leader = take_leader(&mut nodes).await;
    leader.create("db").await.unwrap();
    for follower in &nodes {
        let details = assert_refused(follower.create("other").await, Code::Unavailable, "NO_LEADER");
        assert!(details.not_proposed && details.retry_after.is_some());
        assert_eq!(details.leader, Some(leader.member.id));
        assert_eq!(reason(follower.watch(watch_request()).await), "NO_LEADER");

        let members = follower.membership(REGION).await.unwrap();
        assert_eq!((members.leader_id, members.nodes.len()), (leader.member.id, 3));

        let list = || async {
            follower.secrets().list(tenant("acme", stale_list_request())).await.unwrap().into_inner()
        };
        let answer = wait_for("apply the write", list, |answer| !answer.secrets.is_empty()).await;
        assert!(answer.stale && answer.secrets.len() == 1);
        let (ours, theirs) = (leader.status().await, follower.status().await);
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
    let pristine = Harness::pristine(4).await;
    let details = refusal(pristine.secrets().list(list()).await);
    assert_eq!(details.reason.as_deref(), Some("NOT_BOOTSTRAPPED"));
    assert!(details.not_proposed);
    let quota = || tenant("acme", quota_request(1));
    for follower in &nodes {
        for details in [
            refusal(follower.secrets().list(list()).await),
            refusal(follower.admin().set_quota(quota()).await),
        ] {
            assert_reason(&details, Code::Unavailable, "NO_LEADER");
            assert_eq!(details.leader, Some(leader.member.id));
        }
    }
    assert_eq!(reason(leader.secrets().list(list()).await), "UNAUTHENTICATED");
    assert_eq!(reason(leader.admin().set_quota(quota()).await), "PERMISSION_DENIED");
}

#[tokio::test]
async fn stored_answers_and_resume_tokens_survive_a_leader_change() {
    let mut nodes = three_steady().await;
    let leader = take_leader(&mut nodes).await;
    let id = new_id();
    let create = || with_id(&id, tenant("acme", create_request("db")));
    let first = leader.secrets().create(create()).await.unwrap().into_inner();
    let mut stream = leader.watch(watch_request()).await.unwrap();
    let token = next_of_kind(&mut stream, Kind::Synced).await.resume_token;
    leader.shutdown.trigger();
    let ended = final_status(&mut stream).await;
    assert_eq!(ended.code(), Code::Unavailable);
    drop(stream);
    leader.stop().await.unwrap();

    let next = take_leader(&mut nodes).await;
    let again = next.secrets().create(create()).await.unwrap().into_inner();
    assert_eq!(again, first, "the stored answer is replicated");
    next.create("more").await.unwrap();
    let resumed = WatchRequest { resume_token: token, ..watch_request() };
    let mut stream = next.watch(resumed).await.unwrap();
    let message = stream.message().await.unwrap().unwrap();
    assert_eq!((message.kind(), message.secret.unwrap().name), (Kind::Created, "more".into()));
}

#[tokio::test]
async fn without_a_majority_no_write_or_read_succeeds() {
    // The requests have no timeout, as tonic would cancel them 50 ms after the node's deadline.
    let mut nodes = three_configured(|config| config.limits.deadline_default_ms = 800).await;
    let leader = take_leader(&mut nodes).await;
    stop_all(nodes).await;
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
    let details = refusal(leader.list().await);
    assert!(matches!(details.reason.as_deref(), Some("REGION_UNAVAILABLE" | "NO_LEADER")), "{details:?}");
}

#[tokio::test]
async fn a_leader_cut_from_its_majority_ends_its_watches() {
    let mut nodes = three_configured(|_| {}).await;
    // The leader is the node that accepts the watch, so no election can come between the two.
    let (at, mut stream) = retry("accept a watch", || async {
        for (at, node) in nodes.iter().enumerate() {
            if let Ok(stream) = node.watch(watch_request()).await {
                return Ok((at, stream));
            }
        }
        Err("no leader")
    })
    .await;
    let _leader = nodes.remove(at);
    stop_all(nodes).await;
    // Expected after about 200 ticks (2 s).
    let ended = within_ticks(400, final_status(&mut stream)).await;
    assert_refused::<()>(Err(ended), Code::Unavailable, "NO_LEADER");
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
        for number in 0..u64::MAX {
            let mut client = clients[number as usize % clients.len()].clone();
            let update = labels_request("busy", &[("n", &number.to_string())]);
            if client.update(tenant("acme", update)).await.is_ok() {
                counted.fetch_add(1, Ordering::Relaxed);
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    let mut stream = leader.watch(watch_request()).await.unwrap();
    let reading = tokio::spawn(async move { final_status(&mut stream).await });
    depose(&leader, &nodes).await;
    let before = written.load(Ordering::Relaxed);
    let ended = tokio::time::timeout(PATIENCE, reading).await.expect("the watch must end").unwrap();
    assert_refused::<()>(Err(ended), Code::Unavailable, "NO_LEADER");
    let count = || async { written.load(Ordering::Relaxed) };
    wait_for("continue to write", count, |count| *count >= before + 10).await;
    writing.abort();
}
