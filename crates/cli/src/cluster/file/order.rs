//! Chooses the next node of a rolling restart, as a pure function of the nodes' processes and the
//! region's status. A process is a pod for `pi cluster rollout`, and a systemd unit for
//! `pi cluster restart`. It is *outdated* until it has been restarted, and *updated* afterwards.
//!
//! A node is normally *drained* before its restart: it hands over leadership, and does not lead
//! again until it has restarted. The region refuses a drain if it could stop without that node.
//!
//! Callers try `stopped`, then `silent`, and then `next`. `next_on_machines` combines the last two
//! for systemd units. The status lists *alarms*, the problems that the region has detected. A
//! gateway *reaches* a node if it has polled that node within the last seconds.
//!
//! **Invariant:** no process is restarted while an updated one is down, so a broken release stops
//! one node at most.

use std::collections::BTreeMap;

use pi_client::admin::{Alarm, InspectRegionResponse, NodeReport, StatusResponse};
use pi_proto::alarm::Name;
use pi_proto::restart;

/// The process of each node of the cluster file.
pub(crate) type Processes = BTreeMap<u64, Process>;

/// What runs a node.
pub(crate) struct Process {
    /// Its pod or machine, as messages name it.
    pub place: String,
    /// Whether it still has to be restarted.
    pub is_outdated: bool,
    /// False if the node is stopped, or waits after a crash.
    pub runs_node: bool,
}

/// The next step of a rolling restart.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Done,
    Wait(String),
    DrainAndRestart(u64),
    /// Restart a node that cannot be drained. Either the node is [`silent`], or the region has
    /// fewer than three nodes: such a region stops during any restart, and refuses every drain.
    Restart(u64),
}

/// An outdated process whose node is down, so that its restart costs the region nothing. `None` if
/// an updated process is down too. This needs no status of the region, so a Helm rollback can
/// repair a release that crashes on every node.
pub(crate) fn stopped(processes: &Processes) -> Option<u64> {
    let mut stopped = processes.iter().filter(|(_, process)| !process.runs_node);
    if stopped.clone().any(|(_, process)| !process.is_outdated) {
        return None;
    }
    stopped.next().map(|(id, _)| *id)
}

/// An outdated process to restart without a drain. The region does not need it, and it cannot be
/// drained, because its node is not a member or is *silent* (does not answer the leader). `None`
/// while an updated node is unhealthy, unless that node only waits to join.
pub(crate) fn silent(processes: &Processes, region: &InspectRegionResponse) -> Option<u64> {
    let is_healthy = |id| problem(id, processes, region).is_none();
    let waits_to_join = |id| processes[&id].runs_node && report(id, region).is_none();
    if processes.iter().any(|(id, process)| !process.is_outdated && !is_healthy(*id) && !waits_to_join(*id)) {
        return None;
    }

    // A silent voter may only be slow, so restart it only if the healthy voters are a majority.
    let voters = || region.nodes.iter().filter(|node| node.voter).map(id_of);
    let has_majority = voters().filter(|id| is_healthy(*id)).count() > voters().count() / 2;
    let is_spare = |node: &NodeReport| node.status.is_none() && (has_majority || !node.voter);
    processes.keys().copied().find(|id| processes[id].is_outdated && report(*id, region).is_none_or(is_spare))
}

/// The next step for a region whose members are the nodes of `processes`.
pub(crate) fn next(processes: &Processes, region: &InspectRegionResponse) -> Next {
    next_by(processes, region, |_| ())
}

