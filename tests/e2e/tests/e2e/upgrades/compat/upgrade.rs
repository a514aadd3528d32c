//! The rolling upgrade of `docs/operating/restarting.md`, under load and with leader kills.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pi_client::admin::StatusResponse;
use pi_dev::Role;
use pi_e2e::process::{await_exit, log_of};
use pi_e2e::status::healthy;
use pi_e2e::{Load, Pi, US, await_caught_up, await_equal_replicas, eventually, tenant};
use serde_json::Value;
use tokio::task::JoinHandle;

use super::build::Build;
use super::plugins;
use super::replaced::Passwords;
use super::site::{Site, Watch, await_pod, await_pulled, refused};

const NODES: [u64; 3] = [1, 2, 3];
const GATEWAYS: [u64; 2] = [1, 2];
const FINALIZE: [&str; 5] = ["cluster", "upgrade", "finalize", "-r", US];
/// The number of writes that the region must acknowledge in each state.
const WRITES: u64 = 20;
/// The pause between two updates of the [`Script`].
const SCRIPT_PAUSE: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_upgrade_with_leader_kills_loses_no_write_and_fails_no_call() {
    let Some(released) = Build::released() else { return };
    let current = Build::current();
    let mut site = Site::start("rolling", GATEWAYS.len(), |_| &released).await;
    configure_raft(&mut site, &released).await;
    let stock = Stock::create(&site, &released).await;
    let mut passwords = Passwords::create(&site).await;

    let script = Script::start(&site, &released).await;
    let load = Load::start(&site.cluster, US, 2).await.unwrap();
    let mut upgrade = Upgrade { operator: site.operator(&released), site, load };
    let released_format = upgrade.status(1).await.log_format;
    upgrade.kill_leader(1).await;

    // In both mixed groups, a released and a current node lead and are killed.
    for node in [1, 2] {
        upgrade.restart_node(node, &current).await;
        upgrade.kill_leader(3).await;
        upgrade.kill_leader(node).await;
    }
    // Each build reads the list of replaced logins that the other has stored.
    for leader in [1, 3, 1] {
        upgrade.lead(leader).await;
        passwords.assert_served().await;
        passwords.replace().await;
    }
    upgrade.send_snapshot(3, 1).await;
    upgrade.send_snapshot(1, 3).await;
    upgrade.restart_node(3, &current).await;
    upgrade.kill_leader(3).await;

    // A node returns to the release, with data that the current program wrote as the leader.
    let current_format = upgrade.status(1).await.log_format;
    upgrade.restart_node(3, &released).await;
    upgrade.kill_leader(3).await;
    if released_format < current_format {
        refused(&upgrade.operator, &FINALIZE, "node 3").await;
    }
    upgrade.restart_node(3, &current).await;
    upgrade.kill_leader(3).await;

    for gateway in GATEWAYS {
        upgrade.site.replace(Role::Gateway, gateway, &current).await;
        upgrade.kill_leader(gateway).await;
    }
    upgrade.site.replace(Role::Kubelet, 1, &current).await;
    upgrade.kill_leader(3).await;

    upgrade.operator = upgrade.site.operator(&current);
    upgrade.finalize(current_format).await;
    passwords.replace_and_purge().await;
    upgrade.kill_leader(1).await;
    passwords.assert_served().await;

    let Upgrade { mut site, load, .. } = upgrade;
    script.finish().await;
    assert_no_loss_and_no_failure(load).await;
    stock.assert_intact(&site, &released).await;
    await_equal_replicas(&site.cluster, US).await.unwrap();
    if released_format < current_format {
        assert_downgrade_fails(&mut site, &released, "upgrade this node").await;
    }

    plugins::get_credentials(&site, &current).await;
    let pi = site.admin(&tenant("newest"), &current).await;
    site.create_login(&pi, "regcred").await;
    assert!(pi.ok(&["secret", "list"]).await.out.contains(site.registry.address()));
}

