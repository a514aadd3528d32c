//! Makes a node's syncs slow or fail. After a failed sync the node must log an IO error and exit.

use std::time::Duration;

use anyhow::Result;
use pi_dev::Role;
use pi_e2e::eventually;
use pi_test_support::kernel::SyscallFaults;
use rand::RngExt;

use super::Target;

pub(super) async fn fail(target: &mut Target, region: &str) -> Result<String> {
    let node = target.leader_or_any(region).await?;
    target.set_faults(region, node, SyscallFaults { syncs_fail: true, ..SyscallFaults::default() })?;
    let process = target.cluster.process(Role::Region, region, node).clone();
    let ended = || async { (!process.alive()).then_some(()) };
    if eventually("the node exits", ended).await.is_err() {
        target.broken.push(format!("{} keeps running although its syncs fail", process.name()));
        target.cluster.kill(Role::Region, region, node).await?;
    }
    let log = std::fs::read_to_string(process.log())?;
    let last: Vec<&str> = log.lines().rev().take(5).collect();
    if !last.iter().any(|line| line.contains("Input/output error") || line.contains("IO error")) {
        target.broken.push(format!("{} exited without logging an IO error: {last:?}", process.name()));
    }
    target.set_faults(region, node, SyscallFaults::default())?;
    target.cluster.start(Role::Region, region, node)?;
    Ok(format!("node {node} ended when a sync failed"))
}

pub(super) async fn slow(target: &mut Target, region: &str) -> Result<String> {
    let node = target.leader_or_any(region).await?;
    let sync_takes = Duration::from_millis(target.rng.random_range(20..300));
    target.set_faults(region, node, SyscallFaults { sync_takes, ..SyscallFaults::default() })?;
    let held = target.hold(Duration::from_secs(1)).await;
    Ok(format!("every sync of node {node} took {sync_takes:.0?} longer for {held:.1?}"))
}
