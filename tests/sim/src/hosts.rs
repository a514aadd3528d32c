//! Runs the real node and gateway code on simulated machines, with simulated disks, clocks and KMS.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use pi_auth::InsecurePolicy;
use pi_gateway::config::Config as GatewayConfig;
use pi_net::config::Files;
use pi_node::config::{Audit, Checked, Config, Limits, Raft};
use pi_node::node;
use pi_raft::Threads;
use pi_runtime::shutdown::Shutdown;
use pi_seal::config::OpenError;
use pi_seal::kms::key_file::{KeyFile, create_key_file};
use pi_seal::kms::{Status, Wrapped};
use pi_seal::{Kms, Seed, WrappedSeed, kms};
use pi_types::RegionName;

use crate::disk::Disk;
use crate::issuer::Issuer;
use crate::network::Simulated;
use crate::{audit, blocking, seeded, streams};

pub const CLUSTER: &str = "sim";
/// All nodes use the same ports, because each machine has its own address.
const CLIENT_PORT: u16 = 7101;
const RAFT_PORT: u16 = 7102;
const GATEWAY_PORT: u16 = 7100;

/// Gives this process simulated time, randomness, sockets and threads. Call it once.
pub fn simulate(seed: u64) {
    seeded::begin(seed);
    pi_net::socket::simulate(Box::new(Simulated));
    Threads::simulate(blocking::execute);
}

static HANDS_OVER: AtomicBool = AtomicBool::new(true);
static HAS_BEGUN_HAND_OVER: AtomicBool = AtomicBool::new(false);

/// Sets whether leaders may hand over to fitter nodes.
pub fn set_hands_over(is_allowed: bool) {
    HANDS_OVER.store(is_allowed, Ordering::Relaxed);
    HAS_BEGUN_HAND_OVER.store(false, Ordering::Relaxed);
}

#[must_use]
pub fn hands_over() -> bool {
    HANDS_OVER.load(Ordering::Relaxed)
}

/// Whether a leader has begun a hand-over since [`set_hands_over`].
#[must_use]
pub fn has_begun_hand_over() -> bool {
    HAS_BEGUN_HAND_OVER.load(Ordering::Relaxed)
}

/// A leader calls this just before a hand-over, and begins it if this returns true.
fn allow_hand_over() -> bool {
    HAS_BEGUN_HAND_OVER.fetch_or(hands_over(), Ordering::Relaxed);
    hands_over()
}

/// The disks of a machine that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskPart {
    Log,
    Audit,
    Both,
}

/// A simulated machine that runs one node.
#[derive(Clone)]
pub struct Machine {
    pub region: RegionName,
    pub address: Ipv4Addr,
    /// The machine's index for [`seeded::clock`], [`set_kms`] and [`audit::trail`].
    pub index: usize,
    /// The node's id; 0 for a spare machine that has none yet.
    pub id: Arc<AtomicU64>,
    pub disk: Arc<Disk>,
    pub raft: Raft,
    /// The node's certificates. `None` means plaintext.
    pub tls: Option<Files>,
    /// Why the node exited, if it did so on its own.
    pub ended: Arc<Mutex<Option<String>>>,
}

impl Machine {
    /// Runs the node once it has an id. Never returns; an exit is recorded in `ended`.
    pub async fn run(self) -> turmoil::Result {
        let why = match self.serve(Shutdown::new()).await {
            Ok(()) => "it stopped without being asked to".to_owned(),
            Err(error) => format!("{error:#}"),
        };
        *self.ended.lock() = Some(why);
        // The world's supervisor crashes the host, which drops the node's remaining tasks.
        std::future::pending().await
    }

    /// Waits until the node has an id, then runs it until `shutdown`.
    ///
    /// # Errors
    /// The node failed.
    pub async fn serve(&self, shutdown: Shutdown) -> Result<()> {
        while self.id() == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let store = Arc::new(self.disk.mount()?);
        node::run(self.config()?, store, shutdown).await
    }

