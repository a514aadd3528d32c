//! The part of `pi cluster rollout` that deals with earlier *revisions* of the Helm release. Each
//! installation, upgrade or rollback is one revision. A revision runs the command in up to two
//! Jobs, whose names end in the same suffix: first the *check Job* `pi-check-…`, before an upgrade
//! or a rollback changes anything, and then the *rollout Job* `pi-rollout-…`, once Helm has applied
//! the new objects.
//!
//! This module deletes what earlier revisions have left. Helm compares an upgrade with the last
//! successful revision, so Helm forgets the Jobs and nodes that a failed one has created.
//!
//! **Invariant:** no volume, and nothing newer than the running Job is deleted. Nor is a member,
//! with one exception: a restore or a recovery stops the old nodes ([`super::held`]).

use std::collections::BTreeSet;
use std::time::Instant;

use serde_json::Value;

use super::pods::{JOBS, Namespace, PODS, SERVICES, STATEFUL_SETS};
use super::{CHECK_WAIT, RETRY_AFTER};
use crate::cluster::workload::name_of;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::release::Series;

/// The label selector for the chart's objects, encoded for a URL.
const OF_CHART: &str = "app.kubernetes.io/name%3Dpi-secrets";
const ROLLOUT_PREFIX: &str = "pi-rollout-";
const CHECK_PREFIX: &str = "pi-check-";

/// A variable that the chart sets in its Jobs. An older chart does not, and its Jobs lack the
/// permissions for the checks.
pub(super) fn chart_variable<'a>(name: &str, cx: &'a Context) -> Result<&'a str> {
    cx.var(name).ok_or_else(|| {
        Failure::local(format!(
            "the variable {name} is not set, so the chart is older than {}",
            Series::PREVIOUS
        ))
        .advise(format!("Use the chart of the image's release, {}", env!("CARGO_PKG_VERSION")))
    })
}

/// The revision whose Job runs this command.
pub(super) struct Revision<'a> {
    namespace: &'a Namespace,
    job: Value,
    earlier_rollouts: Vec<Value>,
}

impl<'a> Revision<'a> {
    /// Stops the check Jobs of earlier revisions, and fails if a later one is being rolled out.
    pub(super) async fn take_over(namespace: &'a Namespace, cx: &Context) -> Result<Self> {
        let name = chart_variable("CHART_JOB", cx)?;
        let jobs = namespace.select(JOBS, OF_CHART).await?;
        let replaced = || Failure::local(format!("a later revision has replaced the Job {name}"));
        let job = jobs.iter().find(|job| name_of(job) == name).ok_or_else(replaced)?;

        let earlier = earlier_jobs(job, &jobs).ok_or_else(replaced)?.into_iter().cloned();
        let (checks, earlier_rollouts): (Vec<_>, _) =
            earlier.partition(|job| name_of(job).starts_with(CHECK_PREFIX));
        delete_jobs(namespace, &checks, cx).await?;
        Ok(Self { namespace, job: job.clone(), earlier_rollouts })
    }

    /// Stops the rollout Jobs of earlier revisions. Returns whether one of them was unfinished.
    pub(super) async fn stop_earlier_rollouts(&self, cx: &Context) -> Result<bool> {
        delete_jobs(self.namespace, &self.earlier_rollouts, cx).await?;
        Ok(self.earlier_rollouts.iter().any(|job| job["status"]["completionTime"].is_null()))
    }

    /// Deletes the StatefulSets and Services of earlier revisions whose ids are not `needed`.
    pub(super) async fn delete_other_nodes(&self, needed: &BTreeSet<u64>, cx: &Context) -> Result {
        for kind in [SERVICES, STATEFUL_SETS] {
            for (id, object) in self.namespace.of_nodes(kind).await? {
                if !needed.contains(&id) && chart_created_before(&object, &self.job) {
                    self.namespace.delete_object(kind, &object).await?;
                    cx.line(format!("{}/{} of an earlier revision deleted", kind.plural, name_of(&object)));
                }
            }
        }
        Ok(())
    }
}

