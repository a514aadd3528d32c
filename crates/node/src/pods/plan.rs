//! A pure function that chooses a machine for each pending pod, or explains why none fits.
//!
//! A machine fits if it sends heartbeats, matches the `nodeSelector` and has capacity. The one with
//! the fewest pods wins, and names break ties, so the plan is deterministic. The state machine
//! checks each decision again when it applies it.

use pi_state::query::{BoundPod, PodPath};
use pi_state::{MachineMeta, Placement};
use pi_types::Uid;
use pi_types::pod::POD_SCHEDULED;

#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub machine: MachineMeta,
    /// Whether this leader received a heartbeat within the heartbeat timeout.
    pub is_live: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Decision {
    /// The pod's tenant, namespace and name.
    pub path: PodPath,
    pub uid: Uid,
    /// What happens to the pod.
    pub placement: Placement,
}

/// Places the pending pods, oldest first. Skips a pod that stays pending for an unchanged reason.
pub(super) fn plan(mut waiting: Vec<BoundPod>, candidates: &mut [Candidate]) -> Vec<Decision> {
    waiting.sort_by(|a, b| (a.pod.create_time_ms, &a.path).cmp(&(b.pod.create_time_ms, &b.path)));
    let mut decisions = Vec::new();
    for BoundPod { path, pod } in waiting {
        let fits = |candidate: &&mut Candidate| {
            candidate.is_live
                && candidate.machine.pods < candidate.machine.pods_max
                && selects(&pod.node_selector, &candidate.machine)
        };
        let best = candidates
            .iter_mut()
            .filter(fits)
            .min_by(|a, b| (a.machine.pods, &a.machine.name).cmp(&(b.machine.pods, &b.machine.name)));
        let placement = match best {
            Some(best) => {
                best.machine.pods += 1;
                Placement::Bind(best.machine.name.clone())
            }
            None => {
                let why = why_unschedulable(&pod.node_selector, candidates);
                let reported =
                    pod.status.condition(POD_SCHEDULED).map(|condition| condition.message.as_str());
                if reported == Some(why.as_str()) {
                    continue;
                }
                Placement::Pending(why)
            }
        };
        decisions.push(Decision { path, uid: pod.uid, placement });
    }
    decisions
}

fn selects(selector: &pi_types::Labels, machine: &MachineMeta) -> bool {
    selector.iter().all(|(key, value)| machine.labels.get(key) == Some(value))
}

/// Counts the machines by the first reason that excludes each, in the style of Kubernetes' message.
fn why_unschedulable(selector: &pi_types::Labels, candidates: &[Candidate]) -> String {
    if candidates.is_empty() {
        return "no pi-kubelet has registered in this region yet; the pod will be scheduled when one does"
            .to_owned();
    }
    let down = candidates.iter().filter(|candidate| !candidate.is_live).count();
    let mismatched = candidates
        .iter()
        .filter(|candidate| candidate.is_live && !selects(selector, &candidate.machine))
        .count();
    let full = candidates.len() - down - mismatched;
    let parts = [
        (down, "not sending heartbeats"),
        (mismatched, "not matching the pod's nodeSelector"),
        (full, "at the pod limit"),
    ];
    let parts: Vec<String> =
        parts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")).collect();
    format!("0/{} machines are available: {}", candidates.len(), parts.join(", "))
}

#[cfg(test)]
mod tests {
    use pi_state::PodMeta;
    use pi_types::Labels;
    use pi_types::pod::{Condition, ConditionStatus, Status};

    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        let pairs = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Labels::from_map(pairs.collect()).unwrap()
    }

    fn machine(name: &str, pods: u32, room: u32, of: &[(&str, &str)], is_live: bool) -> Candidate {
        let machine = MachineMeta {
            name: name.parse().unwrap(),
            labels: labels(of),
            pods_max: room,
            pods,
            registered_ms: 0,
            kubelet: None,
            deleted_ms: None,
        };
        Candidate { machine, is_live }
    }

    fn pod(name: &str, created: i64, selector: &[(&str, &str)], reported: &str) -> BoundPod {
        let mut status = Status::default();
        status.set_condition(Condition {
            kind: POD_SCHEDULED.to_owned(),
            status: ConditionStatus::False,
            reason: String::new(),
            message: reported.to_owned(),
            transition_ms: 0,
        });
        let path = PodPath {
            tenant: "acme".parse().unwrap(),
            namespace: "default".parse().unwrap(),
            name: name.parse().unwrap(),
        };
        let pod = PodMeta {
            namespace: path.namespace.clone(),
            name: path.name.clone(),
            uid: Uid::from_bytes([1; 16]),
            labels: Labels::default(),
            pull_secrets: Vec::new(),
            node_selector: labels(selector),
            containers: 1,
            manifest_bytes: 2,
            revision: 1,
            create_time_ms: created,
            update_time_ms: created,
            status,
        };
        BoundPod { path, pod }
    }

    fn planned(waiting: Vec<BoundPod>, mut machines: Vec<Candidate>) -> Vec<String> {
        let decisions = plan(waiting, &mut machines);
        decisions
            .into_iter()
            .map(|it| match it.placement {
                Placement::Bind(node) => format!("{} -> {node}", it.path.name),
                Placement::Pending(why) => format!("{}: {why}", it.path.name),
                Placement::Lost(_) | Placement::Released(_) => unreachable!("nothing is lost while planning"),
            })
            .collect()
    }

    #[test]
    fn the_oldest_pod_gets_the_machine_with_the_fewest_pods() {
        let machines = vec![
            machine("m2", 1, 9, &[], true),
            machine("m1", 0, 9, &[], true),
            machine("m3", 3, 9, &[], true),
        ];
        let waiting = vec![pod("b", 5, &[], ""), pod("a", 9, &[], ""), pod("c", 1, &[], "")];
        assert_eq!(planned(waiting, machines), ["c -> m1", "b -> m1", "a -> m2"]);
    }

    #[test]
    fn a_pending_pod_reports_why_no_machine_fits() {
        let machines = vec![
            machine("m1", 0, 9, &[("disk", "ssd")], false),
            machine("m2", 2, 2, &[("disk", "ssd")], true),
            machine("m3", 0, 9, &[("disk", "tape")], true),
        ];
        let why = "0/3 machines are available: 1 not sending heartbeats, 1 not matching the pod's \
                   nodeSelector, 1 at the pod limit";
        assert_eq!(
            planned(vec![pod("a", 0, &[("disk", "ssd")], "")], machines.clone()),
            [format!("a: {why}")]
        );
        assert_eq!(
            planned(vec![pod("a", 0, &[("disk", "ssd")], why)], machines.clone()),
            [""; 0],
            "the reason is unchanged"
        );
        assert_eq!(planned(vec![pod("a", 0, &[("disk", "tape")], why)], machines), ["a -> m3"]);
    }

    #[test]
    fn a_pending_pod_reports_that_no_machine_is_registered() {
        let lines = planned(vec![pod("a", 0, &[], "")], Vec::new());
        assert_eq!(
            lines,
            ["a: no pi-kubelet has registered in this region yet; the pod will be scheduled when one does"]
        );
    }

    #[test]
    fn a_machines_last_slot_is_assigned_once() {
        let lines =
            planned(vec![pod("a", 0, &[], ""), pod("b", 1, &[], "")], vec![machine("m1", 0, 1, &[], true)]);
        assert_eq!(lines[0], "a -> m1");
        assert!(lines[1].starts_with("b: 0/1 machines are available: 1 at the pod limit"), "{lines:?}");
    }
}
