//! The checks that a node must pass before it joins the region.

use pi_health::Inspection;
use pi_health::alarms::alarms;
use pi_health::plan::Refusal;
use pi_proto::alarm::Name;
use pi_raft::{GroupId, Member, NodeId};
use pi_state::query;
use pi_transport::StatusDetail;

use crate::address::{is_host_and_port, is_same};
use crate::core::Call;
use crate::operations::Operations;
use crate::{Failure, Result};

/// The node that a change of members may add.
#[derive(Clone, Copy)]
pub(super) struct JoiningNode<'a> {
    pub id: NodeId,
    pub address: &'a str,
    pub replaces: Option<NodeId>,
}

impl Operations {
    /// Refuses to add a member again if it has lost its data, or is at another address. A member
    /// that is only down passes, so that a request can be repeated.
    pub(super) fn check_repeated(&self, seen: &Inspection, new: JoiningNode<'_>) -> Result<(), Refusal> {
        let JoiningNode { id, address, replaces } = new;
        let (Some(member), None) = (seen.members.nodes.get(&id), replaces) else { return Ok(()) };
        let region = self.core.region();

        let mut raised = alarms(seen, region.as_str()).into_iter();
        if let Some(lost) = raised.find(|it| it.node_id == id && Name::of(it) == Some(Name::DataLost)) {
            return Err(Refusal::NotReady(format!("{}. Remedy: {}", lost.text, lost.remedy)));
        }

        if !address.is_empty() && !is_same(address, &member.raft_address) {
            return Err(Refusal::NotReady(format!(
                "node {id} is already a member at {}, not at {address}. If it has moved with its data: `pi \
                 cluster move-node {id} --address {address} -r {region}`. Another node needs a new id: `pi \
                 cluster add-node -r {region}`",
                member.raft_address
            )));
        }
        Ok(())
    }

    /// Checks that the node's id was reserved, that it answers with its own certificate, and that
    /// it has no data of another Raft group.
    pub(super) async fn check_newcomer(&self, call: &Call, new: JoiningNode<'_>) -> Result<Member> {
        let JoiningNode { id, address, replaces } = new;
        let region = self.core.region();
        if !is_host_and_port(address) {
            let why = "must be the new node's Raft address, as a host:port that the other nodes can reach";
            return Err(Failure::invalid("raft_address", why));
        }

        // Only an unused id may join: with an empty disk, an earlier member could vote twice.
        if !query::node_ids(&*self.core.view(call).await?)?.reserved.contains(&id) {
            let why = format!(
                "node id {id} is not reserved for a new node. Each id can be used only once. To reserve a \
                 new id: `pi cluster add-node -r {region}`"
            );
            return Err(Failure::invalid("node_id", why));
        }

        let member = Member { raft_address: address.to_owned(), ..Member::default() };
        let not_ready = |why: String| Err(Failure::from(Refusal::NotReady(why)));
        let has_other_data = || {
            not_ready(format!(
                "node {id} at {address} already has the data of another Raft group. A new node needs an \
                 empty data directory and a new id (`pi cluster add-node -r {region}`)"
            ))
        };
        let peer = match self.network.identify(id, &member).await {
            Ok(peer) => peer,
            Err(why) if why.is_other_group() => return has_other_data(),
            Err(_) if self.has_client_listener_at_raft_address(id, &member).await => {
                return not_ready(format!(
                    "node {id} is running, but {address} does not accept other nodes, so it is probably the \
                     node's client address. Pass --address with the port of raft_listen in the node's \
                     configuration (usually 7102). If it is that port, check the node's log and its tls.ca"
                ));
            }
            Err(why) => {
                return not_ready(format!(
                    "node {id} does not answer at {address}: {why}. Start it and retry. With a cluster file: \
                     `pi cluster deploy -f FILE`, or `pi-region install` for a moved node. Without one, give it its \
                     own certificate, and run `pi-region init`, then `pi-region serve`. If it is running, \
                     open that port to the other nodes in its firewall"
                ));
            }
        };

        // The node must be able to read the region's log, and must not have one of its own.
        let reads = peer.log_format;
        let needed = self.core.replica().log_format();
        if reads < needed {
            return not_ready(format!(
                "node {id} runs a version that is too old: it supports Raft log formats up to {reads}, but \
                 the region uses format {needed}. Upgrade node {id} first"
            ));
        }
        if peer.formed && !self.is_in_own_group(id, &member).await? {
            return has_other_data();
        }

        // Only the node that is being replaced may have the same address.
        let taken = |(other, member): &(NodeId, Member)| {
            Some(*other) != replaces
                && [&member.raft_address, &member.client_address].contains(&&peer.client_address)
        };
        if let Some((other, _)) = self.core.replica().members().nodes.into_iter().find(taken) {
            return not_ready(format!(
                "nodes {id} and {other} have the same address {}. Change client_address on node {id}. If \
                 node {id} is meant to replace node {other}, run this instead: `pi cluster replace-node \
                 {other} --with {id} --address {address} -r {region}`",
                peer.client_address
            ));
        }

        self.check_client_address(id, &peer.client_address).await.map_err(Refusal::NotReady)?;
        Ok(Member { client_address: peer.client_address, store: peer.store, ..member })
    }

    /// Whether a node has this Raft group's log. A node with a reserved id has it if a leader has
    /// added it, and has failed before that change was committed. The node has never voted.
    async fn is_in_own_group(&self, id: NodeId, member: &Member) -> Result<bool> {
        let limit = self.core.replica().elections().timing().delay_max();
        let status = self.network.status(id, member, StatusDetail::Full, limit).await;
        let status = status.map_err(|why| {
            Refusal::NotReady(format!("node {id} does not answer: {why}. Repeat the command"))
        })?;

        let group = self.core.group();
        Ok(group != GroupId::UNKNOWN && status.group_id == group.to_string())
    }
}
