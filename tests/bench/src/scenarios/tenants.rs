//! Creates tenants, their credentials and their payloads.

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt, stream};
use pi_client::admin::create_credential_request::Grant;
use pi_client::admin::{CreateCredentialRequest, Role, SetQuotaRequest, TenantGrant};
use pi_client::{CallOptions, Client, Credential, secrets};
use pi_dev::{Cluster, Keys};
use pi_types::docker_config;
use pi_types::limits::SECRETS_QUOTA_MAX;
use zeroize::Zeroizing;

use crate::target;

/// The registry, user and password of the login that pulls ask for.
pub const REGISTRY: &str = "registry.example.com";
pub const USERNAME: &str = "benchmark";
pub const PASSWORD: &str = "correct-horse-battery-staple";
/// Number of concurrent requests during the setup.
const CONCURRENT: usize = 64;

/// A tenant with the largest quota, and with the same objects in every region.
pub struct Tenant {
    name: String,
    /// Has the role admin.
    pub credential: Credential,
    /// A client of the first region with that credential, for the setup.
    pub client: Client,
    /// One for each region.
    operators: Vec<Client>,
}

impl Tenant {
    pub async fn create_all(cluster: &Cluster, count: usize) -> Result<Vec<Self>> {
        let regions = cluster.spec().regions.iter();
        let operators =
            regions.map(|region| cluster.operator(region.as_str())).collect::<Result<Vec<_>>>()?;
        let tenants = concurrently(count, |number| Self::create(&operators, target::tenant(number)));
        tenants.await.context("cannot create the tenants")
    }

    async fn create(operators: &[Client], name: String) -> Result<Self> {
        let quota = SetQuotaRequest {
            tenant: name.clone(),
            secrets_max: Some(SECRETS_QUOTA_MAX),
            ..SetQuotaRequest::default()
        };
        for operator in operators {
            operator.set_quota(quota.clone(), CallOptions::default()).await?;
        }

        let credential = register_everywhere(operators, &name, Role::Admin).await?.credential();
        let client = operators[0].with_credential(credential.clone());
        Ok(Self { name, credential, client, operators: operators.to_vec() })
    }

    /// Creates another credential of this tenant.
    pub async fn keys(&self, role: Role) -> Result<Keys> {
        register_everywhere(&self.operators, &self.name, role).await
    }

    /// Creates a secret.
    pub async fn store(&self, name: &str, payload: Vec<u8>) -> Result<()> {
        let request = secrets::CreateRequest { name: name.to_owned(), payload, ..Default::default() };
        for operator in &self.operators {
            let admin = operator.with_credential(self.credential.clone());
            let created = admin.create(request.clone(), CallOptions::default()).await;
            created.with_context(|| format!("cannot create secret {name}"))?;
        }
        Ok(())
    }
}

async fn register_everywhere(operators: &[Client], tenant: &str, role: Role) -> Result<Keys> {
    let keys = Keys::generate()?;
    let grant = Grant::Tenant(TenantGrant { tenant: tenant.to_owned(), roles: vec![role.into()] });
    for operator in operators {
        operator.create_credential(registration(&keys, grant.clone()), CallOptions::default()).await?;
    }
    Ok(keys)
}

/// Creates a credential in the region of the `operator`'s client.
pub async fn register_grant(operator: &Client, grant: Grant, options: CallOptions) -> Result<Keys> {
    let keys = Keys::generate()?;
    operator.create_credential(registration(&keys, grant), options).await?;
    Ok(keys)
}

fn registration(keys: &Keys, grant: Grant) -> CreateCredentialRequest {
    CreateCredentialRequest {
        region: String::new(),
        access_key_id: keys.access_key_id.to_string(),
        public_key: keys.secret_key.public_key().as_bytes().to_vec(),
        principal: "pi-bench".to_owned(),
        grant: Some(grant),
    }
}

/// Runs `step` for the numbers below `count`, and returns the results in order.
pub async fn concurrently<T, F>(count: usize, step: impl Fn(usize) -> F) -> Result<Vec<T>>
where
    F: Future<Output = Result<T>>,
{
    stream::iter(0..count).map(step).buffered(CONCURRENT).try_collect().await
}

/// A login for `registry`.
pub fn login(registry: &str, password: &str) -> docker_config::Login {
    docker_config::Login {
        server: registry.to_owned(),
        username: USERNAME.to_owned(),
        password: Zeroizing::new(password.to_owned()),
        email: None,
    }
}

/// A payload with one login.
pub fn payload(registry: &str, password: &str) -> Vec<u8> {
    docker_config::write(&login(registry, password)).to_vec()
}
