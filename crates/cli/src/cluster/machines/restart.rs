//! `pi cluster restart`: a rolling restart of the machines' servers over `ssh`, which a new release
//! and some settings need. It restarts each region's nodes one at a time, region by region, and
//! then the gateways. [`order`] chooses the next node, as it does for the Helm chart.
//!
//! The servers are those of the *cluster file*, the operator's list of gateways and nodes. A
//! gateway *serves* a region if it reaches the leader. Gateways that serve nothing are restarted
//! before the nodes. A node is normally *drained* first, which moves leadership away from it.
//!
//! The command keeps no state, so a second run restarts every server again.
//!
//! **Invariant:** it stops at the first server that does not return, or does not serve afterwards.

mod reach;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use pi_client::Client;
use pi_client::admin::{DrainNodeRequest, InspectRegionResponse};
use pi_cluster_file::{Gateway, Host, Region, plan};

use self::reach::Routes;
use super::gateways::Gateways;
use super::ssh::{self, GATEWAY, Machine, NODE, Unit};
use super::{accepted, dial};
use crate::args;
use crate::cluster::file::order::{self, Next, Process, Processes};
use crate::cluster::file::region::FileRegion;
use crate::cluster::file::{ClusterFile, versions};
use crate::cluster::findings::Findings;
use crate::cluster::wait::RetryDeadline;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::output::labelled;

/// `pi cluster restart`.
#[derive(Debug, Args)]
pub(crate) struct RestartArgs {
    /// The cluster file. With -r, only the nodes of those regions are restarted
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    file: PathBuf,
    /// Restart only the gateways
    #[arg(long)]
    gateways: bool,
    /// How long to wait for each server to return
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = args::timeout)]
    wait: Duration,
}

/// The servers that do not run, each as its machine and its unit.
type Stopped<'a> = BTreeSet<(&'a Host, &'static str)>;

/// Runs the command.
pub(crate) async fn run(args: &RestartArgs, cx: &Context) -> Result {
    let has_regions = !cx.global.region.is_empty();
    if args.gateways && has_regions {
        return Err(Failure::usage("gateways serve all regions").advise("Use either --gateways or -r"));
    }
    let file = &ClusterFile { manages_machines: true, ..ClusterFile::load(&args.file, args.wait, cx)? };
    if file.cluster.is_in_kubernetes() {
        return Err(Failure::usage(format!(
            "{} describes a region in Kubernetes, and this command is for machines",
            file.path.display()
        ))
        .advise(format!(
            "To restart the servers, change an annotation in the values `node.podAnnotations` and \
             `gateway.podAnnotations`, and run `pi cluster deploy -f {}`",
            file.quoted_path()
        )));
    }
    let cx = &file.operator_context(cx);
    // Without the configured CAs, the checks of the gateways could not run.
    file.trusted_cas(cx)?;
    // The servers to restart: no nodes with `--gateways`, and no gateways with `-r`.
    let mut chosen = file.only(|_| !args.gateways);
    chosen.cluster.gateways.retain(|_| !has_regions);

    let found = Findings::default();
    let stopped = found.keep_error(stopped_servers(&chosen, cx).await).unwrap_or_default();
    let checked = check_statuses(file, &chosen.cluster.gateways, &found, cx).await;
    found.settle(checked, &[], cx)?;

    let mut gateways = Gateways::survey(file, cx).await;
    if has_regions {
        return restart_regions(&chosen, &stopped, &mut gateways, cx).await;
    }
    // `gateway_names` are names that all gateways share, so a load balancer may be in front of
    // them. It needs time to use a restarted gateway again, before the next one stops.
    if !file.cluster.gateway_names.is_empty() {
        gateways.round.pause_for_balancer();
    }

    // A gateway that is down comes first: the regions may be reachable only through it.
    // `unconfirmed` has the restarted gateways that have not been checked and reported yet.
    let mut unconfirmed = Vec::new();
    while let Some(host) = gateways.next_idle(|host| stopped.contains(&(host, GATEWAY))) {
        // `next_idle` also returns a running gateway that serves nothing to `pi`, for example
        // because `pi` does not trust its certificate. Clients that trust other CAs may still
        // use it. So if another gateway was just restarted, first wait for the load balancer.
        if !unconfirmed.is_empty() && !stopped.contains(&(host, GATEWAY)) {
            tokio::time::sleep(gateways.round.pause()).await;
        }
        restart_unit(file.machine(host), GATEWAY, "the gateway", cx).await?;
        unconfirmed.push(host);
    }

    restart_regions(&chosen, &stopped, &mut gateways, cx).await?;

    loop {
        // This waits until the restarted gateways serve, and returns the next one to restart.
        let next = gateways.next(file.wait, cx).await?;
        cx.lines(unconfirmed.drain(..).map(|host| format!("gateway/{host} restarted")));

        let Some(host) = next else { break };
        check_reconnects(file, host, &gateways).await?;
        restart_unit(file.machine(host), GATEWAY, "the gateway", cx).await?;
        unconfirmed.push(host);
    }
    gateways.warn_of_versions(cx).await;
    Ok(())
}

