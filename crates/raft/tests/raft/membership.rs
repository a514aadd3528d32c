//! Tests when a leader may change the membership.

use std::sync::atomic::Ordering;

use pi_raft::{Change, ChangeError, Member, Role, Status};

use crate::common::{Cluster, options, set_quota, soon};

#[tokio::test]
async fn a_new_leader_changes_no_membership_before_it_has_committed_an_entry() {
    let cluster = Cluster::formed(options()).await;
    cluster.write(&set_quota("acme", 3)).await;
    let old = cluster.leader().await;
    let join = || Change::Join(4, Member::default());

    // Every node knows that the membership is committed, so openraft itself would accept a change.
    let pi_raft::Members { membership_index, term, .. } = cluster.nodes[&old].members();
    let knows = |status: &Status| status.applied_index > membership_index;
    cluster.eventually("all nodes have applied it", |it| it.statuses().values().all(knows)).await;

    cluster.router.drops_entries.store(true, Ordering::SeqCst);
    cluster.nodes[&old].transfer_leader(old % 3 + 1).await.unwrap();
    let new_leader = |cluster: &Cluster| {
        let leads = |status: &Status| status.role == Role::Leader && status.members.term > term;
        cluster.statuses().into_iter().find(|(_, status)| leads(status)).map(|(id, _)| id)
    };
    cluster.eventually("a new leader is elected", |it| new_leader(it).is_some()).await;

    // On a busy machine that node may already have lost its role. Then it refuses for that reason.
    for node in cluster.nodes.values() {
        let refusal = node.change_members(join(), membership_index, soon()).await.unwrap_err();
        assert!(matches!(refusal, ChangeError::Moved(_) | ChangeError::NotLeader { .. }), "{refusal:?}");
        assert_eq!(node.members().membership_index, membership_index);
    }

    cluster.router.drops_entries.store(false, Ordering::SeqCst);
    cluster.write(&set_quota("acme", 4)).await;
    let leader = &cluster.nodes[&cluster.leader().await];
    leader.change_members(join(), membership_index, soon()).await.unwrap();
}
