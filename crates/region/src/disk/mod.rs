//! Room on the disks of the region's nodes: what stops when it runs out, so that no node does.
//!
//! A node that cannot write must end, because nobody knows what reached the disk. So a disk counts as full long before it is:
//! below the **floor**. What follows, the mildest first:
//!
//! | room is missing | then |
//! |---|---|
//! | where the leader is | it hands leadership to a node that has some (`members::fitness`); nobody is refused |
//! | on so many nodes that the others are no majority | the leader refuses what makes the region larger, before it is proposed ([`grows`]) |
//! | altogether, on a node ([`Levels::last`]) | it takes no entries from others, and lags, until there is room |
//!
//! Besides, each node holds some of its disk unused: more as its store grows, up to half a floor
//! ([`Levels::reserve`]). It releases one part when something else has filled the disk, because
//! deletions need room. The other part is for its next start (`pi-storage` releases it then).
//!
//! `operations::disk` measures and acts. All decisions are pure functions in this file.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use pi_raft::NodeId;
use pi_runtime::config::Problems;
use pi_state::CommandKind;
use pi_transport::Sent;
use serde::{Deserialize, Serialize};
use tokio::sync::watch as signal;

use crate::quorum::Strength;

const MIB: u64 = 1 << 20;
/// Each part of the reserve grows in steps of this size.
const RESERVE_STEP: u64 = 4 * MIB;
/// RocksDB allocates 22 MiB for a new write-ahead log and manifest at a start.
const START_BYTES: u64 = 24 * MIB;

/// Room on the disk of `data_dir`; the same on every node of the region.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// With less room than this, in bytes, a disk counts as full. Or than the state's files have, if that is more: merging them
    /// takes as much again. The node reserves up to half of it, for deletions and its next start.
    pub floor_bytes: u64,
}

impl Default for Config {
    fn default() -> Self {
        // A quarter is what a start takes at most: it writes the write-ahead logs (96 MiB) to files and begins a new one.
        Self { floor_bytes: 512 * MIB }
    }
}

impl Config {
    /// Holds every number against its bounds.
    pub fn check(&self, problems: &mut Problems) {
        problems.within("disk.floor_bytes", self.floor_bytes, 16 * MIB..=1 << 40);
    }
}

/// How much room is enough for what, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Levels {
    /// As configured.
    configured: u64,
    /// With less, a disk counts as full.
    pub floor: u64,
}

impl Levels {
    /// `files`: what the greatest merge of the store's files would write.
    pub fn new(configured: u64, files: u64) -> Self {
        Self { configured, floor: configured.max(files) }
    }

    /// With as much, a disk that was full has room again: a little more than the floor, or each small file would change it.
    pub const fn clear(self) -> u64 {
        self.floor.saturating_add(self.floor / 8)
    }

    /// With less, an operator should know.
    pub const fn low(self) -> u64 {
        self.floor.saturating_mul(2)
    }

    /// With less, nothing is taken any more: the rest is for what the store writes by itself.
    pub const fn last(self) -> u64 {
        self.configured / 16
    }

    /// The reserve for deletions in a store of `stored` bytes. Released, it must lift the disk
    /// above [`Self::last`], with room to rewrite all that is stored and to log its deletion.
    fn for_deletions(self, stored: u64) -> u64 {
        let work = (stored.saturating_mul(2) / RESERVE_STEP + 2).saturating_mul(RESERVE_STEP);
        self.last().saturating_add(work).min(self.configured / 4)
    }

    /// How much to hold unused for a store of `stored` bytes, with `free` beside what is `held`.
    pub fn reserve(self, stored: u64, free: u64, held: u64) -> u64 {
        let for_deletions = self.for_deletions(stored);
        let for_start = (for_deletions + START_BYTES).min(self.configured / 4);
        let whole = for_deletions + for_start;
        let all = free.saturating_add(held);
        let gives_back = free < self.last() && held > for_start;
        let takes = held < for_start && all >= for_start.saturating_add(2 * self.last());
        // A follower's store also grows below the floor, and its reserve must keep up.
        let keeps_up = held > for_start && all >= whole.saturating_add(2 * self.last());
        if keeps_up || all >= whole.saturating_add(self.clear()) {
            whole
        } else if gives_back || takes {
            for_start
        } else {
            held
        }
    }
}

