//! A follower that is behind the purged log catches up through a snapshot.

use std::time::Instant;

use pi_dev::Role;
use pi_e2e::{Load, TestCluster, US, check_logs_are_small, eventually, one_region, small_snapshots};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_follower_catches_up_by_snapshot_under_load() {
    let shape = |spec: &mut pi_dev::Spec| {
        one_region(spec);
        small_snapshots(spec);
    };
    let mut cluster = TestCluster::start("snapshot", shape).await.unwrap();
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();
    let leader = cluster.await_leader(US).await.unwrap();
    let follower = leader % 3 + 1;
    let before = cluster.node_status(US, follower).await.unwrap();
    cluster.stop(Role::Region, US, follower).await.unwrap();

    let purged = || async {
        let now = cluster.node_status(US, leader).await.ok()?;
        (now.purged_index > before.last_log_index + 100).then_some(now)
    };
    let gone = load.until("the log is purged behind the follower", purged).await.unwrap();
    println!(
        "follower {follower} stopped at {}; the leader purged up to {}",
        before.last_log_index, gone.purged_index
    );

    cluster.start(Role::Region, US, follower).unwrap();
    let started = Instant::now();
    let caught_up = || async {
        let now = cluster.node_status(US, follower).await.ok()?;
        // Only a snapshot can replace purged entries.
        (now.snapshot_index >= gone.purged_index && now.applied_index > gone.applied_index).then_some(now)
    };
    let now = eventually("the follower has a snapshot and more", caught_up).await.unwrap();
    println!(
        "caught up within {:.2?}: snapshot {}, applied {}",
        started.elapsed(),
        now.snapshot_index,
        now.applied_index
    );
    // Normal replication continues after the snapshot.
    load.progress(20).await.unwrap();
    let history = load.verified(&cluster).await;

    check_logs_are_small(&cluster, US).unwrap();

    // The snapshot is durable: after a kill, the follower can form a majority.
    cluster.kill(Role::Region, US, follower).await.unwrap();
    cluster.start(Role::Region, US, follower).unwrap();
    cluster.stop(Role::Region, US, leader).await.unwrap();
    cluster.await_leader(US).await.unwrap();
    history.verify().await.unwrap();
}