/// Refuses servers that are too old, and the cluster's only gateway if it has refused its files,
/// and so would not start again. Fails if `pi` is configured for another cluster. A region that
/// cannot be asked is no obstacle, because the restart may repair it.
async fn check_statuses(
    file: &ClusterFile<'_>,
    to_restart: &[Gateway],
    found: &Findings,
    cx: &Context,
) -> Result {
    let asked = file.cluster.regions.values().map(|region| FileRegion::brief_status(file, region, cx));
    for (region, answer) in file.cluster.regions.values().zip(join_all(asked).await) {
        let status = match answer.flatten() {
            Ok(status) => status,
            Err(failure) if failure.is_other_cluster() => return Err(failure),
            Err(_) => continue,
        };
        versions::check(file, region, found, cx).await;

        if let [only] = to_restart
            && let Some(cause) = accepted::gateway_refusal(file, only, &status)
        {
            let refusal = Failure::local(format!(
                "{}: the only gateway has refused its files, so it would not start again: {cause}",
                only.host
            ))
            .advise(format!("Remove the cause, and run `pi cluster deploy -f {}`", file.quoted_path()));
            found.refuse(refusal);
        }
    }
    Ok(())
}

/// Refuses to restart the only gateway that serves a region, if its machine cannot open a new
/// connection to any of the region's nodes. After a change of a firewall, the gateway may work only
/// because its old connections are still open.
async fn check_reconnects(file: &ClusterFile<'_>, host: &Host, gateways: &Gateways<'_>) -> Result {
    for region in file.cluster.regions.values().filter(|it| gateways.serving(it.name.as_str()) == [host]) {
        let contacts = region.contacts();
        dial::check_any(contacts.iter().map(|address| (file.machine(host), address))).await.map_err(
            |cause| {
                Failure::local(format!(
                    "{host}: the last gateway of region {} was not restarted, because its machine cannot \
                     connect to the nodes at {}: {cause}",
                    region.name,
                    contacts.join(", ")
                ))
                .advise("Check the firewall, and repeat the command")
            },
        )?;
    }
    Ok(())
}

/// Finds the servers that do not run. Fails if a machine is unreachable or a server is disabled, so
/// that this is known before the first restart.
async fn stopped_servers<'a>(file: &'a ClusterFile<'_>, cx: &Context) -> Result<Stopped<'a>> {
    let look = async |machine: Machine<'a>| {
        let mut stopped = Vec::new();
        for unit in file.units(machine.host) {
            match machine.unit(unit).await? {
                Unit::Running => {}
                Unit::Stopped => stopped.push((machine.host, unit)),
                Unit::Disabled => return Err(machine.disabled(unit)),
            }
        }
        Ok(stopped)
    };
    let stopped = ssh::on_each(file.machines(), cx, look).await;
    let stopped = stopped.map_err(|failure| Failure::local(format!("{failure}. No server was restarted")))?;
    Ok(stopped.into_values().flatten().collect())
}

async fn restart_regions(
    file: &ClusterFile<'_>,
    stopped: &Stopped<'_>,
    gateways: &mut Gateways<'_>,
    cx: &Context,
) -> Result {
    for region in file.cluster.regions.values() {
        restart_region(&FileRegion::open(file, region, cx).await?, stopped, gateways, cx).await?;
    }
    Ok(())
}

