//! The metrics that are read at each scrape into a new registry, `now`. Most come from the status.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use pi_health::health;
use pi_health::states::{AuditState, Reports as _};
use pi_net::monitor::CheckResult;
use pi_net::monitor::count::Labels;
use pi_proto::admin::v1::StatusResponse;
use pi_proto::alarm::Name;
use pi_raft::store::Stats;
use pi_raft::{NodeId, Role};
use pi_state::query::Totals;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::{Registry, Unit};

use super::totals::Expiry;
use super::{CONFIRMED_WITHIN, Monitoring};
use crate::disk::Disk;
use crate::operations::backup::Backups;

pub(super) fn measure(monitoring: &Monitoring) -> Result<Registry, String> {
    let node = &monitoring.node;
    let core = &monitoring.node.core;
    let status = node.node_status().map_err(|failure| format!("cannot read the node's status: {failure}"))?;
    let stats = core
        .replica()
        .store()
        .stats()
        .map_err(|error| format!("cannot read the database's size: {error}"))?;

    let mut now = crate::metrics::registry(core.identity());
    let help = "Leader changes seen by this node";
    now.register("raft_leader_changes", help, ConstCounter::new(monitoring.leaders.changes()));
    tenants(&mut now, *monitoring.totals.lock(), *monitoring.expiry.lock());
    raft(&mut now, &status);

    // A leader that is cut off still has the role, so also require a recent confirmation.
    let leads = status.is(Role::Leader) && core.confirmed_within(CONFIRMED_WITHIN);
    let help = "1 if this node is the leader and has recently heard from a majority of the nodes";
    now.register("raft_leads", help, gauge(leads));

    storage(&mut now, &status, &stats, &node.local.disk);
    security(&mut now, &status);
    backups(&mut now, &status, &node.backups);
    super::credentials::register(&mut now, core);
    peers(&mut now, &status, &core.clock().ahead_ms());
    speed(&mut now, &status);
    alarms(&mut now, &status, monitoring);
    Ok(now)
}

/// A constant gauge that saturates at `i64::MAX`. Only a file system's free space can exceed that.
fn gauge(value: impl TryInto<i64>) -> ConstGauge {
    ConstGauge::new(value.try_into().unwrap_or(i64::MAX))
}

/// One gauge for each value of `label`.
fn family(
    label: &'static str,
    values: impl IntoIterator<Item = (impl ToString, impl TryInto<i64>)>,
) -> Family<Labels<1>, Gauge> {
    let family = Family::<Labels<1>, Gauge>::default();
    for (name, value) in values {
        family.get_or_create(&[(label, name.to_string())]).set(value.try_into().unwrap_or(i64::MAX));
    }
    family
}

fn tenants(now: &mut Registry, totals: Totals, expiry: Expiry) {
    now.register("tenants", "Tenants that have a secret or a pod in the region", gauge(totals.tenants));
    now.register("secrets", "Secrets in the region", gauge(totals.secrets));
    now.register("pods", "Pods in the region", gauge(totals.pods));
    let help = "Secrets with a registry login that has less than 10% of its lifetime left";
    now.register("secrets_expiring", help, gauge(expiry.expiring));
    let help = "Secrets with an expired registry login";
    now.register("secrets_expired", help, gauge(expiry.expired));
    let full = family("kind", [("secrets", totals.full_of_secrets), ("pods", totals.full_of_pods)]);
    now.register(
        "tenants_at_quota",
        "Tenants that have reached their quota, by kind (secrets or pods)",
        full,
    );
}

