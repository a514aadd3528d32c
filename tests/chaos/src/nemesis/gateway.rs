//! Kills a gateway with requests in flight, then restarts it.

use std::time::Duration;

use anyhow::Result;
use pi_dev::Role;
use rand::RngExt;

use super::Target;

pub(super) async fn fire(target: &mut Target) -> Result<String> {
    let gateway = target.rng.random_range(1..=target.cluster.spec().gateways as u64);
    target.cluster.kill(Role::Gateway, "", gateway).await?;
    let held = target.hold(Duration::from_millis(100)).await;
    target.cluster.start(Role::Gateway, "", gateway)?;
    Ok(format!("gateway {gateway} was dead for {held:.1?}"))
}
