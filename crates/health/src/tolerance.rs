//! The rule for tolerance: nodes may fail, stop or leave as long as the rest can still elect a
//! leader, commit, and serve as well as before.
//!
//! That needs a majority in which every node reaches every other. A node that alone reaches a
//! majority is not enough: it cannot be elected if one of its voters has a longer log.

use std::cmp::{Reverse, max_by_key};
use std::collections::BTreeSet;
use std::time::Duration;

use pi_raft::NodeId;
use pi_types::phrases::NO_CHANGE;

use crate::health::{CAUGHT_UP, Health, Link, vote_ms};
use crate::quorum::QuorumState;
use crate::refusal::Refusal;

/// A longer round trip cannot be relied on: a new connection needs three within 2 s.
const ROUND_TRIP_MAX_MS: u64 = 600;
/// The time that an election needs in addition to the measured disk and link times.
const RESERVE_MIN_MS: u64 = 100;

type Nodes = BTreeSet<NodeId>;

/// Nodes that can all vote for each other.
struct Group {
    nodes: Nodes,
    strength: QuorumState,
}

/// How sure it must be that an election succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Margin {
    /// Fixed, strict limits: for safety checks, and to replace a working leader.
    Wide,
    /// The measured times just meet the deadline: to replace a leader that serves no image pulls.
    Narrow,
}

impl Health {
    /// The nodes that could save a vote in time, and then the new leader's entries. It leaves out
    /// `unrecorded` members, which have not rejoined after a restore.
    pub(crate) fn electors(&self, margin: Margin) -> Nodes {
        let unrecorded = self.members.unrecorded();
        self.select(|id, node| node.advances() && self.can_vote(id, id, margin) && !unrecorded.contains(&id))
    }

    /// Whether two nodes could vote for each other in time.
    fn can_vote(&self, a: NodeId, b: NodeId, margin: Margin) -> bool {
        let Some(link_ms) = self.link(a, b).network_ms() else { return false };
        let (a, b) = (&self.nodes[&a], &self.nodes[&b]);
        match margin {
            Margin::Wide => a.can.votes_in_time && b.can.votes_in_time && link_ms < ROUND_TRIP_MAX_MS,
            Margin::Narrow => {
                let saving_ms = vote_ms(&a.speed).max(vote_ms(&b.speed));
                Duration::from_millis(saving_ms.saturating_add(link_ms).saturating_add(RESERVE_MIN_MS))
                    < self.vote_deadline
            }
        }
    }

    /// The electors that have caught up, and have room for new data.
    fn reliable(&self) -> Nodes {
        &self.electors(Margin::Wide) & &self.select(|_, node| node.can.has_room && node.behind <= CAUGHT_UP)
    }

    /// Whether `candidate` is part of a majority of `nodes` that can all vote for each other.
    pub(crate) fn can_elect(&self, candidate: NodeId, nodes: &Nodes, margin: Margin) -> bool {
        let close = nodes.iter().copied().filter(|id| self.can_vote(candidate, *id, margin)).collect();
        nodes.contains(&candidate)
            && self.strongest_group(&self.voter_sets(), close, margin).strength.missing == 0
    }

    /// How many more voters would have to answer, with all their data, for a majority.
    pub fn voters_missing(&self) -> usize {
        QuorumState::of(&self.voter_sets(), &self.select(|_, node| !node.is_reverted)).missing
    }

    /// How many more voters, in any combination, may fail.
    pub fn tolerance(&self) -> usize {
        let group = self.strongest_group(&self.voter_sets(), self.reliable(), Margin::Wide);

        let leaders = &group.nodes & &self.good_voters();
        let spare_leaders = leaders.iter().filter(|id| !self.nodes[id].is_drained).count().saturating_sub(1);
        group.strength.tolerance.min(spare_leaders)
    }

    /// The voters that would serve as well as any. A learner cannot become leader by itself.
    fn good_voters(&self) -> Nodes {
        &self.best_leaders() & &self.members.voters
    }

    /// Checks that the region keeps serving while `node` is down. Drained nodes also count as
    /// down, because they are about to be restarted.
    pub fn check_stop(&self, node: NodeId) -> Result<(), Refusal> {
        let rest = &self.reliable() & &self.select(|id, health| id != node && !health.is_drained);
        let group = self.strongest_group(&self.voter_sets(), rest.clone(), Margin::Wide);
        if group.strength.missing > 0 {
            return Err(too_few(&self.members.voters, &group.nodes, Some(node)));
        }

        if !self.good_voters().into_iter().any(|leader| self.can_elect(leader, &rest, Margin::Wide)) {
            return Err(self.no_good_leader(&(&group.nodes & &self.members.voters)));
        }
        Ok(())
    }

    /// The refusal if only `voters` would be left, and all have defects.
    fn no_good_leader(&self, voters: &Nodes) -> Refusal {
        let heard = voters.iter().filter(|id| self.nodes.contains_key(id));
        let problems: Vec<_> = heard.map(|id| format!("Node {id}: {}", self.describe_defects(*id))).collect();
        Refusal::NotReady(format!(
            "no healthy voter would be left to become leader. {NO_CHANGE}. {}. See `pi cluster status`",
            problems.join(". ")
        ))
    }

    /// The part of `nodes` whose members all reach each other, and that has most votes to spare.
    fn strongest_group(&self, sets: &[Nodes], nodes: Nodes, margin: Margin) -> Group {
        let mut pairs = nodes.iter().flat_map(|a| nodes.range(a + 1..).map(move |b| [*a, *b]));
        let Some(apart) = pairs.find(|[a, b]| !self.can_vote(*a, *b, margin)) else {
            return Group { strength: QuorumState::of(sets, &nodes), nodes };
        };

        // At most one of the two can stay.
        let [one, other] = apart.map(|id| self.strongest_group(sets, &nodes - &Nodes::from([id]), margin));
        max_by_key(one, other, |group| (Reverse(group.strength.missing), group.strength.tolerance))
    }

    /// Checks that the region keeps serving if `voters` become its voters.
    ///
    /// A region that could elect no leader even now must remain repairable. There it is enough that
    /// the change makes nothing worse, and that the present leader can still commit.
    pub(crate) fn check_voters(&self, voters: Nodes) -> Result<(), Refusal> {
        let (before, after) = (self.voter_sets(), [voters]);
        let group = self.strongest_group(&after, self.reliable(), Margin::Wide);
        let missing = group.strength.missing;
        let missing_before = self.strongest_group(&before, self.reliable(), Margin::Wide).strength.missing;

        let unrecorded = self.members.unrecorded();
        let storing = self.select(|id, node| {
            let is_reached = self.link(self.me, id) != Link::Down && !unrecorded.contains(&id);
            is_reached && node.advances() && node.behind <= CAUGHT_UP
        });
        let can_commit = QuorumState::of(&after, &storing).missing == 0;

        let is_safe = missing == 0 || (missing <= missing_before && can_commit);
        if !is_safe {
            return Err(too_few(&after[0], &group.nodes, None));
        }
        if self.best_leaders().is_disjoint(&after[0]) {
            return Err(self.no_good_leader(&after[0]));
        }
        Ok(())
    }
}

/// The refusal for `voters`, of which only those in `group` can be relied on.
fn too_few(voters: &Nodes, group: &Nodes, stopping: Option<NodeId>) -> Refusal {
    let unfit = voters.difference(group).copied().filter(|id| Some(*id) != stopping).collect();
    Refusal::Quorum { voters: voters.len(), fit: voters.intersection(group).count(), unfit }
}