/// Restarts each node of one region once. `is_outdated` marks those that are still to come.
async fn restart_region(
    target: &FileRegion<'_>,
    stopped: &Stopped<'_>,
    gateways: &mut Gateways<'_>,
    cx: &Context,
) -> Result {
    let FileRegion { file, region, .. } = target;
    let process = |host: &Host| Process {
        place: format!("the machine {host}"),
        is_outdated: true,
        runs_node: !stopped.contains(&(host, NODE)),
    };
    let mut processes: Processes = region.nodes.iter().map(|(id, node)| (*id, process(&node.host))).collect();

    // Start the stopped nodes first. That needs no answer from the region, which may be down.
    while let Some(id) = order::stopped(&processes) {
        restart_node(target, id, &mut processes, cx).await?;
    }
    check_members(target, cx).await?;
    if region.nodes.len() < 3 {
        cx.warn(&format!("region {} has fewer than 3 nodes, so it stops during each restart", region.name));
    }

    let routes = Routes::find(target, gateways, cx).await;
    let mut retry = RetryDeadline::new(file.wait);
    let mut tolerance_before = None;
    loop {
        let status = match target.leader_status().await {
            Ok(Some(status)) => status,
            Ok(None) => {
                retry
                    .pause(&format!("the gateway does not reach the leader of region {}", region.name))
                    .await?;
                continue;
            }
            Err(failure) => {
                retry.wait_after(failure, cx).await?;
                continue;
            }
        };

        // The number of failures that the region survived at the first look. Each drain waits until
        // it survives as many again.
        let tolerance = *tolerance_before.get_or_insert(status.failure_tolerance);
        let id = match order::next_on_machines(&processes, &status, tolerance) {
            Next::Done => return finish(region, &status, cx),
            Next::Restart(id) => id,
            Next::DrainAndRestart(id) => match drain(target, id, cx).await {
                Ok(()) => id,
                Err(failure) => {
                    retry.wait_after(failure, cx).await?;
                    continue;
                }
            },
            Next::Wait(cause) => {
                retry.pause(&labelled(file.label(region), &cause)).await?;
                retry.note(format!("waiting: {cause}"), cx);
                continue;
            }
        };
        restart_node(target, id, &mut processes, cx).await?;
        routes.check_restarted(id, cx).await?;
        retry.restart();
    }
}

/// Refuses a file with other nodes than the region has, because the order would overlook a member.
async fn check_members(target: &FileRegion<'_>, cx: &Context) -> Result {
    let FileRegion { file, region, .. } = target;
    let seen = target.observe(&mut RetryDeadline::new(file.wait), cx).await.map_err(|failure| {
        Failure::local(format!("cannot ask region {} for a safe order: {failure}", region.name)).advise(
            format!(
                "\nIf the gateways need the restart first: `pi cluster restart -f {} --gateways`. To \
                 restart nodes without asking the region: /usr/share/doc/pi-secrets/reference/machines.md",
                file.quoted_path()
            ),
        )
    })?;

    match plan::next(region, &seen) {
        Ok(None) => Ok(()),
        Ok(Some(_)) => Err(Failure::local(format!(
            "region {} does not have the nodes of {} yet",
            region.name,
            file.path.display()
        ))
        .advise(format!("First run `pi cluster deploy -f {}`", file.quoted_path()))),
        Err(refusal) => Err(Failure::local(target.refused(&refusal))),
    }
}

/// Moves leadership away from a node until its restart. The region refuses if it needs that node.
async fn drain(target: &FileRegion<'_>, node_id: u64, cx: &Context) -> Result {
    let request = DrainNodeRequest { region: target.region.name.to_string(), node_id, validate_only: false };
    let leader = target.target().step(Client::drain_node, request).await?.leader_id;
    cx.line(labelled(
        target.file.label(target.region),
        &format!("node/{node_id} drained; node/{leader} leads"),
    ));
    Ok(())
}

async fn restart_node(target: &FileRegion<'_>, id: u64, processes: &mut Processes, cx: &Context) -> Result {
    let FileRegion { file, region, .. } = target;
    let server = format!("node {id} of {}", region.name);
    restart_unit(file.machine(&region.nodes[&id].host), NODE, &server, cx).await?;
    cx.line(labelled(file.label(region), &format!("node/{id} restarted")));

    if let Some(process) = processes.get_mut(&id) {
        (process.is_outdated, process.runs_node) = (false, true);
    }
    Ok(())
}

/// Restarts a server. systemd returns once the server listens.
async fn restart_unit(machine: Machine<'_>, unit: &str, server: &str, cx: &Context) -> Result {
    cx.changes.record_setup();
    machine.systemctl(&["restart"], unit).await.map_err(|failure| {
        Failure::local(format!(
            "{}: {server} did not return: {failure}\nNo further server was restarted",
            machine.host
        ))
        .advise("Remove the cause, for example with the previous packages, and repeat the command")
    })
}

/// Reports the nodes' versions, which show whether an upgrade has reached every machine.
fn finish(region: &Region, status: &InspectRegionResponse, cx: &Context) -> Result {
    let name = &region.name;
    let nodes: Vec<_> = status.nodes.iter().filter_map(|node| node.status.as_ref()).collect();
    let versions = Vec::from_iter(BTreeSet::from_iter(nodes.iter().map(|node| node.version.as_str())));
    cx.line(format!("region/{name} restarted: version {}", versions.join(" and ")));

    if versions.len() > 1 {
        cx.warn(&format!("the nodes run different versions. To see which: `pi cluster status -r {name}`"));
    } else if nodes.iter().all(|node| node.log_format > node.region_log_format) {
        // Every node can read a newer log format than the region has enabled.
        cx.note(&format!("note: to finish the upgrade: `pi cluster upgrade finalize -r {name}`"));
    }
    Ok(())
}
