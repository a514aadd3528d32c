//! Derives a region's alarms and their remedies, as a pure function of its nodes' statuses.

use std::collections::{BTreeMap, BTreeSet};

use pi_proto::admin::v1::{Alarm, StatusResponse};
use pi_proto::alarm::{Name, alarm};
use pi_proto::{reason, restart};
use pi_raft::NodeId;
use pi_seal::health::State as ProviderState;
use pi_transport::PeerError;

use crate::advice::{Region, Setup};
use crate::disk::{Levels, full_disks};
use crate::health::{Health, NodeHealth};
use crate::leadership::Defect;
use crate::quorum::majority;
use crate::states::Reports as _;
use crate::{Inspection, PEER_TIMEOUT, certificates, slow};

/// The largest tolerated clock skew. It is more than a poll takes, and less than the leeway of
/// tokens (30 s) and request ids (60 s).
pub const TOLERATED_MS: i64 = 5_000;

/// About ten seconds of a busy region's log. A node that lags more is not keeping up.
const BEHIND_MAX: u64 = 10_000;

/// All alarms of a region: first those of the region as a whole, then each node's.
pub fn alarms(seen: &Inspection, region: &str) -> Vec<Alarm> {
    let health = &seen.health();
    let region = Region { name: region, setup: seen.setup, has_majority: health.voters_missing() == 0 };
    let mut all = check_region(seen, health, region);
    all.extend(check_changes(seen, health));
    all.extend(crate::revocations::alarms(seen, health, region));
    all.extend(check_contacts(seen, region));
    all.extend(certificates::check_gateways(seen));
    all.extend(crate::issuers::alarms(seen));
    all.extend(crate::loaded::alarms(seen));
    all.extend(crate::backups::check_reports(seen, region));

    let voters = all_voters(health);
    for node in &seen.nodes {
        let id = node.id;
        if let (Err(silence), None) = (&node.status, &node.brief) {
            // If our own data directory was replaced, all peers refuse us. Blame us, and only once.
            let id = silence.node_with_other_store().unwrap_or(id);
            let alarm = unreachable_alarm(silence, id, region);
            if !all.iter().any(|other| other.name == alarm.name && other.node_id == id) {
                all.push(alarm);
            }
            continue;
        }

        if !voters.contains(&id) {
            let text = format!("node {id} receives the Raft log, but is not a voter");
            let remedy = format!(
                "to make the node a voter, {}. To remove it, {}",
                region.change(&format!("add-node {id}"), &format!("keep {id} in `nodes`")),
                region.change(&format!("remove-node {id}"), &format!("move {id} to `removed`"))
            );
            all.push(alarm(Name::NoVote, id, text, remedy));
        }
        if let Ok(status) = &node.status {
            all.extend(check_disk(status.disk_free_bytes, seen.limits.room, id, region));
            all.extend(check_status(status, id, &health.nodes[&id], region));
            all.extend(check_stored_seeds(status, id, region));
            all.extend(certificates::check_node(status, id, region, seen.now_ms));
            all.extend(check_drained(status, &all, region));
        }
        all.extend(slow::alarms(health, id, region));
        all.extend(check_fitness(health, id, region));
    }
    all
}

fn all_voters(health: &Health) -> BTreeSet<NodeId> {
    health.voter_sets().into_iter().flatten().collect()
}

/// The alarm of a region that has too few voters, or no leader.
fn check_majority(health: &Health, region: Region<'_>) -> Option<Alarm> {
    let voters = all_voters(health);
    let count = voters.len();
    let is_up = |id: &NodeId| health.nodes.contains_key(id);
    let down: Vec<_> = voters.iter().filter(|id| !is_up(id)).map(u64::to_string).collect();

    if !region.has_majority {
        return Some(no_quorum(health, &down, region));
    }

    if health.leader.is_none() && count > 0 {
        let text = "a majority of voters is up, but there is no leader".to_owned();
        let unrecorded = health.members.unrecorded().into_iter().find(is_up);
        let remedy = match unrecorded {
            Some(id) if !down.is_empty() => format!(
                "start node {} so that a leader can be elected. The region was just restored from a \
                 backup, so node {id} cannot vote yet. If you cannot start another node, {}",
                down.join(" or "),
                region.recover()
            ),
            _ => "an election may be in progress: retry in a second. If there is still no leader, check the \
                 nodes' logs"
                .to_owned(),
        };
        return Some(alarm(Name::NoLeader, 0, text, remedy));
    }

    let text = format!("the region has only {count} voter(s), so one failure would stop it");
    let remedy =
        format!("add nodes until there are three voters: {}", region.change("add-node", "list them"));
    (down.is_empty() && (1..3).contains(&count)).then(|| alarm(Name::NoRedundancy, 0, text, remedy))
}

