//! API credentials as the commands see them: requests of `pi.admin.v1.Credentials`, and what they answer.

use pi_auth::{AccessKeyId, Grant, Role, Roles};
use pi_client::KeyFile;
use pi_client::admin;
use pi_types::{RegionName, TenantId};

use super::{Completion, PAGE_SIZE, Service};
use crate::failure::Failure;

/// An API credential, as one region answered it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiCredentialView {
    /// Names it.
    pub access_key: String,
    /// Its public key, 32 bytes.
    pub public_key: Vec<u8>,
    /// Whose it is.
    pub principal: String,
    /// What it is for: `tenant/acme`, `kubelet/m1` or `operator`.
    pub grant: String,
    /// A tenant's: what it may do, such as `admin,access`; empty for others.
    pub roles: String,
    /// Whether it is refused.
    pub disabled: bool,
    /// When the region stored it, in milliseconds since the Unix epoch.
    pub create_time_ms: i64,
}

impl Service {
    /// Tells a region of a credential.
    pub async fn create_credential(
        &self,
        region: &RegionName,
        new: &KeyFile,
    ) -> Result<ApiCredentialView, Failure> {
        use admin::create_credential_request::Grant as Wire;
        let grant = match &new.grant {
            Grant::Tenant { tenant, roles } => {
                Wire::Tenant(admin::TenantGrant { tenant: tenant.to_string(), roles: wire_roles(*roles) })
            }
            Grant::Kubelet { node_name, .. } => {
                Wire::Kubelet(admin::KubeletGrant { node_name: node_name.to_string() })
            }
            Grant::Operator => Wire::Operator(admin::OperatorGrant {}),
        };
        let request = admin::CreateCredentialRequest {
            region: region.to_string(),
            access_key_id: new.access_key.to_string(),
            public_key: new.public_key().as_bytes().to_vec(),
            principal: new.principal.to_string(),
            grant: Some(grant),
        };
        answered(
            self.change(
                region,
                Completion::Repeat("pi credential create --resume FILE".to_owned()),
                |options| self.client.create_credential(request, options),
            )
            .await?
            .credential,
        )
    }

    /// Every credential of a region, or of one tenant there, by access key.
    pub async fn list_credentials(
        &self,
        region: &RegionName,
        tenant: Option<&TenantId>,
    ) -> Result<Vec<ApiCredentialView>, Failure> {
        let mut views = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = admin::ListCredentialsRequest {
                region: region.to_string(),
                tenant: tenant.map(ToString::to_string).unwrap_or_default(),
                page_size: PAGE_SIZE,
                page_token,
            };
            let answer = self.client.list_credentials(request, self.read(region)).await?;
            views.extend(answer.credentials.into_iter().map(view));
            if answer.next_page_token.is_empty() {
                return Ok(views);
            }
            page_token = answer.next_page_token;
        }
    }

    /// Has a region refuse a credential.
    pub async fn disable_credential(
        &self,
        region: &RegionName,
        access_key: &AccessKeyId,
        force: bool,
    ) -> Result<ApiCredentialView, Failure> {
        self.set_credential_disabled(region, access_key, true, force).await
    }

    /// Has a region accept a disabled credential again.
    pub async fn enable_credential(
        &self,
        region: &RegionName,
        access_key: &AccessKeyId,
    ) -> Result<ApiCredentialView, Failure> {
        self.set_credential_disabled(region, access_key, false, false).await
    }

    async fn set_credential_disabled(
        &self,
        region: &RegionName,
        access_key: &AccessKeyId,
        disabled: bool,
        force: bool,
    ) -> Result<ApiCredentialView, Failure> {
        let request = admin::SetCredentialDisabledRequest {
            region: region.to_string(),
            access_key_id: access_key.to_string(),
            disabled,
            force,
        };
        let verb = if disabled { "disable" } else { "enable" };
        let again = repeat(verb, access_key, force);
        answered(
            self.change(region, again, |options| self.client.set_credential_disabled(request, options))
                .await?
                .credential,
        )
    }

    /// Replaces the roles of a tenant's credential in a region.
    pub async fn set_credential_roles(
        &self,
        region: &RegionName,
        access_key: &AccessKeyId,
        roles: Roles,
    ) -> Result<ApiCredentialView, Failure> {
        let request = admin::SetCredentialRolesRequest {
            region: region.to_string(),
            access_key_id: access_key.to_string(),
            roles: wire_roles(roles),
        };
        let again = Completion::Repeat(format!("pi credential set-roles {access_key} --role {roles}"));
        answered(
            self.change(region, again, |options| self.client.set_credential_roles(request, options))
                .await?
                .credential,
        )
    }

    /// Has a region forget a credential; what it was.
    pub async fn delete_credential(
        &self,
        region: &RegionName,
        access_key: &AccessKeyId,
        force: bool,
    ) -> Result<ApiCredentialView, Failure> {
        let request = admin::DeleteCredentialRequest {
            region: region.to_string(),
            access_key_id: access_key.to_string(),
            force,
        };
        let again = repeat("delete", access_key, force);
        answered(
            self.change(region, again, |options| self.client.delete_credential(request, options))
                .await?
                .credential,
        )
    }
}

fn wire_roles(roles: Roles) -> Vec<i32> {
    let wire = |role| match role {
        Role::Admin => admin::Role::Admin,
        Role::Writer => admin::Role::Writer,
        Role::MetadataReader => admin::Role::MetadataReader,
        Role::Accessor => admin::Role::Accessor,
        Role::Puller => admin::Role::Puller,
    };
    Role::ALL.into_iter().filter(|role| roles.contains(*role)).map(|role| wire(role) as i32).collect()
}

/// A role that this version does not know is shown by its number.
fn role_text(role: i32) -> String {
    let known = match admin::Role::try_from(role) {
        Ok(admin::Role::Admin) => Role::Admin,
        Ok(admin::Role::Writer) => Role::Writer,
        Ok(admin::Role::MetadataReader) => Role::MetadataReader,
        Ok(admin::Role::Accessor) => Role::Accessor,
        Ok(admin::Role::Puller) => Role::Puller,
        Ok(admin::Role::Unspecified) | Err(_) => return role.to_string(),
    };
    known.as_str().to_owned()
}

fn answered(credential: Option<admin::Credential>) -> Result<ApiCredentialView, Failure> {
    let missing = || Failure::local("the region answered without the credential: its version does not fit");
    credential.map(view).ok_or_else(missing)
}

fn view(credential: admin::Credential) -> ApiCredentialView {
    use admin::credential::Grant as Wire;
    let (grant, roles) = match credential.grant {
        Some(Wire::Tenant(it)) => {
            let roles: Vec<String> = it.roles.into_iter().map(role_text).collect();
            (format!("tenant/{}", it.tenant), roles.join(","))
        }
        Some(Wire::Kubelet(it)) => (format!("kubelet/{}", it.node_name), String::new()),
        Some(Wire::Operator(_)) => ("operator".to_owned(), String::new()),
        // Of a newer version.
        None => ("unknown".to_owned(), String::new()),
    };
    ApiCredentialView {
        access_key: credential.access_key_id,
        public_key: credential.public_key,
        principal: credential.principal,
        grant,
        roles,
        disabled: credential.disabled,
        create_time_ms: credential.create_time_ms,
    }
}

/// The command that completes a change of one credential.
fn repeat(verb: &str, access_key: &AccessKeyId, force: bool) -> Completion {
    Completion::Repeat(format!("pi credential {verb} {access_key}{}", if force { " --force" } else { "" }))
}
