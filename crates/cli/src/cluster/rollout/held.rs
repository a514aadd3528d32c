//! The check of a release that *holds* a node: the chart's value `hold` starts that node's pod
//! without its server, so that the operator can restore or recover the region on its volume. The
//! old nodes must stop first, although the region cannot agree to that.
//!
//! **Invariants:**
//! - No node is stopped here if the region still serves through a node that stays.
//! - An earlier held release, which a revert in Git brings back, starts no node with old data.
//!
//! For example, the nodes 4, 5 and 6 serve, after a restore has replaced the nodes 1, 2 and 3:
//!
//! | `nodes` | `removed` | `hold` | result |
//! |---|---|---|---|
//! | 7, 8, 9 | 1 to 6 | 7 | a restore: the nodes 4, 5 and 6 are stopped |
//! | 4, 7, 8 | 1, 2, 3, 5, 6 | 4 | node 4 serves, so the ordinary checks apply |
//! | 1, 2, 3 | | 1 | refused: the file does not list the nodes 4, 5 and 6 |
//! | 1, 2, 3 | 4, 5, 6 | 1 | refused: the region has had the ids 1, 2 and 3 |

use std::collections::BTreeSet;

use pi_cluster_file::Region;
use pi_cluster_file::plan::Observed;

use super::RESTORE_GUIDE;
use super::pods::Namespace;
use crate::cluster::file::ClusterFile;
use crate::cluster::file::region::FileRegion;
use crate::cluster::wait::RetryDeadline;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// Whether a held release starts the region again, so that the old nodes may be stopped. Fails if
/// the release looks like an earlier one. `deployed` has the nodes that have a StatefulSet.
pub(super) async fn starts_region_again(
    file: &ClusterFile<'_>,
    region: &Region,
    namespace: &Namespace,
    deployed: &BTreeSet<u64>,
    cx: &Context,
) -> Result<bool> {
    // Ask Kubernetes, because a healthy region also seems down if its gateway is broken or the
    // Job's credential is disabled.
    if namespace.serving_nodes().await?.iter().any(|id| region.nodes.contains_key(id)) {
        return Ok(false);
    }

    check_all_are_listed(region, deployed)?;
    let Some(seen) = ask_leader(file, region, cx).await else { return Ok(true) };
    check_no_id_returns(region, &seen)?;

    // A restore keeps no member, and a region with a leader needs no recovery.
    Ok(!region.nodes.keys().any(|id| seen.members.contains_key(id)))
}

/// The region's members. Every failure counts as no answer, also a missing credential: a new
/// namespace gets its Secrets only after this check.
async fn ask_leader(file: &ClusterFile<'_>, region: &Region, cx: &Context) -> Option<Observed> {
    let observe =
        async |target: &FileRegion<'_>| target.observe(&mut RetryDeadline::new(file.wait), cx).await;
    FileRegion::ask_briefly(file, region, cx, observe).await.flatten().ok()
}

/// Refuses a cluster file that was written before one of the deployed nodes existed.
fn check_all_are_listed(region: &Region, deployed: &BTreeSet<u64>) -> Result {
    let mut unlisted = Vec::from_iter(deployed);
    unlisted.retain(|id| !region.nodes.contains_key(id) && !region.removed.contains(id));
    if unlisted.is_empty() {
        return Ok(());
    }

    Err(Failure::local(format!(
        "the release holds a node, but its cluster file lists the deployed nodes {unlisted:?} in neither `nodes` \
         nor `removed`. Nothing was changed.\n\
         If this is an earlier file, as after a revert, it would start old nodes with old data. Do not edit it: \
         return to the latest cluster file and values.\n\
         If you have added only unused ids to the latest file, a failed upgrade or your edit has left those \
         nodes out. Add them to `removed`, run `pi-region generate cluster.toml`, and roll out again \
         ({RESTORE_GUIDE})"
    )))
}

/// Refuses ids that the region has had before, because their volumes may still have old data.
fn check_no_id_returns(region: &Region, seen: &Observed) -> Result {
    let mut returning = Vec::from_iter(region.nodes.keys());
    returning.retain(|id| **id < seen.next_id && !seen.members.contains_key(id));
    if returning.is_empty() {
        return Ok(());
    }

    Err(Failure::local(format!(
        "the release holds a node, but the nodes {returning:?} are no members of region {}, which has already \
         used or reserved their ids. They could start with old data, so nothing was changed.\n\
         If this is an earlier file, as after a revert, return to the latest cluster file and values.\n\
         To restore a backup, move those ids to `removed`, and give `nodes` unused ids of {} or more \
         ({RESTORE_GUIDE})",
        region.name, seen.next_id
    )))
}
