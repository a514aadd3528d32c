//! Refuses to upgrade running servers that are older than the previous release, for
//! `pi cluster deploy`, `pi cluster restart` and the Helm chart's hook.
//!
//! **Invariant:** a region that does not answer passes, because this release opens its data.

use std::time::Duration;

use pi_client::admin::InspectRegionResponse;
use pi_cluster_file::Region;

use super::ClusterFile;
use super::region::FileRegion;
use crate::cluster::findings::Findings;
use crate::context::Context;
use crate::failure::Failure;
use crate::release::Series;

/// How long the check waits for the region, which the upgrade may be meant to repair.
const WAIT: Duration = Duration::from_secs(15);
const GUIDE: &str = "/usr/share/doc/pi-secrets/operating/upgrading.md#from-an-older-release";

/// Refuses a node of the region, or the gateway that answers, if it is too old.
pub(crate) async fn check(file: &ClusterFile<'_>, region: &Region, found: &Findings, cx: &Context) {
    let ask = async {
        let target = FileRegion::open(file, region, cx).await.ok()?;
        let (status, cluster) = tokio::join!(target.status(), target.session.describe_cluster());
        Some(too_old(&status.ok()?, &cluster.unwrap_or_default().gateway_version))
    };
    let servers = tokio::time::timeout(WAIT, ask).await.ok().flatten().unwrap_or_default();
    if servers.is_empty() {
        return;
    }

    let refusal = Failure::local(format!(
        "region {} has servers older than {previous}, which this release cannot work beside: {}",
        region.name,
        servers.join(", "),
        previous = Series::PREVIOUS
    ))
    .advise(format!(
        "First upgrade them to {previous}, with that release's packages: {GUIDE}",
        previous = Series::PREVIOUS
    ));
    found.refuse(refusal);
}

/// Names each server that is known to be too old, with its version. A region without a leader is
/// down, and has none.
fn too_old(region: &InspectRegionResponse, gateway: &str) -> Vec<String> {
    if region.leader_id == 0 {
        return Vec::new();
    }

    let statuses = region.nodes.iter().filter_map(|node| node.status.as_ref());
    let nodes = statuses.map(|status| (format!("node {}", status.node_id), status.version.as_str()));
    nodes
        .chain([("the gateway".to_owned(), gateway)])
        .filter(|(_, version)| Series::of(version).is_some_and(|series| series < Series::PREVIOUS))
        .map(|(server, version)| format!("{server} runs {version}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use pi_client::admin::{NodeReport, StatusResponse};

    use super::*;

    fn region(leader_id: u64, versions: [Option<&str>; 3]) -> InspectRegionResponse {
        let report = |(node_id, version): (u64, Option<&str>)| NodeReport {
            status: version.map(|it| StatusResponse {
                node_id,
                version: it.to_owned(),
                ..Default::default()
            }),
            ..NodeReport::default()
        };
        let nodes = (1..).zip(versions).map(report).collect();
        InspectRegionResponse { leader_id, nodes, ..InspectRegionResponse::default() }
    }

    #[test]
    fn only_the_running_servers_of_a_serving_region_can_be_too_old() {
        let (previous, own) = (&Series::PREVIOUS.to_string(), env!("CARGO_PKG_VERSION"));
        assert!(too_old(&region(1, [Some(previous), Some(own), None]), previous).is_empty());
        assert!(too_old(&region(1, [Some(own), Some(""), None]), "").is_empty(), "unknown versions pass");

        let mixed = [Some(own), Some("0.9.0"), None];
        assert_eq!(too_old(&region(1, mixed), "0.13.0"), ["node 2 runs 0.9.0", "the gateway runs 0.13.0"]);
        assert!(too_old(&region(0, mixed), "0.13.0").is_empty(), "a region that is down passes");
    }
}
