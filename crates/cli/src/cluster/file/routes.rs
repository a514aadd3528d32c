//! Checks that every gateway routes to all regions of the cluster file, for `pi cluster form`.
//!
//! A gateway lacks a new region if its Helm release was not upgraded, or if its machine has missed
//! a `deploy`. A client gets the list of regions from the gateway that it reaches, so
//! `--all-regions` would silently skip that region. No alarm shows this, because alarms come from
//! the region, and a gateway that reaches none of its nodes cannot report to it.

use futures::future::join_all;
use pi_client::regions::ListRegionsResponse;
use pi_client::settings::Side;
use pi_cluster_file::{Gateway, Region};

use super::ClusterFile;
use crate::cluster::wait::{RetryDeadline, cause_of};
use crate::config;
use crate::context::Context;
use crate::failure::Result;
use crate::session::Session;

const GUIDE: &str = "/usr/share/doc/pi-secrets/operating/kubernetes-regions.md";

/// What each gateway must show for each region.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// Its configuration has the region.
    Knows,
    /// It also reaches the region's leader.
    Reaches,
}

/// Waits until every gateway that answers meets `need`. This applies only to a cluster of several
/// Helm releases: each release runs one region and its own gateway, and is upgraded separately. A
/// region must not depend on another, so a gateway that does not answer does not fail the command.
pub(super) async fn wait_until(need: Need, file: &ClusterFile<'_>, cx: &Context) -> Result {
    if !file.cluster.has_several_releases() {
        return Ok(());
    }

    let mut retry = RetryDeadline::new(file.wait);
    loop {
        let gateways = &file.cluster.gateways;
        let answers = join_all(gateways.iter().map(|gateway| ask(gateway, cx))).await;

        let mut faults = Vec::new();
        for (gateway, answer) in gateways.iter().zip(answers) {
            match answer {
                Ok(listed) => {
                    let regions = file.cluster.regions.values();
                    faults.extend(regions.filter_map(|region| fault(need, gateway, &listed, region)));
                }
                // `form` checks `Knows` before it forms the regions, and `Reaches` afterwards. Only
                // the second check warns of a gateway that does not answer.
                Err(failure) if need == Need::Reaches => cx.warn_once(&format!(
                    "cannot check whether gateway {} serves the regions. Repeat the command when it answers. \
                     The cause: {}",
                    gateway.host,
                    cause_of(&failure)
                )),
                Err(_) => {}
            }
        }
        if faults.is_empty() {
            return Ok(());
        }

        let cause = faults.join("\n");
        retry.pause(&cause).await?;
        retry.note(format!("waiting: {cause}"), cx);
    }
}

/// On machines with several regions, warns of each gateway that answers and lacks one of them.
pub(super) async fn warn_of_outdated(file: &ClusterFile<'_>, cx: &Context) {
    if file.cluster.is_in_kubernetes() || file.all_regions.len() < 2 {
        return;
    }
    let addresses = Vec::from_iter(file.cluster.gateways.iter().map(Gateway::address));
    let Ok(session) = connect(addresses.join(","), cx) else { return };

    for view in session.views().await {
        for name in file.all_regions.iter().filter(|name| view.regions.iter().all(|it| it.name != **name)) {
            cx.warn_once(&format!(
                "gateway {} does not know region {name}, so its clients would leave that region out. To fix \
                 that: `pi cluster deploy -f {}`",
                view.server,
                file.quoted_path()
            ));
        }
    }
}

async fn ask(gateway: &Gateway, cx: &Context) -> Result<ListRegionsResponse> {
    Ok(connect(gateway.address(), cx)?.describe_cluster().await?)
}

/// A session with these gateways, whatever servers the configuration of `pi` lists.
fn connect(addresses: String, cx: &Context) -> Result<Session> {
    let cx = &cx.with_server(addresses);
    Session::anonymous(config::settings(Side::Operator, cx)?, cx)
}

/// The cause and the remedy, unless the gateway's answer meets `need` for this region.
fn fault(need: Need, gateway: &Gateway, listed: &ListRegionsResponse, region: &Region) -> Option<String> {
    let (host, name) = (&gateway.host, &region.name);
    // The region whose Helm release runs this gateway. A gateway on a machine has none.
    let own = gateway.region.as_ref()?;
    let deploy = format!(
        "run `pi cluster deploy -f cluster.toml -r {own}`, or upgrade that release with the latest \
         {own}/values.yaml ({GUIDE})"
    );

    match listed.regions.iter().find(|listed| listed.name == name.as_str()) {
        None => Some(format!(
            "gateway {host} does not know region {name}, so its clients would leave that region out. To fix \
             that, {deploy}"
        )),
        Some(listed) if need == Need::Reaches && !listed.available => Some(format!(
            "gateway {host} does not reach the leader of region {name}. It must be able to connect to {}. Check \
             those DNS records, their load balancers and source ranges. If the names have changed, {deploy}",
            gateway.contacts_of(region).join(", ")
        )),
        Some(_) => None,
    }
}
