//! Creates and deletes pods, and stores the reports of their kubelets.
//!
//! A pod may name a secret that does not exist. [`super::authorize`] has already checked that a
//! reported pod is bound to the kubelet's machine. [`super::placement`] binds pods.

use pi_types::limits::{POD_CONTAINERS_MAX, POD_EVENTS_MAX, POD_MANIFEST_BYTES_MAX, POD_PULL_SECRETS_MAX};
use pi_types::phrases::POD_UNBOUND;
use pi_types::pod::{Condition, Event, POD_SCHEDULED, Status};
use pi_types::{Namespace, PodName, TenantId, Uid};

use super::{Handled, Stop, Txn, invalid, require};
use crate::keys::records::{ChangeKind, Empty, Events, Manifest};
use crate::keys::{MACHINES, MANIFESTS, POD_EVENTS, PODS, TENANTS, UNBOUND_PODS};
use crate::{Fatal, NewPod, Outcome, PodMeta, PodReport, Reject};

pub(crate) type PodPath<'a> = (&'a TenantId, &'a Namespace, &'a PodName);

impl Txn<'_> {
    pub(super) fn create_pod(&mut self, tenant: &TenantId, new: &NewPod) -> Handled {
        let path = (tenant, &new.namespace, &new.name);
        require(!self.overlay.contains(PODS, path)?, Reject::PodExists)?;
        check_limits(new)?;

        let record = self.tenant(Some(tenant))?;
        let used = record.pods;
        let quota = record.pods_quota();
        require(used < quota, Reject::PodQuotaExceeded { used, quota })?;
        record.pods += 1;

        let pod = PodMeta {
            namespace: new.namespace.clone(),
            name: new.name.clone(),
            uid: new.uid,
            labels: new.labels.clone(),
            pull_secrets: new.pull_secrets.clone(),
            node_selector: new.node_selector.clone(),
            containers: new.containers,
            manifest_bytes: new.manifest.len() as u32,
            revision: self.entry_revision,
            create_time_ms: self.now_ms,
            update_time_ms: self.now_ms,
            status: self.waiting(POD_UNBOUND),
        };

        // A new pod stays in the index of pending pods until the scheduler binds it.
        self.overlay.insert(PODS, path, &pod)?;
        self.overlay.insert(
            MANIFESTS,
            path,
            &Manifest { uid: new.uid, json: new.manifest.as_str().into() },
        )?;
        self.overlay.insert(UNBOUND_PODS, path, &Empty)?;

        self.pod_changed(tenant, ChangeKind::Created, &pod)?;
        Ok(Outcome::PodCreated { pod, used: used + 1, quota })
    }

    /// Deletes a pod immediately, without waiting for its kubelet.
    pub(super) fn delete_pod(&mut self, path: PodPath<'_>, expect_uid: Option<Uid>) -> Handled {
        let (tenant, ..) = path;
        let pod = self.overlay.get(PODS, path)?.ok_or(Reject::PodNotFound)?;
        let is_expected = expect_uid.is_none_or(|uid| uid == pod.uid);
        require(is_expected, Reject::PreconditionFailed { uid: pod.uid, revision: pod.revision })?;

        let record = self.tenant(Some(tenant))?;
        let miscounted =
            || TENANTS.corrupt(Some(tenant), "wrong pod count for a tenant: 0 is recorded, but a pod exists");
        record.pods = record.pods.checked_sub(1).ok_or_else(miscounted)?;
        let used = record.pods;
        let quota = record.pods_quota();

        // Remove everything that refers to the pod, so that its name can be used again.
        self.overlay.delete(PODS, path)?;
        self.overlay.delete(MANIFESTS, path)?;
        self.overlay.delete(POD_EVENTS, path)?;
        match &pod.status.node {
            Some(node) => self.unbind_pod(path, node, pod.uid)?,
            None => self.overlay.unindex(UNBOUND_PODS, path)?,
        }

        self.pod_changed(tenant, ChangeKind::Deleted, &pod)?;
        Ok(Outcome::PodDeleted { pod, used, quota })
    }

    /// Stores a kubelet's report. Repeating a report changes nothing. A report that only adds
    /// events notifies no watcher, and leaves the pod's revision unchanged.
    pub(super) fn set_pod_status(&mut self, path: PodPath<'_>, uid: Uid, report: &PodReport) -> Handled {
        let pod = self.overlay.get(PODS, path)?.filter(|pod| pod.uid == uid).ok_or(Reject::PodNotFound)?;
        if let (Some(instance), Some(node)) = (report.instance, &pod.status.node) {
            // `instance` identifies the kubelet's process; entries of log formats before 4 have
            // none. Only the machine's active kubelet may report, because a replaced one's report
            // may be outdated.
            let active = self.overlay.get(MACHINES, node)?.and_then(|machine| machine.kubelet);
            require(active.is_some_and(|active| active.instance == instance), Reject::MachineTaken)?;
        }
        let status = merge_status(&pod.status, &report.status, self.now_ms);
        status.check()?;
        report.events.iter().try_for_each(Event::check)?;
        self.add_events(path, &report.events)?;
        if status == pod.status {
            return Ok(Outcome::PodSet { pod, changed: false });
        }
        self.update_pod(path, PodMeta { status, ..pod })
    }

    pub(super) fn update_pod(&mut self, path: PodPath<'_>, mut pod: PodMeta) -> Handled {
        let (tenant, ..) = path;
        assert!(self.entry_revision > pod.revision, "a pod's revision only increases");
        pod.revision = self.entry_revision;
        // Clocks may have been set back since its creation.
        pod.update_time_ms = self.now_ms.max(pod.create_time_ms);
        self.overlay.put(PODS, path, &pod)?;
        self.pod_changed(tenant, ChangeKind::Updated, &pod)?;
        Ok(Outcome::PodSet { pod, changed: true })
    }

    /// Appends events. A repeated one raises the stored count, unless it is no newer (a retry).
    pub(super) fn add_events(&mut self, path: PodPath<'_>, new: &[Event]) -> Result<(), Fatal> {
        if new.is_empty() {
            return Ok(());
        }
        let Events(mut events) = self.overlay.get(POD_EVENTS, path)?.unwrap_or_default();
        for event in new {
            let identity = (event.kind, &event.reason, &event.message, &event.source);
            match events.iter().position(|earlier| {
                (earlier.kind, &earlier.reason, &earlier.message, &earlier.source) == identity
            }) {
                Some(at) if events[at].last_ms >= event.last_ms => {}
                Some(at) => {
                    let Event { first_ms, count, .. } = events.remove(at);
                    events.push(Event {
                        first_ms,
                        count: count.saturating_add(event.count),
                        ..event.clone()
                    });
                }
                None => events.push(event.clone()),
            }
        }
        events.drain(..events.len().saturating_sub(POD_EVENTS_MAX));
        self.overlay.put(POD_EVENTS, path, &Events(events))
    }
}

