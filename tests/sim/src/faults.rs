//! The fault schedule of a run. It is generated from the seed in advance, so a failure can be
//! shrunk by replaying a prefix of it.

use std::time::Duration;

use clap::ValueEnum;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng as _};

use crate::blocking::HANGS;
use crate::damage::{GATEWAY_ROUND_TRIP_MAX, ROUND_TRIP_MAX, STARVED_PERIOD_MAX, SYNC_MAX};
use crate::hosts::DiskPart;

/// Pause between two faults of a region.
const CALM_MS: std::ops::Range<u64> = 50..1_200;
/// How long a fault lasts.
const HOLD_MS: std::ops::Range<u64> = 50..2_500;
/// Duration multiplier for faults that the region must detect before it moves leadership.
const DETECTION_FACTOR: u32 = 4;
/// The end of a lasting fault. The world ends it earlier, when its checks are done.
const LASTS: Duration = Duration::from_secs(180);
/// The time in which a healthy region has a leader after all its nodes have started.
const ELECTED_WITHIN: Duration = Duration::from_secs(2);

/// The kind of a world. The seed selects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Theme {
    /// Two regions under full load, each with one short fault after another.
    Brief,
    /// One region with several faults that stay, for the checks of `service` and `promises`.
    Lasting,
    /// One region that is restored or recovered, while nodes are down and wiped.
    Restored,
}

impl Theme {
    #[must_use]
    pub fn of(seed: u64) -> Self {
        match seed % 8 {
            2 | 6 => Self::Lasting,
            4 => Self::Restored,
            _ => Self::Brief,
        }
    }

    #[must_use]
    pub fn regions(self) -> usize {
        if self == Self::Brief { 2 } else { 1 }
    }

    /// The number of nodes in each region.
    #[must_use]
    pub fn nodes(seed: u64) -> usize {
        if Self::of(seed) == Self::Lasting && seed / 8 % 4 == 3 { 5 } else { 3 }
    }

    /// Whether leaders hand over only after the faults' effect without hand-overs is known.
    #[must_use]
    pub fn delays_hand_overs(seed: u64) -> bool {
        seed % 8 == 2
    }
}

/// What sets a few of the lasting worlds apart. The seed selects it without a random draw.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Variant {
    /// The log is as long as the default settings keep it.
    FullLog,
    /// Pulls use the tokens of an issuer that fails. No single node has a fault.
    FailingIssuer,
}

impl Variant {
    #[must_use]
    pub fn of(seed: u64) -> Option<Self> {
        match seed % 128 {
            34 | 62 | 82 | 122 => Some(Self::FullLog),
            // The issuer fails before hand-overs begin, so these worlds must delay them.
            42 | 50 => Some(Self::FailingIssuer),
            _ => None,
        }
    }
}

