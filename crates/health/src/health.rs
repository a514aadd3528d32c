//! One picture of a region's health: what each node can do, and how fast its parts and links are.
//!
//! The rules in `tolerance.rs`, `leadership.rs` and `slow.rs` read only this picture. A node that
//! lacks CPU makes its disks and links seem slow, so its waits for a CPU are subtracted from their
//! times.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pi_proto::admin::v1::{Abilities, DiskSpeed, IssuerKeys, IssuerStatus, Speed, StatusResponse};
use pi_raft::{Members, NodeId, Role};

use crate::disk::Levels;
use crate::states::{AuditState, Reports as _};

// `deploy/prometheus/alerts.yml` repeats the next two thresholds.
/// A disk stalls while one sync takes this long.
pub(crate) const STALLED_MS: u64 = 1_000;
/// A node is starved if its timers are overdue for this share of the time.
const STARVED_PERCENT: u64 = 50;
/// A disk hangs while one sync takes this long. The node then counts as unable to store entries.
const HANGING_MS: u64 = 5_000;
/// Requests begin to miss their deadlines with this delay.
pub const TOO_SLOW_MS: u64 = 2_500;
/// A node that lags by at most this many entries has caught up: it needs only moments for the rest.
pub(crate) const CAUGHT_UP: u64 = 1_024;
/// How often one measurement may have to wait for a node's processor.
const WAITS_PER_PROBE: u64 = 2;

type Statuses<'a> = BTreeMap<NodeId, &'a StatusResponse>;

/// The health of a region, as one node sees it.
#[derive(Clone, Debug)]
pub struct Health {
    /// The inspecting node.
    pub me: NodeId,
    pub(crate) members: Members,
    /// The members that were *heard*: their status arrived, directly or through a peer.
    pub(crate) nodes: BTreeMap<NodeId, NodeHealth>,
    /// The node that reports itself as leader in the highest term, and that term.
    pub leader: Option<(NodeId, u64)>,
    /// How long a candidate waits for a vote.
    pub vote_deadline: Duration,
}

#[derive(Clone, Debug)]
pub(crate) struct NodeHealth {
    pub can: Abilities,
    pub is_drained: bool,
    pub has_expired_certificate: bool,
    pub last_log_index: u64,
    /// How many committed entries the node lacks.
    pub behind: u64,
    /// Whether the node has lost entries that it had acknowledged. It then never catches up.
    pub is_reverted: bool,
    /// How long this leader has had pending entries while no majority advanced in the log.
    pub commit_wait_ms: u64,
    pub speed: Speed,
    pub gateways: Gateways,
    /// For messages: why the node cannot encrypt or decrypt, cannot audit, and misses a peer.
    pub seal_cause: String,
    pub audit_cause: String,
    pub link_causes: BTreeMap<NodeId, String>,
    just_started: bool,
}

/// How many gateways reach a node, and how many fail to (`missing`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Gateways {
    pub reaching: u32,
    pub missing: u32,
    /// `None` if no gateway has reported one.
    pub round_trip_ms: Option<u64>,
}

/// The link between two nodes. The worse of its directions counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    /// A link that was not measured counts as fast.
    Up {
        round_trip_ms: u64,
        /// The part of the round trip that a lack of CPU at both ends does not explain.
        network_ms: u64,
    },
    Down,
}

/// The limits by which a node's abilities are judged.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// The thresholds of free disk space.
    pub room: Levels,
    /// How long a candidate waits for a vote.
    pub vote_deadline: Duration,
}

impl Limits {
    /// What the node with this status can do. Each node judges itself.
    pub fn abilities(self, status: &StatusResponse, now_ms: i64) -> Abilities {
        let speed = status.speed.clone().unwrap_or_default();
        let log = speed.log_disk.unwrap_or_default();
        // Leave the time of another sync for the network, and for a disk that gets slower.
        let vote = Duration::from_millis(vote_ms(&speed)).saturating_mul(3) / 2;
        // A successor needs more space than the leader, to keep leadership from flapping.
        let room = if status.is(Role::Leader) { self.room.floor } else { self.room.recovered() };

        let keys = |issuer: &IssuerStatus| match (issuer.keys_end_ms > now_ms, issuer.failure.is_empty()) {
            (true, true) => IssuerKeys::Current,
            (true, false) => IssuerKeys::Old,
            (false, false) => IssuerKeys::Missing,
            (false, true) => IssuerKeys::Unspecified,
        };

        Abilities {
            stores: status.disk_free_bytes >= self.room.critical() && log.latest_ms < HANGING_MS,
            has_room: status.disk_free_bytes >= room,
            votes_in_time: vote < self.vote_deadline,
            seals: status.seal.as_ref().is_none_or(|seal| seal.seals),
            opens: status.seal.as_ref().is_none_or(|seal| seal.opens),
            audits: status.audit.as_ref().is_none_or(|audit| !audit.is(AuditState::Failing)),
            issuer_keys: status.issuers.iter().map(|it| (it.name.clone(), keys(it).into())).collect(),
        }
    }
}

