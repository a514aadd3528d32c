//! The cluster file: one TOML file without secrets that names a cluster's gateways and regions.
//!
//! ```toml
//! name = "pi"
//! gateways = ["pi.example.com"]
//! [regions.us-central1]
//! nodes = { 1 = "10.0.0.1", 2 = "10.0.0.2", 3 = "10.0.0.3" }
//! ```
//!
//! `pi-region generate` turns it into keys and configurations, and `pi cluster` into changes of
//! members. This file has the validated [`Cluster`], with all defaults filled in. `written.rs` has
//! the syntax and its validation. With `nodes = [1, 2, 3]`, the region runs in [`Kubernetes`].

#![warn(unreachable_pub)]

pub mod formed;
pub mod gateways;
pub mod generated;
mod host;
mod kubernetes;
pub mod layout;
pub mod names;
pub mod phrases;
pub mod plan;
mod ports;
pub mod reports;
pub mod restore;
pub mod revocations;
pub mod settings;
pub mod stages;
#[cfg(test)]
mod tests;
pub mod trails;
mod written;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

pub use host::Host;
pub use kubernetes::Kubernetes;
pub use pi_runtime::config::Error;
use pi_types::{ClusterName, RegionName};
pub use ports::NODE_MONITOR_PORT;
use toml::Table;

/// A valid cluster file.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// The cluster's name, which is in every certificate.
    pub name: ClusterName,
    /// The lifetime of new certificates, in days.
    pub certificate_days: u32,
    /// At least one gateway, in the file's order.
    pub gateways: Vec<Gateway>,
    /// Further names under which users reach every gateway, such as a load balancer's.
    pub gateway_names: Vec<Host>,
    /// Settings of every gateway, as in `pi-gateway.toml`. Not validated here.
    pub gateway_settings: Table,
    /// At least one region.
    pub regions: BTreeMap<RegionName, Region>,
}

/// A gateway.
#[derive(Clone, Debug, PartialEq)]
pub struct Gateway {
    /// The machine that runs it. In Kubernetes, the name at which users reach its Service.
    pub host: Host,
    /// In Kubernetes, the region whose Helm release runs it. `None` on machines.
    pub region: Option<RegionName>,
    /// The port for users.
    pub port: u16,
    /// The port for Prometheus.
    pub monitor_port: u16,
    /// Settings of this gateway only, which win over [`Cluster::gateway_settings`].
    pub settings: Table,
}

/// A region.
#[derive(Clone, Debug, PartialEq)]
pub struct Region {
    /// The region's name.
    pub name: RegionName,
    /// The nodes that the region should have, by id: at least one.
    pub nodes: BTreeMap<u64, Node>,
    /// The ids of nodes that must leave the region, or have left it. None of them is in `nodes`.
    pub removed: BTreeSet<u64>,
    /// Issuers of OIDC tokens, as in `pi-region.toml`. Not validated here.
    pub issuers: Vec<Table>,
    /// Settings of every node, as in `pi-region.toml`. Not validated here.
    pub settings: Table,
    /// Set if the region runs in Kubernetes. All other regions then do, too.
    pub kubernetes: Option<Kubernetes>,
}

/// A node of a region.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// The machine that runs it.
    pub host: Host,
    /// The port for gateways.
    pub client_port: u16,
    /// The port for the region's other nodes.
    pub raft_port: u16,
    /// The port for Prometheus.
    pub monitor_port: u16,
    /// Settings of this node only, which win over [`Region::settings`].
    pub settings: Table,
}

impl Cluster {
    /// Reads and validates a cluster file. The error lists all problems.
    pub fn load(path: &Path) -> Result<Self, Error> {
        let text =
            pi_runtime::files::read_text(path).map_err(|error| Error::Unreadable(path.into(), error))?;
        Self::parse(path, &text)
    }

    /// Validates the text of a cluster file. Errors name `path`.
    pub fn parse(path: &Path, text: &str) -> Result<Self, Error> {
        // The environment overrides nothing: all programs must read the same cluster from a file.
        let file: written::File =
            pi_runtime::config::from_sources(Some((path, text)), "", std::iter::empty(), &[])?;
        Ok(file.check()?)
    }
}

impl Gateway {
    /// The `host:port` at which users reach the gateway.
    pub fn address(&self) -> String {
        self.host.with_port(self.port)
    }

    /// The `host:port` at which Prometheus reaches the gateway.
    pub fn monitor_address(&self) -> String {
        self.host.with_port(self.monitor_port)
    }
}

impl Region {
    /// The file in which `pi cluster form` records that the region exists. `file` is the path of
    /// the cluster file.
    pub fn formed_record(&self, file: &Path) -> PathBuf {
        file.with_file_name(layout::FORMED).join(self.name.as_str())
    }

    /// The client addresses with which a gateway finds the region: those of all its nodes.
    pub fn contacts(&self) -> Vec<String> {
        self.nodes.values().map(Node::client_address).collect()
    }
}

impl Node {
    /// The `host:port` at which gateways reach the node.
    pub fn client_address(&self) -> String {
        self.host.with_port(self.client_port)
    }

    /// The `host:port` at which the other nodes reach the node.
    pub fn raft_address(&self) -> String {
        self.host.with_port(self.raft_port)
    }

    /// The `host:port` at which Prometheus reaches the node.
    pub fn monitor_address(&self) -> String {
        self.host.with_port(self.monitor_port)
    }
}
