//! `pi cluster rollout`: upgrades a region that runs in Kubernetes. Each node there has its own
//! StatefulSet, and this command restarts a node by deleting its pod, in an order that keeps a
//! quorum. The Helm chart runs the command in two Jobs:
//!
//! - `pi-check` runs `check` as a hook, before an upgrade or a rollback changes anything.
//! - `pi-rollout` runs `run` once Helm has applied the new objects.
//!
//! `pods` talks to Kubernetes, [`order`] chooses the next pod to restart, `revision` cleans up
//! after earlier Helm revisions, and the members change as in [`super::file::apply`]. `values`
//! checks the chart's values, and `held` decides whether a release is a restore or a recovery.
//!
//! The *cluster file* lists the nodes that the region should have after the upgrade. The command
//! keeps no state, so it can be interrupted at any point.
//!
//! **Invariant:** it never creates a region's Raft group. Of a member's Kubernetes objects, it
//! deletes only pods with an outdated template, unless the release is a restore or a recovery.

mod held;
mod pods;
mod revision;
mod values;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use pi_client::admin::DrainNodeRequest;
use pi_client::{Client, reason};
use pi_cluster_file::layout::{KEYS, KeyPaths};
use pi_cluster_file::plan::{self, Observed};
use pi_cluster_file::{Kubernetes, Region};

use self::held::Purpose;
use self::pods::{Namespace, Pod, Pods, pod_name};
use self::revision::Revision;
use super::file::ClusterFile;
use super::file::order::{self, Next, Process, Processes};
use super::file::region::FileRegion;
use super::wait::{RetryDeadline, cause_of};
use crate::context::Context;
use crate::failure::{Failure, Result};

const RETRY_AFTER: Duration = Duration::from_secs(2);
/// How long `--check` waits without progress. Helm waits five minutes for a hook.
pub(crate) const CHECK_WAIT: Duration = Duration::from_secs(30);
/// How long one run waits for the nodes' load balancers. A missing DNS record must not block an
/// upgrade, and Helm's default timeout is five minutes.
const BALANCER_WAIT: Duration = Duration::from_secs(120);
const NO_LEADER: &str = "the gateway does not reach the region's leader";
const RESTORE_GUIDE: &str = "/usr/share/doc/pi-secrets/operating/kubernetes-backups.md";
/// Ends the refusals that an operator meets who tries a restore as an ordinary upgrade.
const RESTORE_STEPS: &str = "A restore or a recovery has other steps, with the chart's value `hold`: \
     /usr/share/doc/pi-secrets/operating/kubernetes-backups.md#restore-a-region";
