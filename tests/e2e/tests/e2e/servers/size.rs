//! Measures create rate, memory, restart time and join time of a large region. The default is 500
//! secrets; the memory in `docs/operating/sizing.md` is for `PI_E2E_SECRETS=1000000`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use pi_client::{CallOptions, Client};
use pi_dev::Role;
use pi_e2e::{
    Pi, TestCluster, US, await_caught_up, one_region, payload, raise_quota, request, small_snapshots, tenant,
};
use tokio::task::JoinSet;

/// Several tenants are needed, because each may make only 65,536 changes in ten minutes.
const TENANTS: usize = 32;
const CREATORS: usize = 64;
/// With fewer secrets and default settings, a new node would get the log instead of a snapshot.
const SNAPSHOT_THRESHOLD: usize = 250_000;

/// Creates `count` secrets, numbered from `from`. Returns creates per second.
async fn create(clients: &Arc<Vec<Client>>, from: usize, count: usize) -> f64 {
    let (next, started) = (Arc::new(AtomicUsize::new(from)), Instant::now());
    let mut creators = JoinSet::new();
    for _ in 0..CREATORS {
        let (clients, next) = (Arc::clone(clients), Arc::clone(&next));
        creators.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= from + count {
                    return;
                }
                let request = request::create(&format!("s-{number}"), payload("a-password-as-long-as-usual"));
                clients[number % TENANTS].create(request, CallOptions::default()).await.unwrap();
            }
        });
    }
    creators.join_all().await;
    count as f64 / started.elapsed().as_secs_f64()
}

/// Resident memory of a process in MB.
fn memory_mb(pid: u32) -> u64 {
    pi_test_report::memory::of(pid).unwrap().resident_kib / 1_000
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_region_restarts_a_node_and_adds_one_by_snapshot() {
    let secrets = std::env::var("PI_E2E_SECRETS").map_or(500, |text| text.parse().expect("a number"));
    let shape = |spec: &mut pi_dev::Spec| {
        one_region(spec);
        if secrets < SNAPSHOT_THRESHOLD {
            small_snapshots(spec);
        }
    };
    let mut cluster = TestCluster::start("size", shape).await.unwrap();
    let mut clients = Vec::new();
    for _ in 0..TENANTS {
        let tenant = tenant("size");
        raise_quota(&cluster, US, &tenant).await.unwrap();
        clients.push(cluster.client(&tenant, US).await.unwrap());
    }
    let clients = Arc::new(clients);
    let tenth = secrets / 10;
    let first = create(&clients, 0, tenth).await;
    create(&clients, tenth, secrets - 2 * tenth).await;
    let last = create(&clients, secrets - tenth, tenth).await;

    let leader = cluster.await_leader(US).await.unwrap();
    let memory: Vec<_> =
        (1..=3).map(|node| memory_mb(cluster.process(Role::Region, US, node).pid.unwrap())).collect();
    let follower = leader % 3 + 1;
    cluster.stop(Role::Region, US, follower).await.unwrap();
    let started = Instant::now();
    cluster.start(Role::Region, US, follower).unwrap();
    await_caught_up(&cluster, US, follower).await.unwrap();
    let restart = started.elapsed();

    let node = cluster.new_node(US).await.unwrap();
    let address = cluster.process(Role::Region, US, node).raft_address.clone();
    let started = Instant::now();
    let pi = Pi::configured(cluster.dir());
    pi.ok(&["cluster", "add-node", &node.to_string(), "--address", &address, "-r", US]).await;
    let joined = started.elapsed();
    let status = cluster.node_status(US, node).await.unwrap();
    assert!(status.purged_index > 0, "it got the log, not a snapshot: {status:?}");
    println!(
        "{secrets} secrets: {first:.0} creates/s at first, {last:.0} at last; memory of the nodes {memory:?} MB; restart to caught up \
         {restart:.1?}; a new node has all of it and votes after {joined:.1?}"
    );
}
