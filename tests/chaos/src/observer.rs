//! Polls every node during a run. Records leaders and snapshots, and compares the state digests of
//! replicas at the same log index.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pi_dev::Cluster;
use tokio::task::JoinHandle;

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The observations of a run.
#[derive(Default)]
pub struct Observations {
    /// Region, term and node of each leader.
    pub leaders: BTreeSet<(String, u64, u64)>,
    /// Region, node and log index of each snapshot.
    pub snapshots: BTreeSet<(String, u64, u64)>,
    /// Region and log index at which two replicas were compared.
    pub compared: BTreeSet<(String, u64)>,
    /// Descriptions of digest mismatches.
    pub different: Vec<String>,
}

impl Observations {
    /// The number of leader changes over all regions.
    #[must_use]
    pub fn leader_changes(&self) -> usize {
        let regions: BTreeSet<&String> = self.leaders.iter().map(|(region, ..)| region).collect();
        self.leaders.len() - regions.len()
    }
}

/// The polling task.
pub struct Observer {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Observations>,
}

impl Observer {
    /// Starts polling the cluster in `dir`.
    #[must_use]
    pub fn start(dir: PathBuf) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        Self { task: tokio::spawn(poll(dir, Arc::clone(&stop))), stop }
    }

    /// Stops polling and returns the observations.
    ///
    /// # Panics
    /// The polling task panicked.
    pub async fn end(self) -> Observations {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("the observer does not panic")
    }
}

async fn poll(dir: PathBuf, stop: Arc<AtomicBool>) -> Observations {
    let mut seen = Observations::default();
    // By region and log index: a node, and its digest.
    let mut digests: BTreeMap<(String, u64), (u64, String)> = BTreeMap::new();
    while !stop.load(Ordering::Relaxed) {
        tokio::time::sleep(POLL_INTERVAL).await;
        // Reopen each time, because nodes are added and removed.
        let Ok(cluster) = Cluster::open(&dir) else { continue };
        let cluster = Arc::new(cluster);
        let mut requests = Vec::new();
        for region in cluster.spec().regions.iter().map(ToString::to_string) {
            for node in cluster.nodes(&region) {
                let (cluster, region) = (Arc::clone(&cluster), region.clone());
                requests.push(tokio::spawn(async move {
                    cluster.node_status(&region, node).await.ok().map(|status| (region, status))
                }));
            }
        }
        for answer in requests {
            let Ok(Some((region, status))) = answer.await else { continue };
            let node = status.node_id;
            if status.role == "leader" {
                seen.leaders.insert((region.clone(), status.term, node));
            }
            if status.snapshot_index > 0 {
                seen.snapshots.insert((region.clone(), node, status.snapshot_index));
            }
            let at = (region.clone(), status.applied_index);
            match digests.get(&at) {
                Some((other, digest)) => {
                    if *digest != status.state_digest {
                        seen.different.push(format!(
                            "{region}: nodes {other} and {node} differ at log index {}: {digest} and {}",
                            status.applied_index, status.state_digest
                        ));
                    }
                    if *other != node {
                        seen.compared.insert(at);
                    }
                }
                None => _ = digests.insert(at, (node, status.state_digest)),
            }
        }
    }
    seen
}