async fn delete_jobs(namespace: &Namespace, jobs: &[Value], cx: &Context) -> Result {
    for job in jobs {
        namespace.delete_object(JOBS, job).await?;
        cx.line(format!("job/{} of an earlier revision deleted", name_of(job)));
    }

    // Wait for their pods, but not forever: a pod on a lost machine never ends.
    let until = Instant::now() + CHECK_WAIT;
    for job in jobs {
        let selector = format!("job-name%3D{}", name_of(job));
        while Instant::now() < until && !namespace.select(PODS, &selector).await?.is_empty() {
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
    Ok(())
}

/// The Jobs that `own`, the running Job, must delete: the check and rollout Jobs created before it,
/// except its own revision's check Job. `None` if a rollout Job was created after `own`.
///
/// Jobs are ordered by creation time, because a name does not show a Job's age: a rollback to
/// revision A uses A's Job names again. Helm creates a new check Job, but A's first rollout Job
/// may still exist. That one is older, so it is deleted despite its equal suffix. This is
/// necessary: Helm 3 fails a rollback if an object that it wants to create already exists and is
/// not listed in the revision being rolled back.
fn earlier_jobs<'j>(own: &Value, jobs: &'j [Value]) -> Option<Vec<&'j Value>> {
    let own_check = format!("{CHECK_PREFIX}{}", revision(own).unwrap_or_default());
    let others = || jobs.iter().filter(|job| revision(job).is_some() && name_of(job) != own_check);
    if others().any(|job| name_of(job).starts_with(ROLLOUT_PREFIX) && created(job) > created(own)) {
        return None;
    }
    Some(others().filter(|job| created(job) < created(own)).collect())
}

/// Whether the chart created an object before this Job.
fn chart_created_before(object: &Value, job: &Value) -> bool {
    object["metadata"]["labels"]["app.kubernetes.io/name"] == "pi-secrets" && created(object) < created(job)
}

/// The suffix that both Jobs of a revision share.
fn revision(job: &Value) -> Option<&str> {
    [ROLLOUT_PREFIX, CHECK_PREFIX].into_iter().find_map(|prefix| name_of(job).strip_prefix(prefix))
}

/// The API server's time in UTC, which sorts as text.
fn created(object: &Value) -> &str {
    object["metadata"]["creationTimestamp"].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(name: &str, second: u8) -> Value {
        json!({"metadata": {
            "name": name,
            "creationTimestamp": format!("2026-01-01T00:00:{second:02}Z"),
            "labels": {"app.kubernetes.io/name": "pi-secrets"},
        }})
    }

    #[test]
    fn a_job_deletes_only_what_earlier_revisions_have_left() {
        let names = ["backup", "pi-check-a", "pi-rollout-a", "pi-check-b", "pi-rollout-b", "pi-check-c"];
        let jobs: Vec<_> = names.into_iter().zip(0..).map(|(name, second)| object(name, second)).collect();
        for own in [1, 2] {
            assert_eq!(earlier_jobs(&jobs[own], &jobs), None);
        }
        assert_eq!(earlier_jobs(&jobs[3], &jobs[..4]), Some(vec![&jobs[1], &jobs[2]]));
        assert_eq!(earlier_jobs(&jobs[4], &jobs), Some(vec![&jobs[1], &jobs[2]]));

        let mut node = object("pi-node-4", 3);
        assert!(chart_created_before(&node, &jobs[4]));
        assert!(!chart_created_before(&node, &jobs[2]));
        node["metadata"]["labels"] = json!({});
        assert!(!chart_created_before(&node, &jobs[4]));
    }

    #[test]
    fn the_check_of_a_rollback_deletes_the_rollout_of_its_target() {
        let jobs = [object("pi-rollout-a", 0), object("pi-check-b", 1), object("pi-check-a", 2)];
        assert_eq!(earlier_jobs(&jobs[2], &jobs), Some(vec![&jobs[0], &jobs[1]]));
    }
}