/// Like [`next`], and takes the nodes with the lowest `rank` first.
fn next_by<R: Ord>(processes: &Processes, region: &InspectRegionResponse, rank: impl Fn(u64) -> R) -> Next {
    let outdated = || processes.iter().filter(|(_, process)| process.is_outdated).map(|it| *it.0);
    let updated = || processes.iter().filter(|(_, process)| !process.is_outdated).map(|it| *it.0);
    let problem = |id| problem(id, processes, region);
    if let Some(problem) = updated().find_map(problem) {
        return Next::Wait(problem);
    }

    // `restart::check` fails for a node with an alarm that would keep it from starting again, such
    // as a lost data file. It may have its data only in memory, so wait for the operator.
    if let Err(obstacle) = outdated().try_for_each(|id| restart::check(region, id)) {
        return Next::Wait(obstacle);
    }

    // Restart unhealthy nodes first, because the release may repair them. Restart the leader last,
    // so that leadership moves only once. In the key, `false` sorts before `true`.
    let has_redundancy = processes.len() >= 3;
    match outdated().min_by_key(|id| (rank(*id), problem(*id).is_none(), *id == region.leader_id)) {
        Some(id) if has_redundancy => Next::DrainAndRestart(id),
        Some(id) => Next::Restart(id),
        // All are restarted. Wait until the region tolerates as many failures as its size allows.
        None if (region.failure_tolerance as usize) < (processes.len() - 1) / 2 => {
            Next::Wait(format!("a node has not caught up: see `pi cluster status -r {}`", region.region))
        }
        None => Next::Done,
    }
}

/// The next step on machines. `tolerance` is the number of failures that the region survived before
/// the first restart.
///
/// A drain only needs a majority without its node. With five nodes, the region would allow one
/// while the previous node still catches up, so this waits for `tolerance`. A rollout of pods has
/// no such fixed number, because it also adds and removes nodes. It relies on the drain's check.
pub(crate) fn next_on_machines(
    processes: &Processes,
    region: &InspectRegionResponse,
    tolerance: u32,
) -> Next {
    if let Some(id) = silent(processes, region) {
        return Next::Restart(id);
    }

    // A wrong listen address or firewall rule cuts a node off from the gateways only when it
    // restarts. So take the nodes that no gateway reaches first: a repeated run then stops at the
    // same node, and does not cut off a second one. Only a drained node precedes them, because it
    // may prevent their drain.
    let is_drained = |id| status(id, region).is_some_and(|it| it.drained);
    // The lowest rank goes first, and `false` sorts before `true`.
    let rank = |id| (!is_drained(id), has_gateway(id, region));
    // Whether `id` is the only one of several nodes that a gateway reaches. Its restart could cut
    // the whole region off.
    let is_last_in_reach = |id| {
        processes.len() > 1 && processes.keys().all(|other| has_gateway(*other, region) == (*other == id))
    };

    match next_by(processes, region, rank) {
        Next::DrainAndRestart(id) | Next::Restart(id) if is_last_in_reach(id) => Next::Wait(format!(
            "the gateways reach only node {id}: see `pi cluster status -r {}`",
            region.region
        )),
        Next::DrainAndRestart(_) if region.failure_tolerance < tolerance => {
            Next::Wait(format!("a node has not caught up: see `pi cluster status -r {}`", region.region))
        }
        step => step,
    }
}

/// Whether a gateway has polled the node within the last seconds.
pub(crate) fn has_gateway(id: u64, region: &InspectRegionResponse) -> bool {
    gateways_reaching(id, region).is_some_and(|count| count > 0)
}

/// A reason to delay the drain of node `id`, if it is a healthy leader. For example, three gateways
/// reach the leader, but only two reach a restarted voter so far. If that voter became the leader,
/// the third gateway would lose the region.
pub(crate) fn lacks_reach(id: u64, processes: &Processes, region: &InspectRegionResponse) -> Option<String> {
    if id != region.leader_id || problem(id, processes, region).is_some() {
        return None;
    }
    let wanted = gateways_reaching(id, region)?;

    let voters = region.nodes.iter().filter(|node| node.voter).map(id_of);
    voters.filter(|voter| processes.get(voter).is_some_and(|it| !it.is_outdated)).find_map(|voter| {
        let count = gateways_reaching(voter, region).filter(|count| *count < wanted)?;
        Some(format!("only {count} of the leader's {wanted} gateways reach the restarted node {voter}"))
    })
}

