//! Operations under load: adding, removing and replacing nodes, leadership transfers, rolling
//! restarts and upgrades. The tests verify all acknowledged writes and print the longest write gap.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Instant;

use pi_client::{CallOptions, admin};
use pi_dev::{Role, Spec, bin_dir};
use pi_e2e::process::{await_exit, log_of};
use pi_e2e::request::store;
use pi_e2e::status::{alarm, healthy, status};
use pi_e2e::{
    Exit, Load, Pi, TestCluster, US, assert_has, await_caught_up, eventually, one_region, payload, pi_region,
    tenant,
};
use serde_json::Value;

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
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();
    let (four, five) = (add(&mut cluster, &pi).await, add(&mut cluster, &pi).await);
    assert_eq!((four, five), (4, 5));
    healthy(&pi, &[1, 2, 3, 4, 5]).await;
    let (region, _) = status(&pi).await;
    assert_eq!(region["failureTolerance"], 2);
    load.progress(20).await.unwrap();

    // Remove the two oldest nodes, even if one is the leader.
    for node in [1, 2] {
        let removed = load.unpaused(pi.ok(&["cluster", "remove-node", &node.to_string(), "-r", US])).await;
        assert_eq!(removed.out, format!("node/{node} removed\n"));
        cluster.drop_node(US, node).await.unwrap();
        load.progress(20).await.unwrap();
    }
    healthy(&pi, &[3, 4, 5]).await;
    let history = load.verified(&cluster).await;
    assert_eq!(history.failed(), 0, "calls that ended without an outcome");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_node_whose_disk_is_lost_is_replaced_under_load() {
    let mut cluster = TestCluster::start("replace", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();
    let dead = cluster.await_leader(US).await.unwrap() % 3 + 1;
    cluster.kill(Role::Region, US, dead).await.unwrap();
    let process = cluster.process(Role::Region, US, dead);
    std::fs::remove_dir_all(process.dir.join("data")).unwrap();

    // The node refuses to start and names the remedy. After `init` under its old id, the region
    // rejects it and raises an alarm.
    let refused = pi_region(process, &["serve"]);
    refused.exits(Exit::Error);
    assert!(refused.err.contains(&format!("pi cluster replace-node {dead}")), "{refused:?}");
    pi_region(process, &["init"]).succeeded();
    cluster.start(Role::Region, US, dead).unwrap();
    let lost = || async {
        let (region, code) = status(&pi).await;
        let is_it = |alarm: &&Value| alarm["name"] == "DATA_LOST" && alarm["node"] == dead;
        let remedy = region["alarms"].as_array()?.iter().find(is_it)?["remedy"].as_str()?.to_owned();
        (code == Exit::Alarmed).then_some(remedy)
    };
    let remedy = eventually("the region reports that the node lost its data", lost).await.unwrap();
    assert!(remedy.contains(&format!("pi cluster replace-node {dead} -r {US}")), "{remedy}");
    let own = &cluster.process(Role::Region, US, dead).raft_address;
    for options in [format!("--address={own}"), "--dry-run".to_owned()] {
        let refused = pi.line(&format!("cluster add-node {dead} -r {US} {options}"), Exit::Error).await;
        assert!(refused.contains(&format!("pi cluster replace-node {dead} -r {US}")), "{refused}");
    }

    let new = cluster.new_node(US).await.unwrap();
    let address = cluster.process(Role::Region, US, new).raft_address.clone();
    let (old, with) = (dead.to_string(), new.to_string());
    let args = ["cluster", "replace-node", &old, "--with", &with, "--address", &address, "-r", US];
    pi.ok(&args).await;
    pi.ok(&args).await;
    cluster.drop_node(US, dead).await.unwrap();
    let voters: Vec<u64> = (1..=4).filter(|node| *node != dead).collect();
    healthy(&pi, &voters).await;
    load.progress(20).await.unwrap();
    load.verified(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_that_lost_its_data_is_refused_instead_of_awaited() {
    let mut cluster = TestCluster::start("wiped-learner", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let node_id = cluster.new_node(US).await.unwrap();
    let raft_address = cluster.process(Role::Region, US, node_id).raft_address.clone();
    let join = admin::AddNodeRequest { node_id, raft_address, ..Default::default() };
    cluster.operator(US).unwrap().add_node(join, CallOptions::default()).await.unwrap();

    cluster.kill(Role::Region, US, node_id).await.unwrap();
    let process = cluster.process(Role::Region, US, node_id);
    std::fs::remove_dir_all(process.dir.join("data")).unwrap();
    pi_region(process, &["init"]).succeeded();
    cluster.start(Role::Region, US, node_id).unwrap();
    alarm(&pi, "DATA_LOST", node_id).await;

    let refused = pi.line(&format!("cluster add-node {node_id} -r {US}"), Exit::Error).await;
    assert!(refused.contains(&format!("pi cluster replace-node {node_id} -r {US}")), "{refused}");

    // The advice works for a learner too.
    let new = cluster.new_node(US).await.unwrap();
    let address = &cluster.process(Role::Region, US, new).raft_address;
    pi.line(
        &format!("cluster replace-node {node_id} --with {new} --address {address} -r {US}"),
        Exit::Success,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfers_and_a_rolling_restart_fail_no_request() {
    let mut cluster = TestCluster::start("rolling", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    healthy(&pi, &[1, 2, 3]).await;
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();
    let mut steps = vec![(Instant::now(), "start".to_owned())];
    for to in [1, 2, 3] {
        let led =
            load.unpaused(pi.ok(&["cluster", "transfer-leader", "--to", &to.to_string(), "-r", US])).await;
        assert_eq!(led.out, format!("node/{to} leads\n"));
        load.progress(20).await.unwrap();
        steps.push((Instant::now(), format!("leadership to {to}")));
    }
    for node in [3, 1, 2] {
        load.unpaused(pi.ok(&["cluster", "drain", &node.to_string(), "-r", US])).await;
        steps.push((Instant::now(), format!("drained {node}")));
        cluster.stop(Role::Region, US, node).await.unwrap();
        cluster.start(Role::Region, US, node).unwrap();
        await_caught_up(&cluster, US, node).await.unwrap();
        healthy(&pi, &[1, 2, 3]).await;
        load.progress(20).await.unwrap();
        steps.push((Instant::now(), format!("restarted {node}")));
    }
    let history = load.verified(&cluster).await;
    for pair in steps.windows(2) {
        println!(
            "{}: longest write gap {:.0?}",
            pair[1].1,
            history.longest_gap_between(pair[0].0, pair[1].0)
        );
    }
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
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();
    let finalize = ["cluster", "upgrade", "finalize", "-r", US];
    for node in [2, 3, 1] {
        pi.ok(&["cluster", "drain", &node.to_string(), "-r", US]).await;
        cluster.stop(Role::Region, US, node).await.unwrap();
        cluster.use_program(Role::Region, US, node, None).unwrap();
        cluster.start(Role::Region, US, node).unwrap();
        await_caught_up(&cluster, US, node).await.unwrap();
        healthy(&pi, &[1, 2, 3]).await;
        load.progress(20).await.unwrap();
        if node != 1 {
            // Either version may lead, and the older one does not know the request.
            let ran = pi.run(&finalize).await.unwrap();
            ran.exits(Exit::Error);
        }
    }
    assert_eq!(pi.ok(&finalize).await.out, format!("region/{US} upgraded: log format 11\n"));
    load.progress(20).await.unwrap();
    load.verified(&cluster).await;

    // After finalizing, the older version must exit with an explanation.
    cluster.stop(Role::Region, US, 3).await.unwrap();
    cluster.use_program(Role::Region, US, 3, Some(previous)).unwrap();
    cluster.start(Role::Region, US, 3).unwrap();
    await_exit(cluster.process(Role::Region, US, 3)).await;
    let printed = log_of(cluster.process(Role::Region, US, 3));
    assert!(printed.contains("upgrade this node"), "{printed}");
}

#[tokio::test]
async fn a_region_reports_its_status_without_a_majority() {
    let mut cluster = TestCluster::start("status", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let client = cluster.client(&tenant("status"), US).await.unwrap();
    store(&client, "kept", payload("x")).await;
    healthy(&pi, &[1, 2, 3]).await;
    for node in [1, 2] {
        cluster.kill(Role::Region, US, node).await.unwrap();
    }
    let no_quorum = || async {
        let ran = pi.run(&["cluster", "status", "-r", US]).await.ok()?;
        (ran.code == Exit::Alarmed && ran.out.contains("no quorum until 1 more node(s) respond"))
            .then_some(ran.out)
    };
    let printed = eventually("the remaining node reports the status", no_quorum).await.unwrap();
    println!("{printed}");
    assert_has(
        &printed,
        &["NO_QUORUM", "node 1 does not answer", "node 2 does not answer", "`pi-region recover`"],
    );
    for node in [1, 2] {
        cluster.start(Role::Region, US, node).unwrap();
    }
    healthy(&pi, &[1, 2, 3]).await;
}