/// The reported status, except for the parts that the region owns. The pod's machine (`node`) and
/// the condition `PodScheduled` come from `old`. Every other condition keeps its old transition
/// time, or gets `now_ms` if it is new or its status has changed.
fn merge_status(old: &Status, reported: &Status, now_ms: i64) -> Status {
    let mut conditions = Vec::from_iter(old.condition(POD_SCHEDULED).cloned());
    for condition in reported.conditions.iter().filter(|condition| condition.kind != POD_SCHEDULED) {
        let unchanged = old.condition(&condition.kind).filter(|old| old.status == condition.status);
        let transition_ms = unchanged.map_or(now_ms, |old| old.transition_ms);
        conditions.push(Condition { transition_ms, ..condition.clone() });
    }
    Status { node: old.node.clone(), conditions, ..reported.clone() }
}

fn check_limits(new: &NewPod) -> Result<(), Stop> {
    let bytes = new.manifest.len();
    let secrets = new.pull_secrets.len();
    let containers = new.containers as usize;
    if !(1..=POD_MANIFEST_BYTES_MAX).contains(&bytes) {
        invalid("manifest", format!("must be 1 to {POD_MANIFEST_BYTES_MAX} bytes, but is {bytes}"))
    } else if secrets > POD_PULL_SECRETS_MAX {
        invalid(
            "spec.imagePullSecrets",
            format!("must list at most {POD_PULL_SECRETS_MAX} secrets, but lists {secrets}"),
        )
    } else if !(1..=POD_CONTAINERS_MAX).contains(&containers) {
        invalid(
            "spec.containers",
            format!("must list 1 to {POD_CONTAINERS_MAX} containers, but lists {containers}"),
        )
    } else {
        Ok(())
    }
}
