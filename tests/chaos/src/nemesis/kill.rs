//! Kills nodes simultaneously with SIGKILL, then restarts them.

use std::time::Duration;

use anyhow::Result;
use pi_dev::Role;
use rand::seq::SliceRandom;
use rustix::process::Signal;

use super::Target;

pub(super) async fn leader(target: &mut Target, region: &str) -> Result<String> {
    let leader = target.cluster.await_leader(region).await?;
    kill(target, region, &[leader]).await
}

pub(super) async fn some(target: &mut Target, region: &str, count: usize) -> Result<String> {
    let mut nodes = target.nodes(region);
    nodes.shuffle(&mut target.rng);
    nodes.truncate(count);
    kill(target, region, &nodes).await
}

async fn kill(target: &mut Target, region: &str, nodes: &[u64]) -> Result<String> {
    for node in nodes {
        target.cluster.process(Role::Region, region, *node).signal(Signal::KILL)?;
    }
    for node in nodes {
        target.cluster.kill(Role::Region, region, *node).await?;
    }
    let held = target.hold(Duration::from_millis(100)).await;
    for node in nodes {
        target.cluster.start(Role::Region, region, *node)?;
    }
    Ok(format!("nodes {nodes:?} were dead for {held:.1?}"))
}
