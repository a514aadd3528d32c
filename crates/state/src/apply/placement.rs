//! Applies the scheduler's decisions: binding a pod to a machine, and taking it off again.
//!
//! The scheduler may have decided from an older state. A decision that no longer fits the pod or
//! the machine is refused with [`Reject::NotPlaced`].
//!
//! There are four decisions: `Bind` the pod, leave it `Pending` with a reason, mark it `Lost`
//! because its machine's heartbeats timed out, and `Released` because its machine was deleted. Here
//! a `node` is the name of a machine, as in Kubernetes.

use pi_types::Uid;
use pi_types::credential::NodeName;
use pi_types::phrases::{MACHINE_SILENT, POD_RELEASED, POD_UNKNOWN};
use pi_types::pod::{Condition, ConditionStatus, Event, EventKind, POD_SCHEDULED, Phase, Status};

use super::pods::PodPath;
use super::{Handled, Stop, Txn, require};
use crate::keys::records::{Binding, Empty};
use crate::keys::{BOUND_PODS, MACHINES, PODS, UNBOUND_PODS};
use crate::{Fatal, Outcome, Placement, PodMeta, Reject};

impl Txn<'_> {
    pub(super) fn place_pod(&mut self, path: PodPath<'_>, uid: Uid, placement: &Placement) -> Handled {
        let mut pod = self.overlay.get(PODS, path)?.filter(|pod| pod.uid == uid).ok_or(Reject::NotPlaced)?;

        // The pod must still be where the scheduler saw it.
        let expected_node = match placement {
            Placement::Bind(_) | Placement::Pending(_) => None,
            Placement::Lost(node) | Placement::Released(node) => Some(node),
        };
        require(pod.status.node.as_ref() == expected_node, Reject::NotPlaced)?;

        // The messages are stored, so rewording one would make replicas of two releases diverge.
        let (kind, reason, message) = match placement {
            Placement::Bind(node) => {
                self.bind_pod(path, &mut pod, node)?;
                (EventKind::Normal, "Scheduled", format!("bound to machine {node}"))
            }
            Placement::Pending(why) => {
                let new = self.unscheduled("Unschedulable", why);
                // Repeating the stored reason adds no event and wakes no watcher.
                let old = pod.status.condition(POD_SCHEDULED);
                if old.is_some_and(|old| old.reason == new.reason && old.message == new.message) {
                    return Ok(Outcome::PodSet { pod, changed: false });
                }
                pod.status.set_condition(new);
                pod.status.check()?;
                (EventKind::Warning, "FailedScheduling", why.clone())
            }
            Placement::Lost(node) => {
                // A pod that has finished keeps its result, and a lost one is not marked twice.
                if !matches!(pod.status.phase, Phase::Pending | Phase::Running) {
                    return Ok(Outcome::PodSet { pod, changed: false });
                }
                mark_lost(&mut pod.status, node);
                (EventKind::Warning, "NodeLost", format!("machine {node} {MACHINE_SILENT}"))
            }
            Placement::Released(node) => {
                self.release_pod(path, &mut pod, node)?;
                (EventKind::Warning, "MachineDeleted", format!("machine {node} was deleted"))
            }
        };

        let reason = reason.to_owned();
        let source = "region".to_owned();
        let now_ms = self.now_ms;
        let event = Event { kind, reason, message, source, first_ms: now_ms, last_ms: now_ms, count: 1 };
        // A refusal must precede all writes. Only `Pending` can fail here, and it wrote nothing.
        event.check()?;

        self.add_events(path, &[event])?;
        self.update_pod(path, pod)
    }

    fn bind_pod(&mut self, path: PodPath<'_>, pod: &mut PodMeta, node: &NodeName) -> Result<(), Stop> {
        let (tenant, namespace, name) = path;
        let mut machine = self.overlay.get(MACHINES, node)?.ok_or(Reject::NotPlaced)?;

        // The machine may have changed since the scheduler chose it.
        let fits = machine.deleted_ms.is_none()
            && machine.pods < machine.pods_max
            && pod.node_selector.iter().all(|(key, value)| machine.labels.get(key) == Some(value))
            // A correct proposer never gives two pods the same uid.
            && !self.overlay.contains(BOUND_PODS, (node, tenant, pod.uid))?;
        require(fits, Reject::NotPlaced)?;

        machine.pods += 1;
        self.write_machine(&machine)?;
        self.overlay.insert(
            BOUND_PODS,
            (node, tenant, pod.uid),
            &Binding(namespace.clone(), name.clone()),
        )?;
        self.overlay.unindex(UNBOUND_PODS, path)?;

        pod.status.node = Some(node.clone());
        pod.status
            .set_condition(Condition { status: ConditionStatus::True, ..self.unscheduled("Bound", "") });
        Ok(())
    }

    /// Takes a pod off a deleted machine. It waits for another, as if it had never been bound.
    fn release_pod(&mut self, path: PodPath<'_>, pod: &mut PodMeta, node: &NodeName) -> Result<(), Stop> {
        let machine = self.overlay.get(MACHINES, node)?;
        require(machine.is_some_and(|machine| machine.deleted_ms.is_some()), Reject::NotPlaced)?;
        self.unbind_pod(path, node, pod.uid)?;
        self.overlay.insert(UNBOUND_PODS, path, &Empty)?;
        // If the kubelet still runs, its watch must report that the pod is gone.
        let (tenant, ..) = path;
        self.touch_machine_of(tenant, pod);
        pod.status = self.waiting(&format!("machine {node} was deleted; {POD_RELEASED}"));
        Ok(())
    }

    /// Removes a pod from its machine's index and count. The caller updates the pod itself.
    pub(super) fn unbind_pod(&mut self, path: PodPath<'_>, node: &NodeName, uid: Uid) -> Result<(), Fatal> {
        let (tenant, ..) = path;
        self.overlay.delete(BOUND_PODS, (node, tenant, uid))?;
        let missing = || PODS.corrupt(path, "a pod is assigned to a worker machine that does not exist");
        let mut machine = self.overlay.get(MACHINES, node)?.ok_or_else(missing)?;
        let miscounted = || {
            MACHINES.corrupt(node, "wrong pod count for a worker machine: 0 is recorded, but a pod exists")
        };
        machine.pods = machine.pods.checked_sub(1).ok_or_else(miscounted)?;
        self.write_machine(&machine)
    }

    /// The status of a pod that waits for the scheduler.
    pub(super) fn waiting(&self, message: &str) -> Status {
        Status { conditions: vec![self.unscheduled("WaitingToBeBound", message)], ..Status::default() }
    }

    /// The condition `PodScheduled` with the status `False`.
    fn unscheduled(&self, reason: &str, message: &str) -> Condition {
        Condition {
            kind: POD_SCHEDULED.to_owned(),
            status: ConditionStatus::False,
            reason: reason.to_owned(),
            message: message.to_owned(),
            transition_ms: self.now_ms,
        }
    }
}

fn mark_lost(status: &mut Status, node: &NodeName) {
    status.phase = Phase::Unknown;
    status.reason = "NodeLost".to_owned();
    status.message = format!("machine {node} {MACHINE_SILENT}; {POD_UNKNOWN}");
    if status.check().is_err() {
        // The kubelet's texts and this message exceed the size limit. Drop the outdated texts.
        status.containers.clear();
        status.conditions.retain(|condition| condition.kind == POD_SCHEDULED);
    }
}
