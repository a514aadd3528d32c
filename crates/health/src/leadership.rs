//! The rule for leadership: a leader hands over if another node would serve clearly better, and a
//! majority can elect that node in time.
//!
//! Raft cannot see that a voter would be a poor leader, for example because it cannot decrypt
//! payloads or no gateway reaches it. Such *defects* are compared before a hand-over, a promotion,
//! or a drain (an operator bars a node from leading). "Inspecting" means the node that runs the
//! rule. A hand-over cannot be cancelled, so one that no election can finish would stop the region.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pi_proto::admin::v1::{IssuerKeys, Speed};
use pi_raft::NodeId;
use tokio::time::Instant;

use crate::health::{CAUGHT_UP, Health, Link, NodeHealth, STALLED_MS, TOO_SLOW_MS, duration};
use crate::quorum::majority;
use crate::refusal::Refusal;
use crate::tolerance::Margin;

/// How often a node times its disks. So nodes notice a shared stall at most this far apart.
pub const PROBE_DISK_EVERY: Duration = Duration::from_millis(500);
/// A node is clearly faster than another if it saves each request this much time.
const CLEAR_GAIN_MS: u64 = 600;
/// How many times one request waits for a CPU at a leader that is short of CPU.
const WAITS_PER_REQUEST: u64 = 2;
/// A leader fails to commit if no majority advances for this long, plus [`SYNCS_PER_COMMIT`].
const COMMIT_WAIT_MAX_MS: u64 = 3_000;
/// A new leader's first commit waits for two votes, which take two syncs each.
const SYNCS_PER_COMMIT: u64 = 4;

/// How long a successor must have been better. A node that has just started may still be decrypting
/// the region's encryption seed.
const CONFIRM_FOR: Duration = Duration::from_secs(1);
/// The pause after a hand-over. It doubles with each further one for the same [`Reason`], because
/// leadership that comes back shows that the other nodes are no better.
const BACK_OFF_MIN: Duration = Duration::from_secs(5);
const BACK_OFF_MAX: Duration = Duration::from_secs(300);
/// The first pause for a reason that a successor may have too. It outlasts one round of hand-overs
/// through all nodes, so that there is no second.
const SHARED_BACK_OFF_MIN: Duration = Duration::from_secs(20);
/// The longest pause of a leader that cannot serve image pulls, when a hand-over risks little.
const URGENT_BACK_OFF_MAX: Duration = Duration::from_secs(20);
/// A hand-over no longer counts this long after the end of its pause.
const FORGET_AFTER: Duration = Duration::from_secs(120);

// Disks that stall together are probed at different times. The node that probes last must not seem
// clearly faster, and must report its stall before the leader confirms a hand-over to it.
const _: () = {
    let apart_ms = PROBE_DISK_EVERY.as_millis() as u64;
    assert!(CLEAR_GAIN_MS > apart_ms);
    assert!(CLEAR_GAIN_MS + CONFIRM_FOR.as_millis() as u64 - apart_ms > STALLED_MS);
};

/// What users would lose with a node as leader, mildest first. Each outweighs all earlier ones
/// together, so a node that serves pulls is preferred to one that serves only writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Defect {
    /// Another voter would be clearly faster.
    Slow,
    /// Most gateways cannot reach the node. It still serves the users of the others.
    MostlyOutOfReach,
    /// It would refuse all tokens of this many issuers, and another node would not.
    NoKeys(usize),
    DiskFull,
    DoesNotSeal,
    /// It leads, and its entries reach no majority, although the other nodes could form one.
    DoesNotCommit,
    /// Another voter would be clearly faster, and requests to this one would time out.
    TooSlow,
    DoesNotRecord,
    DoesNotOpen,
    CertificateExpired,
    /// No gateway reaches the node, and some have tried.
    OutOfReach,
    Drained,
}

/// What each part would add to a request if a node led.
#[derive(Clone, Copy, Debug)]
struct Delay {
    disk_ms: u64,
    /// `None` if the node reaches no majority.
    majority_ms: Option<u64>,
    gateways_ms: u64,
    cpu_ms: u64,
}