/// How many gateways reach a node. `None` if the node does not answer.
fn gateways_reaching(id: u64, region: &InspectRegionResponse) -> Option<u32> {
    Some(status(id, region)?.gateway_reach.as_ref()?.reaching)
}

/// Why a node is not healthy.
fn problem(id: u64, processes: &Processes, region: &InspectRegionResponse) -> Option<String> {
    if let Some(process) = processes.get(&id).filter(|process| !process.runs_node) {
        return Some(format!("{} does not run its node", process.place));
    }

    if let Some(alarm) = region.alarms.iter().find(|alarm| alarm.node_id == id && blocks(alarm, region)) {
        return Some(format!(
            "node {id} has the alarm {}: see `pi cluster status -r {}`",
            alarm.name, region.region
        ));
    }

    // `seal.loading` means that the node has not loaded the region's seeds yet.
    let has_started = status(id, region)
        .is_some_and(|it| !it.just_started && !it.seal.as_ref().is_some_and(|it| it.loading));
    (!has_started).then(|| format!("node {id} is starting"))
}

/// Whether an alarm makes its node unhealthy.
fn blocks(alarm: &Alarm, region: &InspectRegionResponse) -> bool {
    let count = |id| region.alarms.iter().filter(|it| it.node_id == id && it.name == alarm.name).count();
    let mut answering = region.nodes.iter().filter(|node| node.status.is_some()).map(id_of);
    match Name::of(alarm) {
        // This alarm compares a node with the others, and may never clear. If the restart is
        // unsafe, the region refuses the drain that precedes it.
        Some(Name::UnfitToLead) => false,
        // A node has this alarm once for each OIDC issuer whose keys it lacks, as after a restart
        // while the issuer is down. If another node has fewer of these alarms, it still has such
        // keys, and its restart could lose them too. If no node has fewer, waiting protects
        // nothing.
        Some(Name::IssuerKeysMissing) => answering.any(|other| count(other) < count(alarm.node_id)),
        _ => !alarm.warning,
    }
}

/// The region's report on a node. `None` if the node is not a member.
fn report(id: u64, region: &InspectRegionResponse) -> Option<&NodeReport> {
    region.nodes.iter().find(|node| id_of(node) == id)
}

/// What a node reports about itself. `None` if it does not answer.
fn status(id: u64, region: &InspectRegionResponse) -> Option<&StatusResponse> {
    report(id, region)?.status.as_ref()
}

fn id_of(node: &NodeReport) -> u64 {
    node.member.as_ref().map_or(0, |member| member.id)
}

#[cfg(test)]
mod tests {
    use pi_client::admin::{GatewayReach, Member};

    use super::*;

    /// One letter for each of the nodes 1, 2, …: `o`utdated or `u`pdated. A capital one is down.
    fn processes(states: &str) -> Processes {
        let process = |state: char| Process {
            place: "its place".to_owned(),
            is_outdated: state.eq_ignore_ascii_case(&'o'),
            runs_node: state.is_lowercase(),
        };
        (1..).zip(states.chars().map(process)).collect()
    }

