//! The failure scenarios of `docs/reference/alarms.md`: full, failing and corrupted disks, and a
//! slow follower.

use std::time::{Duration, Instant};

use pi_client::{CallOptions, Client, Error, reason, secrets};
use pi_dev::Role;
use pi_e2e::command::execute;
use pi_e2e::monitoring::scrape;
use pi_e2e::process::{await_exit, log_of};
use pi_e2e::request::store;
use pi_e2e::status::{alarm, is_from_load, status};
use pi_e2e::{
    Load, Pi, TestCluster, US, await_caught_up, await_equal_replicas, eventually, one_node, one_region,
    payload, request, tenant,
};
use pi_test_support::disk::Disk;
use rustix::process::Signal;

/// Disk size per node. It covers `pi-dev`'s 64 MiB floor, 40 MiB of records and logs, and a reserve
/// of up to 32 MiB.
const DISK_MIB: u64 = 288;

/// Moves a stopped node's data to a new disk.
fn disk_under(cluster: &TestCluster, node: u64, mib: u64) -> Disk {
    Disk::under(&cluster.process(Role::Region, US, node).dir.join("data"), mib, cluster.dir()).unwrap()
}

/// Starts a region with `nodes` on small disks; `None` if this machine cannot mount them. The disks
/// are first in the tuple so that, once destructured, they are dropped last.
async fn on_small_disks(name: &str, nodes: &[u64]) -> Option<(Vec<Disk>, TestCluster)> {
    if let Some(why) = Disk::skip_reason() {
        pi_test_report::skip(why);
        return None;
    }
    let mut cluster = TestCluster::start(name, one_region).await.unwrap();
    let mut disks = Vec::new();
    for node in nodes {
        cluster.stop(Role::Region, US, *node).await.unwrap();
        disks.push(disk_under(&cluster, *node, DISK_MIB));
        cluster.start(Role::Region, US, *node).unwrap();
        await_caught_up(&cluster, US, *node).await.unwrap();
    }
    Some((disks, cluster))
}

/// Waits until a create is refused because disks are full, and returns the message.
async fn refused(client: &Client) -> String {
    let attempt = || async {
        match client.create(request::create("one-more", payload("x")), CallOptions::default()).await {
            // Until the leader has noticed the released reserve, it refuses deletes too.
            Err(Error::Refused(why)) if why.reason.as_deref() == Some(reason::STORAGE_FULL) => {
                (!why.message.contains("refuses all changes")).then_some(why.message)
            }
            _ => {
                let request = request::delete("one-more");
                drop(client.delete(request, CallOptions::default()).await);
                None
            }
        }
    };
    eventually("full disks block creates", attempt).await.unwrap()
}

