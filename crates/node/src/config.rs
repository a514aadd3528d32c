//! A node's configuration: settings, defaults and validation.
//!
//! `pi-runtime` merges the sources (file, environment, `--set`).

mod identity;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use pi_auth::{AccessKeyId, InsecurePolicy, PublicKey};
use pi_net::config::{Files, Mode};
use pi_net::{monitor, trace};
use pi_raft::{Member, Threads};
use pi_runtime::config::{Problem, Problems, Settings};
use pi_runtime::telemetry::Log;
use pi_runtime::time::now_ms;
use pi_seal::Kms;
use pi_seal::config::OpenError;
use pi_storage::marker::{Expect, Marker};
use pi_storage::rocks::RocksStore;
use pi_types::{ClusterName, RegionName};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub use self::identity::Identity;
use crate::address;
pub use crate::audit::config::{Config as Audit, make_key as make_audit_key, read_key as read_audit_key};
pub use crate::core::issuers::check_changed_files;
pub use crate::core::issuers::config::Issuer;
pub use crate::operations::backup::schedule::Config as Backup;

/// Prefix of environment variables that override the file: `PI_REGION_RAFT__HEARTBEAT_MS=200`.
pub const ENV_PREFIX: &str = "PI_REGION";

/// The keys and sections that SIGHUP applies.
pub const RELOADED: &[&str] = &["log.level", "issuers"];

/// The settings of a region's node. Settings without a default are required.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The name of the cluster. It is the same on every node, and in the certificates of gateways.
    pub cluster: ClusterName,
    /// The region this node belongs to.
    pub region: RegionName,
    /// This node's id, 1 to 2^63-1. An id is never reused within a region, even after the node's
    /// disk is wiped.
    pub node_id: u64,
    /// Directory for all persistent data, created by `pi-region init`.
    pub data_dir: PathBuf,
    /// Address (`IP:port`) that listens for gateways.
    pub client_listen: String,
    /// Address (`IP:port`) that listens for the region's other nodes.
    pub raft_listen: String,
    /// Address (`IP:port`) that serves `/metrics`, `/livez` and `/readyz`; empty disables it. A
    /// non-loopback address requires `[monitor]`.
    #[serde(default = "monitor_listen")]
    pub monitor_listen: String,
    /// Address (`host:port`) at which gateways reach `client_listen`. Default: `client_listen`,
    /// unless that is a wildcard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_address: Option<String>,
    /// Address (`host:port`) at which the other nodes reach `raft_listen`. Default: `raft_listen`,
    /// unless that is a wildcard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft_address: Option<String>,
    /// Disables TLS to both gateways and other nodes, for development on one machine. Allowed only
    /// on loopback, and not together with `tls`.
    #[serde(default)]
    pub insecure_plaintext: bool,
    /// This node's certificates: PEM files, read at start and again when they change. The
    /// certificate must have the subject alternative name
    /// `URI:pi://<cluster>/region/<region>/node/<node_id>`. Required unless `insecure_plaintext` is
    /// true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Files>,
    /// Number of threads that serve requests; 1 selects a single-threaded runtime. Default: half of
    /// the machine's cores (at least 1), because writing the log, applying entries and RocksDB's
    /// background work use separate threads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker_threads: Option<usize>,
    /// Whether to accept unsigned tokens, which let a caller claim any identity: "refuse" or
    /// "loopback-only" (for development on one machine).
    #[serde(default)]
    pub insecure_tokens: InsecurePolicy,
    /// The first operator's credential. By default there is none, and operators can only use
    /// unverified tokens (`insecure_tokens`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<OperatorKey>,
    /// The trusted issuers of OIDC tokens. By default there are none. SIGHUP applies a change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub issuers: Vec<Issuer>,
    /// How secrets are encrypted at rest: the provider (key file or KMS) that protects the region's
    /// encryption seeds. Every node of the region must use the same provider and, with a key file,
    /// the same keys. Required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seal: Option<pi_seal::Config>,
    /// Whether the client listener serves gRPC reflection.
    #[serde(default = "yes")]
    pub reflection: bool,
    /// Timing and log retention of the Raft group.
    #[serde(default)]
    pub raft: Raft,
    /// Limits of the client listener.
    #[serde(default)]
    pub limits: Limits,
    /// Free space required on the disk of `data_dir`.
    #[serde(default)]
    pub disk: crate::disk::Config,
    /// The audit trail.
    #[serde(default)]
    pub audit: Audit,
    /// Scheduled backups.
    #[serde(default)]
    pub backup: Backup,
    /// Traces of requests, for OpenTelemetry.
    #[serde(default)]
    pub traces: trace::Config,
    /// The process's log.
    #[serde(default)]
    pub log: Log,
    /// Monitoring from other machines.
    #[serde(default)]
    pub monitor: monitor::Config,
}

