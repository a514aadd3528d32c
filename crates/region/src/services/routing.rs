//! `pi.raft.v1.Routing`: what a gateway asks to find the leader, and the stream it relays small requests over. Never blocks, needs no user's credential.

use std::sync::Arc;

use pi_net::{ConnectInfo, PeerIdentity};
use pi_proto::raft::v1::routing_server::Routing;
use pi_proto::raft::v1::{GetMembersRequest, GetMembersResponse, Node as WireNode, RelayRequests};
use pi_raft::store::Store;
use tonic::{Request, Response, Status, Streaming};

use super::Node;
use super::relay::{Relaying, Target};
use crate::failure::Scene;
use crate::status::to_status;

/// The service.
pub struct RoutingService<S: Store> {
    /// Whose members it tells.
    pub node: Arc<Node<S>>,
    /// What relayed requests are handed to.
    pub target: Arc<Target>,
}

#[tonic::async_trait]
impl<S: Store> Routing for RoutingService<S> {
    type RelayStream = Relaying<Arc<Target>>;

    async fn relay(
        &self,
        request: Request<Streaming<RelayRequests>>,
    ) -> Result<Response<Self::RelayStream>, Status> {
        let (_, extensions, incoming) = request.into_parts();
        let shutdown = self.node.shutdown.clone();
        let stopping = async move { shutdown.requested().await };
        Ok(Response::new(Relaying::new(Arc::clone(&self.target), extensions, incoming, stopping)))
    }

    async fn get_members(
        &self,
        request: Request<GetMembersRequest>,
    ) -> Result<Response<GetMembersResponse>, Status> {
        let region = &self.node.identity.region;
        let scene = Scene { region: region.to_string(), ..Scene::default() };
        self.node
            .gate()
            .check_region(&request.get_ref().region)
            .map_err(|failure| to_status(&failure, &scene))?;
        // Only gateways get here: the listener asks for their certificate.
        self.node.own.out_of_reach.note(&request.get_ref().out_of_reach);
        self.node.own.outdated_seeds.note(outdated_seeds(&request).as_slice());
        let members = self.node.replica.members();
        // While a node is replaced on its own machine, the address belongs to the newer one.
        let rank = |id: &u64| (members.leader == Some(*id), *id);
        let current = members.nodes.iter().filter(|(id, member)| {
            !members
                .nodes
                .iter()
                .any(|(other, it)| rank(other) > rank(id) && it.client_address == member.client_address)
        });
        let nodes = current.map(|(id, member)| WireNode {
            id: *id,
            raft_address: member.raft_address.clone(),
            client_address: member.client_address.clone(),
            // The store is between nodes only.
            ..WireNode::default()
        });
        // A leader without its majority goes on believing. Gateways would take the region for one that serves.
        let own = self.node.identity.node_id;
        let leader = members.leader.filter(|leader| *leader != own || !self.node.confirmed.has_failed());
        Ok(Response::new(GetMembersResponse {
            cluster: self.node.identity.cluster.to_string(),
            region: region.to_string(),
            nodes: nodes.collect(),
            leader_id: leader.unwrap_or_default(),
            term: members.term,
            membership_index: members.membership_index,
            group: self.node.group().to_wire(),
            node_id: own,
        }))
    }
}

/// A gateway's report of outdated seeds, in words for an operator.
fn outdated_seeds(request: &Request<GetMembersRequest>) -> Option<String> {
    let seeds = Some(request.get_ref().outdated_seeds.join(", ")).filter(|seeds| !seeds.is_empty())?;
    let gateway = match request.extensions().get::<ConnectInfo>().and_then(|info| info.peer.as_deref()) {
        Some(PeerIdentity::Gateway { name, .. }) => format!("gateway {name}"),
        _ => "a gateway".to_owned(),
    };
    // Cut, because it is kept in memory and sent with every status.
    Some(format!("{gateway} has seeds that lead to no member: {seeds:.1000}"))
}
