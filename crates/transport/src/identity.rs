//! Checks the sender and the receiver of requests between nodes.
//!
//! Every request names its cluster, region, group, sender and receiver. A node accepts it only if
//! it is the receiver and the connection has the sender's certificate. The TLS handshake has
//! already checked that the certificate belongs to this region.

use pi_net::PeerIdentity;
use pi_proto::raft::v1 as pb;
use pi_raft::types::{GroupId, JoinedGroup, NodeId, StoreId};
use pi_types::phrases::JOINED_WITH_STORE;
use pi_types::{ClusterName, RegionName};

use crate::error::Error;

/// This node's identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterName,
    /// The region, which is one Raft group.
    pub region: RegionName,
    /// The node within the region.
    pub node_id: NodeId,
    /// The id of the node's store (its data directory).
    pub store: StoreId,
    /// The Raft group that the store belongs to.
    pub group: JoinedGroup,
}

impl Identity {
    /// The `peer` field of a request to `target`, which became a member with the store id `store`.
    pub(crate) fn to(&self, target: NodeId, store: StoreId) -> pb::Peer {
        pb::Peer {
            cluster: self.cluster.as_str().to_owned(),
            region: self.region.as_str().to_owned(),
            from: self.node_id,
            to: target,
            from_store: self.store.to_wire(),
            to_store: store.to_wire(),
            group: self.group.get().to_wire(),
        }
    }

    /// Checks a request's `peer` field and returns the sender. `certificate` is `None` only on
    /// plaintext connections. `joined_with` returns a member's store id and fails for removed
    /// nodes.
    pub(crate) fn check(
        &self,
        peer: Option<&pb::Peer>,
        certificate: Option<&PeerIdentity>,
        joined_with: impl Fn(NodeId) -> Result<StoreId, Error>,
    ) -> Result<NodeId, Error> {
        let peer =
            peer.ok_or_else(|| Error::WrongPeer("the request does not identify its sender".to_owned()))?;
        self.check_addresses(peer, certificate).map_err(Error::WrongPeer)?;
        // Check the group first, because store ids from another group would give a misleading
        // error.
        let group = group_of(Some(peer))?;
        if group.contradicts(self.group.get()) {
            return Err(self.other_group(peer.from, group));
        }
        let malformed = || Error::malformed("peer", "the data directory id must be empty or 16 bytes long");
        let from_store = StoreId::from_wire(&peer.from_store).ok_or_else(malformed)?;
        let to_store = StoreId::from_wire(&peer.to_store).ok_or_else(malformed)?;
        check_store(self.node_id, to_store, self.store)?;
        check_store(peer.from, joined_with(peer.from)?, from_store)?;
        Ok(peer.from)
    }

    fn check_addresses(&self, peer: &pb::Peer, certificate: Option<&PeerIdentity>) -> Result<(), String> {
        let cluster = self.cluster.as_str();
        let region = self.region.as_str();
        let me = self.node_id;
        let pb::Peer { from, to, .. } = *peer;
        if peer.cluster != cluster || peer.region != region {
            return Err(format!(
                "this node is in cluster {cluster:?}, region {region:?}, but the request is for cluster {}, \
                 region {}. Fix the raft_address that the sender uses for node {to}",
                quoted(&peer.cluster),
                quoted(&peer.region)
            ));
        }
        if from == me {
            return Err(format!(
                "node {me} connected to itself: the raft_address of node {to} points to node {me}"
            ));
        }
        if to != me {
            return Err(format!(
                "this is node {me}, but the request is for node {to}. Fix the raft_address of node {to}"
            ));
        }
        match certificate {
            Some(other) if other.expect_node(&self.cluster, &self.region, from).is_err() => Err(format!(
                "the request claims to come from node {from}, but the client certificate belongs to {other}"
            )),
            _ => Ok(()),
        }
    }

    /// The refusal for a sender of another group. The greater group id is the newer one.
    pub(crate) fn other_group(&self, from: NodeId, theirs: GroupId) -> Error {
        let me = self.node_id;
        let own = self.group.get();
        let (old, new) = if theirs < own { (from, me) } else { (me, from) };
        Error::OtherGroup(format!(
            "node {old} has outdated data from before the region was restored or recovered. Stop node \
             {old}. Keep node {new} running, because it has the current data. (Node {from} is in Raft group \
             {theirs}, and node {me} is in group {own}.)"
        ))
    }
}

/// The group that a sender belongs to.
pub(crate) fn group_of(peer: Option<&pb::Peer>) -> Result<GroupId, Error> {
    GroupId::from_wire(peer.map_or(&[][..], |peer| &peer.group))
        .ok_or_else(|| Error::malformed("peer", "the Raft group id must be empty or 16 bytes long"))
}

/// Refuses a node whose store was replaced: it has lost its acknowledgements and its vote.
fn check_store(node: NodeId, joined_with: StoreId, now: StoreId) -> Result<(), Error> {
    if !now.contradicts(joined_with) {
        return Ok(());
    }
    Err(Error::OtherStore(format!(
        "node {node} {JOINED_WITH_STORE} {joined_with} but now has store {now} (a store is a data \
         directory). Because its data directory was replaced, the node cannot vote or replicate. It needs \
         its original directory, or a replacement with a new id"
    )))
}

