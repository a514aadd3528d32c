//! The simulated cluster of a scenario, and what its script can do to it.
//!
//! All timers have their default settings. Unless the script slows them down, a message takes one
//! step of 1 or 4 ms, and computing and disk writes take no time.

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use pi_auth::{Grant, Token};
use pi_client::admin::create_credential_request::Grant as WireGrant;
use pi_client::{Builder, CallOptions, Client, KeyFile, admin, secrets};
use pi_raft::StoreId;
use pi_raft::store::Store as _;
use pi_runtime::shutdown::Shutdown;
use pi_types::RegionName;
use rand::rngs::SmallRng;
use tokio::time::sleep;
use turmoil::Sim;

use super::{Scenario, Times, certificates, deadline, payload};
use crate::disk::{Disk, End};
use crate::hosts::{self, Machine};
use crate::network::{self, COARSE_TICK, machine};
use crate::{operator, seeded, world};

pub const REGION: &str = "us-central1";
/// The second region of [`Scenario::ReturnedRegion`]. Its only node is the last host.
const OTHER_REGION: &str = "eu-west1";
pub const TENANT: &str = "acme";
pub const GATEWAY: Ipv4Addr = Ipv4Addr::new(127, 0, 9, 1);
/// The further gateways of [`Scenario::BadGateway`] and [`Scenario::DownRegion`].
pub const OTHER_GATEWAYS: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 9, 2), Ipv4Addr::new(127, 0, 9, 3)];
/// The machine of the script and its clients.
pub const SCRIPT: Ipv4Addr = Ipv4Addr::new(127, 0, 8, 1);
/// The number of initial nodes. Further machines are spares.
const NODES: u8 = 3;
/// A script that takes longer than this is stuck.
const DURATION_MAX: Duration = Duration::from_secs(180);
/// Interval at which a script polls the region's status.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// One step of the simulation.
const TICK: Duration = Duration::from_millis(1);

/// Changes that a script has asked for, which the simulation makes before its next step.
type Changes = Rc<RefCell<Vec<Box<dyn FnOnce(&mut Sim<'static>)>>>>;

/// A machine, and the state of its node's process.
pub struct Host {
    pub machine: Machine,
    /// Stops the process. `None` while the process is down, so that its ports refuse connections.
    process: RefCell<Option<Shutdown>>,
    /// Makes the simulation drop the machine's tasks and sockets before its next step.
    must_reset: Cell<bool>,
}

/// The cluster, as a script sees it.
pub struct Stage {
    pub hosts: Vec<Rc<Host>>,
    /// A directory for the files of this run.
    pub dir: PathBuf,
    pub operator: Client,
    /// A client of [`TENANT`].
    pub tenant: Client,
    /// The file of trusted CAs. `None` means plaintext.
    ca: Option<PathBuf>,
    changes: Changes,
}

/// Starts a cluster, and steps the simulation until the scenario's script ends.
pub fn run(scenario: Scenario, seed: u64) -> Result<Times> {
    hosts::simulate(seed);
    let dir = world::own_directory()?;
    hosts::make_keys(dir.path())?;

    let mut machines = machines(scenario)?;
    let contacts = machines.iter().take(NODES.into()).map(Machine::client_address).collect();
    let mut regions = vec![(REGION.parse()?, contacts)];
    let others = machines.iter().filter(|it| it.region.as_str() != REGION);
    regions.extend(others.map(|it| (it.region.clone(), vec![it.client_address()])));
    let mut gateway = hosts::gateway_config(GATEWAY, regions);
    let mut ca = None;
    match scenario {
        Scenario::ReplacedCertificates | Scenario::FarGateway => {
            ca = Some(certificates::configure(dir.path(), &mut machines, &mut gateway)?);
        }
        Scenario::UnansweredWatch => gateway.limits.deadline_max_ms = deadline::DEADLINE_MAX_MS,
        _ => {}
    }

    let mut sim = simulation(scenario, seed);
    let hosts: Vec<_> = machines.into_iter().map(|machine| Host::add(&mut sim, machine)).collect();
    if matches!(scenario, Scenario::BadGateway | Scenario::DownRegion) {
        for address in OTHER_GATEWAYS {
            let mut other = gateway.clone();
            other.listen.set_ip(address.into());
            sim.host(machine(address), move || hosts::gateway(other.clone()));
        }
    }
    sim.host(machine(GATEWAY), move || hosts::gateway(gateway.clone()));

    let outcome = Rc::new(RefCell::new(None));
    let changes = Changes::default();
    let stage = Stage::form(hosts.clone(), dir.path().to_owned(), ca, Rc::clone(&changes));
    let result = Rc::clone(&outcome);
    sim.client(machine(SCRIPT), async move {
        let times = async { scenario.script(&stage.await?).await }.await;
        result.replace(Some(times));
        Ok(())
    });

    loop {
        seeded::set_elapsed(sim.elapsed());
        sim.step().map_err(|error| anyhow!("{error}"))?;
        if let Some(times) = outcome.take() {
            return times;
        }
        changes.take().into_iter().for_each(|change| change(&mut sim));
        for host in hosts.iter().filter(|host| host.must_reset.take()) {
            sim.bounce(host.ip());
            host.machine.disk.unmount(End::<SmallRng>::Process)?;
        }
    }
}

/// The initial nodes, and the further machines that the scenario needs.
fn machines(scenario: Scenario) -> Result<Vec<Machine>> {
    let region: RegionName = REGION.parse()?;
    let spares = if matches!(scenario, Scenario::ChangedMembers | Scenario::LostJoin) { 2 } else { 0 };
    let machine = |number: u8| Machine {
        region: region.clone(),
        address: Ipv4Addr::new(127, 0, 1, number),
        index: number.into(),
        id: Arc::new(AtomicU64::new(if number <= NODES { number.into() } else { 0 })),
        disk: Arc::new(Disk::new(StoreId::from_bytes(rand::random()))),
        raft: if scenario == Scenario::FullLog { crate::full_log::settings() } else { Default::default() },
        tls: None,
        ended: Arc::default(),
    };

    let mut all = Vec::from_iter((1..=NODES + spares).map(&machine));
    if scenario == Scenario::ReturnedRegion {
        let (region, id) = (OTHER_REGION.parse()?, Arc::new(AtomicU64::new(1)));
        all.push(Machine { region, id, ..machine(NODES + 1) });
    }
    Ok(all)
}

fn simulation(scenario: Scenario, seed: u64) -> Sim<'static> {
    let mut builder = turmoil::Builder::new();
    builder
        .rng_seed(seed)
        .tick_duration(if scenario.is_coarse() { COARSE_TICK } else { TICK })
        .min_message_latency(TICK)
        .max_message_latency(TICK)
        .simulation_duration(DURATION_MAX)
        // Large, because traffic queues up while a machine is frozen.
        .tcp_capacity(65_536)
        .enable_random_order();
    if scenario == Scenario::WaitingPod {
        builder.enable_tokio_io();
    }
    builder.build()
}

