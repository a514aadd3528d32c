//! Who speaks to whom. Every request names cluster, region, sender and receiver; a node acts only on what is meant for
//! it, and only if the certificate of the connection is the sender's. That the certificate is of this region, the
//! handshake has checked.

use pi_net::PeerIdentity;
use pi_proto::raft::v1 as pb;
use pi_raft::types::{GroupId, Joined, NodeId, StoreId};
use pi_types::{ClusterName, RegionName};

use crate::Error;

/// This node's place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterName,
    /// The region, which is one Raft group.
    pub region: RegionName,
    /// The node within the region.
    pub node_id: NodeId,
    /// The node's store.
    pub store: StoreId,
    /// The life of the region's group that the store belongs to.
    pub group: Joined,
}

impl Identity {
    /// What a request from this node to `target` carries; `store` is the one `target` became a member with.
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

    /// Who sent a request, if it is meant for this node. `certificate` is who the other side of the connection is, and
    /// `None` only in plaintext; `joined_with` knows the store that a member joined with, and refuses who is none any more.
    pub(crate) fn check(
        &self,
        peer: Option<&pb::Peer>,
        certificate: Option<&PeerIdentity>,
        joined_with: impl Fn(NodeId) -> Result<StoreId, Error>,
    ) -> Result<NodeId, Error> {
        let Some(peer) = peer else {
            return Err(Error::WrongPeer("the request does not say who sends it".to_owned()));
        };
        let (cluster, region, me) = (self.cluster.as_str(), self.region.as_str(), self.node_id);
        if peer.cluster != cluster || peer.region != region {
            return Err(Error::WrongPeer(format!(
                "this is cluster {cluster:?}, region {region:?}; the request is for cluster {:?}, region {:?}. Check \
                 the raft_address of the members there: one leads here",
                Shown(&peer.cluster),
                Shown(&peer.region)
            )));
        }
        if peer.from == me {
            return Err(Error::WrongPeer(format!(
                "node {me} is wired to itself: the raft_address of node {} leads to node {me}",
                peer.to
            )));
        }
        if peer.to != me {
            return Err(Error::WrongPeer(format!(
                "this is node {me}; the request is for node {}. Correct the raft_address of node {}",
                peer.to, peer.to
            )));
        }
        if let Some(certificate) = certificate
            && certificate.expect_node(&self.cluster, &self.region, peer.from).is_err()
        {
            return Err(Error::WrongPeer(format!(
                "the request says that it comes from node {}, and the connection's certificate is {certificate}",
                peer.from
            )));
        }
        // Before the stores: what another group's node knows of them is of another life.
        let (theirs, own) = (group_of(Some(peer))?, self.group.get());
        if theirs.contradicts(own) {
            return Err(other_group(peer.from, theirs, me, own));
        }
        let malformed =
            || Error::Malformed { what: "peer", reason: "a store id has 16 bytes or none".to_owned() };
        let from_store = StoreId::from_wire(&peer.from_store).ok_or_else(malformed)?;
        let to_store = StoreId::from_wire(&peer.to_store).ok_or_else(malformed)?;
        if to_store.contradicts(self.store) {
            return Err(Error::OtherStore(other_store(me, to_store, self.store)));
        }
        let joined_with = joined_with(peer.from)?;
        if from_store.contradicts(joined_with) {
            return Err(Error::OtherStore(other_store(peer.from, joined_with, from_store)));
        }
        Ok(peer.from)
    }
}

/// The life of the region's group that a sender belongs to, for a node of `own` to join or refuse.
pub(crate) fn group_of(peer: Option<&pb::Peer>) -> Result<GroupId, Error> {
    let malformed =
        || Error::Malformed { what: "peer", reason: "a group id has 16 bytes or none".to_owned() };
    GroupId::from_wire(peer.map_or(&[][..], |peer| &peer.group)).ok_or_else(malformed)
}

/// Two lives of one region's group meet.
pub(crate) fn other_group(from: NodeId, theirs: GroupId, me: NodeId, own: GroupId) -> Error {
    let (old, new) = if theirs < own { (from, me) } else { (me, from) };
    Error::OtherGroup(format!(
        "node {from} belongs to group {theirs} of this region, node {me} to group {own}: the region was restored from a backup or \
         recovered since, node {new} is of its present life, and node {old} is left from before. Stop node {old}, and no other"
    ))
}

