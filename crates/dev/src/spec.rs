//! A cluster's size, settings and ports. The first `up` in a directory stores them in
//! `cluster.json`.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use pi_types::RegionName;
use serde::{Deserialize, Serialize};

use crate::ports::ReservedPorts;

/// The cluster's name in every configuration.
pub(crate) const CLUSTER: &str = "pi-dev";

/// Maximum initial number of nodes per region. Odd, as is usual for Raft.
const NODES_MAX: u64 = 7;
/// Number of port pairs per region, including those for nodes that join later.
pub(crate) const NODE_PORTS_MAX: u64 = 8;
/// A cluster's port range has room for this many gateways and regions.
const GATEWAYS_MAX: usize = 10;
const REGIONS_MAX: usize = 32;
/// Maximum number of kubelets per region. They need no ports.
const KUBELETS_MAX: u64 = 10;

/// Default number of kubelets per region.
const fn kubelets_default() -> u64 {
    1
}

/// A cluster's size and settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spec {
    /// The directory for configuration, data and logs. Not stored, because it may be moved.
    #[serde(skip)]
    pub dir: PathBuf,
    /// The regions' names.
    pub regions: Vec<RegionName>,
    /// Nodes of each region, 1 to 7.
    pub nodes: u64,
    /// Gateways, 1 to 10.
    pub gateways: usize,
    /// Kubelets of each region, 0 to 10, all on this host. Each registers under its own name.
    #[serde(default = "kubelets_default")]
    pub kubelets: u64,
    /// First of the ports used, all on 127.0.0.1; 0 looks for a free range.
    pub base_port: u16,
    /// Disables TLS, for comparisons and packet captures.
    #[serde(default)]
    pub insecure_plaintext: bool,
    /// Makes nodes also accept unsigned tokens, so that a test can act as any tenant.
    #[serde(default)]
    pub insecure_tokens: bool,
    /// The offset from a node's advertised ports to those that it listens on. If it is not 0, a
    /// test can put a proxy in between.
    #[serde(default)]
    pub behind: u16,
    /// The processes' `PI_LOG`. If empty, they inherit it.
    #[serde(default)]
    pub log: String,
    /// A program to start instead of `pi-region`, such as a test's wrapper that executes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region_program: Option<PathBuf>,
    /// A program to start instead of `pi-gateway`.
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
    /// Two regions of three nodes and a kubelet, and one gateway, in `dir`, on a free range of
    /// ports.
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
        let Self { nodes, gateways, kubelets, .. } = self;
        let regions = self.regions.len();
        ensure!((1..=NODES_MAX).contains(nodes), "invalid --nodes {nodes}: expected 1 to {NODES_MAX}");
        ensure!(
            (1..=GATEWAYS_MAX).contains(gateways),
            "invalid --gateways {gateways}: expected 1 to {GATEWAYS_MAX}"
        );

        ensure!(*kubelets <= KUBELETS_MAX, "invalid --kubelets {kubelets}: expected 0 to {KUBELETS_MAX}");
        ensure!(
            (1..=REGIONS_MAX).contains(&regions),
            "invalid number of regions ({regions}): expected 1 to {REGIONS_MAX}"
        );

        for (at, region) in self.regions.iter().enumerate() {
            ensure!(!self.regions[..at].contains(region), "region {region} is specified twice");
        }
        Ok(())
    }

    /// A node's advertised client and Raft ports. Regions count from 0, nodes from 1.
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

    /// The listen address of the node that advertises `known`.
    ///
    /// # Errors
    /// `known` is not an IP address with a port.
    pub fn listen(&self, known: &str) -> Result<SocketAddr> {
        let known: SocketAddr = known.parse()?;
        Ok(SocketAddr::new(known.ip(), known.port() + self.behind))
    }

    /// Reserves the cluster's ports, also those of nodes that join later, and sets the base port.
    pub fn reserve_ports(&mut self) -> Result<ReservedPorts> {
        let (end, _) = self.node_ports(self.regions.len(), 1);
        let reserved = ReservedPorts::for_cluster(end - self.base_port + self.behind)?;
        self.base_port = reserved.first();
        Ok(reserved)
    }
}