impl Delay {
    fn parts_ms(self) -> [u64; 4] {
        [self.disk_ms, self.majority_ms.unwrap_or_default(), self.gateways_ms, self.cpu_ms]
    }

    fn total_ms(self) -> u64 {
        self.parts_ms().into_iter().fold(0, u64::saturating_add)
    }

    /// Whether `other` is clearly faster. A slow disk counts twice, because it delays the election.
    fn is_clearly_above(self, other: Self) -> bool {
        self.total_ms().saturating_sub(other.total_ms()) >= CLEAR_GAIN_MS.saturating_add(other.disk_ms)
    }
}

impl Health {
    /// A node's defects, worst first, so that the lesser list belongs to the better leader. Empty
    /// if the node was not heard.
    pub(crate) fn defects(&self, id: NodeId) -> Vec<Defect> {
        let Some(node) = self.nodes.get(&id) else { return Vec::new() };
        let NodeHealth { can, gateways, .. } = node;
        let no_keys = self.missing_keys(node).len();
        let delay = self.delay(id, node);
        let is_slow = self.least_delay().is_some_and(|least| delay.is_clearly_above(least));

        let checks = [
            (Defect::Drained, node.is_drained),
            (Defect::OutOfReach, gateways.all_miss()),
            (Defect::CertificateExpired, node.has_expired_certificate),
            (Defect::DoesNotOpen, !can.opens),
            (Defect::DoesNotRecord, !can.audits),
            (Defect::TooSlow, is_slow && delay.total_ms() >= TOO_SLOW_MS),
            (Defect::DoesNotCommit, self.fails_to_commit(id)),
            (Defect::DoesNotSeal, !can.seals),
            (Defect::DiskFull, !can.has_room),
            (Defect::NoKeys(no_keys), no_keys > 0),
            (Defect::MostlyOutOfReach, gateways.reaching > 0 && gateways.missing > gateways.reaching),
            (Defect::Slow, is_slow && delay.total_ms() < TOO_SLOW_MS),
        ];
        checks.into_iter().filter(|(_, holds)| *holds).map(|(defect, _)| defect).collect()
    }

    /// The voters that were heard and are not reverted. Only they can form a majority or lead.
    fn intact_voters(&self) -> impl Iterator<Item = (&NodeId, &NodeHealth)> {
        self.nodes.iter().filter(|(id, node)| self.members.voters.contains(id) && !node.is_reverted)
    }

