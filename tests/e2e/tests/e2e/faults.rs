//! Kills nodes under load. No acknowledged write may be lost or duplicated, and writes must resume.

use std::time::Instant;

use pi_client::secrets::watch_response::Kind;
use pi_client::{CallOptions, secrets};
use pi_dev::{Cluster, Role};
use pi_e2e::{
    Load, TestCluster, US, await_caught_up, await_equal_replicas, check_logs_are_small, eventually,
    one_region, payload, tenant,
};

const WRITERS: usize = 8;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_the_leader_under_load_loses_no_acknowledged_write() {
    let mut cluster = TestCluster::start("leader", one_region).await.unwrap();
    let load = Load::start(&cluster, US, WRITERS).await.unwrap();
    load.progress(300).await.unwrap();
    let mut dead = Vec::new();
    for _ in 0..3 {
        let leader = cluster.await_leader(US).await.unwrap();
        cluster.kill(Role::Region, US, leader).await.unwrap();
        dead.push(leader);
        let killed = Instant::now();
        load.progress(300).await.unwrap();
        println!("leader {leader} killed; 300 more writes within {:.2?}", killed.elapsed());
        cluster.start(Role::Region, US, leader).unwrap();
        // Killing the next leader before this node catches up would lose the majority.
        await_caught_up(&cluster, US, leader).await.unwrap();
    }
    let history = load.stop().await.unwrap();
    history.verify().await.unwrap();
    await_equal_replicas(&cluster, US).await.unwrap();
    check_logs_are_small(&cluster, US).unwrap();
    let gap = history.longest_gap();
    println!(
        "leaders killed: {dead:?}; {} writes acknowledged, {} unknown outcomes retried; longest write gap {gap:.2?}",
        history.acknowledged(),
        history.unknown()
    );
    assert_eq!(history.failed(), 0, "the client's retries hide every election");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_all_three_nodes_under_load_loses_no_acknowledged_write() {
    let mut cluster = TestCluster::start("all", one_region).await.unwrap();
    let load = Load::start(&cluster, US, WRITERS).await.unwrap();
    load.progress(500).await.unwrap();
    kill_together(&cluster).await;
    for node in 1..=3 {
        cluster.start(Role::Region, US, node).unwrap();
    }
    // The writers retry their in-flight writes and continue.
    load.progress(200).await.unwrap();
    let history = load.stop().await.unwrap();
    history.verify().await.unwrap();
    await_equal_replicas(&cluster, US).await.unwrap();
    check_logs_are_small(&cluster, US).unwrap();
    println!(
        "{} writes acknowledged, {} unknown outcomes retried; longest write gap {:.2?}",
        history.acknowledged(),
        history.unknown(),
        history.longest_gap()
    );
}

/// Kills all nodes simultaneously.
async fn kill_together(cluster: &Cluster) {
    let nodes: Vec<_> = cluster.processes().iter().filter(|p| p.role == Role::Region).collect();
    for node in &nodes {
        node.signal(rustix::process::Signal::KILL).unwrap();
    }
    let gone = || async { nodes.iter().all(|node| !node.alive()).then_some(()) };
    eventually("all nodes are gone", gone).await.unwrap();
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
        let name = "same".to_owned();
        let request = secrets::CreateRequest {
            name: name.clone(),
            payload: payload("x"),
            ..secrets::CreateRequest::default()
        };
        let created = client.create(request, CallOptions::default()).await.unwrap();
        acknowledged.push((Kind::Created, created.secret.unwrap().revision));
        let request = secrets::DeleteRequest { name, ..secrets::DeleteRequest::default() };
        let deleted = client.delete(request, CallOptions::default()).await.unwrap();
        acknowledged.push((Kind::Deleted, deleted.revision));
    }
    let request = secrets::CreateRequest {
        name: "end".to_owned(),
        payload: payload("x"),
        ..secrets::CreateRequest::default()
    };
    client.create(request, CallOptions::default()).await.unwrap();
    assert_eq!(watched.await.unwrap(), acknowledged);
}
