//! The fault schedule of a run. It is generated from the seed in advance, so a failure can be
//! shrunk by replaying a prefix of it.
//!
//! A further random draw changes all later ones, and with them the worlds of recorded seeds.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng as _};

use super::{Fault, FaultKind, KubeletFault, Pick, RebootstrapKind};
use crate::blocking::HANGS;
use crate::damage::{GATEWAY_ROUND_TRIP_MAX, ROUND_TRIP_MAX, STARVED_PERIOD_MAX, SYNC_MAX};
use crate::hosts::DiskPart;
use crate::pods::KUBELETS;
use crate::theme::{Theme, Variant};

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
/// How long the syncs are slow before a power cut that should land inside one.
const SLOW_BEFORE_CUT: Duration = Duration::from_millis(300);
/// A kubelet's outage that exceeds the heartbeat timeout of 40 s. Each new leader restarts that
/// timeout, so the outage must also outlast the region's faults.
const PAST_GRACE_MS: std::ops::Range<u64> = 45_000..60_000;

/// A seed's faults, sorted by start, and its generator after these first draws. `time` is the
/// option `--time`.
#[must_use]
pub fn draw(seed: u64, time: Duration) -> (Vec<Fault>, SmallRng) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let theme = Theme::of(seed);
    let time = theme.fault_time(time);
    let mut all = match theme {
        Theme::Brief => draw_overlapping(&mut rng, 3, time),
        Theme::Busy => {
            (0..theme.regions()).flat_map(|region| draw_series(&mut rng, region, 3, time)).collect()
        }
        Theme::Resized => draw_resized(&mut rng, time),
        Theme::Pods => draw_pods(&mut rng, time),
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

impl FaultKind {
    fn draw_brief(rng: &mut SmallRng, nodes: usize) -> Self {
        let node = Pick::Member(rng.random_range(0..nodes));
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

/// One short fault after another.
fn draw_series(rng: &mut SmallRng, region: usize, nodes: usize, time: Duration) -> Vec<Fault> {
    let mut all = Vec::new();
    let mut now = millis(rng, CALM_MS);
    while now < time {
        let (what, hold) = (FaultKind::draw_brief(rng, nodes), millis(rng, HOLD_MS));
        let is_noticed = matches!(what, FaultKind::LoseKms(_) | FaultKind::Hide(_));
        let to = now + if is_noticed { hold * DETECTION_FACTOR } else { hold };
        all.push(Fault { from: now, to, region, what });
        now = to + millis(rng, CALM_MS);
    }
    all
}

/// Two independent series in one region.
///
/// A healthy disk syncs within one step of the simulation. So most power cuts follow a moment of
/// slow syncs, and can land inside one.
fn draw_overlapping(rng: &mut SmallRng, nodes: usize, time: Duration) -> Vec<Fault> {
    let mut all = [draw_series(rng, 0, nodes, time), draw_series(rng, 0, nodes, time)].concat();

    for cut in all.clone() {
        if matches!(cut.what, FaultKind::CutPower(_) | FaultKind::CutAllPower) && rng.random_bool(0.7) {
            let what = FaultKind::SlowDisks(millis(rng, 20..200));
            all.push(Fault { from: cut.from.saturating_sub(SLOW_BEFORE_CUT), to: cut.from, what, ..cut });
        }
    }
    all
}

/// Overlapping faults, during which the region grows and shrinks.
fn draw_resized(rng: &mut SmallRng, time: Duration) -> Vec<Fault> {
    let first = rng.random_range(0..5);
    let leaving = [first, (first + rng.random_range(1..5)) % 5];
    let what = FaultKind::Resize { leaving, pause: millis(rng, CALM_MS) };

    let mut all = draw_overlapping(rng, 5, time);
    all.push(Fault { from: Duration::ZERO, to: Duration::ZERO, region: 0, what });
    all
}

/// A series for the region, and one for each kubelet. Long outages and wipes are rare, because the
/// world must then wait for the heartbeat timeout.
fn draw_pods(rng: &mut SmallRng, time: Duration) -> Vec<Fault> {
    let mut all = draw_series(rng, 0, 3, time);

    for kubelet in 0..KUBELETS {
        let mut from = 4 * millis(rng, CALM_MS);
        while from < time {
            let short = 2 * millis(rng, HOLD_MS);
            let (what, hold) = match rng.random_range(0..40) {
                0..14 => (KubeletFault::Kill, short),
                14..22 => (KubeletFault::CutOff, short),
                22..30 => (KubeletFault::Pause, short),
                30..35 => (KubeletFault::Delete, short),
                35..37 => (KubeletFault::Wipe, short),
                37 => (KubeletFault::CutOff, millis(rng, PAST_GRACE_MS)),
                _ => (KubeletFault::Pause, millis(rng, PAST_GRACE_MS)),
            };
            all.push(Fault { from, to: from + hold, region: 0, what: FaultKind::Kubelet(kubelet, what) });
            from += hold + 4 * millis(rng, CALM_MS);
        }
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
