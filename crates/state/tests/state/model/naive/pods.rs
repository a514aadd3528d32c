//! The reference model's pods and machines; a test compares its answers with the state machine's.
//! It scans instead of keeping indexes and counts. A `node` is a machine, as in Kubernetes, and a
//! `feed` holds a tenant's last changes for watches.

use std::collections::{BTreeMap, VecDeque};

use pi_state::query::{ChangeKind, PodChange, PodPath};
use pi_state::{
    KubeletMeta, MachineMeta, NewKubelet, NewPod, Outcome, Placement, PodMeta, PodReport, Reject,
};
use pi_types::credential::NodeName;
use pi_types::pod::{Condition, ConditionStatus, Event, EventKind, Phase, Status};
use pi_types::{Labels, Namespace, PodName, Uid};

use super::{Decided, FEED_MAX, Model, invalid};

pub const EVENTS_MAX: usize = 16;
const CONTAINERS_MAX: u32 = 32;
const MACHINE_PODS_MAX: u32 = 10_000;

/// Tenant, namespace and name.
type Path<'a> = (&'a str, &'a Namespace, &'a PodName);

/// A tenant's pods.
#[derive(Default)]
pub struct Pods {
    pods: BTreeMap<(Namespace, PodName), (PodMeta, Vec<Event>)>,
    pub feed: VecDeque<PodChange>,
    /// The revision of the last change that fell out of the feed.
    pub last_evicted: u64,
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
        self.pods.get(&(namespace.clone(), name.clone())).map(|(pod, _)| pod)
    }

    pub fn all(&self) -> impl Iterator<Item = &PodMeta> {
        self.pods.values().map(|(pod, _)| pod)
    }

    pub fn events(&self, pod: &PodMeta) -> Vec<Event> {
        let (_, events) = &self.pods[&place_of(pod)];
        events.clone()
    }
}

impl Model {
    pub fn machines(&self) -> impl Iterator<Item = MachineMeta> {
        self.machines.keys().map(|name| self.machine(name).expect("the machine exists"))
    }