/// The alarm of a region that has too few voters. `down` has the ids of those that do not answer.
fn no_quorum(health: &Health, down: &[String], region: Region<'_>) -> Alarm {
    let voters = all_voters(health);
    let count = voters.len();
    let missing = health.voters_missing();

    let mut causes = Vec::new();
    if !down.is_empty() {
        causes.push(format!("{} of {count} voters do not answer (nodes {})", down.len(), down.join(", ")));
    }
    for id in voters.iter().filter(|id| health.is_reverted(**id)) {
        causes.push(format!("node {id} does not count because it has lost data"));
    }
    let text = format!(
        "the region is unavailable: {}. At least {} voters must be up",
        causes.join(", and "),
        majority(count)
    );

    // The restored node has the only copy. If it is down, it must keep its data directory.
    let restored_answers = health.members.voters.iter().all(|id| health.nodes.contains_key(id));
    let remedy = if health.members.awaits_voters() && restored_answers {
        format!(
            "the region was just restored from a backup and needs a majority of its nodes. Start \
             {missing} of the missing nodes with empty data directories \
             (/usr/share/doc/pi-secrets/operating/backups.md)"
        )
    } else if down.len() < missing {
        format!(
            "no node can be replaced without a quorum. Start {missing} of these nodes with their original \
             data directories. If those are lost, {}, and count no node that has lost data as a survivor",
            region.recover()
        )
    } else {
        let caution = match region.setup {
            Setup::Chart => "Never delete their claims: that loses acknowledged writes",
            Setup::SingleCommands | Setup::ClusterFile => {
                "Never run `pi-region init` on them: that loses acknowledged writes. If their addresses \
                 changed, set `raft.moved` (/usr/share/doc/pi-secrets/operating/scaling.md)"
            }
        };
        format!(
            "start {missing} of the missing nodes with their existing data directories. {caution}. If most \
             disks are permanently lost, {}",
            region.recover()
        )
    };
    alarm(Name::NoQuorum, 0, text, remedy)
}

fn check_region(seen: &Inspection, health: &Health, region: Region<'_>) -> Vec<Alarm> {
    let mut all = Vec::from_iter(check_majority(health, region));
    let mut raise = |name, text: String, remedy: &str| all.push(alarm(name, 0, text, remedy));

    let storing = seen.answering().filter(|(id, _)| !health.is_reverted(*id));
    let free = storing.map(|(id, status)| (id, status.disk_free_bytes)).collect();
    // Without a majority, `NO_QUORUM` already explains why writes fail.
    if region.has_majority
        && let Some(full) = full_disks(&seen.members.voter_sets, &free, seen.limits.room, None)
    {
        let why = format!("{} of {} nodes are out of disk space", full.nodes.len(), full.voters);
        let remedy = "enlarge the full nodes' disks, or delete files outside their data directories; writes \
             then resume automatically \
             (/usr/share/doc/pi-secrets/reference/alarms.md#disks-that-fill-up)";
        raise(Name::DiskFull, format!("creates and updates are refused: {why}"), remedy);
    }

    // While one node can handle payloads, the others only raise their own `SEAL_FAILS`.
    let seals: Vec<_> = seen.answering().filter_map(|(_, status)| status.seal.as_ref()).collect();
    let refused = [
        (
            "no node can encrypt payloads, so secrets cannot be created or updated",
            seals.iter().any(|seal| seal.seals),
        ),
        (
            "no node can decrypt payloads, so pulls of private images fail",
            seals.iter().any(|seal| seal.opens),
        ),
    ];
    for (text, any) in refused {
        if !any && !seals.is_empty() {
            let remedy = "fix the KMS or the nodes' key files; the nodes then recover automatically \
                 (/usr/share/doc/pi-secrets/operating/sealing.md)";
            raise(Name::PayloadsRefused, text.to_owned(), remedy);
        }
    }

    if let Some(text) = clocks_differ(seen) {
        let remedy = "check every node's clock against a trusted time source before you change a clock. \
             Clocks that agree with each other can still be wrong \
             (/usr/share/doc/pi-secrets/operating/clocks.md)";
        raise(Name::ClocksDiffer, text, remedy);
    }

    if let Some((one, other, index)) = states_differ(seen) {
        let text = format!(
            "data inconsistency: nodes {one} and {other} have different data at Raft log entry {index}"
        );
        let remedy = "one of the two nodes has corrupt data. Leave both running, copy both data \
             directories, and report a bug";
        raise(Name::StatesDiffer, text, remedy);
    }
    all
}

