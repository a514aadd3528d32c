//! `pi.admin.v1.Credentials`: who may call the region. For operators; a tenant's admin sees its own tenant's.

use std::sync::Arc;

use pi_auth::Grant;
use pi_auth::authorize::{Action, Decision, Resource};
use pi_proto::admin::v1::credentials_server::Credentials;
use pi_proto::admin::v1::{
    CreateCredentialRequest, CreateCredentialResponse, DeleteCredentialRequest, DeleteCredentialResponse,
    ListCredentialsRequest, ListCredentialsResponse, SetCredentialDisabledRequest,
    SetCredentialDisabledResponse, SetCredentialRolesRequest, SetCredentialRolesResponse,
};
use pi_raft::store::Store;
use pi_state::query::CredentialsQuery;
use pi_state::{CommandKind, Outcome, query};
use pi_types::credential::{AccessKeyId, CredentialRecord};
use pi_types::{PrincipalName, TenantId};
use serde_json::{Value, json};
use tokio::sync::MutexGuard;
use tonic::{Request, Response, Status};

use super::{Node, repeated};
use crate::call::Call;
use crate::failure::Failure;
use crate::tokens::{CredentialsToken, Fingerprint};
use crate::validate::Freshness;
use crate::validate::credentials::{self as validate, ListCredentials};
use crate::wire::credential as wire;

/// The service.
pub struct CredentialsService<S: Store>(pub Arc<Node<S>>);

#[tonic::async_trait]
impl<S: Store> Credentials for CredentialsService<S> {
    async fn create_credential(
        &self,
        request: Request<CreateCredentialRequest>,
    ) -> Result<Response<CreateCredentialResponse>, Status> {
        unary!(self, request, Action::CreateCredential, create_credential)
    }

    async fn list_credentials(
        &self,
        request: Request<ListCredentialsRequest>,
    ) -> Result<Response<ListCredentialsResponse>, Status> {
        unary!(self, request, Action::ListCredentials, list_credentials)
    }

    async fn set_credential_disabled(
        &self,
        request: Request<SetCredentialDisabledRequest>,
    ) -> Result<Response<SetCredentialDisabledResponse>, Status> {
        unary!(self, request, Action::ChangeCredential, set_credential_disabled)
    }

    async fn set_credential_roles(
        &self,
        request: Request<SetCredentialRolesRequest>,
    ) -> Result<Response<SetCredentialRolesResponse>, Status> {
        unary!(self, request, Action::ChangeCredential, set_credential_roles)
    }

    async fn delete_credential(
        &self,
        request: Request<DeleteCredentialRequest>,
    ) -> Result<Response<DeleteCredentialResponse>, Status> {
        unary!(self, request, Action::DeleteCredential, delete_credential)
    }
}

impl<S: Store> Node<S> {
    async fn create_credential(
        &self,
        call: &mut Call,
        request: CreateCredentialRequest,
    ) -> Result<CreateCredentialResponse, Failure> {
        let new = validate::create(request, &self.identity.region)?;
        call.about_credential(&new.access_key_id);
        tell(call, "created", &new.principal, &new.grant);
        let is_asked = |it: &CredentialRecord| {
            (&it.public_key, &it.principal, &it.grant) == (&new.public_key, &new.principal, &new.grant)
        };
        let kind = CommandKind::PutCredential(new.clone());
        let credential = self.set_credential(call, "created", kind, is_asked).await?;
        Ok(CreateCredentialResponse { credential: Some(credential) })
    }

    async fn set_credential_disabled(
        &self,
        call: &mut Call,
        request: SetCredentialDisabledRequest,
    ) -> Result<SetCredentialDisabledResponse, Failure> {
        let access_key_id = validate::access_key(&request.access_key_id)?;
        call.about_credential(&access_key_id);
        let change = if request.disabled { "disabled" } else { "enabled" };
        call.sets(json!({ "change": change }));
        let is_guarded = request.disabled && !request.force;
        let _revoking =
            if is_guarded { Some(self.keep_an_operator(call, access_key_id).await?) } else { None };
        let kind = CommandKind::SetCredentialDisabled { access_key_id, disabled: request.disabled };
        let credential = self.set_credential(call, change, kind, |_| true).await?;
        Ok(SetCredentialDisabledResponse { credential: Some(credential) })
    }

    async fn set_credential_roles(
        &self,
        call: &mut Call,
        request: SetCredentialRolesRequest,
    ) -> Result<SetCredentialRolesResponse, Failure> {
        let (access_key_id, roles) = validate::set_roles(&request)?;
        call.about_credential(&access_key_id);
        call.sets(json!({ "change": "roles", "roles": roles.to_string() }));
        let kind = CommandKind::SetCredentialRoles { access_key_id, roles };
        let is_asked =
            |it: &CredentialRecord| matches!(&it.grant, Grant::Tenant { roles: set, .. } if *set == roles);
        let credential = self.set_credential(call, "roles", kind, is_asked).await?;
        Ok(SetCredentialRolesResponse { credential: Some(credential) })
    }

