//! Looks how much room there is: each node on its own disk, and the leader, told by the others, on all of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use pi_raft::store::Store;
use pi_raft::{NodeId, Threads};

use super::Operations;
use super::members::Inspection;
use crate::disk::{Disk, Levels};

/// How often a node looks at its own disk. Whoever fills it at a gigabyte a second is noticed while there is something left.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// For how long a node that does not answer any more counts as it was.
const REMEMBER: Duration = Duration::from_secs(10);

/// Measures this node's disk and adjusts its reserve. Fails if the disk is gone.
pub async fn run<S: Store>(node: Arc<Operations<S>>, threads: Threads) -> anyhow::Result<()> {
    let mut held = 0;
    loop {
        let (store, configured) = (Arc::clone(node.core.replica().store()), node.local.disk.configured);
        // A disk that answers late must not keep anybody else waiting.
        let measure = threads.blocking(move || measure(&*store, configured, held));
        let (free, levels, holds) = measure.await.context("data_dir")?;
        held = holds;
        node.local.disk.set_free(free, levels);
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// How much is free, how much should be, and how much is held in reserve now.
fn measure<S: Store>(store: &S, configured: u64, held: u64) -> std::io::Result<(u64, Levels, u64)> {
    let stats = store.stats()?;
    let levels = Levels::new(configured, stats.state_file_bytes.max(stats.log_file_bytes));
    let free = store.free_bytes()?;
    let stored = stats.state_file_bytes + stats.log_file_bytes + stats.memtable_bytes;
    let wanted = levels.reserve(stored, free, held);
    if wanted == held {
        return Ok((free, levels, held));
    }
    let held = match store.reserve(wanted) {
        Ok(()) => wanted,
        Err(error) => {
            tracing::debug!(%error, wanted, "no room can be reserved now");
            held
        }
    };
    Ok((store.free_bytes()?, levels, held))
}

/// The room that each node said it has, and when. One that has not answered yet counts as having room, for a while.
#[derive(Default)]
pub struct Disks(BTreeMap<NodeId, (u64, Instant)>);

impl Disks {
    /// Decides whether the region takes what makes it larger, by what a leader has just heard.
    pub fn judge(&mut self, seen: &Inspection, disk: &Disk) {
        let now = Instant::now();
        self.0.retain(|id, _| seen.members.nodes.contains_key(id));
        for node in &seen.nodes {
            match &node.status {
                Ok(status) => _ = self.0.insert(node.id, (status.disk_free_bytes, now)),
                Err(_) => _ = self.0.entry(node.id).or_insert((u64::MAX, now)),
            }
        }
        let recent = self.0.iter().filter(|(_, (_, at))| at.elapsed() < REMEMBER);
        let free = recent.map(|(id, (free, _))| (*id, *free)).collect();
        disk.set_full(crate::disk::judge(
            &seen.members.voter_sets,
            &free,
            disk.levels(),
            disk.full().as_deref(),
        ));
    }

    /// Leaves the decision to another leader.
    pub fn forget(&mut self, disk: &Disk) {
        self.0.clear();
        disk.set_full(None);
    }
}