fn check_changes(seen: &Inspection, health: &Health) -> Option<Alarm> {
    let cause = &seen.status(health.leader?.0)?.changes_refused;
    let remedy = "fix the cause of the failed writes (/usr/share/doc/pi-secrets/reference/alarms.md); the \
         alarm clears after the next successful write";
    (!cause.is_empty())
        .then(|| alarm(Name::ChangesRefused, 0, format!("recent writes failed: {cause}"), remedy))
}

/// One alarm for each gateway whose contacts are outdated. The setting and the API call them
/// `seeds`.
fn check_contacts(seen: &Inspection, region: Region<'_>) -> Vec<Alarm> {
    let reports: BTreeSet<_> = seen.answering().flat_map(|(_, status)| &status.outdated_seeds).collect();
    let members: Vec<_> = seen.members.nodes.values().map(|member| &member.client_address).collect();
    let of_gateway = |report| {
        let text = format!("{report}. If the gateway restarts, it may be unable to reach the region");
        let remedy = match region.setup {
            Setup::SingleCommands => format!(
                "set `seeds = {members:?}` in the gateway's configuration, and run `systemctl reload pi-gateway`"
            ),
            setup => format!(
                "check that the cluster file lists the nodes of region {region}, then {}{}",
                setup.deliver(),
                if setup == Setup::Chart { " for that gateway's release" } else { "" }
            ),
        };
        alarm(Name::ContactsOutdated, 0, text, remedy)
    };
    reports.into_iter().map(of_gateway).collect()
}

/// Describes each clock's offset from the earliest one, if the skew exceeds the tolerance.
fn clocks_differ(seen: &Inspection) -> Option<String> {
    let clocks: Vec<_> = seen.answering().map(|(id, status)| (id, status.clock_ms)).collect();
    let (first, first_ms) = *clocks.iter().min_by_key(|(_, clock)| clock)?;
    // The nodes read their clocks up to one status timeout apart.
    let tolerated_ms = TOLERATED_MS + PEER_TIMEOUT.as_millis() as i64;
    if clocks.iter().all(|(_, clock)| clock - first_ms <= tolerated_ms) {
        return None;
    }

    let others = clocks.iter().filter(|(id, _)| *id != first);
    let others: Vec<_> = others
        .map(|(id, clock)| format!("node {id} is {} s ahead of node {first}", (clock - first_ms) / 1_000))
        .collect();
    Some(format!("the nodes' clocks differ: {}", others.join(", ")))
}

/// Finds two nodes that report different state digests at the same log index.
fn states_differ(seen: &Inspection) -> Option<(NodeId, NodeId, u64)> {
    let mut at: BTreeMap<u64, (NodeId, &str)> = BTreeMap::new();
    for (id, status) in seen.answering() {
        let (first, digest) = *at.entry(status.applied_index).or_insert((id, &status.state_digest));
        if digest != status.state_digest {
            return Some((first, id, status.applied_index));
        }
    }
    None
}

