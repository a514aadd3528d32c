//! Operations under load: adding, removing and replacing nodes, leadership transfers, rolling
//! restarts and upgrades. The tests verify all acknowledged writes and print the longest write gap.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Instant;

use pi_client::{CallOptions, secrets};
use pi_dev::{Role, Spec, bin_dir};
use pi_e2e::{
    Load, Pi, TestCluster, US, await_caught_up, await_equal_replicas, eventually, one_region, payload,
    pi_region, tenant,
};
use serde_json::Value;

/// The region's JSON from `pi cluster status`, and the exit code.
pub async fn status(pi: &Pi) -> (Value, i32) {
    let ran = pi.run(&["cluster", "status", "-r", US, "-o", "json"]).await.unwrap();
    let mut all: Value = serde_json::from_str(&ran.out).unwrap_or_else(|error| panic!("{error}: {ran:?}"));
    // The entry is missing while the region is down.
    (all.pointer_mut("/regions/0").map(Value::take).unwrap_or_default(), ran.code)
}

/// Whether an alarm only warns of a slow part. Other tests on this machine can cause that.
pub fn is_from_load(alarm: &Value) -> bool {
    alarm["warning"] == true && alarm["name"].as_str().is_some_and(|name| name.starts_with("SLOW_"))
}

/// Waits until the region has these voters, and no alarm except those [from load](is_from_load).
pub async fn healthy(pi: &Pi, voters: &[u64]) {
    let is_healthy = || async {
        let (region, code) = status(pi).await;
        let nodes = region["nodes"].as_array()?;
        let ids: Vec<_> = nodes.iter().filter_map(|node| node["id"].as_u64()).collect();
        let is_well = match code {
            6 => region["alarms"].as_array()?.iter().all(is_from_load),
            _ => code == 0 && region["healthy"] == true,
        };
        (is_well && ids == voters).then_some(())
    };
    eventually(&format!("{US} has voters {voters:?} and no alarm"), is_healthy).await.unwrap();
}

/// Ends a load, checks that no acknowledged write is lost, and prints the operation's figures.
pub async fn finish(operation: &str, load: Load) {
    load.progress(20).await.unwrap();
    let history = load.stop().await.unwrap();
    history.verify().await.unwrap();
    let (writes, gap) = (history.acknowledged(), history.longest_gap());
    println!("{operation}: {writes} writes acknowledged, 0 lost; longest write gap {gap:.0?}");
}

