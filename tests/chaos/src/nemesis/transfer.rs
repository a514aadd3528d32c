//! Transfers leadership with `pi cluster transfer-leader`.

use anyhow::{Context, Result};
use rand::seq::IndexedRandom;

use super::Target;

pub(super) async fn fire(target: &mut Target, region: &str) -> Result<String> {
    let leader = target.cluster.await_leader(region).await?;
    let others: Vec<u64> = target.nodes(region).into_iter().filter(|node| *node != leader).collect();
    let to = others.choose(&mut target.rng).context("a single node cannot transfer leadership")?.to_string();
    let stdout = target.pi(region, &["cluster", "transfer-leader", "--to", &to]).await?;
    Ok(format!("{stdout}, {leader} did before"))
}