    /// Three running nodes, which node 1 leads.
    fn region(failures: &[(u64, &str)]) -> InspectRegionResponse {
        let report = |id| NodeReport {
            member: Some(Member { id, ..Member::default() }),
            voter: true,
            status: Some(StatusResponse { node_id: id, ..StatusResponse::default() }),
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
        assert_eq!(next(&processes("ooo"), &region(&[])), Next::DrainAndRestart(2));
        assert_eq!(next(&processes("ouo"), &region(&[(2, "UNFIT_TO_LEAD")])), Next::DrainAndRestart(3));
        assert_eq!(next(&processes("ouu"), &region(&[])), Next::DrainAndRestart(1));
        assert_eq!(next(&processes("uuu"), &region(&[])), Next::Done);

        assert_eq!(next(&processes("ooo"), &region(&[(3, "DRAINED")])), Next::DrainAndRestart(3));
        assert_eq!(next(&processes("o"), &region(&[])), Next::Restart(1));
    }

    #[test]
    fn a_rollout_restarts_nothing_while_an_updated_node_is_unhealthy() {
        let mut starting = region(&[]);
        starting.nodes[1].status.as_mut().unwrap().just_started = true;
        let lagging = InspectRegionResponse { failure_tolerance: 0, ..region(&[]) };

        for (states, region, cause) in [
            ("oUo", region(&[]), "its place does not run"),
            ("ouo", region(&[(2, "SEAL_FAILS")]), "node 2 has the alarm SEAL_FAILS"),
            ("ouo", starting, "node 2 is starting"),
            ("uuu", lagging, "has not caught up"),
        ] {
            let next = next(&processes(states), &region);
            assert!(matches!(&next, Next::Wait(text) if text.contains(cause)), "{states}: {next:?}");
        }

        // Node 3 might recover by itself, but not with the release that stopped node 2.
        assert_eq!(stopped(&processes("oUO")), None);
    }

    #[test]
    fn a_rollout_waits_for_a_node_that_would_not_start_again() {
        let mut damaged = region(&[(1, "DATA_LOST")]);
        damaged.nodes[0].status.as_mut().unwrap().lost_file = "CURRENT".into();

        for region in [damaged, region(&[(1, "CERTIFICATE_UNREADABLE")]), region(&[(1, "KMS_REFUSES_SEED")])]
        {
            for states in ["ooo", "ouu", "oo", "o"] {
                let next = next(&processes(states), &region);
                assert!(matches!(&next, Next::Wait(why) if why.contains("node 1 must keep")), "{next:?}");
                assert_eq!(silent(&processes(states), &region), None);
            }
        }

        // The release may repair a node's access to its KMS.
        assert_eq!(next(&processes("ooo"), &region(&[(3, "SEAL_FAILS")])), Next::DrainAndRestart(3));
    }

    #[test]
    fn missing_issuer_keys_stop_a_rollout_only_if_another_node_has_them() {
        let missing =
            |ids: &[u64]| region(&ids.iter().map(|id| (*id, "ISSUER_KEYS_MISSING")).collect::<Vec<_>>());
        assert_eq!(next(&processes("ouo"), &missing(&[1, 2, 3])), Next::DrainAndRestart(3));
        assert_eq!(next(&processes("uuu"), &missing(&[1, 2, 3])), Next::Done);

        assert!(matches!(next(&processes("ouo"), &missing(&[2])), Next::Wait(_)));
        assert!(matches!(next(&processes("ouo"), &missing(&[1, 2, 2, 3])), Next::Wait(_)));
    }

    #[test]
    fn only_a_process_that_the_region_does_not_need_is_restarted_without_a_drain() {
        assert_eq!(stopped(&processes("ooo")), None);
        assert_eq!(stopped(&processes("uOO")), Some(2));

        let choice = |states: &str, without_status: &[usize], failures: &[(u64, &str)]| {
            let mut region = region(failures);
            for id in without_status {
                region.nodes[id - 1].status = None;
            }
            silent(&processes(states), &region)
        };
        assert_eq!(choice("ooo", &[], &[]), None);
        assert_eq!(choice("ooou", &[3], &[]), Some(3));
        assert_eq!(choice("oooo", &[], &[]), Some(4));
        // A rollback of a release whose node hangs.
        assert_eq!(choice("uou", &[2], &[(2, "NODE_SILENT")]), Some(2));

        // The quorum may depend on node 2.
        assert_eq!(choice("ooo", &[2, 3], &[]), None);
        assert_eq!(choice("ooo", &[2], &[(3, "NODE_BEHIND")]), None);

        // The release may have broken node 2.
        assert_eq!(choice("ouoo", &[2], &[]), None);
        assert_eq!(choice("ouoo", &[], &[(2, "SEAL_FAILS")]), None);
    }

    #[test]
    fn machines_restart_the_next_node_only_when_the_region_survives_as_many_failures_as_before() {
        let lagging = InspectRegionResponse { failure_tolerance: 0, ..region(&[]) };
        assert!(matches!(next_on_machines(&processes("ouo"), &lagging, 1), Next::Wait(_)));
        assert_eq!(next_on_machines(&processes("ouo"), &region(&[]), 1), Next::DrainAndRestart(3));
        assert_eq!(next_on_machines(&processes("ouu"), &region(&[]), 1), Next::DrainAndRestart(1));
        assert_eq!(next_on_machines(&processes("uuu"), &region(&[]), 1), Next::Done);
    }

    #[test]
    fn machines_first_restart_a_node_that_hangs_or_that_an_interrupted_run_has_drained() {
        let drained = region(&[(3, "DRAINED")]);
        assert_eq!(next_on_machines(&processes("ooo"), &drained, 1), Next::DrainAndRestart(3));

        let mut hanging = region(&[(3, "NODE_SILENT")]);
        hanging.nodes[2].status = None;
        assert_eq!(next_on_machines(&processes("ooo"), &hanging, 0), Next::Restart(3));
    }

    /// A region in which a gateway polls only these nodes.
    fn reached(ids: &[u64]) -> InspectRegionResponse {
        let mut region = region(&[]);
        for status in region.nodes.iter_mut().flat_map(|node| &mut node.status) {
            let reaching = u32::from(ids.contains(&status.node_id));
            status.gateway_reach = Some(GatewayReach { reaching, ..GatewayReach::default() });
        }
        region
    }

    #[test]
    fn only_a_healthy_leader_waits_until_its_gateways_reach_every_restarted_voter() {
        let waits = |id, states, region: &InspectRegionResponse| {
            lacks_reach(id, &processes(states), region).is_some()
        };
        assert!(waits(1, "ouu", &reached(&[1, 2])));
        assert!(waits(1, "ouu", &reached(&[1, 3])));
        assert!(!waits(1, "ouu", &reached(&[1, 2, 3])));
        assert!(!waits(1, "ouu", &reached(&[2])), "no gateway can lose the leader");
        assert!(!waits(1, "ouo", &reached(&[1, 2])), "node 3 was not restarted");
        assert!(!waits(3, "ouo", &reached(&[1, 3])), "node 3 does not lead");

        let changes: [fn(&mut InspectRegionResponse); 4] = [
            |it| it.alarms = region(&[(1, "SEAL_FAILS")]).alarms,
            |it| it.nodes[2].voter = false,
            |it| it.nodes[2].status.as_mut().unwrap().gateway_reach = None,
            |it| it.nodes[0].status.as_mut().unwrap().gateway_reach = None,
        ];
        for change in changes {
            let mut region = reached(&[1, 2]);
            change(&mut region);
            assert!(!waits(1, "ouu", &region), "{region:?}");
        }
    }

    #[test]
    fn machines_first_restart_a_node_that_is_already_out_of_reach() {
        let first = |region: &InspectRegionResponse| next_on_machines(&processes("ooo"), region, 1);
        assert_eq!(first(&reached(&[1, 2, 3])), Next::DrainAndRestart(2));

        // An earlier run has cut off node 3. The others serve over their open connections.
        let mut region =
            InspectRegionResponse { alarms: region(&[(2, "SEAL_FAILS")]).alarms, ..reached(&[1, 2]) };
        assert_eq!(first(&region), Next::DrainAndRestart(3));

        region.nodes[1].status.as_mut().unwrap().drained = true;
        assert_eq!(first(&region), Next::DrainAndRestart(2));
    }

    #[test]
    fn machines_keep_the_last_node_in_reach_running_unless_it_is_the_only_node() {
        let step = |states, ids: &[u64]| next_on_machines(&processes(states), &reached(ids), 0);
        for states in ["ouu", "ou"] {
            assert!(matches!(step(states, &[1]), Next::Wait(why) if why.contains("only node 1")));
        }

        assert_eq!(step("ooo", &[1]), Next::DrainAndRestart(2));
        assert_eq!(step("ouu", &[1, 3]), Next::DrainAndRestart(1));
        assert_eq!(step("o", &[1]), Next::Restart(1));
    }
}
