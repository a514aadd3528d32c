//! A healthy voter that cannot serve clients must give up leadership and raise an alarm.

use std::time::{Duration, Instant};

use pi_dev::Role;
use pi_e2e::command::{program, succeed};
use pi_e2e::monitoring::CANNOT_DECRYPT;
use pi_e2e::process::edit;
use pi_e2e::status::alarm;
use pi_e2e::{Exit, Pi, TestCluster, US, eventually, one_region};

/// A generous timeout; the expected time is a few seconds.
const PATIENCE: Duration = Duration::from_secs(60);

/// Restarts a node with a changed configuration.
async fn restart_with(cluster: &mut TestCluster, node: u64, change: impl FnOnce(&str) -> String) {
    cluster.kill(Role::Region, US, node).await.unwrap();
    edit(cluster.process(Role::Region, US, node), change);
    cluster.start(Role::Region, US, node).unwrap();
}

/// Waits until a node is unfit to lead because of `why`. Other reasons apply during startup.
async fn unfit(pi: &Pi, node: u64, why: &str) {
    let named = || async { alarm(pi, "UNFIT_TO_LEAD", node).await["text"].as_str()?.find(why) };
    eventually(why, named).await.unwrap();
}

/// Waits until another node leads, and then creates and reads a secret through it.
async fn served_by_another(cluster: &TestCluster, node: u64, name: &str) {
    let tenant = Pi::configured(cluster.dir());
    let begun = Instant::now();
    while cluster.await_leader(US).await.unwrap() == node {
        assert!(begun.elapsed() < PATIENCE, "node {node} leads");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let options = "--docker-username=u --docker-password=p --request-timeout=60s";
    tenant.line(&format!("--context tenant secret create {name} {options}"), Exit::Success).await;
    println!("served by another node than {node} after {:.1?}", begun.elapsed());
    tenant.ok(&["--context", "tenant", "secret", "get", name, "--reveal", "-o", "json"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_the_wrong_key_file_gives_up_leadership() {
    let mut cluster = TestCluster::start("wrong-key", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    served_by_another(&cluster, 0, "first").await;
    let node = cluster.await_leader(US).await.unwrap();
    let wrong = cluster.dir().join("keys/another");
    succeed(program("pi-region").args(["seal", "key-file"]).arg(&wrong));
    // The short election timeout makes the node win every election.
    restart_with(&mut cluster, node, |config| {
        let settings: toml::Table = config.parse().unwrap();
        let config = config.replace(settings["seal"]["path"].as_str().unwrap(), &wrong.display().to_string());
        format!("{config}\n[raft]\nelection_min_ms = 300\nelection_max_ms = 310\n")
    })
    .await;
    unfit(&pi, node, CANNOT_DECRYPT).await;
    served_by_another(&cluster, node, "second").await;

    let node = node.to_string();
    let ran = pi.ends(&["cluster", "transfer-leader", "--to", &node, "-r", US], Exit::Error).await;
    assert!(ran.err.contains(CANNOT_DECRYPT), "{ran:?}");
    let leader = cluster.await_leader(US).await.unwrap();
    cluster.kill(Role::Region, US, leader).await.unwrap();
    served_by_another(&cluster, node.parse().unwrap(), "third").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_no_gateway_reaches_gives_up_leadership() {
    let mut cluster = TestCluster::start("out-of-reach", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let node = cluster.await_leader(US).await.unwrap();
    // The node listens on a different port than it advertises.
    restart_with(&mut cluster, node, |config| {
        let lines = config.lines().map(|line| match line.starts_with("client_listen") {
            true => "client_listen = \"127.0.0.1:0\"",
            false => line,
        });
        let config = lines.collect::<Vec<_>>().join("\n");
        format!("{config}\n[raft]\nelection_min_ms = 300\nelection_max_ms = 310\n")
    })
    .await;
    unfit(&pi, node, "no gateway can reach the node's client address").await;
    let leader = cluster.await_leader(US).await.unwrap();
    cluster.kill(Role::Region, US, leader).await.unwrap();
    served_by_another(&cluster, node, "served").await;
}
