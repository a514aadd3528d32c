//! Collects the statuses of the region's members.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{join_all, select_ok};
use pi_proto::admin::v1::StatusResponse;
use pi_raft::{Member, Members, NodeId};
use pi_transport::{OperationsHandler as _, PeerError, StatusDetail};

use super::health::{Health, Limits};
use crate::operations::Operations;

/// The timeout of a request to a peer, which answers from memory, if it is not known to be slow.
pub(crate) const PEER_TIMEOUT: Duration = Duration::from_secs(1);

type Answer = Result<Box<StatusResponse>, PeerError>;

/// The statuses of all members, as one node has just collected them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inspection {
    /// The inspecting node.
    pub me: NodeId,
    /// The membership as the inspecting node knows it.
    pub members: Members,
    /// Sorted by id.
    pub nodes: Vec<Inspected>,
    /// The inspecting node's limits.
    pub limits: Limits,
    /// The start of the inspection, in milliseconds since the Unix epoch by the corrected clock.
    pub now_ms: i64,
}

#[derive(Clone, Debug)]
pub(crate) struct Inspected {
    pub id: NodeId,
    pub member: Member,
    /// The member's status, or why it did not answer.
    pub status: Answer,
    /// Its brief status, which also arrives over a link that loses large packets.
    pub brief: Option<Box<StatusResponse>>,
}

impl Inspection {
    pub(crate) fn status(&self, id: NodeId) -> Option<&StatusResponse> {
        self.nodes.iter().find(|node| node.id == id)?.status.as_deref().ok()
    }

    pub(crate) fn answering(&self) -> impl Iterator<Item = (NodeId, &StatusResponse)> {
        self.nodes.iter().filter_map(|node| Some((node.id, node.status.as_deref().ok()?)))
    }

    /// Describes why a member did not answer the inspecting node.
    pub(crate) fn silence(&self, id: NodeId) -> &str {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.and_then(|node| node.status.as_ref().err())
            .map_or("the network link to the node is down", |silence| &silence.text)
    }

    pub(crate) fn health(&self) -> Health {
        let heard = self
            .nodes
            .iter()
            .filter_map(|node| Some((node.id, node.status.as_deref().ok().or(node.brief.as_deref())?)));
        Health::new(self.me, self.members.clone(), &heard.collect(), self.limits, self.now_ms)
    }
}

impl Operations {
    /// Collects the full status of every member. It waits for a slow node as long as Raft does.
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
    pub(super) async fn collect(&self, detail: StatusDetail, limit: Duration) -> Inspection {
        let me = self.core.node_id();
        let members = self.core.replica().members();
        let now_ms = self.core.clock().now_ms();

        // Read the local status first. Otherwise a growing log would make the peers seem to lag.
        let own =
            self.status(StatusDetail::Full).map(Box::new).map_err(|text| PeerError { reason: None, text });
        let (own, all) = (&own, &members);
        let polls = members.nodes.iter().map(|(&id, member)| async move {
            let status = if id == me { own.clone() } else { self.ask(all, id, detail, limit).await };
            Inspected { id, member: member.clone(), status, brief: None }
        });

        let nodes = join_all(polls).await;
        Inspection { me, members, nodes, limits: self.limits(), now_ms }
    }

    /// Asks a peer for its status. If the link to it is down, also asks through the other peers.
    async fn ask(&self, members: &Members, id: NodeId, detail: StatusDetail, limit: Duration) -> Answer {
        let direct = |limit| self.network.status(id, &members.nodes[&id], detail, limit);
        if !self.is_link_down(id) {
            return direct(limit).await.map(Box::new);
        }

        // A link that loses only large packets still carries a brief status.
        let messengers = members.nodes.iter().filter(|(peer, _)| ![id, self.core.node_id()].contains(peer));
        let forwarded = messengers.map(|(peer, member)| {
            let limit = if self.is_link_down(*peer) { PEER_TIMEOUT } else { limit };
            let answer = self.network.forwarded_status((*peer, member), id, detail, limit);
            answer.boxed()
        });

        // The link may just have recovered. If not, its error says more than a messenger's.
        let direct = direct(PEER_TIMEOUT).shared();
        match select_ok(forwarded.chain([direct.clone().boxed()])).await {
            Ok((status, _)) => Ok(Box::new(status)),
            Err(_) => direct.await.map(Box::new),
        }
    }
}
