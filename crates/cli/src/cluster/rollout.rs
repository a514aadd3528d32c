//! `pi cluster rollout`: upgrades a region that runs in Kubernetes. Each node there has its own
//! StatefulSet, and this command restarts a node by deleting its pod, in an order that keeps a
//! quorum. The Helm chart runs the command in two Jobs:
//!
//! - `pi-check` runs `check` as a hook, before an upgrade or a rollback changes anything.
//! - `pi-rollout` runs `run` once Helm has applied the new objects.
//!
//! `pods` talks to Kubernetes, [`order`] chooses the next pod to restart, `revision` cleans up
//! after earlier Helm revisions, and the members change as in [`super::file::apply`]. [`rules`]
//! accepts or refuses a release, with `values` and `held`.
//!
//! The *cluster file* lists the nodes that the region should have after the upgrade. The command
//! keeps no state, so it can be interrupted at any point.
//!
//! **Invariant:** it never creates a region's Raft group. Of a member's Kubernetes objects, it
//! deletes only pods with an outdated template, unless the release is a restore or a recovery.

mod deployed;
mod held;
mod pods;
mod revision;
pub(super) mod rules;
mod values;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use pi_client::admin::DrainNodeRequest;
use pi_client::settings::Side;
use pi_client::{Client, reason};
use pi_cluster_file::layout::{KEYS, KeyPaths};
use pi_cluster_file::plan::{self, Observed};
use pi_cluster_file::{Kubernetes, Region};

use self::pods::{CLAIMS, Namespace, PODS, Pod, Pods, STATEFUL_SETS};
use self::revision::{Revision, chart_variable};
use self::rules::{Deployed, Listed, Values, Verdict};
use super::file::order::{self, Next, Process, Processes};
use super::file::region::FileRegion;
use super::file::{ClusterFile, issuers, versions};
use super::findings::Findings;
use super::wait::{RetryDeadline, cause_of};
use super::workload::pod_name;
use crate::config;
use crate::context::Context;
use crate::failure::{Failure, Result};

const RETRY_AFTER: Duration = Duration::from_secs(2);
/// How long `--check` waits without progress. Helm waits five minutes for a hook.
pub(crate) const CHECK_WAIT: Duration = Duration::from_secs(30);
/// How long one run waits for the nodes' load balancers. A missing DNS record must not block an
/// upgrade, and Helm's default timeout is five minutes.
const BALANCER_WAIT: Duration = Duration::from_secs(120);
const NO_LEADER: &str = "the gateway does not reach the region's leader";
const RESTORE_GUIDE: &str = "/usr/share/doc/pi-secrets/operating/backups.md#restore-a-region";

/// The outcome of one look at the pods and the region.
enum Step {
    Done,
    /// Something has changed, and the next step can follow immediately.
    Changed,
    Wait(String),
    /// The cluster file conflicts with the region.
    Refused(String),
}

/// When this run began to wait for the nodes' load balancers. A load balancer finds a restarted pod
/// only after a delay. If leadership moved to that pod earlier, the gateways that connect through
/// the load balancer would lose the region.
#[derive(Default)]
struct BalancerWait(Option<Instant>);

impl BalancerWait {
    /// Whether another pause ends within [`BALANCER_WAIT`]. The first call starts that time.
    fn has_time(&mut self, now: Instant) -> bool {
        now + RETRY_AFTER <= *self.0.get_or_insert(now) + BALANCER_WAIT
    }
}

