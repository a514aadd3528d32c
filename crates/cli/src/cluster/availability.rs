//! Asks a gateway which regions are down. That needs no credential.

use std::collections::BTreeSet;
use std::time::Duration;

use pi_client::settings::Side;

use crate::config;
use crate::context::Context;
use crate::session::Session;

/// How long the gateways may take to list their regions.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// The regions whose leaders a gateway does not reach. `None` if no gateway answers.
pub(super) async fn regions_that_are_down(cx: &Context) -> Option<BTreeSet<String>> {
    let session = Session::anonymous(config::settings(Side::Operator, cx).ok()?, cx).ok()?;
    let listed = tokio::time::timeout(LIST_TIMEOUT, session.describe_cluster()).await.ok()?.ok()?;
    Some(listed.regions.into_iter().filter(|it| !it.available).map(|it| it.name).collect())
}
