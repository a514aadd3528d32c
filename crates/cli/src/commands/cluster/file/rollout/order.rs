//! Chooses the next pod to restart, as a pure function of the pods and the region's status.
//!
//! **Invariant:** no pod is restarted while an updated one is down, so a broken release stops one
//! node at most.

use pi_client::admin::InspectRegionResponse;
use pi_cluster_file::plan::Observed;

use super::pods::{Pods, pod_name};

/// Compares a node with the others, and can last. The drain decides whether it matters.
const UNFIT_TO_LEAD: &str = "UNFIT_TO_LEAD";

/// The next step of a rolling restart.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Done,
    Wait(String),
    DrainAndRestart(u64),
    /// The region has fewer than three nodes. It stops during any restart, and refuses every drain.
    Restart(u64),
}

/// An outdated pod that contributes nothing to the region, and can be restarted without a drain.
/// `seen` is the leader's view, if there is one.
pub(super) fn idle(pods: &Pods, seen: Option<&Observed>) -> Option<u64> {
    let member = |id| seen.map(|seen| seen.members.get(id));
    let is_down = |id| !pods[id].runs_node || member(id).flatten().is_some_and(|member| !member.is_up);
    let is_outside = |id| member(id).is_some_and(|member| member.is_none());

    if pods.iter().any(|(id, pod)| !pod.is_outdated && is_down(id)) {
        return None;
    }
    pods.iter().find(|(id, pod)| pod.is_outdated && (is_down(id) || is_outside(id))).map(|(id, _)| *id)
}

/// The next step for a region whose members are the nodes of `pods`.
pub(super) fn next(pods: &Pods, region: &InspectRegionResponse) -> Next {
    let ids =
        |is_outdated| pods.iter().filter(move |(_, pod)| pod.is_outdated == is_outdated).map(|it| *it.0);
    let problem = |id| problem(id, pods, region);
    if let Some(problem) = ids(false).find_map(problem) {
        return Next::Wait(problem);
    }

    // The release may be the repair of an unhealthy node. The leader is last, so it changes once.
    let has_redundancy = pods.len() >= 3;
    match ids(true).min_by_key(|id| (problem(*id).is_none(), *id == region.leader_id)) {
        Some(id) if has_redundancy => Next::DrainAndRestart(id),
        Some(id) => Next::Restart(id),
        None if (region.failure_tolerance as usize) < (pods.len() - 1) / 2 => {
            Next::Wait(format!("a node has not caught up: see `pi cluster status -r {}`", region.region))
        }
        None => Next::Done,
    }
}

/// Why a node is not healthy.
fn problem(id: u64, pods: &Pods, region: &InspectRegionResponse) -> Option<String> {
    if !pods[&id].runs_node {
        return Some(format!("the pod {} does not run its node", pod_name(id)));
    }

    let mut failures = region.alarms.iter().filter(|alarm| !alarm.warning && alarm.name != UNFIT_TO_LEAD);
    if let Some(alarm) = failures.find(|alarm| alarm.node_id == id) {
        return Some(format!(
            "node {id} has the alarm {}: see `pi cluster status -r {}`",
            alarm.name, region.region
        ));
    }

    let report = region.nodes.iter().find(|node| node.member.as_ref().is_some_and(|member| member.id == id));
    let status = report.and_then(|report| report.status.as_ref());
    let has_started =
        status.is_some_and(|it| !it.just_started && !it.seal.as_ref().is_some_and(|it| it.loading));
    (!has_started).then(|| format!("node {id} is starting"))
}

#[cfg(test)]
mod tests {
    use pi_client::admin::{Alarm, Member, NodeReport, StatusResponse};
    use pi_cluster_file::plan;

    use super::super::pods::Pod;
    use super::*;

    /// One letter for each of the nodes 1, 2, …: `o`utdated or `u`pdated. A capital one is down.
    fn pods(states: &str) -> Pods {
        let pod = |state: char| Pod {
            uid: String::new(),
            is_outdated: state.eq_ignore_ascii_case(&'o'),
            runs_node: state.is_lowercase(),
        };
        (1..).zip(states.chars().map(pod)).collect()
    }

    /// Three running nodes, which node 1 leads.
    fn region(failures: &[(u64, &str)]) -> InspectRegionResponse {
        let report = |id| NodeReport {
            member: Some(Member { id, ..Member::default() }),
            status: Some(StatusResponse::default()),
            ..NodeReport::default()
        };
        let alarm = |&(node_id, name): &(u64, &str)| Alarm { node_id, name: name.into(), ..Alarm::default() };
        InspectRegionResponse {
            leader_id: 1,
            failure_tolerance: 1,
            nodes: (1..=3).map(report).collect(),
            alarms: failures.iter().map(alarm).collect(),
            ..InspectRegionResponse::default()
        }
    }

    #[test]
    fn unhealthy_nodes_are_restarted_first_and_the_leader_last() {
        assert_eq!(next(&pods("ooo"), &region(&[])), Next::DrainAndRestart(2));
        assert_eq!(next(&pods("ouo"), &region(&[(2, UNFIT_TO_LEAD)])), Next::DrainAndRestart(3));
        assert_eq!(next(&pods("ouu"), &region(&[])), Next::DrainAndRestart(1));
        assert_eq!(next(&pods("uuu"), &region(&[])), Next::Done);

        assert_eq!(next(&pods("ooo"), &region(&[(3, "DRAINED")])), Next::DrainAndRestart(3));
        assert_eq!(next(&pods("o"), &region(&[])), Next::Restart(1));
    }

    #[test]
    fn a_rollout_restarts_nothing_while_an_updated_node_is_unhealthy() {
        let mut starting = region(&[]);
        starting.nodes[1].status.as_mut().unwrap().just_started = true;
        let lagging = InspectRegionResponse { failure_tolerance: 0, ..region(&[]) };

        for (states, region, cause) in [
            ("oUo", region(&[]), "pi-node-2-0 does not run"),
            ("ouo", region(&[(2, "SEAL_FAILS")]), "node 2 has the alarm SEAL_FAILS"),
            ("ouo", starting, "node 2 is starting"),
            ("uuu", lagging, "has not caught up"),
        ] {
            let next = next(&pods(states), &region);
            assert!(matches!(&next, Next::Wait(text) if text.contains(cause)), "{states}: {next:?}");
        }

        // Node 3 might recover by itself, but not with the release that stopped node 2.
        assert_eq!(idle(&pods("oUO"), None), None);
    }

    #[test]
    fn only_a_pod_that_contributes_nothing_is_restarted_without_a_drain() {
        assert_eq!(idle(&pods("ooo"), None), None);
        assert_eq!(idle(&pods("uOO"), None), Some(2));

        let seen = |up: &[bool]| {
            let (raft_address, client_address) = Default::default();
            let voter = plan::Member { raft_address, client_address, is_voter: true, is_up: true };
            let members = up.iter().map(|&is_up| plan::Member { is_up, ..voter.clone() });
            Observed { members: (1..).zip(members).collect(), ..Observed::default() }
        };
        assert_eq!(idle(&pods("ooo"), Some(&seen(&[true, true, true]))), None);
        assert_eq!(idle(&pods("ooo"), Some(&seen(&[true, true, false]))), Some(3));
        assert_eq!(idle(&pods("oooo"), Some(&seen(&[true, true, true]))), Some(4));
        assert_eq!(idle(&pods("ouoo"), Some(&seen(&[true, false, true]))), None);
    }
}