/// A node id with another store behind it: the old one, and every acknowledgement and vote it held, is gone.
fn other_store(node: NodeId, joined_with: StoreId, now: StoreId) -> String {
    format!(
        "node {node} became a member with store {joined_with} and is now store {now}: its data directory was replaced, and \
         with it what the node acknowledged. It counts for nothing under this id. Put its own directory back, or put a new \
         node in its place: `pi cluster replace-node {node}`"
    )
}

/// A name from a stranger, cut to what fits a log line.
struct Shown<'a>(&'a str);

impl std::fmt::Debug for Shown<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        const CHARS_MAX: usize = 64;
        match self.0.char_indices().nth(CHARS_MAX) {
            None => write!(f, "{:?}", self.0),
            Some((end, _)) => write!(f, "{:?}…", &self.0[..end]),
        }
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
            group: Joined::default(),
        }
    }

    fn unknown(_: NodeId) -> Result<StoreId, Error> {
        Ok(StoreId::UNKNOWN)
    }

    #[test]
    fn only_what_is_meant_for_this_node_is_accepted() {
        let refused = |peer: pb::Peer| node(2).check(Some(&peer), None, unknown).unwrap_err().to_string();
        let good = node(1).to(2, StoreId::UNKNOWN);
        assert_eq!(node(2).check(Some(&good), None, unknown).unwrap(), 1);
        assert!(node(2).check(None, None, unknown).unwrap_err().to_string().contains("does not say"));
        assert!(refused(pb::Peer { cluster: "d".into(), ..good.clone() }).contains("cluster \"d\""));
        assert!(refused(pb::Peer { region: "s".into(), ..good.clone() }).contains("region \"s\""));
        assert!(refused(pb::Peer { to: 3, ..good.clone() }).contains("Correct the raft_address of node 3"));
        assert!(refused(pb::Peer { from: 2, to: 3, ..good.clone() }).contains("wired to itself"));
        assert!(refused(pb::Peer { to_store: vec![1].into(), ..good.clone() }).contains("16 bytes"));
        let long = pb::Peer { region: "é".repeat(10_000), ..good };
        assert!(refused(long).len() < 500);
    }

    #[test]
    fn a_node_that_came_back_with_another_store_is_neither_heard_nor_asked() {
        // What the peers of a wiped node 2 say to it …
        let to_it = node(1).to(2, OLD);
        let wiped = Identity { store: NEW, ..node(2) };
        let refusal = wiped.check(Some(&to_it), None, unknown).unwrap_err().to_string();
        assert!(refusal.contains("node 2 became a member with store 07070707-"), "{refusal}");
        // … and what it says to them.
        let from_it = wiped.to(1, StoreId::UNKNOWN);
        let refusal = node(1).check(Some(&from_it), None, |_| Ok(OLD)).unwrap_err().to_string();
        assert!(refusal.contains("is now store 08080808-"), "{refusal}");
        // The same store, or nothing known, is no contradiction.
        assert_eq!(node(1).check(Some(&from_it), None, |_| Ok(NEW)).unwrap(), 2);
        assert_eq!(Identity { store: OLD, ..node(2) }.check(Some(&to_it), None, unknown).unwrap(), 1);
    }

    #[test]
    fn a_node_of_another_life_of_the_group_is_refused_for_that_whatever_it_knows_of_stores() {
        let of = |id, group| Identity { group: GroupId::from_bytes([group; 16]).into(), ..node(id) };
        let refused = |from: Identity, to: Identity| {
            to.check(Some(&from.to(to.node_id, OLD)), None, |_| Ok(NEW)).map_err(|error| error.to_string())
        };
        assert!(
            refused(of(1, 1), Identity { store: NEW, ..of(2, 2) }).unwrap_err().contains("to group 0202")
        );
        assert_eq!(refused(of(1, 1), of(2, 1)), Ok(1));
        // One that has joined none is known by its store alone.
        assert!(refused(of(1, 1), Identity { store: NEW, ..node(2) }).unwrap_err().contains("is now store"));
    }

    #[test]
    fn the_sender_is_whoever_the_certificate_says() {
        let request = node(1).to(2, StoreId::UNKNOWN);
        let check = |uri: &str| node(2).check(Some(&request), Some(&uri.parse().unwrap()), unknown);
        assert_eq!(check("pi://c/region/r/node/1").unwrap(), 1);
        for other in
            ["pi://c/region/r/node/3", "pi://c/region/s/node/1", "pi://d/region/r/node/1", "pi://c/gateway/g"]
        {
            let told = check(other).unwrap_err().to_string();
            assert!(told.contains("from node 1") && told.contains(other), "{told}");
        }
    }
}
