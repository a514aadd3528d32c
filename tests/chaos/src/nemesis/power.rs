//! Cuts the power of all nodes of a region simultaneously. Only synced data survives.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use pi_dev::{Process, Role};
use rustix::process::Signal;

use super::Target;

pub(super) async fn cut(target: &mut Target, region: &str) -> Result<String> {
    let nodes = target.nodes(region);
    let processes: Vec<Process> =
        nodes.iter().map(|node| target.cluster.process(Role::Region, region, *node).clone()).collect();
    // Configuration files and logs are not under test; restore them afterwards.
    let ours: Vec<(PathBuf, Vec<u8>)> = processes
        .iter()
        .flat_map(|process| [process.config(), process.log()])
        .filter_map(|path| fs::read(&path).ok().map(|content| (path, content)))
        .collect();
    target.disk(region)?.cut_power()?;
    for process in &processes {
        process.signal(Signal::KILL)?;
    }
    for node in &nodes {
        target.cluster.kill(Role::Region, region, *node).await?;
    }
    let held = target.hold(Duration::from_millis(100)).await;
    target.disk(region)?.restore_power().await?;
    for (path, content) in ours {
        fs::create_dir_all(path.parent().context("the file has no parent directory")?)?;
        fs::write(path, content)?;
    }
    for node in &nodes {
        target.cluster.start(Role::Region, region, *node)?;
    }
    Ok(format!("all nodes lost what was not synced, and were dead for {held:.1?}"))
}
