//! Measures free disk space. Each node checks its own disk, and the leader also collects the other
//! nodes' reports. The policy is in [`crate::disk`].

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use pi_health::Inspection;
use pi_health::disk::Levels;
use pi_raft::store::Store;
use pi_raft::{NodeId, Threads};

use super::Operations;
use crate::disk::Disk;

/// Short enough to react before a program that writes 1 GB/s has filled the disk.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// How long the last report of an unreachable node stays valid.
const REPORT_TTL: Duration = Duration::from_secs(10);

/// Measures this node's disk and checks its files. Also adjusts the *reserve*: a preallocated file
/// whose space is released when the disk fills. Fails if the disk is gone.
pub(crate) async fn run(node: Arc<Operations>, threads: Threads) -> anyhow::Result<()> {
    let mut held = 0;
    let mut check_fails = false;
    loop {
        // A slow disk must not block the async runtime.
        let own = Arc::clone(&node);
        let examine = threads.blocking(move || {
            let (store, disk) = (own.core.replica().store(), &own.local.disk);
            let (free, levels, reserved) = measure(&**store, disk.configured, held)?;
            disk.set_free(free, levels);
            Ok((reserved, store.check_files()))
        });
        let (reserved, checked) = examine.await.context("data_dir")?;
        held = reserved;

        let is_logged = std::mem::replace(&mut check_fails, checked.is_err());
        match checked {
            Ok(lost) => report_lost_file(&node.local.disk, lost),
            Err(_) if is_logged => {}
            Err(error) => tracing::warn!(%error, "cannot check the files of data_dir"),
        }
        tokio::time::sleep_until(node.core.ticks().next(CHECK_EVERY)).await;
    }
}

/// Puts the result of a file check into the status, and logs a new loss.
fn report_lost_file(disk: &Disk, lost: Option<PathBuf>) {
    let before = std::mem::replace(&mut *disk.lost_file.lock(), lost.clone());
    if let (None, Some(path)) = (before, lost) {
        tracing::error!(
            path = %path.display(),
            "this node cannot restart, because another program has deleted or replaced a file. Keep it \
             running, and see `pi cluster status`"
        );
    }
}

/// Adjusts the reserve, which has `held` bytes. `configured` is the setting `disk.floor_bytes`.
/// Returns the free bytes, the thresholds of free space and the reserve's new size.
fn measure(store: &dyn Store, configured: u64, held: u64) -> std::io::Result<(u64, Levels, u64)> {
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
            tracing::debug!(%error, wanted, "cannot reserve disk space");
            held
        }
    };
    Ok((store.free_bytes()?, levels, held))
}

/// Each node's last report. A node that has never answered counts as having space for
/// [`REPORT_TTL`].
#[derive(Default)]
pub(crate) struct Disks(BTreeMap<NodeId, Report>);

struct Report {
    free_bytes: u64,
    at: Instant,
}

impl Disks {
    /// Decides from the members' statuses in `seen` whether commands that add data are refused.
    pub(crate) fn update(&mut self, seen: &Inspection, disk: &Disk) {
        let now = Instant::now();
        self.0.retain(|id, _| seen.members.nodes.contains_key(id));
        for node in &seen.nodes {
            match &node.status {
                Ok(status) => {
                    _ = self.0.insert(node.id, Report { free_bytes: status.disk_free_bytes, at: now })
                }
                Err(_) => _ = self.0.entry(node.id).or_insert(Report { free_bytes: u64::MAX, at: now }),
            }
        }

        let health = seen.health();
        let recent = self.0.iter().filter(|(_, report)| report.at.elapsed() < REPORT_TTL);
        let storing = recent.filter(|(id, _)| !health.is_reverted(**id));
        let free = storing.map(|(id, report)| (*id, report.free_bytes)).collect();
        disk.set_full(pi_health::disk::full_disks(
            &seen.members.voter_sets,
            &free,
            disk.levels(),
            disk.full().as_deref(),
        ));
    }

    /// Called while this node is not the leader.
    pub(crate) fn forget(&mut self, disk: &Disk) {
        self.0.clear();
        disk.set_full(None);
    }
}
