//! Fills the disk of a region's nodes for a while.

use std::time::Duration;

use anyhow::Result;

use super::Target;

pub(super) async fn fire(target: &mut Target, region: &str) -> Result<String> {
    target.disk(region)?.try_to_fill()?;
    let held = target.hold(Duration::from_secs(2)).await;
    target.disk(region)?.make_room()?;
    let dead = target
        .nodes(region)
        .into_iter()
        .filter(|node| !target.cluster.process(pi_dev::Role::Region, region, *node).alive());
    let dead: Vec<u64> = dead.collect();
    let ended = if dead.is_empty() { "no node".to_owned() } else { format!("nodes {dead:?}") };
    Ok(format!("the disk was full for {held:.1?}; {ended} had ended"))
}
