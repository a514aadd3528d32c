//! Pods and machines in the reference model, which scans instead of keeping indexes and counts.

use std::collections::{BTreeMap, VecDeque};

use pi_state::query::{ChangeKind, PodChange, PodPlace};
use pi_state::{Command, CommandKind, KubeletMeta, MachineMeta, Outcome, Placement, PodMeta, Reject};
use pi_types::credential::NodeName;
use pi_types::pod::{Condition, ConditionStatus, Event, EventKind, Phase};
use pi_types::{Labels, Namespace, PodName, TenantId, Uid};

use super::Model;

/// A tenant's pods.
#[derive(Default)]
pub struct Pods {
    pods: BTreeMap<(Namespace, PodName), (PodMeta, Vec<Event>)>,
    pub feed: VecDeque<PodChange>,
    pub forgotten: u64,
}

/// A machine without its pod count, which is computed on demand.
pub struct Machine {
    labels: Labels,
    pods_max: u32,
    registered_ms: i64,
    kubelet: Option<KubeletMeta>,
    deleted_ms: Option<i64>,
}

impl Pods {
    pub fn get(&self, namespace: &Namespace, name: &PodName) -> Option<&PodMeta> {
        self.pods.get(&(namespace.clone(), name.clone())).map(|it| &it.0)
    }

    pub fn all(&self) -> impl Iterator<Item = &PodMeta> {
        self.pods.values().map(|it| &it.0)
    }

    pub fn events(&self, pod: &PodMeta) -> Vec<Event> {
        self.pods[&(pod.namespace.clone(), pod.name.clone())].1.clone()
    }

    fn push_change(&mut self, revision: u64, kind: ChangeKind, pod: &PodMeta) {
        self.feed.push_back(PodChange { revision, kind, pod: pod.clone() });
        if self.feed.len() > 128 {
            self.forgotten = self.feed.pop_front().expect("129 changes").revision;
        }
    }
}

impl Model {
    pub fn machines(&self) -> impl Iterator<Item = MachineMeta> {
        self.machines.keys().map(|name| self.machine(name).expect("the machine exists"))
    }

    pub fn pods_of(&self, node: &NodeName) -> BTreeMap<PodPlace, PodMeta> {
        let mut found = BTreeMap::new();
        for (id, tenant) in &self.tenants {
            for pod in tenant.pods.all().filter(|pod| pod.status.node.as_ref() == Some(node)) {
                let (namespace, name) = (pod.namespace.clone(), pod.name.clone());
                found
                    .insert(PodPlace { tenant: id.parse().expect("a tenant"), namespace, name }, pod.clone());
            }
        }
        found
    }

    fn machine(&self, name: &NodeName) -> Option<MachineMeta> {
        let machine = self.machines.get(name)?;
        Some(MachineMeta {
            name: name.clone(),
            labels: machine.labels.clone(),
            pods_max: machine.pods_max,
            pods: self.pods_of(name).len() as u32,
            registered_ms: machine.registered_ms,
            kubelet: machine.kubelet.clone(),
            deleted_ms: machine.deleted_ms,
        })
    }

    pub(super) fn kubelet_may(&self, node: &NodeName, command: &Command) -> bool {
        match &command.kind {
            CommandKind::RegisterMachine { node_name, .. } => node_name == node,
            CommandKind::SetPodStatus { uid, .. } => {
                let bound = self.pods_of(node);
                bound
                    .iter()
                    .any(|(place, pod)| Some(&place.tenant) == command.tenant.as_ref() && pod.uid == *uid)
            }
            _ => false,
        }
    }

