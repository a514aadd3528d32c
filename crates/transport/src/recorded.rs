//! The ids of the members' stores (data directories), as this node's membership records them.
//!
//! Each request names its receiver's store, so that a receiver whose disk was replaced refuses it
//! (`identity.rs`). After a restore, the group does not know every member's store yet.
//!
//! **Invariant:** an election counts only stores that the candidate's log records. Such a store has
//! every entry that it ever acknowledged, but an unrecorded one may be an empty replacement.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use pi_raft::Group;
use pi_raft::types::{NodeId, StoreId, TypeConfig};

use crate::error::Error;

/// A view of the membership. It knows no stores before [`Recorded::follow`].
#[derive(Default)]
pub(crate) struct Recorded(OnceLock<WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>>);

impl Recorded {
    pub(crate) fn follow(&self, raft: &Group) {
        _ = self.0.set(raft.metrics());
    }

    /// The store to name in a request to `target`. The caller's record `given` may lack it.
    pub(crate) fn store_of(&self, target: NodeId, given: StoreId) -> StoreId {
        if given != StoreId::UNKNOWN {
            return given;
        }
        self.stores().get(&target).copied().unwrap_or(StoreId::UNKNOWN)
    }

    /// Fails if `candidate` must not count the vote of `voter`.
    pub(crate) fn check_vote(&self, candidate: NodeId, voter: NodeId) -> Result<(), Error> {
        match unrecorded(&self.stores(), candidate, voter) {
            Some(node) => Err(Error::WrongPeer(format!(
                "node {node} cannot take part in elections until the region has recorded the node's data \
                 directory id"
            ))),
            None => Ok(()),
        }
    }

    /// The stores that the membership records.
    fn stores(&self) -> BTreeMap<NodeId, StoreId> {
        let Some(metrics) = self.0.get() else { return BTreeMap::new() };
        let now = metrics.borrow_watched();
        let stores = now.membership_config.nodes().map(|(id, member)| (*id, member.store));
        stores.filter(|(_, store)| *store != StoreId::UNKNOWN).collect()
    }
}

impl fmt::Debug for Recorded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Recorded").field(&self.stores()).finish()
    }
}

/// The one of `candidate` and `voter` whose store would have to be among `stores`, and is not.
fn unrecorded(stores: &BTreeMap<NodeId, StoreId>, candidate: NodeId, voter: NodeId) -> Option<NodeId> {
    // Stored data: a restore with all voters records only one store. That node must win one
    // election before it can record the others.
    if stores.keys().all(|id| *id == candidate) {
        return None;
    }
    [candidate, voter].into_iter().find(|id| !stores.contains_key(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stores(ids: &[NodeId]) -> BTreeMap<NodeId, StoreId> {
        ids.iter().map(|id| (*id, StoreId::from_bytes([7; 16]))).collect()
    }

    #[test]
    fn an_unrecorded_store_neither_votes_nor_stands() {
        assert_eq!(unrecorded(&stores(&[1, 3]), 3, 1), None);
        assert_eq!(unrecorded(&stores(&[1, 3]), 3, 2), Some(2));
        assert_eq!(unrecorded(&stores(&[1, 3]), 1, 2), Some(2));
        assert_eq!(unrecorded(&stores(&[1, 3]), 2, 3), Some(2));
    }

    #[test]
    fn only_the_restored_node_starts_a_group_that_an_older_release_restored() {
        assert_eq!(unrecorded(&stores(&[1]), 1, 2), None);
        assert_eq!(unrecorded(&stores(&[1]), 2, 1), Some(2));
        assert_eq!(unrecorded(&stores(&[1]), 2, 3), Some(2));
    }
}
