//! One simulation run on a single thread: two regions of three nodes, a gateway, and clients.
//!
//! The run injects the seed's faults under load. After the last fault, the clients must finish and
//! the replicas must converge.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use futures::FutureExt as _;
use parking_lot::Mutex;
use pi_chaos::check::{Rule, Violation, check};
use pi_chaos::history::{CallResult, Fault as FaultLine, Line};
use pi_chaos::load::{Load, Shape};
use pi_chaos::record::{Recorder, Records};
use pi_chaos::report::write_evidence;
use pi_raft::StoreId;
use pi_raft::store::Store as _;
use pi_region::config::Raft;
use pi_types::RegionName;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};
use turmoil::Sim;
use xxhash_rust::xxh3::Xxh3;

use crate::disk::{Disk, End, Trap};
use crate::faults::{self, Fault, FaultKind};
use crate::hosts::{self, Machine};
use crate::invariants::{Invariants, Node, check_states, converged, sealed};
use crate::network::{Simulated, machine};
use crate::operator::{self, Operator, Order};
use crate::seeded;

const REGIONS: [&str; 2] = ["us-central1", "eu-west1"];
/// Nodes per region, and spare machines for replacements.
const NODES: usize = 3;
const SPARES: usize = 2;
const GATEWAY: Ipv4Addr = Ipv4Addr::new(127, 0, 9, 1);
const CLIENTS: Ipv4Addr = Ipv4Addr::new(127, 0, 8, 1);
/// Interval between invariant checks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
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
    /// How long faults are injected, in simulated time.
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
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Runs,
    Down,
    /// Replaced by another machine.
    Gone,
}

struct World<'s> {
    sim: Sim<'s>,
    rng: SmallRng,
    sites: Vec<Vec<Site>>,
    invariants: Vec<Invariants>,
    latency: Duration,
    orders: Arc<Operator>,
    found: Vec<Violation>,
    /// Pending restarts: time, region and machine.
    restarts: Vec<(Duration, usize, usize)>,
}

/// The clients' status, shared with the main loop.
struct ClientStatus {
    /// Whether the regions are formed.
    ready: AtomicBool,
    /// Errors of clients that could not finish.
    stuck: Mutex<Vec<String>>,
}