/// The public half of an operator's credential. The leader stores it in the region once. It can
/// then be disabled or deleted like any other credential, and is not recreated after deletion.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OperatorKey {
    /// The access key id: "PIAK" followed by 20 characters from A-Z and 2-7.
    pub access_key_id: String,
    /// The Ed25519 public key, as 43 characters of base64url.
    pub public_key: String,
}

/// Timing and log retention of the Raft group; the same on every node of a region.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Raft {
    /// Interval between the leader's heartbeats, in milliseconds.
    pub heartbeat_ms: u64,
    /// Minimum election timeout, in milliseconds. A follower starts an election if it receives
    /// nothing from the leader for a time between this and `election_max_ms`. On slow disks or
    /// links it waits longer, up to 3 s.
    pub election_min_ms: u64,
    /// Maximum election timeout in a healthy region, in milliseconds. A leader also stops accepting
    /// writes after this time without a response from a majority.
    pub election_max_ms: u64,
    /// Number of log entries between snapshots.
    pub snapshot_every: u64,
    /// Number of log entries kept from before the snapshot, for followers that are briefly down.
    pub keep_logs: u64,
    /// The new `raft_address` of each node, as "ID=host:port", for a region whose nodes have moved
    /// and cannot reach each other. The setting can be removed once the leader has recorded the
    /// addresses.
    pub moved: Vec<String>,
}

impl Default for Raft {
    fn default() -> Self {
        Self {
            heartbeat_ms: 100,
            election_min_ms: 300,
            election_max_ms: 600,
            snapshot_every: 200_000,
            keep_logs: 20_000,
            moved: Vec::new(),
        }
    }
}

/// Limits of the client listener.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Maximum number of concurrent requests; further ones are refused with UNAVAILABLE/OVERLOADED.
    pub requests_max: usize,
    /// Maximum number of concurrent streams (requests and watches) on one connection. Keep it above
    /// `watches_max` plus the number of machines, so that watches cannot fill a gateway's
    /// connections.
    pub streams_per_connection_max: u32,
    /// Maximum size of one request's metadata, in bytes. An OIDC token can have up to 32768.
    pub header_bytes_max: u32,
    /// Deadline for requests that do not set one, in milliseconds.
    pub deadline_default_ms: u64,
    /// The longest deadline granted to a request other than Watch, in milliseconds.
    pub deadline_max_ms: u64,
    /// Maximum number of tenants' watches on this node. Those of `pi-kubelet` do not count.
    pub watches_max: usize,
    /// Maximum number of watches per tenant on this node.
    pub watches_per_tenant_max: usize,
    /// Interval between progress notifications on a watch without changes, in milliseconds.
    pub watch_progress_ms: u64,
    /// Heartbeat timeout after which a machine's pods become `Unknown`, in milliseconds. Machines
    /// receive this value and send four heartbeats per timeout.
    pub machine_grace_ms: u64,
    /// Maximum sustained rate of requests per second for one credential on this node; further ones
    /// are refused with RESOURCE_EXHAUSTED/RATE_LIMITED. 0 means no limit.
    pub requests_per_credential_per_s: u32,
    /// Number of requests that one credential may send in a burst above
    /// `requests_per_credential_per_s`.
    pub requests_per_credential_burst: u32,
    /// Time allowed for open requests to finish at shutdown, in milliseconds.
    pub drain_ms: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            requests_max: 4_096,
            streams_per_connection_max: 16_384,
            header_bytes_max: 48 * 1024,
            deadline_default_ms: 10_000,
            deadline_max_ms: 60_000,
            watches_max: 4_096,
            watches_per_tenant_max: 64,
            watch_progress_ms: 10_000,
            machine_grace_ms: 40_000,
            requests_per_credential_per_s: 2_000,
            requests_per_credential_burst: 4_000,
            drain_ms: 5_000,
        }
    }
}

