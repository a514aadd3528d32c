//! Decides whether a Helm release may be applied to a region's namespace. The chart's hook and
//! `pi cluster deploy` both call [`judge`], which has no side effects. Git can bring back any
//! earlier commit, so the rules must not depend on what the operator's commands have checked.
//!
//! A node is *deployed* if it has a StatefulSet, and *serves* if its server runs in a ready pod.
//! This file has the order of the rules, and those of an ordinary upgrade. `values` checks the
//! chart's values, and `held` has the rules for a release that holds a node.

use jiff::Timestamp;
use pi_cluster_file::Region;
use pi_cluster_file::plan::{self, Observed};

use super::deployed::unlisted;
pub(in crate::cluster) use super::deployed::{Deployed, Listed};
pub(in crate::cluster) use super::values::Values;
use super::{held, restore_steps, values};
use crate::cluster::file::ClusterFile;
use crate::failure::{Failure, Result};

/// What the hook must do before an accepted release is applied.
#[derive(Debug)]
pub(in crate::cluster) enum Verdict {
    /// Nothing, for this reason.
    Pass(&'static str),
    /// Remove running members, until the region has only these nodes.
    Shrink(Box<Region>),
    /// Stop the nodes that are not in `nodes`, because the release is a restore or a recovery.
    StartAgain,
}

/// Whether [`judge`] depends on the leader's answer. Otherwise the hook does not ask for it, so
/// that a release which repairs a region does not wait for that region.
pub(super) fn needs_leader(region: &Region, release: &Values, deployed: &Deployed) -> bool {
    deployed.changes_nodes(region) || (release.is_held && !deployed.stateful_sets.is_empty())
}

/// Accepts a release, or returns a refusal for each independent mistake: in the volumes, the seal
/// keys and the members.
pub(in crate::cluster) fn judge(
    file: &ClusterFile<'_>,
    region: &Region,
    release: &Values,
    deployed: &Deployed,
    now: Timestamp,
) -> Result<Verdict, Vec<Failure>> {
    let of_values = [
        values::check_volumes(region, release, deployed),
        values::check_seal_keys(region, release, deployed),
    ];
    let mut refusals = Vec::from_iter(of_values.into_iter().filter_map(Result::err));

    // The members of a file from before a restore are wrong too, but must not be corrected.
    let verdict = check_no_old_volume_starts(region, deployed).and_then(|()| {
        if release.is_held {
            held::check(file, region, release, deployed, now).map(|()| Verdict::StartAgain)
        } else {
            judge_upgrade(file, region, release, deployed, now)
        }
    });
    match verdict {
        Ok(verdict) if refusals.is_empty() => Ok(verdict),
        verdict => {
            refusals.extend(verdict.err());
            Err(refusals)
        }
    }
}

/// Refuses a file from before a restore, whose nodes would start on their old volumes. Only the
/// claims show this if the StatefulSets are gone, as after Argo CD's Application was deleted.
fn check_no_old_volume_starts(region: &Region, deployed: &Deployed) -> Result {
    if region.nodes.keys().any(|id| deployed.serves(*id)) {
        return Ok(());
    }

    let left_volumes = &deployed.claims - &deployed.nodes();
    let starting = Vec::from_iter(left_volumes.iter().filter(|id| region.nodes.contains_key(id)));
    let Some(&&lowest) = starting.first() else { return Ok(()) };
    let later = unlisted(region, deployed.claims.range(lowest..));
    if later.is_empty() {
        return Ok(());
    }

    Err(Failure::local(format!(
        "the release starts the nodes {starting:?} on their existing volumes, but the later nodes {later:?} \
         have volumes too, and are in neither `nodes` nor `removed`"
    ))
    .no_effect()
    .advise(
        "\nIf this is an earlier file, as after a revert, it would bring old data back. Do not edit it: \
         return to the latest cluster file and values.\n\
         Only if there is no later file, a failed upgrade has left those volumes. Add their ids to \
         `removed`, and run `pi cluster deploy -f cluster.toml`",
    ))
}

/// The rules for a release after which the region continues with its data.
fn judge_upgrade(
    file: &ClusterFile<'_>,
    region: &Region,
    release: &Values,
    deployed: &Deployed,
    now: Timestamp,
) -> Result<Verdict> {
    if let Ok(seen) = &deployed.leader {
        plan::check(region, seen).map_err(|refusal| Failure::local(file.conflict(&refusal)).no_effect())?;
    }
    if !deployed.changes_nodes(region) {
        return Ok(Verdict::Pass("no node is added or removed"));
    }

    let leaving = deployed.leaving(region);
    let seen = match &deployed.leader {
        Ok(seen) => seen,
        // The region may be down because pods are missing, which this release may bring back.
        Err(_) if leaving.is_empty() => {
            return Ok(Verdict::Pass("the region does not answer, but no pod is deleted"));
        }
        Err(cause) => {
            return Err(Failure::local(format!(
                "the release deletes the pods of the nodes {leaving:?}, and the region cannot confirm that \
                 this is safe"
            ))
            .no_effect()
            .advise(format!("The cause: {cause}\n{}", restore_steps(region))));
        }
    };

    let Some(smaller) = without_new_nodes(region, seen).map_err(Failure::no_effect)? else {
        return Ok(Verdict::Pass("no running node leaves the region"));
    };
    if plan::leaving(region, seen).iter().any(|(_, member)| member.is_voter && member.is_up) {
        values::check_new_nodes_can_start(region, release, deployed, now)?;
    }
    Ok(Verdict::Shrink(Box::new(smaller)))
}

/// The members that the region keeps until Helm has created the new pods: the file's nodes that
/// have already joined. `None` if all leaving nodes are down: their pods can then be deleted now,
/// and the members replaced later. Fails if no voter would stay, or if more than one would be
/// missing meanwhile.
///
/// For example, an upgrade changes the nodes 1, 2, 3 to 1, 3, 4. Node 4 has no pod yet, so the hook
/// shrinks the region to 1 and 3, and the Job adds node 4 later. A change to 1, 4, 5 is refused.
fn without_new_nodes(region: &Region, seen: &Observed) -> Result<Option<Region>> {
    if !plan::leaving(region, seen).iter().any(|(_, member)| member.is_up) {
        return Ok(None);
    }

    let staying = seen.voters().into_iter().filter(|id| region.nodes.contains_key(id)).count();
    if staying == 0 || staying + 1 < region.nodes.len() {
        return Err(Failure::local(format!(
            "region {} would have only {staying} of {} voters until its new nodes have joined",
            region.name,
            region.nodes.len()
        ))
        .advise(format!(
            "Add the new nodes in one upgrade, and remove the old ones in the next, which keeps the \
             region's data.\n\
             {}",
            restore_steps(region)
        )));
    }

    let mut smaller = region.clone();
    smaller.nodes.retain(|id, _| seen.members.contains_key(id));
    Ok(Some(smaller))
}

#[cfg(test)]
mod tests;
