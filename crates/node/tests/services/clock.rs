//! Regions in which the leader or a majority of nodes has a wrong clock.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use pi_node::config::Config;
use pi_runtime::time::now_ms;

use crate::harness::*;

const HOUR_MS: i64 = 3_600_000;

/// Forms a region of nodes with these clocks, and returns them with their operator.
async fn region(clocks: [fn() -> i64; 3], leader_id: u64) -> (Vec<Harness>, Holder) {
    let root = Holder::new();
    let mut nodes = Vec::new();
    for (id, clock) in (1..).zip(clocks) {
        let configure = |config: &mut Config| {
            // A long election timeout keeps the leader in place on a busy machine.
            config.raft.election_min_ms = if id == leader_id { 300 } else { 10_000 };
            config.raft.election_max_ms = 2 * config.raft.election_min_ms;
            config.operator = Some(root.key());
        };
        nodes.push(Harness::pristine_with(id, clock, configure).await);
    }

    let leader = nodes.iter().find(|node| node.member.id == leader_id).unwrap();
    leader.admin().bootstrap(operator(bootstrap_request(&nodes))).await.unwrap();
    (nodes, root)
}

/// Asserts that a caller with a correct clock can authenticate and write, and gets correct times.
async fn assert_serves(node: &Harness, operator: &Holder, name: &str) {
    let list = || async { node.credentials().list_credentials(operator.sign(credentials_request())).await };
    retry("know its operator", list).await;
    let create = || with_id(&new_id(), tenant("acme", create_request(name)));
    let created = retry("create", || async { node.secrets().create(create()).await }).await.into_inner();
    let off_ms = created.secret.unwrap().create_time_ms - now_ms();
    assert!(off_ms.abs() < HOUR_MS / 2, "created {off_ms} ms from now");
}

/// A leader proposes seeds and the first operator right after startup. These commands must not
/// advance the log's time, or the next leader would refuse all changes for an hour.
#[tokio::test]
async fn a_wrong_leader_clock_affects_neither_callers_nor_the_log() {
    let wrong: [fn() -> i64; 2] = [|| now_ms() + HOUR_MS, || now_ms() - HOUR_MS];
    for clock in wrong {
        let (mut nodes, operator) = region([clock, now_ms, now_ms], 1).await;
        assert_serves(&nodes[0], &operator, "a").await;
        // A stopping leader transfers its leadership.
        nodes.remove(0).stop().await.unwrap();
        assert_serves(&take_leader(&mut nodes).await, &operator, "b").await;
    }
}

/// How far the clocks of most nodes are ahead.
static MOST_AHEAD_MS: AtomicI64 = AtomicI64::new(0);

/// The region's time follows the majority, so callers with correct clocks are refused. The region's
/// own commands must not prolong this after the clocks are corrected.
#[tokio::test]
async fn writes_resume_once_a_majority_of_clocks_is_corrected() {
    let clock = || now_ms() + MOST_AHEAD_MS.load(Ordering::Relaxed);
    let (nodes, operator) = region([now_ms, clock, clock], 2).await;
    assert_serves(&nodes[1], &operator, "before").await;

    MOST_AHEAD_MS.store(24 * HOUR_MS, Ordering::Relaxed);
    let create = |name: &str| with_id(&new_id(), tenant("acme", create_request(name)));
    let meanwhile = || async { nodes[1].secrets().create(create("meanwhile")).await };
    let refused = wait_for_refusal("REQUEST_TOO_OLD", meanwhile).await;
    assert!(refused.message.contains("Nothing was changed; the clocks of the nodes"), "{refused:?}");
    // Let audit anchoring and seed maintenance run with the wrong time.
    tokio::time::sleep(Duration::from_secs(2)).await;

    MOST_AHEAD_MS.store(0, Ordering::Relaxed);
    // A region that kept the wrong time would refuse all attempts for a day.
    let accepted = retry("accept a create", || async { nodes[1].secrets().create(create("after")).await });
    within_ticks(3_000, accepted).await;
}