/// Replaces [`RESTORE_STEPS`] if the operator has already set `hold`.
const STILL_SERVES: &str = "The value `hold` does not stop those nodes, because a node that stays still serves. \
     Repair the cause, or restore a backup with only new ids in `nodes`";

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
    // Compatibility with 0.4.0: it is `None` under the chart of that release, whose Jobs lack the
    // permissions to clean up after other revisions.
    let revision = Revision::take_over(namespace, cx).await?;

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
    if let Some(revision) = revision {
        let needed: BTreeSet<u64> = target.region.nodes.keys().chain(seen.members.keys()).copied().collect();
        revision.delete_other_nodes(&needed, cx).await?;
    }

    let Some(status) = target.leader_status().await? else {
        return Ok(Step::Wait(NO_LEADER.to_owned()));
    };
    // An outdated node that is no member, or does not answer the leader, cannot be drained.
    if let Some(id) = order::silent(&processes, &status) {
        return restart(id, &pods, namespace, cx).await;
    }
    if change.is_some() {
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

/// `--check`: runs before Helm changes the pods, and refuses an outdated cluster file. If Helm is
/// about to delete the pods of running members, this first removes those members from the region.
/// For a restore or a recovery, it stops the old nodes instead.
pub(crate) async fn check(file: &ClusterFile<'_>, cx: &Context) -> Result {
    let (region, kubernetes) = in_kubernetes(file)?;
    let namespace = Namespace::in_cluster(kubernetes)?;
    values::check_volumes(&namespace, region, cx).await?;
    values::check_seal_keys(&namespace, region, cx).await?;
    // Stop earlier Jobs, which could otherwise add a node after this check has read the members.
    let revision = Revision::take_over(&namespace, cx).await?;

    let deployed = namespace.nodes().await?;
    let wanted: BTreeSet<u64> = region.nodes.keys().copied().collect();
    if deployed.is_empty() || deployed == wanted {
        cx.line("no node is added or removed".to_owned());
        return Ok(());
    }

    if values::holds_a_node(cx)
        && held::check(file, region, &namespace, &deployed, cx).await? == Purpose::StartAgain
    {
        // Helm does not delete the nodes of a failed revision, and a GitOps tool may not prune.
        if let Some(revision) = revision {
            revision.delete_other_nodes(&wanted, cx).await?;
        }
        cx.line(
            "a node is held, so only the nodes of the cluster file stay. No volume is deleted".to_owned(),
        );
        return Ok(());
    }

    let target = FileRegion::open(file, region, cx).await?;
    let seen = match target.observe(&mut RetryDeadline::new(file.wait), cx).await {
        Ok(seen) => seen,
        // The region may be down because pods are missing, which this release may bring back.
        Err(_) if deployed.is_subset(&wanted) => {
            cx.line("the region does not answer, but no pod is deleted".to_owned());
            return Ok(());
        }
        Err(failure) => {
            return Err(Failure::local(format!(
                "the release deletes the pods of the nodes {:?}, and the region cannot confirm that this is \
                 safe. Nothing was changed. The cause: {}\n{}",
                Vec::from_iter(&deployed - &wanted),
                explain(&failure, region),
                if values::holds_a_node(cx) { STILL_SERVES } else { RESTORE_STEPS }
            )));
        }
    };

    let unchanged = |why: String| Failure::local(why + "\nNothing was changed");
    plan::check(region, &seen).map_err(|refusal| unchanged(target.refused(&refusal)))?;
    match without_new_nodes(region, &seen).map_err(unchanged)? {
        Some(smaller) => {
            values::check_new_nodes_can_start(&namespace, region, &seen, cx).await?;
            FileRegion { region: &smaller, ..target }.converge(cx).await?;
        }
        None => cx.line("no running node leaves the region".to_owned()),
    }
    Ok(())
}

/// The members that the region keeps until Helm has created the new pods: the file's nodes that
/// have already joined. `None` if all leaving nodes are down: their pods can then be deleted now,
/// and the members replaced later. Fails if no voter would stay, or if more than one would be
/// missing meanwhile.
///
/// For example, an upgrade changes the nodes 1, 2, 3 to 1, 3, 4. Node 4 has no pod yet, so `check`
/// shrinks the region to 1 and 3, and `run` adds node 4 later. A change to 1, 4, 5 is refused.
fn without_new_nodes(region: &Region, seen: &Observed) -> Result<Option<Region>, String> {
    if !plan::leaving(region, seen).iter().any(|(_, member)| member.is_up) {
        return Ok(None);
    }

    let staying = seen.voters().into_iter().filter(|id| region.nodes.contains_key(id)).count();
    if staying == 0 || staying + 1 < region.nodes.len() {
        return Err(format!(
            "region {} would have only {staying} of {} voters until its new nodes have joined. Add the new \
             nodes in one upgrade, and remove the old ones in the next, which keeps the region's data.\n\
             {RESTORE_STEPS}",
            region.name,
            region.nodes.len()
        ));
    }

    let mut smaller = region.clone();
    smaller.nodes.retain(|id, _| seen.members.contains_key(id));
    Ok(Some(smaller))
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
    format!(
        "region {name} has no data, or does not know this Job's credential. If the region is new: `pi cluster form \
         -f cluster.toml`. If it has lost its volumes, restore a backup ({RESTORE_GUIDE}). If it runs: `pi credential \
         create --resume {} -r {name}`",
        KeyPaths { dir: KEYS.into() }.job_credential(&region.name).display(),
        name = region.name
    )
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use pi_cluster_file::Cluster;
    use pi_cluster_file::plan::Member;

    use super::*;

    /// The ids that stay, if a file with `lines` meets the voters 1 to `voters`.
    fn staying(lines: &str, voters: u64, down: &[u64]) -> Result<Option<Vec<u64>>, String> {
        let text = format!("name = 'pi'\ngateways = ['a']\n[regions.eu]\n{lines}");
        let cluster = Cluster::parse(Path::new("cluster.toml"), &text).unwrap();
        let (raft_address, client_address) = Default::default();
        let voter = Member { raft_address, client_address, is_voter: true, is_up: true };
        let members = (1..=voters).map(|id| (id, Member { is_up: !down.contains(&id), ..voter.clone() }));

        let seen = Observed { members: members.collect(), ..Observed::default() };
        let smaller = without_new_nodes(cluster.in_kubernetes().next().unwrap().0, &seen)?;
        Ok(smaller.map(|region| region.nodes.into_keys().collect()))
    }

    #[test]
    fn one_run_waits_at_most_two_minutes_for_load_balancers() {
        let (mut wait, start) = (BalancerWait::default(), Instant::now());
        let has_time =
            [600, 718, 719, 900].map(|seconds| wait.has_time(start + Duration::from_secs(seconds)));
        assert_eq!(has_time, [true, true, false, false]);
    }

    #[test]
    fn running_nodes_leave_before_their_pods_if_at_most_one_voter_is_missing_meanwhile() {
        assert_eq!(staying("nodes = [1, 2, 3]\nremoved = [4, 5]", 5, &[]), Ok(Some(vec![1, 2, 3])));
        assert_eq!(staying("nodes = [1, 3, 4]\nremoved = [2]", 3, &[]), Ok(Some(vec![1, 3])));
        assert_eq!(staying("nodes = [1, 2, 3, 6, 7]\nremoved = [4, 5]", 5, &[4, 5]), Ok(None));

        for (lines, voters) in [("nodes = [1, 4, 5]\nremoved = [2, 3]", 3), ("nodes = [2]\nremoved = [1]", 1)]
        {
            let refusal = staying(lines, voters, &[]).unwrap_err();
            assert!(refusal.contains("Add the new nodes in one upgrade"), "{refusal}");
        }
    }
}
