//! Collects the statuses of the region's members.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{join_all, select_ok};
use pi_health::{Inspected, Inspection, PEER_TIMEOUT, StatusResult};
use pi_raft::{Members, NodeId};
use pi_transport::{OperationsHandler as _, PeerError, StatusDetail};

use crate::operations::Operations;

/// How long to wait for the status of a peer.
#[derive(Clone, Copy)]
struct Timeouts {
    usual: Duration,
    /// For the direct request to a peer whose link is down.
    link_down: Duration,
}

impl Operations {
    /// Collects every member's full status, and its brief one, which uses the heartbeats'
    /// connection and so may arrive alone. It waits for a slow node as long as Raft does.
    pub(crate) async fn inspect(&self) -> Inspection {
        let collect = |detail| self.collect(detail, self.core.replica().elections().timing().delay_max());
        let (mut full, brief) = tokio::join!(collect(StatusDetail::Full), collect(StatusDetail::Brief));

        for (node, brief) in full.nodes.iter_mut().zip(brief.nodes) {
            if node.id == brief.id {
                node.brief = brief.status.ok();
            }
        }
        full
    }

    /// Collects the members' statuses within `limit`.
    pub(crate) async fn collect(&self, detail: StatusDetail, limit: Duration) -> Inspection {
        self.collect_with(detail, Timeouts { usual: limit, link_down: PEER_TIMEOUT }).await
    }

    /// Collects the brief statuses from which the leader chooses a successor. Without links to a
    /// majority, it waits as long as Raft does: they may only be slow and lose large packets.
    pub(super) async fn collect_for_hand_over(&self) -> Inspection {
        let voters = self.core.replica().members().voters;
        let links_down = voters.iter().filter(|voter| self.is_link_down(**voter)).count();
        let lacks_majority = 2 * links_down >= voters.len();

        let usual = self.core.replica().elections().timing().delay_max();
        let link_down = if lacks_majority { usual } else { PEER_TIMEOUT };
        self.collect_with(StatusDetail::Brief, Timeouts { usual, link_down }).await
    }

    async fn collect_with(&self, detail: StatusDetail, timeouts: Timeouts) -> Inspection {
        let me = self.core.node_id();
        let members = self.core.replica().members();
        let now_ms = self.core.clock().now_ms();

        // Read the local status first. Otherwise a growing log would make the peers seem to lag.
        let own =
            self.status(StatusDetail::Full).map(Box::new).map_err(|text| PeerError { reason: None, text });
        let (own, all) = (&own, &members);
        let polls = members.nodes.iter().map(|(&id, member)| async move {
            let status = if id == me { own.clone() } else { self.ask(all, id, detail, timeouts).await };
            Inspected { id, member: member.clone(), status, brief: None }
        });

        let nodes = join_all(polls).await;
        Inspection { me, members, nodes, limits: self.limits(), setup: self.setup, now_ms }
    }

    /// Asks a peer for its status. If the link to it is down, also asks through the other peers.
    async fn ask(
        &self,
        members: &Members,
        id: NodeId,
        detail: StatusDetail,
        timeouts: Timeouts,
    ) -> StatusResult {
        let direct = |limit| self.network.status(id, &members.nodes[&id], detail, limit);
        if !self.is_link_down(id) {
            return direct(timeouts.usual).await.map(Box::new);
        }

        // Ask the other peers to fetch the status and pass it on.
        let messengers = members.nodes.iter().filter(|(peer, _)| ![id, self.core.node_id()].contains(peer));
        let forwarded = messengers.map(|(peer, member)| {
            let limit = if self.is_link_down(*peer) { PEER_TIMEOUT } else { timeouts.usual };
            let answer = self.network.forwarded_status((*peer, member), id, detail, limit);
            answer.boxed()
        });

        // Also ask directly, because the link may just have recovered. If all fail, report the
        // direct error, which explains the most.
        let direct = direct(timeouts.link_down).shared();
        match select_ok(forwarded.chain([direct.clone().boxed()])).await {
            Ok((status, _)) => Ok(Box::new(status)),
            Err(_) => direct.await.map(Box::new),
        }
    }
}
