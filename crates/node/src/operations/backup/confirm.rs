//! Checks that this node has every change that its region has acknowledged, before a backup.
//!
//! An acknowledged change is in the log of a majority of the voters. So any majority includes a
//! node that has the change in its log. The check needs no leader, and writes nothing to the log.

use std::collections::BTreeSet;
use std::time::Duration;

use pi_health::Inspection;
use pi_raft::NodeId;
use pi_transport::StatusDetail;
use tokio::time::{sleep, timeout};

use super::file::Confirmation;
use crate::operations::Operations;

/// How long the node may take to apply the entries that the majority has.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// Whether this node's state now has every change that was acknowledged before the call.
pub(super) async fn confirm(node: &Operations) -> Confirmation {
    let replica = node.core.replica();
    let seen = node.collect(StatusDetail::Brief, replica.elections().timing().delay_max()).await;
    let Some(needed) = last_index_of_majority(&seen) else { return Confirmation::Unconfirmed };

    let caught_up = async {
        while !replica.status().is_ok_and(|status| status.applied_index >= needed) {
            sleep(CHECK_EVERY).await;
        }
    };
    match timeout(CATCH_UP_MAX, caught_up).await {
        Ok(()) => Confirmation::Confirmed,
        Err(_) => Confirmation::Unconfirmed,
    }
}

/// An index that no acknowledged entry exceeds. `None` if no majority answered.
///
/// It uses the majority with the shortest logs, because a deposed leader may have further entries
/// that are never committed.
fn last_index_of_majority(seen: &Inspection) -> Option<u64> {
    let of_majority = |voters: &BTreeSet<NodeId>| {
        let answers = voters.iter().filter_map(|id| seen.status(*id));
        let mut indexes: Vec<_> = answers.map(|status| status.last_log_index).collect();
        indexes.sort_unstable();
        indexes.get(voters.len() / 2).copied()
    };

    // While the members change, each of the two sets of voters needs a majority.
    let indexes: Option<Vec<_>> = seen.members.voter_sets.iter().map(of_majority).collect();
    indexes?.into_iter().max()
}

#[cfg(test)]
mod tests {
    use pi_health::Inspected;
    use pi_proto::admin::v1::StatusResponse;
    use pi_raft::{Member, Members};

    use super::*;

    /// `answers` has the id and the last index of each node that answered.
    fn needed(voter_sets: &[&[NodeId]], answers: &[(NodeId, u64)]) -> Option<u64> {
        let answer = |&(id, last_log_index)| {
            let status = Ok(Box::new(StatusResponse { last_log_index, ..StatusResponse::default() }));
            Inspected { id, member: Member::default(), status, brief: None }
        };
        let voter_sets = voter_sets.iter().map(|voters| voters.iter().copied().collect()).collect();
        let members = Members { voter_sets, ..Members::default() };
        let nodes = answers.iter().map(answer).collect();
        last_index_of_majority(&Inspection { members, nodes, ..Inspection::default() })
    }

    #[test]
    fn a_backup_needs_the_last_entry_of_a_majority_of_each_set_of_voters() {
        assert_eq!(needed(&[&[1]], &[(1, 7)]), Some(7));
        assert_eq!(needed(&[&[1, 2, 3]], &[(1, 7), (2, 90)]), Some(90), "node 1 is behind");
        assert_eq!(needed(&[&[1, 2, 3]], &[(1, 7), (2, 90), (3, 8)]), Some(8), "entry 9 is not committed");
        assert_eq!(needed(&[&[1, 2, 3]], &[(1, 7), (4, 7)]), None, "node 4 does not vote");
        assert_eq!(needed(&[&[1, 2, 3, 4]], &[(1, 7), (2, 7)]), None);
        assert_eq!(needed(&[&[1, 2, 3], &[1, 4, 5]], &[(1, 7), (2, 7)]), None);
        assert_eq!(needed(&[&[1, 2, 3], &[1, 4, 5]], &[(1, 7), (2, 7), (4, 9)]), Some(9));
        assert_eq!(needed(&[], &[(1, 7)]), None);
    }
}
