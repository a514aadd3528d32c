//! Tests that a new leader changes no membership before it has committed an entry of its own term.
//!
//! Until then, an earlier leader's uncommitted change may survive on another node. Two changes from
//! the same membership could have majorities that do not overlap.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use pi_raft::{Change, ChangeError, Member, Replica, Status};
use tokio::time::Instant;

use crate::common::{Cluster, TIMEOUT, options, set_quota, soon};

#[tokio::test]
async fn a_new_leader_changes_no_membership_before_it_has_committed_an_entry() {
    let cluster = Cluster::formed(options()).await;
    cluster.write(&set_quota("acme", 3)).await;
    let old = cluster.leader().await;
    let join = || Change::Join(4, Member::default());

    // Every node knows that the membership is committed, so no change seems to be in progress.
    let pi_raft::Members { membership_index, term, .. } = cluster.nodes[&old].members();
    let knows = |status: &Status| status.applied_index > membership_index;
    cluster.eventually("all nodes have applied it", |it| it.statuses().values().all(knows)).await;

    // Votes and heartbeats still pass, so the next node is elected but can commit nothing.
    cluster.router.drops_entries.store(true, Ordering::SeqCst);
    cluster.nodes[&old].transfer_leader(old % 3 + 1).await.unwrap();

    // A majority's answers to heartbeats let the new leader accept writes, but no such change.
    let deadline = Instant::now() + TIMEOUT;
    let is_established = |node: &Replica| {
        let metrics = node.raft().metrics().borrow_watched().clone();
        metrics.current_term > term && metrics.last_quorum_acked.is_some()
    };
    while !cluster.nodes.values().any(is_established) {
        assert!(Instant::now() < deadline, "no new leader: {:?}", cluster.statuses());
        for node in cluster.nodes.values() {
            node.raft().trigger().heartbeat().await.unwrap();
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    // On a busy machine that node may already have lost its role. Then it refuses for that reason.
    for node in cluster.nodes.values() {
        let refusal = node.change_members(join(), membership_index, soon()).await.unwrap_err();
        assert!(matches!(refusal, ChangeError::Concurrent(_) | ChangeError::NotLeader { .. }), "{refusal:?}");
        assert_eq!(node.members().membership_index, membership_index);
    }

    cluster.router.drops_entries.store(false, Ordering::SeqCst);
    cluster.write(&set_quota("acme", 4)).await;
    let leader = &cluster.nodes[&cluster.leader().await];
    leader.change_members(join(), membership_index, soon()).await.unwrap();
}