/// Reduces a node's own status to what [`Health`] and [`crate::disk`] read.
pub fn brief(status: StatusResponse) -> StatusResponse {
    StatusResponse {
        node_id: status.node_id,
        role: status.role,
        term: status.term,
        last_log_index: status.last_log_index,
        committed_index: status.committed_index,
        disk_free_bytes: status.disk_free_bytes,
        certificate_end_ms: status.certificate_end_ms,
        drained: status.drained,
        speed: status.speed,
        gateway_reach: status.gateway_reach,
        abilities: status.abilities,
        commit_wait_ms: status.commit_wait_ms,
        just_started: status.just_started,
        reverted_followers: status.reverted_followers,
        ..StatusResponse::default()
    }
}

impl Health {
    pub(crate) fn new(
        me: NodeId,
        members: Members,
        heard: &Statuses<'_>,
        limits: Limits,
        now_ms: i64,
    ) -> Self {
        let leaders = heard.iter().filter(|(_, status)| status.is(Role::Leader));
        let leader = leaders.map(|(id, status)| (*id, status.term)).max_by_key(|(_, term)| *term);
        let committed = match leader {
            // The leader read its own index first. Entries committed since then must not count as
            // lag for the nodes that answered early.
            Some((leader, _)) if leader == me => heard[&me].committed_index,
            _ => heard.values().map(|status| status.committed_index).max().unwrap_or_default(),
        };

        // Leaders report followers that lost entries. Read all nodes of the newest term, because
        // the leader may have stepped down for lack of a majority.
        let newest_term = heard.values().map(|status| status.term).max();
        let current = heard.values().filter(|status| Some(status.term) == newest_term);
        let reverted: BTreeSet<_> = current.flat_map(|status| &status.reverted_followers).collect();

        let node = |id: NodeId, status: &StatusResponse| NodeHealth {
            can: status.abilities.clone().unwrap_or_else(|| limits.abilities(status, now_ms)),
            is_drained: status.drained,
            has_expired_certificate: (1..=now_ms).contains(&status.certificate_end_ms),
            last_log_index: status.last_log_index,
            behind: committed.saturating_sub(status.last_log_index),
            is_reverted: reverted.contains(&id),
            commit_wait_ms: status.commit_wait_ms,
            speed: status.speed.clone().unwrap_or_default(),
            gateways: gateways(heard, id),
            seal_cause: status.seal.as_ref().map(|seal| seal.detail.clone()).unwrap_or_default(),
            audit_cause: status.audit.as_ref().map(|audit| audit.cause.clone()).unwrap_or_default(),
            link_causes: status.link_failures.clone().into_iter().collect(),
            just_started: status.just_started,
        };
        let nodes = heard.iter().map(|(id, status)| (*id, node(*id, status))).collect();
        Self { me, members, nodes, leader, vote_deadline: limits.vote_deadline }
    }

    /// The sets of nodes of which a change needs a majority. In a region that was just restored,
    /// these are the former voters.
    pub fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        if self.members.awaits_voters() {
            return vec![&self.members.voters | &self.members.unrecorded()];
        }
        self.members.voter_sets.clone()
    }

    /// Whether a member is in every voter set, and so still votes after joint consensus ends.
    pub(crate) fn votes(&self, id: NodeId) -> bool {
        let sets = &self.members.voter_sets;
        !sets.is_empty() && sets.iter().all(|set| set.contains(&id))
    }

    /// Whether a node answers, but has lost entries that it had acknowledged. The leader sends it
    /// no more, so it is part of no quorum.
    pub fn is_reverted(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.is_reverted)
    }

    /// Whether a member other than the inspecting node reports that it can decrypt all payloads.
    pub fn another_node_decrypts(&self) -> bool {
        self.nodes.iter().any(|(id, node)| *id != self.me && node.can.opens)
    }

    /// The nodes that were heard and meet a condition.
    pub(crate) fn select(&self, holds: impl Fn(NodeId, &NodeHealth) -> bool) -> BTreeSet<NodeId> {
        self.nodes.iter().filter(|(id, node)| holds(**id, node)).map(|(id, _)| *id).collect()
    }

    /// A link to a node that was not heard is down.
    pub(crate) fn link(&self, a: NodeId, b: NodeId) -> Link {
        let (Some(one), Some(other)) = (self.nodes.get(&a), self.nodes.get(&b)) else { return Link::Down };
        let has_failed = |from: &NodeHealth, to: &NodeHealth, id| {
            // If `to` has just started, the failed probe may be from when it was down.
            from.speed.unreachable.contains(&id) && !to.just_started
        };
        if has_failed(one, other, b) || has_failed(other, one, a) {
            return Link::Down;
        }

        let measured = one.speed.round_trip_ms.get(&b).max(other.speed.round_trip_ms.get(&a));
        let round_trip_ms = measured.copied().unwrap_or_default();
        Link::Up { round_trip_ms, network_ms: one.without_cpu(other.without_cpu(round_trip_ms)) }
    }
}