/// The region during the upgrade.
struct Upgrade {
    site: Site,
    load: Load,
    /// The released `pi` until all servers are upgraded, as the procedure has it.
    operator: Pi,
}

impl Upgrade {
    async fn status(&self, node: u64) -> StatusResponse {
        let answers = || async { self.site.cluster.node_status(US, node).await.ok() };
        eventually(&format!("node {node} reports its status"), answers).await.unwrap()
    }

    /// Waits until a restarted node has caught up, the region has no alarm, and writes continue.
    async fn await_recovery(&self, node: u64) {
        await_caught_up(&self.site.cluster, US, node).await.unwrap();
        healthy(&self.operator, &NODES).await;
        self.site.assert_executables();
        self.load.progress(WRITES).await.unwrap();
    }

    /// The documented steps for one node: check the status, drain, restart, wait.
    async fn restart_node(&mut self, node: u64, build: &Build) {
        healthy(&self.operator, &NODES).await;
        self.operator.ok(&["cluster", "drain", &node.to_string(), "-r", US]).await;
        self.site.replace(Role::Region, node, build).await;
        self.await_recovery(node).await;
    }

    /// Lets a node lead for some writes.
    async fn lead(&self, node: u64) {
        self.operator.transfer_leader(node).await;
        self.load.progress(WRITES).await.unwrap();

        let leads = || async { (self.site.cluster.leader(US).await == Some(node)).then_some(()) };
        eventually(&format!("node {node} leads"), leads).await.unwrap();
    }

    /// Makes a node the leader and sends it SIGKILL. Restarts it after the others have taken over.
    async fn kill_leader(&mut self, node: u64) {
        self.lead(node).await;
        println!("killing the leader, node {node} with the {} program", self.site.build_of_node(node).name);
        self.site.cluster.kill(Role::Region, US, node).await.unwrap();
        self.load.progress(WRITES).await.unwrap();

        self.site.cluster.start(Role::Region, US, node).unwrap();
        self.await_recovery(node).await;
    }

    /// Stops a follower until the other logs lack its next entry, so that it needs a snapshot.
    async fn send_snapshot(&mut self, leader: u64, follower: u64) {
        self.lead(leader).await;
        println!("node {leader} sends a snapshot to node {follower}");
        self.site.cluster.stop(Role::Region, US, follower).await.unwrap();

        let last = self.status(leader).await.last_log_index;
        for node in NODES.into_iter().filter(|node| *node != follower) {
            let purged = || async { (self.status(node).await.purged_index > last).then_some(()) };
            self.load.until(&format!("node {node} purges entry {last}"), purged).await.unwrap();
        }

        self.site.cluster.start(Role::Region, US, follower).unwrap();
        self.await_recovery(follower).await;
    }

    /// Finalizes the upgrade, and waits until every node allows the log format.
    async fn finalize(&self, format: u32) {
        let finalized = self.operator.ok(&FINALIZE).await;
        assert_eq!(finalized.out, format!("region/{US} upgraded: log format {format}\n"));

        for node in NODES {
            let allows = || async { (self.status(node).await.region_log_format == format).then_some(()) };
            eventually(&format!("node {node} allows format {format}"), allows).await.unwrap();
        }
    }
}

/// Makes the nodes take snapshots and purge their logs after few writes. Also lengthens the
/// election timeout, so that a leader keeps its role on a busy machine.
async fn configure_raft(site: &mut Site, build: &Build) {
    for node in NODES {
        let path = site.process(Role::Region, node).config();
        let mut config: toml::Table = std::fs::read_to_string(&path).unwrap().parse().unwrap();
        let raft = config.entry("raft").or_insert(toml::Table::new().into()).as_table_mut().unwrap();
        raft.insert("snapshot_every".to_owned(), 200.into());
        raft.insert("keep_logs".to_owned(), 50.into());
        raft.insert("election_min_ms".to_owned(), 1_000.into());
        raft.insert("election_max_ms".to_owned(), 2_000.into());
        std::fs::write(&path, config.to_string()).unwrap();

        site.replace(Role::Region, node, build).await;
        healthy(&site.operator(build), &NODES).await;
    }
}

