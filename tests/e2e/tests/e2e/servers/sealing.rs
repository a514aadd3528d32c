//! Rotates the sealing key under load and node failures, and after the loss of a KMS key. Checks
//! which nodes are ready meanwhile.

use std::fs;

use pi_dev::{Process, Role};
use pi_e2e::command::{program, succeed};
use pi_e2e::generated::{Generated, THREE_NODES};
use pi_e2e::monitoring::{answers, scrape};
use pi_e2e::status::{alarm, healthy};
use pi_e2e::{Exit, Load, Pi, TestCluster, US, assert_has, eventually, one_region, tenant};
use pi_seal::kms::fake::FakePlugin;

/// Lets a command wait for an election or a busy machine.
const PATIENTLY: &str = "--request-timeout=60s";

async fn keys(pi: &Pi) -> serde_json::Value {
    pi.json(&["cluster", "keys", "-r", US]).await["regions"][0].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_completes_in_the_background_across_a_failover() {
    let mut cluster = TestCluster::start("rotation", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();

    let before = keys(&pi).await;
    assert_eq!(before["seeds"][0]["provider"], "key-file");
    // The command returns immediately, so the region must finish the rotation by itself.
    let ran = pi.ok(&["cluster", "rotate-key", "-r", US, "--no-wait"]).await;
    assert!(ran.out.starts_with("seed/") && ran.out.contains(" active"), "{ran:?}");
    let leader = cluster.await_leader(US).await.unwrap();
    cluster.kill(Role::Region, US, leader).await.unwrap();
    load.progress(20).await.unwrap();
    cluster.start(Role::Region, US, leader).unwrap();

    // The old seed is retired once the last payload is resealed.
    let is_retired =
        || async { Some(keys(&pi).await).filter(|it| it["seeds"].as_array().unwrap().len() == 1) };
    let after = eventually("only the new seed is left", is_retired).await.unwrap();
    assert_ne!(after["activeSeed"], before["activeSeed"]);
    assert_eq!(after["payloadsWaiting"], 0);

    // Rotate again and wait. A new leader must open the payloads that the old one sealed.
    let ran = pi.ok(&["cluster", "rotate-key", "-r", US]).await;
    assert!(ran.out.ends_with("all secrets are encrypted with the active encryption seed\n"), "{ran:?}");
    let leader = cluster.await_leader(US).await.unwrap();
    cluster.stop(Role::Region, US, leader).await.unwrap();
    load.progress(20).await.unwrap();
    load.stop().await.unwrap().verify().await.unwrap();

    let ran = pi.ends(&["--context", "tenant", "cluster", "rotate-key", "-r", US], Exit::Error).await;
    assert!(ran.err.contains("cannot read the node's status"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_seed_is_rotated_and_a_lost_key_file_replaced_under_load() {
    let shape = |spec: &mut pi_dev::Spec| {
        one_region(spec);
        spec.region_settings
            .extend(["poll_ms", "poll_failing_ms"].map(|key| (format!("seal.{key}"), "200".into())));
    };
    let mut cluster = TestCluster::start("lost-key", shape).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();
    pi.ok(&["cluster", "rotate-key", "-r", US]).await;
    load.finish("rotate the seed").await;

    let table = || async { pi.ok(&["cluster", "keys", "-r", US]).await.out };
    let old = table().await.split_whitespace().last().unwrap().to_owned();
    let load = Load::light(&cluster, US).await.unwrap();
    let config = fs::read_to_string(cluster.process(Role::Region, US, 1).config()).unwrap();
    let config: toml::Table = config.parse().unwrap();
    let file = config["seal"]["path"].as_str().unwrap();
    fs::remove_file(file).unwrap();
    alarm(&pi, "SEAL_FAILS", 1).await;
    succeed(program("pi-region").args(["seal", "key-file", file]));
    eventually("the seeds have the new key", || async { (!table().await.contains(&old)).then_some(()) })
        .await
        .unwrap();
    for node in 1..=3 {
        cluster.stop(Role::Region, US, node).await.unwrap();
        cluster.start(Role::Region, US, node).unwrap();
        healthy(&pi, &[1, 2, 3]).await;
    }
    load.finish("replace a lost key file, and restart every node").await;
}

/// Takes a backup, and returns whether the KMS of node 1 opens it.
async fn new_backup_opens(cluster: &Generated, name: &str) -> bool {
    let backup = cluster.path(name).display().to_string();
    cluster.operator().ok(&["cluster", "backup", "-r", US, "--output", &backup, PATIENTLY]).await;

    let config = cluster.root(1).join("etc/pi-region.toml").display().to_string();
    cluster.pi_region(&["backup", "verify", &backup, "--config", &config]).await.unwrap().code
        == Exit::Success
}

async fn restart(cluster: &mut Generated, machines: &[u8]) {
    machines.iter().for_each(|machine| cluster.stop(*machine));
    for machine in machines {
        cluster.start(*machine).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_kms_key_stops_restarts_and_the_advice_saves_every_secret() {
    let dir = tempfile::tempdir().unwrap();
    let kms = FakePlugin::start(&dir.path().join("kms.sock"));
    // With this `poll_ms`, a node checks its seeds every second.
    let seal = format!("provider = 'kms-v2', endpoint = '{}', poll_ms = 200", kms.endpoint());
    let mut cluster =
        Generated::started(&format!("{THREE_NODES}\nsettings.seal = {{ {seal} }}")).await.unwrap();
    cluster.form().await.unwrap();
    let (operator, alice) = (cluster.operator(), cluster.tenant("alice").await);
    let secret =
        async |words: &str| alice.line(&format!("secret {words} --request-timeout 60s"), Exit::Success).await;
    let login = "--docker-server=r.test --docker-username=bob --docker-password=pw";
    secret(&format!("create first {login}")).await;
    secret(&format!("create deleted {login}")).await;
    secret("delete deleted").await;

    kms.behave(|it| it.key_generation = 1);
    for node in 1..=3 {
        let raised = alarm(&operator, "KMS_REFUSES_SEED", node).await;
        assert_has(&raised.to_string(), &["restart no node", "`pi cluster rotate-key -r us-central1`"]);
    }
    assert_has(
        &operator.line("cluster drain 2", Exit::Error).await,
        &["must keep running", "KMS_REFUSES_SEED"],
    );
    secret(&format!("create second {login}")).await;
    assert!(!new_backup_opens(&cluster, "before.pibackup").await);

    // A node that restarts anyway loses the seed. The advice repairs it too.
    restart(&mut cluster, &[3]).await;
    alarm(&operator, "SEAL_FAILS", 3).await;
    operator.ok(&["cluster", "rotate-key", "-r", US, PATIENTLY]).await;
    healthy(&operator, &[1, 2, 3]).await;
    assert!(new_backup_opens(&cluster, "after.pibackup").await);

    restart(&mut cluster, &[1, 2, 3]).await;
    secret("rollback deleted").await;
    secret("get first second deleted --reveal -o json").await;
}

/// Starts three nodes with this KMS, and stores a secret.
async fn with_kms(name: &str, kms: &FakePlugin) -> TestCluster {
    let seal = format!(
        "{{ provider = 'kms-v2', endpoint = '{}', poll_ms = 200, poll_failing_ms = 200 }}",
        kms.endpoint()
    );
    let shape = |spec: &mut pi_dev::Spec| {
        one_region(spec);
        spec.region_settings.push(("seal".into(), seal));
    };
    let cluster = TestCluster::start(name, shape).await.unwrap();
    let user = Pi::of(&cluster, &tenant(name)).await.unwrap();
    user.ok(&["secret", "create", "db", "--docker-username=bob", "--docker-password=pw", PATIENTLY]).await;
    cluster
}

async fn restart_node(cluster: &mut TestCluster, node: u64) -> Process {
    cluster.stop(Role::Region, US, node).await.unwrap();
    cluster.start(Role::Region, US, node).unwrap();
    cluster.process(Role::Region, US, node).clone()
}

/// Waits until the lack of a seed is the only reason why a node is not ready.
async fn await_unready_for_a_seed(node: &Process) {
    let is_only_reason = || async {
        let (status, checks) = scrape(node, "/readyz").await?;
        (status == 503 && checks.contains("[-] seeds") && checks.matches("[-]").count() == 1).then_some(())
    };
    eventually(&format!("{} lacks only a seed", node.name()), is_only_reason).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_seed_is_ready_only_if_no_other_node_has_it() {
    let dir = tempfile::tempdir().unwrap();
    let kms = FakePlugin::start(&dir.path().join("kms.sock"));
    let mut cluster = with_kms("seedless", &kms).await;
    let pi = Pi::configured(cluster.dir());
    healthy(&pi, &[1, 2, 3]).await;

    // The key is replaced. A new seed repairs the restarted node.
    kms.behave(|it| it.key_generation = 1);
    let one = restart_node(&mut cluster, 1).await;
    await_unready_for_a_seed(&one).await;
    answers(cluster.process(Role::Region, US, 2), "/readyz?verbose", 200, "[+] seeds").await;
    pi.ok(&["cluster", "rotate-key", "-r", US, PATIENTLY]).await;
    answers(&one, "/readyz?verbose", 200, "[+] payloads open").await;
    healthy(&pi, &[1, 2, 3]).await;

    // The key is replaced again, and only node 3 keeps the seed.
    kms.behave(|it| it.key_generation = 2);
    for node in [1, 2] {
        await_unready_for_a_seed(&restart_node(&mut cluster, node).await).await;
    }
    await_unready_for_a_seed(cluster.process(Role::Region, US, 1)).await;

    // Once node 3 is down, no restart can lose a seed.
    cluster.kill(Role::Region, US, 3).await.unwrap();
    for node in [1, 2] {
        answers(cluster.process(Role::Region, US, node), "/readyz?verbose", 200, "[!] payloads open").await;
    }

    // The nodes find the repaired key by themselves.
    kms.behave(|it| it.key_generation = 1);
    answers(cluster.process(Role::Region, US, 1), "/readyz?verbose", 200, "[+] payloads open").await;
}

/// How many requests of this kind a node has sent to its KMS.
async fn kms_requests(node: &Process, operation: &str) -> u64 {
    let metrics = answers(node, "/metrics", 200, "pi_region_kms_requests_total").await;
    let label = format!("operation=\"{operation}\"");
    let is_wanted = |line: &&str| line.starts_with("pi_region_kms_requests_total") && line.contains(&label);
    metrics
        .lines()
        .filter(is_wanted)
        .map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap())
        .sum()
}

/// AWS's plugin stays unhealthy for 30 s after each refusal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_seed_is_not_retried_while_the_plugin_is_unhealthy() {
    let dir = tempfile::tempdir().unwrap();
    let kms = FakePlugin::start(&dir.path().join("kms.sock"));
    let mut cluster = with_kms("refused-seed", &kms).await;

    kms.behave(|it| (it.key_generation, it.healthz) = (1, "a Decrypt has failed".to_owned()));
    let node = restart_node(&mut cluster, 1).await;
    let has_polled_often = || async { (kms_requests(&node, "status").await >= 25).then_some(()) };
    eventually("the node has polled its plugin 25 times", has_polled_often).await.unwrap();
    assert_eq!(kms_requests(&node, "unwrap").await, 1);

    kms.behave(|it| (it.key_generation, it.healthz) = (0, "ok".to_owned()));
    answers(&node, "/readyz?verbose", 200, "[+] payloads open").await;
}
