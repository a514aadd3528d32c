//! Looks how much room there is: each node on its own disk, and the leader, told by the others, on all of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use pi_raft::NodeId;
use pi_raft::store::Store;
use pi_runtime::shutdown::Shutdown;

use super::{Disk, Levels, judge};
use crate::members::Inspection;
use crate::services::Node;

/// How often a node looks at its own disk. Whoever fills it at a gigabyte a second is noticed while there is something left.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// For how long a node that does not answer any more counts as it was.
const REMEMBER: Duration = Duration::from_secs(10);

/// Does so until shutdown.
///
/// # Errors
/// The disk cannot be looked at: it is gone.
pub async fn run<S: Store>(node: Arc<Node<S>>, shutdown: Shutdown) -> anyhow::Result<()> {
    tokio::select! {
        failed = watch_own(&node) => failed,
        () = shutdown.requested() => Ok(()),
    }
}

async fn watch_own<S: Store>(node: &Arc<Node<S>>) -> anyhow::Result<()> {
    let mut held = 0;
    loop {
        let (store, configured) = (Arc::clone(node.replica.store()), node.disk.configured);
        // A disk that answers late must not keep anybody else waiting.
        let look = node.threads.blocking(move || look(&*store, configured, held));
        let (free, levels, holds) = look.await.context("data_dir")?;
        held = holds;
        node.disk.looked(free, levels);
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// How much is free, how much should be, and how much is held in reserve now.
fn look<S: Store>(store: &S, configured: u64, held: u64) -> std::io::Result<(u64, Levels, u64)> {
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
        self.note(seen);
        let before = disk.full();
        disk.judged(judge(&seen.members.voter_sets, &self.free(), disk.levels(), before.as_deref()));
    }

    /// Leaves the decision to another leader.
    pub fn forget(&mut self, disk: &Disk) {
        self.0.clear();
        disk.judged(None);
    }

    fn note(&mut self, seen: &Inspection) {
        let now = Instant::now();
        self.0.retain(|id, _| seen.members.nodes.contains_key(id));
        for node in &seen.nodes {
            match &node.said {
                Ok(status) => _ = self.0.insert(node.id, (status.disk_free_bytes, now)),
                Err(_) => _ = self.0.entry(node.id).or_insert((u64::MAX, now)),
            }
        }
    }

    fn free(&self) -> BTreeMap<NodeId, u64> {
        let lately = self.0.iter().filter(|(_, (_, at))| at.elapsed() < REMEMBER);
        lately.map(|(id, (free, _))| (*id, *free)).collect()
    }
}
