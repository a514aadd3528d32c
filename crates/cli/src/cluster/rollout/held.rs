//! The rules for a release that *holds* a node: the chart's value `hold` starts that node's pod
//! without its server, so that the operator can restore or recover the region on its volume. The
//! old nodes must stop first, although the region cannot agree to that.
//!
//! **Invariants:**
//! - No node is stopped here if the region still works through a node that stays.
//! - A working region stops only for a fresh restore of the same installation.
//! - An earlier held release, which a revert in Git brings back, starts no node with old data.
//!
//! For example, the nodes 4, 5 and 6 serve, after a restore has replaced the nodes 1, 2 and 3:
//!
//! | `nodes` | `removed` | `hold` | result |
//! |---|---|---|---|
//! | 7, 8, 9 | 1 to 6 | 7 | a restore: the nodes 4, 5 and 6 are stopped |
//! | 4, 5, 6 | 1, 2, 3 | 4 | refused: node 4 serves, so the `hold` was forgotten |
//! | 1, 2, 3 | | 1 | refused: the file does not list the nodes 4, 5 and 6 |
//! | 1, 2, 3 | 4, 5, 6 | 1 | refused: the region has had the ids 1, 2 and 3 |

use jiff::Timestamp;
use pi_cluster_file::Region;

use super::deployed::{Deployed, StatefulSet, unlisted};
use super::restore_steps;
use super::values::{self, Values};
use crate::cluster::file::ClusterFile;
use crate::failure::{Failure, Result};

/// Refuses a held release, unless it restores or recovers the region. The old nodes may then be
/// stopped.
pub(super) fn check(
    file: &ClusterFile<'_>,
    region: &Region,
    release: &Values,
    deployed: &Deployed,
    now: Timestamp,
) -> Result {
    check_same_region(region, deployed)?;

    // Either sign of a working region can be missing. The leader seems down if the gateway is
    // broken or the Job's credential is disabled, and pods need half a minute to get ready.
    let works = |id: &u64| deployed.leader.is_ok() || deployed.serves(*id);
    let stops_a_working_region = deployed.leaving(region).iter().any(works);
    if stops_a_working_region {
        check_same_installation(file, region, release, deployed)?;
    }

    // A restore keeps no member, and a region with a leader needs no recovery.
    let is_member = |id| deployed.leader.as_ref().is_ok_and(|seen| seen.members.contains_key(id));
    if region.nodes.keys().any(|id| deployed.serves(*id) || is_member(id)) {
        return Err(still_works(region));
    }

    check_all_are_listed(region, deployed)?;
    if stops_a_working_region {
        check_ids_are_new(region, deployed)?;
        values::check_new_nodes_can_start(region, release, deployed, now)?;
    }
    Ok(())
}

/// Refuses to stop the nodes of another region, which often have the same ids.
fn check_same_region(region: &Region, deployed: &Deployed) -> Result {
    for set in deployed.stateful_sets.values() {
        let Some(other) = &set.region else { continue };
        if other != region.name.as_str() {
            return Err(Failure::local(format!(
                "the release holds a node of region {}, but this namespace runs region {other}",
                region.name
            ))
            .no_effect()
            .advise("Choose the right Kubernetes cluster and namespace"));
        }
    }
    Ok(())
}

