//! What is not as it should be in a region, and what an operator does about it: a pure function of what its nodes say.
//!
//! `docs/reference/alarms.md` has a row for each; a test holds the two together.

use std::collections::{BTreeMap, BTreeSet};

use pi_proto::admin::v1::{Alarm, AuditStatus, StatusResponse};
use pi_proto::reason;
use pi_raft::NodeId;
use pi_transport::Silence;

use super::fitness::Hindrance;
use super::{ASK_TIMEOUT, Inspection};
use crate::core::clock::TOLERATED_MS;
use crate::disk::{Levels, judge};
use crate::quorum::majority;
use crate::status::span;

/// A certificate that ends sooner needs a successor: three weeks, as the nodes' own logs say.
const CERTIFICATE_LEFT_MS_MIN: i64 = 21 * 86_400_000;
/// Ten seconds' worth of a busy region's log. A node that lacks more does not keep up.
const BEHIND_MAX: u64 = 10_000;

macro_rules! names {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// Which alarm it is.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Name { $($(#[$doc])* $name,)* }

        impl Name {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// As programs know it; never renamed.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }
        }
    };
}

names! {
    /// Fewer voters answer than decide.
    NoQuorum = "NO_QUORUM",
    /// Enough voters answer, and none leads.
    NoLeader = "NO_LEADER",
    /// Two nodes hold different states at the same place in the log.
    StatesDiffer = "STATES_DIFFER",
    /// All voters are there, and none may fail.
    NoRedundancy = "NO_REDUNDANCY",
    /// A node does not answer.
    NodeSilent = "NODE_SILENT",
    /// A node came back with another data directory than it became a member with.
    DataLost = "DATA_LOST",
    /// A node does not keep up with the log.
    NodeBehind = "NODE_BEHIND",
    /// A node was added half-way.
    NoVote = "NO_VOTE",
    /// A node was drained, and not restarted yet.
    Drained = "DRAINED",
    /// A node's disk is full, or so many are that the region takes nothing that makes it larger.
    DiskFull = "DISK_FULL",
    /// A node's disk fills up.
    DiskLow = "DISK_LOW",
    /// A node's certificate, or an authority's, ends soon.
    CertificateEnds = "CERTIFICATE_ENDS",
    /// A node gives no payload away, because it cannot put accesses on record.
    AuditFails = "AUDIT_FAILS",
    /// A node's KMS does not answer well, or a seed is not open.
    SealFails = "SEAL_FAILS",
    /// No node that answers can seal payloads, or none can open them.
    PayloadsRefused = "PAYLOADS_REFUSED",
    /// Something speaks against a node as leader.
    UnfitToLead = "UNFIT_TO_LEAD",
    /// The nodes' clocks show different times.
    ClocksDiffer = "CLOCKS_DIFFER",
    /// The leader refuses changes for a reason that lies with the region.
    ChangesRefused = "CHANGES_REFUSED",
    /// A node's scheduled backup fails.
    BackupFails = "BACKUP_FAILS",
    /// A node's certificate files cannot be used, so it would not start again.
    CertificateUnreadable = "CERTIFICATE_UNREADABLE",
    /// A gateway could lose the region in a restart.
    SeedsOutdated = "SEEDS_OUTDATED",
}

impl Name {
    /// Whether it can wait: the region serves, and all voters do their part.
    pub const fn is_warning(self) -> bool {
        use Name::*;
        matches!(
            self,
            NoRedundancy | NoVote | DiskLow | CertificateEnds | ClocksDiffer | BackupFails | SeedsOutdated
        )
    }
}

/// All alarms of a region: first those of the region as a whole, then each node's.
pub fn alarms(seen: &Inspection, region: &str) -> Vec<Alarm> {
    let mut all = of_region(seen, region);
    all.extend(of_changes(seen));
    all.extend(of_seeds(seen, region));
    let decides = seen.strength().missing == 0;
    for node in &seen.nodes {
        let id = node.id;
        match &node.status {
            Err(silence) => all.push(of_silence(silence, id, region, decides)),
            Ok(status) => {
                if !seen.members.voters.contains(&id) {
                    let text = format!("node {id} receives the log and has no vote");
                    let remedy = format!(
                        "`pi cluster add-node {id} -r {region}` gives it one; \
                         `pi cluster remove-node {id} -r {region}` removes it"
                    );
                    all.push(alarm(Name::NoVote, id, text, remedy));
                }
                all.extend(of_disk(status.disk_free_bytes, seen.room, id, region));
                all.extend(of_status(status, id, seen.behind(id).unwrap_or_default(), region, seen.now_ms));
                all.extend(of_fitness(seen, id, region));
            }
        }
    }
    all
}

