//! Misconfigures a node so that it is a healthy voter but cannot serve clients. Another node must
//! lead until the configuration is fixed.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pi_dev::{Role, bin_dir};

use super::Target;

/// Time for gateways to report the node and for leadership to move.
const DETECTION_TIME: Duration = Duration::from_secs(7);

/// Gives a node the wrong key file, so that it cannot open payloads.
pub(super) async fn unsealed(target: &mut Target, region: &str) -> Result<String> {
    let key = target.cluster.dir().join("keys/of-no-region");
    if !key.exists() {
        let made =
            Command::new(bin_dir()?.join("pi-region")).args(["seal", "key-file"]).arg(&key).output()?;
        ensure!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr).trim());
    }
    let another = format!("path = \"{}\"", key.display());
    misconfigure(target, region, "another key file", &|line| {
        // Only the `[seal]` section has a `path` key.
        line.starts_with("path = ").then(|| another.clone())
    })
    .await
}

/// Makes a node listen on a different client port than it advertises.
pub(super) async fn hidden(target: &mut Target, region: &str) -> Result<String> {
    let elsewhere = "client_listen = \"127.0.0.1:0\"";
    misconfigure(target, region, "another client port", &|line| {
        line.starts_with("client_listen = ").then(|| elsewhere.to_owned())
    })
    .await
}

async fn misconfigure(
    target: &mut Target,
    region: &str,
    what: &str,
    change: &(dyn Fn(&str) -> Option<String> + Sync),
) -> Result<String> {
    let node = target.leader_or_any(region).await?;
    let path = target.cluster.process(Role::Region, region, node).config();
    let right = fs::read_to_string(&path)?;
    let wrong: Vec<_> = right.lines().map(|line| change(line).unwrap_or_else(|| line.to_owned())).collect();
    let wrong = wrong.join("\n");
    ensure!(wrong != right.trim_end(), "{} has no such line", path.display());
    restart(target, region, node, &path, &wrong).await?;
    let held = target.hold(DETECTION_TIME).await;
    let leader = target.cluster.leader(region).await;
    if leader == Some(node) {
        target.broken.push(format!("node {node} of {region} had {what} for {held:.1?} and still leads"));
    }
    restart(target, region, node, &path, &right).await?;
    Ok(format!("node {node} had {what} for {held:.1?}; node {} led then", leader.unwrap_or_default()))
}

async fn restart(target: &mut Target, region: &str, node: u64, path: &Path, config: &str) -> Result<()> {
    target.cluster.kill(Role::Region, region, node).await?;
    fs::write(path, config).with_context(|| path.display().to_string())?;
    target.cluster.start(Role::Region, region, node)
}
