//! Disaster recovery after a region loses all disks or a majority of them. The tests verify the
//! acknowledged writes afterwards.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use pi_client::{CallOptions, reason, secrets};
use pi_dev::{Process, Role};
use pi_e2e::command::{output_of, program, succeed};
use pi_e2e::monitoring::{CANNOT_DECRYPT, answers};
use pi_e2e::process::{await_logged, log_of};
use pi_e2e::request::store;
use pi_e2e::status::{alarm, status, status_with_alarm};
use pi_e2e::{
    Exit, Load, Pi, TestCluster, US, assert_has, await_equal_replicas, channel, eventually, one_region,
    payload, pi_region, request, tenant,
};
use pi_proto::secrets::v1::secrets_client::SecretsClient;

fn wipe(node: &Process) {
    std::fs::remove_dir_all(node.dir.join("data")).unwrap();
}

/// Moves a node's data to the place that the guide names.
fn set_aside(node: &Process) {
    let (data, moved) = (node.dir.join("data"), node.dir.join("moved"));
    std::fs::rename(&data, &moved).unwrap();
    std::fs::create_dir(&data).unwrap();
    std::fs::rename(moved, data.join(".before-restore")).unwrap();
}

fn done(node: &Process, args: &[&str]) -> String {
    pi_region(node, args).succeeded()
}

async fn create(client: &pi_client::Client, name: &str) -> u64 {
    store(client, name, payload(name)).await.revision
}

async fn get(client: &pi_client::Client, name: &str) -> secrets::Secret {
    client.get(request::get(name), CallOptions::default()).await.unwrap().secret.unwrap()
}

/// Returns the resume token that follows a watch's initial state.
async fn watched(client: &pi_client::Client) -> String {
    let mut watch = client.watch(secrets::WatchRequest::default(), CallOptions::default()).unwrap();
    while watch.resume_token().is_empty() {
        watch.next().await.unwrap().unwrap();
    }
    watch.resume_token().to_owned()
}