async fn assert_no_loss_and_no_failure(load: Load) {
    let history = load.stop().await.unwrap();
    history.verify().await.unwrap();
    assert_eq!((history.failed(), history.failed_reads()), (0, 0), "failed writes and reads");

    println!("{history}");
}

/// Expects the released program to exit with `message`, and to leave the node's data usable.
async fn assert_downgrade_fails(site: &mut Site, released: &Build, message: &str) {
    await_caught_up(&site.cluster, US, 3).await.unwrap();
    let node = site.process(Role::Region, 3);
    site.cluster.stop(Role::Region, US, 3).await.unwrap();
    let logged_before = log_of(&node).len();

    site.assign(&node, released);
    site.cluster.start(Role::Region, US, 3).unwrap();
    await_exit(&site.process(Role::Region, 3)).await;

    let log = &log_of(&node)[logged_before..];
    assert!(log.contains(message), "{log}");

    site.replace(Role::Region, 3, &Build::current()).await;
    await_equal_replicas(&site.cluster, US).await.unwrap();
}

/// What a tenant stored with the released programs: a secret, a quota, and two pods.
struct Stock {
    tenant: String,
    /// The digest of the image whose pod waits for its secret throughout the upgrade.
    waiting_digest: String,
    before: Vec<Value>,
}

impl Stock {
    async fn create(site: &Site, build: &Build) -> Self {
        let tenant = tenant("stock");
        let pi = site.admin(&tenant, build).await;
        site.operator(build).ok(&["cluster", "set-quota", &tenant, "--secrets", "5", "-r", US]).await;
        site.create_login(&pi, "regcred").await;

        let digest = site.create_pod(&pi, "pulled", "regcred").await;
        let waiting_digest = site.create_pod(&pi, "waiting", "late").await;
        await_pulled(&pi, "pulled", &digest).await;
        await_pod(&pi, "waiting", "SecretNotFound").await;

        Self { tenant, waiting_digest, before: Self::read(&pi).await }
    }

    async fn read(pi: &Pi) -> Vec<Value> {
        let mut pod = pi.json(&["pod", "get", "pulled"]).await;
        vec![
            pi.json(&["secret", "get", "regcred", "--reveal"]).await,
            pi.json(&["info"]).await["resources"].take(),
            pod["spec"].take(),
            pod["status"]["containerStatuses"][0]["imageID"].take(),
        ]
    }

    /// Expects everything to be unchanged, and the waiting pod to continue with its secret.
    async fn assert_intact(&self, site: &Site, build: &Build) {
        let pi = site.admin(&self.tenant, build).await;
        assert_eq!(Self::read(&pi).await, self.before);

        site.create_login(&pi, "late").await;
        await_pulled(&pi, "waiting", &self.waiting_digest).await;
    }
}

/// A user's script: one `pi` after another updates a label, and one `pi` watches all the time.
struct Script {
    stop: Arc<AtomicBool>,
    task: JoinHandle<u64>,
}

impl Script {
    async fn start(site: &Site, build: &Build) -> Self {
        let pi = site.admin(&tenant("script"), build).await;
        site.create_login(&pi, "counter").await;
        let mut watch = Watch::start(&pi, "counter");
        watch.next("ADDED").await;

        let stop = Arc::new(AtomicBool::new(false));
        let is_stopped = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let mut count = 0;
            while !is_stopped.load(Ordering::Relaxed) {
                count += 1;
                pi.ok(&["secret", "update", "counter", "-l", &format!("count={count}")]).await;
                assert_eq!(watch.next("MODIFIED").await["labels"]["count"], count.to_string());
                tokio::time::sleep(SCRIPT_PAUSE).await;
            }
            count
        });
        Self { stop, task }
    }

    /// Fails if an update failed, or if the watch missed or repeated one.
    async fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        let updates = self.task.await.unwrap();
        println!("the released pi made and watched {updates} updates");
    }
}
