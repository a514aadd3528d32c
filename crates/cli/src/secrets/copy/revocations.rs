//! Refuses a copy into a region that still accepts a key which another region has revoked. That key
//! could read the copied passwords.

use std::time::Duration;

use pi_client::Client;
use pi_client::admin::{GetCallerRequest, RevocationState};
use tokio::time::{Instant, sleep};

use crate::failure::{Cause, Failure, Result};
use crate::session::Region;

/// How long to wait for a new leader to get the other regions' revocations from a gateway.
const DELIVERY_WAIT: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(100);

/// Checks the revocations of the caller's tenant, and those of operators. That needs no role.
pub(super) async fn check(region: Region<'_>) -> Result {
    let status = format!("`pi cluster status -r {region}`");
    match state(region).await? {
        RevocationState::Applied => Ok(()),
        RevocationState::Outstanding => {
            let cause =
                format!("{region} still accepts a revoked key, which could read the copied passwords");
            Err(Failure::from(Cause::NeedsOperator(cause)).no_effect().advise(format!(
                "An operator finds the key, and the command that disables it, with {status}"
            )))
        }
        RevocationState::Unspecified => {
            region.cx().warn(&format!(
                "{region} cannot tell yet whether it has missed a revocation, so a revoked key may read the \
                 copied passwords. To see keys that differ between regions: `pi credential list`"
            ));
            Ok(())
        }
    }
}

/// The state is unspecified until a gateway's first delivery to the leader has ended.
/// Rolling upgrade from 0.15.0: its nodes and gateways leave the state unspecified.
async fn state(region: Region<'_>) -> Result<RevocationState> {
    let until = Instant::now() + DELIVERY_WAIT;
    loop {
        let request = GetCallerRequest { region: region.to_string() };
        let state = region.read(Client::get_caller, request).await?.revocations();
        if state != RevocationState::Unspecified || Instant::now() >= until {
            return Ok(state);
        }
        sleep(POLL_EVERY).await;
    }
}