/// Refuses to stop the nodes of another installation, such as production for a restore of staging.
/// An older copy of `keys` passes, because the nodes also record their retired seal keys and CAs.
fn check_same_installation(
    file: &ClusterFile<'_>,
    region: &Region,
    release: &Values,
    deployed: &Deployed,
) -> Result {
    let is_known = |key: &String| release.seal_stages.as_ref().is_some_and(|it| it.get(key).is_some());
    let leaving = deployed.leaving(region);
    let sets = leaving.iter().map(|id| &deployed.stateful_sets[id]);
    let lacks_cas = |set: &StatefulSet| {
        !set.ca_ids.is_empty() && !release.ca_ids.is_empty() && set.ca_ids.is_disjoint(&release.ca_ids)
    };
    let has_other_cas = sets.clone().any(lacks_cas);
    let other_sets = sets.filter(|set| !release.has_seal_keys_of(set));
    let mut recorded = other_sets.filter_map(|set| set.seal_stages.as_ref());

    let name = file.cluster.name.as_str();
    let difference = if let Some(other) = deployed.cluster_name.as_ref().filter(|other| *other != name) {
        format!("they belong to the cluster {other:?}, and the release to {name:?}")
    } else if recorded.any(|stages| !stages.0.keys().any(is_known)) {
        "the release has none of their seal keys".to_owned()
    } else if has_other_cas {
        "the release has none of their CAs".to_owned()
    } else {
        return Ok(());
    };
    Err(Failure::local(format!("the release would stop the working nodes {leaving:?}, but {difference}"))
        .no_effect()
        .advise(
            "\nIt seems to be another installation's, so check the Kubernetes context and the namespace. If \
             they are right, use this installation's latest cluster file and `keys`",
        )
        .guide("operating/kubernetes-keys.md"))
}

/// The refusal of a `hold` that was forgotten, or that a revert has brought back.
fn still_works(region: &Region) -> Failure {
    Failure::local(format!(
        "region {} still works, but the value `hold` is set. No Job would change or restart its nodes, and \
         no scheduled backup would run",
        region.name
    ))
    .no_effect()
    .advise(format!(
        "\nFor an ordinary change, remove `hold` from the values, and run `pi cluster deploy -f \
         cluster.toml`. If the region has just lost its majority, repeat the recovery in a minute.\n\
         {}",
        restore_steps(region)
    ))
}

/// Refuses a cluster file that was written before one of the deployed nodes existed.
fn check_all_are_listed(region: &Region, deployed: &Deployed) -> Result {
    let unlisted = unlisted(region, deployed.stateful_sets.keys());
    if unlisted.is_empty() {
        return Ok(());
    }

    Err(Failure::local(format!(
        "the release holds a node, but its cluster file lists the deployed nodes {unlisted:?} in neither \
         `nodes` nor `removed`"
    ))
    .no_effect()
    .advise(
        "\nIf this is an earlier file, as after a revert, it would start old nodes with old data. Do not \
         edit it: return to the latest cluster file and values.\n\
         If you have added only unused ids to the latest file, a failed upgrade or your edit has left those \
         nodes out. Add them to `removed`, and repeat the restore or the recovery",
    )
    .guide("operating/backups.md#restore-a-region"))
}

/// Refuses ids that were used before, because their volumes may still have old data. The leader
/// has never heard of the ids of an abandoned restore, so the claims count too.
fn check_ids_are_new(region: &Region, deployed: &Deployed) -> Result {
    let in_namespace = &deployed.claims | &deployed.nodes();
    let next_id = deployed.leader.as_ref().map_or(0, |seen| seen.next_id);
    let used = Vec::from_iter(region.nodes.keys().filter(|id| **id < next_id || in_namespace.contains(id)));
    if used.is_empty() {
        return Ok(());
    }

    let first_unused = in_namespace.iter().chain(&region.removed).map(|id| id + 1).fold(next_id, u64::max);
    Err(Failure::local(format!(
        "the release holds a node and stops the working region {name}, but the nodes {used:?} are no \
         members that serve, and their ids were used or reserved before. They could start with old data",
        name = region.name
    ))
    .no_effect()
    .advise(format!(
        "\nIf this is an earlier file, as after a revert, return to the latest cluster file and values.\n\
         To restore a backup, move those ids to `removed`, give `nodes` unused ids of {first_unused} or \
         more, and run `pi cluster restore -f cluster.toml -r {name} BACKUP`",
        name = region.name
    ))
    .guide("operating/backups.md#restore-a-region"))
}
