//! One simulation run: regions of three or five nodes, a gateway, clients and perhaps kubelets.
//!
//! The run injects the seed's faults under load. After the last fault, the clients must finish and
//! the replicas must converge. Faults that last are ended when [`crate::service`] is done.

mod cancel;
mod clients;
mod effects;
mod inject;
mod rebootstrap;
mod remembered;
mod verify;

use std::collections::{BTreeMap, VecDeque};
use std::hash::Hash as _;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use pi_chaos::check::{Rule, Violation, check};
use pi_chaos::history::{CallResult, Fault as FaultLine, Line};
use pi_chaos::record::{Recorder, Records};
use pi_chaos::report::write_evidence;
use pi_node::config::Raft;
use pi_raft::StoreId;
use pi_types::RegionName;
use rand::RngExt;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};
use turmoil::Sim;
use xxhash_rust::xxh3::Xxh3;

use crate::coverage::{self, Situation};
use crate::disk::{Disk, End, Trap};
use crate::faults::{self, Fault, FaultKind, Pick};
use crate::hosts::{self, Machine};
use crate::invariants::Invariants;
use crate::issuer::Issuer;
use crate::kubelet::Kubelet;
use crate::network::machine;
use crate::operator::Operator;
use crate::theme::{Theme, Variant};
use crate::{full_log, pods, seeded};
use clients::Progress;
use effects::Effect;
use inject::Present;

const REGIONS: [&str; 2] = ["us-central1", "eu-west1"];
/// Machines per region for replacements.
const SPARES: usize = 3;
const GATEWAY: Ipv4Addr = Ipv4Addr::new(127, 0, 9, 1);
const FIRST_KUBELET: Ipv4Addr = Ipv4Addr::new(127, 0, 7, 1);
/// Delay before an exited process is restarted.
const RESTART_AFTER: Duration = Duration::from_millis(200);
/// Time limit for the clients to finish after the last fault.
const PATIENCE: Duration = Duration::from_secs(60);
/// Time limit for the replicas to converge after the clients finish.
const CONVERGED_WITHIN: Duration = Duration::from_secs(30);

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    /// How long short faults are injected; see [`Theme::fault_time`].
    pub time: Duration,
    /// Truncates the seed's fault schedule.
    pub faults_max: usize,
    /// Directory for the history, timeline and violations.
    pub out: Option<PathBuf>,
}

/// The result of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Summary {
    pub seed: u64,
    /// The number of scheduled faults.
    pub faults: usize,
    /// The number of injected faults of each kind.
    pub fired: BTreeMap<String, usize>,
    pub reached: BTreeMap<Situation, usize>,
    pub calls: usize,
    /// Calls that got a response.
    pub answered: usize,
    /// Mutations that ended with an unknown outcome.
    pub unknown: usize,
    pub leader_changes: usize,
    /// Snapshots that nodes installed from a leader.
    pub snapshots: usize,
    pub simulated_ms: u64,
    /// A digest of all calls and pulls, with their timing. Identical in every run of a seed.
    pub trace: String,
    pub violations: Vec<String>,
}

/// A machine, and whether it runs.
struct Site {
    machine: Machine,
    state: State,
    /// Whether the simulation has a host at the machine's address. Hosts are added late, because
    /// each step visits all hosts and links.
    is_connected: bool,
    /// Whether the node has lost the disk that it joined with.
    is_wiped: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// Not needed yet.
    Spare,
    Runs,
    Down,
    /// Removed from its region, or replaced by another machine.
    Gone,
}

/// A region and the addresses at which a gateway looks for it.
type RegionContacts = (RegionName, Vec<String>);

struct World<'s> {
    sim: Sim<'s>,
    rng: SmallRng,
    theme: Theme,
    /// The number of nodes with which each region is formed.
    nodes: usize,
    sites: Vec<Vec<Site>>,
    invariants: Vec<Invariants>,
    latency: Duration,
    kubelets: Vec<Arc<Kubelet>>,
    /// The faults that have not begun, sorted by start.
    waiting: VecDeque<Fault>,
    present: Vec<Present>,
    /// The regions and their contacts, for the gateway's next start.
    contacts: Arc<Mutex<Vec<RegionContacts>>>,
    orders: Arc<Operator>,
    found: Vec<Violation>,
    /// Pending restarts: time, region and machine.
    restarts: Vec<(Duration, usize, usize)>,
}