fn yes() -> bool {
    true
}

fn monitor_listen() -> String {
    "127.0.0.1:7103".to_owned()
}

/// See [`Checked::open_kms`].
pub type OpenKms = fn(&pi_seal::Config) -> Result<Arc<dyn Kms>, OpenError>;

/// See [`Checked::start_audit`].
pub type StartAudit = fn(pi_audit::Options, pi_audit::Origin) -> std::io::Result<pi_audit::Audit>;

/// A configuration that passed all checks.
#[derive(Clone, Debug)]
pub struct Checked {
    /// The cluster, the region and the node's id.
    pub identity: Identity,
    /// Bind address of the client listener.
    pub client_listen: SocketAddr,
    /// Bind address of the Raft listener.
    pub raft_listen: SocketAddr,
    /// Bind address of the monitoring listener, if there is one.
    pub monitor_listen: Option<monitor::Address>,
    /// The new Raft addresses of members that have moved, by id.
    pub moved: BTreeMap<u64, String>,
    /// TLS or plaintext, for the client and Raft listeners.
    pub mode: Mode,
    /// The two addresses at which gateways and peers reach this node.
    pub member: Member,
    /// The first operator's credential.
    pub operator: Option<(AccessKeyId, PublicKey)>,
    /// The issuers in the latest valid configuration. The node follows changes.
    pub issuers: watch::Sender<Vec<Issuer>>,
    /// How payloads are sealed (encrypted).
    pub seal: pi_seal::Config,
    /// How the node was set up (by hand, cluster file or Helm), which decides the advice in alarms.
    pub setup: pi_health::Setup,
    /// The system clock, in milliseconds since the Unix epoch. Tests substitute wrong clocks.
    pub clock: fn() -> i64,
    /// Where blocking work runs. The simulation runs everything on one thread.
    pub threads: Threads,
    /// Opens the KMS that `seal` configures. The simulation substitutes an in-memory KMS.
    pub open_kms: OpenKms,
    /// Starts the audit trail. The simulation substitutes one on a simulated disk.
    pub start_audit: StartAudit,
    /// Whether a leader may transfer leadership to the healthier node that it has just chosen. The
    /// simulation tries both answers.
    pub hands_over: fn() -> bool,
    /// How much longer the node with this id waits for a processor. Only the simulation needs it,
    /// because it cannot delay a node's timers.
    pub cpu_wait: fn(u64) -> std::time::Duration,
    /// The configuration as loaded, for the settings that need no parsing.
    pub plain: Config,
}

/// The error text for a missing `[seal]` section.
const NO_SEAL: &str = "missing; secrets are always encrypted at rest, so the node needs a [seal] section. \
     To use a key file, run `pi-region seal key-file /etc/pi-region/seal.keys` once per region and follow \
     the steps it prints. To use a KMS plugin instead, set `provider = \"kms-v2\"` and \
     `endpoint = \"unix:///path/to/socket\"`";