/// The node that a refusal of [`check_store`] is about: the receiver or the sender. It is read from
/// the text, because the refusal has the id nowhere else.
pub(crate) fn node_with_other_store(refusal: &str) -> Option<NodeId> {
    let (subject, _) = refusal.split_once(JOINED_WITH_STORE)?;
    subject.split_whitespace().next_back()?.parse().ok()
}

/// Quotes a name from an unchecked request, cut to 64 characters for the log.
fn quoted(name: &str) -> String {
    match name.char_indices().nth(64) {
        None => format!("{name:?}"),
        Some((end, _)) => format!("{:?}…", &name[..end]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: StoreId = StoreId::from_bytes([7; 16]);
    const NEW: StoreId = StoreId::from_bytes([8; 16]);

    fn node(id: NodeId) -> Identity {
        Identity {
            cluster: "c".parse().unwrap(),
            region: "r".parse().unwrap(),
            node_id: id,
            store: StoreId::UNKNOWN,
            group: JoinedGroup::default(),
        }
    }

    fn unknown(_: NodeId) -> Result<StoreId, Error> {
        Ok(StoreId::UNKNOWN)
    }

    #[test]
    fn only_requests_for_this_node_are_accepted() {
        let refused = |peer: pb::Peer| node(2).check(Some(&peer), None, unknown).unwrap_err().to_string();
        let good = node(1).to(2, StoreId::UNKNOWN);
        assert_eq!(node(2).check(Some(&good), None, unknown).unwrap(), 1);
        assert!(node(2).check(None, None, unknown).unwrap_err().to_string().contains("does not identify"));
        assert!(refused(pb::Peer { cluster: "d".into(), ..good.clone() }).contains("cluster \"d\""));
        assert!(refused(pb::Peer { region: "s".into(), ..good.clone() }).contains("region \"s\""));
        assert!(refused(pb::Peer { to: 3, ..good.clone() }).contains("Fix the raft_address of node 3"));
        assert!(refused(pb::Peer { from: 2, to: 3, ..good.clone() }).contains("connected to itself"));
        assert!(refused(pb::Peer { to_store: vec![1].into(), ..good.clone() }).contains("16 bytes"));
        let long = pb::Peer { region: "é".repeat(10_000), ..good };
        assert!(refused(long).len() < 500);
    }

    #[test]
    fn requests_to_and_from_a_node_with_a_new_store_are_refused() {
        // A request to the wiped node 2.
        let to_it = node(1).to(2, OLD);
        let wiped = Identity { store: NEW, ..node(2) };
        let refusal = wiped.check(Some(&to_it), None, unknown).unwrap_err().to_string();
        assert!(refusal.contains("node 2 became a member with store 07070707-"), "{refusal}");
        assert_eq!(node_with_other_store(&refusal), Some(2));
        // A request from the wiped node.
        let from_it = wiped.to(1, StoreId::UNKNOWN);
        let refusal = node(1).check(Some(&from_it), None, |_| Ok(OLD)).unwrap_err().to_string();
        assert!(refusal.contains("now has store 08080808-"), "{refusal}");
        assert_eq!(node_with_other_store(&refusal), Some(2));
        // Equal or unknown store ids are accepted.
        assert_eq!(node(1).check(Some(&from_it), None, |_| Ok(NEW)).unwrap(), 2);
        assert_eq!(Identity { store: OLD, ..node(2) }.check(Some(&to_it), None, unknown).unwrap(), 1);
    }

    #[test]
    fn the_group_is_checked_before_the_store_ids() {
        let of = |id, group| Identity { group: GroupId::from_bytes([group; 16]).into(), ..node(id) };
        let refused = |from: Identity, to: Identity| {
            to.check(Some(&from.to(to.node_id, OLD)), None, |_| Ok(NEW)).map_err(|error| error.to_string())
        };
        assert!(
            refused(of(1, 1), Identity { store: NEW, ..of(2, 2) }).unwrap_err().contains("in group 0202")
        );
        assert_eq!(refused(of(1, 1), of(2, 1)), Ok(1));
        // A node without a group is checked only by its store id.
        assert!(refused(of(1, 1), Identity { store: NEW, ..node(2) }).unwrap_err().contains("now has store"));
    }

    #[test]
    fn the_sender_must_match_the_certificate() {
        let request = node(1).to(2, StoreId::UNKNOWN);
        let check = |uri: &str| node(2).check(Some(&request), Some(&uri.parse().unwrap()), unknown);
        assert_eq!(check("pi://c/region/r/node/1").unwrap(), 1);
        for other in
            ["pi://c/region/r/node/3", "pi://c/region/s/node/1", "pi://d/region/r/node/1", "pi://c/gateway/g"]
        {
            let message = check(other).unwrap_err().to_string();
            assert!(message.contains("from node 1") && message.contains(other), "{message}");
        }
    }
}
