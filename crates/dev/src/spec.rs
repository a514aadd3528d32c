//! What a cluster consists of. Fixed by the first `up` in a directory and kept in its `cluster.json`.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Result, bail, ensure};
use pi_types::RegionName;
use serde::{Deserialize, Serialize};

/// Nodes a region may have here; Raft wants an odd number.
const NODES_MAX: u64 = 7;
/// Nodes of a region that a port range has room for, those that join later among them.
pub(crate) const NODE_PORTS_MAX: u64 = 8;
/// Gateways and regions a port range has room for.
const GATEWAYS_MAX: usize = 10;
const REGIONS_MAX: usize = 16;
/// Kubelets of a region; they need no ports.
const KUBELETS_MAX: u64 = 10;

/// Kubelets of a region where nobody says how many. A cluster that an earlier version made gets them by its next `up`.
const fn kubelets_default() -> u64 {
    1
}

/// Whether nobody listens there.
pub(crate) fn is_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}

/// What a cluster consists of.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spec {
    /// Holds everything: configuration, data, logs. Not written to `cluster.json`: a directory may be moved.
    #[serde(skip)]
    pub dir: PathBuf,
    /// The regions' names.
    pub regions: Vec<RegionName>,
    /// Nodes of each region, 1 to 7.
    pub nodes: u64,
    /// Gateways, 1 to 10.
    pub gateways: usize,
    /// Kubelets of each region, 0 to 10, each on a machine of its own.
    #[serde(default = "kubelets_default")]
    pub kubelets: u64,
    /// First of the ports used, all on 127.0.0.1; 0 looks for a free range.
    pub base_port: u16,
    /// Whether everything speaks in the clear: to compare, and to look at what travels.
    #[serde(default)]
    pub insecure_plaintext: bool,
    /// Whether nodes take, beside signed tokens, those that only claim: so that a test can be any tenant.
    #[serde(default)]
    pub insecure_tokens: bool,
    /// Nodes listen this many ports above those by which everybody knows them; 0: on those. For a test that stands between.
    #[serde(default)]
    pub behind: u16,
    /// What the processes log, as `PI_LOG` says it; empty: as this process' own environment does.
    #[serde(default)]
    pub log: String,
    /// What nodes are started by in place of `pi-region`: a test's own program, which becomes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region_program: Option<PathBuf>,
    /// The same for gateways and `pi-gateway`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway_program: Option<PathBuf>,
    /// Settings for every region node, as in `pi-region --set KEY=VALUE`.
    pub region_settings: Vec<(String, String)>,
    /// Settings for every gateway, as in `pi-gateway --set KEY=VALUE`.
    pub gateway_settings: Vec<(String, String)>,
    /// Settings for every kubelet, as in `pi-kubelet --set KEY=VALUE`.
    #[serde(default)]
    pub kubelet_settings: Vec<(String, String)>,
}

impl Spec {
    /// Two regions of three nodes and a kubelet, and one gateway, in `dir`, on a free range of ports.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            regions: ["us-central1", "eu-west1"].map(|name| name.parse().expect("a valid label")).to_vec(),
            nodes: 3,
            gateways: 1,
            kubelets: kubelets_default(),
            ..Self::default()
        }
    }

    pub(crate) fn check(&self) -> Result<()> {
        let (Self { nodes, gateways, kubelets, .. }, regions) = (self, self.regions.len());
        ensure!((1..=NODES_MAX).contains(nodes), "--nodes is {nodes}, expected 1 to {NODES_MAX}");
        ensure!(
            (1..=GATEWAYS_MAX).contains(gateways),
            "{gateways} gateways asked for, expected 1 to {GATEWAYS_MAX}"
        );
        ensure!(*kubelets <= KUBELETS_MAX, "--kubelets is {kubelets}, expected 0 to {KUBELETS_MAX}");
        ensure!(
            (1..=REGIONS_MAX).contains(&regions),
            "{regions} regions asked for, expected 1 to {REGIONS_MAX}"
        );
        for (at, region) in self.regions.iter().enumerate() {
            ensure!(!self.regions[..at].contains(region), "region {region} is named twice");
        }
        Ok(())
    }

    /// The ports by which a node is known: for clients, for the other nodes. Regions count from 0, nodes from 1.
    pub fn node_ports(&self, region: usize, node: u64) -> (u16, u16) {
        let region = u16::try_from(region).unwrap_or(0);
        let node = u16::try_from(node).unwrap_or(0);
        let client = self.base_port + 10 + region * 16 + (node - 1) * 2;
        (client, client + 1)
    }

    /// Every port the cluster listens on.
    pub(crate) fn ports(&self) -> Vec<u16> {
        let regions = 0..self.regions.len();
        let nodes = regions.flat_map(|at| (1..=self.nodes).map(move |node| self.node_ports(at, node)));
        let nodes = nodes.flat_map(|(client, raft)| [client + self.behind, raft + self.behind]);
        (self.base_port..).take(self.gateways).chain(nodes).collect()
    }

    /// Where a node listens that is known by this address.
    pub(crate) fn listen(&self, known: &str) -> Result<SocketAddr> {
        let known: SocketAddr = known.parse()?;
        Ok(SocketAddr::new(known.ip(), known.port() + self.behind))
    }

    /// Finds a base whose ports are all free, those by which nodes are known included. Bases lie below the range the kernel
    /// takes outgoing ports from (32768 on), so that a connection cannot take one before its process does.
    pub fn choose_base_port(&mut self) -> Result<()> {
        // Clusters that one process starts at the same time, as tests do, must not look at the same block.
        static NEXT: AtomicU32 = AtomicU32::new(0);
        for _ in 0..200 {
            // Blocks of 300 ports: 10 gateways, 16 regions of up to 7 nodes with two ports each.
            let block = (std::process::id() * 7 + NEXT.fetch_add(1, Ordering::Relaxed)) % 40;
            self.base_port = 20_000 + u16::try_from(block).unwrap_or(0) * 300;
            let known = Self { behind: 0, ..self.clone() };
            if self.ports().into_iter().chain(known.ports()).all(is_free) {
                return Ok(());
            }
        }
        bail!("no free range of ports between 20000 and 32000")
    }
}
