//! Kills nodes under load. No acknowledged write may be lost or duplicated, and writes must resume.

use std::time::Instant;

use pi_client::secrets::watch_response::Kind;
use pi_client::{CallOptions, secrets};
use pi_dev::{Cluster, Role};
use pi_e2e::process::await_exit;
use pi_e2e::request::store;
use pi_e2e::{
    Load, TestCluster, US, await_caught_up, check_logs_are_small, eventually, one_region, patient_status,
    payload, request, tenant,
};

const WRITERS: usize = 4;

/// Whether a call outlasts its deadline depends on the machine, so this test resolves such calls.
/// The simulation's scenario `killed-leader` checks that none does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_the_leader_under_load_loses_no_acknowledged_write() {
    let mut cluster = TestCluster::start("leader", one_region).await.unwrap();
    let load = Load::start(&cluster, US, WRITERS).await.unwrap();
    load.progress(50).await.unwrap();

    // The second election needs the vote of the node that was killed first.
    for _ in 0..2 {
        let leader = eventually("a node leads", || leader_of(&cluster)).await.unwrap();
        cluster.kill(Role::Region, US, leader).await.unwrap();
        let killed = Instant::now();
        load.progress(50).await.unwrap();
        println!("leader {leader} killed; 50 more writes within {:.2?}", killed.elapsed());
        cluster.start(Role::Region, US, leader).unwrap();
        // Killing the next leader before this node catches up would lose the majority.
        await_caught_up(&cluster, US, leader).await.unwrap();
    }
    load.verified(&cluster).await;
    check_logs_are_small(&cluster, US).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_all_three_nodes_under_load_loses_no_acknowledged_write() {
    let mut cluster = TestCluster::start("all", one_region).await.unwrap();
    let load = Load::start(&cluster, US, WRITERS).await.unwrap();
    load.progress(50).await.unwrap();
    kill_together(&cluster).await;
    for node in 1..=3 {
        cluster.start(Role::Region, US, node).unwrap();
    }
    // The writers retry their in-flight writes and continue.
    load.progress(50).await.unwrap();
    load.verified(&cluster).await;
    check_logs_are_small(&cluster, US).unwrap();
}

/// The first node that reports that it leads.
async fn leader_of(cluster: &Cluster) -> Option<u64> {
    for node in cluster.nodes(US) {
        if patient_status(cluster, US, node).await.is_ok_and(|status| status.role == "leader") {
            return Some(node);
        }
    }
    None
}

/// Kills all nodes simultaneously.
async fn kill_together(cluster: &Cluster) {
    let nodes: Vec<_> = cluster.processes().iter().filter(|p| p.role == Role::Region).collect();
    for node in &nodes {
        node.signal(rustix::process::Signal::KILL).unwrap();
    }
    for node in nodes {
        await_exit(node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_reports_every_change_once_and_in_order_across_a_failover() {
    let mut cluster = TestCluster::start("watch", one_region).await.unwrap();
    let client = cluster.client(&tenant("watch"), US).await.unwrap();
    let mut watch = client.watch(secrets::WatchRequest::default(), CallOptions::default()).unwrap();
    let first = watch.next().await.unwrap().unwrap();
    assert_eq!(first.kind(), Kind::Synced, "the state is empty, and changes follow");
    let watched = tokio::spawn(async move {
        let mut seen = Vec::new();
        loop {
            let answer = watch.next().await.expect("not refused").expect("the watch reconnects");
            let name = answer.secret.as_ref().map(|secret| secret.name.clone()).unwrap_or_default();
            match answer.kind() {
                Kind::Progress => {}
                _ if name == "end" => return seen,
                kind => seen.push((kind, answer.revision)),
            }
        }
    });
    let leader = cluster.await_leader(US).await.unwrap();
    let mut acknowledged = Vec::new();
    for number in 0..40 {
        if number == 20 {
            cluster.kill(Role::Region, US, leader).await.unwrap();
        }
        let created = store(&client, "same", payload("x")).await;
        acknowledged.push((Kind::Created, created.revision));
        let deleted = client.delete(request::delete("same"), CallOptions::default()).await.unwrap();
        acknowledged.push((Kind::Deleted, deleted.revision));
    }
    store(&client, "end", payload("x")).await;
    assert_eq!(watched.await.unwrap(), acknowledged);
}
