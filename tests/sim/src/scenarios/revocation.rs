//! Measures the time from a request that revokes a credential to the end of its watches.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use pi_client::secrets::watch_response::Kind;
use pi_client::{CallOptions, Client, Watch, admin, reason, secrets};
use tokio::time::{Instant, sleep};

use super::Times;
use super::stage::Stage;
use crate::hosts;

/// The number of watches of each credential.
const WATCHES: usize = 4;
/// The interval between their starts. A watch checks its credential periodically, so the time until
/// it ends depends on its age.
const STAGGER: Duration = Duration::from_millis(190);

#[derive(Clone, Copy, Debug)]
enum Revocation {
    Disable,
    RemoveRole,
    Delete,
}

/// Revokes one credential in each way, and reports the end of its last watch.
pub async fn revoke_credentials(stage: &Stage) -> Result<Times> {
    let mut times = Times::new();
    for revocation in [Revocation::Disable, Revocation::RemoveRole, Revocation::Delete] {
        let key = stage.create_admin().await?;
        let client = stage.tenant.with_credential(key.credential(hosts::CLUSTER.parse()?));
        let mut watches = vec![watch(&client).await?];
        while watches.len() < WATCHES {
            sleep(STAGGER).await;
            watches.push(watch(&client).await?);
        }

        let started = Instant::now();
        revocation.send(&stage.operator, key.access_key.to_string()).await?;
        try_join_all(watches.into_iter().map(|watch| await_end(watch, revocation.reason()))).await?;
        times.push((format!("{revocation:?}"), started.elapsed()));
    }
    Ok(times)
}

impl Revocation {
    async fn send(self, operator: &Client, access_key_id: String) -> Result<()> {
        let options = CallOptions::default();
        match self {
            Self::Disable => {
                let request = admin::SetCredentialDisabledRequest {
                    access_key_id,
                    disabled: true,
                    ..Default::default()
                };
                operator.set_credential_disabled(request, options).await?;
            }
            Self::RemoveRole => {
                let roles = vec![admin::Role::Writer.into()];
                let request = admin::SetCredentialRolesRequest { access_key_id, roles, ..Default::default() };
                operator.set_credential_roles(request, options).await?;
            }
            Self::Delete => {
                let request = admin::DeleteCredentialRequest { access_key_id, ..Default::default() };
                operator.delete_credential(request, options).await?;
            }
        }
        Ok(())
    }

    /// The reason of the error that must end the watches.
    fn reason(self) -> &'static str {
        match self {
            Self::Disable | Self::Delete => reason::UNAUTHENTICATED,
            Self::RemoveRole => reason::PERMISSION_DENIED,
        }
    }
}

/// Starts a watch and reads the initial state.
async fn watch(client: &Client) -> Result<Watch> {
    let mut watch = client.watch(secrets::WatchRequest::default(), CallOptions::default())?;
    while watch.next().await.context("the watch ended early")??.kind() != Kind::Synced {}
    Ok(watch)
}

async fn await_end(mut watch: Watch, reason: &str) -> Result<()> {
    loop {
        if let Err(error) = watch.next().await.context("the watch ended without an error")? {
            ensure!(error.reason() == Some(reason), "expected {reason}: {error}");
            return Ok(());
        }
    }
}
