//! `pi.regions.v1.Regions`, for this node's own region.
//!
//! Callers normally go through a gateway, which answers `ListRegions` itself for all regions.

use pi_proto::regions::v1::regions_server::Regions;
use pi_proto::regions::v1::{
    GetRegionRequest, GetRegionResponse, ListRegionsRequest, ListRegionsResponse, Node, Region,
};
use pi_state::{Header, query};
use pi_types::authorize::{Action, Caller};
use pi_types::credential::Role;
use tonic::{Request, Response};

use super::SecretService;
use crate::Result;
use crate::core::{Call, Reply, serve};
use crate::validate::Freshness;

#[tonic::async_trait]
impl Regions for SecretService {
    /// Needs no credential: it reveals no more than connecting does.
    async fn list_regions(&self, _: Request<ListRegionsRequest>) -> Reply<ListRegionsResponse> {
        let available = self.core.replica().members().leader.is_some();
        let regions = vec![Region { name: self.core.region().to_string(), available }];
        let cluster = self.core.identity().cluster.to_string();
        Ok(Response::new(ListRegionsResponse { regions, cluster, gateway_version: String::new() }))
    }

    async fn get_region(&self, request: Request<GetRegionRequest>) -> Reply<GetRegionResponse> {
        serve!(self, request, Action::GetRegion, describe_region)
    }
}

impl SecretService {
    async fn describe_region(&self, call: &mut Call, request: GetRegionRequest) -> Result<GetRegionResponse> {
        let freshness = Freshness::read(request.consistency)?;
        let view = self.core.view_with(call, freshness).await?;
        let members = self.core.replica().members();
        // Only operators get the nodes' addresses. Users connect to gateways.
        let is_operator = matches!(call.identified.caller, Caller::Operator { .. });
        let nodes = members.nodes.iter().map(|(id, member)| Node {
            id: *id,
            address: if is_operator { member.client_address.clone() } else { String::new() },
            voter: members.voters.contains(id),
            leader: members.leader == Some(*id),
        });

        let mut answer = GetRegionResponse {
            region: self.core.region().to_string(),
            cluster: self.core.identity().cluster.to_string(),
            nodes: nodes.collect(),
            leader_id: members.leader.unwrap_or_default(),
            // Only a linearizable read proves that a majority is up.
            healthy: !freshness.is_stale() && members.leader.is_some(),
            revision: Header::read(&*view)?.revision,
            stale: freshness.is_stale(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..GetRegionResponse::default()
        };

        // Add what concerns only this caller.
        match &call.identified.caller {
            Caller::Tenant { tenant, roles, .. } => {
                let secrets = query::usage(&*view, tenant)?;
                let pods = query::pod_usage(&*view, tenant)?;
                answer.secrets_used = secrets.used;
                answer.secrets_quota = secrets.quota;
                answer.pods_used = pods.used;
                answer.pods_quota = pods.quota;

                let held = Role::ALL.into_iter().filter(|role| roles.contains(*role));
                answer.roles = held.map(|role| role.as_str().to_owned()).collect();
                answer.tenant = tenant.to_string();
            }
            Caller::Kubelet { node_name, .. } => answer.machine = node_name.to_string(),
            _ => {}
        }
        Ok(answer)
    }
}
