//! One chaos run: starts a cluster, applies load and faults, then checks the history and replicas.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures::FutureExt as _;
use pi_dev::Cluster;
use pi_e2e::{Pi, TestCluster, await_equal_replicas, small_snapshots};
use pi_test_report::SKIPPED;
use pi_test_support::disk::Disk;
use pi_types::RegionName;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use crate::check::{Rule, Violation, check};
use crate::history::Fault;
use crate::load::{Load, Shape};
use crate::nemesis::{Kind, Target};
use crate::network::Network;
use crate::observer::Observer;
use crate::record::{Recorder, Records};
use crate::report::{Minimums, Report};

/// The size of each region's disk.
const DISK_MIB: u64 = 8 << 10;

/// A region that is unavailable this long fails the run, which continues with the next fault.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// The faults that expose most bugs. Every bounded run has them.
const MAIN_FAULTS: [Kind; 6] = [
    Kind::KillLeader,
    Kind::CutPower,
    Kind::PauseLeader,
    Kind::CutLeader,
    Kind::TransferLeader,
    Kind::ReplaceNode,
];
/// How many of the other faults a bounded run draws by its seed.
const DRAWN_FAULTS: usize = 4;

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Seed of all random choices. Timing is real, so a seed does not reproduce a run exactly.
    pub seed: u64,
    /// How long faults are injected.
    pub time: Duration,
    /// Regions, 1 or 2, of three nodes each.
    pub regions: usize,
    /// The number of gateways.
    pub gateways: usize,
    /// The load.
    pub load: Shape,
    /// The faults to inject. Each runs once before any repeats.
    pub faults: Vec<Kind>,
    /// How long a fault lasts at most.
    pub hold_max: Duration,
    /// Maximum pause between two faults.
    pub calm_max: Duration,
    /// How soon a region must acknowledge a new change when a fault is over.
    pub served_within: Duration,
    /// The minimum activity for the run to be valid.
    pub least: Minimums,
    /// Directory for the history, report and timeline. If `None`, only a failed run keeps them.
    pub out: Option<PathBuf>,
}

impl Plan {
    /// The test suite's run: 90 s, the main faults and some that `seed` draws. It must pass on two
    /// busy cores, so the recovery limit is generous, and a second region runs only if it is
    /// needed.
    #[must_use]
    pub fn bounded(seed: u64) -> Self {
        let mut others = Kind::ALL.to_vec();
        others.retain(|kind| !MAIN_FAULTS.contains(kind));
        others.shuffle(&mut SmallRng::seed_from_u64(seed));
        let faults = [&MAIN_FAULTS, &others[..DRAWN_FAULTS]].concat();

        Self {
            seed,
            time: Duration::from_secs(90),
            regions: if faults.contains(&Kind::LoseRegion) { 2 } else { 1 },
            gateways: 2,
            load: Shape { tenants: 6, clients: 3, pause: Duration::from_millis(20) },
            faults,
            hold_max: Duration::from_secs(3),
            calm_max: Duration::from_secs(1),
            served_within: Duration::from_secs(30),
            least: Minimums { answered: 500, leader_changes: 2, unknown: 5, snapshots: 1, each_fault: 0 },
            out: None,
        }
    }

    /// A run with two regions and every fault.
    #[must_use]
    pub fn long(seed: u64, minutes: f64) -> Self {
        Self {
            seed,
            time: Duration::from_secs_f64(minutes * 60.0),
            regions: 2,
            gateways: 2,
            load: Shape { tenants: 8, clients: 3, pause: Duration::from_millis(20) },
            faults: Kind::ALL.to_vec(),
            hold_max: Duration::from_secs(10),
            calm_max: Duration::from_secs(3),
            served_within: Duration::from_secs(5),
            least: Minimums {
                answered: (minutes * 2_000.0) as usize,
                leader_changes: (minutes * 2.0) as usize,
                unknown: (minutes * 20.0) as usize,
                snapshots: 1,
                // One pass through all faults takes about six minutes.
                each_fault: (minutes / 9.0) as usize,
            },
            out: None,
        }
    }
}

