//! Blocks all writes to the disk of a region's nodes for a while.

use std::time::Duration;

use anyhow::Result;

use super::Target;

pub(super) async fn fire(target: &mut Target, region: &str) -> Result<String> {
    target.disk(region)?.stall()?;
    let held = target.hold(Duration::from_millis(500)).await;
    target.disk(region)?.resume()?;
    Ok(format!("nothing could be written for {held:.1?}"))
}
