//! One simulation run: regions of three or five nodes, a gateway, and clients.
//!
//! The run injects the seed's faults under load. After the last fault, the clients must finish and
//! the replicas must converge. Faults that last are ended when [`crate::service`] is done.

mod cancel;
mod inject;
mod rebootstrap;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result};
use futures::FutureExt as _;
use parking_lot::Mutex;
use pi_chaos::check::{Rule, Violation, check};
use pi_chaos::history::{CallResult, Fault as FaultLine, Line};
use pi_chaos::load::{Load, Shape};
use pi_chaos::record::{Recorder, Records};
use pi_chaos::report::write_evidence;
use pi_client::Client;
use pi_node::config::Raft;
use pi_raft::StoreId;
use pi_raft::store::Store as _;
use pi_types::RegionName;
use rand::Rng;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};
use turmoil::Sim;
use xxhash_rust::xxh3::Xxh3;

use crate::damage::Damage;
use crate::disk::{Disk, End, Trap};
use crate::faults::{self, Fault, FaultKind, Pick, Theme, Variant};
use crate::hosts::{self, Machine};
use crate::invariants::{Invariants, Node, check_states, converged, long_log, sealed};
use crate::issuer::Issuer;
use crate::network::{COARSE_TICK, machine};
use crate::operator::{self, Operator};
use crate::{full_log, seeded, service};

const REGIONS: [&str; 2] = ["us-central1", "eu-west1"];
/// Machines per region for replacements.
const SPARES: usize = 3;
const GATEWAY: Ipv4Addr = Ipv4Addr::new(127, 0, 9, 1);
const CLIENTS: Ipv4Addr = Ipv4Addr::new(127, 0, 8, 1);
/// Steps between invariant checks.
const POLL_TICKS: u32 = 20;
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
    /// How long brief faults are injected, in simulated time.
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
    pub calls: usize,
    /// Calls that got a response.
    pub answered: usize,
    /// Mutations that ended with an unknown outcome.
    pub unknown: usize,
    pub leader_changes: usize,
    /// Snapshots that nodes installed from a leader.
    pub snapshots: usize,
    pub simulated_ms: u64,
    /// A digest of all calls and their timing. Identical in every run of a seed.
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
    /// Replaced by another machine.
    Gone,
}

/// A region and the addresses at which a gateway looks for it.
type RegionSeeds = (RegionName, Vec<String>);

struct World<'s> {
    sim: Sim<'s>,
    rng: SmallRng,
    theme: Theme,
    /// The number of nodes with which each region is formed.
    nodes: usize,
    sites: Vec<Vec<Site>>,
    invariants: Vec<Invariants>,
    latency: Duration,
    /// The longest round trip that a fault has given each link.
    round_trips: BTreeMap<(IpAddr, IpAddr), Duration>,
    /// The regions and their seeds, for the gateway's next start.
    seeds: Arc<Mutex<Vec<RegionSeeds>>>,
    orders: Arc<Operator>,
    found: Vec<Violation>,
    /// Pending restarts: time, region and machine.
    restarts: Vec<(Duration, usize, usize)>,
}

/// The progress of a run, shared by the clients and the main loop.
#[derive(Default)]
struct Progress {
    /// Whether the regions are formed.
    is_ready: AtomicBool,
    /// The condition of the first region when its last lasting fault has begun.
    damage: OnceLock<Damage>,
    /// The ids of nodes that a check wants stopped until the lasting faults end.
    to_stop: Mutex<Vec<u64>>,
    /// Whether lasting faults may end.
    is_checked: AtomicBool,
    /// Whether all faults have ended.
    is_healed: AtomicBool,
    /// The violations that the clients found.
    found: Mutex<Vec<Violation>>,
}

/// The faults of a run that have not ended.
struct Schedule {
    waiting: std::collections::VecDeque<Fault>,
    present: Vec<Fault>,
}

