//! Checks pods and machines against their indexes and counts.
//!
//! A pod's `status.node` names the machine that it is *bound* to. Such a pod must be in the index
//! `BOUND_PODS`, and every other pod in `UNBOUND_PODS`. An error names the key of the faulty
//! record, or the key of the state's header if no single record is at fault.

use std::collections::BTreeMap;

use pi_types::limits::{MACHINE_PODS_MAX, MACHINES_MAX, POD_EVENTS_MAX, PODS_QUOTA_MAX};

use super::{Census, ensure};
use crate::keys::records::{Binding, Events};
use crate::keys::{BOUND_PODS, MACHINES, MANIFESTS, POD_EVENTS, PODS, PodKey, UNBOUND_PODS, header};
use crate::{Fatal, Header, Read};

/// Returns the number of pods.
pub(super) fn check_pods(state: &dyn Read, header: &Header) -> Result<u64, Fatal> {
    let mut by_tenant = BTreeMap::new();
    PODS.each(state, |key, (tenant, namespace, name), pod| {
        let path = (&tenant, &namespace, &name);
        ensure(
            pod.namespace == namespace && pod.name == name,
            key,
            "a pod's name or namespace does not match its database key",
        )?;
        ensure(
            pod.revision <= header.revision,
            key,
            "a pod's revision is higher than the current database revision",
        )?;
        ensure(
            pod.create_time_ms <= pod.update_time_ms,
            key,
            "a pod's update time is earlier than its creation time",
        )?;
        ensure(pod.status.check().is_ok(), key, "a pod's status exceeds the size limits")?;
        let manifest = MANIFESTS.get(state, path)?;
        let manifest = manifest.ok_or_else(|| Fatal::corrupt(key, "a pod has no manifest"))?;
        ensure(manifest.uid == pod.uid, key, "a pod and its stored manifest have different UIDs")?;
        ensure(
            manifest.json.len() == pod.manifest_bytes as usize,
            key,
            "wrong size recorded for a pod's manifest",
        )?;
        let waits = UNBOUND_PODS.contains(state, path)?;
        ensure(
            waits == pod.status.node.is_none(),
            key,
            "the list of unscheduled pods does not match a pod's status",
        )?;
        if let Some(node) = &pod.status.node {
            let index = (node, &tenant, pod.uid);
            let binding = BOUND_PODS.get(state, index)?;
            ensure(
                binding.is_some(),
                key,
                "a scheduled pod is missing from the list of pods on its worker machine",
            )?;
            let agrees = binding == Some(Binding(namespace, name));
            ensure(
                agrees,
                &BOUND_PODS.key(index),
                "wrong pod name or namespace in a worker machine's pod list",
            )?;
        }
        let count = by_tenant.entry(tenant).or_insert(0);
        *count += 1;
        ensure(*count <= PODS_QUOTA_MAX, header::KEY, "a tenant's number of pods exceeds the limit")
    })
}

/// Checks manifests, events, both indexes and machines. Returns the number of their keys, so that
/// the caller can detect keys that belong to no table. `census.pods` must already hold the number
/// of pods, and `census.machines` is set here.
pub(super) fn check_dependents(state: &dyn Read, census: &mut Census) -> Result<u64, Fatal> {
    let exists = |(tenant, namespace, name): PodKey| PODS.contains(state, (&tenant, &namespace, &name));
    let manifests = MANIFESTS.each(state, |key, pod, _| {
        ensure(exists(pod)?, key, "a manifest is stored for a pod that does not exist")
    })?;
    ensure(manifests == census.pods, header::KEY, "a manifest is stored for a pod that does not exist")?;

    let with_events = POD_EVENTS.each(state, |key, pod, Events(events)| {
        ensure((1..=POD_EVENTS_MAX).contains(&events.len()), key, "a pod's event list is empty or too long")?;
        ensure(exists(pod)?, key, "events are stored for a pod that does not exist")
    })?;

    // Each pod is in exactly one of the two indexes.
    let unbound = UNBOUND_PODS.each(state, |key, pod, _| {
        ensure(exists(pod)?, key, "the list of unscheduled pods contains a pod that does not exist")
    })?;
    let mut by_machine = BTreeMap::new();
    let bound = BOUND_PODS.each(state, |_, (node, ..), _| {
        *by_machine.entry(node).or_insert(0_u32) += 1;
        Ok(())
    })?;
    ensure(
        bound + unbound == census.pods,
        header::KEY,
        "the numbers of scheduled and unscheduled pods do not add up to the total",
    )?;

    census.machines = MACHINES.each(state, |key, name, machine| {
        ensure(machine.name == name, key, "a worker machine's name does not match its database key")?;
        ensure(
            machine.pods_max <= MACHINE_PODS_MAX,
            key,
            "a worker machine's pod capacity exceeds the limit",
        )?;
        let counted = by_machine.remove(&name).unwrap_or(0);
        ensure(machine.pods == counted, key, "wrong pod count recorded for a worker machine")?;
        // A machine that is marked as deleted must be removed together with its last pod.
        ensure(
            machine.deleted_ms.is_none() || counted > 0,
            key,
            "the database still contains a worker machine that was deleted",
        )
    })?;
    ensure(by_machine.is_empty(), header::KEY, "pods are assigned to a worker machine that does not exist")?;
    ensure(
        census.machines <= MACHINES_MAX as u64,
        header::KEY,
        "the number of worker machines exceeds the limit",
    )?;
    Ok(manifests + with_events + bound + unbound + census.machines)
}