impl Settings for Config {
    const EXAMPLE: &'static str = r#"
        cluster = "pi"
        region = "us-central1"
        node_id = 1
        data_dir = "/var/lib/pi-region"
        client_listen = "10.0.0.1:7101"
        raft_listen = "10.0.0.1:7102"
        [tls]
        ca = "/etc/pi/ca.crt"
        certificate = "/etc/pi/us-central1-1.crt"
        key = "/etc/pi/us-central1-1.key"
        [operator]
        access_key_id = "PIAKAAAAAAAAAAAAAAAAAAAA"
        public_key = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"
        [seal]
        provider = "key-file"
        path = "/etc/pi-region/seal.keys"
    "#;

    fn problems(&self) -> Problems {
        self.clone().check().err().unwrap_or_default()
    }
}

impl Config {
    /// Checks every field and the relations between them.
    pub fn check(self) -> Result<Checked, Problems> {
        let mut problems = Problems::default();
        if self.node_id == 0 || self.node_id > i64::MAX as u64 {
            let expected = "a number from 1 to 2^63-1 that this region has never used";
            problems.push(Problem::found("node_id", self.node_id, expected));
        }
        problems.absolute("data_dir", &self.data_dir);

        // TLS and the advertised addresses are checked against the listeners that parse.
        let client_listen = problems.keep(listen("client_listen", &self.client_listen, 7101));
        let raft_listen = problems.keep(listen("raft_listen", &self.raft_listen, 7102));
        let listeners = [("client_listen", client_listen), ("raft_listen", raft_listen)];
        let valid: Vec<_> = listeners.iter().filter_map(|&(key, address)| Some((key, address?))).collect();
        let unchecked =
            pi_net::config::Unchecked { tls: self.tls.as_ref(), insecure_plaintext: self.insecure_plaintext };
        let mode = problems.keep(pi_net::config::check(unchecked, &valid));
        let member = self.check_advertised(listeners, &mut problems);
        let monitor_listen = problems.keep(monitor::address(&self.monitor_listen, &self.monitor));

        // The other sections are independent of each other.
        self.log.check(&mut problems);
        let moved = self.raft.moved.iter().filter_map(|entry| problems.keep(moved(entry))).collect();
        let operator = self.operator.as_ref().and_then(|operator| operator.check(&mut problems));
        let seal = check_seal(self.seal.as_ref(), &mut problems);
        Issuer::check_all(&self.issuers, &mut problems);
        self.raft.check(&mut problems);
        self.limits.check(&mut problems);
        self.disk.check(&mut problems);
        self.audit.check(&mut problems);
        self.backup.check(&mut problems);
        self.traces.check(&mut problems);
        if let Some(threads) = self.worker_threads {
            problems.within("worker_threads", threads as u64, 1..=1_024);
        }

        // A missing value has already added its problem.
        let (Some(client_listen), Some(raft_listen), Some(mode), Some(member), Some(seal), true) =
            (client_listen, raft_listen, mode, member, seal, problems.is_empty())
        else {
            return Err(problems);
        };

        let cluster = self.cluster.clone();
        let region = self.region.clone();
        Ok(Checked {
            identity: Identity { cluster, region, node_id: self.node_id },
            client_listen,
            raft_listen,
            monitor_listen: monitor_listen.flatten(),
            moved,
            mode,
            member,
            operator,
            issuers: watch::Sender::new(self.issuers.clone()),
            seal,
            setup: pi_health::Setup::default(),
            clock: now_ms,
            threads: Threads::Real,
            open_kms: pi_seal::Config::open,
            start_audit: pi_audit::Audit::start,
            hands_over: || true,
            cpu_wait: |_| std::time::Duration::ZERO,
            plain: self,
        })
    }

