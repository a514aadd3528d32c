//! Slow and hanging parts with which a region must serve while the fault is still in place.

use std::time::{Duration, Instant};

use anyhow::Result;
use pi_client::{CallOptions, Client, reason, secrets};
use pi_dev::Role;
use pi_e2e::payload;
use pi_test_support::kernel::{Files, HANGS, SyscallFaults};
use pi_test_support::proxy::State;
use rand::RngExt;

use super::Target;

/// Time limit for a write and an access to succeed. It is twice the documented time, because the
/// machine may be busy; the simulation checks the documented times.
const SERVED_WITHIN: Duration = Duration::from_secs(20);
/// The deadline of each attempt.
const DEADLINE: Duration = Duration::from_secs(4);

/// One node's syncs of the log, of the audit trail or of both hang or take 3 s.
pub(super) async fn hang_disk(target: &mut Target, region: &str) -> Result<String> {
    let client = target.cluster.client("lasting", region).await?;
    let node = target.leader_or_any(region).await?;
    let slow_files = [Files::All, Files::Audit, Files::Store][target.rng.random_range(0..3)];
    let hangs = target.rng.random_bool(0.7);
    let sync_takes = if hangs { HANGS } else { Duration::from_secs(3) };
    target.set_faults(region, node, SyscallFaults { sync_takes, slow_files, ..SyscallFaults::default() })?;

    let served = require_service(target, &client).await;
    let held = target.hold(Duration::from_secs(3)).await;
    let how = if hangs { "hung" } else { "took 3 s" };
    Ok(format!("syncs of node {node} ({slow_files:?}) {how}; {served}, and {held:.1?} more"))
}

/// All nodes' syncs take up to 500 ms, and the leader is killed.
pub(super) async fn slow_disks(target: &mut Target, region: &str) -> Result<String> {
    let client = target.cluster.client("lasting", region).await?;
    let sync_takes = Duration::from_millis(target.rng.random_range(100..=500));
    for node in target.nodes(region) {
        target.set_faults(region, node, SyscallFaults { sync_takes, ..SyscallFaults::default() })?;
    }
    target.hold(Duration::ZERO).await;

    let leader = target.cluster.await_leader(region).await?;
    target.cluster.kill(Role::Region, region, leader).await?;
    let served = require_service(target, &client).await;

    target.set_faults(region, leader, SyscallFaults::default())?;
    target.cluster.start(Role::Region, region, leader)?;
    Ok(format!("all syncs took {sync_takes:.0?} longer, and leader {leader} was killed; {served}"))
}

/// The links between the nodes have up to 300 ms of round trip, with jitter.
pub(super) async fn far_nodes(target: &mut Target, region: &str) -> Result<String> {
    let links = target.peer_links(region)?;
    let round_trip = Duration::from_millis(target.rng.random_range(80..=300));
    with_slow_links(target, region, links, round_trip).await
}

/// The gateways' links to the region have up to 500 ms of round trip, with jitter.
pub(super) async fn far_gateways(target: &mut Target, region: &str) -> Result<String> {
    let mut links = Vec::new();
    for node in target.nodes(region) {
        let address: std::net::SocketAddr =
            target.cluster.process(Role::Region, region, node).address.parse()?;
        links.extend([(0, address.port()), (address.port(), 0)]);
    }
    let round_trip = Duration::from_millis(target.rng.random_range(200..=500));
    with_slow_links(target, region, links, round_trip).await
}

async fn with_slow_links(
    target: &mut Target,
    region: &str,
    links: Vec<(u16, u16)>,
    round_trip: Duration,
) -> Result<String> {
    let client = target.cluster.client("lasting", region).await?;
    target.network.set(links, State::Slow { delay: round_trip * 2 / 5, jitter: round_trip / 10, loss: 0.0 });

    let held = target.hold(Duration::from_secs(3)).await;
    let served = require_service(target, &client).await;
    Ok(format!("round trips took up to {round_trip:.0?} for {held:.1?}; then {served}"))
}

/// Waits until a write and an access succeed. Returns how long that took, in words.
async fn require_service(target: &mut Target, client: &Client) -> String {
    let began = Instant::now();
    while let Err(error) = write_and_access(client).await {
        if began.elapsed() >= SERVED_WITHIN {
            target.broken.push(format!("not served within {SERVED_WITHIN:?} while it lasted: {error}"));
            return "not served".to_owned();
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    format!("served after {:.1?}", began.elapsed())
}

async fn write_and_access(client: &Client) -> Result<(), pi_client::Error> {
    let options = || CallOptions { deadline: Some(DEADLINE), ..CallOptions::default() };
    let (name, payload) = ("probe".to_owned(), payload(&rand::random::<u64>().to_string()));

    let update =
        secrets::UpdateRequest { name: name.clone(), payload: Some(payload.clone()), ..Default::default() };
    match client.update(update, options()).await {
        Err(error) if error.reason() == Some(reason::SECRET_NOT_FOUND) => {
            let create = secrets::CreateRequest { name: name.clone(), payload, ..Default::default() };
            client.create(create, options()).await?;
        }
        updated => drop(updated?),
    }
    client.access(secrets::AccessRequest { name, ..Default::default() }, options()).await.map(drop)
}