    pub(super) fn register_machine(&mut self, index: u64, kind: &CommandKind) -> Outcome {
        let CommandKind::RegisterMachine { node_name, labels, pods_max, kubelet } = kind else {
            panic!("not a machine command")
        };
        if *pods_max > 10_000 {
            let reason = format!("{pods_max} is more than 10000, the most a machine can have");
            return Outcome::Rejected(Reject::Invalid { field: "pods_max".to_owned(), reason });
        }
        let before = self.machine(node_name);
        let mut active = before.as_ref().and_then(|before| before.kubelet.clone());
        if let Some(new) = kubelet {
            let same_instance = active.as_ref().filter(|active| active.instance == new.instance);
            let since_ms = same_instance.map_or(self.time_ms, |active| active.since_ms);
            let is_free = active
                .as_ref()
                .is_none_or(|it| [Some(new.instance), new.instead_of].contains(&Some(it.instance)));
            if !is_free {
                return Outcome::Rejected(Reject::MachineTaken);
            }
            let (place, version) = (new.place.clone(), new.version.clone());
            active = Some(KubeletMeta { instance: new.instance, place, version, since_ms });
        }
        let registered_ms = before.as_ref().map_or(self.time_ms, |before| before.registered_ms);
        let (labels, pods_max) = (labels.clone(), *pods_max);
        let machine = Machine { labels, pods_max, registered_ms, kubelet: active, deleted_ms: None };
        self.machines.insert(node_name.clone(), machine);
        let machine = self.machine(node_name).expect("it was inserted");
        let changed = before.as_ref() != Some(&machine);
        if changed {
            self.revision = index;
        }
        Outcome::MachineSet { machine, changed }
    }

    pub(super) fn delete_machine(&mut self, index: u64, name: &NodeName) -> Outcome {
        let Some(before) = self.machine(name) else { return Outcome::Rejected(Reject::MachineNotFound) };
        if before.deleted_ms.is_none() {
            self.machines.get_mut(name).expect("the machine exists").deleted_ms = Some(self.time_ms);
            self.revision = index;
            self.forget_machines();
        }
        Outcome::MachineDeleted { machine: before }
    }

    /// Removes deleted machines that have no pods.
    fn forget_machines(&mut self) {
        let gone = |machine: &MachineMeta| machine.deleted_ms.is_some() && machine.pods == 0;
        let gone: Vec<MachineMeta> = self.machines().filter(gone).collect();
        for machine in gone {
            self.machines.remove(&machine.name);
        }
    }

    /// Returns `None` if the command is not about a pod.
    pub(super) fn decide_pods(
        &mut self,
        index: u64,
        tenant: &TenantId,
        kind: &CommandKind,
    ) -> Option<Outcome> {
        let (outcome, change) = match kind {
            CommandKind::CreatePod(_) => self.create_pod(index, tenant, kind),
            CommandKind::DeletePod { namespace, name, expect_uid } => {
                self.delete_pod(tenant, namespace, name, *expect_uid)
            }
            CommandKind::SetPodStatus { namespace, name, uid, .. } => {
                self.change_pod(index, tenant, (namespace, name), *uid, kind)
            }
            CommandKind::PlacePod { namespace, name, uid, .. } => {
                self.change_pod(index, tenant, (namespace, name), *uid, kind)
            }
            _ => return None,
        };
        if let Some(kind) = change {
            self.revision = index;
            let (Outcome::PodCreated { pod, .. }
            | Outcome::PodDeleted { pod, .. }
            | Outcome::PodSet { pod, .. }) = &outcome
            else {
                panic!("the outcome has no pod")
            };
            self.tenant(tenant.as_str()).pods.push_change(index, kind, pod);
            self.forget_machines();
        }
        Some(outcome)
    }