fn alarm(name: Name, node_id: NodeId, text: String, remedy: impl Into<String>) -> Alarm {
    Alarm { name: name.as_str().to_owned(), node_id, text, remedy: remedy.into(), warning: name.is_warning() }
}

fn of_region(seen: &Inspection, region: &str) -> Vec<Alarm> {
    let mut all = Vec::new();
    let mut raise = |name, text: String, remedy: &str| all.push(alarm(name, 0, text, remedy));
    let (voters, strength) = (seen.members.voters.len(), seen.strength());
    let silent = seen.members.voters.iter().filter(|id| seen.status(**id).is_none());
    let silent: Vec<_> = silent.map(ToString::to_string).collect();
    if strength.missing > 0 {
        let (count, ids, needed) = (silent.len(), silent.join(", "), majority(voters));
        let text = format!(
            "{count} of {voters} voters do not answer (nodes {ids}); the region decides nothing until \
             {needed} of its voters do"
        );
        let remedy = format!(
            "start {} of them on their own data directories. Never run `pi-region init` for one of them: \
             that loses what it acknowledged. If they have new addresses: `raft.moved` \
             (/usr/share/doc/pi-secrets/operating/scaling.md). If most of their disks are lost for good: \
             `pi-region recover` (/usr/share/doc/pi-secrets/operating/backups.md)",
            strength.missing
        );
        raise(Name::NoQuorum, text, &remedy);
    } else if seen.leader().is_none() && voters > 0 {
        let remedy = "ask again in a second, when an election has ended; if it lasts, read the nodes' logs";
        raise(Name::NoLeader, "enough voters answer, and none leads".to_owned(), remedy);
    } else if strength.tolerance == 0 && silent.is_empty() && voters > 0 {
        let text = format!("the region has {voters} voter(s), and stops when one fails");
        raise(Name::NoRedundancy, text, &format!("`pi cluster add-node -r {region}`, until there are three"));
    }
    let free = seen.answering().map(|(id, status)| (id, status.disk_free_bytes)).collect();
    // Nothing else is known to be wrong: the rest of the voters is there.
    if strength.missing == 0
        && let Some(full) = judge(&seen.members.voter_sets, &free, seen.room, None)
    {
        let why =
            format!("{} of {} nodes have too little room on their disks", full.nodes.len(), full.voters);
        let remedy =
            "make room on them; it goes on by itself (/usr/share/doc/pi-secrets/operating/bad-days.md)";
        raise(Name::DiskFull, format!("creates and updates are refused: {why}"), remedy);
    }
    let seals: Vec<_> = seen.answering().filter_map(|(_, status)| status.seal.as_ref()).collect();
    let refused = [
        ("seal", "create and update", seals.iter().any(|seal| seal.seals)),
        ("open", "access", seals.iter().any(|seal| seal.opens)),
    ];
    for (able, what, any) in refused {
        if !any && !seals.is_empty() {
            let text = format!("no node can {able} payloads: every {what} is refused");
            let remedy = "mend the KMS or the nodes' key files; it goes on by itself \
                          (/usr/share/doc/pi-secrets/operating/sealing.md)";
            raise(Name::PayloadsRefused, text, remedy);
        }
    }
    if let Some(text) = clocks_differ(seen) {
        let remedy = "compare each machine's clock with a trusted time source before you set any: most of \
                      them may be wrong (/usr/share/doc/pi-secrets/operating/clocks.md)";
        raise(Name::ClocksDiffer, text, remedy);
    }
    if let Some((one, other, index)) = states_differ(seen) {
        let text = format!("nodes {one} and {other} hold different states at log entry {index}");
        let remedy = "stop neither; keep a copy of both data directories and report it: one of the two \
                      answers wrongly";
        raise(Name::StatesDiffer, text, remedy);
    }
    all
}

