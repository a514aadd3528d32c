//! What a node tells those who monitor it: counts, what `pi.admin.v1.StatusResponse` says as numbers, and whether requests
//! should come here.
//!
//! `docs/reference/metrics.md` lists every metric; an end-to-end test holds it against a running node.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pi_net::monitor::count::{Labels, Leaders, Requests, Running};
use pi_net::monitor::{Check, Found, Monitored};
use pi_proto::admin::v1::StatusResponse;
use pi_proto::reason;
use pi_proto::status::decode;
use pi_raft::store::{Stats, Store};
use pi_raft::{Counts, Role};
use pi_seal::kms::Kms;
use pi_state::query::Totals;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};
use prost::Message as _;
use tonic::{Code, Status};

use crate::disk::Disk;
use crate::expiry::Expiry;
use crate::members::alarms::Name;
use crate::members::survey::Survey;
use crate::sealing::counted::{Counted, OPERATIONS};
use crate::services::{Identity, Node};

const PREFIX: &str = "pi_region";
/// A leader asks its majority every half second whether it still leads (`node.rs`).
const CONFIRMED_WITHIN: Duration = Duration::from_secs(3);

/// What a node counts.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    requests: Arc<Requests>,
    refusals: Family<Labels<1>, Counter>,
    kms: Arc<Requests>,
    /// Who leads, each time that is looked at.
    pub leaders: Leaders,
    /// What tenants have, as last counted.
    pub totals: Mutex<Totals>,
    /// Whose credentials end, as last counted.
    pub expiry: Mutex<Expiry>,
    /// How the region was when this node last asked its peers.
    pub survey: Mutex<Survey>,
}

impl Metrics {
    /// Of a node that starts, with what its replica counts.
    pub fn new(identity: &Identity, replica: &Counts) -> Self {
        let mut registry = registry(identity);
        let requests = Requests::new(&mut registry, "method", methods());
        let refusals = Family::<Labels<1>, Counter>::default();
        // So that the first one is a change, and not the beginning.
        for reason in [reason::QUOTA_EXCEEDED, reason::POD_QUOTA_EXCEEDED] {
            drop(refusals.get_or_create(&[("reason", reason.to_owned())]));
        }
        let help = "Refused requests by reason, as in /usr/share/doc/pi-secrets/reference/errors.md: quotas, limits, and all others";
        registry.register("refusals", help, Family::clone(&refusals));
        registry.register("build", "The node's version", Info::new([("version", env!("CARGO_PKG_VERSION"))]));
        count_replica(&mut registry, replica);
        let operations = OPERATIONS.map(str::to_owned);
        let kms = Requests::new(registry.sub_registry_with_prefix("kms"), "operation", operations);
        let (totals, expiry) = (Mutex::default(), Mutex::default());
        Self {
            registry,
            requests,
            refusals,
            kms,
            leaders: Leaders::default(),
            totals,
            expiry,
            survey: Mutex::default(),
        }
    }

    /// Counts what a KMS is asked.
    pub fn counted(&self, kms: Arc<dyn Kms>) -> Arc<dyn Kms> {
        Arc::new(Counted::new(kms, Arc::clone(&self.kms)))
    }

    /// A request for this path begins.
    pub fn begin(&self, path: &str) -> Running {
        self.requests.begin(path.strip_prefix('/').unwrap_or(path))
    }

    /// It is answered, or refused with this status.
    pub fn end(&self, running: Running, refused: Option<&Status>) -> Code {
        if let Some(reason) = refused.and_then(|status| decode(status).reason) {
            self.refusals.get_or_create(&[("reason", reason)]).inc();
        }
        let code = refused.map_or(Code::Ok, Status::code);
        running.end(code);
        code
    }
}

fn count_replica(registry: &mut Registry, replica: &Counts) {
    let Counts { appends, applies, snapshots_taken, snapshots_installed } = replica.clone();
    for (name, help, durations) in [
        ("raft_append_duration", "Time until a batch of log entries was durable on the node's disk", appends),
        (
            "raft_apply_duration",
            "Time until a batch of committed entries was applied to the node's state",
            applies,
        ),
    ] {
        registry.register_with_unit(name, help, Unit::Seconds, durations);
    }
    for (name, help, count) in [
        ("snapshots_taken", "Snapshots taken of the node's state", snapshots_taken),
        (
            "snapshots_installed",
            "Snapshots of other nodes that replaced this one's state: it was too far behind for the log",
            snapshots_installed,
        ),
    ] {
        registry.register(name, help, count);
    }
}

