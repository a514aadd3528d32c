//! The settings for disk space, and the latest measurements, by which this node refuses work.
//!
//! [`pi_health::disk`] has the policy, and `operations::disk` measures.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use pi_health::disk::{Full, Levels};
use pi_runtime::config::Problems;
use pi_state::{CommandKind, OnFullDisk};
use pi_transport::IncomingData;
use serde::{Deserialize, Serialize};
use tokio::sync::watch as signal;

const MIB: u64 = 1 << 20;

/// Free space required on the disk of `data_dir`; the same on every node of the region.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Free space below which a disk counts as full, in bytes. If the database is larger, its size
    /// is the threshold instead, because compaction needs that much extra space. The node reserves
    /// up to half of `floor_bytes` for deletions and for its next start.
    pub floor_bytes: u64,
}

impl Default for Config {
    fn default() -> Self {
        // A start needs at most a quarter of this: it flushes the write-ahead logs (96 MiB) and
        // opens a new one.
        Self { floor_bytes: 512 * MIB }
    }
}

impl Config {
    /// Adds each invalid setting to `problems`.
    pub fn check(&self, problems: &mut Problems) {
        problems.within("disk.floor_bytes", self.floor_bytes, 16 * MIB..=1 << 40);
    }
}

/// The latest measurements of disk space.
#[derive(Debug)]
pub(crate) struct Disk {
    /// The setting `disk.floor_bytes`.
    pub configured: u64,
    /// A file of the database that another program has deleted or replaced.
    pub lost_file: Mutex<Option<PathBuf>>,
    /// A disk with fewer free bytes counts as full: `configured`, or more for a large database.
    floor: AtomicU64,
    /// Free bytes on this node's disk.
    free: AtomicU64,
    /// Set while this node leads and refuses commands that add data.
    full: signal::Sender<Option<Arc<Full>>>,
}

impl Disk {
    /// Assumes unlimited space until the first measurement.
    pub(crate) fn new(config: &Config) -> Self {
        let configured = config.floor_bytes;
        let full = signal::Sender::new(None);
        let (floor, free) = (AtomicU64::new(configured), AtomicU64::new(u64::MAX));
        Self { configured, lost_file: Mutex::default(), floor, free, full }
    }

    pub(crate) fn levels(&self) -> Levels {
        Levels::new(self.configured, self.floor.load(Ordering::Relaxed))
    }

    /// Whether this node's own disk counts as full.
    pub(crate) fn is_short(&self) -> bool {
        self.free.load(Ordering::Relaxed) < self.levels().floor
    }

    /// The region's full disks, while this node leads and refuses commands that add data.
    pub(crate) fn full(&self) -> Option<Arc<Full>> {
        self.full.borrow().clone()
    }

    /// Returns the full disks if they rule out this command.
    pub(crate) fn refuses(&self, kind: &CommandKind) -> Option<Arc<Full>> {
        self.full()
            .filter(|full| full.refuses_deletes || kind.properties().on_full_disk == OnFullDisk::Refused)
    }

    /// Checks that this node has space for entries or a snapshot from the leader.
    pub(crate) fn has_room(&self, sent: IncomingData) -> Result<(), String> {
        let free = self.free.load(Ordering::Relaxed);
        let levels = self.levels();
        let needed = match sent {
            IncomingData::Entries => levels.critical(),
            // The snapshot's size is unknown, so keep a wide margin for other writes.
            IncomingData::Snapshot => self.configured / 2,
        };
        if free >= needed {
            return Ok(());
        }
        let free = free / MIB;
        let needed = needed / MIB;
        Err(format!("the node's data disk has {free} MiB free, but needs {needed} MiB"))
    }

    pub(crate) fn set_free(&self, free: u64, levels: Levels) {
        self.free.store(free, Ordering::Relaxed);
        self.floor.store(levels.floor, Ordering::Relaxed);
    }

    pub(crate) fn set_full(&self, found: Option<Full>) {
        let was_full = self.full.borrow().is_some();
        match &found {
            Some(full) if !was_full => {
                tracing::warn!(
                    nodes = ?full.nodes,
                    floor = full.floor,
                    "the region's disks are full: refusing create and update requests"
                );
            }
            None if was_full => tracing::info!("no longer refusing writes for lack of disk space"),
            _ => {}
        }
        self.full.send_replace(found.map(Arc::new));
    }
}

#[cfg(test)]
mod tests {
    use pi_types::SeedId;

    use super::*;

    #[test]
    fn deletions_and_repairs_are_allowed_while_disks_are_full() {
        let disk = Disk::new(&Config::default());
        let id = "PIAKAAAAAAAAAAAAAAAAAAAA".parse().unwrap();
        let delete = CommandKind::DeleteSecret {
            namespace: "default".parse().unwrap(),
            name: "db".parse().unwrap(),
            expect_uid: None,
            expect_revision: None,
            purge: false,
        };
        let update = CommandKind::UpdateSecret {
            namespace: "default".parse().unwrap(),
            name: "db".parse().unwrap(),
            payload: None,
            equal_to: None,
            labels: None,
            annotations: None,
            expect_uid: None,
            expect_revision: None,
            purge: false,
            changes_only_dates: false,
        };
        let allowed = [
            delete,
            CommandKind::SetCredentialDisabled {
                access_key_id: id,
                disabled: true,
                keep_an_operator: false,
                signed: None,
            },
            CommandKind::ReserveNode { above: 3 },
            CommandKind::RetireSeed { seed_id: SeedId::NONE },
        ];
        let full = |refuses_deletes| {
            Some(Full { nodes: vec![(1, 0)], voters: 1, floor: disk.configured, refuses_deletes })
        };
        assert!(disk.refuses(&update).is_none());
        disk.set_full(full(false));
        assert!(disk.refuses(&update).is_some());
        assert!(allowed.iter().all(|kind| disk.refuses(kind).is_none()));
        disk.set_full(full(true));
        assert!(allowed.iter().all(|kind| disk.refuses(kind).is_some()), "there is no room for anything");
        disk.set_full(None);
        assert!(disk.refuses(&update).is_none());
    }

    #[test]
    fn a_snapshot_needs_more_free_space_than_log_entries() {
        let disk = Disk::new(&Config::default());
        for (free, entries, snapshot) in
            [(600, true, true), (256, true, true), (255, true, false), (31, false, false)]
        {
            disk.set_free(free * MIB, disk.levels());
            assert_eq!(disk.has_room(IncomingData::Entries).is_ok(), entries, "{free} MiB");
            assert_eq!(disk.has_room(IncomingData::Snapshot).is_ok(), snapshot, "{free} MiB");
        }
        let why = disk.has_room(IncomingData::Entries).unwrap_err();
        assert_eq!(why, "the node's data disk has 31 MiB free, but needs 32 MiB");
    }
}