fn unreachable_alarm(silence: &PeerError, id: NodeId, region: Region<'_>) -> Alarm {
    let replace = region.replace(id);
    let start = format!("start the node ({})", region.setup.service("start", id));
    let (name, remedy) = match silence.reason.as_deref() {
        Some(reason::OTHER_STORE) => {
            (Name::DataLost, format!("restart the node with its original data directory, or {replace}"))
        }
        // The Raft group ids differ, so one of the two nodes has data from before a restore.
        Some(reason::OTHER_GROUP) => {
            let guide = "/usr/share/doc/pi-secrets/operating/backups.md";
            (
                Name::DataLost,
                format!(
                    "one node still has data from before the region was restored or recovered. Stop that \
                     node, and add it again with an empty data directory ({guide})"
                ),
            )
        }
        _ if !region.has_majority => (Name::NodeSilent, start),
        _ => {
            let if_moved = region.if_moved(id);
            (Name::NodeSilent, format!("{start}. If the node's disk or machine is lost, {replace}{if_moved}"))
        }
    };

    let text = if name == Name::DataLost {
        format!("node {id} has the wrong data directory, so the other nodes reject it: {}", silence.text)
    } else {
        format!("node {id} does not answer: {}", silence.text)
    };
    alarm(name, id, text, remedy)
}

fn check_disk(free: u64, room: Levels, id: NodeId, region: Region<'_>) -> Option<Alarm> {
    let free_mib = free >> 20;
    let (name, text) = if free < room.recovered() {
        let needed = room.recovered() >> 20;
        (
            Name::DiskFull,
            format!(
                "node {id} has {free_mib} MiB free on its data disk, but needs at least {needed} MiB. \
                 Until space is freed, other nodes are preferred as leader"
            ),
        )
    } else if free < room.low() {
        (Name::DiskLow, format!("node {id} has {free_mib} MiB free on its data disk"))
    } else {
        return None;
    };
    // In a pod, no shell can delete files, and a replacement would get a volume of the same size.
    let repair = match region.setup {
        Setup::Chart => format!("enlarge the node's claim data-pi-node-{id}-0"),
        Setup::SingleCommands | Setup::ClusterFile => format!(
            "enlarge the disk, delete files outside the data directory, or replace the node: {}",
            region.replace(id)
        ),
    };
    let remedy = format!("{repair} (/usr/share/doc/pi-secrets/reference/alarms.md#disks-that-fill-up)");
    Some(alarm(name, id, text, remedy))
}

/// Raises `UNFIT_TO_LEAD`, unless the node is only drained (barred from leading by an operator) or
/// lacks an OIDC issuer's keys. Those have their own alarms.
fn check_fitness(health: &Health, id: NodeId, region: Region<'_>) -> Option<Alarm> {
    let has_own_alarm = |defect: Defect| matches!(defect, Defect::Drained | Defect::NoKeys(_));
    if health.defects(id).into_iter().all(has_own_alarm) {
        return None;
    }

    let why = health.describe_defects(id);
    let leads = health.leader.is_some_and(|(leader, _)| leader == id);
    let text = if leads {
        format!("node {id} is unhealthy: {why}. It stays leader until a healthier node can be elected")
    } else {
        format!("node {id} is unhealthy: {why}. Other nodes are preferred as leader")
    };
    let mut remedy = format!("fix the reported problem on node {id}, or {}", region.replace(id));
    if health.nodes[&id].gateways.missing > 0 {
        remedy += region.setup.if_out_of_reach();
    }
    Some(alarm(Name::UnfitToLead, id, text, remedy))
}

/// Raises `KMS_REFUSES_SEED`. The nodes test their seeds at different times, so one status cannot
/// show whether all are affected, and the remedy covers both cases.
fn check_stored_seeds(status: &StatusResponse, id: NodeId, region: Region<'_>) -> Option<Alarm> {
    let cause = Some(&status.seal.as_ref()?.seed_refusal).filter(|cause| !cause.is_empty())?;
    let text = format!(
        "the KMS key of node {id} was probably replaced, so a restart would leave the node unable \
         to read secrets. The KMS decrypts new encryption seeds, but not a stored one: {cause}"
    );
    let remedy = format!(
        "restart no node. If every running node has this alarm or SEAL_FAILS within five minutes, run \
         `pi cluster rotate-key -r {region}`, and then take a new backup: \
         `pi cluster backup -r {region} --output FILE`. Otherwise repair the KMS plugin of node {id} \
         (/usr/share/doc/pi-secrets/operating/sealing.md#the-kms-key-was-replaced)"
    );
    Some(alarm(Name::KmsRefusesSeed, id, text, remedy))
}