    /// Describes the settings that are valid, but have no effect or endanger data.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let usual = Backup::default();
        if self.backup.dir.is_none() && (self.backup.every_s, self.backup.keep) != (usual.every_s, usual.keep)
        {
            warnings.push(
                "backup.every_s and backup.keep have no effect: this node takes no backups until you set \
                 backup.dir"
                    .to_owned(),
            );
        }
        if !self.audit.enabled && (self.audit.dir.is_some() || !self.audit.forward_to.is_empty()) {
            warnings.push(
                "audit.dir and audit.forward_to have no effect: this node records nothing until you set \
                 audit.enabled = true"
                    .to_owned(),
            );
        }

        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let needed_for_restore = [
            ("backup.dir", self.backup.dir.as_ref()),
            ("seal.path", self.seal.as_ref().and_then(|seal| seal.path.as_ref())),
            ("tls.key", self.tls.as_ref().map(|tls| &tls.key)),
        ];
        for (key, path) in needed_for_restore {
            let is_inside = |path: &&PathBuf| {
                path.starts_with(&self.data_dir) || real(path).starts_with(real(&self.data_dir))
            };
            warnings.extend(path.filter(is_inside).map(|path| {
                format!(
                    "{key} ({}) is inside data_dir, so it is lost with that disk, and when you empty data_dir \
                     for a restore. Move it to another disk, and change {key}",
                    path.display()
                )
            }));
        }
        warnings
    }

    fn check_advertised(&self, [client, raft]: [Listener; 2], problems: &mut Problems) -> Option<Member> {
        let mut advertised = |key, text: Option<&str>, (listen_key, listen): Listener| {
            let address = text.map(str::to_owned).or_else(|| listen.map(|listen| listen.to_string()))?;
            if !address::is_host_and_port(&address) {
                problems.push(Problem::found(key, &address, REACHABLE).against(listen_key));
                return None;
            }
            Some(address)
        };

        let client_address = advertised("client_address", self.client_address.as_deref(), client);
        let raft_address = advertised("raft_address", self.raft_address.as_deref(), raft);
        let client_address = client_address?;
        let raft_address = raft_address?;
        if client_address == raft_address {
            let key = if self.raft_address.is_some() { "raft_address" } else { "raft_listen" };
            let expected = "different addresses for Raft traffic and client traffic";
            problems.push(Problem::found(key, &raft_address, expected).against("client_listen"));
        }
        Some(Member { raft_address, client_address, ..Member::default() })
    }
}

impl Checked {
    /// Loads and checks a configuration file, for the offline commands.
    pub fn load(path: &Path) -> anyhow::Result<Self> {
        let config: Config = pi_runtime::config::load(Some(path), ENV_PREFIX, &[])?;
        Ok(config.check()?)
    }

    /// The owner that the marker file in this node's data directory must name.
    pub fn expected_marker(&self) -> Expect {
        let Identity { cluster, region, node_id } = self.identity.clone();
        Expect { cluster, region, node_id }
    }

    /// The marker for a new data directory of this node.
    pub fn new_marker(&self) -> Marker {
        Marker::new(&self.identity.cluster, &self.identity.region, self.identity.node_id)
    }

    /// Formats the data directory. Refuses one that is not empty.
    pub fn format_data_dir(&self, marker: &Marker) -> anyhow::Result<()> {
        let dir = &self.plain.data_dir;
        RocksStore::format(dir, marker).with_context(|| format!("cannot format data_dir {}", dir.display()))
    }
}

/// The rule for advertised addresses, as errors quote it.
const REACHABLE: &str =
    "a host:port at which other machines can reach this node (no wildcard, port 1 to 65535)";