    pub fn pods_of(&self, node: &NodeName) -> BTreeMap<PodPath, PodMeta> {
        let mut found = BTreeMap::new();
        for (id, tenant) in &self.tenants {
            for pod in tenant.pods.all().filter(|pod| pod.status.node.as_ref() == Some(node)) {
                let (namespace, name) = place_of(pod);
                let path = PodPath { tenant: id.parse().expect("a tenant"), namespace, name };
                found.insert(path, pod.clone());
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

    pub(super) fn register_machine(
        &mut self,
        name: &NodeName,
        labels: &Labels,
        pods_max: u32,
        new: Option<&NewKubelet>,
    ) -> Decided {
        if pods_max > MACHINE_PODS_MAX {
            let reason = format!("the pod capacity must be at most {MACHINE_PODS_MAX}, but is {pods_max}");
            return Err(invalid("pods_max", reason));
        }

        let before = self.machine(name);
        let active = before.as_ref().and_then(|before| before.kubelet.clone());
        let kubelet = match new {
            Some(new) => Some(self.replace_kubelet(active.as_ref(), new)?),
            None => active,
        };
        let registered_ms = before.as_ref().map_or(self.now_ms, |before| before.registered_ms);
        let machine = Machine { labels: labels.clone(), pods_max, registered_ms, kubelet, deleted_ms: None };
        self.machines.insert(name.clone(), machine);

        let machine = self.machine(name).expect("it was inserted");
        let changed = before.as_ref() != Some(&machine);
        if changed {
            self.move_revision();
        }
        Ok(Outcome::MachineSet { machine, changed })
    }

    /// A machine has one active kubelet process (`instance`). Another must name it in `instead_of`.
    fn replace_kubelet(&self, active: Option<&KubeletMeta>, new: &NewKubelet) -> Result<KubeletMeta, Reject> {
        if active.is_some_and(|active| ![Some(new.instance), new.instead_of].contains(&Some(active.instance)))
        {
            return Err(Reject::MachineTaken);
        }
        let same_instance = active.filter(|active| active.instance == new.instance);
        Ok(KubeletMeta {
            instance: new.instance,
            place: new.place.clone(),
            version: new.version.clone(),
            since_ms: same_instance.map_or(self.now_ms, |active| active.since_ms),
        })
    }

    pub(super) fn delete_machine(&mut self, name: &NodeName) -> Decided {
        let before = self.machine(name).ok_or(Reject::MachineNotFound)?;
        if before.deleted_ms.is_none() {
            self.machines.get_mut(name).expect("the machine exists").deleted_ms = Some(self.now_ms);
            self.move_revision();
            self.remove_deleted_machines();
        }
        Ok(Outcome::MachineDeleted { machine: before })
    }

    /// Removes deleted machines that have no pods.
    fn remove_deleted_machines(&mut self) {
        let is_gone = |machine: &MachineMeta| machine.deleted_ms.is_some() && machine.pods == 0;
        let gone: Vec<MachineMeta> = self.machines().filter(is_gone).collect();
        for machine in gone {
            self.machines.remove(&machine.name);
        }
    }

    pub(super) fn create_pod(&mut self, tenant: &str, new: &NewPod) -> Decided {
        if self.pod((tenant, &new.namespace, &new.name)).is_some() {
            return Err(Reject::PodExists);
        }
        if new.containers > CONTAINERS_MAX {
            let reason = format!("must list 1 to {CONTAINERS_MAX} containers, but lists {}", new.containers);
            return Err(invalid("spec.containers", reason));
        }
        let used = self.tenant(tenant).pods.pods.len() as u32;
        let quota = self.tenant(tenant).pods_quota();
        if used >= quota {
            return Err(Reject::PodQuotaExceeded { used, quota });
        }

        let pod = PodMeta {
            namespace: new.namespace.clone(),
            name: new.name.clone(),
            uid: new.uid,
            labels: new.labels.clone(),
            pull_secrets: new.pull_secrets.clone(),
            node_selector: new.node_selector.clone(),
            containers: new.containers,
            manifest_bytes: new.manifest.len() as u32,
            revision: self.index,
            create_time_ms: self.now_ms,
            update_time_ms: self.now_ms,
            status: self.waiting("waits to be bound to a machine"),
        };
        self.tenant(tenant).pods.pods.insert(place_of(&pod), (pod.clone(), Vec::new()));
        self.pod_changed(tenant, ChangeKind::Created, &pod);
        Ok(Outcome::PodCreated { pod, used: used + 1, quota })
    }

    pub(super) fn delete_pod(&mut self, path: Path<'_>, expect_uid: Option<Uid>) -> Decided {
        let (id, ..) = path;
        let pod = self.pod(path).ok_or(Reject::PodNotFound)?;
        if expect_uid.is_some_and(|expected| expected != pod.uid) {
            return Err(Reject::PreconditionFailed { uid: pod.uid, revision: pod.revision });
        }

        self.tenant(id).pods.pods.remove(&place_of(&pod));
        self.pod_changed(id, ChangeKind::Deleted, &pod);
        let tenant = self.tenant(id);
        Ok(Outcome::PodDeleted { pod, used: tenant.pods.pods.len() as u32, quota: tenant.pods_quota() })
    }

    pub(super) fn set_pod_status(&mut self, path: Path<'_>, uid: Uid, report: &PodReport) -> Decided {
        let (tenant, ..) = path;
        let pod = self.pod(path).filter(|pod| pod.uid == uid).ok_or(Reject::PodNotFound)?;
        let before = &pod.status;
        let machine = before.node.as_ref().and_then(|node| self.machine(node)).expect("it is bound");
        if report.instance.is_some() && report.instance != machine.kubelet.map(|kubelet| kubelet.instance) {
            return Err(Reject::MachineTaken);
        }

        let mut status = Status { node: before.node.clone(), ..report.status.clone() };
        status.conditions.retain(|condition| condition.kind != "PodScheduled");
        for condition in &mut status.conditions {
            let is_same = |old: &&Condition| old.kind == condition.kind && old.status == condition.status;
            let same = before.conditions.iter().find(is_same);
            condition.transition_ms = same.map_or(self.now_ms, |old| old.transition_ms);
        }
        // `PodScheduled` is always the first condition.
        status.conditions.insert(0, before.conditions[0].clone());
        Ok(self.store_status(tenant, pod, status, &report.events))
    }

    pub(super) fn place_pod(&mut self, path: Path<'_>, uid: Uid, placement: &Placement) -> Decided {
        let (tenant, ..) = path;
        let pod = self.pod(path).filter(|pod| pod.uid == uid).ok_or(Reject::NotPlaced)?;
        let bound_to = pod.status.node.as_ref();
        let mut status = pod.status.clone();

        let event = match placement {
            Placement::Bind(node) if bound_to.is_none() && self.accepts(node, &pod) => {
                status.node = Some(node.clone());
                status.conditions[0] = scheduled(ConditionStatus::True, "Bound", "", self.now_ms);
                self.event(EventKind::Normal, "Scheduled", format!("bound to machine {node}"))
            }
            Placement::Pending(why) if bound_to.is_none() => {
                let since_ms = status.conditions[0].transition_ms;
                status.conditions[0] = scheduled(ConditionStatus::False, "Unschedulable", why, since_ms);
                self.event(EventKind::Warning, "FailedScheduling", why.clone())
            }
            Placement::Lost(node) if bound_to == Some(node) => {
                if matches!(status.phase, Phase::Pending | Phase::Running) {
                    status.phase = Phase::Unknown;
                    status.reason = "NodeLost".to_owned();
                    status.message =
                        format!("machine {node} has not been heard of; what became of the pod is unknown");
                }
                self.event(EventKind::Warning, "NodeLost", format!("machine {node} has not been heard of"))
            }
            Placement::Released(node)
                if bound_to == Some(node) && self.machines[node].deleted_ms.is_some() =>
            {
                status = self.waiting(&format!("machine {node} was deleted; waits to be bound to another"));
                self.event(EventKind::Warning, "MachineDeleted", format!("machine {node} was deleted"))
            }
            _ => return Err(Reject::NotPlaced),
        };

        // A decision that changes nothing adds no event.
        let events = if status == pod.status { Vec::new() } else { vec![event] };
        Ok(self.store_status(tenant, pod, status, &events))
    }

    fn accepts(&self, node: &NodeName, pod: &PodMeta) -> bool {
        self.machine(node).is_some_and(|machine| {
            let has_labels =
                pod.node_selector.iter().all(|(key, value)| machine.labels.get(key) == Some(value));
            has_labels && machine.pods < machine.pods_max && machine.deleted_ms.is_none()
        })
    }

    fn pod(&self, (tenant, namespace, name): Path<'_>) -> Option<PodMeta> {
        self.tenants.get(tenant)?.pods.get(namespace, name).cloned()
    }

    fn store_status(&mut self, tenant: &str, mut pod: PodMeta, status: Status, new: &[Event]) -> Outcome {
        let mut events = self.tenant(tenant).pods.events(&pod);
        for event in new {
            add_event(&mut events, event);
        }
        while events.len() > EVENTS_MAX {
            events.remove(0);
        }

        let changed = status != pod.status;
        if changed {
            pod.status = status;
            pod.revision = self.index;
            pod.update_time_ms = self.now_ms.max(pod.create_time_ms);
        }
        self.tenant(tenant).pods.pods.insert(place_of(&pod), (pod.clone(), events));
        if changed {
            self.pod_changed(tenant, ChangeKind::Updated, &pod);
        }
        Outcome::PodSet { pod, changed }
    }

    fn pod_changed(&mut self, tenant: &str, kind: ChangeKind, pod: &PodMeta) {
        self.move_revision();
        self.remove_deleted_machines();
        let change = PodChange { revision: self.revision, kind, pod: pod.clone() };

        let pods = &mut self.tenant(tenant).pods;
        pods.feed.push_back(change);
        if pods.feed.len() > FEED_MAX {
            pods.last_evicted = pods.feed.pop_front().expect("a full feed").revision;
        }
    }

    /// The status of a pod that waits for the scheduler.
    fn waiting(&self, message: &str) -> Status {
        let condition = scheduled(ConditionStatus::False, "WaitingToBeBound", message, self.now_ms);
        Status { conditions: vec![condition], ..Status::default() }
    }

    /// An event that the region itself reports.
    fn event(&self, kind: EventKind, reason: &str, message: String) -> Event {
        Event {
            kind,
            reason: reason.to_owned(),
            message,
            source: "region".to_owned(),
            first_ms: self.now_ms,
            last_ms: self.now_ms,
            count: 1,
        }
    }
}

/// Appends an event, or counts it if it repeats an earlier one at a later time.
fn add_event(events: &mut Vec<Event>, new: &Event) {
    let is_same = |old: &Event| {
        old.kind == new.kind
            && old.reason == new.reason
            && old.message == new.message
            && old.source == new.source
    };
    match events.iter().position(is_same) {
        Some(at) if events[at].last_ms >= new.last_ms => {}
        Some(at) => {
            let old = events.remove(at);
            events.push(Event { first_ms: old.first_ms, count: old.count + 1, ..new.clone() });
        }
        None => events.push(new.clone()),
    }
}

fn place_of(pod: &PodMeta) -> (Namespace, PodName) {
    (pod.namespace.clone(), pod.name.clone())
}

fn scheduled(status: ConditionStatus, reason: &str, message: &str, transition_ms: i64) -> Condition {
    Condition {
        kind: "PodScheduled".to_owned(),
        status,
        reason: reason.to_owned(),
        message: message.to_owned(),
        transition_ms,
    }
}
