//! Refuses a copy into a region that may still accept a key which another region has revoked. That
//! key could read the copied passwords.

use std::time::Duration;

use pi_client::Client;
use pi_client::admin::{GetCallerRequest, RevocationState};
use tokio::time::{Instant, sleep};

use crate::failure::{Cause, Failure, Result};
use crate::session::Region;

const POLL_EVERY: Duration = Duration::from_millis(100);

/// Checks the revocations of the caller's tenant, and those of operators. That needs no role.
pub(super) async fn check(region: Region<'_>) -> Result {
    let (cause, advice) = match state(region).await? {
        RevocationState::Applied => return Ok(()),
        RevocationState::Outstanding => (
            "still accepts a revoked key, which could read the copied passwords",
            format!(
                "An operator finds the key, and the command that disables it, with `pi cluster status -r {region}`"
            ),
        ),
        RevocationState::Unspecified => (
            "has not received the other regions' revocations, so a revoked key could read the copied passwords",
            "A gateway that serves both regions delivers them. Without one, disable each key there that \
             the source has disabled or deleted (`pi credential list`), and then add --force"
                .to_owned(),
        ),
    };
    Err(Failure::from(Cause::NeedsOperator(format!("{region} {cause}"))).no_effect().advise(advice))
}

/// The state is unspecified until a gateway's first delivery to the leader has ended.
async fn state(region: Region<'_>) -> Result<RevocationState> {
    let until = Instant::now() + region.session.settings.read_timeout();
    loop {
        let request = GetCallerRequest { region: region.to_string() };
        let state = region.read(Client::get_caller, request).await?.revocations();
        if state != RevocationState::Unspecified || Instant::now() >= until {
            return Ok(state);
        }
        sleep(POLL_EVERY).await;
    }
}
