//! Reads of pods and machines, including the reads that authorize kubelets. Here a `node` is the
//! name of a kubelet's machine, as in Kubernetes, and not a member of the Raft group.

use std::cell::Cell;

use pi_types::authorize::Pods;
use pi_types::credential::NodeName;
use pi_types::pod::Event;
use pi_types::{Namespace, PodName, SecretName, TenantId, Uid};

use super::{ListQuery, ObjectPath, Usage, list_range, read_tenant};
use crate::keys::records::Binding;
use crate::keys::{BOUND_PODS, MACHINES, MANIFESTS, POD_EVENTS, PODS, UNBOUND_PODS};
use crate::{Fatal, MachineMeta, PodMeta, Read};

/// Selects a page of a tenant's pods.
pub type PodListQuery<'a> = ListQuery<'a, PodName>;

/// The full name of a pod.
pub type PodPath = ObjectPath<PodName>;

/// A pod with its full name. Despite the type's name, [`unbound_pods`] returns it too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundPod {
    /// The pod's tenant, namespace and name.
    pub path: PodPath,
    /// The pod.
    pub pod: PodMeta,
}

/// A pod without its manifest and events.
pub fn pod(
    state: &dyn Read,
    tenant: &TenantId,
    namespace: &Namespace,
    name: &PodName,
) -> Result<Option<PodMeta>, Fatal> {
    PODS.get(state, (tenant, namespace, name))
}

/// The manifest of an existing pod.
pub fn pod_manifest(state: &dyn Read, tenant: &TenantId, pod: &PodMeta) -> Result<String, Fatal> {
    let key = (tenant, &pod.namespace, &pod.name);
    match MANIFESTS.get(state, key)? {
        Some(manifest) if manifest.uid == pod.uid => Ok(manifest.json.into_owned()),
        Some(_) => Err(MANIFESTS.corrupt(key, "a pod and its stored manifest have different UIDs")),
        None => Err(MANIFESTS.corrupt(key, "a pod has no manifest")),
    }
}

/// The last events of a pod, oldest first.
pub fn pod_events(state: &dyn Read, tenant: &TenantId, pod: &PodMeta) -> Result<Vec<Event>, Fatal> {
    Ok(POD_EVENTS.get(state, (tenant, &pod.namespace, &pod.name))?.unwrap_or_default().0)
}

/// A page of a tenant's pods, and whether more follow.
pub fn list_pods(state: &dyn Read, query: &PodListQuery<'_>) -> Result<(Vec<PodMeta>, bool), Fatal> {
    list_range(PODS, query).page(state, query.limit, |key, value| {
        let pod = PODS.decode(key, value)?;
        Ok(query.selector.matches(&pod.labels).then_some(pod))
    })
}

/// How many pods a tenant has, and may have.
pub fn pod_usage(state: &dyn Read, tenant: &TenantId) -> Result<Usage, Fatal> {
    let record = read_tenant(state, tenant)?;
    Ok(Usage { used: record.pods, quota: record.pods_quota() })
}

/// The pods that are bound to a machine, optionally of one tenant, ordered by tenant and uid.
pub fn pods_of_machine(
    state: &dyn Read,
    node: &NodeName,
    tenant: Option<&TenantId>,
) -> Result<Vec<BoundPod>, Fatal> {
    BOUND_PODS.under(node, tenant).take(state, usize::MAX, |key, value| {
        let (_, tenant, uid) = BOUND_PODS.decode_key(key)?;
        resolve(state, key, value, tenant, uid).map(Some)
    })
}

/// Reads the pod that an entry of [`BOUND_PODS`] points to.
fn resolve(
    state: &dyn Read,
    key: &[u8],
    value: &[u8],
    tenant: TenantId,
    uid: Uid,
) -> Result<BoundPod, Fatal> {
    let Binding(namespace, name) = BOUND_PODS.decode(key, value)?;
    let pod = pod(state, &tenant, &namespace, &name)?.filter(|pod| pod.uid == uid);
    let pod = pod.ok_or_else(|| {
        Fatal::corrupt(key, "a worker machine's pod list contains a pod that does not exist")
    })?;
    Ok(BoundPod { path: ObjectPath { tenant, namespace, name }, pod })
}

/// The next `limit` pods that wait for a machine, ordered by tenant, namespace and name.
pub fn unbound_pods(state: &dyn Read, after: Option<&PodPath>, limit: usize) -> Result<Vec<BoundPod>, Fatal> {
    UNBOUND_PODS.after(after.map(ObjectPath::key)).take(state, limit, |key, _| {
        let (tenant, namespace, name) = UNBOUND_PODS.decode_key(key)?;
        let pod = pod(state, &tenant, &namespace, &name)?;
        let pod = pod.ok_or_else(|| {
            Fatal::corrupt(key, "the list of unscheduled pods contains a pod that does not exist")
        })?;
        Ok(Some(BoundPod { path: ObjectPath { tenant, namespace, name }, pod }))
    })
}

/// The machine with this name.
pub fn machine(state: &dyn Read, name: &NodeName) -> Result<Option<MachineMeta>, Fatal> {
    MACHINES.get(state, name)
}

/// The next `limit` machines, ordered by name.
pub fn machines(state: &dyn Read, after: Option<&NodeName>, limit: usize) -> Result<Vec<MachineMeta>, Fatal> {
    MACHINES.after(after).take(state, limit, |key, value| MACHINES.decode(key, value).map(Some))
}

/// Looks up pods in one view of the state, to authorize a kubelet. A read error denies access, and
/// [`Self::finish`] returns it.
pub struct NodePods<'a> {
    state: &'a dyn Read,
    failed: Cell<Option<Fatal>>,
}

impl<'a> NodePods<'a> {
    /// Wraps a view of the state.
    pub fn new(state: &'a dyn Read) -> Self {
        Self { state, failed: Cell::new(None) }
    }

    /// Returns the error if any lookup failed.
    pub fn finish(self) -> Result<(), Fatal> {
        self.failed.into_inner().map_or(Ok(()), Err)
    }

    /// The pod with this uid, if it is bound to `node`. The trait `Pods` cannot return errors, so a
    /// read error is saved in `failed`, and the result is `None`.
    fn find(&self, node: &NodeName, tenant: &TenantId, uid: Uid) -> Option<PodMeta> {
        let key = BOUND_PODS.key((node, tenant, uid));
        let value = self.state.get(&key).transpose()?;
        let found = value.and_then(|value| resolve(self.state, &key, &value, tenant.clone(), uid));
        found.map(|placed| placed.pod).map_err(|fatal| self.failed.set(Some(fatal))).ok()
    }
}

impl Pods for NodePods<'_> {
    fn uses_secret(
        &self,
        node: &NodeName,
        tenant: &TenantId,
        namespace: &Namespace,
        secret: &SecretName,
        pod_uid: Uid,
    ) -> bool {
        self.find(node, tenant, pod_uid)
            .is_some_and(|pod| pod.namespace == *namespace && pod.pull_secrets.contains(secret))
    }

    fn bound_to(&self, node: &NodeName, tenant: &TenantId, pod_uid: Uid) -> bool {
        self.find(node, tenant, pod_uid).is_some()
    }
}