impl Host {
    fn add(sim: &mut Sim<'_>, machine: Machine) -> Rc<Self> {
        let process = RefCell::new(Some(Shutdown::new()));
        let host = Rc::new(Self { machine, process, must_reset: Cell::new(false) });
        let program = Rc::clone(&host);
        sim.host(host.ip(), move || Rc::clone(&program).run());
        host
    }

    /// Runs the node unless it is down. A node that fails ends the simulation.
    async fn run(self: Rc<Self>) -> turmoil::Result {
        let process = self.process.borrow().clone();
        if let Some(shutdown) = process {
            self.machine.serve(shutdown).await?;
            self.kill();
        }
        std::future::pending().await
    }

    pub fn ip(&self) -> IpAddr {
        machine(self.machine.address)
    }

    pub fn id(&self) -> u64 {
        self.machine.id()
    }

    /// The index of the last log entry that the running node has applied.
    fn applied(&self) -> Result<Option<u64>> {
        let store = self.machine.disk.live().with_context(|| format!("node {} is down", self.id()))?;
        Ok(store.applied()?.0.map(|entry| entry.index))
    }

    /// Ends the process as SIGKILL does.
    pub fn kill(&self) {
        self.process.take();
        self.must_reset.set(true);
    }

    /// Ends the process as SIGTERM does, and waits until it has exited.
    pub async fn stop(&self) {
        self.process.borrow().iter().for_each(Shutdown::trigger);
        while self.process.borrow().is_some() {
            sleep(TICK).await;
        }
    }

    /// Starts the process of a node that is down.
    pub fn start(&self) {
        self.process.replace(Some(Shutdown::new()));
        self.must_reset.set(true);
    }
}

impl Stage {
    /// Bootstraps the region and waits until it is healthy.
    async fn form(hosts: Vec<Rc<Host>>, dir: PathBuf, ca: Option<PathBuf>, changes: Changes) -> Result<Self> {
        let gateway = hosts::gateway_address(GATEWAY);
        let operator = builder(&gateway, operator::TOKEN, ca.clone())?.connect_lazy()?;
        let tenant = builder(&gateway, &format!("insecure:{TENANT}"), ca.clone())?.connect_lazy()?;
        let stage = Self { hosts, dir, operator, tenant, ca, changes };

        let nodes: Vec<_> = stage.hosts.iter().take(NODES.into()).map(|host| host.machine.clone()).collect();
        operator::bootstrap(&stage.direct(&nodes[0], stage.ca.clone())?, &nodes).await;
        stage.healthy_leader().await?;
        Ok(stage)
    }

    /// An operator's client that connects to a node without the gateway, and trusts `ca`.
    pub fn direct(&self, node: &Machine, ca: Option<PathBuf>) -> Result<Client> {
        let mut builder = builder(&node.client_address(), operator::TOKEN, ca)?;
        if self.ca.is_some() {
            builder = builder.certificate(certificates::gateway_pair(&self.dir));
        }
        Ok(builder.connect_lazy()?)
    }