    fn create_pod(
        &mut self,
        index: u64,
        tenant: &TenantId,
        kind: &CommandKind,
    ) -> (Outcome, Option<ChangeKind>) {
        let CommandKind::CreatePod(new) = kind else { panic!("not a pod command") };
        let time_ms = self.time_ms;
        let of_tenant = self.tenant(tenant.as_str());
        let quota = of_tenant.pods_quota.unwrap_or(20);
        let pods = &mut of_tenant.pods.pods;
        let place = (new.namespace.clone(), new.name.clone());
        if pods.contains_key(&place) {
            return (Outcome::Rejected(Reject::PodExists), None);
        }
        if new.containers > 32 {
            let (field, reason) =
                ("spec.containers", format!("there are {}, 1 to 32 are allowed", new.containers));
            return (Outcome::Rejected(Reject::Invalid { field: field.to_owned(), reason }), None);
        }
        let used = pods.len() as u32;
        if used >= quota {
            return (Outcome::Rejected(Reject::PodQuotaExceeded { used, quota }), None);
        }
        let mut status = pi_types::pod::Status::default();
        status.conditions.push(scheduled(
            false,
            "WaitingToBeBound",
            "waits to be bound to a machine",
            time_ms,
        ));
        let pod = PodMeta {
            namespace: new.namespace.clone(),
            name: new.name.clone(),
            uid: new.uid,
            labels: new.labels.clone(),
            pull_secrets: new.pull_secrets.clone(),
            node_selector: new.node_selector.clone(),
            containers: new.containers,
            manifest_bytes: new.manifest.len() as u32,
            revision: index,
            create_time_ms: time_ms,
            update_time_ms: time_ms,
            status,
        };
        pods.insert(place, (pod.clone(), Vec::new()));
        (Outcome::PodCreated { pod, used: used + 1, quota }, Some(ChangeKind::Created))
    }

    fn delete_pod(
        &mut self,
        tenant: &TenantId,
        namespace: &Namespace,
        name: &PodName,
        expect_uid: Option<Uid>,
    ) -> (Outcome, Option<ChangeKind>) {
        let of_tenant = self.tenant(tenant.as_str());
        let quota = of_tenant.pods_quota.unwrap_or(20);
        let pods = &mut of_tenant.pods.pods;
        let place = (namespace.clone(), name.clone());
        let Some((pod, _)) = pods.get(&place) else { return (Outcome::Rejected(Reject::PodNotFound), None) };
        if expect_uid.is_some_and(|expected| expected != pod.uid) {
            let (uid, revision) = (pod.uid, pod.revision);
            return (Outcome::Rejected(Reject::PreconditionFailed { uid, revision }), None);
        }
        let (pod, _) = pods.remove(&place).expect("checked above");
        (Outcome::PodDeleted { pod, used: pods.len() as u32, quota }, Some(ChangeKind::Deleted))
    }