/// Executes `plan`. Call it once per process, because time and randomness are global.
///
/// # Errors
/// The run could not start, so there is no verdict.
pub fn run(plan: &Plan) -> Result<Summary> {
    hosts::simulate(plan.seed);
    let files = own_directory()?;
    hosts::make_keys(files.path())?;
    let theme = Theme::of(plan.seed);
    if Variant::of(plan.seed) == Some(Variant::FailingIssuer) {
        Issuer::start(files.path())?;
    }
    hosts::set_hands_over(!Theme::delays_hand_overs(plan.seed));
    let (mut faults, rng) = faults::draw(plan.seed, plan.time);
    faults.truncate(plan.faults_max);

    let regions = region_names(theme);
    let history = match &plan.out {
        Some(dir) => {
            std::fs::create_dir_all(dir)?;
            dir.join("history.jsonl")
        }
        None => PathBuf::from("/dev/null"),
    };
    let recorder = Arc::new(Recorder::begin(&history, plan.seed, &regions)?);
    let progress = Arc::new(Progress::default());
    let mut world = World::build(rng, plan.seed)?;
    if theme == Theme::Pods {
        world.add_kubelets(files.path(), plan.seed);
    }
    world.add_clients(plan, Arc::clone(&recorder), Arc::clone(&progress));
    world.live(&faults, &recorder, &progress);

    let simulated_ms = u64::try_from(world.sim.elapsed().as_millis())?;
    let World { sim, invariants, sites, kubelets, mut found, .. } = world;
    // This also drops the clients' references to the recorder.
    drop(sim);
    found.append(&mut progress.found.lock());
    if theme == Theme::Lasting {
        let kinds: Vec<_> = faults.iter().map(|fault| fault.what).collect();
        found.iter_mut().for_each(|violation| violation.text += &format!("; faults: {kinds:?}"));
    }
    let records = Arc::into_inner(recorder).context("the clients are gone")?.end()?;
    found.extend(check(&records.calls, &records.feeds));
    if let Some(dir) = &plan.out {
        write_evidence(dir, &records, &regions, found.iter().take(20))?;
    }
    let installed = |site: &Site| site.machine.disk.installed();
    Ok(Summary {
        seed: plan.seed,
        faults: faults.len(),
        fired: records.faults.iter().fold(BTreeMap::new(), |mut fired, fault| {
            *fired.entry(fault.fault.clone()).or_default() += 1;
            fired
        }),
        reached: coverage::reached(),
        calls: records.calls.len(),
        answered: records.ended(|end| matches!(end, CallResult::Answered(_))),
        unknown: records.calls.iter().filter(|it| it.end == CallResult::Unknown && it.ask.mutates()).count(),
        leader_changes: invariants.iter().map(|watch| watch.terms().saturating_sub(1)).sum(),
        snapshots: sites.iter().flatten().map(installed).sum(),
        simulated_ms,
        trace: trace(&records, &kubelets),
        violations: found.iter().map(ToString::to_string).collect(),
    })
}

/// A private directory, named after the process id. A random name could collide with a concurrent
/// run of the same seed, and the retry would shift the random sequence.
pub fn own_directory() -> Result<tempfile::TempDir> {
    // The path is part of some messages, so its length must not vary.
    let name = format!("pi-sim-{:010}", std::process::id());
    // Remove leftovers of a killed run with the same process id.
    _ = std::fs::remove_dir_all(std::env::temp_dir().join(&name));
    tempfile::Builder::new().prefix(&name).rand_bytes(0).tempdir().context("cannot make a directory for keys")
}

/// A digest of all calls and pulls, in order.
fn trace(records: &Records, kubelets: &[Arc<Kubelet>]) -> String {
    let mut trace = Xxh3::new();
    for call in &records.calls {
        // The history file uses the same encoding.
        trace.update(&serde_json::to_vec(&Line::Call(call.clone())).unwrap_or_default());
    }
    kubelets.iter().for_each(|kubelet| kubelet.runtime.pulls().hash(&mut trace));
    format!("{:016x}", trace.digest())
}

