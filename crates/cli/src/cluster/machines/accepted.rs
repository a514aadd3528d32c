//! The last step of `pi cluster deploy`: checks that the running nodes and gateways have loaded the
//! configurations and certificates that it has installed. A successful installation does not prove
//! that, because a reload is only a signal. A server that refuses a file keeps its earlier
//! settings, and reports the cause in the region's status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use pi_client::admin::InspectRegionResponse;
use pi_cluster_file::{Gateway, Host, Region};

use crate::cluster::file::ClusterFile;
use crate::cluster::file::region::FileRegion;
use crate::cluster::wait::{POLL_EVERY, RetryDeadline};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// How long the result of a reload takes to reach the status. Gateways report every second.
const REPORTED_AFTER: Duration = Duration::from_secs(2);
/// How long refusals may take to clear, counted from the start of the region's check and not for
/// each refusal. A server may have read its files while they were being replaced.
const REFUSED_FOR: Duration = Duration::from_secs(8);

/// Fails if a server of the cluster file keeps refusing its new files. Returns a task for each
/// gateway that runs although the file lacks it. Each region of `file` must already have a Raft
/// group, because this reads its status.
pub(super) async fn check(file: &ClusterFile<'_>, cx: &Context) -> Result<Vec<String>> {
    let regions = file.cluster.regions.values().map(|region| lasting_refusals(file, region, cx));
    let (refusals, statuses): (Vec<_>, Vec<_>) = try_join_all(regions).await?.into_iter().unzip();
    let refusals = BTreeMap::from_iter(refusals.into_iter().flatten());
    if refusals.is_empty() {
        return Ok(removed_gateways(file, &statuses).into_iter().map(stop_task).collect());
    }

    for ((host, server), cause) in &refusals {
        cx.error(
            Some(host.as_str()),
            &Failure::local(format!("{server} has refused its new files: {cause}")),
        );
    }
    Err(Failure::local(format!(
        "{} server(s) keep their earlier settings or certificates, including any trust that the file \
         removes. Do not restart them",
        refusals.len()
    ))
    .advise("Remove the causes above, and repeat the command"))
}

/// The names of the gateways that report to a region, but are not in the file.
fn removed_gateways<'a>(file: &ClusterFile<'_>, statuses: &'a [InspectRegionResponse]) -> BTreeSet<&'a str> {
    let listed = Vec::from_iter(file.cluster.gateways.iter().map(|gateway| file.gateway_name(gateway)));
    let nodes = statuses.iter().flat_map(|status| &status.nodes).flat_map(|node| &node.status);
    let names = nodes.flat_map(|node| &node.gateways).map(|report| &report.name);
    names.filter(|name| !listed.contains(name)).map(String::as_str).collect()
}

fn stop_task(gateway: &str) -> String {
    format!(
        "Stop the gateway {gateway}, which still serves although the cluster file lacks it: \
         /usr/share/doc/pi-secrets/operating/scaling.md#remove-a-gateway"
    )
}

/// Why a gateway has refused its files, if the status shows that.
pub(super) fn gateway_refusal(
    file: &ClusterFile<'_>,
    gateway: &Gateway,
    status: &InspectRegionResponse,
) -> Option<String> {
    let name = file.gateway_name(gateway);
    let reports = status.nodes.iter().flat_map(|node| &node.status).flat_map(|status| &status.gateways);
    let loaded = reports.filter(|report| report.name == name).flat_map(|report| &report.loaded);
    loaded.map(|loaded| loaded.reload_failure.clone()).find(|cause| !cause.is_empty())
}

/// The cause of each refusal, by the server's machine and name.
type Refusals<'a> = BTreeMap<(&'a Host, String), String>;

/// The region's refusals, and the status that shows them.
async fn lasting_refusals<'a>(
    file: &'a ClusterFile<'_>,
    region: &'a Region,
    cx: &Context,
) -> Result<(Refusals<'a>, InspectRegionResponse)> {
    let target = FileRegion::open(file, region, cx).await?;
    let (begun, mut retry) = (Instant::now(), RetryDeadline::new(file.wait));
    tokio::time::sleep(REPORTED_AFTER).await;

    loop {
        let status = match target.status().await {
            Ok(status) => status,
            Err(failure) => {
                retry.wait_after(failure, cx).await?;
                continue;
            }
        };

        let found = refusals(file, region, &status);
        if found.is_empty() || begun.elapsed() >= REFUSED_FOR {
            for silent in status.nodes.iter().filter(|node| node.status.is_none()).flat_map(|it| &it.member) {
                cx.warn(&format!(
                    "cannot check whether node {} of {} has accepted its files",
                    silent.id, region.name
                ));
            }
            return Ok((found, status));
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// Only the file's servers count. A removed or stolen one may still report to the region.
fn refusals<'a>(
    file: &'a ClusterFile<'_>,
    region: &'a Region,
    status: &InspectRegionResponse,
) -> Refusals<'a> {
    let mut found = Refusals::new();
    for report in status.nodes.iter().flat_map(|node| &node.status) {
        let mut causes =
            report.loaded.iter().map(|it| &it.reload_failure).chain([&report.certificate_failure]);
        let cause = causes.find(|cause| !cause.is_empty());
        if let Some((node, cause)) = region.nodes.get(&report.node_id).zip(cause) {
            found.insert((&node.host, format!("node {} of {}", report.node_id, region.name)), cause.clone());
        }
    }

    for gateway in &file.cluster.gateways {
        if let Some(cause) = gateway_refusal(file, gateway, status) {
            found.insert((&gateway.host, "the gateway".to_owned()), cause);
        }
    }
    found
}
