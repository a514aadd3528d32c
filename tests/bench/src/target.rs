//! The benchmark's operations, and their form in the API of Pi Secrets. The clients in `peers` use
//! the same connections, payload, names and deadline, and no retries, so only the servers differ.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use pi_client::KeyFile;
use pi_proto::metadata;
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_proto::secrets::v1::{AccessRequest, CreateRequest};
use pi_types::docker_config::{self, Login};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use zeroize::Zeroizing;

use crate::args::{Load, Service};
use crate::connect;

/// Tenants that the secrets belong to, in turn.
pub const TENANTS: usize = 1_000;
/// Secrets that exist before the clock starts, for accesses. The slowest peer needs a few seconds
/// to create them.
pub const PREPARED: usize = 2_000;
/// Bytes of every payload.
pub const PAYLOAD_BYTES: usize = 256;
/// HTTP/2 connections that the clients share.
pub const CONNECTIONS: usize = 4;
/// The region under test.
pub const REGION: &str = "bench";
/// The cluster name that `pi-dev` uses. Every token contains it.
const CLUSTER: &str = "pi-dev";
/// The deadline of one operation.
pub const DEADLINE: Duration = Duration::from_secs(10);

pub fn tenant(number: usize) -> String {
    format!("tenant-{:04}", number % TENANTS)
}

/// A secret's tenant and name.
pub struct Name {
    pub tenant: usize,
    pub name: String,
}

impl Name {
    /// One of the secrets that exist before the clock starts.
    pub fn prepared(number: usize) -> Self {
        Self { tenant: number % TENANTS, name: format!("prepared-{number:06}-00000000") }
    }

    /// A name that is unique within the run.
    pub fn new(serial: u32, client: usize, number: usize) -> Self {
        // The prime spreads the clients, which all count from 0, over the tenants.
        Self {
            tenant: (client * 7_919 + number) % TENANTS,
            name: format!("s{serial:04}-c{client:04}-{number:012}"),
        }
    }
}

/// A system under load.
pub trait Target {
    /// Creates a secret that does not exist; one that does is a failure.
    fn create(&self, connection: usize, name: Name) -> impl Future<Output = Result<()>>;
    /// Reads a payload linearizably; one that differs from what was written is a failure.
    fn access(&self, connection: usize, name: Name) -> impl Future<Output = Result<()>>;
}

/// Pi Secrets through its gateway, as any gRPC client sees it.
pub struct Pi {
    clients: Vec<SecretsClient<Channel>>,
    authorizations: Vec<MetadataValue<tonic::metadata::Ascii>>,
    payload: Vec<u8>,
}

impl Pi {
    pub async fn connect(load: &Load) -> Result<Self> {
        let authorizations = (0..TENANTS)
            .map(|number| authorization(number, load.service.keys.as_deref()))
            .collect::<Result<_>>()?;
        Ok(Self {
            clients: channels(&load.service, load.serial)
                .await?
                .into_iter()
                .map(SecretsClient::new)
                .collect(),
            authorizations,
            payload: payload()?,
        })
    }

    fn request<T>(&self, tenant: usize, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.set_timeout(DEADLINE);
        request.metadata_mut().insert(metadata::AUTHORIZATION, self.authorizations[tenant].clone());
        request
    }
}

/// A tenant's `authorization` header. It is signed once, because a token outlives a load process.
fn authorization(number: usize, keys: Option<&Path>) -> Result<MetadataValue<tonic::metadata::Ascii>> {
    let tenant = tenant(number);
    let Some(keys) = keys else {
        return Ok(MetadataValue::try_from(format!("Bearer insecure:{tenant}"))?);
    };
    let keys = KeyFile::read(&keys.join(format!("tenant-{tenant}.yaml")))?;
    let credential = keys.credential(CLUSTER.parse()?);
    Ok(MetadataValue::try_from(credential.header(&REGION.parse()?).as_bytes())?)
}

impl Target for Pi {
    async fn create(&self, connection: usize, name: Name) -> Result<()> {
        let message = CreateRequest {
            region: REGION.to_owned(),
            name: name.name,
            payload: self.payload.clone(),
            ..CreateRequest::default()
        };
        let mut request = self.request(name.tenant, message);
        let id = uuid::Uuid::now_v7().to_string();
        request.metadata_mut().insert(metadata::REQUEST_ID, MetadataValue::try_from(id)?);
        self.clients[connection].clone().create(request).await?;
        Ok(())
    }

    async fn access(&self, connection: usize, name: Name) -> Result<()> {
        let message =
            AccessRequest { region: REGION.to_owned(), name: name.name, ..AccessRequest::default() };
        let request = self.request(name.tenant, message);
        let answer = self.clients[connection].clone().access(request).await?;
        if answer.get_ref().payload != self.payload {
            bail!("the payload read is not the one written");
        }
        Ok(())
    }
}

/// [`CONNECTIONS`] connections, spread over the servers. Which server gets one more changes with
/// the serial number.
pub async fn channels(service: &Service, serial: u32) -> Result<Vec<Channel>> {
    let mut channels = Vec::with_capacity(CONNECTIONS);
    for connection in 0..CONNECTIONS {
        let address = &service.endpoints[(connection + serial as usize) % service.endpoints.len()];
        channels.push(connect::channel(address, service.ca.as_deref(), DEADLINE).await?);
    }
    Ok(channels)
}

/// A valid docker configuration of exactly [`PAYLOAD_BYTES`].
pub fn payload() -> Result<Vec<u8>> {
    let write = |email: usize| {
        docker_config::write(&Login {
            server: "https://registry.example.com/v1/".to_owned(),
            username: "benchmark".to_owned(),
            password: Zeroizing::new("correct-horse-battery-staple".to_owned()),
            email: Some(format!("{}@example.com", "b".repeat(email))),
        })
    };
    let missing = PAYLOAD_BYTES.checked_sub(write(1).len()).context("the payload is too long")?;
    let payload = write(1 + missing).to_vec();
    docker_config::check(&payload)?;
    anyhow::ensure!(payload.len() == PAYLOAD_BYTES, "the payload has {} bytes", payload.len());
    Ok(payload)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_payload_is_valid_and_has_its_size() {
        assert_eq!(payload().expect("a payload").len(), PAYLOAD_BYTES);
    }

    #[test]
    fn names_are_valid_unique_and_of_one_length() {
        let all =
            [Name::prepared(0), Name::prepared(9_999), Name::new(1, 0, 0), Name::new(9_999, 255, 1_000_000)];
        for name in &all {
            assert!(name.name.parse::<pi_types::SecretName>().is_ok(), "{}", name.name);
            assert!(tenant(name.tenant).parse::<pi_types::TenantId>().is_ok());
            assert_eq!(name.name.len(), all[0].name.len(), "{}", name.name);
        }
    }
}
