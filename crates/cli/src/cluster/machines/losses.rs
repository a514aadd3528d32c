//! Finds the [`losses`] of a deployment on machines. It asks each gateway what it serves and shows.
//! A gateway or a machine that does not answer refuses nothing.

use std::collections::BTreeMap;

use futures::future::join_all;
use pi_cluster_file::reports::Installed;
use pi_cluster_file::{Gateway, Host};

use super::gateways::running::RunningGateway;
use crate::cluster::file::{ClusterFile, losses};
use crate::cluster::findings::Findings;
use crate::cluster::program::Printed;
use crate::context::Context;
use crate::failure::Result;

/// Refuses what an old clone would take from the cluster. `previewed` has the machines' dry runs.
/// A region and the backups end only at a restart, so only the installed files show whether an
/// earlier run has already made that change.
pub(super) async fn check(
    file: &ClusterFile<'_>,
    previewed: &BTreeMap<&Host, (Printed, Installed)>,
    found: &Findings,
    cx: &Context,
) -> Result {
    let facts = |host: &Host| previewed.get(host).map(|(_, installed)| installed);
    for (gateway, running) in in_use(file).await {
        file.check_verifiable(gateway, &running.certificates, found, cx)?;
        losses::check_names(file, gateway, &running.certificates, found);
        if facts(&gateway.host).is_some_and(|it| it.drops_region) {
            let lacking = running.regions.iter().filter(|name| !file.all_regions.contains(name));
            lacking.for_each(|name| losses::refuse_dropped_region(name, found));
        }
    }

    for region in file.cluster.regions.values() {
        let is_off = losses::backup_dirs(region).all(|dir| dir == Some(""));
        if is_off
            && region.nodes.values().filter_map(|node| facts(&node.host)).any(|it| it.changes_backup_dir)
        {
            losses::refuse_ended_backups(region, found);
        }
    }
    Ok(())
}

/// For a restore, which refuses only a public certificate that it cannot check.
pub(super) async fn check_certificates(file: &ClusterFile<'_>, found: &Findings, cx: &Context) -> Result {
    if file.cluster.gateways.iter().all(|gateway| file.user_certificate(gateway).is_empty()) {
        return Ok(());
    }
    for (gateway, running) in in_use(file).await {
        file.check_verifiable(gateway, &running.certificates, found, cx)?;
    }
    Ok(())
}

/// The gateways that answer, unless the cluster has no clients yet.
async fn in_use<'a>(file: &'a ClusterFile<'_>) -> Vec<(&'a Gateway, RunningGateway)> {
    let is_formed = file.cluster.regions.values().any(|region| file.is_formed(region));
    let ask = async |gateway| Some((gateway, RunningGateway::ask(file, gateway).await?));
    let answers = join_all(file.cluster.gateways.iter().map(&ask)).await.into_iter().flatten();
    answers.filter(|(_, running)| is_formed || !running.regions.is_empty()).collect()
}