fn raft(now: &mut Registry, status: &StatusResponse) {
    let roles = [Role::Leader, Role::Follower, Role::Candidate, Role::Learner, Role::Shutdown];
    let role = family("role", roles.map(|role| (role.as_str(), status.is(role))));
    now.register("raft_role", "1 for the node's current Raft role, 0 for the other roles", role);
    let members = family("kind", [("voter", status.voters.len()), ("learner", status.learners.len())]);
    now.register(
        "raft_members",
        "Members of the region known to this node, by kind (voter or learner)",
        members,
    );
    for (name, help, value) in [
        ("raft_term", "The node's current Raft term", status.term),
        ("raft_leader_id", "The leader's node id; 0 if no leader is known", status.leader_id),
        ("raft_last_log_index", "Index of the last entry in the Raft log", status.last_log_index),
        ("raft_committed_index", "Index of the last committed Raft log entry", status.committed_index),
        ("raft_applied_index", "Index of the last applied Raft log entry", status.applied_index),
        (
            "raft_snapshot_index",
            "Index of the last Raft log entry in the current snapshot",
            status.snapshot_index,
        ),
        ("raft_purged_index", "Index of the last entry purged from the Raft log", status.purged_index),
        ("revision", "The latest revision of the region that this node has applied", status.revision),
    ] {
        now.register(name, help, gauge(value));
    }
    let help = "1 if the node is drained";
    now.register("drained", help, gauge(status.drained));
}

fn storage(now: &mut Registry, status: &StatusResponse, stats: &Stats, disk: &Disk) {
    let mut bytes = |name, help, value| now.register_with_unit(name, help, Unit::Bytes, gauge(value));
    bytes("disk_free", "Free space on the file system of the data directory", status.disk_free_bytes);
    bytes("storage_log_files", "Size of the Raft log's files", stats.log_file_bytes);
    bytes(
        "storage_state_files",
        "Size of the node's database files, excluding the Raft log",
        stats.state_file_bytes,
    );
    bytes("storage_memtables", "Memory used by RocksDB memtables", stats.memtable_bytes);
    bytes("storage_block_cache", "Memory used by the RocksDB block cache", stats.block_cache_bytes);
    let help = "Memory used by RocksDB table readers, excluding the block cache";
    bytes("storage_table_readers", help, stats.table_reader_bytes);
    let help = "Number of RocksDB snapshots that are currently open";
    now.register("storage_pinned_views", help, gauge(stats.pinned_views));
    let help = "Free space below which the disk counts as full";
    now.register_with_unit("disk_floor", help, Unit::Bytes, gauge(disk.levels().floor));
    let help = "1 if this node is the leader and refuses creates and updates because disks are full";
    now.register("writes_refused", help, gauge(disk.full().is_some()));
}

fn security(now: &mut Registry, status: &StatusResponse) {
    let seal = status.seal.clone().unwrap_or_default();
    let audit = status.audit.clone().unwrap_or_default();

    let healthy = seal.is(pi_seal::health::State::Healthy);
    now.register("seal_healthy", "1 if the key provider is healthy", gauge(healthy));
    let help = "1 if the node can encrypt payloads";
    now.register("seal_seals", help, gauge(seal.seals));
    now.register("seal_opens", "1 if the node can decrypt payloads", gauge(seal.opens));

    let help = "1 if the node cannot write its audit trail and therefore refuses to return payloads";
    now.register("audit_failing", help, gauge(audit.is(AuditState::Failing)));
    let help = "1 if the node could not preallocate disk space for its next audit trail file";
    now.register("audit_no_reserve", help, gauge(!audit.no_reserve.is_empty()));
    let help = "Records written to the node's audit trail since it was created";
    now.register("audit_records", help, ConstCounter::new(audit.sequence));

    let end_s = u64::try_from(status.certificate_end_ms / 1_000).unwrap_or_default();
    let help = "Earliest expiry (Unix time) of the node's TLS certificate and its CA certificates; 0 \
         without TLS";
    now.register_with_unit("certificate_end_timestamp", help, Unit::Seconds, gauge(end_s));
    let warn_s = u64::try_from(status.certificate_warn_ms / 1_000).unwrap_or_default();
    let help = "Unix time from which the node warns that its certificate or a CA expires; 0 without TLS";
    now.register_with_unit("certificate_warning_timestamp", help, Unit::Seconds, gauge(warn_s));
}