/// A seed's faults, sorted by start, and its generator after these first draws. Brief faults start
/// within `time`.
#[must_use]
pub fn draw(seed: u64, time: Duration) -> (Vec<Fault>, SmallRng) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let theme = Theme::of(seed);
    let mut all = match theme {
        Theme::Brief => (0..theme.regions()).flat_map(|region| draw_brief(&mut rng, region, time)).collect(),
        Theme::Lasting => match Variant::of(seed) {
            None => draw_lasting(&mut rng, Theme::nodes(seed)),
            Some(Variant::FullLog) => draw_full_log(&mut rng, Theme::nodes(seed)),
            Some(Variant::FailingIssuer) => {
                let candidates = draw_slowness(&mut rng);
                choose_lasting(&mut rng, candidates)
            }
        },
        Theme::Restored => draw_restored(&mut rng),
    };
    all.sort_by_key(|fault| fault.from);
    (all, rng)
}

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
        }
    }

    fn draw_brief(rng: &mut SmallRng) -> Self {
        let node = Pick::Member(rng.random_range(0..3));
        match rng.random_range(0..100) {
            0..8 => Self::Kill(node),
            8..12 => Self::draw_slow_disk(rng, node),
            12 => Self::SlowDisks(up_to(rng, SYNC_MAX)),
            13 => Self::SlowDisks(HANGS),
            14..18 => Self::KillAll,
            18..25 => Self::CutPower(node),
            25 => Self::Wipe(node),
            26 => Self::Move(node),
            27 => Self::MoveAll,
            28..33 => Self::CutAllPower,
            33..39 => Self::CutVoter(node),
            39..45 => Self::CutOff(node),
            45..48 => Self::Depose,
            48..53 => Self::Mute(node),
            53..58 => Self::Deafen(node),
            58..64 => Self::Hold(node),
            64 => Self::FarNodes(up_to(rng, ROUND_TRIP_MAX)),
            65 => Self::FarGateway(up_to(rng, GATEWAY_ROUND_TRIP_MAX)),
            66..68 => Self::Slow(millis(rng, 20..250)),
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

    /// A fault of one node, which is the leader in most cases.
    fn draw_lasting(rng: &mut SmallRng, nodes: usize) -> Self {
        let node = if rng.random_bool(0.4) { Pick::Leader } else { Pick::Member(rng.random_range(0..nodes)) };
        match rng.random_range(0..28) {
            0..4 => Self::Kill(node),
            4 => Self::CutOff(node),
            5 => Self::Mute(node),
            6 => Self::Deafen(node),
            7 => Self::Hold(node),
            8..11 => Self::CutLink(node, rng.random_range(1..nodes)),
            11 => Self::LoseLarge(node),
            12 => Self::LoseLargeTo(node, rng.random_range(1..nodes)),
            13 => Self::Hide(node),
            14 => Self::FarFromGateway(node, millis(rng, 400..4_000)),
            15 => Self::LoseKms(node),
            16 => Self::Wipe(node),
            17 => Self::FarNode(node, millis(rng, 400..4_000)),
            // With 1 MiB a node stores nothing. With 100 MiB it is only below its floor.
            18..20 => Self::FillDisk(node, if rng.random() { 1 } else { 100 }),
            20 => Self::Starve(node, millis(rng, 100..1_500)),
            // Requests are still served with such syncs, but elections fail.
            21..24 => Self::SlowDisk(node, DiskPart::Both, millis(rng, 1_000..2_000)),
            _ => Self::draw_slow_disk(rng, node),
        }
    }

    fn draw_slow_disk(rng: &mut SmallRng, node: Pick) -> Self {
        let part = [DiskPart::Log, DiskPart::Audit, DiskPart::Both][rng.random_range(0..3)];
        let time = if rng.random() { HANGS } else { millis(rng, 100..6_000) };
        Self::SlowDisk(node, part, time)
    }
}

fn millis(rng: &mut SmallRng, range: std::ops::Range<u64>) -> Duration {
    Duration::from_millis(rng.random_range(range))
}

/// A time between a tenth of `bound` and `bound`. One in four is the bound itself.
fn up_to(rng: &mut SmallRng, bound: Duration) -> Duration {
    bound * rng.random_range(10..130).min(100) / 100
}

/// One fault after another.
fn draw_brief(rng: &mut SmallRng, region: usize, time: Duration) -> Vec<Fault> {
    let mut all = Vec::new();
    let mut now = millis(rng, CALM_MS);
    while now < time {
        let (what, hold) = (FaultKind::draw_brief(rng), millis(rng, HOLD_MS));
        let is_noticed = matches!(what, FaultKind::LoseKms(_) | FaultKind::Hide(_));
        let to = now + if is_noticed { hold * DETECTION_FACTOR } else { hold };
        all.push(Fault { from: now, to, region, what });
        now = to + millis(rng, CALM_MS);
    }
    all
}

/// A fault, and the probability that a world has it.
type Candidate = (f64, FaultKind);

/// Slowness of all nodes, within the bounds.
fn draw_slowness(rng: &mut SmallRng) -> [Candidate; 4] {
    [
        (0.2, FaultKind::SlowDisks(up_to(rng, SYNC_MAX))),
        (0.2, FaultKind::FarNodes(up_to(rng, ROUND_TRIP_MAX))),
        (0.15, FaultKind::FarGateway(up_to(rng, GATEWAY_ROUND_TRIP_MAX))),
        (0.1, FaultKind::StarveAll(STARVED_PERIOD_MAX)),
    ]
}

/// Slowness, and then up to one more fault of single nodes than the region tolerates.
fn draw_lasting(rng: &mut SmallRng, nodes: usize) -> Vec<Fault> {
    let slowness = draw_slowness(rng);
    let failures = [
        (0.9, FaultKind::draw_lasting(rng, nodes)),
        (0.6, FaultKind::draw_lasting(rng, nodes)),
        (if nodes > 3 { 0.4 } else { 0.0 }, FaultKind::draw_lasting(rng, nodes)),
        (0.04, FaultKind::SlowDisks(HANGS)),
        (0.03, FaultKind::FarNodes(millis(rng, 1_000..8_000))),
        (0.02, FaultKind::FillDisks),
    ];
    choose_lasting(rng, slowness.into_iter().chain(failures))
}

/// A long log matters to a new leader on slow links. So half of these worlds have such links, and a
/// leader that still serves but should hand over.
fn draw_full_log(rng: &mut SmallRng, nodes: usize) -> Vec<Fault> {
    let mut all = if rng.random() {
        let far = FaultKind::FarNodes(up_to(rng, ROUND_TRIP_MAX));
        let slow = FaultKind::SlowDisk(Pick::Leader, DiskPart::Audit, millis(rng, 800..1_500));
        choose_lasting(rng, [(1.0, far), (1.0, slow)])
    } else {
        draw_lasting(rng, nodes)
    };

    all.iter_mut().for_each(|fault| fault.from += ELECTED_WITHIN);
    all.push(Fault { from: Duration::ZERO, to: Duration::ZERO, region: 0, what: FaultKind::FillLogs });
    all
}

/// Chooses among `candidates`. The chosen faults begin one after another, and stay.
fn choose_lasting(rng: &mut SmallRng, candidates: impl IntoIterator<Item = Candidate>) -> Vec<Fault> {
    let mut all = Vec::new();
    let mut from = Duration::ZERO;
    for (probability, what) in candidates {
        if rng.random_bool(probability) {
            from += millis(rng, CALM_MS);
            all.push(Fault { from, to: LASTS, region: 0, what });
        }
    }
    all
}

/// A new group, and then four phases in each of which one node is down. A node is wiped in one of
/// the last two.
fn draw_restored(rng: &mut SmallRng) -> Vec<Fault> {
    let how = if rng.random_bool(0.7) { RebootstrapKind::Restore } else { RebootstrapKind::Recover };
    let mut all = vec![Fault {
        from: Duration::ZERO,
        to: Duration::ZERO,
        region: 0,
        what: FaultKind::Rebootstrap(how),
    }];

    // The nodes that start empty meet the first one separately, so each misses a part of the log.
    // Then they are most likely alone, and the later one is wiped.
    let late = rng.random_range(1..3);
    let mut likely = |usual| if rng.random_bool(0.6) { usual } else { rng.random_range(0..3) };
    let down = [late, 3 - late, likely(0), likely(late)];
    let wiped = Pick::Member(likely(late));
    let wiped_in = if rng.random_bool(0.75) { 2 } else { 3 };

    let mut from = Duration::ZERO;
    for (phase, down) in down.into_iter().enumerate() {
        let to = from + millis(rng, 600..3_000);
        if phase == wiped_in {
            all.push(Fault { from, to, region: 0, what: FaultKind::Wipe(wiped) });
        }
        // In some phases all nodes run, because a change of members may need that.
        if rng.random_bool(0.9) {
            all.push(Fault { from, to, region: 0, what: FaultKind::RunOnly([0, 1, 2].map(|at| at != down)) });
        }
        from = to;
    }
    all
}