/// A listener's key in the configuration, and its address if that is valid.
type Listener = (&'static str, Option<SocketAddr>);

fn listen(key: &'static str, text: &str, usual_port: u16) -> Result<SocketAddr, Problem> {
    text.parse().map_err(|_| Problem::found(key, text, format!("IP:port, such as 127.0.0.1:{usual_port}")))
}

/// Parses an entry of `raft.moved`.
fn moved(entry: &str) -> Result<(u64, String), Problem> {
    let parts = entry.split_once('=').filter(|(_, address)| address::is_host_and_port(address));
    let read = parts.and_then(|(id, address)| Some((id.parse().ok()?, address.to_owned())));
    read.ok_or_else(|| Problem::found("raft.moved", entry, "ID=host:port, such as 2=10.1.0.2:7102"))
}

fn check_seal(section: Option<&pi_seal::Config>, problems: &mut Problems) -> Option<pi_seal::Config> {
    let Some(seal) = section else {
        problems.push(Problem::new("seal", NO_SEAL));
        return None;
    };
    let of = |wrong: pi_seal::config::Invalid| Problem::new(format!("seal.{}", wrong.key), wrong.why);
    problems.extend(seal.problems().into_iter().map(|wrong| of(wrong).against("seal.provider")));
    seal.path.iter().for_each(|path| problems.absolute("seal.path", path));
    Some(seal.clone())
}

impl OperatorKey {
    fn check(&self, problems: &mut Problems) -> Option<(AccessKeyId, PublicKey)> {
        let Self { access_key_id: id, public_key: key } = self;
        let but = |key: &str, found: &str, why: &dyn std::fmt::Display| {
            Problem::new(format!("operator.{key}"), format!("found {found}, but {why}"))
        };
        let read_id = id.parse::<AccessKeyId>().map_err(|why| but("access_key_id", id, &why));
        let read_key = key.parse::<PublicKey>().map_err(|why| but("public_key", key, &why));
        problems.keep(read_id).zip(problems.keep(read_key))
    }
}

impl Raft {
    fn check(&self, problems: &mut Problems) {
        let Self { heartbeat_ms, election_min_ms, election_max_ms, snapshot_every, .. } = self;
        problems.within("raft.heartbeat_ms", *heartbeat_ms, 10..=10_000);
        // Two heartbeats may be lost without an election.
        if *election_min_ms < heartbeat_ms.saturating_mul(3) {
            let expected = format!("at least 3 times raft.heartbeat_ms ({heartbeat_ms})");
            let problem = Problem::found("raft.election_min_ms", election_min_ms, expected);
            problems.push(problem.against("raft.heartbeat_ms"));
        }
        if election_max_ms <= election_min_ms || *election_max_ms > 600_000 {
            let expected =
                format!("a value greater than raft.election_min_ms ({election_min_ms}) and at most 600000");
            let problem = Problem::found("raft.election_max_ms", election_max_ms, expected);
            problems.push(problem.against("raft.election_min_ms"));
        }
        problems.within("raft.snapshot_every", *snapshot_every, 1..=u64::MAX);
    }
}

impl Limits {
    fn check(&self, problems: &mut Problems) {
        let per_s = self.requests_per_credential_per_s;
        let burst = self.requests_per_credential_burst;
        for (key, found, bounds) in [
            ("limits.requests_max", self.requests_max as u64, 1..=1_000_000),
            ("limits.streams_per_connection_max", self.streams_per_connection_max.into(), 1..=1_000_000),
            ("limits.header_bytes_max", self.header_bytes_max.into(), 1_024..=1_048_576),
            ("limits.deadline_max_ms", self.deadline_max_ms, 100..=600_000),
            ("limits.watches_max", self.watches_max as u64, 1..=1_000_000),
            ("limits.watches_per_tenant_max", self.watches_per_tenant_max as u64, 1..=1_000_000),
            ("limits.watch_progress_ms", self.watch_progress_ms, 100..=600_000),
            ("limits.machine_grace_ms", self.machine_grace_ms, 400..=3_600_000),
            ("limits.requests_per_credential_per_s", per_s.into(), 0..=1_000_000),
            ("limits.requests_per_credential_burst", burst.into(), 1..=1_000_000),
            ("limits.drain_ms", self.drain_ms, 0..=600_000),
        ] {
            problems.within(key, found, bounds);
        }
        let default = self.deadline_default_ms;
        let most = self.deadline_max_ms;
        if !(100..=most).contains(&default) {
            let expected = format!("100 to limits.deadline_max_ms ({most})");
            let problem = Problem::found("limits.deadline_default_ms", default, expected);
            problems.push(problem.against("limits.deadline_max_ms"));
        }
    }
}

#[cfg(test)]
mod tests;
