//! Credentials and their holders.

use pi_auth::jwt::Signer;
use pi_auth::{AccessKeyId, PublicKey};
use pi_node::config::OperatorKey;
use pi_proto::admin::v1::create_credential_request::Grant;
use pi_proto::admin::v1::{
    CreateCredentialRequest, Credential, DeleteCredentialRequest, KubeletGrant, ListCredentialsRequest,
    RestrictedGrant, Restrictions, Role, SetCredentialDisabledRequest, SetCredentialRolesRequest,
    TenantGrant,
};
use tonic::{Request, Status};

use super::{Harness, REGION, operator, with_token};

/// The holder of a credential, who can sign requests.
pub struct Holder {
    pub id: AccessKeyId,
    pub public_key: PublicKey,
    pub signer: Signer,
}

impl Holder {
    /// Generates keys that no region knows yet.
    pub fn new() -> Self {
        let (id, secret) = pi_auth::credential::generate().unwrap();
        Self { id, public_key: secret.public_key(), signer: Signer::new(id, &secret) }
    }

    /// The credential as the first operator of a node's configuration.
    pub fn key(&self) -> OperatorKey {
        OperatorKey { access_key_id: self.id.to_string(), public_key: self.public_key.to_string() }
    }

    /// A request with a token for the region of the tests.
    pub fn sign<T>(&self, message: T) -> Request<T> {
        self.sign_for(&format!("pi/{REGION}"), message)
    }

    /// A request with a token for `audience`, which is `cluster/region`.
    pub fn sign_for<T>(&self, audience: &str, message: T) -> Request<T> {
        let now_ms = pi_runtime::time::now_ms();
        let value = self.signer.authorization(&audience.parse().unwrap(), now_ms);
        with_token(value.to_str().unwrap(), message)
    }

    /// Asks to store this holder's credential.
    pub fn create_request(&self, principal: &str, grant: Grant) -> CreateCredentialRequest {
        CreateCredentialRequest {
            region: REGION.into(),
            access_key_id: self.id.to_string(),
            public_key: self.public_key.as_bytes().to_vec(),
            principal: principal.into(),
            grant: Some(grant),
        }
    }

    /// Asks to store this holder's credential for the user `ci` of tenant acme.
    pub fn ci_request(&self, roles: &[Role], restrictions: Option<Restrictions>) -> CreateCredentialRequest {
        let user = tenant_grant("acme", roles);
        let grant = match restrictions {
            None => Grant::Tenant(user),
            Some(_) => Grant::Restricted(RestrictedGrant { tenant: Some(user), restrictions }),
        };
        self.create_request("ci", grant)
    }

    pub fn roles_request(&self, roles: &[Role]) -> SetCredentialRolesRequest {
        let roles = roles.iter().map(|role| (*role).into()).collect();
        SetCredentialRolesRequest { region: REGION.into(), access_key_id: self.id.to_string(), roles }
    }

    pub fn disabled_request(&self, disabled: bool) -> SetCredentialDisabledRequest {
        let (region, access_key_id) = (REGION.into(), self.id.to_string());
        SetCredentialDisabledRequest { region, access_key_id, disabled, ..Default::default() }
    }

    pub fn delete_request(&self) -> DeleteCredentialRequest {
        DeleteCredentialRequest { region: REGION.into(), access_key_id: self.id.to_string(), force: false }
    }
}

impl Harness {
    /// Stores a credential as the operator.
    pub async fn create_credential(&self, request: CreateCredentialRequest) -> Result<Credential, Status> {
        Ok(self.credentials().create_credential(operator(request)).await?.into_inner().credential.unwrap())
    }
}

/// Stores a new credential for the user `ci` of tenant acme.
pub async fn stored(node: &Harness, roles: &[Role], restrictions: Option<Restrictions>) -> Holder {
    let holder = Holder::new();
    node.create_credential(holder.ci_request(roles, restrictions)).await.unwrap();
    holder
}

pub fn tenant_grant(tenant: &str, roles: &[Role]) -> TenantGrant {
    TenantGrant { tenant: tenant.into(), roles: roles.iter().map(|role| (*role).into()).collect() }
}

pub fn kubelet_grant(machine: &str) -> Grant {
    Grant::Kubelet(KubeletGrant { node_name: machine.into() })
}

pub fn expiring(at_ms: i64) -> Option<Restrictions> {
    Some(Restrictions { expire_time_ms: Some(at_ms), ..Restrictions::default() })
}

pub fn limited(namespaces: &[&str]) -> Option<Restrictions> {
    Some(Restrictions {
        namespaces: namespaces.iter().map(|it| (*it).to_owned()).collect(),
        ..Default::default()
    })
}

pub fn credentials_request() -> ListCredentialsRequest {
    ListCredentialsRequest { region: REGION.into(), ..Default::default() }
}