/// Every sample says whose it is.
fn registry(identity: &Identity) -> Registry {
    let labels = [("region", identity.region.to_string()), ("node", identity.node_id.to_string())];
    Registry::with_prefix_and_labels(
        PREFIX,
        labels.map(|(name, value)| (name.into(), value.into())).into_iter(),
    )
}

/// All that can be asked of a node: `package.Service/Method`.
fn methods() -> Vec<String> {
    let set = prost_types::FileDescriptorSet::decode(pi_proto::FILE_DESCRIPTOR_SET)
        .expect("the descriptors were encoded by our own build");
    let mut methods = Vec::new();
    for file in &set.file {
        for service in &file.service {
            let names = service.method.iter();
            methods.extend(names.map(|it| format!("{}.{}/{}", file.package(), service.name(), it.name())));
        }
    }
    methods
}

/// What monitoring reads of a node.
pub struct Page<S: Store>(pub Arc<Node<S>>);

impl<S: Store> Monitored for Page<S> {
    fn counted(&self) -> &Registry {
        &self.0.metrics.registry
    }

    fn measure(&self) -> Result<Registry, String> {
        let node = &self.0;
        let status = node.status().map_err(|failure| format!("the node's status: {failure}"))?;
        let stats = node.replica.store().stats().map_err(|error| format!("the store's size: {error}"))?;
        let mut now = registry(&node.identity);
        let changes = ConstCounter::new(node.metrics.leaders.changes());
        now.register(
            "raft_leader_changes",
            "How often another node led than before, as this one saw it",
            changes,
        );
        tenants(&mut now, *node.metrics.totals.lock(), *node.metrics.expiry.lock());
        raft(&mut now, &status);
        let leads = status.role == Role::Leader.as_str() && node.confirmed.within(CONFIRMED_WITHIN);
        let help = "1 while the node leads its region, and a majority has just confirmed that";
        now.register("raft_leads", help, gauge(leads.into()));
        storage(&mut now, &status, &stats);
        room(&mut now, &node.disk);
        security(&mut now, &status);
        peers(&mut now, node, &status);
        alarms(&mut now, node, &status);
        Ok(now)
    }

    fn checks(&self) -> Vec<Check> {
        let node = &self.0;
        let survey = node.metrics.survey.lock().clone();
        let security = node.own.security();
        let led = match node.replica.leader() {
            _ if survey.count(Name::NoQuorum) > 0 => Found::Unready(
                "most of the region's voters do not answer; start them, or set raft.moved if they have moved",
            ),
            None => Found::Unready("none is known; was the region formed, and do most of its nodes run?"),
            Some(id) if id == node.identity.node_id && !node.confirmed.within(CONFIRMED_WITHIN) => {
                Found::Unready("this node takes itself for it, and no majority confirms that")
            }
            Some(_) => Found::Well,
        };
        let recorded = !matches!(node.audit.trail().status().state, pi_audit::State::Failing { .. });
        vec![
            Check::new("running", !node.shutdown.is_requested(), Found::Unready("the node is stopping")),
            Check::new(
                "in service",
                !node.is_drained(),
                Found::Unready("the node is drained; restart or undrain it"),
            ),
            Check { name: "member".to_owned(), found: membership(node) },
            Check::new(
                "certificate",
                !security.has_expired(),
                Found::Unready("it has expired; replace its files"),
            ),
            Check::new(
                "certificate files",
                security.failure().is_none(),
                Found::Noted("they cannot be used; see the log"),
            ),
            Check { name: "leader".to_owned(), found: led },
            // A full disk goes on to serve what is there, and no other node of a region of full disks is better off.
            Check::new(
                "disk",
                !node.disk.is_short() && node.disk.full().is_none(),
                Found::Noted(
                    "it is full, or so many of the region's are that it does not grow (/usr/share/doc/pi-secrets/operating/bad-days.md)",
                ),
            ),
            // A region whose KMS is down still lists and deletes: its nodes stay in service.
            Check::new(
                "payloads sealed",
                node.sealing.can_seal(),
                Found::Noted(
                    "nothing is created or updated while the KMS is unwell or a seed is missing (/usr/share/doc/pi-secrets/operating/sealing.md)",
                ),
            ),
            Check::new(
                "payloads open",
                node.sealing.can_open(),
                Found::Noted(
                    "not while the KMS is unwell or a seed is missing (/usr/share/doc/pi-secrets/operating/sealing.md)",
                ),
            ),
            Check::new(
                "audit trail",
                recorded,
                Found::Noted(
                    "it cannot be written, and no payload leaves (/usr/share/doc/pi-secrets/operating/audit.md)",
                ),
            ),
        ]
    }
}