/// Flips one bit in the middle of a file.
fn flip(path: &Path, to: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
    std::fs::write(to, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_lost_all_disks_is_restored_from_a_backup() {
    let mut cluster = TestCluster::start("restore", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let before = Load::light(&cluster, US).await.unwrap();
    before.progress(20).await.unwrap();
    let before = before.stop().await.unwrap();
    let client = cluster.client(&tenant("restore"), US).await.unwrap();
    create(&client, "first").await;
    let first = get(&client, "first").await;
    assert_eq!(first.registries.len(), 1, "{first:?}");
    let undone = create(&client, "undone").await;
    let wrong = request::update("undone", payload("wrong"));
    client.update(wrong, CallOptions::default()).await.unwrap();
    let token = watched(&client).await;

    // A backup must not block writes.
    let during = Load::light(&cluster, US).await.unwrap();
    during.progress(20).await.unwrap();
    let file = cluster.dir().join("us.pibackup");
    let path = file.to_str().unwrap();
    let taken = during.unpaused(pi.ok(&["cluster", "backup", "-r", US, "--output", path])).await;
    during.progress(20).await.unwrap();
    let during = during.stop().await.unwrap();
    print!("{}", taken.out);
    let late = create(&client, "behind-the-backup").await;

    print!("{}", succeed(program("pi-region").args(["backup", "verify", path])));
    let bad = cluster.dir().join("bad.pibackup");
    flip(&file, &bad);

    // Nodes 1 and 2 lose their disks. The operator overlooks node 3, which keeps its old one.
    for node in 1..=3 {
        cluster.kill(Role::Region, US, node).await.unwrap();
    }
    let lost = Instant::now();
    let addresses = || async {
        let ran = pi.run(&["cluster", "status", "-r", US]).await.ok()?;
        (ran.code == Exit::Error && ran.err.contains(&cluster.process(Role::Region, US, 3).address))
            .then_some(())
    };
    eventually("the status names the addresses that do not answer", addresses).await.unwrap();
    for node in 1..=2 {
        wipe(cluster.process(Role::Region, US, node));
    }
    let one = cluster.process(Role::Region, US, 1);
    let refused = pi_region(one, &["restore", bad.to_str().unwrap()]);
    refused.exits(Exit::Error).reports("damaged");
    let restored = done(one, &["restore", path]);
    assert_has(
        &restored,
        &[": operator\n", ": tenant restore", ": 2 secret(s), 1 earlier payload(s)\n", "History is on"],
    );
    let again = pi_region(one, &["restore", path]);
    again.exits(Exit::Error).reports("not empty");
    done(cluster.process(Role::Region, US, 2), &["init"]);
    for node in 1..=3 {
        cluster.start(Role::Region, US, node).unwrap();
    }
    cluster.ready().await.unwrap();
    println!("lost to serving: {:.0?}", lost.elapsed());

    before.verify().await.unwrap();
    println!(
        "{} writes acknowledged before the backup, 0 lost; longest write gap while it was taken {:.0?}",
        before.acknowledged(),
        during.longest_gap()
    );
    assert_eq!(get(&client, "first").await, first);
    let access = request::access("behind-the-backup");
    let gone = client.access(access, CallOptions::default()).await.unwrap_err();
    assert_eq!(gone.reason(), Some(reason::SECRET_NOT_FOUND));
    let next = create(&client, "second").await;
    assert!(next > late, "revision {next} is not above {late}, which was given out before");

    // The backup includes earlier payloads, and their revisions stay valid.
    let rollback =
        secrets::RollbackRequest { name: "undone".into(), to_revision: undone, ..Default::default() };
    client.rollback(rollback, CallOptions::default()).await.unwrap();
    let access = request::access("undone");
    assert!(client.access(access, CallOptions::default()).await.unwrap().payload == payload("undone"));

    // A resume token from before the restore is invalid, so the watcher must list again.
    let request = secrets::WatchRequest { resume_token: token, ..secrets::WatchRequest::default() };
    let mut old = client.watch(request, CallOptions::default()).unwrap();
    assert_eq!(old.next().await.unwrap().unwrap_err().reason(), Some(reason::WATCH_TOO_OLD));

    // The old disk does not belong to the restored group, and an alarm reports that.
    let alarm = || async {
        let ran = pi.run(&["cluster", "status", "-r", US]).await.ok()?;
        (ran.out.contains("DATA_LOST: node 3") && ran.out.contains("is in Raft group")).then_some(ran.out)
    };
    print!("{}", eventually("an alarm reports node 3's old disk", alarm).await.unwrap());
    cluster.kill(Role::Region, US, 3).await.unwrap();
    let three = cluster.process(Role::Region, US, 3);
    wipe(three);
    done(three, &["init"]);
    cluster.start(Role::Region, US, 3).unwrap();
    let well = || async {
        let ran = pi.run(&["cluster", "status", "-r", US, "--ignore-warnings"]).await.ok()?;
        (ran.code == Exit::Success && ran.out.contains("survives the failure of 1 node")).then_some(())
    };
    eventually("the region is healthy", well).await.unwrap();
    await_equal_replicas(&cluster, US).await.unwrap();

    // Once the leader has recorded a follower's store id, it detects another wiped disk.
    let recorded = || async {
        let log = |node| log_of(cluster.process(Role::Region, US, node));
        (1..=3).find(|node| log(*node).contains("recorded the ID of node 2's data directory"))
    };
    eventually("node 2's store id is recorded", recorded).await.unwrap();
    cluster.kill(Role::Region, US, 2).await.unwrap();
    let two = cluster.process(Role::Region, US, 2);
    wipe(two);
    done(two, &["init"]);
    cluster.start(Role::Region, US, 2).unwrap();
    let lost = || async {
        let ran = pi.run(&["cluster", "status", "-r", US]).await.ok()?;
        ran.out.contains("DATA_LOST: node 2").then_some(())
    };
    eventually("an alarm reports node 2's empty disk", lost).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reported_backup_outlasts_leaders_and_restarts_but_not_a_restore() {
    let shape = |spec: &mut pi_dev::Spec| {
        one_region(spec);
        spec.region_settings.push(("backup.expected_every_s".into(), "1".into()));
    };
    let mut cluster = TestCluster::start("reported-backup", shape).await.unwrap();
    let (pi, config) = (Pi::configured(cluster.dir()), cluster.dir().join("config"));
    let files = ["first", "second"].map(|name| cluster.dir().join(name).to_str().unwrap().to_owned());
    let back_up = async |file: &str| pi.ok(&["cluster", "backup", "-r", US, "--output", file]).await;
    let report = async |file: &str| {
        let mut verify = program("pi-region");
        verify.args(["backup", "verify", file]).env("CHART_REPORTS_WITH", &config);
        output_of(verify).await.unwrap()
    };
    let last_backup = async || status_with_alarm(&pi, "BACKUP_FAILS", 0).await.0["lastBackup"].take();
    let shown = async || pi.run(&["cluster", "status", "-r", US]).await.unwrap().out;

    back_up(&files[0]).await;
    flip(files[0].as_ref(), files[1].as_ref());
    report(&files[1]).await.exits(Exit::Error).reports("damaged");
    assert!(last_backup().await.is_null());
    assert_has(&shown().await, &["\nLast scheduled backup: none is stored yet\n"]);

    let verified = report(&files[0]).await.succeeded();
    assert_has(&verified, &["region/us-central1 has recorded the backup"]);
    assert_has(&shown().await, &["\nLast scheduled backup: ", " ago\n"]);
    let reported = last_backup().await;
    let time = reported.as_str().unwrap();
    assert_has(&verified, &[&format!("every change up to {}", time.trim_end_matches('Z'))]);
    let seconds = succeed(Command::new("date").args(["+%s", "--date", time]));

    let nodes = [1, 2, 3].map(|node| cluster.process(Role::Region, US, node).clone());
    pi.ok(&["cluster", "transfer-leader", "-r", US]).await;
    for node in 1..=3 {
        cluster.kill(Role::Region, US, node).await.unwrap();
    }
    (1..=3).for_each(|node| cluster.start(Role::Region, US, node).unwrap());
    cluster.ready().await.unwrap();
    assert_eq!(last_backup().await, reported);
    for (metric, value) in [("last_timestamp", seconds.trim()), ("interval", "1")] {
        let line = format!("pi_region_backup_{metric}_seconds{{region=\"{US}\",node=\"2\"}} {value}\n");
        answers(&nodes[1], "/metrics", 200, &line).await;
    }

    // The second backup contains the report of the first.
    std::fs::remove_file(&files[1]).unwrap();
    back_up(&files[1]).await;
    for node in &nodes {
        cluster.kill(Role::Region, US, node.node).await.unwrap();
        wipe(node);
        done(node, &["init"]);
    }
    done(&nodes[0], &["restore", &files[1]]);
    (1..=3).for_each(|node| cluster.start(Role::Region, US, node).unwrap());
    cluster.ready().await.unwrap();

    // A Job that began before the restore reports late, and does not fail.
    report(&files[1]).await.exits(Exit::Success).reports("from before a restore");
    assert!(last_backup().await.is_null());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_never_joined_is_restored_and_no_repeated_command_undoes_the_region() {
    let mut cluster = TestCluster::start("restore-twice", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let client = cluster.client(&tenant("restore"), US).await.unwrap();
    create(&client, "before").await;
    let file = cluster.dir().join("us.pibackup");
    let file = file.to_str().unwrap();
    pi.ok(&["cluster", "backup", "-r", US, "--output", file]).await;

    let nodes = [1, 2, 3].map(|node| cluster.process(Role::Region, US, node).clone());
    for node in &nodes {
        cluster.kill(Role::Region, US, node.node).await.unwrap();
        set_aside(node);
        done(node, &["init"]);
    }

    // Node 1 runs before the restore, as after `pi-region install`.
    let one = &nodes[0];
    cluster.start(Role::Region, US, 1).unwrap();
    eventually("node 1 answers", || async { cluster.node_status(US, 1).await.ok() }).await.unwrap();
    let refused = pi_region(one, &["restore", file]);
    refused.exits(Exit::Error).reports("is locked");
    cluster.kill(Role::Region, US, 1).await.unwrap();
    done(one, &["restore", file]);

    for node in 1..=3 {
        cluster.start(Role::Region, US, node).unwrap();
    }
    cluster.ready().await.unwrap();
    create(&client, "after").await;
    await_equal_replicas(&cluster, US).await.unwrap();

    let refuses = |command: &[&str], cause: &str| {
        let ran = pi_region(one, command);
        ran.exits(Exit::Error);
        assert!(ran.err.contains(cause) && ran.err.contains("already restored"), "{ran:?}");
    };
    refuses(&["restore", "--alone", file], "it holds a node's data");
    cluster.kill(Role::Region, US, 1).await.unwrap();
    refuses(&["restore", "--alone", file], "it holds a node's data");
    refuses(&["restore", file], "it holds a node's data");
    refuses(&["init"], "it holds a node's data");
    refuses(&["recover", "--accept-loss"], "is still running");

    cluster.start(Role::Region, US, 1).unwrap();
    await_equal_replicas(&cluster, US).await.unwrap();
    get(&client, "before").await;
    get(&client, "after").await;
    assert!(nodes.iter().all(|node| node.dir.join("data/.before-restore/marker.json").exists()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_wiped_again_after_a_restore_elects_no_outdated_leader() {
    let mut cluster = TestCluster::start("restore-wipe", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let client = cluster.client(&tenant("restore"), US).await.unwrap();
    let file = cluster.dir().join("us.pibackup");
    pi.ok(&["cluster", "backup", "-r", US, "--output", file.to_str().unwrap()]).await;
    let nodes = [1, 2, 3].map(|node| cluster.process(Role::Region, US, node).clone());
    for node in &nodes {
        cluster.kill(Role::Region, US, node.node).await.unwrap();
        wipe(node);
    }
    let [one, two, three] = &nodes;
    done(one, &["restore", file.to_str().unwrap()]);
    done(two, &["init"]);
    done(three, &["init"]);

    // Alone, the restored node would keep a write on one disk only.
    cluster.start(Role::Region, US, 1).unwrap();
    assert!(alarm(&pi, "NO_QUORUM", 0).await["remedy"].as_str().unwrap().contains("just restored"));
    let to_one = channel(&cluster, &one.address).await.unwrap();
    let refuses = || async {
        let mut request = tonic::Request::new(secrets::CreateRequest {
            region: US.to_owned(),
            name: "alone".to_owned(),
            payload: payload("x"),
            ..secrets::CreateRequest::default()
        });
        request.metadata_mut().insert("authorization", "Bearer insecure:acme".parse().unwrap());
        let refused = SecretsClient::new(to_one.clone()).create(request).await.unwrap_err();
        pi_proto::status::decode(&refused).reason.filter(|why| why == reason::NO_LEADER)
    };
    eventually("the restored node reports that it has no leader", refuses).await.unwrap();

    // Node 3 is down when the store of node 2 is recorded, and misses a write.
    cluster.start(Role::Region, US, 3).unwrap();
    await_logged(one, "recorded the ID of node 3's data directory", 1).await;
    cluster.kill(Role::Region, US, 3).await.unwrap();
    cluster.start(Role::Region, US, 2).unwrap();
    await_logged(one, "recorded the ID of node 2's data directory", 1).await;
    create(&client, "acknowledged").await;

    cluster.kill(Role::Region, US, 1).await.unwrap();
    cluster.kill(Role::Region, US, 2).await.unwrap();
    wipe(two);
    done(two, &["init"]);
    cluster.start(Role::Region, US, 2).unwrap();
    cluster.start(Role::Region, US, 3).unwrap();
    assert!(alarm(&pi, "NO_LEADER", 0).await["remedy"].as_str().unwrap().contains("start node 1"));
    // Several election timeouts.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(status(&pi).await.0["leader"], 0);

    cluster.start(Role::Region, US, 1).unwrap();
    alarm(&pi, "DATA_LOST", 2).await;
    get(&client, "acknowledged").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_lost_its_majority_recovers_from_one_survivor() {
    let mut cluster = TestCluster::start("recover", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();
    // One follower falls behind before the disaster.
    let leader = cluster.await_leader(US).await.unwrap();
    let (stale, survivor) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.kill(Role::Region, US, stale).await.unwrap();
    load.progress(20).await.unwrap();
    let history = load.stop().await.unwrap();
    // Recovery loses entries that the survivor lacks, so let it catch up.
    let caught_up = || async {
        let [leader, other] = [leader, survivor].map(|node| cluster.node_status(US, node));
        let (leader, other) = (leader.await.ok()?, other.await.ok()?);
        (leader.last_log_index == other.last_log_index).then_some(())
    };
    eventually("the survivor has the whole log", caught_up).await.unwrap();
    for node in [leader, survivor] {
        cluster.kill(Role::Region, US, node).await.unwrap();
    }
    wipe(cluster.process(Role::Region, US, leader));

    let (behind, ahead) =
        (cluster.process(Role::Region, US, stale), cluster.process(Role::Region, US, survivor));
    let line = |printed: String| printed.lines().find(|line| line.starts_with('{')).unwrap().to_owned();
    let lines = [behind, ahead].map(|node| line(done(node, &["recover"])));
    let refused = pi_region(behind, &["recover", "--accept-loss", "--survivor", &lines[1]]);
    refused.exits(Exit::Error).reports("nothing is lost");
    // Two survivors are a majority, so recovery is refused on the up-to-date node too.
    let refused = pi_region(ahead, &["recover", "--accept-loss", "--survivor", &lines[0]]);
    refused.exits(Exit::Error).reports("are a majority");
    wipe(behind);
    let begun = Instant::now();
    print!("{}", done(ahead, &["recover", "--accept-loss"]));
    cluster.start(Role::Region, US, survivor).unwrap();
    let serves = || async {
        let ran = pi.run(&["cluster", "status", "-r", US]).await.ok()?;
        ran.out.contains(&format!("leader node {survivor}")).then_some(())
    };
    eventually("the region serves with one node", serves).await.unwrap();
    println!("recover to serving: {:.0?}", begun.elapsed());
    history.verify().await.unwrap();
    println!("{} writes acknowledged, 0 lost", history.acknowledged());

    // The survivor's trail is older than the recovery, but lacks the reads that the leader served.
    let searched = pi.json(&["secret", "audit", "db", "-r", US]).await["regions"][0].take();
    let restored = searched["missing"].as_array().unwrap().iter().find(|it| it["cause"] == "REGION_RESTORED");
    assert!(restored.is_some_and(|it| it["before"] == searched["completeSince"]), "{searched:#}");

    // A node's client address is neither a gateway's nor a Raft address.
    let address = cluster.process(Role::Region, US, survivor).address.clone();
    let refused = pi.ends(&["secret", "list", "--server", &address], Exit::Error).await;
    assert!(refused.err.contains("is not a gateway"), "{refused:?}");

    // Grow back to three nodes, with new ids.
    for node in [leader, stale] {
        cluster.drop_node(US, node).await.unwrap();
    }
    for _ in 0..2 {
        let node = cluster.new_node(US).await.unwrap();
        let Process { address, raft_address, .. } = cluster.process(Role::Region, US, node);
        let add = ["cluster", "add-node", &node.to_string(), "-r", US, "--address"];
        let refused = pi.ends(&[&add[..], &[address]].concat(), Exit::Error).await;
        assert!(refused.err.contains("probably the node's client address"), "{refused:?}");

        let added = pi.ok(&[&add[..], &[raft_address]].concat()).await;
        assert!(!added.err.contains(CANNOT_DECRYPT), "{added:?}");
    }
    history.verify().await.unwrap();
    await_equal_replicas(&cluster, US).await.unwrap();
}
