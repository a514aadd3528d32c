//! The checks that a node must pass before it joins the region.

use pi_raft::{Member, NodeId};
use pi_state::query;

use super::plan::Refusal;
use crate::address::is_reachable;
use crate::core::Call;
use crate::operations::Operations;
use crate::{Failure, Result};

/// The log format of versions that do not report theirs.
const UNREPORTED_FORMAT: u32 = 5;

/// The node that a change of members may add.
#[derive(Clone, Copy, Default)]
pub struct Newcomer<'a> {
    pub id: NodeId,
    pub address: &'a str,
    pub replaces: Option<NodeId>,
}

impl Operations {
    /// Checks that the node's id was reserved, that it answers with its own certificate, and that
    /// its data directory is empty.
    pub(super) async fn check_newcomer(&self, call: &Call, new: Newcomer<'_>) -> Result<Member> {
        let Newcomer { id, address, replaces } = new;
        let region = self.core.region();
        if !is_reachable(address) {
            let why = "must be host:port of the new node's Raft listener, as the others reach it";
            return Err(Failure::invalid("raft_address", why));
        }
        if !query::node_ids(&*self.core.view(call).await?)?.reserved.contains(&id) {
            let why = format!(
                "{id} was not given out for a new node, or another node had it, and ids never come back; `pi cluster add-node -r \
                 {region}` gives out one"
            );
            return Err(Failure::invalid("node_id", why));
        }
        let member = Member { raft_address: address.to_owned(), ..Member::default() };
        let not_ready = |why: String| Err(Failure::from(Refusal::NotReady(why)));
        let peer = self.network.identify(id, &member).await.map_err(|why| {
            Refusal::NotReady(format!(
                "node {id} does not answer at {address}: {why}; start it there with its own certificate \
                 (`pi-region init`, `pi-region serve`), and ask again"
            ))
        })?;
        let (reads, needed) = (peer.log_format.max(UNREPORTED_FORMAT), self.core.replica().log_format());
        if reads < needed {
            return not_ready(format!(
                "node {id} runs an earlier version, which reads log entries up to format {reads}, and the region's log has format \
                 {needed}: upgrade it first"
            ));
        }
        if peer.formed {
            return not_ready(format!(
                "node {id} at {address} holds a region's data already; a new node begins with an empty data directory and an id of \
                 its own (`pi cluster add-node -r {region}`)"
            ));
        }
        let taken = |(other, member): &(NodeId, Member)| {
            Some(*other) != replaces
                && [&member.raft_address, &member.client_address].contains(&&peer.client_address)
        };
        if let Some((other, _)) = self.core.replica().members().nodes.into_iter().find(taken) {
            return not_ready(format!(
                "node {id} says that clients reach it at {}, which is a member's address (node {other}); correct its \
                 client_address, or let it take that node's place: `pi cluster replace-node {other} --with {id} --address \
                 {address} -r {region}`",
                peer.client_address
            ));
        }
        self.check_client_address(id, &peer.client_address).await.map_err(Refusal::NotReady)?;
        Ok(Member { client_address: peer.client_address, store: peer.store, ..member })
    }
}