fn of_changes(seen: &Inspection) -> Option<Alarm> {
    let cause = &seen.status(seen.leader()?.0)?.changes_refused;
    let remedy = "remove the cause (/usr/share/doc/pi-secrets/reference/alarms.md); the alarm ends with the next accepted change";
    (!cause.is_empty())
        .then(|| alarm(Name::ChangesRefused, 0, format!("the last changes failed: {cause}"), remedy))
}

fn of_seeds(seen: &Inspection, region: &str) -> Vec<Alarm> {
    let reports: BTreeSet<_> = seen.answering().flat_map(|(_, status)| &status.outdated_seeds).collect();
    let members: Vec<_> = seen.members.nodes.values().map(|member| &member.client_address).collect();
    let of_gateway = |report| {
        let text = format!("{report}; it may not find the region after a restart");
        let remedy =
            format!("set seeds = {members:?} for {region} there, then `systemctl reload pi-gateway`");
        alarm(Name::SeedsOutdated, 0, text, remedy)
    };
    reports.into_iter().map(of_gateway).collect()
}

/// Each node's clock beside the earliest, where they differ by more than they may.
fn clocks_differ(seen: &Inspection) -> Option<String> {
    // One of an earlier version does not tell.
    let clocks: Vec<_> =
        seen.answering().map(|(id, status)| (id, status.clock_ms)).filter(|(_, clock)| *clock != 0).collect();
    let (first, first_ms) = *clocks.iter().min_by_key(|(_, clock)| clock)?;
    // They were not asked at the same moment.
    let tolerated_ms = TOLERATED_MS + ASK_TIMEOUT.as_millis() as i64;
    if clocks.iter().all(|(_, clock)| clock - first_ms <= tolerated_ms) {
        return None;
    }
    let others = clocks.iter().filter(|(id, _)| *id != first);
    let others: Vec<_> = others
        .map(|(id, clock)| format!("node {id} is {} s ahead of node {first}", (clock - first_ms) / 1_000))
        .collect();
    Some(format!("the nodes' clocks differ: {}", others.join(", ")))
}

/// Two nodes that say different digests of the same place in the log.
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

fn of_silence(silence: &Silence, id: NodeId, region: &str, decides: bool) -> Alarm {
    let replace = format!("`pi cluster replace-node {id} -r {region}`");
    let start = "start it (`systemctl start pi-region`)";
    let lost = (Name::DataLost, "counts for nothing");
    let silent = (Name::NodeSilent, "does not answer");
    let ((name, what), remedy) = match silence.reason.as_deref() {
        Some(reason::OTHER_STORE) => (lost, format!("put its own data directory back, or {replace}")),
        // Either node may be the one from before a restore. The peer's answer names it.
        Some(reason::OTHER_GROUP) => {
            let guide = "/usr/share/doc/pi-secrets/operating/backups.md";
            (lost, format!("stop the one that is left from before, and let it join anew ({guide})"))
        }
        // Without a majority, no member can be replaced or moved.
        _ if !decides => (silent, start.to_owned()),
        _ => {
            let moved =
                format!("if it has a new address, `pi cluster move-node {id} --address ADDRESS -r {region}`");
            (silent, format!("{start}; if its disk or machine is lost, {replace}; {moved}"))
        }
    };
    alarm(name, id, format!("node {id} {what}: {}", silence.text), remedy)
}

fn of_disk(free: u64, room: Levels, id: NodeId, region: &str) -> Option<Alarm> {
    let has = format!("node {id} has {} MiB free on the disk of its data directory", free >> 20);
    let (name, text) = if free < room.clear() {
        let needed = room.clear() >> 20;
        (Name::DiskFull, format!("{has}, and needs {needed} MiB: it leads only if no other node can"))
    } else if free < room.low() {
        (Name::DiskLow, has)
    } else {
        return None;
    };
    let remedy = format!(
        "make room, or move it: `pi cluster replace-node {id} -r {region}` (/usr/share/doc/pi-secrets/operating/bad-days.md)"
    );
    Some(alarm(name, id, text, remedy))
}

