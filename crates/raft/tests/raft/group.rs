//! Tests the guarantees of `Replica` with three nodes in one process.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::common::{
    Cluster, TIMEOUT, access_key, create, disable_credential, inline, options, put_credential, put_seed,
    set_quota, soon, steady, tenant,
};
use futures::FutureExt;
use futures::future::join_all;
use pi_raft::codec::encode_entry;
use pi_raft::store::{LogRecord, Store as _};
use pi_raft::types::{Entry, EntryPayload, LogId};
use pi_raft::{BootstrapError, Options, ProposeError, ReadError, Role, Threads, Timing, Topic};
use pi_state::{Outcome, Read, Reject, query};
use pi_test_support::store::HANGS;
use pi_types::limits::CLIENT_MESSAGE_BYTES_MAX;
use tokio::task::unconstrained;
use tokio::time::Instant;

/// The number of secrets of the tenant `owner`.
fn used(view: &dyn Read, owner: &str) -> u32 {
    query::usage(view, &tenant(owner)).unwrap().used
}

/// Options with which no heartbeat is due and no lease ends during a test.
fn without_timeouts() -> Options {
    let timing = Timing {
        heartbeat_ms: 600_000,
        election_min_ms: 2_000_000,
        election_max_ms: 3_000_000,
        ..Timing::default()
    };
    Options { timing, ..options() }
}

#[tokio::test]
async fn the_leader_serves_writes_and_reads_and_followers_redirect() {
    let cluster = Cluster::formed(steady()).await;
    let leader = cluster.leader().await;
    let node = &cluster.nodes[&leader];
    let before = node.read(soon()).await.unwrap();
    let response = node.propose(create("acme", "one"), soon()).await.unwrap();
    assert_eq!(used(&*before, "acme"), 0, "a view does not change");
    assert!(matches!(response.outcome, Outcome::Created { used: 1, quota: 8, .. }), "{response:?}");
    assert_eq!(used(&*node.read(soon()).await.unwrap(), "acme"), 1);

    for follower in cluster.nodes.values().filter(|node| node.node_id() != leader) {
        let error = follower.propose(create("acme", "two"), soon()).await.unwrap_err();
        assert_eq!(error, ProposeError::NotLeader { leader: Some(leader) });
        let error = follower.read(soon()).await.err().unwrap();
        assert_eq!(error, ReadError::NotLeader { leader: Some(leader) });
    }
    // Followers reach the same state and serve it to stale reads.
    cluster
        .eventually("every node has applied the write", |cluster| {
            cluster.nodes.values().all(|node| used(&*node.read_stale(), "acme") == 1)
        })
        .await;
    cluster
        .eventually("all digests are equal", |cluster| {
            let statuses = cluster.statuses();
            statuses
                .values()
                .map(|status| (status.applied_index, status.state_digest))
                .collect::<BTreeSet<_>>()
                .len()
                == 1
        })
        .await;
    assert_eq!(node.status().unwrap().role, Role::Leader);
}