impl Link {
    /// `None` if the link is down.
    pub(crate) fn network_ms(self) -> Option<u64> {
        match self {
            Self::Up { network_ms, .. } => Some(network_ms),
            Self::Down => None,
        }
    }
}

impl Gateways {
    /// Whether no gateway reaches the node, and some have tried.
    pub(crate) fn all_miss(self) -> bool {
        self.reaching == 0 && self.missing > 0
    }
}

impl NodeHealth {
    /// Whether the node adds the leader's new entries to its log.
    pub(crate) fn advances(&self) -> bool {
        self.can.stores && !self.is_reverted
    }

    /// Whether the node, as leader, could return payloads for image pulls, however slowly.
    pub(crate) fn serves_pulls(&self) -> bool {
        self.can.opens && self.can.audits && !self.has_expired_certificate && !self.gateways.all_miss()
    }

    /// Whether the node has keys of an OIDC issuer. Its last fetch does not matter: a node whose
    /// fetch has failed may have newer keys than one that has not tried.
    pub(crate) fn has_keys(&self, issuer: &str) -> bool {
        self.can.issuer_keys.get(issuer).is_some_and(|keys| *keys > i32::from(IssuerKeys::Missing))
    }

    pub(crate) fn is_starved(&self) -> bool {
        self.speed.starved_percent >= STARVED_PERCENT
    }

    /// A duration in which this node took part, without the time that it may have waited for a CPU.
    pub(crate) fn without_cpu(&self, measured_ms: u64) -> u64 {
        measured_ms.saturating_sub(self.speed.delay_ms.saturating_mul(WAITS_PER_PROBE))
    }

    /// The latest sync of the slower disk.
    pub(crate) fn slowest_sync_ms(&self) -> u64 {
        disks(&self.speed).into_iter().map(|(_, disk)| disk.latest_ms).max().unwrap_or_default()
    }
}

/// How long a node needs to save a vote, which takes two syncs of its log disk. Waiting for a CPU
/// counts too, because the candidate's deadline passes meanwhile.
pub(crate) fn vote_ms(speed: &Speed) -> u64 {
    let log = speed.log_disk.unwrap_or_default();
    log.latest_ms.max(log.usual_ms).saturating_mul(2)
}

/// Combines what the gateways have told the nodes about node `id`.
///
/// A gateway reports the nodes that it misses to every node that it reaches. Several nodes thus
/// count the same gateway, so this takes the highest count of `missing`, not the sum. If node `id`
/// reports no count of `reaching`, the other gateways of that same report count as reaching it.
///
/// For example, node 1 hears three gateways, of which two miss node 3. Node 2 hears only one of
/// those two. Then two gateways miss node 3, and one reaches it.
fn gateways(heard: &Statuses<'_>, id: NodeId) -> Gateways {
    let reports = || heard.values().filter_map(|status| status.gateway_reach.as_ref());

    // The fullest report counts most gateways as missing the node, and then hears most gateways.
    let fullest = reports().filter_map(|reach| Some((*reach.missing.get(&id)?, reach.reaching))).max();
    let (missing, heard_there) = fullest.unwrap_or_default();

    // Only the node itself knows the gateways that reach no other node.
    let own = heard.get(&id).and_then(|status| status.gateway_reach.as_ref());
    let reaching = own.map_or(heard_there.saturating_sub(missing), |own| own.reaching);

    // The node that hears most gateways has the best median.
    let measured = reports().filter_map(|reach| Some((reach.reaching, *reach.round_trip_ms.get(&id)?)));
    Gateways { reaching, missing, round_trip_ms: measured.max().map(|(_, ms)| ms) }
}

/// A node's disks by name.
pub fn disks(speed: &Speed) -> [(&'static str, DiskSpeed); 2] {
    [("log", speed.log_disk.unwrap_or_default()), ("audit", speed.audit_disk.unwrap_or_default())]
}

/// Whether the disk's latest sync took too long.
pub fn is_stalled(disk: DiskSpeed) -> bool {
    disk.latest_ms >= STALLED_MS
}

/// Whether one of a node's disks stalls.
pub fn has_stalled_disk(speed: &Speed) -> bool {
    disks(speed).into_iter().any(|(_, disk)| is_stalled(disk))
}

/// The duration by which a disk is judged: the latest while it stalls, and else the usual one.
pub fn sync_ms(disk: DiskSpeed) -> u64 {
    if is_stalled(disk) { disk.latest_ms } else { disk.usual_ms }
}

/// Formats a measured duration.
pub(crate) fn duration(ms: u64) -> String {
    if ms < 1_000 { format!("{ms} ms") } else { format!("{}.{} s", ms / 1_000, ms % 1_000 / 100) }
}
