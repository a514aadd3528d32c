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
use super::pods::{CLAIMS, Namespace, STATEFUL_SETS};
use crate::cluster::file::ClusterFile;
use crate::cluster::file::region::FileRegion;
use crate::cluster::wait::RetryDeadline;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// What a held release means for the deployed nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It restores or recovers the region, so the old nodes may be stopped.
    StartAgain,
    /// The region continues, so the checks of an ordinary upgrade apply.
    Upgrade,
}

/// Finds the purpose of a held release, and refuses an earlier one or that of another region.
/// `deployed` has the nodes that have a StatefulSet.
pub(super) async fn check(
    file: &ClusterFile<'_>,
    region: &Region,
    namespace: &Namespace,
    deployed: &BTreeSet<u64>,
    cx: &Context,
) -> Result<Purpose> {
    // Ask Kubernetes, because a healthy region also seems down if its gateway is broken or the
    // Job's credential is disabled.
    if namespace.serving_nodes().await?.iter().any(|id| region.nodes.contains_key(id)) {
        return Ok(Purpose::Upgrade);
    }

    check_same_region(region, namespace).await?;
    check_all_are_listed(region, deployed)?;
    let Some(seen) = ask_leader(file, region, cx).await else { return Ok(Purpose::StartAgain) };

    // An abandoned restore leaves volumes, but the old nodes have never heard of their ids.
    let with_volume: BTreeSet<u64> = namespace.list(CLAIMS).await?.into_keys().collect();
    check_no_id_returns(region, &seen, &(&with_volume - deployed))?;

    // A restore keeps no member, and a region with a leader needs no recovery.
    let keeps_a_member = region.nodes.keys().any(|id| seen.members.contains_key(id));
    Ok(if keeps_a_member { Purpose::Upgrade } else { Purpose::StartAgain })
}

/// Refuses to stop the nodes of another region, which often have the same ids.
async fn check_same_region(region: &Region, namespace: &Namespace) -> Result {
    for set in namespace.list(STATEFUL_SETS).await?.values() {
        let Some(deployed) = set["metadata"]["labels"]["region"].as_str() else { continue };
        if deployed != region.name.as_str() {
            return Err(Failure::local(format!(
                "the release holds a node of region {}, but this namespace runs region {deployed}. Nothing was \
                 changed. Choose the right Kubernetes cluster and namespace",
                region.name
            )));
        }
    }
    Ok(())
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

/// Refuses ids that were used before, because their volumes may still have old data. `left_volumes`
/// has the ids that have a volume, but no StatefulSet.
fn check_no_id_returns(region: &Region, seen: &Observed, left_volumes: &BTreeSet<u64>) -> Result {
    let mut returning = Vec::from_iter(region.nodes.keys());
    returning
        .retain(|id| !seen.members.contains_key(id) && (**id < seen.next_id || left_volumes.contains(id)));
    if returning.is_empty() {
        return Ok(());
    }

    let first_unused = seen.next_id.max(left_volumes.last().map_or(0, |id| id + 1));
    Err(Failure::local(format!(
        "the release holds a node, but the nodes {returning:?} are no members of region {}, and their ids were \
         used or reserved before. They could start with old data, so nothing was changed.\n\
         If this is an earlier file, as after a revert, return to the latest cluster file and values.\n\
         To restore a backup, move those ids to `removed`, and give `nodes` unused ids of {first_unused} or more \
         ({RESTORE_GUIDE})",
        region.name
    )))
}