/// Executes `plan`. Call it once per process, because time and randomness are global.
///
/// # Errors
/// The run could not start, so there is no verdict.
pub fn run(plan: &Plan) -> Result<Summary> {
    seeded::begin(plan.seed);
    pi_net::socket::simulate(Box::new(Simulated));
    let keys = own_directory()?;
    hosts::make_keys(keys.path())?;
    let mut rng = SmallRng::seed_from_u64(plan.seed);
    let mut faults = faults::draw(&mut rng, REGIONS.len(), plan.time);
    faults.truncate(plan.faults_max);

    let regions: Vec<String> = REGIONS.iter().map(ToString::to_string).collect();
    let history = match &plan.out {
        Some(dir) => {
            std::fs::create_dir_all(dir)?;
            dir.join("history.jsonl")
        }
        None => PathBuf::from("/dev/null"),
    };
    let recorder = Arc::new(Recorder::begin(&history, plan.seed, &regions)?);
    let status = Arc::new(ClientStatus { ready: AtomicBool::new(false), stuck: Mutex::default() });
    let mut world = World::build(rng)?;
    world.add_clients(plan, Arc::clone(&recorder), Arc::clone(&status))?;
    world.live(&faults, &recorder, &status);
    let simulated_ms = u64::try_from(world.sim.elapsed().as_millis())?;
    let World { sim, invariants, sites, mut found, .. } = world;
    // This also drops the clients' references to the recorder.
    drop(sim);
    found.extend(status.stuck.lock().drain(..).map(|why| Violation::of_region(Rule::NotServing, 0, why)));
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
    let name = format!("pi-sim-{}", std::process::id());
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

impl World<'_> {
    /// Creates the machines, with random latency and snapshot settings.
    fn build(mut rng: SmallRng) -> Result<Self> {
        let latency = Duration::from_millis(rng.random_range(1..12));
        let raft = Raft {
            snapshot_every: rng.random_range(20..300),
            keep_logs: rng.random_range(0..60),
            ..Raft::default()
        };
        let mut sim = turmoil::Builder::new()
            .rng_seed(rng.random())
            .min_message_latency(Duration::ZERO)
            .max_message_latency(latency)
            .simulation_duration(Duration::from_secs(3_600))
            // Large, because traffic queues up while a machine is down.
            .tcp_capacity(65_536)
            .enable_random_order()
            .build();
        let mut sites = Vec::new();
        let mut gateways = Vec::new();
        for (region, name) in REGIONS.iter().enumerate() {
            let name: RegionName = name.parse()?;
            let mut machines = Vec::new();
            for number in 0..NODES + SPARES {
                let (group, own) = (u8::try_from(region + 1)?, u8::try_from(number + 1)?);
                let id = if number < NODES { u64::from(own) } else { 0 };
                let machine = Machine {
                    region: name.clone(),
                    address: Ipv4Addr::new(127, 0, group, own),
                    clock: region * (NODES + SPARES) + number,
                    id: Arc::new(AtomicU64::new(id)),
                    disk: Arc::new(Disk::new(StoreId::from_bytes(rng.random()))),
                    raft: raft.clone(),
                    tls: None,
                    ended: Arc::default(),
                };
                let program = machine.clone();
                sim.host(crate::network::machine(machine.address), move || program.clone().run());
                machines.push(Site { machine, state: State::Runs });
            }
            gateways
                .push((name, machines.iter().take(NODES).map(|it| it.machine.client_address()).collect()));
            sites.push(machines);
        }
        let gateway = hosts::gateway_config(GATEWAY, gateways);
        sim.host(machine(GATEWAY), move || hosts::gateway(gateway.clone()));
        let invariants = REGIONS.iter().map(|_| Invariants::default()).collect();
        let (orders, found, restarts) = (Arc::default(), Vec::new(), Vec::new());
        Ok(Self { sim, rng, sites, invariants, latency, orders, found, restarts })
    }

    /// Adds the host that forms the regions and runs the load and the operator.
    fn add_clients(&mut self, plan: &Plan, recorder: Arc<Recorder>, status: Arc<ClientStatus>) -> Result<()> {
        let shape =
            Shape { tenants: 1, clients: 3, pause: Duration::from_millis(self.rng.random_range(20..120)) };
        let (seed, time, orders) = (plan.seed, plan.time, Arc::clone(&self.orders));
        let first: Vec<Vec<Machine>> = self
            .sites
            .iter()
            .map(|sites| sites.iter().take(NODES).map(|site| site.machine.clone()).collect())
            .collect();
        self.sim.client(machine(CLIENTS), async move {
            for nodes in &first {
                let first = operator::client(&nodes[0].client_address(), &nodes[0].region)?;
                operator::bootstrap(&first, nodes).await;
            }
            status.ready.store(true, Ordering::Relaxed);
            let gateway = hosts::gateway_address(GATEWAY);
            tokio::spawn(Arc::clone(&orders).work(gateway.clone()));
            let connect = move |tenant: String, region: String| {
                let gateway = gateway.clone();
                async move { operator::client_as(&format!("insecure:{tenant}"), &gateway, &region.parse()?) }
                    .boxed()
            };
            let regions = REGIONS.iter().map(ToString::to_string).collect();
            let load = Load::start(Box::new(connect), regions, recorder, seed, shape);
            tokio::time::sleep(time).await;
            let stuck = load.stop().await;
            status.stuck.lock().extend(stuck.iter().map(|why| format!("{why:#}")));
            while !orders.is_idle() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Ok(())
        });
        Ok(())
    }

    /// Steps the simulation until the replicas converge, an invariant fails or time runs out.
    fn live(&mut self, faults: &[Fault], recorder: &Recorder, status: &ClientStatus) {
        let mut waiting = faults.iter().copied().peekable();
        // The active faults, each with whether it could be injected.
        let mut present: Vec<(Fault, bool)> = Vec::new();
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
            if ready.is_none() && status.ready.load(Ordering::Relaxed) {
                ready = Some(now);
            }
            if let Some(ready) = ready {
                for at in (0..present.len()).rev() {
                    if ready + present[at].0.to <= now {
                        let (fault, acted) = present.remove(at);
                        self.end(fault);
                        if !acted {
                            continue;
                        }
                        let micros =
                            |time: Duration| u64::try_from((ready + time).as_micros()).unwrap_or(u64::MAX);
                        recorder.fault(FaultLine {
                            fault: fault.what.name().to_owned(),
                            what: format!("{}: {:?}", REGIONS[fault.region], fault.what),
                            from_us: micros(fault.from),
                            to_us: micros(fault.to),
                        });
                    }
                }
                while let Some(fault) = waiting.next_if(|fault| ready + fault.from <= now) {
                    let acted = self.begin(fault);
                    present.push((fault, acted));
                }
            }
            if waiting.peek().is_some() || !present.is_empty() || ready.is_none() {
                healed_at = now;
            }
            self.supervise(now);
            if now >= verified_at + POLL_INTERVAL {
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

    /// Starts a fault. Returns false if it does not apply in the current state.
    fn begin(&mut self, fault: Fault) -> bool {
        let region = fault.region;
        let members = self.members(region);
        let which = |node: usize| members[node % members.len()];
        let name = self.sites[region][0].machine.region.clone();
        match fault.what {
            FaultKind::Kill(node) => self.stop(region, which(node), false),
            FaultKind::KillAll => members.iter().for_each(|at| self.stop(region, *at, false)),
            FaultKind::CutPower(node) => self.stop(region, which(node), true),
            FaultKind::CutAllPower => members.iter().for_each(|at| self.stop(region, *at, true)),
            FaultKind::CutVoter(node) => {
                let (voter, leader) = (which(node), self.leader(region));
                self.sites[region][voter].machine.disk.set_trap(Trap::Set);
                // Force an election. If the voter is the leader, it is simply killed.
                leader.into_iter().for_each(|leader| self.stop(region, leader, false));
            }
            FaultKind::CutOff(node) => self.each_link(region, which(node), |sim, a, b| sim.partition(a, b)),
            FaultKind::Depose => {
                let Some(leader) = self.leader(region) else { return false };
                self.each_link(region, leader, |sim, a, b| sim.partition(a, b));
                for other in members.into_iter().filter(|at| *at != leader) {
                    self.stop(region, other, false);
                    self.start(region, other);
                }
            }
            FaultKind::Mute(node) => {
                self.each_link(region, which(node), |sim, a, b| sim.partition_oneway(a, b))
            }
            FaultKind::Deafen(node) => {
                self.each_link(region, which(node), |sim, a, b| sim.partition_oneway(b, a))
            }
            FaultKind::Hold(node) => self.each_link(region, which(node), |sim, a, b| sim.hold(a, b)),
            FaultKind::Slow(ms) => self.set_latency(region, Duration::from_millis(ms)),
            FaultKind::FailDisk(node) => self.sites[region][which(node)].machine.disk.fail(),
            FaultKind::FillDisks => {
                members.iter().for_each(|at| self.sites[region][*at].machine.disk.set_free(1024 * 1024));
            }
            FaultKind::SetClock(node, ms) => {
                seeded::set_clock(self.sites[region][which(node)].machine.clock, ms)
            }
            FaultKind::SetClocks(right, ms) => {
                let right = which(right);
                let wrong = members.iter().filter(|at| **at != right);
                wrong.for_each(|at| seeded::set_clock(self.sites[region][*at].machine.clock, ms));
            }
            FaultKind::SetAllClocks(ms) => seeded::set_all_clocks(ms),
            FaultKind::LoseKms(node) => {
                let at = which(node);
                hosts::set_kms(self.sites[region][at].machine.clock, false);
                self.stop(region, at, false);
                self.start(region, at);
            }
            FaultKind::Hide(node) => {
                self.sim
                    .partition(machine(GATEWAY), machine(self.sites[region][which(node)].machine.address));
            }
            FaultKind::KillGateway => self.sim.crash(machine(GATEWAY)),
            FaultKind::Transfer => self.orders.submit(Order::Transfer(name)),
            FaultKind::RotateKey => self.orders.submit(Order::RotateKey(name)),
            FaultKind::Replace(node) => {
                let spare = self.sites[region].iter().find(|site| site.machine.id() == 0);
                // One replacement at a time, while spare machines last.
                let (Some(spare), true) = (spare, self.orders.is_idle()) else { return false };
                let old = self.sites[region][which(node)].machine.id();
                self.orders.submit(Order::Replace { old, new: spare.machine.clone() });
            }
        }
        true
    }

    fn end(&mut self, fault: Fault) {
        let region = fault.region;
        match fault.what {
            FaultKind::Kill(_)
            | FaultKind::KillAll
            | FaultKind::CutPower(_)
            | FaultKind::CutAllPower
            | FaultKind::CutVoter(_) => {
                self.sites[region].iter().for_each(|site| site.machine.disk.set_trap(Trap::None));
                (0..self.sites[region].len()).for_each(|at| self.start(region, at));
            }
            FaultKind::CutOff(_) | FaultKind::Depose | FaultKind::Mute(_) | FaultKind::Deafen(_) => {
                (0..self.sites[region].len())
                    .for_each(|at| self.each_link(region, at, |sim, a, b| sim.repair(a, b)));
            }
            FaultKind::Hold(_) => {
                (0..self.sites[region].len())
                    .for_each(|at| self.each_link(region, at, |sim, a, b| sim.release(a, b)));
            }
            FaultKind::Slow(_) => self.set_latency(region, self.latency),
            FaultKind::FillDisks => {
                self.sites[region].iter().for_each(|site| site.machine.disk.set_free(u64::MAX));
            }
            FaultKind::SetAllClocks(_) => seeded::set_all_clocks(0),
            FaultKind::SetClock(..) | FaultKind::SetClocks(..) => {
                self.sites[region].iter().for_each(|site| seeded::set_clock(site.machine.clock, 0));
            }
            FaultKind::LoseKms(_) => {
                self.sites[region].iter().for_each(|site| hosts::set_kms(site.machine.clock, true));
            }
            FaultKind::Hide(_) => {
                for site in &self.sites[region] {
                    self.sim.repair(machine(GATEWAY), machine(site.machine.address));
                }
            }
            FaultKind::KillGateway => self.sim.bounce(machine(GATEWAY)),
            FaultKind::FailDisk(_) | FaultKind::Transfer | FaultKind::RotateKey | FaultKind::Replace(_) => {}
        }
    }

    /// Applies `act` to each link between a machine and the others of its region.
    fn each_link(
        &mut self,
        region: usize,
        at: usize,
        act: impl Fn(&mut Sim<'_>, std::net::IpAddr, std::net::IpAddr),
    ) {
        let address = |at: usize| machine(self.sites[region][at].machine.address);
        let own = address(at);
        let others: Vec<_> =
            (0..self.sites[region].len()).filter(|other| *other != at).map(address).collect();
        others.into_iter().for_each(|other| act(&mut self.sim, own, other));
    }

    fn set_latency(&mut self, region: usize, latency: Duration) {
        for at in 0..self.sites[region].len() {
            self.each_link(region, at, |sim, a, b| sim.set_link_max_message_latency(a, b, latency));
        }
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
        if site.state == State::Down {
            site.state = State::Runs;
            self.sim.bounce(machine(site.machine.address));
        }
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

    /// Whether all replicas have converged. Only then does it run the expensive full state check.
    fn converged(&self) -> Result<bool, Violation> {
        let broken = |region| {
            move |error: anyhow::Error| Violation::of_region(Rule::State, region, format!("{error:#}"))
        };
        for region in 0..self.sites.len() {
            let nodes = self.nodes(region);
            let all = nodes.len() == self.members(region).len();
            if !all || !converged(&nodes).map_err(broken(region))? {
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
        for (region, name) in REGIONS.iter().enumerate() {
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
        format!("{}; operators {}", text.join("; "), if self.orders.is_idle() { "done" } else { "at work" })
    }
}
