//! After a restore, records each member's store id, which identifies its data directory, and makes
//! the former voters voters again.
//!
//! A restored region starts with one voter, so no election depends on an unknown store. Once a
//! majority of the former voters answers, one entry records their stores and makes all of them
//! voters. A node that starts later is recorded then. Until it is, no candidate asks for its vote
//! (`pi-transport`), because it may have an empty disk and so lack acknowledged entries.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::future::join_all;
use pi_health::quorum::majority;
use pi_raft::{Change, Member, Members, NodeId, StoreId};

use crate::operations::Operations;

const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

impl Operations {
    /// Takes the next step on the leader, if a store is unrecorded and its node answers.
    pub(super) async fn record_stores(&self) -> Result<(), String> {
        let members = &self.core.replica().members();
        let asked = members.unrecorded().into_iter().map(|id| async move {
            let member = members.nodes.get(&id)?;
            Some((id, Member { store: self.find_store(id, member).await?, ..member.clone() }))
        });
        let found: BTreeMap<_, _> = join_all(asked).await.into_iter().flatten().collect();
        let Some((change, recorded)) = next_step(members, found) else { return Ok(()) };

        let deadline = Instant::now() + RECORD_TIMEOUT;
        let changed = self.core.replica().change_members(change, members.membership_index, deadline).await;
        changed.map_err(|error| {
            format!("cannot record the data directory IDs of nodes {recorded:?}: {error}")
        })?;
        for id in recorded {
            tracing::info!("recorded the ID of node {id}'s data directory");
        }
        Ok(())
    }

    /// `None` if the node has not been started yet.
    async fn find_store(&self, id: NodeId, member: &Member) -> Option<StoreId> {
        let store = if id == self.core.node_id() {
            self.core.replica().store().id()
        } else {
            self.network.identify(id, member).await.ok()?.store
        };
        (store != StoreId::UNKNOWN).then_some(store)
    }
}

/// The next change, and the nodes whose stores it records. `found` has the unrecorded members that
/// answered, with their stores.
fn next_step(members: &Members, mut found: BTreeMap<NodeId, Member>) -> Option<(Change, Vec<NodeId>)> {
    if !members.awaits_voters() {
        let (id, member) = found.pop_first()?;
        return Some((Change::Update(id, member), vec![id]));
    }

    // Wait for a majority of the future voters, because the entry that adds them could not be
    // committed without one.
    let waiting = members.unrecorded();
    if found.len() + 1 < majority(waiting.len() + 1) {
        return None;
    }

    let recorded = found.keys().copied().collect();
    let mut admitted = members.nodes.clone();
    admitted.retain(|id, _| waiting.contains(id));
    admitted.extend(found);
    Some((Change::Admit(admitted), recorded))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The nodes `ids`, of which those in `known` have a store id.
    fn nodes(ids: &[NodeId], known: &[NodeId]) -> BTreeMap<NodeId, Member> {
        let store = |id| StoreId::from_bytes([u8::from(known.contains(id)); 16]);
        ids.iter().map(|id| (*id, Member { store: store(id), ..Member::default() })).collect()
    }

    #[test]
    fn the_former_voters_are_admitted_when_a_majority_answers() {
        let restored =
            Members { nodes: nodes(&[1, 2, 3, 4, 5], &[1]), voters: [1].into(), ..Members::default() };
        assert_eq!(next_step(&restored, nodes(&[], &[])), None);
        assert_eq!(next_step(&restored, nodes(&[4], &[4])), None);

        let admit = Change::Admit(nodes(&[2, 3, 4, 5], &[2, 4]));
        assert_eq!(next_step(&restored, nodes(&[2, 4], &[2, 4])), Some((admit, vec![2, 4])));
    }

    #[test]
    fn a_voter_that_starts_later_is_recorded_alone() {
        let members =
            Members { nodes: nodes(&[1, 2, 3], &[1, 3]), voters: [1, 2, 3].into(), ..Members::default() };
        let found = nodes(&[2], &[2]);
        let update = Change::Update(2, found[&2].clone());
        assert_eq!(next_step(&members, found), Some((update, vec![2])));
    }
}
