//! Checks on a region's replicas: equal state, catching up, and the size of their log files.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use pi_client::CallOptions;
use pi_client::admin::{StatusRequest, StatusResponse};
use pi_dev::{Cluster, Role};

use crate::{PATIENCE, eventually};

/// Like [`Cluster::node_status`], but gives a running node enough time on a busy machine.
pub async fn patient_status(cluster: &Cluster, region: &str, node: u64) -> Result<StatusResponse> {
    let process = cluster.process(Role::Region, region, node);
    let credential = cluster.operator_keys()?.credential();
    let client = cluster.client_with(vec![process.address.clone()], Some(credential), region)?;

    let seconds = if process.alive() { 5 } else { 1 };
    let options = CallOptions { deadline: Some(Duration::from_secs(seconds)), ..CallOptions::default() };
    Ok(client.status(StatusRequest { region: region.to_owned() }, options).await?)
}

/// Polls until all nodes have reported a digest at the same index, and returns that index. Compares
/// all digests seen on the way. Stop any load first: under load, a common index is luck.
///
/// # Errors
/// Two nodes differ at the same index, or it takes longer than [`PATIENCE`].
pub async fn await_equal_replicas(cluster: &Cluster, region: &str) -> Result<u64> {
    let mut digests: BTreeMap<u64, BTreeMap<u64, String>> = BTreeMap::new();
    let until = Instant::now() + PATIENCE;
    loop {
        let mut last = Vec::new();
        for node in cluster.nodes(region) {
            let Ok(status) = patient_status(cluster, region, node).await else { continue };
            ensure!(status.state_digest.len() == 32, "node {node} reports no digest: {status:?}");
            last.push((node, status.applied_index));
            let at_index = digests.entry(status.applied_index).or_default();
            if let Some((other, digest)) = at_index.iter().find(|(_, d)| **d != status.state_digest) {
                bail!(
                    "{region}: nodes {other} and {node} differ at index {}: {digest} and {}",
                    status.applied_index,
                    status.state_digest
                );
            }
            at_index.insert(node, status.state_digest);
            if at_index.len() == cluster.nodes(region).len() {
                return Ok(status.applied_index);
            }
        }
        ensure!(Instant::now() < until, "{region}: no common index within {PATIENCE:?}; last seen: {last:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until a node has applied all that any node knew to be committed when this was called.
///
/// # Errors
/// No node answers, or the node takes longer than [`PATIENCE`].
pub async fn await_caught_up(cluster: &Cluster, region: &str, node: u64) -> Result<()> {
    let committed = || async {
        let mut most = 0;
        for node in cluster.nodes(region) {
            if let Ok(status) = patient_status(cluster, region, node).await {
                most = most.max(status.committed_index);
            }
        }
        (most > 0).then_some(most)
    };
    let committed = eventually(&format!("{region} has committed something"), committed).await?;
    let caught_up = || async {
        let applied = patient_status(cluster, region, node).await.ok()?.applied_index;
        (applied >= committed).then_some(())
    };
    eventually(&format!("{region}/{node} has applied {committed}"), caught_up).await
}

/// Checks that the nodes' log files are small. Logging every failed retry would fill a disk.
///
/// # Errors
/// A log file has reached 64 KiB.
pub fn check_logs_are_small(cluster: &Cluster, region: &str) -> Result<()> {
    for process in cluster.processes().iter().filter(|process| process.region == region) {
        let bytes = std::fs::metadata(process.log())?.len();
        ensure!(bytes < 64 * 1024, "{} has {bytes} bytes", process.log().display());
    }
    Ok(())
}
