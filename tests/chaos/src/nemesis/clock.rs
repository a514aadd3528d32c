//! Skews the clock of one node or of all but one, and sometimes restarts them with the skew.

use std::time::Duration;

use anyhow::Result;
use pi_dev::Role;
use pi_test_support::kernel::SyscallFaults;
use rand::RngExt;

use super::Target;

/// With a clock further behind, the certificates would not be valid yet.
const BEHIND_S_MAX: i64 = 3_500;

pub(super) async fn one(target: &mut Target, region: &str) -> Result<String> {
    let node = target.leader_or_any(region).await?;
    skew(target, region, &[node], 3_500).await
}

/// Skews a majority equally. The region adopts that time and refuses requests until it is fixed.
pub(super) async fn most(target: &mut Target, region: &str) -> Result<String> {
    let right = target.any_node(region)?;
    let nodes: Vec<_> = target.nodes(region).into_iter().filter(|node| *node != right).collect();
    skew(target, region, &nodes, 24 * 3_600).await
}

async fn skew(target: &mut Target, region: &str, nodes: &[u64], ahead_s_max: i64) -> Result<String> {
    let clock_ahead_s = target.rng.random_range(-BEHIND_S_MAX..ahead_s_max);
    let starts = target.rng.random_bool(0.5);
    for node in nodes {
        target.set_faults(region, *node, SyscallFaults { clock_ahead_s, ..SyscallFaults::default() })?;
        if starts {
            target.cluster.kill(Role::Region, region, *node).await?;
            target.cluster.start(Role::Region, region, *node)?;
        }
    }
    // Nodes compare their clocks at startup and then every 10 s.
    let held = target.hold(Duration::from_secs(if starts { 1 } else { 11 })).await;
    let how = if starts { "started with clocks" } else { "had clocks" };
    Ok(format!("nodes {nodes:?} {how} that were {clock_ahead_s} s ahead for {held:.1?}"))
}
