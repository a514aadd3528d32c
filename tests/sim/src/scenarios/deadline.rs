//! Measures how long the gateway waits for the first message of a watch that no node answers.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use pi_net::{Security, ServerAuth};
use pi_proto::reason;
use pi_proto::secrets::v1::WatchRequest;
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use tokio::time::Instant;
use tonic::transport::Endpoint;
use tonic::{Code, Request};

use super::Times;
use super::stage::{GATEWAY, REGION, Stage, TENANT};
use crate::hosts;

/// The gateway's `limits.deadline_max_ms` in this scenario.
pub const DEADLINE_MAX_MS: u64 = 300;

/// Freezes all nodes and starts a watch with a deadline of an hour.
pub async fn watch_frozen_region(stage: &Stage) -> Result<Times> {
    // A plain gRPC client, because `pi_client` would retry.
    let endpoint = Endpoint::from_shared(format!("http://{}", hosts::gateway_address(GATEWAY)))?;
    let channel = endpoint.connect_with_connector(Security::Plaintext.connector(ServerAuth::Name)?).await?;
    let mut request = Request::new(WatchRequest { region: REGION.to_owned(), ..Default::default() });
    request.metadata_mut().insert("authorization", format!("Bearer insecure:{TENANT}").parse()?);
    request.set_timeout(Duration::from_secs(3_600));

    stage.create_secret("regcred", "password").await?;
    stage.hosts.iter().for_each(|host| stage.freeze(host));
    let started = Instant::now();
    let Err(status) = SecretsClient::new(channel).watch(request).await else {
        bail!("a frozen region answered");
    };
    let took = started.elapsed();

    let details = pi_proto::status::decode(&status);
    let kind = (details.code, details.reason.as_deref());
    ensure!(kind == (Code::DeadlineExceeded, Some(reason::REGION_UNAVAILABLE)), "{status}");
    Ok(vec![("watch a frozen region".to_owned(), took)])
}
