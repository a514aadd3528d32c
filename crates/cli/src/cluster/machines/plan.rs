//! What `pi cluster deploy` will change on machines. Each machine has compared its own files in a
//! dry run of `pi-region install`, and the regions have reported their members.

use std::collections::BTreeMap;

use pi_cluster_file::plan::{self, Observed};
use pi_cluster_file::reports::Installed;
use pi_cluster_file::{Host, Region};

use crate::cluster::file::ClusterFile;
use crate::cluster::outline::Outline;
use crate::cluster::program::Printed;
use crate::context::Context;

/// Prints the plan for each region, and that for the gateways. `running` has the regions that have
/// answered, and `previewed` the machines that have accepted their files.
pub(super) fn print(
    file: &ClusterFile<'_>,
    running: &[(&Region, Observed)],
    previewed: &BTreeMap<&Host, (Printed, Installed)>,
    cx: &Context,
) {
    let steps = |host: &Host, of_server: fn(&Installed) -> &Vec<String>| match previewed.get(host) {
        Some((_, installed)) => of_server(installed).clone(),
        None => vec!["be tried without a plan, because the machine's check has failed".to_owned()],
    };

    for region in file.cluster.regions.values() {
        let mut outline = Outline::new(cx);
        let of_nodes = region.nodes.iter().flat_map(|(id, node)| {
            steps(&node.host, |it| &it.node_steps).into_iter().map(move |step| (id, step))
        });
        outline.add_steps("node", of_nodes);
        if outline.is_empty() {
            outline.add("the nodes keep their settings and keys");
        }

        if let Some((_, seen)) = running.iter().find(|(it, _)| it.name == region.name) {
            // The checks have refused a file that conflicts with the members.
            outline.add_members(&plan::all(region, seen).unwrap_or_default());
        }
        outline.print(&format!("region {}", region.name), file.label(region), cx);
    }

    let mut outline = Outline::new(cx);
    let of_gateways = file.cluster.gateways.iter().flat_map(|gateway| {
        steps(&gateway.host, |it| &it.gateway_steps).into_iter().map(move |step| (&gateway.host, step))
    });
    outline.add_steps("gateway", of_gateways);
    if outline.is_empty() {
        outline.add("the gateways keep their settings and keys");
    }
    outline.print("the gateways", None, cx);
}