    /// The issuers of which `node` has failed to get any keys, while another voter has some.
    fn missing_keys<'a>(&self, node: &'a NodeHealth) -> Vec<&'a str> {
        let missing =
            node.can.issuer_keys.iter().filter(|(_, keys)| **keys == i32::from(IssuerKeys::Missing));
        let names = missing.map(|(name, _)| name.as_str());
        names.filter(|name| self.intact_voters().any(|(_, other)| other.has_keys(name))).collect()
    }

    /// Whether node `id` would refuse all tokens of an issuer that the inspecting node serves.
    fn would_lose_issuer(&self, id: NodeId) -> bool {
        let Some(own) = self.nodes.get(&self.me) else { return false };
        own.can.issuer_keys.keys().any(|name| own.has_keys(name) && !self.nodes[&id].has_keys(name))
    }

    /// Whether the inspecting leader serves no pulls, or too few.
    fn fails_pulls(&self) -> bool {
        self.defects(self.me).iter().any(|defect| (Defect::TooSlow..Defect::Drained).contains(defect))
    }

    /// Whether the inspecting leader is starved, and has no fault that load could not explain. Its
    /// successor may then be starved too.
    fn may_be_overloaded(&self) -> bool {
        let is_slowness = |defect: &Defect| matches!(defect, Defect::Slow | Defect::TooSlow);
        self.nodes.get(&self.me).is_some_and(|node| node.is_starved() && node.can.stores)
            && self.defects(self.me).iter().all(is_slowness)
    }

    fn delay(&self, id: NodeId, node: &NodeHealth) -> Delay {
        let voters = &self.members.voters;
        let mut links_ms: Vec<_> =
            self.intact_voters().filter_map(|(voter, _)| self.link(id, *voter).network_ms()).collect();
        links_ms.sort_unstable();

        // A node must not seem close to the gateways only because none has measured it.
        let farthest_ms = || self.nodes.values().filter_map(|node| node.gateways.round_trip_ms).max();
        let gateways_ms = node.gateways.round_trip_ms.or_else(farthest_ms).unwrap_or_default();

        let Speed { delay_ms, starved_percent, .. } = node.speed;
        Delay {
            disk_ms: node.without_cpu(node.slowest_sync_ms()),
            majority_ms: links_ms.get(majority(voters.len()) - 1).copied(),
            gateways_ms: node.without_cpu(gateways_ms),
            cpu_ms: delay_ms.saturating_mul(WAITS_PER_REQUEST).saturating_mul(starved_percent) / 100,
        }
    }

    /// The delay of the fastest voter that reaches a majority. Voters that could not serve pulls
    /// count only if there are no others.
    fn least_delay(&self) -> Option<Delay> {
        let delays = self.intact_voters().map(|(id, node)| (!node.serves_pulls(), self.delay(*id, node)));
        let connected = delays.filter(|(_, delay)| delay.majority_ms.is_some());
        connected.min_by_key(|(is_useless, delay)| (*is_useless, delay.total_ms())).map(|(_, delay)| delay)
    }

    fn fails_to_commit(&self, id: NodeId) -> bool {
        // A node that is catching up would keep a successor waiting too.
        let catches_up = |other| self.nodes[&other].behind > CAUGHT_UP && self.link(id, other) != Link::Down;
        let mut others = self.electors(Margin::Wide);
        others.retain(|other| *other != id && !catches_up(*other));

        let sync_ms =
            others.iter().filter_map(|other| self.nodes[other].speed.log_disk).map(|it| it.latest_ms);
        let limit_ms = COMMIT_WAIT_MAX_MS + SYNCS_PER_COMMIT * sync_ms.max().unwrap_or_default();
        self.nodes[&id].commit_wait_ms >= limit_ms
            && others.iter().any(|other| self.can_elect(*other, &others, Margin::Wide))
    }

    /// The members that would serve as well as any voter. A drain ends with a restart, so it does
    /// not count.
    pub(crate) fn best_leaders(&self) -> BTreeSet<NodeId> {
        let lasting_defects = |id: NodeId| {
            let mut defects = self.defects(id);
            defects.retain(|defect| *defect != Defect::Drained);
            defects
        };

        let least = self.intact_voters().map(|(id, _)| lasting_defects(*id)).min().unwrap_or_default();
        self.select(|id, node| !node.is_reverted && lasting_defects(id) <= least)
    }

    /// Whether a learner is as healthy as the inspecting leader. Missing keys are ignored, so that
    /// an OIDC issuer's outage does not block replacing a node.
    pub(crate) fn may_promote(&self, id: NodeId) -> bool {
        let own_defects =
            |id| self.defects(id).into_iter().filter(|defect| !matches!(defect, Defect::NoKeys(_)));
        own_defects(id).le(own_defects(self.me))
    }

    /// The other voters that could take over from the inspecting node.
    fn candidates(&self) -> BTreeSet<NodeId> {
        let margin = if self.fails_pulls() { Margin::Narrow } else { Margin::Wide };

        // A leader that fails to commit has entries that the others lack, and so votes for none.
        let mut electors = self.electors(margin);
        if self.nodes.contains_key(&self.me) && self.fails_to_commit(self.me) {
            electors.remove(&self.me);
        }

        self.select(|id, node| {
            let is_ready = id != self.me && self.votes(id) && !node.is_drained && node.behind <= CAUGHT_UP;
            is_ready && self.can_elect(id, &electors, margin)
        })
    }

    /// The best voter that could take over. Among equals, the one that has the keys of most
    /// issuers, and then the one that can take over fastest.
    pub fn best_successor(&self) -> Result<NodeId, Refusal> {
        let rank = |id: &NodeId| {
            let node = &self.nodes[id];
            let issuers = node.can.issuer_keys.keys().filter(|name| node.has_keys(name)).count();
            let is_cut_off = self.link(self.me, *id) == Link::Down;
            (self.defects(*id), Reverse(issuers), is_cut_off, Reverse(node.last_log_index), *id)
        };
        let why = "no other voter can become leader: each is unreachable, lagging or drained, or no majority \
             could elect it because of failing disks or links. See `pi cluster status`";
        self.candidates().into_iter().min_by_key(rank).ok_or_else(|| Refusal::NotReady(why.to_owned()))
    }

    /// Checks that `id` can take over. `silence` says why it did not answer, if it did not.
    pub fn check_successor(&self, id: NodeId, silence: &str) -> Result<(), Refusal> {
        let why = match self.nodes.get(&id) {
            _ if !self.votes(id) => {
                format!("node {id} is not a voter in this region; see `pi cluster status`")
            }
            Some(node) if self.link(self.me, id) != Link::Down => match self.objection(id, node) {
                Some(why) => why,
                None => return Ok(()),
            },
            _ => format!("node {id} does not answer: {silence}"),
        };
        Err(Refusal::NotReady(why))
    }

    fn objection(&self, id: NodeId, node: &NodeHealth) -> Option<String> {
        Some(if node.is_drained {
            format!("node {id} is drained; restart or undrain it, or choose another node")
        } else if node.is_reverted {
            format!("node {id} has lost data and must be replaced; see `pi cluster status`")
        } else if node.behind > CAUGHT_UP {
            format!("node {id} lags by {} Raft log entries; retry when it has caught up", node.behind)
        } else if !self.candidates().contains(&id) && !self.electors(Margin::Wide).contains(&id) {
            format!(
                "node {id} cannot become leader now: either its disk is stalled or full, or it is still \
                 rejoining the region after a restore from backup. See `pi cluster status`"
            )
        } else if !self.candidates().contains(&id) {
            format!(
                "no majority could elect node {id} in time, because of failing disks or links. See `pi \
                 cluster status`"
            )
        } else if self.defects(id) > self.defects(self.me) {
            format!(
                "node {id} is less healthy than the current leader (node {}). The problem on node {id}: {}. \
                 See `pi cluster status`",
                self.me,
                self.describe_defects(id)
            )
        } else {
            return None;
        })
    }

    /// The successor, if the inspecting node leads and that one would serve better.
    pub(crate) fn better_leader(&self) -> Option<NodeId> {
        // A node whose disk hangs cannot save the next term, and so still takes itself for the
        // leader.
        let leads = self.leader.is_some_and(|(leader, _)| leader == self.me);
        let successor = self.best_successor().ok().filter(|_| leads)?;

        // If the successor lacks an issuer's keys, hand over only for a defect worse than `NoKeys`.
        let mut theirs = self.defects(successor);
        if self.would_lose_issuer(successor) {
            theirs.push(Defect::NoKeys(usize::MAX));
            theirs.sort_by_key(|defect| Reverse(*defect));
        }
        (theirs < self.defects(self.me)).then_some(successor)
    }

    /// Describes a node's defects for operators, with the causes that it reported.
    pub fn describe_defects(&self, id: NodeId) -> String {
        let texts: Vec<_> = self.defects(id).into_iter().map(|defect| self.describe(id, defect)).collect();
        texts.join("; ")
    }

    fn describe(&self, id: NodeId, defect: Defect) -> String {
        let node = &self.nodes[&id];
        let NodeHealth { seal_cause, audit_cause, commit_wait_ms, .. } = node;
        let address = self.members.nodes.get(&id).map_or("", |member| &member.client_address);
        match defect {
            Defect::NoKeys(_) => {
                format!("the node has no keys of token issuer {}", self.missing_keys(node).join(", "))
            }
            Defect::Slow | Defect::TooSlow => {
                format!("{}, which would delay requests", self.slowest_part(id))
            }
            Defect::MostlyOutOfReach => {
                format!("most gateways cannot reach the node's client address {address}")
            }
            Defect::DiskFull => "the node's disk is full, so it refuses creates and updates".to_owned(),
            Defect::DoesNotSeal => {
                format!("the node cannot encrypt payloads, so it refuses creates and updates ({seal_cause})")
            }
            Defect::DoesNotCommit => {
                format!("the node's writes have not reached a majority for {}", duration(*commit_wait_ms))
            }
            Defect::DoesNotRecord => {
                format!(
                    "the node cannot write its audit trail, so it refuses to return payloads ({audit_cause})"
                )
            }
            Defect::DoesNotOpen => {
                format!("the node cannot decrypt payloads, so it cannot serve image pulls ({seal_cause})")
            }
            Defect::CertificateExpired => {
                "the node's certificate has expired, so new connections fail".to_owned()
            }
            Defect::OutOfReach => format!("no gateway can reach the node's client address {address}"),
            Defect::Drained => "the node is drained".to_owned(),
        }
    }

    /// Describes the part in which a node loses most time against the fastest voter.
    fn slowest_part(&self, id: NodeId) -> String {
        let node = &self.nodes[&id];
        let own_ms = self.delay(id, node).parts_ms();
        let least_ms = self.least_delay().map(Delay::parts_ms).unwrap_or_default();

        // In the order of `Delay::parts_ms`.
        let texts = [
            format!("the node's disk takes {} or more to sync", duration(node.slowest_sync_ms())),
            "the node's network links to the other nodes are slow".to_owned(),
            format!(
                "a round trip from the gateways takes {}",
                duration(node.gateways.round_trip_ms.unwrap_or(0))
            ),
            "the node is CPU-starved".to_owned(),
        ];
        let losses =
            texts.into_iter().enumerate().map(|(at, text)| (own_ms[at].saturating_sub(least_ms[at]), text));
        losses.max().map(|(_, text)| text).unwrap_or_default()
    }
}