fn region_names(theme: Theme) -> Vec<String> {
    REGIONS[..theme.regions()].iter().map(ToString::to_string).collect()
}

/// The host of the kubelet with this index.
fn kubelet_host(index: usize) -> IpAddr {
    machine(Ipv4Addr::from_bits(FIRST_KUBELET.to_bits() + index as u32))
}

/// The settings of the log. They are small, so that a short run has snapshots and purges.
fn draw_raft(rng: &mut SmallRng, seed: u64) -> Raft {
    if Variant::of(seed) == Some(Variant::FullLog) {
        return full_log::settings();
    }

    // A lighter load needs a shorter log for as many snapshots.
    let divisor = if matches!(Theme::of(seed), Theme::Brief | Theme::Resized) { 4 } else { 1 };
    let snapshot_every = rng.random_range(20..300_u64) / divisor;
    let keep_logs = rng.random_range(0..60_u64) / divisor;
    Raft { snapshot_every, keep_logs, ..Raft::default() }
}

fn simulation<'s>(theme: Theme, latency: Duration, seed: u64) -> Sim<'s> {
    let mut builder = turmoil::Builder::new();
    builder
        .rng_seed(seed)
        .tick_duration(theme.tick())
        .min_message_latency(Duration::ZERO)
        .max_message_latency(latency)
        .simulation_duration(Duration::from_secs(3_600))
        // Large, because traffic queues up while a machine is down.
        .tcp_capacity(65_536)
        .enable_random_order();
    if theme == Theme::Pods {
        builder.enable_tokio_io();
    }
    builder.build()
}