/// What speaks against a node as leader. That it is drained has an alarm of its own, and is wanted.
fn of_fitness(seen: &Inspection, id: NodeId, region: &str) -> Option<Alarm> {
    if seen.hindrances(id).iter().all(|hindrance| *hindrance == Hindrance::Drained) {
        return None;
    }
    let why = seen.against(id)?;
    let leads = seen.leader().is_some_and(|(leader, _)| leader == id);
    let consequence =
        if leads { "leads, and no other node would serve better" } else { "leads only if no other node can" };
    let remedy = format!("mend that on node {id}, or `pi cluster replace-node {id} -r {region}`");
    Some(alarm(Name::UnfitToLead, id, format!("node {id} {consequence}: {why}"), remedy))
}

fn of_status(status: &StatusResponse, id: NodeId, behind: u64, region: &str, now_ms: i64) -> Vec<Alarm> {
    let mut all = Vec::new();
    let mut raise = |name, text: String, remedy: &str| all.push(alarm(name, id, text, remedy));
    if behind > BEHIND_MAX {
        let remedy = "ask again: it catches up after an absence; if the number does not fall, look at its \
                      disk and network";
        raise(Name::NodeBehind, format!("node {id} lacks {behind} log entries"), remedy);
    }
    if status.drained {
        let undrain = format!("`pi cluster undrain {id} -r {region}`");
        let remedy = format!("restart its process (`systemctl restart pi-region`), or {undrain}");
        raise(Name::Drained, format!("node {id} is drained: it takes no leadership"), &remedy);
    }
    let left_ms = status.certificate_end_ms.saturating_sub(now_ms);
    if status.certificate_end_ms != 0 && left_ms < CERTIFICATE_LEFT_MS_MIN {
        let ends = if left_ms > 0 {
            format!("expires in {}", span(left_ms))
        } else {
            format!("expired {} ago: new connections fail, and the node does not start again", span(-left_ms))
        };
        let text = format!("a certificate of node {id}, or its authority's, {ends}");
        let remedy = format!(
            "`pi-region cert node --region {region} --node-id {id} …`, and move the files over the old ones \
             (/usr/share/doc/pi-secrets/operating/keys-and-certificates.md)"
        );
        raise(Name::CertificateEnds, text, &remedy);
    }
    if let Some(AuditStatus { cause, .. }) = status.audit.as_ref().filter(|audit| audit.state == "failing") {
        let text = format!("node {id} cannot write its audit trail, and gives no payload away: {cause}");
        let remedy = "make room on its disk, or mend it (/usr/share/doc/pi-secrets/operating/audit.md)";
        raise(Name::AuditFails, text, remedy);
    }
    if let Some(seal) = status.seal.as_ref().filter(|seal| seal.state != "healthy" || !seal.opens) {
        let text = match seal.opens {
            true => format!("the KMS of node {id} is {}", seal.state),
            false => format!("node {id} cannot open the region's keys, so it cannot serve payloads"),
        };
        let remedy = format!(
            "repair its KMS or key file (/usr/share/doc/pi-secrets/operating/sealing.md); if it leads: \
             `pi cluster transfer-leader -r {region}`"
        );
        raise(Name::SealFails, format!("{text}: {}", seal.detail), &remedy);
    }
    if !status.certificate_failure.is_empty() {
        let text = format!("node {id} cannot use its certificate files, and would not start again");
        let remedy = "correct the files, their owner or their mode before a restart \
                      (/usr/share/doc/pi-secrets/operating/keys-and-certificates.md)";
        raise(Name::CertificateUnreadable, format!("{text}: {}", status.certificate_failure), remedy);
    }
    if !status.backup_failure.is_empty() {
        let text = format!("node {id} cannot take its scheduled backup: {}", status.backup_failure);
        let remedy = "make backup.dir writable for the node, or make room there; it retries by itself \
                      (/usr/share/doc/pi-secrets/operating/backups.md)";
        raise(Name::BackupFails, text, remedy);
    }
    all
}