/// Executes `plan`. Call it once per process, because time and randomness are global.
///
/// # Errors
/// The run could not start, so there is no verdict.
pub fn run(plan: &Plan) -> Result<Summary> {
    hosts::simulate(plan.seed);
    let keys = own_directory()?;
    hosts::make_keys(keys.path())?;
    let theme = Theme::of(plan.seed);
    if Variant::of(plan.seed) == Some(Variant::FailingIssuer) {
        Issuer::start(keys.path())?;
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
    world.add_clients(plan, Arc::clone(&recorder), Arc::clone(&progress));
    world.live(&faults, &recorder, &progress);
    let simulated_ms = u64::try_from(world.sim.elapsed().as_millis())?;
    let World { sim, invariants, sites, mut found, .. } = world;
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
        calls: records.calls.len(),
        answered: records.ended(|end| matches!(end, CallResult::Answered(_))),
        unknown: records.calls.iter().filter(|it| it.end == CallResult::Unknown && it.ask.mutates()).count(),
        leader_changes: invariants.iter().map(|watch| watch.terms().saturating_sub(1)).sum(),
        snapshots: sites.iter().flatten().map(installed).sum(),
        simulated_ms,
        trace: trace(&records),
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

/// A digest of all calls, in order.
fn trace(records: &Records) -> String {
    let mut trace = Xxh3::new();
    for call in &records.calls {
        // The history file uses the same encoding.
        trace.update(&serde_json::to_vec(&Line::Call(call.clone())).unwrap_or_default());
    }
    format!("{:016x}", trace.digest())
}

fn region_names(theme: Theme) -> Vec<String> {
    REGIONS[..theme.regions()].iter().map(ToString::to_string).collect()
}

/// One step of the simulation.
fn tick(theme: Theme) -> Duration {
    if theme == Theme::Brief { Duration::from_millis(1) } else { COARSE_TICK }
}

fn start_load(gateway: &str, theme: Theme, recorder: Arc<Recorder>, seed: u64, shape: Shape) -> Load {
    let gateway = gateway.to_owned();
    let connect = move |tenant: String, region: String| {
        let gateway = gateway.clone();
        async move { operator::client_as(&format!("insecure:{tenant}"), &gateway, &region.parse()?) }.boxed()
    };
    Load::start(Box::new(connect), region_names(theme), recorder, seed, shape)
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

impl Progress {
    fn report(&self, found: impl IntoIterator<Item = (Rule, String)>) {
        self.found.lock().extend(found.into_iter().map(|(rule, text)| Violation::of_region(rule, 0, text)));
    }

    /// Checks the region's service once all lasting faults have begun, and then lets them end.
    async fn check_service(&self, tenant: &Client, operator: &Client) {
        until(|| self.damage.get().is_some()).await;
        if let Some(damage) = self.damage.get() {
            let stop = |nodes: &[u64]| self.to_stop.lock().extend(nodes);
            self.report(service::check(tenant, operator, damage, stop).await);
        }
        self.is_checked.store(true, Ordering::Relaxed);
    }
}

impl World<'_> {
    /// Creates the machines, with random latency and snapshot settings.
    fn build(mut rng: SmallRng, seed: u64) -> Result<Self> {
        let (theme, nodes) = (Theme::of(seed), Theme::nodes(seed));
        let latency = Duration::from_millis(rng.random_range(1..12));
        let raft = if Variant::of(seed) == Some(Variant::FullLog) {
            full_log::settings()
        } else {
            let (snapshot_every, keep_logs) = (rng.random_range(20..300), rng.random_range(0..60));
            Raft { snapshot_every, keep_logs, ..Raft::default() }
        };
        let sim = turmoil::Builder::new()
            .rng_seed(rng.random())
            .tick_duration(tick(theme))
            .min_message_latency(Duration::ZERO)
            .max_message_latency(latency)
            .simulation_duration(Duration::from_secs(3_600))
            // Large, because traffic queues up while a machine is down.
            .tcp_capacity(65_536)
            .enable_random_order()
            .build();

        let mut sites = Vec::new();
        for (region, name) in REGIONS.iter().enumerate().take(theme.regions()) {
            let mut machines = Vec::new();
            for number in 0..nodes + SPARES {
                let (group, own) = (u8::try_from(region + 1)?, u8::try_from(number + 1)?);
                let (id, state) = if number < nodes { (own.into(), State::Down) } else { (0, State::Spare) };
                let machine = Machine {
                    region: name.parse()?,
                    address: Ipv4Addr::new(127, 0, group, own),
                    clock: region * (nodes + SPARES) + number,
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
            round_trips: BTreeMap::new(),
            seeds: Arc::default(),
            orders: Arc::default(),
            found: Vec::new(),
            restarts: Vec::new(),
        };
        for region in 0..theme.regions() {
            (0..nodes).for_each(|at| world.start(region, at));
        }
        let seeds = Arc::clone(&world.seeds);
        let gateway = move || hosts::gateway(hosts::gateway_config(GATEWAY, seeds.lock().clone()));
        world.sim.host(machine(GATEWAY), gateway);
        world.restart_gateway();
        Ok(world)
    }

    /// Adds the host that forms the regions and runs the load, the operator and the checks of
    /// [`service`].
    fn add_clients(&mut self, plan: &Plan, recorder: Arc<Recorder>, progress: Arc<Progress>) {
        let (seed, time, theme) = (plan.seed, plan.time, self.theme);
        let pause = Duration::from_millis(self.rng.random_range(20..120));
        // The other worlds last longer, so they have less load.
        let shape = match theme {
            Theme::Brief => Shape { tenants: 1, clients: 3, pause },
            Theme::Restored => Shape { tenants: 1, clients: 2, pause: pause * 4 },
            Theme::Lasting => Shape { tenants: 1, clients: 2, pause: pause * 16 },
        };
        let orders = Arc::clone(&self.orders);
        let first: Vec<Vec<Machine>> = self
            .sites
            .iter()
            .map(|sites| sites.iter().take(self.nodes).map(|site| site.machine.clone()).collect())
            .collect();

        self.sim.client(machine(CLIENTS), async move {
            for nodes in &first {
                let first = operator::client(&nodes[0].client_address(), &nodes[0].region)?;
                operator::bootstrap(&first, nodes).await;
            }
            let (gateway, region) = (hosts::gateway_address(GATEWAY), &first[0][0].region);
            let tenant = operator::client_as(&format!("insecure:{}", service::TENANT), &gateway, region)?;
            if theme != Theme::Brief {
                service::prepare(&tenant).await?;
            }
            progress.is_ready.store(true, Ordering::Relaxed);
            tokio::spawn(Arc::clone(&orders).work(gateway.clone()));
            // A restore happens after this step, and the load must see only the new group.
            tokio::time::sleep(2 * tick(theme)).await;

            let load = start_load(&gateway, theme, recorder, seed, shape);
            let is_healed = || progress.is_healed.load(Ordering::Relaxed);
            match theme {
                Theme::Brief => {
                    if let Ok(Err(error)) =
                        tokio::time::timeout(time, cancel::run(&first.concat(), pause * 4)).await
                    {
                        return Err(error.into());
                    }
                }
                Theme::Restored => until(is_healed).await,
                Theme::Lasting => progress.check_service(&tenant, &operator::client(&gateway, region)?).await,
            }
            let stuck = load.stop().await;
            progress.report(stuck.iter().map(|why| (Rule::NotServing, format!("{why:#}"))));
            until(|| is_healed() && orders.is_idle()).await;
            Ok(())
        });
    }

    /// Ends and begins the faults that are due. `ready` is the time when the regions were formed.
    fn inject(&mut self, schedule: &mut Schedule, ready: Duration, recorder: &Recorder, progress: &Progress) {
        let now = self.sim.elapsed();
        let is_checked = progress.is_checked.load(Ordering::Relaxed);
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);

        for fault in schedule.present.extract_if(.., |fault| is_checked || ready + fault.to <= now) {
            self.end(fault);
            recorder.fault(FaultLine {
                fault: fault.what.name().to_owned(),
                what: format!("{}: {:?}", REGIONS[fault.region], fault.what),
                from_us: micros(ready + fault.from),
                to_us: micros(now),
            });
        }
        while let Some(fault) = schedule.waiting.pop_front_if(|fault| ready + fault.from <= now) {
            if self.begin(fault) {
                tracing::info!(region = REGIONS[fault.region], what = ?fault.what, "a fault begins");
                schedule.present.push(fault);
            }
        }

        for id in progress.to_stop.lock().drain(..) {
            let position = self.members(0).iter().position(|at| self.sites[0][*at].machine.id() == id);
            let what = FaultKind::Kill(Pick::Member(position.unwrap_or_default()));
            let fault = Fault { from: now - ready, to: now + PATIENCE, region: 0, what };
            self.begin(fault);
            schedule.present.push(fault);
        }

        if schedule.waiting.is_empty() {
            if self.theme == Theme::Lasting {
                progress.damage.get_or_init(|| self.damage(0));
            }
            // The checks of a world without faults also take their time.
            let is_checking = self.theme == Theme::Lasting && !is_checked;
            progress.is_healed.store(schedule.present.is_empty() && !is_checking, Ordering::Relaxed);
        }
    }

    /// Steps the simulation until the replicas converge, an invariant fails or time runs out.
    fn live(&mut self, faults: &[Fault], recorder: &Recorder, progress: &Progress) {
        let mut schedule = Schedule { waiting: faults.iter().copied().collect(), present: Vec::new() };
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
                self.inject(&mut schedule, *ready.get_or_insert(now), recorder, progress);
            }
            if !progress.is_healed.load(Ordering::Relaxed) {
                healed_at = now;
            }
            self.supervise(now);
            if now >= verified_at + POLL_TICKS * tick(self.theme) {
                verified_at = now;
                if !self.verify() {
                    return;
                }
            }
            let patience = if clients_done { CONVERGED_WITHIN } else { PATIENCE };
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
                for (region, invariants) in self.invariants.iter().enumerate().filter(|_| clients_done) {
                    self.found.extend(
                        invariants.unaudited().map(|it| Violation::of_region(Rule::Unaudited, region, it)),
                    );
                    self.found.extend(
                        self.long_log(region).map(|it| Violation::of_region(Rule::LongLog, region, it)),
                    );
                }
                let what = if clients_done { "the nodes are not the same" } else { "clients are not served" };
                let text = format!("{what}, {patience:?} after the last fault: {}", self.describe());
                self.found.push(Violation::of_region(Rule::NotServing, 0, text));
                return;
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

    fn start(&mut self, region: usize, at: usize) {
        let site = &mut self.sites[region][at];
        if site.state != State::Down {
            return;
        }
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

    /// Restarts the gateway with the current members as seeds.
    fn restart_gateway(&mut self) {
        let seeds_of = |(region, sites): (usize, &Vec<Site>)| {
            let seeds = self.members(region).into_iter().map(|at| sites[at].machine.client_address());
            (sites[0].machine.region.clone(), seeds.collect())
        };
        *self.seeds.lock() = self.sites.iter().enumerate().map(seeds_of).collect();
        self.sim.bounce(machine(GATEWAY));
    }

    /// Restarts exited nodes, cuts power after trapped votes, and retires replaced machines.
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
        for (name, id) in self.orders.replaced() {
            let Some(region) = REGIONS.iter().position(|region| *region == name.as_str()) else { continue };
            let Some(at) = self.sites[region].iter().position(|site| site.machine.id() == id) else {
                continue;
            };
            self.stop(region, at, true);
            self.sites[region][at].state = State::Gone;
        }
    }

    fn nodes(&self, region: usize) -> Vec<Node> {
        let running = |at: &usize| {
            let machine = &self.sites[region][*at].machine;
            Some(Node { id: machine.id(), live: machine.disk.live()?, vote: machine.disk.vote() })
        };
        self.members(region).iter().filter_map(running).collect()
    }

    /// Checks every region's invariants. Returns false after a violation.
    fn verify(&mut self) -> bool {
        for region in 0..self.sites.len() {
            let nodes = self.nodes(region);
            let disks: Vec<_> = self.sites[region]
                .iter()
                .map(|site| (site.machine.id(), Arc::clone(&site.machine.disk)))
                .collect();
            if let Err((rule, text)) = self.invariants[region].verify(&nodes, &disks) {
                self.found.push(Violation::of_region(rule, region, text));
                return false;
            }
        }
        true
    }

    /// Describes a node of the region whose log is too long. It uses the first machine's settings,
    /// because all machines of a world have the same.
    fn long_log(&self, region: usize) -> Option<String> {
        long_log(&self.nodes(region), &self.sites[region][0].machine.raft)
    }

    /// Whether all replicas have converged, all changes are audited and all logs are purged. Only
    /// then does it run the expensive full state check.
    fn converged(&self) -> Result<bool, Violation> {
        let broken = |region| {
            move |error: anyhow::Error| Violation::of_region(Rule::State, region, format!("{error:#}"))
        };
        for region in 0..self.sites.len() {
            let nodes = self.nodes(region);
            let all = nodes.len() == self.members(region).len();
            let is_audited = self.invariants[region].unaudited().is_none();
            let is_purged = self.long_log(region).is_none();
            if !all || !is_audited || !is_purged || !converged(&nodes).map_err(broken(region))? {
                return Ok(false);
            }
        }
        for region in 0..self.sites.len() {
            self.check(region).map_err(broken(region))?;
        }
        Ok(true)
    }

    fn check(&self, region: usize) -> Result<()> {
        let nodes = self.nodes(region);
        check_states(&nodes)?;
        let state = nodes.first().context("a region has nodes")?.live.reader();
        let name = &self.sites[region][0].machine.region;
        sealed::check(&*state, &*hosts::kms(), &hosts::CLUSTER.parse()?, name)
    }

    /// Each node's vote and log position, for failure messages.
    fn describe(&self) -> String {
        let mut text = Vec::new();
        for (region, name) in region_names(self.theme).iter().enumerate() {
            for node in self.nodes(region) {
                let (vote, bounds) = (node.live.read_vote(), node.live.log_bounds());
                let applied = node.live.applied().ok().and_then(|(applied, _)| applied);
                text.push(format!(
                    "{name}/{}: vote {:?}, log {:?}, applied {:?}",
                    node.id,
                    vote.ok().flatten().map(|vote| vote.to_string()),
                    bounds.ok().map(|bounds| bounds.last.map(|last| last.index)),
                    applied.map(|applied| applied.index)
                ));
            }
        }
        if !self.orders.is_idle() {
            text.push(format!("an operator is at work; last error: {}", self.orders.last_error.lock()));
        }
        text.join("; ")
    }
}
