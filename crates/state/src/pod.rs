//! The pod and machine types in commands, responses and stored records.
//!
//! The state machine never parses a manifest. The proposing node extracts labels, pull secrets and
//! the node selector, so releases that parse manifests differently still reach the same state.

use minicbor::{Decode, Encode};
use pi_types::credential::NodeName;
use pi_types::pod::{Event, Status};
use pi_types::{Labels, Namespace, PodName, SecretName, Uid};

/// A pod to create. `Debug` omits the manifest, which may contain passwords.
#[derive(Clone, PartialEq, Eq)]
pub struct NewPod {
    /// The uid that the proposer generated.
    pub uid: Uid,
    /// The pod's namespace.
    pub namespace: Namespace,
    /// The pod's name.
    pub name: PodName,
    /// The pod's labels.
    pub labels: Labels,
    /// The pull secrets in the pod's namespace, in the manifest's order.
    pub pull_secrets: Vec<SecretName>,
    /// The labels that its machine must have.
    pub node_selector: Labels,
    /// The number of containers, excluding init containers.
    pub containers: u32,
    /// The manifest as JSON.
    pub manifest: String,
}

impl std::fmt::Debug for NewPod {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewPod")
            .field("uid", &self.uid)
            .field("namespace", &self.namespace)
            .field("name", &self.name)
            .field("labels", &self.labels)
            .field("pull_secrets", &self.pull_secrets)
            .field("node_selector", &self.node_selector)
            .field("containers", &self.containers)
            .field("manifest", &format_args!("[{} bytes]", self.manifest.len()))
            .finish()
    }
}

/// A kubelet's report on a pod. `status.node` and the condition `PodScheduled` are ignored, because
/// the region sets them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodReport {
    /// The reporting kubelet, which must be the machine's active one. `None` in log formats before
    /// 4.
    pub instance: Option<Uid>,
    /// The pod's complete status.
    pub status: Status,
    /// The events since the last report.
    pub events: Vec<Event>,
}

/// A scheduling decision about a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placement {
    /// Bind the pod to this machine.
    Bind(NodeName),
    /// The pod cannot be scheduled, for this reason.
    Pending(String),
    /// The heartbeats of the pod's machine timed out.
    Lost(NodeName),
    /// The pod's machine was deleted, so the pod must be scheduled again.
    Released(NodeName),
}

/// A kubelet that registers to become its machine's active kubelet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewKubelet {
    /// A random id that changes when the kubelet restarts.
    pub instance: Uid,
    /// The kubelet's own description of where it runs, for operators.
    pub place: String,
    /// The kubelet's software version.
    pub version: String,
    /// The instance to replace, which timed out or exited. Registration fails if another is active.
    pub instead_of: Option<Uid>,
}

/// A machine's active kubelet.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct KubeletMeta {
    /// A random id that changes when the kubelet restarts.
    #[n(0)]
    pub instance: Uid,
    /// The kubelet's own description of where it runs, for operators.
    #[n(1)]
    pub place: String,
    /// The kubelet's software version.
    #[n(2)]
    pub version: String,
    /// When the kubelet became active, in milliseconds since the Unix epoch.
    #[n(3)]
    pub since_ms: i64,
}

/// A pod without its manifest and events.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PodMeta {
    /// The pod's namespace.
    #[n(0)]
    pub namespace: Namespace,
    /// The pod's name.
    #[n(1)]
    pub name: PodName,
    /// The uid, fixed from create to delete.
    #[n(2)]
    pub uid: Uid,
    /// The pod's labels.
    #[n(3)]
    pub labels: Labels,
    /// The pull secrets in the pod's namespace, in the manifest's order.
    #[n(4)]
    pub pull_secrets: Vec<SecretName>,
    /// The labels that its machine must have.
    #[n(5)]
    pub node_selector: Labels,
    /// The number of containers, excluding init containers.
    #[n(6)]
    pub containers: u32,
    /// Size of its manifest in bytes.
    #[n(7)]
    pub manifest_bytes: u32,
    /// The region's revision at its last change.
    #[n(8)]
    pub revision: u64,
    /// The log's time at creation, milliseconds since the Unix epoch.
    #[n(9)]
    pub create_time_ms: i64,
    /// The log's time at the last change.
    #[n(10)]
    pub update_time_ms: i64,
    /// The pod's current status.
    #[n(11)]
    pub status: Status,
}

/// A machine that runs pods.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct MachineMeta {
    /// The machine's name.
    #[n(0)]
    pub name: NodeName,
    /// The labels that node selectors match.
    #[n(1)]
    pub labels: Labels,
    /// The capacity in pods.
    #[n(2)]
    pub pods_max: u32,
    /// The number of bound pods.
    #[n(3)]
    pub pods: u32,
    /// When the machine first registered, in milliseconds since the Unix epoch.
    #[n(4)]
    pub registered_ms: i64,
    /// The active kubelet; `None` if it registered under a log format before 4.
    #[n(5)]
    pub kubelet: Option<KubeletMeta>,
    /// When an operator deleted the machine, in milliseconds since the Unix epoch. A deleted
    /// machine gets no new pods, and is removed with its last pod.
    #[n(6)]
    pub deleted_ms: Option<i64>,
}
