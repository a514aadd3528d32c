//! A rolling restart as the operator docs describe it: drain, stop, start, wait.

use anyhow::Result;
use pi_dev::Role;
use pi_e2e::await_caught_up;
use rand::seq::SliceRandom;

use super::Target;

pub(super) async fn fire(target: &mut Target, region: &str) -> Result<String> {
    let mut nodes = target.nodes(region);
    nodes.shuffle(&mut target.rng);
    for node in &nodes {
        target.pi(region, &["cluster", "drain", &node.to_string()]).await?;
        target.cluster.stop(Role::Region, region, *node).await?;
        target.cluster.start(Role::Region, region, *node)?;
        await_caught_up(&target.cluster, region, *node).await?;
    }
    Ok(format!("nodes {nodes:?}, one after the other"))
}
