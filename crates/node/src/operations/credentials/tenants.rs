//! `pi.admin.v1.Tenants`: lists tenants, and applies the credentials that manifests declare.

use pi_proto::admin::v1::tenants_server::Tenants;
use pi_proto::admin::v1::{
    ApplyCredentialRequest, ApplyCredentialResponse, ListRegistryUsersRequest, ListRegistryUsersResponse,
    ListTenantsRequest, ListTenantsResponse, Tenant,
};
use pi_state::CommandKind;
use pi_state::query::{self, TenantSummary};
use pi_types::authorize::Action;
use tonic::Request;

use super::{Credentials, is_record_of, requests};
use crate::Result;
use crate::core::{Call, Reply, serve};
use crate::listing::tokens::{Fingerprint, KeyToken, read_token};
use crate::validate::validated;

#[tonic::async_trait]
impl Tenants for Credentials {
    async fn list_tenants(&self, request: Request<ListTenantsRequest>) -> Reply<ListTenantsResponse> {
        serve!(self, request, Action::ListTenants, page_of_tenants)
    }

    async fn list_registry_users(
        &self,
        request: Request<ListRegistryUsersRequest>,
    ) -> Reply<ListRegistryUsersResponse> {
        serve!(self, request, Action::ListRegistryUsers, page_of_registry_users)
    }

    async fn apply_credential(
        &self,
        request: Request<ApplyCredentialRequest>,
    ) -> Reply<ApplyCredentialResponse> {
        serve!(self, request, Action::CreateCredential, apply)
    }
}

impl Credentials {
    async fn page_of_tenants(
        &self,
        call: &mut Call,
        request: ListTenantsRequest,
    ) -> Result<ListTenantsResponse> {
        let limit = validated(|fields| fields.page_size(request.page_size, "must not be negative"))?;
        let arguments =
            Fingerprint::of(&[b"tenants", request.region.as_bytes(), &request.page_size.to_be_bytes()]);
        let after =
            read_token("page_token", &request.page_token, |token| KeyToken::decode(token, arguments))?;

        let view = self.core.view(call).await?;
        let (page, more) = match call.identified.tenant() {
            Some(own) => (vec![query::tenant(&*view, own)?], false),
            None => query::tenants(&*view, after.as_ref().map(|token| &token.0), limit)?,
        };

        let next_page_token = match page.last() {
            Some(last) if more => KeyToken(last.name.clone()).encode(arguments),
            _ => String::new(),
        };
        Ok(ListTenantsResponse { tenants: page.into_iter().map(to_wire).collect(), next_page_token })
    }

    async fn apply(
        &self,
        call: &mut Call,
        request: ApplyCredentialRequest,
    ) -> Result<ApplyCredentialResponse> {
        call.is_dry_run = request.validate_only;
        let replace = request.replace;
        let new = requests::apply(request)?;
        self.check_new(call, "applied", &new)?;

        let kind = CommandKind::ApplyCredential { credential: new.clone(), replace };
        let credential = self.change(call, "applied", kind, |record| is_record_of(&new, record)).await?;
        Ok(ApplyCredentialResponse { credential: (!call.is_dry_run).then_some(credential) })
    }
}

fn to_wire(TenantSummary { name, secrets, pods, credentials }: TenantSummary) -> Tenant {
    Tenant {
        name: name.into(),
        secrets_used: secrets.used,
        secrets_max: secrets.quota,
        pods_used: pods.used,
        pods_max: pods.quota,
        credentials: credentials.try_into().unwrap_or(u32::MAX),
    }
}