/// Raises `DRAINED`. It advises a restart only if none of the `raised` alarms forbids one.
fn check_drained(status: &StatusResponse, raised: &[Alarm], region: Region<'_>) -> Option<Alarm> {
    let id = status.drained.then_some(status.node_id)?;
    let undrain = format!("`pi cluster undrain {id} -r {region}`");
    let remedy = match restart::obstacle(status, raised) {
        Some(other) => format!("keep the node running while it has the alarm {}. Run {undrain}", other.name),
        None => format!("restart the node ({}), or run {undrain}", region.setup.service("restart", id)),
    };
    Some(alarm(Name::Drained, id, format!("node {id} is drained and cannot become leader"), remedy))
}

fn check_status(status: &StatusResponse, id: NodeId, health: &NodeHealth, region: Region<'_>) -> Vec<Alarm> {
    let mut all = Vec::new();
    let mut raise = |name, text: String, remedy: &str| all.push(alarm(name, id, text, remedy));

    let behind = health.behind;
    if health.is_reverted {
        let text = format!(
            "node {id} has lost Raft log entries that it had acknowledged, so it receives no more. Its disk \
             was probably reverted to a snapshot or a copy"
        );
        raise(Name::DataLost, text, &format!("replace the node: {}", region.replace(id)));
    } else if !status.lost_file.is_empty() {
        let file = &status.lost_file;
        let text =
            format!("node {id} cannot restart, because another program has deleted or replaced {file}");
        let backup = format!("`pi cluster backup -r {region} --output FILE`");
        raise(Name::DataLost, text, &format!("take a backup ({backup}), then {}", region.replace(id)));
    } else if behind > BEHIND_MAX {
        let remedy = "a node normally catches up after downtime. If the lag does not shrink, check its \
             disk and network";
        raise(Name::NodeBehind, format!("node {id} lags by {behind} Raft log entries"), remedy);
    }

    if !health.can.audits {
        let cause = &health.audit_cause;
        let text =
            format!("node {id} cannot write its audit trail, so it refuses to return payloads: {cause}");
        let remedy = "free up disk space on the node, or repair its disk \
             (/usr/share/doc/pi-secrets/operating/audit.md)";
        raise(Name::AuditFails, text, remedy);
    }

    if let Some(audit) = status.audit.as_ref().filter(|audit| !audit.gap.is_empty()) {
        let remedy = "keep clean-up jobs and logrotate away from `audit.dir`; the node deletes old files \
             itself. The alarm ends after 24 hours or a restart (/usr/share/doc/pi-secrets/operating/audit.md)";
        raise(Name::AuditGap, format!("the audit trail of node {id} has a gap: {}", audit.gap), remedy);
    }

    if let Some(seal) = status.seal.as_ref().filter(|seal| !seal.is(ProviderState::Healthy) || !seal.opens) {
        let text = match seal.opens {
            true => format!("the key provider of node {id} is {}", seal.state),
            false => {
                format!("node {id} cannot decrypt the region's encryption seeds, so it cannot serve secrets")
            }
        };
        let remedy = format!(
            "fix the node's KMS or key file (/usr/share/doc/pi-secrets/operating/sealing.md). If the node \
             is the leader, run `pi cluster transfer-leader -r {region}`"
        );
        raise(Name::SealFails, format!("{text}: {}", seal.detail), &remedy);
    }

    if !status.certificate_failure.is_empty() {
        let text = format!("node {id} cannot load its certificate files, and would fail to restart");
        let remedy = "fix the content, owner or mode of the certificate files before you restart the node \
             (/usr/share/doc/pi-secrets/operating/keys-and-certificates.md)";
        raise(Name::CertificateUnreadable, format!("{text}: {}", status.certificate_failure), remedy);
    }

    if !status.backup_failure.is_empty() {
        let text = format!("node {id} cannot take its scheduled backup: {}", status.backup_failure);
        let remedy = "check that the backup directory (`backup.dir`) is writable for the node and has free \
             space. The node retries automatically (/usr/share/doc/pi-secrets/operating/backups.md)";
        raise(Name::BackupFails, text, remedy);
    }
    all
}
