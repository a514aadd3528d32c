//! Pauses a node with SIGSTOP. A resumed leader does not know yet that it was replaced.

use std::time::Duration;

use anyhow::Result;
use pi_dev::Role;
use rustix::process::Signal;

use super::Target;

pub(super) async fn leader(target: &mut Target, region: &str) -> Result<String> {
    let leader = target.cluster.await_leader(region).await?;
    pause(target, region, leader).await
}

pub(super) async fn one(target: &mut Target, region: &str) -> Result<String> {
    let node = target.any_node(region)?;
    pause(target, region, node).await
}

async fn pause(target: &mut Target, region: &str, node: u64) -> Result<String> {
    let process = target.cluster.process(Role::Region, region, node).clone();
    process.signal(Signal::STOP)?;
    let held = target.hold(Duration::from_millis(200)).await;
    process.signal(Signal::CONT)?;
    Ok(format!("node {node} was paused for {held:.1?}"))
}