/// Decides when a leader hands over to a better one.
#[derive(Debug, Default)]
pub struct HandOvers {
    /// Since when there has been a better leader without interruption.
    better_since: Option<Instant>,
    /// The pause after this node's last hand-over for each reason. A new fault thus does not wait
    /// for an earlier one.
    pauses: BTreeMap<Reason, Pause>,
}

/// Why a leader hands over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    Overload,
    /// Its worst defect.
    Defect(Defect),
}

#[derive(Clone, Copy, Debug)]
struct Pause {
    length: Duration,
    ends: Instant,
}

impl Reason {
    /// `None` if the inspecting leader has no defect.
    fn of(health: &Health) -> Option<Self> {
        let worst = *health.defects(health.me).first()?;
        Some(if health.may_be_overloaded() { Self::Overload } else { Self::Defect(worst) })
    }
}

impl HandOvers {
    /// The node to hand over to now.
    pub fn decide(&mut self, health: &Health, now: Instant) -> Option<NodeId> {
        let Some(successor) = health.better_leader() else {
            self.better_since = None;
            return None;
        };
        let is_confirmed = now - *self.better_since.get_or_insert(now) >= CONFIRM_FOR;
        let has_rested = self.pauses.get(&Reason::of(health)?).is_none_or(|pause| now >= pause.ends);

        (is_confirmed && has_rested).then_some(successor)
    }

    /// Called while this node does not lead.
    pub fn follow(&mut self) {
        self.better_since = None;
    }

    /// Notes the end of a hand-over that was decided on `health`, whether it succeeded or not.
    pub fn ended(&mut self, health: &Health, now: Instant) {
        self.better_since = None;
        self.pauses.retain(|_, pause| now < pause.ends + FORGET_AFTER);
        let Some(reason) = Reason::of(health) else { return };

        let shortest = match reason {
            Reason::Overload | Reason::Defect(Defect::Slow | Defect::DoesNotCommit) => SHARED_BACK_OFF_MIN,
            Reason::Defect(_) => BACK_OFF_MIN,
        };
        let is_urgent = reason != Reason::Overload && health.fails_pulls();
        let longest = if is_urgent { URGENT_BACK_OFF_MAX } else { BACK_OFF_MAX };
        let length = self.pauses.get(&reason).map_or(shortest, |last| longest.min(2 * last.length));
        self.pauses.insert(reason, Pause { length, ends: now + length });
    }
}
