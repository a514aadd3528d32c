//! Finds the [`Losses`] of a deployment on machines. It asks each gateway what it serves and shows,
//! and the machines what they have installed. One that does not answer refuses nothing.

use futures::future::join_all;
use pi_cluster_file::{Gateway, Host, Region};

use super::gateways::running::RunningGateway;
use super::installer::{InstallOptions, Installer};
use crate::cluster::file::ClusterFile;
use crate::cluster::file::losses::{Losses, backup_dirs};
use crate::cluster::options::DeployArgs;
use crate::context::Context;
use crate::failure::Result;

/// Refuses what an old clone would take from the cluster.
pub(super) async fn check(
    installer: &Installer<'_>,
    args: &DeployArgs,
    install: &InstallOptions<'_>,
    cx: &Context,
) -> Result {
    let file = installer.file;
    let gateways = in_use(file).await;
    let mut losses = Losses::default();
    let mut dropped: Vec<(&Host, &String)> = Vec::new();
    for (gateway, running) in &gateways {
        file.check_verifiable(gateway, &running.certificates, cx)?;
        losses.add_names(file, gateway, &running.certificates);
        let lacking = running.regions.iter().filter(|name| !file.all_regions.contains(name));
        dropped.extend(lacking.map(|name| (&gateway.host, name)));
    }

    let is_off = |region: &&Region| backup_dirs(region).all(|dir| dir == Some(""));
    let without_backups = Vec::from_iter(file.cluster.regions.values().filter(is_off));
    if dropped.is_empty() && without_backups.is_empty() {
        return losses.refuse();
    }

    // Both changes take effect at a restart. Only the installed files show whether an earlier run
    // has already made them.
    let preview = installer.generator.preview(&args.generate_options()).await?;
    let dry_run = async |host| installer.dry_run(host, &preview, install).await;
    for (host, name) in dropped {
        if dry_run(host).await.is_some_and(|it| it.drops_region) {
            losses.add_region(name);
        }
    }
    for region in without_backups {
        let nodes = join_all(region.nodes.values().map(|node| dry_run(&node.host))).await;
        if nodes.iter().flatten().any(|it| it.changes_backup_dir) {
            losses.add_backups(region);
        }
    }
    losses.refuse()
}

/// For a restore, which refuses only a public certificate that it cannot check.
pub(super) async fn check_certificates(file: &ClusterFile<'_>, cx: &Context) -> Result {
    if file.cluster.gateways.iter().all(|gateway| file.user_certificate(gateway).is_empty()) {
        return Ok(());
    }
    let gateways = in_use(file).await;
    gateways
        .iter()
        .try_for_each(|(gateway, running)| file.check_verifiable(gateway, &running.certificates, cx))
}

/// The gateways that answer, unless the cluster has no clients yet.
async fn in_use<'a>(file: &'a ClusterFile<'_>) -> Vec<(&'a Gateway, RunningGateway)> {
    let is_formed = file.cluster.regions.values().any(|region| file.is_formed(region));
    let ask = async |gateway| Some((gateway, RunningGateway::ask(file, gateway).await?));
    let answers = join_all(file.cluster.gateways.iter().map(&ask)).await.into_iter().flatten();
    answers.filter(|(_, running)| is_formed || !running.regions.is_empty()).collect()
}