    /// Refuses to revoke the last enabled operator. The caller holds the guard until its change is done.
    async fn keep_an_operator(
        &self,
        call: &Call,
        revoked: AccessKeyId,
    ) -> Result<MutexGuard<'_, ()>, Failure> {
        let revoking = self.operator.revoking.lock().await;
        drop(self.view_for(call, Freshness::Linearizable).await?);
        if self.replica.credentials().enabled_operators() == [revoked] {
            return Err(Failure::LastOperator(revoked));
        }
        Ok(revoking)
    }

    /// Changes a credential. `is_asked` tells whether the answered one is as the request wants it: the
    /// stored answer of an earlier request with the same id may not be.
    async fn set_credential(
        &self,
        call: &mut Call,
        change: &str,
        kind: CommandKind,
        is_asked: impl Fn(&CredentialRecord) -> bool,
    ) -> Result<pi_proto::admin::v1::Credential, Failure> {
        let response = self.propose(call, self.region_command(call, kind)?).await?;
        match response.outcome {
            Outcome::CredentialSet { credential, changed } => {
                repeated::same(is_asked(&credential))?;
                // Repeating is usual: every region is told until all agree.
                let change = if changed { change } else { "none" };
                tell(call, change, &credential.principal, &credential.grant);
                Ok(wire(&credential))
            }
            _ => Err(Failure::UnexpectedOutcome),
        }
    }

    async fn delete_credential(
        &self,
        call: &mut Call,
        request: DeleteCredentialRequest,
    ) -> Result<DeleteCredentialResponse, Failure> {
        let access_key_id = validate::access_key(&request.access_key_id)?;
        call.about_credential(&access_key_id);
        let _revoking =
            if request.force { None } else { Some(self.keep_an_operator(call, access_key_id).await?) };
        let kind = CommandKind::DeleteCredential { access_key_id };
        let response = self.propose(call, self.region_command(call, kind)?).await?;
        match response.outcome {
            Outcome::CredentialDeleted { credential } => {
                tell(call, "deleted", &credential.principal, &credential.grant);
                Ok(DeleteCredentialResponse { credential: Some(wire(&credential)) })
            }
            _ => Err(Failure::UnexpectedOutcome),
        }
    }

    async fn list_credentials(
        &self,
        call: &mut Call,
        request: ListCredentialsRequest,
    ) -> Result<ListCredentialsResponse, Failure> {
        let ListCredentials { tenant, page_size } = ListCredentials::read(&request)?;
        // A tenant's admin that names none means its own.
        let tenant = tenant.or_else(|| call.identified.tenant().cloned());
        let arguments = arguments(tenant.as_ref(), &request);
        let after = if request.page_token.is_empty() {
            None
        } else {
            let token = CredentialsToken::decode(&request.page_token, arguments)
                .map_err(|error| Failure::invalid("page_token", error.to_string()))?;
            Some(token.0)
        };
        let view = self.view_for(call, Freshness::Linearizable).await?;
        let resource = tenant.as_ref().map_or(Resource::Region, Resource::Tenant);
        match self.identities.decide(&call.identified, call.action, &resource) {
            Decision::Allow => {}
            Decision::Deny => return Err(call.denied()),
            // Another tenant's: as if it had none, and on record.
            Decision::DenyAsAbsent => {
                _ = call.refuse(&call.denied());
                return Ok(ListCredentialsResponse::default());
            }
        }
        let query = CredentialsQuery { tenant: tenant.as_ref(), after: after.as_ref(), limit: page_size };
        let (records, more) = self.found(query::credentials(&*view, &query))?;
        let last = records.last().filter(|_| more).map(|record| record.access_key_id);
        Ok(ListCredentialsResponse {
            credentials: records.iter().map(wire).collect(),
            next_page_token: last.map(|id| CredentialsToken(id).encode(arguments)).unwrap_or_default(),
        })
    }
}

/// For the record: what changed, whose credential it is, and what it is for.
fn tell(call: &mut Call, change: &str, holder: &PrincipalName, grant: &Grant) {
    let (change, holder) = (("change", change.into()), ("holder", holder.as_str().into()));
    let purpose = match grant {
        Grant::Tenant { tenant, roles } => {
            call.about_tenant(tenant);
            ("roles", roles.to_string().into())
        }
        Grant::Kubelet { node_name, .. } => ("kubelet", node_name.as_str().into()),
        Grant::Operator => ("operator", true.into()),
    };
    let members = [change, holder, purpose].map(|(name, value)| (name.to_owned(), value));
    call.sets(Value::Object(members.into_iter().collect()));
}

/// All that a page token is bound to.
fn arguments(tenant: Option<&TenantId>, request: &ListCredentialsRequest) -> Fingerprint {
    Fingerprint::of(&[
        b"credentials",
        tenant.map_or("", TenantId::as_str).as_bytes(),
        request.region.as_bytes(),
        &request.page_size.to_be_bytes(),
    ])
}
