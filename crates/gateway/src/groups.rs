//! Decides which Raft group of a region the gateway *follows*, that is, sends its requests to
//! (`docs/adr/0014`). `view.rs` calls this with the nodes' answers to the gateway's polls.
//!
//! A restore from a backup, or a recovery from one surviving disk, creates a new group, while nodes
//! of the old one may still answer. The gateway must follow the later group. A group's id begins
//! with its creation time, so the later group usually has the greater id.
//!
//! The later group has the smaller id if the region was formed again, or restored on a machine
//! whose clock is behind. It is then recognized by its address, where the followed group answered
//! before. An earlier group cannot appear there, because its data on that machine was replaced.
//!
//! **Invariant:** the gateway returns to a group that it has left only if an operator changes the
//! node addresses in its configuration.

use std::collections::BTreeSet;

use bytes::Bytes;
use pi_proto::raft::v1::GetMembersResponse;

#[derive(Default)]
pub(crate) struct Groups {
    /// The followed group's id. Empty before the region is formed.
    /// Stored data: it is also empty for a region that 0.1.0 formed.
    followed: Bytes,
    /// The addresses at which a node of the followed group has answered.
    addresses: BTreeSet<String>,
    /// The groups that were followed before.
    left: BTreeSet<Bytes>,
}

/// Whether a node belongs to no group yet.
pub(crate) fn is_pristine(answer: &GetMembersResponse) -> bool {
    answer.group.is_empty() && answer.nodes.is_empty()
}

impl Groups {
    pub(crate) fn follows(&self, answer: &GetMembersResponse) -> bool {
        answer.group == self.followed
    }

    /// Considers the latest answers, each with its address. `is_lost` says that no node of the
    /// followed group has answered for a while.
    pub(crate) fn observe<'a>(
        &mut self,
        region: &str,
        answers: impl Iterator<Item = (&'a str, &'a GetMembersResponse)> + Clone,
        is_lost: bool,
    ) {
        // One answer proves that the followed group still runs, however long it was silent.
        let is_lost = is_lost && !answers.clone().any(|(_, answer)| self.follows(answer));

        // Of several successors, the one with the greatest id is most likely the latest.
        let successors =
            answers.clone().filter(|(address, answer)| self.is_successor(address, answer, is_lost));
        if let Some(next) = successors.map(|(_, answer)| answer.group.clone()).max() {
            self.switch_to(next, region);
        }

        // A successor with a smaller id is recognized by these addresses.
        for (address, answer) in answers {
            if self.follows(answer) && !self.addresses.contains(address) {
                self.addresses.insert(address.to_owned());
            }
        }
    }

    /// Whether the group that answers at `address` replaces the followed one.
    fn is_successor(&self, address: &str, answer: &GetMembersResponse, is_lost: bool) -> bool {
        // A group that was replaced has outdated data, even if its nodes still run.
        if self.left.contains(&answer.group) {
            return false;
        }

        // Ids begin with the time of the restore or recovery.
        if answer.group > self.followed {
            return true;
        }

        // A smaller id may be that of an earlier group. It is a later one only if it works, and
        // runs where the followed group ran before it disappeared.
        let has_leader = answer.leader_id != 0;
        is_lost && has_leader && self.addresses.contains(address)
    }

    /// Follows `group`, and leaves the followed one.
    pub(crate) fn switch_to(&mut self, group: Bytes, region: &str) {
        // Log only a change of the group, not the discovery of the first one.
        if !self.followed.is_empty() {
            tracing::warn!(
                region,
                "the region was restored or re-created; the gateway now sends requests to the region's \
                 new Raft cluster"
            );
        }

        self.left.insert(std::mem::replace(&mut self.followed, group));
        self.addresses.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An address, the id of its node's group, and the leader that the node names.
    type Seen = (&'static str, u8, u64);

    /// The group that is followed after these rounds of answers.
    fn after(rounds: &[(&[Seen], bool)]) -> u8 {
        let mut groups = Groups::default();
        for (seen, is_lost) in rounds {
            let answer = |&(address, group, leader_id): &Seen| {
                (address, GetMembersResponse { group: vec![group].into(), leader_id, ..Default::default() })
            };
            let answers: Vec<_> = seen.iter().map(answer).collect();
            groups.observe("eu", answers.iter().map(|(address, answer)| (*address, answer)), *is_lost);
        }
        groups.followed[0]
    }

    const FIVE: (&[Seen], bool) = (&[("a", 5, 1), ("b", 5, 1)], false);

    #[test]
    fn a_greater_id_is_followed_immediately() {
        assert_eq!(after(&[FIVE, (&[("a", 5, 1), ("c", 7, 0)], false)]), 7);
    }

    #[test]
    fn a_smaller_id_is_followed_if_its_group_has_taken_over_an_address_and_has_a_leader() {
        assert_eq!(after(&[FIVE, (&[("a", 3, 1)], true)]), 3);
        assert_eq!(after(&[FIVE, (&[("a", 3, 0)], true)]), 5, "no leader");
        assert_eq!(after(&[FIVE, (&[("a", 3, 1)], false)]), 5, "a short silence");
        assert_eq!(after(&[FIVE, (&[("a", 3, 1), ("b", 5, 0)], true)]), 5, "the group still answers");
    }

    #[test]
    fn an_earlier_group_that_still_runs_is_never_followed() {
        assert_eq!(after(&[FIVE, (&[("c", 3, 1)], true)]), 5, "on other machines");
        assert_eq!(after(&[(&[("a", 3, 1)], false), FIVE, (&[("a", 3, 1)], true)]), 5, "on its old disk");
        assert_eq!(after(&[FIVE, (&[("a", 3, 1)], true), (&[("b", 5, 2)], true)]), 3, "with a greater id");
    }
}