/// If both the node and the Helm chart's CronJob take backups, the time and the interval are those
/// of the schedule that is overdue first, so that neither hides the other from an alert.
fn backups(now: &mut Registry, status: &StatusResponse, backups: &Backups) {
    let seconds = |time_ms: i64| u64::try_from(time_ms / 1_000).unwrap_or_default();
    let own = (seconds(status.last_backup_ms), backups.every_s());
    let reported = status.reported_backups.unwrap_or_default();
    let reported = (seconds(reported.last_ms), reported.every_s);

    let scheduled = [own, reported].into_iter().filter(|(_, every_s)| *every_s > 0);
    let (last_s, every_s) =
        scheduled.min_by_key(|(last_s, every_s)| last_s + 2 * every_s).unwrap_or(reported);

    let help = "Unix time of the data in the last successful scheduled backup, of the node or of the Helm \
         chart's CronJob; 0 if there is none";
    now.register_with_unit("backup_last_timestamp", help, Unit::Seconds, gauge(last_s));
    let help = "Interval between scheduled backups; 0 if none are scheduled";
    now.register_with_unit("backup_interval", help, Unit::Seconds, gauge(every_s));
    let help = "1 if the node's last scheduled backup failed";
    now.register("backup_failing", help, gauge(!backups.failure().is_empty()));
}

fn peers(now: &mut Registry, status: &StatusResponse, ahead_ms: &BTreeMap<NodeId, i64>) {
    let peers = || status.voters.iter().map(|voter| voter.id).filter(|id| *id != status.node_id);
    let clocks = family("peer", peers().filter_map(|id| Some((id, ahead_ms.get(&id)? / 1_000))));
    let reach = family("peer", peers().map(|id| (id, status.out_of_reach.contains(&id))));
    let help = "How far the peer's clock is ahead of this node's clock";
    now.register_with_unit("clock_peer_ahead", help, Unit::Seconds, clocks);
    let help = "1 if a gateway reports that it cannot reach the peer";
    now.register("peer_out_of_reach", help, reach);
}

fn speed(now: &mut Registry, status: &StatusResponse) {
    let Some(speed) = &status.speed else { return };
    let syncs = health::disks(speed).map(|(name, disk)| (name, health::sync_ms(disk)));
    let help = "Median duration of recent fsync calls, by disk (Raft log or audit trail). During a stall \
         (1 s or more), shows the latest call's duration";
    now.register_with_unit("disk_sync", help, Unit::Seconds, durations("disk", syncs));

    let peers = status.voters.iter().chain(&status.learners).filter(|peer| peer.id != status.node_id);
    let round_trips = peers.map(|peer| (peer.id, speed.round_trip_ms.get(&peer.id).copied().unwrap_or(0)));
    let help = "Median recent round-trip time to the peer; 0 if the peer is unreachable";
    now.register_with_unit("peer_round_trip", help, Unit::Seconds, durations("peer", round_trips));

    let help = "Percentage of time that the node's tasks are delayed by CPU starvation";
    now.register("starved_percent", help, gauge(speed.starved_percent));
}

/// One gauge in seconds for each value of `label`, from milliseconds.
fn durations(
    label: &'static str,
    values_ms: impl IntoIterator<Item = (impl ToString, u64)>,
) -> Family<Labels<1>, Gauge<f64, AtomicU64>> {
    let family = Family::<Labels<1>, Gauge<f64, AtomicU64>>::default();
    for (name, ms) in values_ms {
        family.get_or_create(&[(label, name.to_string())]).set(Duration::from_millis(ms).as_secs_f64());
    }
    family
}

fn alarms(now: &mut Registry, status: &StatusResponse, monitoring: &Monitoring) {
    let node = &monitoring.node;
    let survey = monitoring.survey.lock().clone();
    let alarms = family("alarm", Name::ALL.iter().map(|name| (name.as_str(), survey.count(*name))));
    now.register("alarms", "Active alarms in the region by name, as in `pi cluster status`", alarms);
    let help = "1 if the node is a member of a region";
    now.register("member", help, gauge(monitoring.membership() == CheckResult::Passed));
    let help = "1 if the node cannot load its certificate files and would fail to restart";
    now.register("certificate_files_failing", help, gauge(!status.certificate_failure.is_empty()));
    let help = "Audit records waiting to be forwarded; 0 if forwarding is off";
    now.register("audit_forward_pending_records", help, gauge(node.local.audit.trail().forward_pending()));
}
