//! Keeps `pi cluster form` from giving a region to an operator that another region has disabled.
//!
//! A region without data accepts only the operator in its nodes' configuration, and stores it,
//! enabled, when it is formed. So the caller of `form` is that operator, and the other regions'
//! answers to the caller show whether it was revoked.
//!
//! **Invariant:** a region that does not answer blocks nothing.

use std::time::Duration;

use futures::future::join_all;
use pi_client::causes::is_disabled_credential;
use pi_types::RegionName;

use crate::failure::{Failure, Result};
use crate::session::Region;

/// How long the check waits for a region that the gateway reports as down, such as a new one.
const DOWN_WAIT: Duration = Duration::from_secs(1);
const GUIDE: &str = "/usr/share/doc/pi-secrets/operating/api-credentials.md#replace-the-configured-operator";

/// Fails if a region other than `new` has disabled the caller, or if the gateway cannot be reached.
pub(super) async fn check(new: Region<'_>) -> Result {
    let listed = match new.session.describe_cluster().await {
        Ok(cluster) => cluster.regions,
        Err(error) if error.retryable() => return Err(error.into()),
        // The request that forms the region reports any other problem.
        Err(_) => return Ok(()),
    };

    let has_disabled = async |name: &str, is_available: bool| {
        let name = name.parse::<RegionName>().ok().filter(|name| name != new.name)?;
        let limit = if is_available { Duration::MAX } else { DOWN_WAIT };
        let answer = tokio::time::timeout(limit, new.session.region(&name).describe(true)).await.ok()?;
        answer.err()?.service().is_some_and(is_disabled_credential).then_some(name)
    };
    let answers = join_all(listed.iter().map(|it| has_disabled(&it.name, it.available))).await;
    let Some(other) = answers.into_iter().flatten().next() else { return Ok(()) };

    Err(Failure::local(format!(
        "region {new} was not formed, because it would trust your credential, which {other} has disabled"
    ))
    .advise(format!(
        "Put an enabled operator into the nodes' configuration, restart them, and repeat the command as \
         that operator: {GUIDE}"
    )))
}