/// Whether a change makes the region larger, or comes again and again. The others remove something, or are what an operator mends
/// a region with: those go on while disks are full.
pub const fn grows(kind: &CommandKind) -> bool {
    match kind {
        CommandKind::CreateSecret { .. }
        | CommandKind::UpdateSecret { .. }
        | CommandKind::CreatePod(_)
        // A pod that cannot be pulled is reported on for as long as it is there.
        | CommandKind::SetPodStatus { .. }
        | CommandKind::PutCredential(_)
        // A rotation writes every payload anew.
        | CommandKind::Reseal { .. } => true,
        CommandKind::DeleteSecret { .. }
        | CommandKind::DeletePod { .. }
        | CommandKind::SetQuota { .. }
        | CommandKind::SetCredentialDisabled { .. }
        | CommandKind::SetCredentialRoles { .. }
        | CommandKind::DeleteCredential { .. }
        | CommandKind::PutSeed { .. }
        | CommandKind::RetireSeed { .. }
        | CommandKind::AuditHead { .. }
        // Frees the pods of a deleted machine.
        | CommandKind::PlacePod { .. }
        // A kubelet that restarts needs it to read the secrets of the pods it has.
        | CommandKind::RegisterMachine { .. }
        | CommandKind::DeleteMachine { .. }
        // The first step of replacing a node.
        | CommandKind::ReserveNode { .. } | CommandKind::RaiseFormat { .. } => false,
    }
}

/// Why a region takes nothing that makes it larger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Full {
    /// The voters without room, and how much each has.
    pub nodes: Vec<(NodeId, u64)>,
    /// How many voters there are.
    pub voters: usize,
    /// How much each should have.
    pub floor: u64,
    /// Whether there is no room for a deletion either.
    pub wholly: bool,
}

/// Whether the voters with room are too few to decide. `free`: what was heard of each lately. `before`: what was found the last time.
pub fn judge(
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
        // Without a majority for another reason, nobody's disk is to blame.
        let is_short = !without.is_empty() && Strength::of(sets, &with).missing > 0;
        is_short.then(|| without.into_iter().map(|(id, free)| (*id, *free)).collect::<Vec<_>>())
    };
    let nodes = without(if before.is_some() { levels.clear() } else { levels.floor })?;
    let wholly = without(levels.last()).is_some();
    Some(Full { nodes, voters: voters.len(), floor: levels.floor, wholly })
}

/// What a node knows of the room there is.
#[derive(Debug)]
pub struct Disk {
    pub configured: u64,
    floor: AtomicU64,
    /// On its own disk.
    free: AtomicU64,
    /// While it leads, why it refuses what makes the region larger.
    full: signal::Sender<Option<Arc<Full>>>,
}

impl Disk {
    /// Of a node that has not looked yet.
    pub fn new(config: &Config) -> Self {
        let (configured, full) = (config.floor_bytes, signal::Sender::new(None));
        Self { configured, floor: AtomicU64::new(configured), free: AtomicU64::new(u64::MAX), full }
    }

    /// How much room is enough for what.
    pub fn levels(&self) -> Levels {
        Levels { configured: self.configured, floor: self.floor.load(Ordering::Relaxed) }
    }

    /// Whether this node's own disk counts as full.
    pub fn is_short(&self) -> bool {
        self.free.load(Ordering::Relaxed) < self.levels().floor
    }

    /// Why the region takes nothing that makes it larger, as far as this node decides that.
    pub fn full(&self) -> Option<Arc<Full>> {
        self.full.borrow().clone()
    }

    /// Why a change is refused, if it is.
    pub fn refuses(&self, kind: &CommandKind) -> Option<Arc<Full>> {
        self.full().filter(|full| full.wholly || grows(kind))
    }

    /// Whether this node takes what another one sends.
    pub fn has_room(&self, sent: Sent) -> Result<(), String> {
        let (free, levels) = (self.free.load(Ordering::Relaxed), self.levels());
        let needed = match sent {
            Sent::Entries => levels.last(),
            // Whatever size it turns out to have, it leaves room for what else there is to write.
            Sent::Snapshot => levels.configured / 2,
        };
        if free >= needed {
            return Ok(());
        }
        let (free, needed) = (free / MIB, needed / MIB);
        Err(format!("{free} MiB are free on the disk of its data directory, {needed} MiB are needed"))
    }

    /// Notes what was found on this node's disk.
    pub fn set_free(&self, free: u64, levels: Levels) {
        self.free.store(free, Ordering::Relaxed);
        self.floor.store(levels.floor, Ordering::Relaxed);
    }

    /// Notes what was found in the region.
    pub fn set_full(&self, found: Option<Full>) {
        let was_full = self.full.borrow().is_some();
        match &found {
            Some(full) if !was_full => {
                tracing::warn!(nodes = ?full.nodes, floor = full.floor, "disks are full: what makes the region larger is refused");
            }
            None if was_full => tracing::info!("there is room again: nothing is refused for want of it"),
            _ => {}
        }
        self.full.send_replace(found.map(Arc::new));
    }
}