/// Executes `plan` and passes progress lines to `progress`.
///
/// # Errors
/// There is no verdict: the cluster did not start, or the load could not continue.
pub async fn run(mut plan: Plan, progress: &mut (dyn FnMut(&str) + Send)) -> Result<Report> {
    let (mut network, mut kernels, mut disks) = (None, None, Ok(BTreeMap::new()));
    let cluster = TestCluster::start("chaos", |spec| {
        spec.regions.truncate(plan.regions);
        spec.gateways = plan.gateways;
        small_snapshots(spec);
        network = Some(Network::install(spec));
        if plan.faults.iter().any(|kind| kind.needs_kernels()) {
            kernels = Some(pi_e2e::install_kernels(spec));
        }
        if plan.faults.iter().any(|kind| kind.needs_disk()) {
            let mount = |region: &RegionName| {
                Disk::require_power_cuts()?;
                Ok((region.to_string(), Disk::mount(&spec.dir.join(region.as_str()), DISK_MIB)?))
            };
            disks = spec.regions.iter().map(mount).collect();
        }
    })
    .await?;
    let disks = disks.unwrap_or_else(|error: anyhow::Error| {
        progress(&format!("{SKIPPED}power cuts, full and stalled disks: cannot mount a disk ({error:#})"));
        plan.faults.retain(|kind| !kind.needs_disk());
        BTreeMap::new()
    });
    let kernels = kernels.transpose().unwrap_or_else(|error| {
        progress(&format!("{SKIPPED}lost pages, wrong clocks, failing and slow syncs: {error:#}"));
        plan.faults.retain(|kind| !kind.needs_kernels());
        None
    });
    let dir = plan.out.clone().unwrap_or_else(|| cluster.dir().join("chaos"));
    fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
    let mut target = Target {
        network: network.context("the cluster was shaped")??,
        kernels,
        broken: Vec::new(),
        pi: Pi::configured(cluster.dir()),
        rng: SmallRng::seed_from_u64(plan.seed),
        hold_max: plan.hold_max,
        cluster,
        disks,
    };
    let ended = under_chaos(&plan, &mut target, &dir, progress).await;
    if !ended.as_ref().is_ok_and(Report::passed) {
        target.keep()?;
        progress(&format!("the cluster's directory is kept: {}", target.cluster.dir().display()));
    }
    let mut report = ended?;
    if !report.passed() || plan.out.is_some() {
        report.write(&dir)?;
    }
    Ok(report)
}

async fn under_chaos(
    plan: &Plan,
    target: &mut Target,
    dir: &Path,
    progress: &mut (dyn FnMut(&str) + Send),
) -> Result<Report> {
    let regions: Vec<String> = target.cluster.spec().regions.iter().map(ToString::to_string).collect();
    let recorder = Arc::new(Recorder::begin(&dir.join("history.jsonl"), plan.seed, &regions)?);
    let observer = Observer::start(target.cluster.dir().to_path_buf());
    let cluster = Arc::new(Cluster::open(target.cluster.dir())?);
    let connect = move |tenant: String, region: String| {
        let cluster = Arc::clone(&cluster);
        async move { cluster.client(&tenant, &region).await }.boxed()
    };
    let load = Load::start(Box::new(connect), regions.clone(), Arc::clone(&recorder), plan.seed, plan.load);
    let mut found = faults(plan, target, &recorder, dir, progress).await?;
    progress("faults are over; waiting for the clients to finish");
    for stuck in load.stop().await {
        found.push(Violation::of_region(Rule::NotServing, 0, format!("{stuck:#}")));
    }
    for (number, region) in regions.iter().enumerate() {
        let equal = await_equal_replicas(&target.cluster, region).await;
        found.extend(
            equal.err().map(|error| Violation::of_region(Rule::Replicas, number, format!("{error:#}"))),
        );
    }
    let seen = observer.end().await;
    found.extend(seen.different.iter().map(|text| Violation::of_region(Rule::Replicas, 0, text.clone())));
    let recorder = Arc::into_inner(recorder).context("all clients have ended")?;
    let records = recorder.end()?;
    progress(&format!("checking {} calls", records.calls.len()));
    let began = Instant::now();
    let checked = tokio::task::spawn_blocking(move || {
        let broken = check(&records.calls, &records.feeds);
        (records, broken)
    });
    let (records, broken) = checked.await?;
    found.extend(broken);
    progress(&format!("checked in {:.1?}", began.elapsed()));
    Ok(Report::new(plan, regions, records, seen, found))
}

