//! The fault schedule of a run. It is generated from the seed in advance, so a failure can be
//! shrunk by replaying a prefix of it.

use std::time::Duration;

use rand::Rng;
use rand::rngs::SmallRng;

/// Pause between two faults of a region.
const CALM_MS: std::ops::Range<u64> = 50..1_200;
/// How long a fault lasts.
const HOLD_MS: std::ops::Range<u64> = 50..2_500;
/// Duration multiplier for faults that the region must detect before it moves leadership.
const DETECTION_FACTOR: u32 = 4;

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

/// The kind of a fault. A `usize` selects a node by its position among the current members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A node's process is killed.
    Kill(usize),
    /// All nodes are killed.
    KillAll,
    /// A node loses power and unsynced writes.
    CutPower(usize),
    /// All nodes lose power.
    CutAllPower,
    /// The leader is killed, and a node loses power right after it votes.
    CutVoter(usize),
    /// A node is partitioned from its peers, but not from the gateway.
    CutOff(usize),
    /// The leader is partitioned while the others restart, so they remember only what is on disk.
    Depose,
    /// A node's messages to its peers are dropped.
    Mute(usize),
    /// The peers' messages to a node are dropped.
    Deafen(usize),
    /// All of a node's peer traffic is held back until the fault ends.
    Hold(usize),
    /// Messages within the region take up to this many milliseconds.
    Slow(u64),
    /// The next write of a node fails.
    FailDisk(usize),
    /// All disks are full.
    FillDisks,
    /// A node's clock is skewed by this many milliseconds.
    SetClock(usize, i64),
    /// The clocks of all nodes but this one have the same skew, in milliseconds.
    SetClocks(usize, i64),
    /// All clocks, including those of clients and the gateway, are skewed by this many
    /// milliseconds.
    SetAllClocks(i64),
    /// A node restarts while its KMS is down, so it can neither seal nor open payloads.
    LoseKms(usize),
    /// A node is partitioned from the gateway only.
    Hide(usize),
    /// The gateway is killed.
    KillGateway,
    /// An operator transfers leadership.
    Transfer,
    /// An operator rotates the sealing key.
    RotateKey,
    /// An operator replaces a node by a new one with an empty disk.
    Replace(usize),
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
        }
    }

    fn draw(rng: &mut SmallRng) -> Self {
        let node = rng.random_range(0..3);
        match rng.random_range(0..100) {
            0..14 => Self::Kill(node),
            14..18 => Self::KillAll,
            18..28 => Self::CutPower(node),
            28..33 => Self::CutAllPower,
            33..39 => Self::CutVoter(node),
            39..45 => Self::CutOff(node),
            45..48 => Self::Depose,
            48..53 => Self::Mute(node),
            53..58 => Self::Deafen(node),
            58..66 => Self::Hold(node),
            66..68 => Self::Slow(rng.random_range(20..250)),
            68 => Self::LoseKms(node),
            69 => Self::Hide(node),
            70..76 => Self::FailDisk(node),
            76..79 => Self::FillDisks,
            79..84 => {
                // Log-uniform from seconds to days, in either direction.
                let seconds = 10_f64.powf(rng.random_range(0.0..6.0)) as i64;
                let ms = if rng.random() { seconds * 1_000 } else { seconds * -1_000 };
                match rng.random_range(0..5) {
                    0..2 => Self::SetClock(node, ms),
                    2..4 => Self::SetClocks(node, ms),
                    _ => Self::SetAllClocks(ms),
                }
            }
            84..87 => Self::KillGateway,
            87..92 => Self::Transfer,
            92..94 => Self::RotateKey,
            _ => Self::Replace(node),
        }
    }
}

/// Generates the faults that start within `time`, sorted by start. A region has one at a time.
#[must_use]
pub fn draw(rng: &mut SmallRng, regions: usize, time: Duration) -> Vec<Fault> {
    let mut all = Vec::new();
    for region in 0..regions {
        let mut now = Duration::from_millis(rng.random_range(CALM_MS));
        while now < time {
            let (what, hold) = (FaultKind::draw(rng), Duration::from_millis(rng.random_range(HOLD_MS)));
            let is_noticed = matches!(what, FaultKind::LoseKms(_) | FaultKind::Hide(_));
            let to = now + if is_noticed { hold * DETECTION_FACTOR } else { hold };
            all.push(Fault { from: now, to, region, what });
            now = to + Duration::from_millis(rng.random_range(CALM_MS));
        }
    }
    all.sort_by_key(|fault| fault.from);
    all
}
