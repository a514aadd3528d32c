//! The fake gateway's services `Credentials` and `Tenants`. Only the operator `ops` may call them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pi_proto::admin::v1::credentials_server::Credentials;
use pi_proto::admin::v1::tenants_server::Tenants;
use pi_proto::admin::v1::*;
use pi_proto::reason;
use pi_proto::status::status;
use tonic::{Code, Request, Response, Status};

use crate::fake::{Fake, Reply};

/// Region → access key → credential.
pub type CredentialsByRegion = BTreeMap<String, BTreeMap<String, Credential>>;

impl Fake {
    fn admin<R, T>(
        &self,
        request: &Request<R>,
        region: &str,
        work: impl FnOnce(&mut BTreeMap<String, Credential>) -> Result<T, Status>,
    ) -> Reply<T> {
        if request.metadata().get("authorization").is_none_or(|it| it != "Bearer insecure-operator:ops") {
            return Err(status(Code::PermissionDenied, reason::PERMISSION_DENIED, "denied", &[]).build());
        }
        if !self.is_up(region) {
            let down = status(Code::Unavailable, reason::NO_LEADER, "no leader", &[]);
            // The delay exceeds every timeout, so the client gives up after one attempt.
            return Err(down.retry_after(Duration::from_secs(7_200)).not_proposed(None).build());
        }
        work(self.credentials.lock().unwrap().entry(region.to_owned()).or_default()).map(Response::new)
    }
}

fn not_found(access_key: &str) -> Status {
    let text = format!("credential {access_key:?} not found");
    status(Code::NotFound, reason::CREDENTIAL_NOT_FOUND, text, &[]).build()
}

#[tonic::async_trait]
impl Credentials for Fake {
    async fn get_caller(&self, request: Request<GetCallerRequest>) -> Reply<GetCallerResponse> {
        // This region has had no delivery of revocations.
        if request.get_ref().region == "isolated" {
            return Ok(tonic::Response::new(GetCallerResponse::default()));
        }
        Err(Status::unimplemented("the tests with real regions cover this method"))
    }

    async fn create_credential(
        &self,
        request: Request<CreateCredentialRequest>,
    ) -> Reply<CreateCredentialResponse> {
        let new = request.get_ref().clone();
        if self.revokes_originals.load(Ordering::Relaxed) {
            self.credentials.lock().unwrap().values_mut().for_each(|it| _ = it.remove(&new.access_key_id));
        }
        self.admin(&request, &new.region, |stored| {
            let grant = new.grant.map(|grant| match grant {
                create_credential_request::Grant::Tenant(it) => credential::Grant::Tenant(it),
                create_credential_request::Grant::Restricted(it) => credential::Grant::Restricted(it),
                create_credential_request::Grant::Kubelet(it) => credential::Grant::Kubelet(it),
                create_credential_request::Grant::Operator(it) => credential::Grant::Operator(it),
            });
            let credential = Credential {
                access_key_id: new.access_key_id.clone(),
                public_key: new.public_key,
                principal: new.principal,
                grant,
                disabled: false,
                create_time_ms: 0,
                creator_access_key_id: String::new(),
            };
            match stored.get(&new.access_key_id) {
                Some(existing) if *existing != credential => {
                    Err(status(Code::AlreadyExists, reason::CREDENTIAL_EXISTS, "another one", &[]).build())
                }
                _ => {
                    stored.insert(new.access_key_id, credential.clone());
                    Ok(CreateCredentialResponse { credential: Some(credential) })
                }
            }
        })
    }