#[tokio::test]
async fn a_group_is_formed_once_by_one_of_its_members() {
    let cluster = Cluster::start(options()).await;
    assert!(cluster.nodes[&1].members().nodes.is_empty());
    let strangers = crate::common::members().into_iter().filter(|(id, _)| *id != 1).collect();
    assert_eq!(cluster.nodes[&1].bootstrap(strangers).await, Err(BootstrapError::NotAMember { node_id: 1 }));
    cluster.nodes[&1].bootstrap(crate::common::members()).await.unwrap();
    cluster.leader().await;
    for node in cluster.nodes.values() {
        assert_eq!(node.bootstrap(crate::common::members()).await, Err(BootstrapError::AlreadyBootstrapped));
        assert_eq!(node.members().nodes, crate::common::members());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writes_share_log_writes_and_state_commits() {
    let cluster = Cluster::formed(without_timeouts()).await;
    let leader = cluster.leader().await;
    let node = &cluster.nodes[&leader];
    for store in cluster.stores.values() {
        store.set_sync_time(Duration::from_millis(5));
    }
    let store = &cluster.stores[&leader];
    let before = (store.appends.load(Ordering::SeqCst), store.commits.load(Ordering::SeqCst));
    let writes = (0..1_000).map(|number| node.propose(create(&format!("t{number}"), "x"), soon()));
    for response in join_all(writes).await {
        assert!(matches!(response.unwrap().outcome, Outcome::Created { .. }));
    }
    let appends = store.appends.load(Ordering::SeqCst) - before.0;
    let commits = store.commits.load(Ordering::SeqCst) - before.1;
    assert!(appends <= 50, "1,000 entries took {appends} appends");
    assert!(commits <= 100, "1,000 entries took {commits} commits");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_reads_share_rounds_and_see_earlier_writes() {
    let cluster = Cluster::formed(steady()).await;
    let node = cluster.nodes[&cluster.leader().await].clone();
    node.propose(create("acme", "one"), soon()).await.unwrap();
    let before = node.read_rounds();
    for result in join_all((0..2_000).map(|_| node.read(soon()))).await {
        assert_eq!(used(&*result.unwrap(), "acme"), 1);
    }
    let rounds = node.read_rounds() - before;
    assert!(rounds <= 100, "2,000 reads took {rounds} rounds");
}

#[tokio::test]
async fn an_idle_leader_reads_ahead_and_followers_do_not() {
    let cluster = Cluster::formed(steady()).await;
    let leader = cluster.leader().await;
    let node = &cluster.nodes[&leader];
    let created = node.propose(create("acme", "one"), soon()).await.unwrap();
    let ahead = node.read_ahead(soon()).expect("an idle leader reads ahead");
    assert_eq!((used(&*ahead.view, "acme"), ahead.revision), (1, created.revision));
    assert_eq!(ahead.is_current().await, Ok(true));

    for follower in cluster.nodes.values().filter(|node| node.node_id() != leader) {
        assert!(follower.read_ahead(soon()).is_none(), "only a leader's state is probably current");
    }
}

#[tokio::test]
async fn reads_beyond_the_limit_are_refused_as_overload() {
    let cluster = Cluster::formed(without_timeouts()).await;
    let node = cluster.nodes[&cluster.leader().await].clone();
    let mut reads: Vec<_> = (0..steady().reads_max + 3).map(|_| node.read(soon()).boxed()).collect();
    // No confirmation can begin meanwhile, because this task does not yield.
    let early = reads.iter_mut().filter_map(|read| unconstrained(read).now_or_never());
    let refused: Vec<_> = early.filter_map(Result::err).collect();
    assert_eq!(refused.len(), 3);
    assert!(reads.swap_remove(0).await.is_ok());
    assert!(refused.iter().all(|error| *error == ReadError::Overloaded), "{refused:?}");
}

#[tokio::test]
async fn a_committed_entry_does_not_count_as_waiting_until_the_next_heartbeat() {
    let cluster = Cluster::formed(without_timeouts()).await;
    let node = cluster.nodes[&cluster.leader().await].clone();

    cluster.stores.values().for_each(|store| store.set_sync_time(HANGS));
    assert!(node.propose(create("acme", "one"), soon()).now_or_never().is_none());
    cluster.eventually("the entry waits", |_| !node.elections().commit_wait().is_zero()).await;

    cluster.stores.values().for_each(|store| store.set_sync_time(Duration::ZERO));
    cluster.eventually("no entry waits", |_| node.elections().commit_wait().is_zero()).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_leader_is_replaced_and_nothing_acknowledged_is_lost() {
    let mut cluster = Cluster::formed(inline()).await;
    let first = cluster.leader().await;
    cluster.nodes[&first].propose(create("acme", "one"), soon()).await.unwrap();
    cluster.stop_node(first).await;
    let second = cluster.leader().await;
    assert_ne!(first, second);
    cluster.write(&create("acme", "two")).await;
    assert_eq!(used(&*cluster.nodes[&second].read(soon()).await.unwrap(), "acme"), 2);

    // The former leader restarts and catches up.
    cluster.start_node(first).await;
    cluster.recovered(first).await;
    cluster
        .eventually("the restarted node has both secrets", |cluster| {
            used(&*cluster.nodes[&first].read_stale(), "acme") == 2
        })
        .await;
}

#[tokio::test]
async fn restarting_all_nodes_loses_no_data() {
    let mut cluster = Cluster::formed(options()).await;
    for number in 0..8 {
        cluster.write(&create("acme", &format!("s{number}"))).await;
    }
    for id in 1..=3 {
        cluster.stop_node(id).await;
    }
    for id in 1..=3 {
        cluster.start_node(id).await;
    }
    let leader = cluster.leader().await;
    assert_eq!(used(&*cluster.nodes[&leader].read(soon()).await.unwrap(), "acme"), 8);
    let ninth = cluster.write(&create("acme", "s8")).await;
    assert_eq!(ninth.outcome, Outcome::Rejected(Reject::QuotaExceeded { used: 8, quota: 8 }));
}

#[tokio::test(start_paused = true)]
async fn a_retried_request_happens_once_and_returns_its_first_answer() {
    let mut cluster = Cluster::formed(inline()).await;
    let request = create("acme", "one");
    let first = cluster.write(&request).await;
    let again = cluster.write(&request).await;
    assert!(again.replayed && !first.replayed);
    assert_eq!((&first.outcome, first.revision), (&again.outcome, again.revision));

    // A new leader replays the response too.
    let leader = cluster.leader().await;
    cluster.stop_node(leader).await;
    let elsewhere = cluster.write(&request).await;
    assert!(elsewhere.replayed);
    assert_eq!(first.outcome, elsewhere.outcome);
    let view = cluster.nodes[&cluster.leader().await].read(soon()).await.unwrap();
    assert_eq!(used(&*view, "acme"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_leader_refuses_reads_and_reports_writes_as_unknown() {
    let cluster = Cluster::formed(inline()).await;
    let old = cluster.leader().await;
    let node = cluster.nodes[&old].clone();
    cluster.router.isolate(old);
    let ahead = node.read_ahead(soon()).expect("the node still considers itself the leader");
    // Within the majority timeout, the old leader appends the entry, but it cannot commit it.
    let lost = create("acme", "lost");
    let write = tokio::spawn({
        let (node, lost) = (node.clone(), lost.clone());
        async move { node.propose(lost, Instant::now() + Duration::from_secs(15)).await }
    });
    let read = node.read(soon()).await.err().unwrap();
    assert!(matches!(read, ReadError::NotLeader { .. }), "{read:?}");
    assert!(matches!(ahead.is_current().await, Err(ReadError::NotLeader { .. })));

    cluster
        .eventually("another node leads", |cluster| {
            cluster
                .nodes
                .values()
                .any(|node| node.node_id() != old && node.members().leader == Some(node.node_id()))
        })
        .await;
    // After the majority timeout, the old leader refuses proposals without appending them.
    let refused = node.propose(create("acme", "refused"), soon()).await.unwrap_err();
    assert!(matches!(refused, ProposeError::NotLeader { .. }), "{refused:?}");

    cluster.write(&create("acme", "kept")).await;
    cluster.router.heal();
    let outcome = write.await.unwrap().unwrap_err();
    assert!(matches!(outcome, ProposeError::Unknown(_)), "{outcome:?}");
    // A retry resolves the unknown outcome.
    cluster.write(&lost).await;
    assert_eq!(used(&*cluster.nodes[&cluster.leader().await].read(soon()).await.unwrap(), "acme"), 2);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_can_send_but_not_receive_is_replaced() {
    let cluster = Cluster::formed(inline()).await;
    let old = cluster.leader().await;
    // The leader's heartbeats still renew its lease on the followers, but it gets no responses.
    for other in (1..=3).filter(|id| *id != old) {
        cluster.router.cut(other, old);
    }
    cluster
        .eventually("another node leads", |cluster| {
            cluster
                .nodes
                .values()
                .any(|node| node.node_id() != old && node.members().leader == Some(node.node_id()))
        })
        .await;
}

/// The returning follower lacks the leader's last entry, so only the old leader can serve. Without
/// a majority, that leader periodically pauses its heartbeats, but it must keep sending entries.
/// The outages end at different points of that cycle.
#[tokio::test(start_paused = true)]
async fn a_leader_with_a_pending_entry_serves_soon_after_one_follower_returns() {
    for outage_s in [3, 6, 9, 12, 15] {
        let cluster = Cluster::formed(Options { timing: Timing::default(), ..inline() }).await;
        let id = cluster.leader().await;
        let (leader, absent) = (&cluster.nodes[&id], id % 3 + 1);
        (1..=3).for_each(|node| cluster.router.isolate(node));

        let returns_at = Instant::now() + Duration::from_secs(outage_s);
        let pending = leader.propose(set_quota("acme", 1), returns_at).await;
        assert!(matches!(pending, Err(ProposeError::Unknown(_))), "{pending:?}");
        tokio::time::sleep_until(returns_at).await;

        cluster.router.heal();
        cluster.router.isolate(absent);
        tokio::time::sleep(Duration::from_secs(3)).await;
        let written = leader.propose(set_quota("acme", 2), soon()).await;
        assert!(written.is_ok(), "after an outage of {outage_s} s: {written:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_node_forces_no_election_when_it_returns() {
    let cluster = Cluster::formed(inline()).await;
    let leader = cluster.leader().await;
    let term = cluster.nodes[&leader].members().term;
    let isolated = (1..=3).find(|id| *id != leader).unwrap();
    cluster.router.isolate(isolated);
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(cluster.nodes[&isolated].members().term, term, "its term does not climb");
    cluster.router.heal();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!((cluster.leader().await, cluster.nodes[&leader].members().term), (leader, term));
}

#[tokio::test]
async fn a_follower_behind_the_purged_log_catches_up_by_snapshot() {
    let cluster = Cluster::formed(Options { snapshot_every: 100, keep_logs: 10, ..steady() }).await;
    let leader = cluster.leader().await;
    let isolated = (1..=3).find(|id| *id != leader).unwrap();
    cluster.write(&set_quota("acme", 1_000)).await;
    cluster.router.isolate(isolated);
    let node = cluster.nodes[&leader].clone();
    for round in 0..10 {
        let writes =
            (0..50).map(|number| node.propose(create("acme", &format!("s{round}-{number}")), soon()));
        for response in join_all(writes).await {
            response.unwrap();
        }
    }
    // The encryption seed comes last: once there is one, the unencrypted test secrets are refused.
    cluster.write(&put_credential()).await;
    cluster.write(&put_seed()).await;
    let seeds = cluster.nodes[&isolated].seeds_changed();
    let behind = cluster.nodes[&isolated].status().unwrap().last_log_index;
    cluster
        .eventually("the leader's log is purged beyond the follower", |cluster| {
            cluster.nodes[&leader].status().unwrap().purged_index > behind + 100
        })
        .await;
    let mut changed = cluster.nodes[&isolated].subscribe(Topic::Secrets(tenant("acme")));
    cluster.router.heal();
    // Writes continue while the follower catches up.
    cluster.write(&set_quota("last", 1)).await;
    cluster
        .eventually("the follower has everything", |cluster| {
            query::usage(&*cluster.nodes[&isolated].read_stale(), &tenant("last")).unwrap().quota == 1
        })
        .await;
    assert_eq!(used(&*cluster.nodes[&isolated].read_stale(), "acme"), 500);
    assert!(cluster.nodes[&isolated].credentials().get(&access_key()).is_some(), "credentials are loaded");
    assert!(seeds.has_changed().unwrap(), "watchers of the seeds are notified");
    assert!(cluster.nodes[&isolated].status().unwrap().snapshot_index > behind, "by snapshot");
    assert!(changed.take().all, "an installed snapshot wakes watchers");
    let statuses = cluster.statuses();
    if statuses[&isolated].applied_index == statuses[&leader].applied_index {
        assert_eq!(statuses[&isolated].state_digest, statuses[&leader].state_digest);
    }
    let view = cluster.nodes[&isolated].read_stale();
    assert_eq!(query::verify_digest(&*view).unwrap(), pi_state::Header::read(&*view).unwrap().digest);
}

#[tokio::test]
async fn a_log_of_the_default_length_is_purged_after_a_snapshot() {
    let Options { snapshot_every, keep_logs, .. } = options();
    let mut cluster = Cluster::start(options()).await;
    cluster.nodes[&1].bootstrap(crate::common::members().into_iter().take(1).collect()).await.unwrap();
    cluster.write(&create("acme", "one")).await;
    cluster.stop_node(1).await;

    // Blank entries, because so many proposals would take minutes.
    let last = cluster.stores[&1].log_bounds().unwrap().last.unwrap();
    let blank = |index| {
        let entry = Entry { log_id: LogId { index, ..last }, payload: EntryPayload::Blank };
        LogRecord { index, term: *last.leader_id, bytes: encode_entry(&entry) }
    };
    let blanks: Vec<_> = (last.index + 1..=last.index + snapshot_every).map(blank).collect();
    cluster.stores[&1].append(&blanks).unwrap();

    cluster.start_node(1).await;
    let node = &cluster.nodes[&1];
    node.raft().wait(Some(10 * TIMEOUT)).metrics(|now| now.purged.is_some(), "the purge").await.unwrap();
    let status = node.status().unwrap();
    assert_eq!(status.snapshot_index - status.purged_index, keep_logs);
    assert_eq!(used(&*node.read(soon()).await.unwrap(), "acme"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_finishes_the_purge_that_it_has_postponed() {
    for keep_logs in [5, 0] {
        let cluster = Cluster::formed(Options { snapshot_every: 50, keep_logs, ..inline() }).await;
        let leader = cluster.leader().await;
        let (successor, lagging) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        let node = &cluster.nodes[&leader];
        let status = || node.status().unwrap();

        cluster.router.holds_entries_for.send_replace(Some(lagging));
        for quota in 1..=60 {
            node.propose(set_quota("acme", quota), soon()).await.unwrap();
        }
        cluster.eventually("the leader has a snapshot", |_| status().snapshot_index > 0).await;
        assert_eq!(status().purged_index, 0, "entries in flight postpone the purge");

        node.transfer_leader(successor).await.unwrap();
        cluster.eventually("the leader is deposed", |_| node.leader() == Some(successor)).await;
        cluster.router.holds_entries_for.send_replace(None);

        cluster.eventually("the former leader has purged", |_| status().purged_index > 0).await;
        assert_eq!(status().snapshot_index - status().purged_index, keep_logs.saturating_sub(1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_restarts_with_a_purged_log() {
    let mut cluster = Cluster::formed(Options { snapshot_every: 50, keep_logs: 5, ..inline() }).await;
    cluster.write(&set_quota("acme", 1_000)).await;
    let leader = cluster.leader().await;
    let node = cluster.nodes[&leader].clone();
    for number in 0..200 {
        node.propose(create("acme", &format!("s{number}")), soon()).await.unwrap();
    }
    cluster
        .eventually("the log is purged", |cluster| {
            cluster.nodes[&leader].status().unwrap().purged_index > 100
        })
        .await;
    drop(node);
    cluster.stop_node(leader).await;
    cluster.start_node(leader).await;
    cluster.recovered(leader).await;
    assert_eq!(used(&*cluster.nodes[&leader].read_stale(), "acme"), 200);
}

#[tokio::test]
async fn a_failed_log_write_stops_the_node_and_is_not_acknowledged() {
    let cluster = Cluster::formed(steady()).await;
    let leader = cluster.leader().await;
    let node = &cluster.nodes[&leader];
    let fatal = node.fatal();
    // Two followers are a majority and could commit the entry before the leader's write fails.
    let isolated = cluster.nodes.keys().copied().find(|id| *id != leader).unwrap();
    cluster.router.isolate(isolated);
    cluster.stores[&leader].broken.store(true, Ordering::SeqCst);
    let outcome = node.propose(create("acme", "one"), soon()).await.unwrap_err();
    assert!(matches!(outcome, ProposeError::Unknown(_)), "{outcome:?}");
    let reason = tokio::time::timeout(crate::common::TIMEOUT, fatal).await.unwrap();
    assert!(reason.contains("injected failure"), "{reason}");
    assert_eq!(node.propose(create("acme", "two"), soon()).await.unwrap_err(), ProposeError::Stopped);
    assert_eq!(node.read(soon()).await.err().unwrap(), ReadError::Stopped);
}

#[tokio::test]
async fn a_failed_state_write_stops_the_node_and_is_not_acknowledged() {
    let cluster = Cluster::formed(steady()).await;
    let leader = cluster.leader().await;
    let node = &cluster.nodes[&leader];
    cluster.stores[&leader].state_broken.store(true, Ordering::SeqCst);
    let outcome = node.propose(create("acme", "one"), soon()).await.unwrap_err();
    assert!(matches!(outcome, ProposeError::Unknown(_)), "{outcome:?}");
    let reason = tokio::time::timeout(crate::common::TIMEOUT, node.fatal()).await.unwrap();
    assert!(reason.contains("injected failure"), "{reason}");
}

#[tokio::test]
async fn excess_and_expired_proposals_are_refused_as_overload() {
    let cluster = Cluster::formed(without_timeouts()).await;
    let leader = cluster.leader().await;
    let node = cluster.nodes[&leader].clone();
    assert_eq!(
        node.propose(create("acme", "late"), Instant::now()).await.unwrap_err(),
        ProposeError::Overloaded
    );

    cluster.stores.values().for_each(|store| store.set_sync_time(HANGS));
    // Each proposer polls once and gives up.
    let propose =
        |number| unconstrained(node.propose(create("acme", &format!("s{number}")), soon())).now_or_never();
    let results: Vec<_> = (0..steady().proposals_max + 3).map(propose).collect();
    let overloaded = results.iter().filter(|result| **result == Some(Err(ProposeError::Overloaded))).count();
    assert_eq!(overloaded, 3);
    // Abandoned proposals still hold their permits.
    assert_eq!(node.propose(create("acme", "more"), soon()).await.unwrap_err(), ProposeError::Overloaded);
    cluster.stores.values().for_each(|store| store.set_sync_time(Duration::ZERO));
    let last = steady().proposals_max as u64;
    node.raft().wait(Some(10 * TIMEOUT)).applied_index_at_least(Some(last), "the proposals").await.unwrap();
    cluster.write(&create("acme", "later")).await;
}

#[tokio::test]
async fn a_command_that_cannot_be_applied_does_not_reach_the_log() {
    let cluster = Cluster::formed(steady()).await;
    let node = &cluster.nodes[&cluster.leader().await];
    let before = node.status().unwrap().last_log_index;
    let mut command = create("acme", "large");
    if let pi_state::CommandKind::CreateSecret { payload, .. } = &mut command.kind {
        payload.sealed = vec![0; CLIENT_MESSAGE_BYTES_MAX];
    }
    let response = node.propose(command, soon()).await.unwrap();
    assert!(matches!(response.outcome, Outcome::Rejected(Reject::Invalid { .. })), "{response:?}");
    assert_eq!(node.status().unwrap().last_log_index, before);
}

#[tokio::test]
async fn a_change_wakes_its_tenants_watchers_on_every_node() {
    let cluster = Cluster::formed(steady()).await;
    let secrets_of = |owner| Topic::Secrets(tenant(owner));
    let mut watchers =
        Vec::from_iter(cluster.nodes.values().map(|it| (it, it.subscribe(secrets_of("acme")))));
    let mut other = cluster.nodes[&1].subscribe(secrets_of("other"));
    cluster.write(&create("acme", "one")).await;
    for (node, watcher) in &mut watchers {
        tokio::time::timeout(TIMEOUT, watcher.changed()).await.unwrap();
        assert_eq!(used(&*node.read_stale(), "acme"), 1);
    }
    assert!(other.changed().now_or_never().is_none());
}

/// Token verification relies on the in-memory credentials alone.
#[tokio::test]
async fn a_credential_is_disabled_before_the_response_and_after_a_restart() {
    let mut cluster = Cluster::formed(steady()).await;
    let leader = cluster.leader().await;
    let node = cluster.nodes[&leader].clone();
    assert!(node.credentials().get(&access_key()).is_none());
    node.propose(put_credential(), soon()).await.unwrap();
    assert!(!node.credentials().get(&access_key()).unwrap().disabled);
    let mut seeds = node.seeds_changed();
    node.propose(put_seed(), soon()).await.unwrap();
    assert!(seeds.has_changed().unwrap());
    seeds.mark_unchanged();
    let before = node.credentials().version().unwrap();
    node.propose(disable_credential(), soon()).await.unwrap();
    assert!(!node.credentials().unchanged_since(before), "earlier checks are invalidated");
    assert!(node.credentials().get(&access_key()).unwrap().disabled);
    assert!(!seeds.has_changed().unwrap());
    cluster
        .eventually("the credential is disabled on all nodes", |cluster| {
            cluster.nodes.values().all(|n| n.credentials().get(&access_key()).is_some_and(|c| c.disabled))
        })
        .await;
    drop(node);
    cluster.stop_node(leader).await;
    cluster.start_node(leader).await;
    assert!(cluster.nodes[&leader].credentials().get(&access_key()).unwrap().disabled, "after a restart");
}

#[tokio::test(start_paused = true)]
async fn leadership_is_handed_over_on_request() {
    let cluster = Cluster::formed(inline()).await;
    let old = cluster.leader().await;
    let next = (1..=3).find(|id| *id != old).unwrap();
    // Bring the target up to date first.
    cluster.write(&create("acme", "one")).await;
    cluster.nodes[&old].transfer_leader(next).await.unwrap();
    cluster
        .eventually("the target leads", |cluster| cluster.nodes[&next].members().leader == Some(next))
        .await;
    assert_eq!(used(&*cluster.nodes[&next].read(soon()).await.unwrap(), "acme"), 1);
}

#[test]
fn a_group_runs_on_a_single_thread() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let options = Options { threads: Threads::Inline, snapshot_every: 20, keep_logs: 5, ..options() };
        let cluster = Cluster::formed(options).await;
        cluster.write(&set_quota("acme", 100)).await;
        for number in 0..50 {
            cluster.write(&create("acme", &format!("s{number}"))).await;
        }
        let leader = cluster.leader().await;
        assert_eq!(used(&*cluster.nodes[&leader].read(soon()).await.unwrap(), "acme"), 50);
        cluster
            .eventually("a snapshot is taken", |c| c.nodes[&leader].status().unwrap().snapshot_index > 0)
            .await;
    });
}

#[tokio::test]
async fn shutdown_releases_the_store() {
    let mut cluster = Cluster::formed(options()).await;
    let store = Arc::clone(&cluster.stores[&2]);
    cluster.stop_node(2).await;
    cluster.stores.remove(&2);
    let deadline = Instant::now() + crate::common::TIMEOUT;
    while Arc::strong_count(&store) > 1 {
        assert!(Instant::now() < deadline, "{} handles are left", Arc::strong_count(&store));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