    #[must_use]
    pub fn id(&self) -> u64 {
        self.id.load(Ordering::Relaxed)
    }

    #[must_use]
    pub fn client_address(&self) -> String {
        format!("{}:{CLIENT_PORT}", self.address)
    }

    #[must_use]
    pub fn raft_address(&self) -> String {
        format!("{}:{RAFT_PORT}", self.address)
    }

    /// Makes each sync take at least `time`.
    pub fn slow_down(&self, part: DiskPart, time: Duration) {
        let (log, audit) = (&self.disk.sync_time, &audit::trail(self.index).sync_time);
        if part != DiskPart::Audit {
            log.set(time.max(log.get()));
        }
        if part != DiskPart::Log {
            audit.set(time.max(audit.get()));
        }
    }

    /// Undoes [`Machine::slow_down`].
    pub fn heal_disks(&self) {
        self.disk.sync_time.set(Duration::ZERO);
        audit::trail(self.index).sync_time.set(Duration::ZERO);
    }

    /// The sync time of the slower disk.
    #[must_use]
    pub fn sync_time(&self) -> Duration {
        self.disk.sync_time.get().max(audit::trail(self.index).sync_time.get())
    }

    /// The node's configuration.
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn config(&self) -> Result<Checked> {
        // The node passes only paths to `open_kms` and `audit::start`, so this one has the index.
        let own = format!("/nowhere/{}", self.index);
        // Hashed names would need a key file.
        let audit = serde_json::json!({ "dir": own, "names": "clear" });
        let mut config = Config {
            cluster: CLUSTER.parse().context("the cluster's name")?,
            region: self.region.clone(),
            node_id: self.id(),
            // Nothing is written there.
            data_dir: "/nowhere".into(),
            client_listen: self.client_address(),
            raft_listen: self.raft_address(),
            monitor_listen: String::new(),
            monitor: Default::default(),
            client_address: None,
            raft_address: None,
            insecure_plaintext: self.tls.is_none(),
            tls: self.tls.clone(),
            worker_threads: None,
            insecure_tokens: InsecurePolicy::LoopbackOnly,
            operator: None,
            issuers: Vec::new(),
            seal: Some(pi_seal::Config::key_file(own)),
            reflection: false,
            raft: self.raft.clone(),
            limits: Limits::default(),
            disk: Default::default(),
            audit: serde_json::from_value::<Audit>(audit)?,
            backup: Default::default(),
            traces: Default::default(),
            log: Default::default(),
        };
        if let Some(issuer) = Issuer::get() {
            issuer.configure(&mut config)?;
        }

        let checked = config.check()?;
        Ok(Checked {
            clock: seeded::clock(self.index),
            threads: Threads::Inline,
            open_kms,
            start_audit: audit::start,
            hands_over: allow_hand_over,
            cpu_wait: streams::cpu_wait,
            ..checked
        })
    }
}

/// The [`Machine::index`] of the machine whose configuration has `path`.
///
/// # Panics
/// The path is not from [`Machine::config`].
#[must_use]
pub fn machine_of(path: &Path) -> usize {
    let name = path.file_name().and_then(|name| name.to_str());
    name.and_then(|name| name.parse().ok()).expect("the path's last part is the machine's index")
}

/// The configuration of a plaintext gateway for `regions`, each given with its contacts.
#[must_use]
pub fn gateway_config(address: Ipv4Addr, regions: Vec<(RegionName, Vec<String>)>) -> GatewayConfig {
    use pi_gateway::config::{Limits, Reflection, Region};
    GatewayConfig {
        listen: (address, GATEWAY_PORT).into(),
        proxy_protocol_from: Vec::new(),
        monitor_listen: String::new(),
        monitor: Default::default(),
        worker_threads: 1,
        reflection: Reflection::Off,
        insecure_plaintext: true,
        tls: None,
        regions: regions
            .into_iter()
            .map(|(name, contacts)| Region { name, seeds: contacts, domain: None })
            .collect(),
        // All clients have one address.
        limits: Limits {
            connections_per_address_max: 0,
            connections_per_address_per_s: 0,
            public_per_address_per_s: 0,
            ..Limits::default()
        },
        nodes: Default::default(),
        traces: Default::default(),
        log: Default::default(),
    }
}

