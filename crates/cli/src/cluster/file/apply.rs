//! `pi cluster apply -f`: adds, replaces and removes nodes until the regions match a cluster file,
//! the operator's list of regions and nodes. It changes only the Raft membership, so a new node
//! must already be running. `pi cluster deploy` and `restore` call this after they have installed
//! the machines.
//!
//! The command observes a region, lets [`plan`] choose one request, sends it, and repeats. It needs
//! no state, so a second run continues an interrupted one.
//!
//! **Invariant:** it never forms a region, and changes none if the file conflicts with any.

use pi_cluster_file::plan;

use super::ClusterFile;
use super::region::{FileRegion, warn_if_redundancy_ends};
use crate::cluster::wait::RetryDeadline;
use crate::context::Context;
use crate::failure::{Failure, Result, Tally};

/// Checks the file against all regions, then changes one after the other. A region that is down
/// does not stop the others.
pub(crate) async fn run(file: &ClusterFile<'_>, cx: &Context) -> Result {
    let mut tally = Tally::default();
    let mut checked = Vec::new();
    for region in file.cluster.regions.values() {
        let target = FileRegion::open(file, region, cx).await?;
        match target.observe(&mut RetryDeadline::new(file.wait), cx).await {
            Ok(seen) => {
                let refused = |refusal| Failure::local(target.refused(&refusal)).no_effect();
                let changes = plan::all(region, &seen).map_err(refused)?;
                checked.push((target, seen, changes));
            }
            failed => _ = tally.record(cx, file.label(region), failed),
        }
    }

    for (target, seen, changes) in checked {
        warn_if_redundancy_ends(target.region, &seen, cx);
        let outcome = if cx.dry_run.is_set() {
            target.print_plan(&changes, cx)
        } else {
            target.change(&seen, &changes, cx).await
        };
        tally.record(cx, file.label(target.region), outcome);
    }
    tally.outcome()
}