    /// Returns one credential per page, to exercise pagination.
    async fn list_credentials(
        &self,
        request: Request<ListCredentialsRequest>,
    ) -> Reply<ListCredentialsResponse> {
        let message = request.get_ref().clone();
        if message.page_token.is_empty() {
            self.credential_lists.lock().unwrap().push(message.region.clone());
        }
        self.admin(&request, &message.region, |stored| {
            let of_tenant = |it: &&Credential| {
                message.tenant.is_empty()
                    || matches!(&it.grant, Some(credential::Grant::Tenant(it)) if it.tenant == message.tenant)
            };
            let after = |it: &&Credential| it.access_key_id > message.page_token;
            let mut found = stored.values().filter(of_tenant).filter(after);
            let page: Vec<_> = found.next().into_iter().cloned().collect();
            let next_page_token = match (page.first(), found.next()) {
                (Some(last), Some(_)) => last.access_key_id.clone(),
                _ => String::new(),
            };
            Ok(ListCredentialsResponse { credentials: page, next_page_token })
        })
    }

    async fn set_credential_disabled(
        &self,
        request: Request<SetCredentialDisabledRequest>,
    ) -> Reply<SetCredentialDisabledResponse> {
        let message = request.get_ref().clone();
        let name =
            |all: &BTreeMap<String, Credential>| Some(all.get(&message.access_key_id)?.principal.clone());
        let name = self.credentials.lock().unwrap().get(&message.region).and_then(name);
        self.hold(&name.unwrap_or_default()).await;

        self.admin(&request, &message.region, |stored| {
            let found =
                stored.get_mut(&message.access_key_id).ok_or_else(|| not_found(&message.access_key_id))?;
            found.disabled = message.disabled;
            Ok(SetCredentialDisabledResponse { credential: Some(found.clone()), is_recorded: false })
        })
    }

    async fn set_credential_roles(
        &self,
        request: Request<SetCredentialRolesRequest>,
    ) -> Reply<SetCredentialRolesResponse> {
        let message = request.get_ref().clone();
        self.admin(&request, &message.region, |stored| {
            let found =
                stored.get_mut(&message.access_key_id).ok_or_else(|| not_found(&message.access_key_id))?;
            match &mut found.grant {
                Some(credential::Grant::Tenant(grant)) => grant.roles = message.roles,
                _ => {
                    let text = "only a tenant's credential has roles";
                    return Err(status(Code::InvalidArgument, reason::INVALID_ARGUMENT, text, &[]).build());
                }
            }
            Ok(SetCredentialRolesResponse { credential: Some(found.clone()) })
        })
    }

    async fn delete_credential(
        &self,
        request: Request<DeleteCredentialRequest>,
    ) -> Reply<DeleteCredentialResponse> {
        let message = request.get_ref().clone();
        self.admin(&request, &message.region, |stored| {
            let gone =
                stored.remove(&message.access_key_id).ok_or_else(|| not_found(&message.access_key_id))?;
            Ok(DeleteCredentialResponse { credential: Some(gone) })
        })
    }
}

/// The region `older` does not know this service.
#[tonic::async_trait]
impl Tenants for Fake {
    async fn list_tenants(&self, request: Request<ListTenantsRequest>) -> Reply<ListTenantsResponse> {
        let region = &request.get_ref().region;
        if region == "older" {
            return Err(pi_proto::methods::unknown_method("pi.admin.v1.Tenants"));
        }

        self.admin(&request, region, |stored| {
            let mut counts = BTreeMap::<String, u32>::new();
            for credential in stored.values() {
                if let Some(credential::Grant::Tenant(user)) = &credential.grant {
                    *counts.entry(user.tenant.clone()).or_default() += 1;
                }
            }
            let tenants = counts.into_iter().map(|(name, credentials)| Tenant {
                name,
                credentials,
                ..Tenant::default()
            });
            Ok(ListTenantsResponse { tenants: tenants.collect(), next_page_token: String::new() })
        })
    }

    async fn list_registry_users(
        &self,
        _: Request<pi_client::admin::ListRegistryUsersRequest>,
    ) -> Reply<pi_client::admin::ListRegistryUsersResponse> {
        Err(Status::unimplemented("the tests with real regions cover this method"))
    }

    async fn apply_credential(&self, _: Request<ApplyCredentialRequest>) -> Reply<ApplyCredentialResponse> {
        Err(Status::unimplemented("the tests with real regions cover this method"))
    }
}
