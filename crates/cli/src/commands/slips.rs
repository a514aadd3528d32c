//! Catches command lines that are valid, but would change something that the user did not mean.

use pi_client::reason;

use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::object::Id;
use crate::session::Session;

/// An empty option selects the default, as in kubectl, but usually comes from an unset variable.
/// Refuses it if the command `purges`, and warns otherwise. An empty `-r` never selects a default.
pub(super) fn check_empty_options(session: &Session, purges: bool, cx: &Context) -> Result {
    let options = [
        ("--namespace", &cx.global.namespace),
        ("--context", &cx.global.context),
        ("--user", &cx.global.user),
        ("--server", &cx.global.server),
    ];

    for (option, _) in options.iter().filter(|(_, value)| value.as_deref() == Some("")) {
        let place = format!("region {}, namespace {}", session.targets.join(","), session.namespace());
        let advice = "Check the variable that sets the option, or omit the option to use the default";
        if purges {
            return Err(Failure::usage(format!(
                "{option} is empty, so --purge would erase earlier payloads in {place}. \
                 Nothing was changed. {advice}"
            )));
        }
        cx.warn(&format!("{option} is empty, so this command uses the default ({place}). {advice}"));
    }
    Ok(())
}

/// Refuses `NAME -r A B`, in which region B became a name. An existing object may have that name.
pub(super) async fn check_no_region_is_a_name(ids: &[Id], cx: &Context, session: &Session) -> Result {
    if ids.len() < 2 || cx.global.region.is_empty() {
        return Ok(());
    }

    let Ok(cluster) = session.describe_cluster().await else { return Ok(()) };
    let Some(first) = session.targets.regions.first() else { return Ok(()) };
    for id in ids.iter().filter(|id| cluster.regions.iter().any(|region| region.name == id.name)) {
        let Id { kind, name, .. } = id;
        let is_missing =
            |failure: Failure| failure.is(kind.not_found()) || failure.is(reason::PERMISSION_DENIED);
        if session.get(first, id, false).await.is_err_and(is_missing) {
            return Err(Failure::usage(format!(
                "{name} is a region, but was given as the name of a {kind}. Nothing was changed. Separate \
                 regions by commas: -r {},{name}. To delete a {kind} of that name, name it alone",
                session.targets.join(",")
            )));
        }
    }
    Ok(())
}