    /// Waits until the region tolerates a failure and all members have caught up. Returns the
    /// leader.
    pub async fn healthy_leader(&self) -> Result<&Host> {
        let region = loop {
            let request = admin::InspectRegionRequest::default();
            if let Ok(region) = self.operator.inspect_region(request, CallOptions::default()).await
                && region.leader_id != 0
                && region.failure_tolerance > 0
                && region.nodes.iter().all(|node| node.status.is_some())
            {
                break region;
            }
            sleep(POLL_INTERVAL).await;
        };

        let leader = self.host(region.leader_id)?;
        // Twice, because openraft waits 200 ms before each of its first two requests to a node that
        // was unreachable.
        for _ in 0..2 {
            sleep(POLL_INTERVAL).await;
            let target = leader.applied()?;
            for member in region.nodes.iter().filter_map(|node| node.member.as_ref()) {
                while self.host(member.id)?.applied()? < target {
                    sleep(TICK).await;
                }
            }
        }
        Ok(leader)
    }

    /// The leader according to the latest committed vote on any disk; 0 if there is none.
    pub fn leader_id(&self) -> u64 {
        let votes = self.hosts.iter().filter_map(|host| host.machine.disk.vote());
        let latest = votes.filter(|vote| vote.committed).max_by_key(|vote| vote.leader_id.term);
        latest.map_or(0, |vote| vote.leader_id.voted_for)
    }

    /// The highest term on any disk. Each election raises it.
    pub fn term(&self) -> u64 {
        let votes = self.hosts.iter().filter_map(|host| host.machine.disk.vote());
        votes.map(|vote| vote.leader_id.term).max().unwrap_or_default()
    }

    /// See [`network::set_round_trip`].
    pub fn set_round_trip(&self, a: IpAddr, b: IpAddr, time: Duration) {
        self.changes.borrow_mut().push(Box::new(move |sim| network::set_round_trip(sim, a, b, time)));
    }

    /// Kills the gateway and starts it.
    pub async fn restart_gateway(&self) {
        self.changes.borrow_mut().push(Box::new(|sim| sim.bounce(machine(GATEWAY))));
        sleep(POLL_INTERVAL).await;
    }

    fn host(&self, id: u64) -> Result<&Host> {
        let host = self.hosts.iter().find(|host| host.id() == id);
        Ok(host.with_context(|| format!("no machine runs node {id}"))?)
    }

    /// Holds back all traffic of a machine, as if it were frozen. Its connections stay open.
    pub fn freeze(&self, host: &Host) {
        self.peers_of(host).for_each(|peer| turmoil::hold(host.ip(), peer));
    }

    /// Delivers the traffic that [`Stage::freeze`] held back.
    pub fn resume(&self, host: &Host) {
        self.peers_of(host).for_each(|peer| turmoil::release(host.ip(), peer));
    }

    fn peers_of(&self, host: &Host) -> impl Iterator<Item = IpAddr> {
        let own = host.ip();
        self.hosts.iter().map(|host| host.ip()).filter(move |ip| *ip != own).chain([machine(GATEWAY)])
    }

    /// Creates a secret of [`TENANT`].
    pub async fn create_secret(&self, name: &str, password: &str) -> Result<()> {
        let request = secrets::CreateRequest {
            name: name.to_owned(),
            payload: payload(password),
            ..Default::default()
        };
        self.tenant.create(request, CallOptions::default()).await?;
        Ok(())
    }

    /// Replaces the payload of a secret of [`TENANT`].
    pub async fn update_secret(&self, name: &str, password: &str) -> Result<()> {
        let payload = Some(payload(password));
        let request = secrets::UpdateRequest { name: name.to_owned(), payload, ..Default::default() };
        self.tenant.update(request, CallOptions::default()).await?;
        Ok(())
    }

    /// Creates the credential of an admin of [`TENANT`].
    pub async fn create_admin(&self) -> Result<KeyFile> {
        let grant = Grant::Tenant { tenant: TENANT.parse()?, roles: "admin".parse()? };
        let wire = admin::TenantGrant { tenant: TENANT.to_owned(), roles: vec![admin::Role::Admin.into()] };
        operator::create_credential(&self.operator, grant, WireGrant::Tenant(wire)).await
    }
}

/// The settings of a client with an unsigned token. Without `ca` it uses plaintext.
pub fn builder(address: &str, token: &str, ca: Option<PathBuf>) -> Result<Builder> {
    let builder = Client::builder()
        .endpoints(vec![address.to_owned()])
        .token(Token::new(token.to_owned())?)
        .region(REGION.parse()?);
    Ok(match ca {
        Some(ca) => builder.ca(ca),
        None => builder.insecure_plaintext(),
    })
}