/// Runs a gateway.
///
/// # Errors
/// The gateway exited.
pub async fn gateway(config: GatewayConfig) -> turmoil::Result {
    let ended = async { pi_gateway::Server::bind(config).await?.run(Shutdown::new()).await };
    Err(format!("the gateway ended: {:?}", ended.await).into())
}

/// Where clients reach a gateway.
#[must_use]
pub fn gateway_address(address: Ipv4Addr) -> String {
    format!("{address}:{GATEWAY_PORT}")
}

/// The KMS that all nodes share. Its status check does not reread the key file.
struct InMemory {
    keys: KeyFile,
    key_id: String,
}

static KMS: OnceLock<Arc<InMemory>> = OnceLock::new();

/// Creates the KMS's key file in `dir`.
///
/// # Errors
/// `dir` cannot be written.
pub fn make_keys(dir: &Path) -> Result<()> {
    let file = dir.join("keys");
    let key_id = create_key_file(&file)?;
    _ = KMS.set(Arc::new(InMemory { keys: KeyFile::open(&file)?, key_id }));
    Ok(())
}

/// Whether the KMS is unreachable, for each machine.
static KMS_DOWN: [AtomicBool; seeded::CLOCKS] = [const { AtomicBool::new(false) }; seeded::CLOCKS];

/// Sets whether a machine, given by [`Machine::index`], reaches the KMS.
pub fn set_kms(machine: usize, answers: bool) {
    KMS_DOWN[machine].store(!answers, Ordering::Relaxed);
}

#[must_use]
pub fn has_kms(machine: usize) -> bool {
    !KMS_DOWN[machine].load(Ordering::Relaxed)
}

fn open_kms(config: &pi_seal::Config) -> Result<Arc<dyn Kms>, OpenError> {
    let machine = machine_of(config.path.as_ref().expect("every node has a key file"));
    Ok(Arc::new(MachineKms { kms: kms(), machine }))
}

/// One machine's connection to the KMS.
struct MachineKms {
    kms: Arc<dyn Kms>,
    machine: usize,
}

impl MachineKms {
    fn reach(&self) -> Result<&dyn Kms, kms::Error> {
        if !has_kms(self.machine) {
            let (provider, endpoint) = (self.kms.name(), "in memory".to_owned());
            let why = "it is down".to_owned();
            return Err(kms::Error::Unavailable { provider, endpoint, why, is_timeout: false });
        }
        Ok(&*self.kms)
    }
}

#[tonic::async_trait]
impl Kms for MachineKms {
    fn name(&self) -> &'static str {
        self.kms.name()
    }

    async fn status(&self) -> Result<Status, kms::Error> {
        self.reach()?.status().await
    }

    async fn wrap(&self, seed: &Seed) -> Result<Wrapped, kms::Error> {
        self.reach()?.wrap(seed).await
    }

    async fn unwrap(&self, wrapped: &WrappedSeed) -> Result<Seed, kms::Error> {
        self.reach()?.unwrap(wrapped).await
    }
}

/// The KMS.
///
/// # Panics
/// [`make_keys`] was not called.
#[must_use]
pub fn kms() -> Arc<dyn Kms> {
    KMS.get().cloned().expect("the keys are made before the first node starts")
}

#[tonic::async_trait]
impl Kms for InMemory {
    fn name(&self) -> &'static str {
        self.keys.name()
    }

    async fn status(&self) -> Result<Status, kms::Error> {
        Ok(Status { key_id: self.key_id.clone(), version: "in memory".to_owned() })
    }

    async fn wrap(&self, seed: &Seed) -> Result<Wrapped, kms::Error> {
        self.keys.wrap(seed).await
    }

    async fn unwrap(&self, wrapped: &WrappedSeed) -> Result<Seed, kms::Error> {
        self.keys.unwrap(wrapped).await
    }
}
