//! Catches command lines that are valid, but would change something that the user did not mean.

use pi_client::reason;

use crate::failure::{Failure, Result};
use crate::object::Id;
use crate::session::Session;

/// Refuses `NAME -r A B`, where the user meant `-r A,B` and B is parsed as a second name. Accepts
/// it if an object named B exists.
pub(super) async fn check_no_region_is_a_name(ids: &[Id], session: &Session) -> Result {
    if ids.len() < 2 || session.cx.global.region.is_empty() {
        return Ok(());
    }

    let Ok(cluster) = session.describe_cluster().await else { return Ok(()) };
    let Some(first) = session.regions().next() else { return Ok(()) };
    for id in ids.iter().filter(|id| cluster.regions.iter().any(|region| region.name == id.name)) {
        let Id { kind, name, .. } = id;
        let is_missing =
            |failure: Failure| failure.is(kind.not_found()) || failure.is(reason::PERMISSION_DENIED);
        if first.get(id, false).await.is_err_and(is_missing) {
            let cause = format!("{name} is a region, but was given as the name of a {kind}");
            return Err(Failure::usage(cause).no_effect().advise(format!(
                "Separate regions by commas: -r {},{name}. To delete a {kind} of that name, name it alone",
                session.targets.join(",")
            )));
        }
    }
    Ok(())
}
