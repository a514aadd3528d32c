//! Refuses to remove an OIDC issuer that enabled credentials name, for `pi cluster deploy` and the
//! Helm chart's hook.
//!
//! An outdated file can both remove an issuer and bring one back, and Pi cannot tell either from a
//! deliberate change. Checking the removal prevents both accidents: no login in use ends, and an
//! issuer that returns finds only disabled credentials.
//!
//! **Invariant:** adding an issuer is never refused, and the check passes without an answer.

use std::collections::BTreeSet;
use std::time::Duration;

use pi_client::admin::Credential;
use pi_cluster_file::Region;
use toml::Table;

use super::ClusterFile;
use super::region::FileRegion;
use crate::cluster::findings::Findings;
use crate::cluster::wait::cause_of;
use crate::context::Context;
use crate::credentials::{fetch, full_name, restrictions};
use crate::failure::{Failure, Result};
use crate::hint::Audience;

/// How long the check waits for the region, which the change may be meant to repair.
const WAIT: Duration = Duration::from_secs(15);
/// The refusal names at most this many credentials. Its command has all access keys.
const NAMES_MAX: usize = 10;

/// The names of issuers.
pub(crate) type Issuers = BTreeSet<String>;

/// The issuers that the cluster file gives to a region.
pub(crate) fn of_region(region: &Region) -> Issuers {
    region.issuers.iter().filter_map(name).collect()
}

/// The issuers in the text of a node's configuration. `None` if the text is invalid.
pub(crate) fn of_node_config(text: &str) -> Option<Issuers> {
    let config: Table = text.parse().ok()?;
    let issuers = config.get("issuers").and_then(toml::Value::as_array).into_iter().flatten();
    Some(issuers.filter_map(|issuer| name(issuer.as_table()?)).collect())
}

fn name(issuer: &Table) -> Option<String> {
    Some(issuer.get("name")?.as_str()?.to_owned())
}

/// Refuses the loss of an issuer of the region's nodes that is not `kept`, and is still in use.
pub(crate) async fn check(
    file: &ClusterFile<'_>,
    region: &Region,
    kept: &Issuers,
    found: &Findings,
    cx: &Context,
) {
    let ask = async { users_of_removed(&FileRegion::open(file, region, cx).await?, kept).await };
    let cause = match tokio::time::timeout(WAIT, ask).await {
        Ok(Ok(users)) if users.is_empty() => return,
        Ok(Ok(users)) => return found.refuse(refusal(region, &users, cx)),
        Ok(Err(failure)) => cause_of(&failure),
        Err(_) => format!("no answer within {} s", WAIT.as_secs()),
    };

    found.warn(format!(
        "cannot check whether region {} loses an issuer that is in use. If it does, disable that issuer's \
         credentials later. The cause: {cause}",
        region.name
    ));
}

/// The credentials that can log in with an issuer that a node has, and that is not `kept`.
async fn users_of_removed(target: &FileRegion<'_>, kept: &Issuers) -> Result<Vec<Credential>> {
    let nodes = target.status().await?.nodes.into_iter().filter_map(|node| node.status);
    let present = Issuers::from_iter(nodes.flat_map(|node| node.issuers).map(|issuer| issuer.name));
    let removed = &present - kept;
    if removed.is_empty() {
        return Ok(Vec::new());
    }

    let now_ms = target.session.cx.now_ms();
    let is_user = |credential: &Credential| {
        let Some(limits) = restrictions::of(credential) else { return false };
        let is_valid = !credential.disabled && limits.expire_time_ms.is_none_or(|time_ms| time_ms > now_ms);
        is_valid && limits.issuer.as_ref().is_some_and(|issuer| removed.contains(issuer))
    };
    Ok(fetch::stored(target.target(), None).await?.into_iter().filter(is_user).collect())
}

fn refusal(region: &Region, users: &[Credential], cx: &Context) -> Failure {
    let issuers = BTreeSet::from_iter(users.iter().filter_map(|it| restrictions::of(it)?.issuer.as_deref()));
    let keys = Vec::from_iter(users.iter().map(|it| it.access_key_id.as_str())).join(" ");

    let mut names = Vec::from_iter(users.iter().take(NAMES_MAX).map(full_name));
    if users.len() > NAMES_MAX {
        names.push(format!("and {} more", users.len() - NAMES_MAX));
    }

    let name = &region.name;
    let cause = format!(
        "region {name} would lose the issuer(s) {}, which these enabled credentials use: {}",
        Vec::from_iter(issuers).join(", "),
        names.join(", ")
    );
    let advice = format!(
        "\nIf this is an earlier cluster file or a rollback, return to the latest file.\n\
         To remove an issuer, first end the access of its credentials, so that no earlier file can bring it \
         back: `pi credential disable {keys} -r {name}`. Then repeat the change"
    );

    // A printed error gets only the typed options, which lack the `config` beside the cluster file.
    let completed = cx.typed.complete_quoted(&advice, Audience::User);
    Failure::local(cause).advise(if completed.contains(" --config ") { completed } else { advice })
}
