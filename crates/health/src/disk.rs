//! The policy for low disk space: refuses work early, so that no node runs out of space.
//!
//! After a failed write a node must stop, because the content of its disk is unknown. A disk
//! therefore counts as full well before it is, when its free space falls below the **floor**.
//!
//! - If the leader's disk is full, it transfers leadership to a node with space
//!   ([`crate::leadership`]). No request is refused.
//! - If the voters with space are not a majority, the leader refuses commands that add data
//!   before it proposes them.
//! - Below [`Levels::critical`], a node accepts no log entries and lags until it has space.
//!
//! Each node also preallocates a *reserve* of up to half the floor ([`Levels::reserve`]), in two
//! parts. It releases one when another program fills the disk, because deletions need space.
//! `pi-storage` releases the other at the next start, because opening RocksDB needs space too.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use pi_raft::NodeId;

use crate::quorum::QuorumState;

const MIB: u64 = 1 << 20;
/// Each part of the reserve grows in steps of this size.
const RESERVE_STEP: u64 = 4 * MIB;
/// Deleting needs this multiple of the stored bytes: to rewrite all data, and to log its deletion.
const DELETION_COPIES: u64 = 2;
/// One step makes up for rounding down, and the other is a margin.
const EXTRA_STEPS: u64 = 2;
/// RocksDB allocates 22 MiB for a new write-ahead log and manifest at a start.
const START_BYTES: u64 = 24 * MIB;

/// Thresholds of free space, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Levels {
    /// The setting `disk.floor_bytes`: the lowest possible floor.
    configured: u64,
    /// Below this, a disk counts as full.
    pub floor: u64,
}

impl Levels {
    /// `files` is the number of bytes that the store's largest compaction would write.
    pub fn new(configured: u64, files: u64) -> Self {
        Self { configured, floor: configured.max(files) }
    }

    /// A full disk recovers at this level. It is above the floor, to prevent flapping.
    pub(crate) const fn recovered(self) -> u64 {
        self.floor.saturating_add(self.floor / 8)
    }

    /// Below this, the alarm `DISK_LOW` is raised.
    pub const fn low(self) -> u64 {
        self.floor.saturating_mul(2)
    }

    /// Below this, the node accepts no writes. The rest is for the store's background work.
    pub const fn critical(self) -> u64 {
        self.configured / 16
    }

    /// The reserve for deletions in a store of `stored` bytes. Releasing it must lift the disk
    /// above [`Self::critical`], with space to rewrite all data and to log its deletion.
    fn for_deletions(self, stored: u64) -> u64 {
        let steps = stored.saturating_mul(DELETION_COPIES) / RESERVE_STEP + EXTRA_STEPS;
        let work = steps.saturating_mul(RESERVE_STEP);
        self.critical().saturating_add(work).min(self.configured / 4)
    }

    /// The reserve to hold for a store of `stored` bytes. `held` is the current reserve, which
    /// `free` does not include.
    ///
    /// A node holds nothing, the part for a start, or both parts. It allocates a part only if well
    /// over the critical level stays free. Otherwise the next writes would release it again.
    pub fn reserve(self, stored: u64, free: u64, held: u64) -> u64 {
        let for_deletions = self.for_deletions(stored);
        let for_start = (for_deletions + START_BYTES).min(self.configured / 4);
        let whole = for_deletions + for_start;

        let all = free.saturating_add(held);
        let stays_free = 2 * self.critical();
        // From both parts to one: the disk is critical, so free the part for deletions.
        let releases = free < self.critical() && held > for_start;
        // From nothing to one part. The second one follows when the disk has recovered.
        let takes = held < for_start && all >= for_start.saturating_add(stays_free);
        // Both parts grow with the store, even below the floor, where a follower accepts entries.
        let keeps_up = held > for_start && all >= whole.saturating_add(stays_free);

        if keeps_up || all >= whole.saturating_add(self.recovered()) {
            whole
        } else if releases || takes {
            for_start
        } else {
            held
        }
    }
}

/// The full disks that make a region refuse commands that add data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Full {
    /// The voters with full disks, and their free bytes.
    pub nodes: Vec<(NodeId, u64)>,
    /// The total number of voters.
    pub voters: usize,
    /// The free bytes that each voter needs.
    pub floor: u64,
    /// Whether deletions are refused too.
    pub refuses_deletes: bool,
}

/// Returns the full disks if the voters with enough space are not a majority. `free` has the nodes'
/// recent reports, and `before` is the previous result.
pub fn full_disks(
    sets: &[BTreeSet<NodeId>],
    free: &BTreeMap<NodeId, u64>,
    levels: Levels,
    before: Option<&Full>,
) -> Option<Full> {
    let voters: BTreeSet<_> = sets.iter().flatten().copied().collect();
    let without = |needed: u64| {
        let (with, without): (Vec<_>, Vec<_>) =
            free.iter().filter(|(id, _)| voters.contains(id)).partition(|(_, free)| **free >= needed);
        let with = with.into_iter().map(|(id, _)| *id).collect();
        // If no disk is full, a missing majority has another cause.
        let is_short = !without.is_empty() && QuorumState::of(sets, &with).missing > 0;
        is_short.then(|| without.into_iter().map(|(id, free)| (*id, *free)).collect::<Vec<_>>())
    };

    // Once refusing, the region needs more than the floor to resume, which prevents flapping.
    let nodes = without(if before.is_some() { levels.recovered() } else { levels.floor })?;
    let refuses_deletes = without(levels.critical()).is_some();
    Some(Full { nodes, voters: voters.len(), floor: levels.floor, refuses_deletes })
}
