//! The faults that a world can have. [`schedule`] draws those of a seed, and `crate::world` injects
//! them.

mod schedule;

use std::time::Duration;

use crate::blocking::HANGS;
use crate::hosts::DiskPart;

pub use schedule::draw;

/// Selects the node that a fault affects, when it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pick {
    /// By its position among the members.
    Member(usize),
    Leader,
}

/// How a region begins a new group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebootstrapKind {
    /// From a backup, with the former voters on empty disks.
    Restore,
    /// From the data of one node, to which an operator adds two new ones.
    Recover,
}

/// One fault of one region.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// Start, measured from when the regions are formed.
    pub from: Duration,
    /// End, measured from when the regions are formed.
    pub to: Duration,
    pub region: usize,
    pub what: FaultKind,
}

/// The kind of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A node's process is killed.
    Kill(Pick),
    /// All nodes are killed.
    KillAll,
    /// A node loses power and unsynced writes.
    CutPower(Pick),
    /// All nodes lose power.
    CutAllPower,
    /// The leader is killed, and a node loses power right after it votes.
    CutVoter(Pick),
    /// A node is partitioned from its peers, but not from the gateway.
    CutOff(Pick),
    /// The leader is partitioned while the others restart, so they remember only what is on disk.
    Depose,
    /// A node's messages to its peers are dropped.
    Mute(Pick),
    /// The peers' messages to a node are dropped.
    Deafen(Pick),
    /// All of a node's peer traffic is held back until the fault ends.
    Hold(Pick),
    /// A node is partitioned from the member that is this many positions further.
    CutLink(Pick, usize),
    /// A node's links to its peers lose large packets in both directions.
    LoseLarge(Pick),
    /// Only a node's large packets to the member that is this many positions further are lost.
    LoseLargeTo(Pick, usize),
    /// Most messages within the region are fast, and some take up to this long.
    Slow(Duration),
    /// All links between the nodes have this round trip, with jitter.
    FarNodes(Duration),
    /// The links of one node have this round trip, with jitter.
    FarNode(Pick, Duration),
    /// The gateway's links to the region have this round trip, with jitter.
    FarGateway(Duration),
    /// The gateway's link to one node has this round trip, with jitter.
    FarFromGateway(Pick, Duration),
    /// A node runs for a fifth of each such period.
    Starve(Pick, Duration),
    /// All nodes run for a fifth of each such period.
    StarveAll(Duration),
    /// Each sync of a node takes this long, or hangs.
    SlowDisk(Pick, DiskPart, Duration),
    /// Each sync of all nodes takes this long, or hangs.
    SlowDisks(Duration),
    /// The next write of a node fails.
    FailDisk(Pick),
    /// All disks are full.
    FillDisks,
    /// A node's disk has only this many MiB free.
    FillDisk(Pick, u64),
    /// A node's clock is skewed by this many milliseconds.
    SetClock(Pick, i64),
    /// The clocks of all nodes but this one have the same skew, in milliseconds.
    SetClocks(Pick, i64),
    /// All clocks, including those of clients and the gateway, are skewed by this many
    /// milliseconds.
    SetAllClocks(i64),
    /// A node restarts while its KMS is down, so it can neither seal nor open payloads.
    LoseKms(Pick),
    /// A node is partitioned from the gateway only.
    Hide(Pick),
    /// The gateway is killed.
    KillGateway,
    /// An operator transfers leadership.
    Transfer,
    /// An operator rotates the sealing key.
    RotateKey,
    /// An operator replaces a node by a new one with an empty disk.
    Replace(Pick),
    /// A node restarts with an empty disk. At the end, an operator replaces it.
    Wipe(Pick),
    /// A node restarts at another address. At the end, an operator records that.
    Move(Pick),
    /// All nodes restart at other addresses, with `raft.moved`.
    MoveAll,
    /// The region begins a new group on its first machine.
    Rebootstrap(RebootstrapKind),
    /// All nodes restart with a log of the default length.
    FillLogs,
    /// Of the first three members, only these run.
    RunOnly([bool; 3]),
    /// An operator adds two nodes, and then removes those at the positions `leaving` among the
    /// five. There is a `pause` before each of these steps.
    Resize { leaving: [usize; 2], pause: Duration },
    /// A fault of the kubelet with this index.
    Kubelet(usize, KubeletFault),
}

/// The kind of a kubelet's fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KubeletFault {
    /// The process is killed.
    Kill,
    /// The process is killed, and the machine loses its directory and its images.
    Wipe,
    /// The machine is partitioned from the gateway.
    CutOff,
    /// All traffic is held back until the fault ends. The kubelet's timers keep running.
    Pause,
    /// An operator deletes the machine by force, so its pods are scheduled again.
    Delete,
}

impl FaultKind {
    /// The name in reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Kill(_) => "kill node",
            Self::KillAll => "kill all",
            Self::CutPower(_) => "cut power",
            Self::CutAllPower => "cut all power",
            Self::CutVoter(_) => "cut voter",
            Self::CutOff(_) => "cut off",
            Self::Depose => "depose",
            Self::Mute(_) => "mute",
            Self::Deafen(_) => "deafen",
            Self::Hold(_) => "hold",
            Self::Slow(_) => "slow",
            Self::FailDisk(_) => "fail disk",
            Self::FillDisks => "fill disks",
            Self::SetClock(..) => "set clock",
            Self::SetClocks(..) => "set most clocks",
            Self::SetAllClocks(_) => "set all clocks",
            Self::LoseKms(_) => "lose KMS",
            Self::Hide(_) => "hide",
            Self::KillGateway => "kill gateway",
            Self::Transfer => "transfer",
            Self::RotateKey => "rotate key",
            Self::Replace(_) => "replace node",
            Self::CutLink(..) => "cut link",
            Self::LoseLarge(_) | Self::LoseLargeTo(..) => "lose large packets",
            Self::FarFromGateway(..) => "far from gateway",
            Self::Starve(..) => "starve node",
            Self::StarveAll(_) => "starve all",
            Self::FillDisk(..) => "fill disk",
            Self::FarNodes(_) => "far nodes",
            Self::FarNode(..) => "far node",
            Self::FarGateway(_) => "far gateway",
            Self::SlowDisk(_, _, HANGS) => "hang disk",
            Self::SlowDisk(..) => "slow disk",
            Self::SlowDisks(HANGS) => "hang disks",
            Self::SlowDisks(_) => "slow disks",
            Self::Wipe(_) => "wipe node",
            Self::Move(_) => "move node",
            Self::MoveAll => "move all",
            Self::Rebootstrap(RebootstrapKind::Restore) => "restore",
            Self::Rebootstrap(RebootstrapKind::Recover) => "recover",
            Self::FillLogs => "fill logs",
            Self::RunOnly(_) => "run some",
            Self::Resize { .. } => "resize",
            Self::Kubelet(_, KubeletFault::Kill) => "kill kubelet",
            Self::Kubelet(_, KubeletFault::Wipe) => "wipe kubelet",
            Self::Kubelet(_, KubeletFault::CutOff) => "cut off kubelet",
            Self::Kubelet(_, KubeletFault::Pause) => "pause kubelet",
            Self::Kubelet(_, KubeletFault::Delete) => "delete machine",
        }
    }

    /// Whether an operator changes the region's members when the fault begins or ends.
    #[must_use]
    pub fn changes_members(self) -> bool {
        matches!(self, Self::Replace(_) | Self::Wipe(_) | Self::Move(_) | Self::MoveAll | Self::Resize { .. })
    }
}