fn membership<S: Store>(node: &Node<S>) -> Found {
    if node.metrics.survey.lock().removed {
        Found::Unready("the node was removed from its region; stop it")
    } else if node.replica.members().nodes.contains_key(&node.identity.node_id) {
        Found::Well
    } else {
        Found::Unready(
            "the node belongs to no region yet: `pi cluster add-node`; if it lost its disk, `pi cluster replace-node`; \
             only for a new region, `pi cluster form`",
        )
    }
}

/// What alert rules need beside the node's own numbers.
fn alarms<S: Store>(now: &mut Registry, node: &Node<S>, status: &StatusResponse) {
    let (survey, alarms) = (node.metrics.survey.lock().clone(), Family::<Labels<1>, Gauge>::default());
    for name in Name::ALL {
        alarms.get_or_create(&[("alarm", name.as_str().to_owned())]).set(survey.count(*name) as i64);
    }
    now.register("alarms", "Alarms of `pi cluster status` by name, as this node sees its region", alarms);
    for (name, help, value) in [
        (
            "member",
            "1 while the node belongs to a formed region and was not removed",
            membership(node) == Found::Well,
        ),
        ("backup_failing", "1 while the node's scheduled backup fails", !status.backup_failure.is_empty()),
        (
            "certificate_files_failing",
            "1 while the certificate files cannot be used; the node would not start with them",
            !status.certificate_failure.is_empty(),
        ),
    ] {
        now.register(name, help, gauge(value.into()));
    }
    let help = "Time between two scheduled backups; 0 without a schedule";
    now.register_with_unit("backup_interval", help, Unit::Seconds, gauge(node.backups.every_s()));
    let help = "Audit records that were not forwarded yet; 0 without forwarding";
    now.register("audit_forward_pending_records", help, gauge(node.audit.forward_pending()));
}

/// Numbers of ours are below 2^63; a file system that says otherwise has enough.
fn gauge(value: u64) -> ConstGauge {
    ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX))
}

fn tenants(now: &mut Registry, totals: Totals, expiry: Expiry) {
    for (name, help, value) in [
        ("tenants", "Tenants that have a secret or a pod in the region", totals.tenants),
        ("secrets", "Secrets in the region", totals.secrets),
        ("pods", "Pods in the region", totals.pods),
        (
            "secrets_expiring",
            "Secrets with a registry credential in the last tenth of its time, where it tells its end",
            expiry.expiring,
        ),
        ("secrets_expired", "Secrets with a registry credential that has ended", expiry.expired),
    ] {
        now.register(name, help, gauge(value));
    }
    let full = Family::<Labels<1>, Gauge>::default();
    for (kind, tenants) in [("secrets", totals.full_of_secrets), ("pods", totals.full_of_pods)] {
        full.get_or_create(&[("kind", kind.to_owned())]).set(i64::try_from(tenants).unwrap_or(i64::MAX));
    }
    now.register("tenants_at_quota", "Tenants that have as many secrets, or pods, as they may", full);
}

fn raft(now: &mut Registry, status: &StatusResponse) {
    let role = Family::<Labels<1>, Gauge>::default();
    for name in
        [Role::Leader, Role::Follower, Role::Candidate, Role::Learner, Role::Shutdown].map(Role::as_str)
    {
        role.get_or_create(&[("role", name.to_owned())]).set(i64::from(status.role == name));
    }
    now.register("raft_role", "1 for what the node is in its region's group, 0 for what it is not", role);
    let members = Family::<Labels<1>, Gauge>::default();
    for (kind, list) in [("voter", &status.voters), ("learner", &status.learners)] {
        members
            .get_or_create(&[("kind", kind.to_owned())])
            .set(i64::try_from(list.len()).unwrap_or(i64::MAX));
    }
    now.register("raft_members", "The region's nodes, as this one knows them", members);
    for (name, help, value) in [
        ("raft_term", "The term that the node is in", status.term),
        ("raft_leader_id", "The leader's node id; 0 when none is known", status.leader_id),
        ("raft_last_log_index", "The last entry in the log", status.last_log_index),
        ("raft_committed_index", "The last entry known to be committed", status.committed_index),
        ("raft_applied_index", "The last entry applied to the state", status.applied_index),
        ("raft_snapshot_index", "The last entry in the current snapshot", status.snapshot_index),
        ("raft_purged_index", "The last entry removed from the log", status.purged_index),
        ("revision", "The region's revision, as far as the node has applied it", status.revision),
        (
            "drained",
            "1 once an operator has drained the node, until it is restarted or undrained",
            status.drained.into(),
        ),
    ] {
        now.register(name, help, gauge(value));
    }
}