/// Injects faults in sequence until time is up. Returns violations such as slow recoveries.
async fn faults(
    plan: &Plan,
    target: &mut Target,
    recorder: &Recorder,
    dir: &Path,
    progress: &mut (dyn FnMut(&str) + Send),
) -> Result<Vec<Violation>> {
    let regions: Vec<String> = target.cluster.spec().regions.iter().map(ToString::to_string).collect();
    let mut found = Vec::new();
    for region in 0..regions.len() {
        found.extend(await_recovery(target, recorder, region, 0, false, progress).await?.1);
    }
    let until = Instant::now() + plan.time;
    let mut next: Vec<Kind> = Vec::new();
    // After some disk faults, a node may legitimately exit at any later time.
    let mut excused = false;
    while Instant::now() < until {
        tokio::time::sleep(plan.calm_max.mul_f64(target.rng.random())).await;
        if next.is_empty() {
            next.clone_from(&plan.faults);
            next.shuffle(&mut target.rng);
        }
        let Some(kind) = next.pop() else { break };
        let region = regions.choose(&mut target.rng).context("there is a region")?;
        let at_region = regions.iter().position(|it| it == region).unwrap_or(0);
        found.extend(check_exits(target, excused, at_region, progress)?);
        let from_us = recorder.now_us();
        let done = target.fire(kind, region).await;
        let ended = target.heal()?;
        let to_us = recorder.now_us();
        let at = format!("{:6.1} s  {region}  {}", from_us as f64 / 1e6, kind.name());
        excused |= kind.may_end_nodes();
        let is_done = done.is_ok();
        let what = done.unwrap_or_else(|error| format!("could not be done: {error:#}"));
        for broken in std::mem::take(&mut target.broken) {
            found.push(Violation::of_region(Rule::Fault, at_region, format!("{}: {broken}", kind.name())));
        }
        // A fault that failed halfway may not have restarted the nodes that it killed.
        if !kind.may_end_nodes() && is_done {
            let ended = ended.iter().map(|last_line| format!("{}: {last_line}", kind.name()));
            found.extend(ended.map(|text| Violation::of_region(Rule::Ended, at_region, text)));
        }
        let mut slowest = Duration::ZERO;
        for (number, region) in regions.iter().enumerate() {
            let (after, ended) = await_recovery(target, recorder, number, to_us, excused, progress).await?;
            found.extend(ended);
            slowest = slowest.max(after);
            if after > plan.served_within {
                let nodes = target.examine(region, dir).await;
                let text = format!(
                    "{region} acknowledged nothing new for {after:.1?} after {}: {what}. {nodes}",
                    at.trim_start()
                );
                found.push(Violation::of_region(Rule::NotServing, number, text));
            }
        }
        progress(&format!("{at}: {what}; served again after {slowest:.1?}"));
        if is_done {
            recorder.fault(Fault { fault: kind.name(), what: format!("{region}: {what}"), from_us, to_us });
        }
    }
    Ok(found)
}

/// Restarts processes that exited on their own. Each is a violation unless `excused`.
fn check_exits(
    target: &mut Target,
    excused: bool,
    region: usize,
    progress: &mut (dyn FnMut(&str) + Send),
) -> Result<Vec<Violation>> {
    let ended = target.restart_exited()?;
    for last_line in &ended {
        progress(&format!("           exited unexpectedly and was restarted: {last_line}"));
    }
    if excused {
        return Ok(Vec::new());
    }
    Ok(ended.into_iter().map(|last_line| Violation::of_region(Rule::Ended, region, last_line)).collect())
}

/// Waits until a region acknowledges a change requested after `since_us`. Returns the time waited
/// and violations for processes that exited meanwhile.
async fn await_recovery(
    target: &mut Target,
    recorder: &Recorder,
    region: usize,
    since_us: u64,
    excused: bool,
    progress: &mut (dyn FnMut(&str) + Send),
) -> Result<(Duration, Vec<Violation>)> {
    let (began, mut found) = (Instant::now(), Vec::new());
    while !recorder.served_since(region, since_us) && began.elapsed() < GIVE_UP_AFTER {
        tokio::time::sleep(Duration::from_millis(10)).await;
        found.extend(check_exits(target, excused, region, progress)?);
    }
    Ok((began.elapsed(), found))
}

/// The longest gap between acknowledged changes around each fault of `kind`.
pub(crate) fn gaps_us(records: &Records, region: u8, kind: Kind, name: &str) -> Vec<u64> {
    let times = records.acknowledged_us(region);
    let of_it = |fault: &&Fault| fault.fault == kind.name() && fault.what.starts_with(name);
    let gap = |fault: &Fault| {
        // An election should take under 3 s, and later gaps belong to the next fault.
        let until = fault.to_us.min(fault.from_us + 3_000_000);
        let near = |pair: &&[u64]| pair[1] >= fault.from_us && pair[0] <= until;
        times.windows(2).filter(near).map(|pair| pair[1] - pair[0]).max()
    };
    records.faults.iter().filter(of_it).filter_map(gap).collect()
}
