//! `pi.regions.v1.Regions` as a node answers it: of its own region.
//!
//! Callers normally ask a gateway, which answers `ListRegions` itself, for all regions.

use std::sync::Arc;

use pi_auth::authorize::{Action, Caller};
use pi_proto::regions::v1::regions_server::Regions;
use pi_proto::regions::v1::{
    GetRegionRequest, GetRegionResponse, ListRegionsRequest, ListRegionsResponse, Node as WireNode, Region,
};
use pi_raft::store::Store;
use pi_state::{Header, query};
use pi_types::credential::Role;
use tonic::{Request, Response, Status};

use super::Node;
use crate::call::Call;
use crate::failure::Failure;
use crate::validate::Freshness;

/// The service.
pub struct RegionsService<S: Store>(pub Arc<Node<S>>);

#[tonic::async_trait]
impl<S: Store> Regions for RegionsService<S> {
    /// Needs no credential: it says nothing that connecting did not.
    async fn list_regions(
        &self,
        _request: Request<ListRegionsRequest>,
    ) -> Result<Response<ListRegionsResponse>, Status> {
        let available = self.0.replica.members().leader.is_some();
        let name = self.0.identity.region.to_string();
        let cluster = self.0.identity.cluster.to_string();
        Ok(Response::new(ListRegionsResponse {
            regions: vec![Region { name, available }],
            cluster,
            gateway_version: String::new(),
        }))
    }

    async fn get_region(
        &self,
        request: Request<GetRegionRequest>,
    ) -> Result<Response<GetRegionResponse>, Status> {
        let call = self.0.admit(&request, &request.get_ref().region, Action::GetRegion).await?;
        let result = self.0.get_region(&call, request.into_inner()).await;
        call.answer(result).await
    }
}

impl<S: Store> Node<S> {
    /// `Regions/GetRegion`. An operator has no tenant: quota and use are 0 then.
    async fn get_region(&self, call: &Call, request: GetRegionRequest) -> Result<GetRegionResponse, Failure> {
        let freshness = Freshness::read(request.consistency)?;
        let view = self.view_for(call, freshness).await?;
        let revision = self.found(Header::read(&*view))?.revision;
        let nothing = query::Usage { used: 0, quota: 0 };
        let (tenant, usage, pods) = match call.identified.tenant() {
            Some(tenant) => {
                let secrets = self.found(query::usage(&*view, tenant))?;
                (tenant.to_string(), secrets, self.found(query::pod_usage(&*view, tenant))?)
            }
            None => (String::new(), nothing, nothing),
        };
        let machine = match &call.identified.caller {
            Caller::Kubelet { node_name, .. } => node_name.to_string(),
            _ => String::new(),
        };
        let roles = match &call.identified.caller {
            Caller::Tenant { roles, .. } => {
                let held = Role::ALL.into_iter().filter(|role| roles.contains(*role));
                held.map(|role| role.as_str().to_owned()).collect()
            }
            _ => Vec::new(),
        };
        let members = self.replica.members();
        // Where nodes are is no user's business: gateways are where users go.
        let is_operator = matches!(call.identified.caller, Caller::Operator { .. });
        let nodes = members.nodes.iter().map(|(id, member)| WireNode {
            id: *id,
            address: if is_operator { member.client_address.clone() } else { String::new() },
            voter: members.voters.contains(id),
            leader: members.leader == Some(*id),
        });
        Ok(GetRegionResponse {
            region: self.identity.region.to_string(),
            cluster: self.identity.cluster.to_string(),
            tenant,
            machine,
            roles,
            secrets_used: usage.used,
            secrets_quota: usage.quota,
            pods_used: pods.used,
            pods_quota: pods.quota,
            nodes: nodes.collect(),
            leader_id: members.leader.unwrap_or_default(),
            // A linearizable answer proves that a majority serves; a stale one proves nothing about the others.
            healthy: !freshness.is_stale() && members.leader.is_some(),
            revision,
            stale: freshness.is_stale(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        })
    }
}