fn storage(now: &mut Registry, status: &StatusResponse, stats: &Stats) {
    for (name, help, value) in [
        ("disk_free", "Room on the file system of the data directory", status.disk_free_bytes),
        ("storage_log_files", "Size of the log's files", stats.log_file_bytes),
        ("storage_state_files", "Size of the state's files", stats.state_file_bytes),
        ("storage_memtables", "Memory of what is in the write-ahead log alone", stats.memtable_bytes),
        ("storage_block_cache", "Memory of the cache of what was read", stats.block_cache_bytes),
        (
            "storage_table_readers",
            "Memory of open files' indexes outside the cache",
            stats.table_reader_bytes,
        ),
    ] {
        now.register_with_unit(name, help, Unit::Bytes, gauge(value));
    }
    let help = "Moments of the state that are kept: the snapshot, those being sent, long reads";
    now.register("storage_pinned_views", help, gauge(stats.pinned_views));
}

fn room(now: &mut Registry, disk: &Disk) {
    let help = "With less room than this the disk counts as full";
    now.register_with_unit("disk_floor", help, Unit::Bytes, gauge(disk.levels().floor));
    let help = "1 while the node leads and refuses what makes the region larger, because disks are full";
    now.register("writes_refused", help, gauge(disk.full().is_some().into()));
}

/// What the node knows of the region's other voters.
fn peers<S: Store>(now: &mut Registry, node: &Node<S>, status: &StatusResponse) {
    let (clocks, reach) = (Family::<Labels<1>, Gauge>::default(), Family::<Labels<1>, Gauge>::default());
    let ahead_ms = node.clock.ahead_ms();
    for peer in status.voters.iter().map(|voter| voter.id).filter(|id| *id != status.node_id) {
        let labels = [("peer", peer.to_string())];
        if let Some(ahead_ms) = ahead_ms.get(&peer) {
            clocks.get_or_create(&labels).set(ahead_ms / 1_000);
        }
        reach.get_or_create(&labels).set(status.out_of_reach.contains(&peer).into());
    }
    let help = "How far the clock of another node is ahead of this one's, by the last comparison";
    now.register_with_unit("clock_peer_ahead", help, Unit::Seconds, clocks);
    let help = "1 while a gateway that reaches this node does not reach another one";
    now.register("peer_out_of_reach", help, reach);
}

fn security(now: &mut Registry, status: &StatusResponse) {
    let (seal, audit) = (status.seal.clone().unwrap_or_default(), status.audit.clone().unwrap_or_default());
    for (name, help, value) in [
        (
            "seal_healthy",
            "1 while the KMS answers well",
            seal.state == pi_seal::health::State::Healthy.as_str(),
        ),
        ("seal_seals", "1 while payloads are taken: a seed is open, and the KMS well enough", seal.seals),
        ("seal_opens", "1 while payloads can be opened", seal.opens),
        (
            "audit_failing",
            "1 while the audit trail cannot be written, and no payload leaves",
            audit.state == "failing",
        ),
        (
            "audit_no_reserve",
            "1 while no room is reserved for the trail's next file",
            !audit.no_reserve.is_empty(),
        ),
    ] {
        now.register(name, help, gauge(value.into()));
    }
    let help = "Records in the node's audit trail since its first";
    now.register("audit_records", help, ConstCounter::new(audit.sequence));
    let end_s = u64::try_from(status.certificate_end_ms / 1_000).unwrap_or_default();
    let help =
        "When the node's certificate or an authority's ends, whichever is first, since 1970; 0 in plaintext";
    now.register_with_unit("certificate_end_timestamp", help, Unit::Seconds, gauge(end_s));
    let last_s = u64::try_from(status.last_backup_ms / 1_000).unwrap_or_default();
    let help = "When the node's last good backup by schedule was taken, since 1970; 0 when there is none";
    now.register_with_unit("backup_last_timestamp", help, Unit::Seconds, gauge(last_s));
}