    fn change_pod(
        &mut self,
        index: u64,
        tenant: &TenantId,
        (namespace, name): (&Namespace, &PodName),
        uid: Uid,
        kind: &CommandKind,
    ) -> (Outcome, Option<ChangeKind>) {
        let time_ms = self.time_ms;
        let place = (namespace.clone(), name.clone());
        let present =
            self.tenant(tenant.as_str()).pods.pods.get(&place).filter(|it| it.0.uid == uid).cloned();
        let absent = match kind {
            CommandKind::SetPodStatus { .. } => Reject::PodNotFound,
            _ => Reject::NotPlaced,
        };
        let Some((mut pod, mut events)) = present else { return (Outcome::Rejected(absent), None) };
        let moved = (Outcome::Rejected(Reject::NotPlaced), None);
        let by_region = |kind, reason: &str, message: &str| Event {
            kind,
            reason: reason.to_owned(),
            message: message.to_owned(),
            source: "region".to_owned(),
            first_ms: time_ms,
            last_ms: time_ms,
            count: 1,
        };
        let before = pod.status.clone();
        let new_events = match kind {
            CommandKind::SetPodStatus { report, .. } => {
                let machine = before.node.as_ref().and_then(|node| self.machine(node)).expect("it is bound");
                let active = machine.kubelet.map(|kubelet| kubelet.instance);
                if report.instance.is_some() && report.instance != active {
                    return (Outcome::Rejected(Reject::MachineTaken), None);
                }
                let mut status = report.status.clone();
                status.node = before.node.clone();
                status.conditions.retain(|it| it.kind != "PodScheduled");
                for condition in &mut status.conditions {
                    let held = before.conditions.iter().find(|it| it.kind == condition.kind);
                    let same = held.filter(|held| held.status == condition.status);
                    condition.transition_ms = same.map_or(time_ms, |held| held.transition_ms);
                }
                let own = before.conditions.iter().find(|it| it.kind == "PodScheduled").expect("always set");
                status.conditions.insert(0, own.clone());
                pod.status = status;
                report.events.clone()
            }
            CommandKind::PlacePod { placement: Placement::Bind(node), .. } => {
                let Some(machine) = self.machine(node) else { return moved };
                let labelled =
                    pod.node_selector.as_map().iter().all(|it| machine.labels.get(it.0) == Some(it.1));
                let is_deleted = machine.deleted_ms.is_some();
                if before.node.is_some() || machine.pods >= machine.pods_max || !labelled || is_deleted {
                    return moved;
                }
                pod.status.node = Some(node.clone());
                pod.status.conditions[0] = scheduled(true, "Bound", "", time_ms);
                vec![by_region(EventKind::Normal, "Scheduled", &format!("bound to machine {node}"))]
            }
            CommandKind::PlacePod { placement: Placement::Pending(why), .. } => {
                if before.node.is_some() {
                    return moved;
                }
                let since = before.conditions[0].transition_ms;
                pod.status.conditions[0] = scheduled(false, "Unschedulable", why, since);
                if pod.status == before {
                    Vec::new()
                } else {
                    vec![by_region(EventKind::Warning, "FailedScheduling", why)]
                }
            }
            CommandKind::PlacePod { placement: Placement::Lost(node), .. } => {
                if before.node.as_ref() != Some(node) {
                    return moved;
                }
                if before.phase == Phase::Unknown {
                    return (Outcome::PodSet { pod, changed: false }, None);
                }
                pod.status.phase = Phase::Unknown;
                pod.status.reason = "NodeLost".to_owned();
                pod.status.message =
                    format!("machine {node} has not been heard of; what became of the pod is unknown");
                vec![by_region(
                    EventKind::Warning,
                    "NodeLost",
                    &format!("machine {node} has not been heard of"),
                )]
            }
            CommandKind::PlacePod { placement: Placement::Released(node), .. } => {
                let deleted = self.machine(node).is_some_and(|machine| machine.deleted_ms.is_some());
                if before.node.as_ref() != Some(node) || !deleted {
                    return moved;
                }
                let why = format!("machine {node} was deleted; waits to be bound to another");
                pod.status = pi_types::pod::Status::default();
                pod.status.conditions.push(scheduled(false, "WaitingToBeBound", &why, time_ms));
                let message = format!("machine {node} was deleted");
                vec![by_region(EventKind::Warning, "MachineDeleted", &message)]
            }
            _ => panic!("not a pod command"),
        };
        for event in new_events {
            let key = |it: &Event| {
                (it.reason.clone(), it.message.clone(), it.source.clone(), it.kind == event.kind)
            };
            match events.iter().position(|it| key(it) == key(&event)) {
                Some(at) if events[at].last_ms >= event.last_ms => {}
                Some(at) => {
                    let known = events.remove(at);
                    events.push(Event { first_ms: known.first_ms, count: known.count + 1, ..event });
                }
                None => events.push(event),
            }
        }
        while events.len() > 16 {
            events.remove(0);
        }
        let changed = pod.status != before;
        if changed {
            pod.revision = index;
            pod.update_time_ms = time_ms;
        }
        self.tenant(tenant.as_str()).pods.pods.insert(place, (pod.clone(), events));
        (Outcome::PodSet { pod, changed }, changed.then_some(ChangeKind::Updated))
    }
}

fn scheduled(holds: bool, reason: &str, message: &str, transition_ms: i64) -> Condition {
    Condition {
        kind: "PodScheduled".to_owned(),
        status: if holds { ConditionStatus::True } else { ConditionStatus::False },
        reason: reason.to_owned(),
        message: message.to_owned(),
        transition_ms,
    }
}
