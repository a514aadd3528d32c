//! The statuses of a region's members, which are the input of all rules. `pi-node` collects them.

use std::time::Duration;

use pi_proto::admin::v1::StatusResponse;
use pi_raft::{Member, Members, NodeId};
use pi_transport::PeerError;

use crate::Setup;
use crate::health::{Health, Limits};

/// The timeout of a status request to a peer that is not known to be slow.
pub const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// A member's status, or why it did not answer.
pub type StatusResult = Result<Box<StatusResponse>, PeerError>;

/// The statuses of all members, as one node has just collected them.
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    /// The inspecting node.
    pub me: NodeId,
    /// The membership as the inspecting node knows it.
    pub members: Members,
    /// Sorted by id.
    pub nodes: Vec<Inspected>,
    /// The inspecting node's limits.
    pub limits: Limits,
    /// How the inspecting node was set up.
    pub setup: Setup,
    /// The start of the inspection, in milliseconds since the Unix epoch.
    pub now_ms: i64,
}

/// One member of an [`Inspection`].
#[derive(Clone, Debug)]
pub struct Inspected {
    /// Its node id.
    pub id: NodeId,
    /// Its entry in the membership.
    pub member: Member,
    /// The member's status, or why it did not answer.
    pub status: StatusResult,
    /// A short form of its status, which arrives even over a link that loses large packets.
    pub brief: Option<Box<StatusResponse>>,
}

impl Inspection {
    /// The status of a member, if it answered.
    pub fn status(&self, id: NodeId) -> Option<&StatusResponse> {
        self.nodes.iter().find(|node| node.id == id)?.status.as_deref().ok()
    }

    /// The members that answered, with their statuses.
    pub fn answering(&self) -> impl Iterator<Item = (NodeId, &StatusResponse)> {
        self.nodes.iter().filter_map(|node| Some((node.id, node.status.as_deref().ok()?)))
    }

    /// Describes why a member did not answer the inspecting node.
    pub fn silence(&self, id: NodeId) -> &str {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.and_then(|node| node.status.as_ref().err())
            .map_or("the network link to the node is down", |silence| &silence.text)
    }

    /// The region's health, derived from these statuses.
    pub fn health(&self) -> Health {
        let heard = self
            .nodes
            .iter()
            .filter_map(|node| Some((node.id, node.status.as_deref().ok().or(node.brief.as_deref())?)));
        Health::new(self.me, self.members.clone(), &heard.collect(), self.limits, self.now_ms)
    }
}