/// Changes members and restarts pods until both match the release. Retries everything but a refused
/// cluster file, because no person is there to run the command again.
pub(crate) async fn run(file: &ClusterFile<'_>, cx: &Context) -> Result {
    let (region, kubernetes) = in_kubernetes(file)?;
    let namespace = Namespace::in_cluster(kubernetes)?;
    let target = FileRegion::open(file, region, cx).await?;

    let mut retry = RetryDeadline::new(file.wait);
    let mut balancers = BalancerWait::default();
    loop {
        let cause = match step(&target, &namespace, &mut balancers, cx).await {
            Ok(Step::Done) => {
                cx.line(format!("region/{} is rolled out", region.name));
                return Ok(());
            }
            Ok(Step::Changed) => continue,
            Ok(Step::Refused(why)) => return Err(Failure::local(why)),
            Ok(Step::Wait(cause)) => cause,
            Err(failure) => explain(&failure, region),
        };

        retry.note(format!("waiting: {cause}"), cx);
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Looks at the pods and the region, and takes the first of these actions that applies: restart an
/// outdated pod that the region does not depend on, change the members, or restart the next
/// outdated pod. A pod is *outdated* if its StatefulSet has a newer template. Where possible, its
/// node is first *drained*, which moves leadership away from it.
async fn step(
    target: &FileRegion<'_>,
    namespace: &Namespace,
    balancers: &mut BalancerWait,
    cx: &Context,
) -> Result<Step> {
    // A Helm *revision* is one installation, upgrade or rollback. Stop the Jobs of earlier ones,
    // and fail if a later one is being rolled out. The result is this Job's revision.
    let revision = Revision::take_over(namespace, cx).await?;
    revision.stop_earlier_rollouts(cx).await?;

    // Restart stopped pods first. That needs no answer from the region, which may be down.
    let pods = namespace.pods(target.region).await?;
    let processes: Processes = pods.iter().map(|(id, pod)| (*id, process(*id, pod))).collect();
    if let Some(id) = order::stopped(&processes) {
        return restart(id, &pods, namespace, cx).await;
    }

    let Some(seen) = target.ask_leader().await? else {
        return Ok(Step::Wait(NO_LEADER.to_owned()));
    };
    let change = match plan::next(target.region, &seen) {
        Ok(change) => change,
        Err(refusal) => return Ok(Step::Refused(target.refused(&refusal))),
    };

    // A failed Helm revision may have left nodes that are neither in the file nor members. Delete
    // their StatefulSets and Services first, because a new node's pod may need their machine.
    let needed: BTreeSet<u64> = target.region.nodes.keys().chain(seen.members.keys()).copied().collect();
    revision.delete_other_nodes(&needed, cx).await?;

    let Some(status) = target.leader_status().await? else {
        return Ok(Step::Wait(NO_LEADER.to_owned()));
    };
    // An outdated node that is no member, or does not answer the leader, cannot be drained.
    if let Some(id) = order::silent(&processes, &status) {
        return restart(id, &pods, namespace, cx).await;
    }
    if change.is_some() {
        // `converge` would wait without a limit for a node whose pod only this Job can restart.
        if let Some(cause) = delays_a_new_node(&processes, &seen) {
            return Ok(Step::Wait(cause));
        }
        return target.converge(cx).await.map(|()| Step::Changed);
    }

    match order::next(&processes, &status) {
        Next::Done => Ok(Step::Done),
        Next::Wait(cause) => Ok(Step::Wait(cause)),
        Next::Restart(id) => restart(id, &pods, namespace, cx).await,
        Next::DrainAndRestart(node_id) => {
            let region = target.region.name.to_string();
            // Before the leader is drained, wait until as many gateways reach each restarted voter
            // as reach the leader. See `BalancerWait`.
            if let Some(cause) = order::lacks_reach(node_id, &processes, &status) {
                if balancers.has_time(Instant::now()) {
                    return Ok(Step::Wait(cause));
                }
                cx.warn_once(&format!(
                    "after {} s, {cause}. The rollout continues. Check that node's load balancer and DNS \
                     record, and `pi cluster status -r {region}`",
                    BALANCER_WAIT.as_secs()
                ));
            }

            let request = DrainNodeRequest { region, node_id, validate_only: false };
            let leader = target.target().step(Client::drain_node, request).await?.leader_id;
            let role = if node_id == seen.leader { " as the leader" } else { "" };
            cx.line(format!("node/{node_id} drained{role}; node/{leader} leads"));
            restart(node_id, &pods, namespace, cx).await
        }
    }
}

/// Why a node that must join cannot start yet. Its outdated pod runs no server, for example because
/// it is still held, and [`order::stopped`] restarts it only once all updated pods run theirs.
fn delays_a_new_node(processes: &Processes, seen: &Observed) -> Option<String> {
    let mut stopped = processes.iter().filter(|(_, process)| !process.runs_node);
    let (id, _) = stopped.clone().find(|(id, it)| it.is_outdated && !seen.voters().contains(id))?;
    let (_, updated) = stopped.find(|(_, process)| !process.is_outdated)?;
    Some(format!("{} does not run its node, so node {id} cannot restart yet", updated.place))
}

fn process(id: u64, pod: &Pod) -> Process {
    Process {
        place: format!("the pod {}", pod_name(id)),
        is_outdated: pod.is_outdated,
        runs_node: pod.runs_node,
    }
}

async fn restart(id: u64, pods: &Pods, namespace: &Namespace, cx: &Context) -> Result<Step> {
    namespace.delete(id, &pods[&id]).await?;
    cx.changes.record();
    cx.line(format!("node/{id} restarts"));
    Ok(Step::Changed)
}

/// `--check`: runs before Helm changes the pods, and refuses what [`rules`] refuses. If Helm is
/// about to delete the pods of running members, this first removes those members from the region.
/// For a restore or a recovery, it stops the old nodes instead.
pub(crate) async fn check(file: &ClusterFile<'_>, cx: &Context) -> Result {
    let (region, kubernetes) = in_kubernetes(file)?;
    let namespace = Namespace::in_cluster(kubernetes)?;
    chart_variable("CHART_IMAGE", cx)?;
    let release = Values::from_variables(|name| cx.var(name).map(str::to_owned))?;
    let judge = async || {
        let deployed = read_deployed(file, region, &release, &namespace, cx).await?;
        let found = Findings::default();
        let verdict = rules::judge(file, region, &release, &deployed, Timestamp::now());
        let verdict = verdict.map_err(|refusals| refusals.into_iter().for_each(|it| found.refuse(it))).ok();
        if !release.is_held {
            // No release waits for a region that is down.
            if deployed.pods.values().any(|pod| pod.serves) {
                versions::check(file, region, &found, cx).await;
            }
            check_issuers(file, region, &deployed, &found, cx).await;
        }
        found.settle(Ok(verdict), &[], cx).map(|verdict| verdict.expect("a refusal ends the command"))
    };

    // A refused release leaves a running rollout alone. An accepted one stops it, and is judged
    // again, because that rollout may have added a node meanwhile.
    let revision = Revision::take_over(&namespace, cx).await?;
    let mut verdict = judge().await?;
    if revision.stop_earlier_rollouts(cx).await? {
        let stopped = "The previous release's unfinished Job was stopped. Deploy again to finish it";
        verdict = judge().await.map_err(|failure| Failure::local(format!("{failure}\n{stopped}")))?;
    }

    match verdict {
        Verdict::Pass(reason) => cx.line(reason.to_owned()),
        Verdict::Shrink(smaller) => FileRegion::open(file, &smaller, cx).await?.converge(cx).await?,
        Verdict::StartAgain => {
            // Helm does not delete the nodes of a failed revision, and a GitOps tool may not prune.
            revision.delete_other_nodes(&region.nodes.keys().copied().collect(), cx).await?;
            cx.line(
                "a node is held, so only the nodes of the cluster file stay. No volume is deleted".to_owned(),
            );
        }
    }
    Ok(())
}

/// Refuses to remove an issuer that is in use. It asks the region only if the release lacks an
/// issuer of a deployed node, so that no other release waits for a region that is down.
async fn check_issuers(
    file: &ClusterFile<'_>,
    region: &Region,
    deployed: &Deployed,
    found: &Findings,
    cx: &Context,
) {
    // The Jobs' cluster file has no issuers, so the chart passes a node's configuration.
    let Some(kept) = cx.var("CHART_NODE_CONFIG").and_then(issuers::of_node_config) else { return };

    let configs = deployed.stateful_sets.values().map(|set| &set.config);
    let configs = configs.chain(deployed.pods.values().map(|pod| &pod.config)).filter_map(Option::as_deref);
    if !configs.filter_map(issuers::of_node_config).all(|present| present.is_subset(&kept)) {
        issuers::check(file, region, &kept, found, cx).await;
    }
}

/// Reads what the rules need.
async fn read_deployed(
    file: &ClusterFile<'_>,
    region: &Region,
    release: &Values,
    namespace: &Namespace,
    cx: &Context,
) -> Result<Deployed> {
    let mut deployed = Deployed::new(&Listed {
        stateful_sets: namespace.list(STATEFUL_SETS).await?,
        pods: namespace.list(PODS).await?,
        claims: namespace.list(CLAIMS).await?,
    });

    // A new namespace gets the Jobs' credential only after this check.
    let settings = config::settings(Side::Operator, cx).ok();
    deployed.cluster_name = settings.map(|it| it.cluster_name("")).filter(|name| !name.is_empty());
    if !rules::needs_leader(region, release, &deployed) {
        return Ok(deployed);
    }

    let observe =
        async |target: &FileRegion<'_>| target.observe(&mut RetryDeadline::new(file.wait), cx).await;
    let answer = if release.is_held {
        // A restore must work without the region, so even a missing credential counts as no answer.
        FileRegion::ask_briefly(file, region, cx, observe).await.flatten()
    } else {
        observe(&FileRegion::open(file, region, cx).await?).await
    };
    deployed.leader = answer.map_err(|failure| explain(&failure, region));
    Ok(deployed)
}

fn in_kubernetes<'a>(file: &'a ClusterFile<'_>) -> Result<(&'a Region, &'a Kubernetes)> {
    file.cluster.in_kubernetes().next().ok_or_else(|| {
        let file = file.quoted_path();
        Failure::usage(format!(
            "{file} has no region in Kubernetes. For machines: `pi cluster apply -f {file}`"
        ))
    })
}

/// The message for a failure. A region without data also rejects every credential as unknown, so
/// that error gets the same advice as "not bootstrapped".
fn explain(failure: &Failure, region: &Region) -> String {
    if !failure.is_unknown_credential() && !failure.is(reason::NOT_BOOTSTRAPPED) {
        return cause_of(failure);
    }

    // A region that has removed nodes is not new, and forming it would hide the loss of its data.
    let form = "If the region is new: `pi cluster form -f cluster.toml`. ";
    format!(
        "region {name} has no data, or does not know this Job's credential. {}If it has lost its volumes, or a \
         restore is unfinished: `pi cluster restore -f cluster.toml -r {name} BACKUP` ({RESTORE_GUIDE}). If it \
         runs: `pi credential create --resume {} -r {name}`",
        if region.removed.is_empty() { form } else { "" },
        KeyPaths { dir: KEYS.into() }.job_credential(&region.name).display(),
        name = region.name
    )
}

/// Ends the refusals that an operator meets who tries a restore as an ordinary upgrade.
fn restore_steps(region: &Region) -> String {
    format!(
        "To restore a backup: `pi cluster restore -f cluster.toml -r {name} BACKUP`. To recover from a surviving \
         volume: `pi cluster deploy -f cluster.toml -r {name} --hold ID`. Both work with the chart's value \
         `hold`: {RESTORE_GUIDE}",
        name = region.name
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_run_waits_at_most_two_minutes_for_load_balancers() {
        let (mut wait, start) = (BalancerWait::default(), Instant::now());
        let has_time =
            [600, 718, 719, 900].map(|seconds| wait.has_time(start + Duration::from_secs(seconds)));
        assert_eq!(has_time, [true, true, false, false]);
    }
}