/// Checks the operations that must work while disks are full.
async fn reads_and_deletes(client: &Client, name: &str) {
    client.get(request::get(name), CallOptions::default()).await.unwrap();
    client.list(secrets::ListRequest::default(), CallOptions::default()).await.unwrap();
    let read = client.access(request::access(name), CallOptions::default()).await.unwrap();
    assert_eq!(read.payload, payload("x"));
    client.delete(request::delete(name), CallOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disks_block_only_growth_until_space_is_freed() {
    let Some((disks, mut cluster)) = on_small_disks("full", &[1, 2, 3]).await else { return };
    let disk = |node: u64| &disks[node as usize - 1];
    let pi = Pi::configured(cluster.dir());
    let client = cluster.client(&tenant("full"), US).await.unwrap();
    for number in 0..5 {
        store(&client, &format!("s-{number}"), payload("x")).await;
    }
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();

    // With one full disk, leadership moves and writes continue.
    let first = cluster.await_leader(US).await.unwrap();
    disk(first).fill().unwrap();
    let filled = Instant::now();
    let other = || async { cluster.leader(US).await.filter(|leader| *leader != first) };
    let second = eventually("a node with room leads", other).await.unwrap();
    println!("node {first}'s disk is full; node {second} leads after {:.1?}", filled.elapsed());
    load.progress(20).await.unwrap();
    alarm(&pi, "DISK_FULL", first).await;

    // With two full disks, creates are refused.
    disk(second).fill().unwrap();
    let message = refused(&client).await;
    println!("{message}");
    assert!(message.contains("2 of its 3 nodes have less than 64 MiB of free disk space"), "{message}");
    reads_and_deletes(&client, "s-0").await;
    for node in [0, first, second] {
        alarm(&pi, "DISK_FULL", node).await;
    }
    // Leadership may have moved since the refusal, and a new leader must poll its peers first.
    let reported = || async {
        let leader = cluster.leader(US).await?;
        let (_, metrics) = scrape(cluster.process(Role::Region, US, leader), "/metrics").await?;
        let refuses = |line: &str| line.starts_with("pi_region_writes_refused{") && line.ends_with(" 1");
        metrics.lines().any(refuses).then_some(())
    };
    eventually("the leader's metrics show that it refuses writes", reported).await.unwrap();
    // While leadership moves, a node knows no leader, and is not ready for that reason.
    let has_leader = || async {
        let answer = scrape(cluster.process(Role::Region, US, first), "/readyz?verbose").await;
        answer.filter(|(_, ready)| ready.contains("[+] leader: "))
    };
    let (code, ready) = eventually("the full node knows the leader", has_leader).await.unwrap();
    assert!(code == 200 && ready.contains("[!] disk: "), "{code} {ready}");

    // The nodes must restart with only their own reserve as free space.
    for (node, name) in [(first, "s-1"), (second, "s-2")] {
        cluster.kill(Role::Region, US, node).await.unwrap();
        let free = disk(node).free().unwrap();
        cluster.start(Role::Region, US, node).unwrap();
        await_caught_up(&cluster, US, node).await.unwrap();
        println!("node {node} started with {} KiB free", free >> 10);
        reads_and_deletes(&client, name).await;
    }
    refused(&client).await;

    for node in [first, second] {
        disk(node).make_room().unwrap();
    }
    let freed = Instant::now();
    load.progress(20).await.unwrap();
    println!("20 more writes {:.1?} after there was room again", freed.elapsed());
    let well = || async { status(&pi).await.0["alarms"].as_array()?.iter().all(is_from_load).then_some(()) };
    eventually("the alarms end", well).await.unwrap();
    let history = load.verified(&cluster).await;
    assert!(history.refused_as_full() > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_node_is_small_and_deletes_and_restarts_on_a_full_disk() {
    if let Some(why) = Disk::skip_reason() {
        pi_test_report::skip(why);
        return;
    }
    let production_defaults = |spec: &mut pi_dev::Spec| {
        one_node(spec);
        for (key, mib) in [("disk.floor_bytes", 512_u64), ("audit.segment_bytes", 64)] {
            spec.region_settings.push((key.to_owned(), (mib << 20).to_string()));
        }
    };
    let mut started = TestCluster::start("small-reserve", production_defaults).await.unwrap();
    started.stop(Role::Region, US, 1).await.unwrap();
    let disk = disk_under(&started, 1, 1_024);
    // Declared after the disk, so that it is dropped first.
    let mut cluster = started;
    cluster.start(Role::Region, US, 1).unwrap();
    cluster.await_leader(US).await.unwrap();
    let client = cluster.client(&tenant("small"), US).await.unwrap();
    for name in ["s-0", "s-1"] {
        store(&client, name, payload("x")).await;
    }
    let data = cluster.process(Role::Region, US, 1).dir.join("data");
    let du = execute(std::process::Command::new("du").arg("-sm").arg(data)).out;
    let mib: u64 = du.split('\t').next().unwrap().parse().unwrap();
    println!("an empty node takes {mib} MiB");
    assert!((104..140).contains(&mib), "{mib} MiB");

    disk.fill().unwrap();
    let released = || async { (disk.free().unwrap() > 32 << 20).then_some(()) };
    eventually("the node releases a part of its reserve", released).await.unwrap();
    refused(&client).await;
    reads_and_deletes(&client, "s-0").await;

    // The worst case: a clean stop frees what RocksDB allocated, and the filler takes that, too.
    cluster.stop(Role::Region, US, 1).await.unwrap();
    disk.fill().unwrap();
    cluster.start(Role::Region, US, 1).unwrap();
    cluster.await_leader(US).await.unwrap();
    refused(&client).await;
    reads_and_deletes(&client, "s-1").await;
    assert!(disk.free().unwrap() > 32 << 20, "further deletes have room");
}

/// Runs `cause`, waits until the node exits, and returns what the node has logged meanwhile.
async fn exit_after(cluster: &mut TestCluster, node: u64, cause: impl FnOnce(&mut TestCluster)) -> String {
    let earlier_bytes = log_of(cluster.process(Role::Region, US, node)).len();
    cause(cluster);

    let process = cluster.process(Role::Region, US, node);
    await_exit(process).await;
    log_of(process).split_off(earlier_bytes)
}

/// Starts a node that must exit, and returns what it has logged.
async fn failed_start(cluster: &mut TestCluster, node: u64) -> String {
    exit_after(cluster, node, |cluster| cluster.start(Role::Region, US, node).unwrap()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_failed_disk_exits_and_the_others_continue() {
    let Some((disks, mut cluster)) = on_small_disks("failing", &[1]).await else { return };
    cluster.await_leader(US).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    pi.transfer_leader(1).await;
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();

    let message = exit_after(&mut cluster, 1, |_| disks[0].fail().unwrap()).await;
    println!("{message}");
    assert!(
        message.contains("the disk is not writable") && message.contains("pi cluster replace-node"),
        "{message}"
    );
    load.progress(20).await.unwrap();
    let message = failed_start(&mut cluster, 1).await;
    assert!(message.contains("the disk is not writable"), "it does not start there either: {message}");

    disks[0].repair().unwrap();
    cluster.start(Role::Region, US, 1).unwrap();
    await_caught_up(&cluster, US, 1).await.unwrap();
    load.verified(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_files_were_damaged_does_not_start_and_names_the_remedy() {
    let mut cluster = TestCluster::start("damaged", one_region).await.unwrap();
    let client = cluster.client(&tenant("damaged"), US).await.unwrap();
    store(&client, "kept", payload("x")).await;
    let node = cluster.await_leader(US).await.unwrap() % 3 + 1;
    cluster.kill(Role::Region, US, node).await.unwrap();
    let process = cluster.process(Role::Region, US, node);
    let files = std::fs::read_dir(process.dir.join("data/db")).unwrap().map(|entry| entry.unwrap().path());
    // Flip a bit in the middle of the newest write-ahead log.
    let log = files.filter(|path| path.extension().is_some_and(|kind| kind == "log")).max().unwrap();
    let mut bytes = std::fs::read(&log).unwrap();
    let written = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[written / 2] ^= 1;
    std::fs::write(&log, bytes).unwrap();

    let message = failed_start(&mut cluster, node).await;
    println!("{message}");
    assert!(message.contains("damaged") && message.contains("pi cluster replace-node"), "{message}");
    store(&client, "more", payload("x")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_do_not_wait_for_a_slow_follower() {
    let cluster = TestCluster::start("slow", one_region).await.unwrap();
    let client = cluster.client(&tenant("slow"), US).await.unwrap();
    let slow = cluster.await_leader(US).await.unwrap() % 3 + 1;
    let slow = cluster.process(Role::Region, US, slow).clone();
    // The follower runs for 10 ms between pauses: enough to stay connected, too little to keep up.
    // Each write starts and ends within a pause, so none can have waited for the follower.
    for _ in 0..4 {
        slow.signal(Signal::STOP).unwrap();
        let pause = tokio::time::sleep(Duration::from_millis(190));
        for _ in 0..15 {
            store(&client, "same", payload("x")).await;
            client.delete(request::delete("same"), CallOptions::default()).await.unwrap();
        }
        pause.await;
        slow.signal(Signal::CONT).unwrap();
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    await_equal_replicas(&cluster, US).await.unwrap();
}