async fn add(cluster: &mut TestCluster, pi: &Pi) -> u64 {
    let node = cluster.new_node(US).await.unwrap();
    let address = cluster.process(Role::Region, US, node).raft_address.clone();
    let added = pi.ok(&["cluster", "add-node", &node.to_string(), "--address", &address, "-r", US]).await;
    assert_eq!(added.out, format!("node/{node} added\n"));
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_grows_to_5_nodes_and_shrinks_without_a_failed_request() {
    let mut cluster = TestCluster::start("scale", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    healthy(&pi, &[1, 2, 3]).await;
    let load = Load::start(&cluster, US, 4).await.unwrap();
    load.progress(100).await.unwrap();
    let (four, five) = (add(&mut cluster, &pi).await, add(&mut cluster, &pi).await);
    assert_eq!((four, five), (4, 5));
    healthy(&pi, &[1, 2, 3, 4, 5]).await;
    let (region, _) = status(&pi).await;
    assert_eq!(region["failureTolerance"], 2);
    load.progress(100).await.unwrap();

    // Remove the two oldest nodes, even if one is the leader.
    for node in [1, 2] {
        let removed = pi.ok(&["cluster", "remove-node", &node.to_string(), "-r", US]).await;
        assert_eq!(removed.out, format!("node/{node} removed\n"));
        cluster.drop_node(US, node).await.unwrap();
        load.progress(50).await.unwrap();
    }
    healthy(&pi, &[3, 4, 5]).await;
    let history = load.stop().await.unwrap();
    history.verify().await.unwrap();
    assert_eq!(history.failed(), 0, "calls that ended without an outcome");
    await_equal_replicas(&cluster, US).await.unwrap();
    println!(
        "3 → 5 → 3: {} writes acknowledged, 0 lost, {} failed calls; longest write gap {:.0?}",
        history.acknowledged(),
        history.failed(),
        history.longest_gap()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_node_whose_disk_is_lost_is_replaced_under_load() {
    let mut cluster = TestCluster::start("replace", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let load = Load::start(&cluster, US, 4).await.unwrap();
    load.progress(100).await.unwrap();
    let dead = cluster.await_leader(US).await.unwrap() % 3 + 1;
    cluster.kill(Role::Region, US, dead).await.unwrap();
    let process = cluster.process(Role::Region, US, dead);
    std::fs::remove_dir_all(process.dir.join("data")).unwrap();

    // The node refuses to start and names the remedy. After `init` under its old id, the region
    // rejects it and raises an alarm.
    let refused = pi_region(process, &["serve"]);
    assert_eq!(refused.code, 1);
    assert!(refused.err.contains(&format!("pi cluster replace-node {dead}")), "{refused:?}");
    assert_eq!(pi_region(process, &["init"]).code, 0);
    cluster.start(Role::Region, US, dead).unwrap();
    let lost = || async {
        let (region, code) = status(&pi).await;
        let is_it = |alarm: &&Value| alarm["name"] == "DATA_LOST" && alarm["node"] == dead;
        let remedy = region["alarms"].as_array()?.iter().find(is_it)?["remedy"].as_str()?.to_owned();
        (code == 4).then_some(remedy)
    };
    let remedy = eventually("the region reports that the node lost its data", lost).await.unwrap();
    assert!(remedy.contains(&format!("pi cluster replace-node {dead} -r {US}")), "{remedy}");

    let new = cluster.new_node(US).await.unwrap();
    let address = cluster.process(Role::Region, US, new).raft_address.clone();
    let (old, with) = (dead.to_string(), new.to_string());
    let args = ["cluster", "replace-node", &old, "--with", &with, "--address", &address, "-r", US];
    pi.ok(&args).await;
    pi.ok(&args).await;
    cluster.drop_node(US, dead).await.unwrap();
    let voters: Vec<u64> = (1..=4).filter(|node| *node != dead).collect();
    healthy(&pi, &voters).await;
    load.progress(100).await.unwrap();
    let history = load.stop().await.unwrap();
    history.verify().await.unwrap();
    await_equal_replicas(&cluster, US).await.unwrap();
    println!(
        "replaced node {dead}: {} writes acknowledged, 0 lost, {} failed calls; longest write gap {:.0?}",
        history.acknowledged(),
        history.failed(),
        history.longest_gap()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfers_and_a_rolling_restart_fail_no_request() {
    let mut cluster = TestCluster::start("rolling", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    healthy(&pi, &[1, 2, 3]).await;
    let load = Load::start(&cluster, US, 4).await.unwrap();
    load.progress(100).await.unwrap();
    let mut steps = vec![(Instant::now(), "start".to_owned())];
    for to in [1, 2, 3] {
        let led = pi.ok(&["cluster", "transfer-leader", "--to", &to.to_string(), "-r", US]).await;
        assert_eq!(led.out, format!("node/{to} leads\n"));
        load.progress(50).await.unwrap();
        steps.push((Instant::now(), format!("leadership to {to}")));
    }
    for node in [3, 1, 2] {
        pi.ok(&["cluster", "drain", &node.to_string(), "-r", US]).await;
        steps.push((Instant::now(), format!("drained {node}")));
        cluster.stop(Role::Region, US, node).await.unwrap();
        cluster.start(Role::Region, US, node).unwrap();
        await_caught_up(&cluster, US, node).await.unwrap();
        healthy(&pi, &[1, 2, 3]).await;
        load.progress(50).await.unwrap();
        steps.push((Instant::now(), format!("restarted {node}")));
    }
    let history = load.stop().await.unwrap();
    history.verify().await.unwrap();
    await_equal_replicas(&cluster, US).await.unwrap();
    for pair in steps.windows(2) {
        println!(
            "{}: longest write gap {:.0?}",
            pair[1].1,
            history.longest_gap_between(pair[0].0, pair[1].0)
        );
    }
    println!(
        "3 transfers and a rolling restart: {} writes acknowledged, 0 lost, {} failed calls",
        history.acknowledged(),
        history.failed()
    );
    assert_eq!(history.failed(), 0, "the client's retries hide every transfer and restart");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_upgrade_is_finalized_only_after_the_last_node() {
    // Emulate the previous version by limiting this build's log format. It also forms the region.
    let formed_by_previous = |spec: &mut Spec| {
        one_region(spec);
        let previous = spec.dir.join("pi-region-before");
        let present = bin_dir().unwrap().join("pi-region");
        let script = format!("#!/bin/sh\nPI_COMMAND_FORMAT=4 exec '{}' \"$@\"\n", present.display());
        std::fs::write(&previous, script).unwrap();
        std::fs::set_permissions(&previous, Permissions::from_mode(0o755)).unwrap();
        spec.region_program = Some(previous);
    };
    let mut cluster = TestCluster::start("upgrade", formed_by_previous).await.unwrap();
    let previous = cluster.dir().join("pi-region-before");
    let pi = Pi::configured(cluster.dir());
    healthy(&pi, &[1, 2, 3]).await;
    let load = Load::start(&cluster, US, 4).await.unwrap();
    load.progress(100).await.unwrap();
    let finalize = ["cluster", "upgrade", "finalize", "-r", US];
    for node in [2, 3, 1] {
        pi.ok(&["cluster", "drain", &node.to_string(), "-r", US]).await;
        cluster.stop(Role::Region, US, node).await.unwrap();
        cluster.use_program(Role::Region, US, node, None).unwrap();
        cluster.start(Role::Region, US, node).unwrap();
        await_caught_up(&cluster, US, node).await.unwrap();
        healthy(&pi, &[1, 2, 3]).await;
        load.progress(50).await.unwrap();
        if node != 1 {
            // Either version may lead, and the older one does not know the request.
            let ran = pi.run(&finalize).await.unwrap();
            assert_eq!(ran.code, 1, "{ran:?}");
        }
    }
    assert_eq!(pi.ok(&finalize).await.out, format!("region/{US} upgraded: log format 9\n"));
    load.progress(50).await.unwrap();
    let history = load.stop().await.unwrap();
    history.verify().await.unwrap();
    await_equal_replicas(&cluster, US).await.unwrap();
    println!(
        "upgraded 3 nodes: {} writes acknowledged, 0 lost, {} failed calls; longest write gap {:.0?}",
        history.acknowledged(),
        history.failed(),
        history.longest_gap()
    );

    // After finalizing, the older version must exit with an explanation.
    cluster.stop(Role::Region, US, 3).await.unwrap();
    cluster.use_program(Role::Region, US, 3, Some(previous)).unwrap();
    cluster.start(Role::Region, US, 3).unwrap();
    let ended = || async { (!cluster.process(Role::Region, US, 3).alive()).then_some(()) };
    eventually("the earlier version stops", ended).await.unwrap();
    let printed = std::fs::read_to_string(cluster.process(Role::Region, US, 3).log()).unwrap();
    assert!(printed.contains("upgrade this node"), "{printed}");
}

#[tokio::test]
async fn a_region_reports_its_status_without_a_majority() {
    let mut cluster = TestCluster::start("status", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let client = cluster.client(&tenant("status"), US).await.unwrap();
    let request = secrets::CreateRequest {
        name: "kept".to_owned(),
        payload: payload("x"),
        ..secrets::CreateRequest::default()
    };
    client.create(request, CallOptions::default()).await.unwrap();
    healthy(&pi, &[1, 2, 3]).await;
    for node in [1, 2] {
        cluster.kill(Role::Region, US, node).await.unwrap();
    }
    let no_quorum = || async {
        let ran = pi.run(&["cluster", "status", "-r", US]).await.ok()?;
        (ran.code == 4 && ran.out.contains("no quorum until 1 more node(s) respond")).then_some(ran.out)
    };
    let printed = eventually("the remaining node reports the status", no_quorum).await.unwrap();
    println!("{printed}");
    for part in ["NO_QUORUM", "node 1 does not answer", "node 2 does not answer", "`pi-region recover`"] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
    for node in [1, 2] {
        cluster.start(Role::Region, US, node).unwrap();
    }
    healthy(&pi, &[1, 2, 3]).await;
}