impl World<'_> {
    /// Creates the machines, with random latency and snapshot settings.
    fn build(mut rng: SmallRng, seed: u64) -> Result<Self> {
        let (theme, nodes) = (Theme::of(seed), Theme::nodes(seed));
        let latency = Duration::from_millis(rng.random_range(1..12));
        let raft = draw_raft(&mut rng, seed);
        let sim = simulation(theme, latency, rng.random());

        let mut sites = Vec::new();
        for (region, name) in REGIONS.iter().enumerate().take(theme.regions()) {
            let mut machines = Vec::new();
            for number in 0..nodes + SPARES {
                let (group, own) = (u8::try_from(region + 1)?, u8::try_from(number + 1)?);
                let (id, state) = if number < nodes { (own.into(), State::Down) } else { (0, State::Spare) };
                let machine = Machine {
                    region: name.parse()?,
                    address: Ipv4Addr::new(127, 0, group, own),
                    index: region * (nodes + SPARES) + number,
                    id: Arc::new(AtomicU64::new(id)),
                    disk: Arc::new(Disk::new(StoreId::from_bytes(rng.random()))),
                    raft: raft.clone(),
                    tls: None,
                    ended: Arc::default(),
                };
                machines.push(Site { machine, state, is_connected: false, is_wiped: false });
            }
            sites.push(machines);
        }

        let mut world = Self {
            sim,
            rng,
            theme,
            nodes,
            invariants: sites.iter().map(|_| Invariants::default()).collect(),
            sites,
            latency,
            kubelets: Vec::new(),
            waiting: VecDeque::new(),
            present: Vec::new(),
            contacts: Arc::default(),
            orders: Arc::default(),
            found: Vec::new(),
            restarts: Vec::new(),
        };
        for region in 0..theme.regions() {
            (0..nodes).for_each(|at| world.start(region, at));
        }
        let contacts = Arc::clone(&world.contacts);
        let gateway = move || hosts::gateway(hosts::gateway_config(GATEWAY, contacts.lock().clone()));
        world.sim.host(machine(GATEWAY), gateway);
        world.restart_gateway();
        Ok(world)
    }

    /// Adds the machines for the pods of the first region, with their files in `dir`.
    fn add_kubelets(&mut self, dir: &Path, seed: u64) {
        for index in 0..pods::KUBELETS {
            let region = self.sites[0][0].machine.region.clone();
            let mut kubelet = Kubelet::new(format!("m{index}"), region, GATEWAY, dir);
            kubelet.pods_max = pods::pods_max(seed);
            let kubelet = Arc::new(kubelet);
            self.kubelets.push(Arc::clone(&kubelet));

            self.sim.host(kubelet_host(index), move || {
                let kubelet = Arc::clone(&kubelet);
                async move {
                    let Err(error) = kubelet.run().await;
                    Err(error.into())
                }
            });
        }
    }

    /// Ends and begins the faults that are due. `ready` is the time when the regions were formed.
    fn inject(&mut self, ready: Duration, recorder: &Recorder, progress: &Progress) {
        let now = self.sim.elapsed();
        let is_checked = progress.is_checked.load(Ordering::Relaxed);
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);

        let is_over = |present: &mut Present| is_checked || ready + present.fault.to <= now;
        for ended in Vec::from_iter(self.present.extract_if(.., is_over)) {
            self.end(&ended);

            let fault = ended.fault;
            if self.present.iter().any(|other| other.fault.region == fault.region) {
                Situation::Overlap.note();
            }
            recorder.fault(FaultLine {
                fault: fault.what.name().to_owned(),
                what: format!("{}: {:?}", REGIONS[fault.region], fault.what),
                from_us: micros(ready + fault.from),
                to_us: micros(now),
            });
        }
        while let Some(fault) = self.waiting.pop_front_if(|fault| ready + fault.from <= now) {
            self.begin(fault);
        }

        for id in progress.to_stop.lock().drain(..) {
            let position = self.members(0).iter().position(|at| self.sites[0][*at].machine.id() == id);
            let what = FaultKind::Kill(Pick::Member(position.unwrap_or_default()));
            let fault = Fault { from: now - ready, to: now + PATIENCE, region: 0, what };
            self.begin(fault);
        }

        if self.waiting.is_empty() {
            if self.theme == Theme::Lasting {
                progress.damage.get_or_init(|| self.damage(0));
            }
            // The checks of a world without faults also take their time.
            let is_checking = self.theme == Theme::Lasting && !is_checked;
            progress.is_healed.store(self.present.is_empty() && !is_checking, Ordering::Relaxed);
        }
    }

    /// Steps the simulation until the replicas converge, an invariant fails or time runs out.
    fn live(&mut self, faults: &[Fault], recorder: &Recorder, progress: &Progress) {
        self.waiting.extend(faults);
        let (mut ready, mut verified_at, mut healed_at) = (None, Duration::ZERO, Duration::ZERO);
        let mut done_at = None;
        loop {
            let now = self.sim.elapsed();
            seeded::set_elapsed(now);
            let clients_done = match self.sim.step() {
                Ok(done) => done,
                Err(error) => {
                    self.found.push(Violation::of_region(Rule::Ended, 0, error.to_string()));
                    return;
                }
            };
            if progress.is_ready.load(Ordering::Relaxed) {
                self.inject(*ready.get_or_insert(now), recorder, progress);
            }
            if !progress.is_healed.load(Ordering::Relaxed) {
                healed_at = now;
            }
            self.supervise(now);
            if now >= verified_at + self.theme.verify_every() {
                verified_at = now;
                if !self.verify() {
                    return;
                }
            }
            let patience = match self.theme {
                _ if clients_done => CONVERGED_WITHIN,
                Theme::Pods => PATIENCE + pods::PULLED_WITHIN,
                _ => PATIENCE,
            };
            if clients_done {
                healed_at = *done_at.get_or_insert(now);
                match self.converged() {
                    Ok(true) => return,
                    Ok(false) => {}
                    Err(broken) => {
                        self.found.push(broken);
                        return;
                    }
                }
            }
            if now > healed_at + patience {
                return self.give_up(clients_done, patience);
            }
        }
    }

    /// The indexes of the machines that are members of a region.
    fn members(&self, region: usize) -> Vec<usize> {
        let is_member = |site: &Site| site.state != State::Gone && site.machine.id() != 0;
        (0..self.sites[region].len()).filter(|at| is_member(&self.sites[region][*at])).collect()
    }

    /// The leader according to the latest committed vote.
    fn leader(&self, region: usize) -> Option<usize> {
        let votes = self.nodes(region).into_iter().filter_map(|node| node.vote);
        let latest = votes.filter(|vote| vote.committed).max_by_key(|vote| vote.leader_id.term)?;
        self.sites[region].iter().position(|site| site.machine.id() == latest.leader_id.voted_for)
    }

    /// Kills a node and, if `power` is set, cuts its machine's power.
    fn stop(&mut self, region: usize, at: usize, power: bool) {
        let site = &mut self.sites[region][at];
        if site.state != State::Runs {
            return;
        }
        site.state = State::Down;
        // `supervise` has already handled any earlier exit.
        *site.machine.ended.lock() = None;
        self.sim.crash(machine(site.machine.address));
        self.invariants[region].note_kill(site.machine.id(), site.machine.disk.vote());
        let end = if power { End::Power(&mut self.rng) } else { End::Process };
        if let Err(error) = site.machine.disk.unmount(end) {
            self.found.push(Violation::of_region(
                Rule::State,
                region,
                format!("the simulated disk is broken: {error}"),
            ));
        }
    }

    /// Starts a node that is down, unless a fault keeps it down.
    fn start(&mut self, region: usize, at: usize) {
        if self.sites[region][at].state != State::Down || self.is_kept_down(region, at) {
            return;
        }
        let site = &mut self.sites[region][at];
        site.state = State::Runs;

        let program = site.machine.clone();
        if std::mem::replace(&mut site.is_connected, true) {
            self.sim.bounce(machine(program.address));
        } else {
            self.sim.host(machine(program.address), move || program.clone().run());
        }
    }

    fn restart(&mut self, region: usize, at: usize) {
        self.stop(region, at, false);
        self.start(region, at);
    }

    /// Starts a spare machine, if one is left. Its node waits for an id.
    fn start_spare(&mut self, region: usize) -> Option<Machine> {
        let at = self.sites[region].iter().position(|site| site.state == State::Spare)?;
        self.sites[region][at].state = State::Down;
        self.start(region, at);
        Some(self.sites[region][at].machine.clone())
    }

    /// Restarts the gateway with the current members as contacts, unless a fault keeps it down.
    fn restart_gateway(&mut self) {
        let contacts_of = |(region, sites): (usize, &Vec<Site>)| {
            let contacts = self.members(region).into_iter().map(|at| sites[at].machine.client_address());
            (sites[0].machine.region.clone(), contacts.collect())
        };
        *self.contacts.lock() = self.sites.iter().enumerate().map(contacts_of).collect();
        if !self.has(Effect::GatewayDown) {
            self.sim.bounce(machine(GATEWAY));
        }
    }

    /// Restarts exited nodes, cuts power after trapped votes, and turns off former members.
    fn supervise(&mut self, now: Duration) {
        for region in 0..self.sites.len() {
            for at in 0..self.sites[region].len() {
                let ended = self.sites[region][at].machine.ended.lock().take();
                let Some(why) = ended else { continue };
                let machine = &self.sites[region][at].machine;
                if !why.contains("the simulated disk fails") {
                    let text = format!("node {} ended by itself: {why}", machine.id());
                    self.found.push(Violation::of_region(Rule::Ended, region, text));
                }
                self.stop(region, at, false);
                self.restarts.push((now + RESTART_AFTER, region, at));
            }
        }
        for region in 0..self.sites.len() {
            for at in 0..self.sites[region].len() {
                if self.sites[region][at].machine.disk.trap() == Trap::Sprung {
                    self.sites[region][at].machine.disk.set_trap(Trap::None);
                    self.stop(region, at, true);
                    self.restarts.push((now + RESTART_AFTER, region, at));
                }
            }
        }
        let due: Vec<_> = self.restarts.extract_if(.., |(when, ..)| *when <= now).collect();
        due.into_iter().for_each(|(_, region, at)| self.start(region, at));
        for (name, id) in self.orders.retired() {
            let Some(region) = REGIONS.iter().position(|region| *region == name.as_str()) else { continue };
            let Some(at) = self.sites[region].iter().position(|site| site.machine.id() == id) else {
                continue;
            };
            self.stop(region, at, true);
            self.sites[region][at].state = State::Gone;

            // The second machine to leave completes a resize.
            let gone = self.sites[region].iter().filter(|site| site.state == State::Gone).count();
            let has_faults = !self.present.is_empty() || !self.waiting.is_empty();
            if self.theme == Theme::Resized && gone == 2 && has_faults {
                Situation::ResizedAmidFaults.note();
            }
        }
    }
}
