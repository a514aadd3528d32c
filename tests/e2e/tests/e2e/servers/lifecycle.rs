//! Startup and shutdown of servers, refused data directories, and `pi-dev up`.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Result;
use pi_client::CallOptions;
use pi_dev::{Process, Role, bin_dir};
use pi_e2e::command::{execute, output_of, program};
use pi_e2e::process::{await_exit, await_logged};
use pi_e2e::request::store;
use pi_e2e::{
    Exit, Load, TestCluster, US, assert_has, await_caught_up, await_equal_replicas, channel, eventually,
    one_node, one_region, payload, pi_region, request, shared, tenant,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// A server that is a direct child of the test, so that its exit code is available.
struct ChildServer(std::process::Child);

impl ChildServer {
    /// Starts a process of the cluster again, as `pi-dev` does.
    fn start(cluster: &TestCluster, role: Role, region: &str, node: u64) -> Self {
        let process = cluster.process(role, region, node);
        let mut command = program(role.program());
        if role == Role::Region {
            command.arg("serve");
        }
        let log = std::fs::OpenOptions::new().append(true).open(process.log()).unwrap();
        command.arg("--config").arg(process.config()).stdin(Stdio::null());
        // The nodes share a machine, so each needs its own monitoring port.
        command.args(["--set", "monitor_listen=127.0.0.1:0"]);
        Self(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap())
    }

    fn terminate(&self) {
        let pid = Pid::from_raw(self.0.id().try_into().unwrap()).unwrap();
        kill_process(pid, Signal::TERM).unwrap();
    }

    async fn exit_code(&mut self) -> Exit {
        let mut ended = None;
        for _ in 0..1_500 {
            ended = self.0.try_wait().unwrap();
            if ended.is_some() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        ended.expect("it ends within 30 s").into()
    }
}

impl Drop for ChildServer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Collects a process's health statuses until the connection closes.
async fn health(channel: Channel) -> Vec<ServingStatus> {
    let mut client = HealthClient::new(channel);
    let mut reported = Vec::new();
    let request = HealthCheckRequest { service: String::new() };
    let mut stream = client.watch(request).await.unwrap().into_inner();
    while let Ok(Some(answer)) = stream.message().await {
        reported.push(answer.status());
    }
    reported
}

async fn is_serving(cluster: &TestCluster, address: &str) -> Option<()> {
    let channel = channel(cluster, address).await.ok()?;
    let request = HealthCheckRequest { service: String::new() };
    let status = HealthClient::new(channel).check(request).await.ok()?.into_inner().status();
    (status == ServingStatus::Serving).then_some(())
}

/// Restarts every node twice under load: first as a child of the test, then by SIGTERM, leader
/// first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_sigterm_a_node_reports_not_serving_and_no_write_fails() {
    let mut cluster = TestCluster::start("sigterm", one_region).await.unwrap();
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();
    let mut nodes = Vec::new();
    for node in 1..=3 {
        cluster.stop(Role::Region, US, node).await.unwrap();
        nodes.push((node, ChildServer::start(&cluster, Role::Region, US, node)));
        await_caught_up(&cluster, US, node).await.unwrap();
    }
    let leads = async |node: u64| cluster.node_status(US, node).await.is_ok_and(|s| s.role == "leader");
    let leader = async || {
        for node in 1..=3 {
            if leads(node).await {
                return Some(node);
            }
        }
        None
    };
    let leader = eventually("a node leads", leader).await.unwrap();
    nodes.sort_by_key(|(node, _)| *node != leader);
    for (node, mut own) in nodes {
        let address = cluster.process(Role::Region, US, node).address.clone();
        let status = tokio::spawn(health(channel(&cluster, &address).await.unwrap()));
        load.progress(20).await.unwrap();
        let started = Instant::now();
        own.terminate();
        assert_eq!(load.unpaused(own.exit_code()).await, Exit::Success, "node {node}");
        println!("node {node} ended within {:.2?}; it led: {}", started.elapsed(), node == leader);
        assert_eq!(status.await.unwrap(), [ServingStatus::Serving, ServingStatus::NotServing]);
        cluster.start(Role::Region, US, node).unwrap();
        await_caught_up(&cluster, US, node).await.unwrap();
    }
    let history = load.verified(&cluster).await;
    assert_eq!(history.failed(), 0, "the client's retries hide every restart");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_sigterm_a_gateway_reports_not_serving_and_exits_with_0() {
    let mut cluster = TestCluster::start("gateway", one_node).await.unwrap();
    cluster.stop(Role::Gateway, "", 1).await.unwrap();
    let mut own = ChildServer::start(&cluster, Role::Gateway, "", 1);
    let address = cluster.gateways()[0].clone();
    let serving = || is_serving(&cluster, &address);
    eventually("the gateway reports SERVING", serving).await.unwrap();

    let client = cluster.client(&tenant("gateway"), US).await.unwrap();
    store(&client, "one", payload("x")).await;
    let status = tokio::spawn(health(channel(&cluster, &address).await.unwrap()));
    eventually("the gateway still reports SERVING", serving).await.unwrap();
    let started = Instant::now();
    own.terminate();
    assert_eq!(own.exit_code().await, Exit::Success);
    println!("the gateway ended within {:.2?}", started.elapsed());
    let reported = status.await.unwrap();
    assert_eq!(reported, [ServingStatus::Serving, ServingStatus::NotServing]);
}

#[tokio::test]
async fn a_node_with_missing_or_foreign_data_refuses_to_start() {
    let mut cluster = TestCluster::start("wiped", one_region).await.unwrap();
    let leader = cluster.await_leader(US).await.unwrap();
    let (wiped, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.stop(Role::Region, US, wiped).await.unwrap();
    let process = cluster.process(Role::Region, US, wiped);
    let data = process.dir.join("data");
    let refused = |node: &Process, words: &[&str]| {
        let ran = pi_region(node, &["serve"]);
        ran.exits(Exit::Error);
        assert_has(&ran.err, words);
    };
    let kept = process.dir.join("kept");
    std::fs::rename(&data, &kept).unwrap();
    refused(process, &[data.to_str().unwrap(), "pi-region init"]);
    std::fs::create_dir(&data).unwrap();
    refused(process, &[data.to_str().unwrap(), "pi-region init"]);

    // Another node's data, as if a disk were put into the wrong machine.
    std::fs::remove_dir(&data).unwrap();
    cluster.stop(Role::Region, US, other).await.unwrap();
    let others = cluster.process(Role::Region, US, other).dir.join("data");
    let process = cluster.process(Role::Region, US, wiped);
    std::fs::rename(&others, &data).unwrap();
    refused(process, &["node", &other.to_string(), &wiped.to_string()]);
    std::fs::rename(&data, &others).unwrap();

    // With their own data, both nodes start normally.
    std::fs::rename(&kept, &data).unwrap();
    cluster.start(Role::Region, US, wiped).unwrap();
    cluster.start(Role::Region, US, other).unwrap();
    cluster.ready().await.unwrap();
    await_equal_replicas(&cluster, US).await.unwrap();
}

#[tokio::test]
async fn a_wiped_member_cannot_form_a_majority_that_lost_a_write() {
    let mut cluster = TestCluster::start("amnesia", one_region).await.unwrap();
    let leader = cluster.await_leader(US).await.unwrap();
    let (lagging, wiped) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let tenant = tenant("amnesia");
    let client = cluster.client(&tenant, US).await.unwrap();

    // Only the leader and the node that will be wiped store this write.
    cluster.stop(Role::Region, US, lagging).await.unwrap();
    store(&client, "kept", payload("x")).await;
    cluster.kill(Role::Region, US, wiped).await.unwrap();
    let process = cluster.process(Role::Region, US, wiped);
    std::fs::remove_dir_all(process.dir.join("data")).unwrap();
    pi_region(process, &["init"]).succeeded();
    cluster.kill(Role::Region, US, leader).await.unwrap();

    // A majority runs, but neither of its nodes has the write.
    cluster.start(Role::Region, US, lagging).unwrap();
    cluster.start(Role::Region, US, wiped).unwrap();
    let refused = format!("node {wiped} became a member with store");
    await_logged(cluster.process(Role::Region, US, wiped), &refused, 1).await;
    let rounds = 20;
    for _ in 0..rounds {
        let led = cluster.leader(US).await;
        assert_eq!(led, None, "node {led:?} leads a majority that has lost an acknowledged write");
        // The rounds span several election timeouts.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    // Once the node with the write returns, the region serves it.
    cluster.start(Role::Region, US, leader).unwrap();
    cluster.await_leader(US).await.unwrap();
    client.access(request::access("kept"), CallOptions::default()).await.unwrap();
    store(&client, "more", payload("x")).await;
    assert_ne!(cluster.leader(US).await, Some(wiped));
}

/// Runs `pi-dev` on the cluster's directory. Kills it after a timeout, as `up` may wait for Ctrl-C.
async fn pi_dev(dir: &Path, args: &[&str]) -> Result<String> {
    let mut command = tokio::process::Command::new(bin_dir()?.join("pi-dev"));
    command.args(args).arg("--dir").arg(dir).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(2 * pi_e2e::PATIENCE, command.output()).await;
    let output = output.map_err(|_| anyhow::anyhow!("pi-dev {} does not return", args.join(" ")))??;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

async fn processes(dir: &Path) -> Vec<Value> {
    let text = pi_dev(dir, &["status", "-o", "json"]).await.unwrap();
    let mut status: Value = serde_json::from_str(&text).unwrap();
    let keys: Vec<&String> = status.as_object().unwrap().keys().collect();
    assert_eq!(keys, ["processes"]);
    serde_json::from_value(status["processes"].take()).unwrap()
}

#[tokio::test]
async fn a_second_up_restarts_only_dead_processes() {
    let cluster = TestCluster::start("resume", one_region).await.unwrap();
    let dir = cluster.dir();
    let client = cluster.client(&tenant("resume"), US).await.unwrap();
    store(&client, "kept", payload("x")).await;

    let settled = || async {
        let all = processes(dir).await;
        (all.iter().filter(|p| p["leader"] == true).count() == 1).then_some(all)
    };
    let before = eventually("no election is in progress", settled).await.unwrap();
    assert_eq!(before.len(), 4);
    for process in &before {
        let keys: Vec<&String> = process.as_object().unwrap().keys().collect();
        assert_eq!(keys, ["role", "region", "node", "pid", "address", "leader"]);
        assert!(process["pid"].as_u64().is_some(), "{process}");
    }
    let regions: Vec<_> = before.iter().filter(|p| p["role"] == "region" && p["region"] == US).collect();
    let nodes: Vec<_> = regions.iter().map(|p| p["node"].as_u64().unwrap()).collect();
    assert_eq!(nodes, [1, 2, 3]);
    assert_eq!(regions.iter().filter(|p| p["leader"] == true).count(), 1);
    assert_eq!(before.iter().filter(|p| p["role"] == "gateway" && p["leader"] == false).count(), 1);

    // A node and the gateway die.
    let dead = ["us-central1/2", "gateway/1"];
    for process in cluster.processes().iter().filter(|process| dead.contains(&process.name().as_str())) {
        process.signal(Signal::KILL).unwrap();
        await_exit(process).await;
    }
    let between = processes(dir).await;
    assert_eq!(between.iter().filter(|p| p["pid"].is_null()).count(), 2);

    let other = pi_dev(dir, &["up", "--nodes", "5", "--detach"]).await.unwrap_err().to_string();
    assert!(other.contains("nodes per region: 3") && other.contains("omit --region"), "{other}");
    // The default is two regions: the directory remembers that this cluster has one.
    let up = ["up", "--detach"];
    let printed = pi_dev(dir, &up).await.unwrap();
    assert!(printed.contains("PI_CONFIG="), "{printed}");
    let after = processes(dir).await;
    for (old, new) in before.iter().zip(&after) {
        assert!(new["pid"].as_u64().is_some(), "{new}");
        let died = old["role"] == "gateway" || old["node"] == 2;
        assert_eq!(old["pid"] != new["pid"], died, "{old} {new}");
        assert_eq!(old["address"], new["address"]);
    }
    let access = request::access("kept");
    let read = client.access(access.clone(), CallOptions::default()).await.unwrap();
    assert_eq!(read.payload, payload("x"));

    // A foreground `up` on a running cluster returns without stopping it.
    let foreground = pi_dev(dir, &["up", "--region", US]).await.unwrap();
    let last_line = "The cluster was already running. Closing this terminal does not stop it.";
    assert_eq!(foreground.lines().last(), Some(last_line), "{foreground}");
    assert_eq!(processes(dir).await, after);

    pi_dev(dir, &["down"]).await.unwrap();
    let down = pi_dev(dir, &["status"]).await.unwrap_err().to_string();
    assert!(down.contains("no process is running") && down.contains("pi-dev up --dir"), "{down}");
    pi_dev(dir, &up).await.unwrap();
    let read = client.access(access, CallOptions::default()).await.unwrap();
    assert_eq!(read.payload, payload("x"));
}

/// A failed write to stdout, as in `pi-dev up | head`, must not fail the command.
#[tokio::test]
async fn pi_dev_ignores_write_errors_on_stdout() {
    let cluster = shared().await.unwrap();
    // Every write to `/dev/full` fails.
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let mut status = program("pi-dev");
    status.arg("status").arg("--dir").arg(&cluster.spec().dir).stdin(Stdio::null()).stdout(full);
    output_of(status).await.unwrap().succeeded();
}

#[tokio::test]
async fn up_names_what_it_waits_for_and_prints_commands_that_work_when_pasted() {
    let cluster = TestCluster::start("pasted", one_node).await.unwrap();
    let programs = cluster.dir().join("bob's $programs");
    std::os::unix::fs::symlink(bin_dir().unwrap(), &programs).unwrap();
    let gateway = cluster.process(Role::Gateway, "", 1);
    gateway.signal(Signal::STOP).unwrap();
    let mut up = tokio::process::Command::new(programs.join("pi-dev"));
    up.args(["up", "--detach", "--dir"]).arg(cluster.dir()).env("PI_BIN_DIR", &programs);
    let mut up = up.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut steps = BufReader::new(up.stderr.take().unwrap()).lines();
    let reminder = "still waiting until region us-central1";
    while !steps.next_line().await.unwrap().expect("a reminder").contains(reminder) {}
    gateway.signal(Signal::CONT).unwrap();

    let printed = String::from_utf8(up.wait_with_output().await.unwrap().stdout).unwrap();
    let pasted: Vec<&str> = printed.lines().filter(|line| line.starts_with("  ")).collect();
    let ran = Command::new("/bin/sh").env_clear().arg("-ec").arg(pasted.join("\n")).output().unwrap();
    let out = String::from_utf8_lossy(&ran.stdout);
    assert!(ran.status.success() && out.contains("secret: 1/8"), "{printed}{ran:?}");
}

#[test]
fn up_names_all_missing_programs_before_it_writes_anything() {
    let empty = tempfile::tempdir().unwrap();
    let dir = empty.path().join("cluster");
    let mut up = program("pi-dev");
    let ran = execute(up.args(["up", "--dir"]).arg(&dir).env("PI_BIN_DIR", empty.path()));
    ran.exits(Exit::Error);
    assert!(ran.err.contains("--git URL pi-region pi-gateway pi-kubelet"), "{ran:?}");
    assert!(!dir.exists());
}
