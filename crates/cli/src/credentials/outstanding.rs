//! Asks a region whether a key that another region has revoked still works there. Such a key could
//! read the passwords that a command is about to store.

use std::time::Duration;

use pi_client::Client;
use pi_client::admin::{GetCallerRequest, RevocationState};
use tokio::time::{Instant, sleep};

use crate::failure::Result;
use crate::session::Region;

/// How long to wait for a new leader to get the other regions' revocations from a gateway.
const DELIVERY_WAIT: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(100);

/// What a region knows about the revocations that concern the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outstanding {
    /// All have taken effect.
    No,
    /// A revoked credential of the caller's tenant, or a revoked operator, still works there.
    /// `pi cluster status` names it.
    Yes,
    /// The region or its gateways run 0.15.0, or a long delivery has not ended.
    Unknown,
}

/// Needs no role, and shows nothing about other tenants.
#[expect(dead_code, reason = "the copy of secrets between regions will call it")]
pub(crate) async fn outstanding(region: Region<'_>) -> Result<Outstanding> {
    let until = Instant::now() + DELIVERY_WAIT;
    loop {
        let caller = region.read(Client::get_caller, GetCallerRequest { region: region.to_string() }).await?;
        match caller.revocations() {
            RevocationState::Applied => return Ok(Outstanding::No),
            RevocationState::Outstanding => return Ok(Outstanding::Yes),
            RevocationState::Unspecified if Instant::now() >= until => return Ok(Outstanding::Unknown),
            RevocationState::Unspecified => sleep(POLL_EVERY).await,
        }
    }
}
