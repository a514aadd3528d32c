//! Tests the plan's choices, its reasons, and which pods it looks at.

use pi_types::Labels;
use pi_types::pod::{Condition, ConditionStatus, Status};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::Liveness::{Live, Lost, Unknown};
use super::*;

/// Labels from words of the form `KEY=VALUE`.
fn labels(words: &str) -> Labels {
    let pairs = words.split_whitespace().map(|word| word.split_once('=').unwrap());
    Labels::from_map(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()).unwrap()
}

fn path(name: &str) -> PodPath {
    PodPath {
        tenant: "acme".parse().unwrap(),
        namespace: "default".parse().unwrap(),
        name: name.parse().unwrap(),
    }
}

impl Plan {
    fn machine(&mut self, name: &str, pods: u32, pods_max: u32, words: &str, liveness: Liveness) {
        let name: NodeName = name.parse().unwrap();
        let machine = MachineMeta {
            name: name.clone(),
            labels: labels(words),
            pods_max,
            pods,
            registered_ms: 0,
            kubelet: None,
            deleted_ms: None,
        };
        self.set_machine(&name, Some(Candidate { machine, liveness }));
    }

    fn pod(&mut self, name: &str, created: i64, selector: &str, message: &str) {
        let mut status = Status::default();
        status.set_condition(Condition {
            kind: POD_SCHEDULED.to_owned(),
            status: ConditionStatus::False,
            reason: String::new(),
            message: message.to_owned(),
            transition_ms: 0,
        });
        let path = path(name);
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
        self.add_pod(path, &pod);
    }

    /// Takes all steps, and describes each: `POD: MACHINE`, `POD: REASON`, or `-` for no decision.
    fn settle(&mut self) -> Vec<String> {
        let mut steps = Vec::new();
        while !self.is_settled() {
            steps.push(match self.step().map(|it| (it.path.name, it.placement)) {
                Some((pod, Placement::Bind(machine))) => format!("{pod}: {machine}"),
                Some((pod, Placement::Pending(reason))) => format!("{pod}: {reason}"),
                Some(other) => panic!("{other:?}"),
                None => "-".to_owned(),
            });
        }
        steps
    }
}

#[test]
fn the_oldest_pod_gets_the_machine_with_the_fewest_pods() {
    let mut plan = Plan::default();
    plan.machine("m2", 1, 9, "", Live);
    plan.machine("m1", 0, 9, "", Live);
    plan.machine("m3", 3, 9, "", Live);
    for (name, created) in [("b", 5), ("a", 9), ("c", 1)] {
        plan.pod(name, created, "", "");
    }
    assert_eq!(plan.settle(), ["c: m1", "b: m1", "a: m2"]);
}

#[test]
fn a_waiting_pod_gets_the_reason_of_the_machines_that_it_selects() {
    let mut plan = Plan::default();
    plan.pod("first", 0, "", "");
    assert_eq!(plan.settle(), [format!("first: {NO_MACHINE}")]);

    plan.machine("m1", 0, 9, "disk=ssd zone=a", Lost);
    plan.machine("m2", 1, 2, "disk=ssd", Live);
    plan.machine("m3", 0, 9, "disk=tape", Unknown);
    for (name, selector) in
        [("a", "disk=ssd"), ("b", "disk=ssd"), ("c", "zone=a"), ("d", "zone=b"), ("e", "disk=tape")]
    {
        plan.pod(name, 0, selector, "");
    }
    let expected =
        ["a: m2", &format!("b: {ALL_FULL}"), &format!("c: {ALL_LOST}"), &format!("d: {NO_MATCH}"), "-"];
    assert_eq!(plan.settle(), expected);
}

#[test]
fn a_freed_place_takes_two_steps_however_many_pods_wait() {
    let mut plan = Plan::default();
    plan.machine("m1", 1, 1, "disk=ssd zone=a", Live);
    for number in 0..1_000 {
        plan.pod(&format!("same-{number}"), number, "zone=a", ALL_FULL);
        plan.pod(&format!("other-{number}"), number, &format!("disk=ssd zone=z{number}"), NO_MATCH);
    }
    assert!(plan.settle().iter().all(|step| step == "-"), "no reason has changed");

    plan.machine("m1", 0, 1, "disk=ssd zone=a", Live);
    assert_eq!(plan.settle(), ["same-0: m1", "-"]);
    plan.machine("m2", 0, 9, "disk=tape", Live);
    assert_eq!(plan.settle(), [""; 0]);
}

/// A waiting pod of [`expected_decisions`].
struct Stored {
    name: String,
    created: i64,
    selector: &'static str,
    message: String,
}

/// Looks at every pod, oldest first.
fn expected_decisions(plan: &Plan, pods: &mut Vec<Stored>) -> Vec<String> {
    let mut copy = Plan { machines: plan.machines.clone(), ..Plan::default() };
    pods.sort_by_key(|pod| (pod.created, pod.name.clone()));

    let mut decisions = Vec::new();
    pods.retain_mut(|pod| {
        copy.pod(&pod.name, pod.created, pod.selector, &pod.message);
        let step = copy.settle().remove(0);
        copy.remove_pod(&path(&pod.name));
        let Some((_, outcome)) = step.split_once(": ") else { return true };

        decisions.push(step.clone());
        pod.message = outcome.to_owned();
        let is_bound = copy.machines().any(|it| it.machine.name.as_str() == outcome);
        !is_bound
    });
    decisions
}

#[test]
fn the_plan_decides_as_if_it_looked_at_every_pod() {
    const LABELS: [&str; 6] = ["", "a=1", "a=2", "b=1", "a=1 b=1", "a=1 b=2 c=1"];
    let random = &mut SmallRng::seed_from_u64(1);
    let (mut plan, mut pods) = (Plan::default(), Vec::<Stored>::new());

    for number in 0..5_000 {
        let (machine, words) = (format!("m{}", random.random_range(0..3)), *LABELS.choose(random).unwrap());
        match random.random_range(0..10) {
            0..3 => {
                let (name, created) = (format!("p{number}"), random.random_range(0..20));
                plan.pod(&name, created, words, "");
                pods.push(Stored { name, created, selector: words, message: String::new() });
            }
            3..5 if !pods.is_empty() => {
                let deleted = pods.remove(random.random_range(0..pods.len()));
                plan.remove_pod(&path(&deleted.name));
            }
            5 => _ = plan.set_machine(&machine.parse().unwrap(), None),
            _ => {
                let liveness = *[Live, Live, Unknown, Lost].choose(random).unwrap();
                plan.machine(&machine, random.random_range(0..4), 2, words, liveness);
            }
        }
        // Several changes can arrive in one round.
        if random.random_bool(0.7) {
            continue;
        }

        let expected = expected_decisions(&plan, &mut pods);
        let mut decided = plan.settle();
        decided.retain(|step| step != "-");
        assert_eq!(decided, expected, "after change {number}");

        // The scheduler reads each decided pod again.
        for Stored { name, created, selector, message } in &pods {
            if !plan.waiting.contains_key(&path(name)) {
                plan.pod(name, *created, selector, message);
            }
        }
    }
}
