//! Pods and machines as the state machine knows them: what commands bring, and what is answered.
//!
//! A manifest is opaque here. What decides anything (labels, pull secrets, the node selector) was read from it by the
//! proposer and stands beside it, so that two versions that read manifests differently still agree on the state.

use minicbor::{Decode, Encode};
use pi_types::credential::NodeName;
use pi_types::pod::{Event, Status};
use pi_types::{Labels, Namespace, PodName, SecretName, Uid};

/// A pod to be created. Printed without its manifest.
#[derive(Clone, PartialEq, Eq)]
pub struct NewPod {
    /// Drawn by the proposer.
    pub uid: Uid,
    /// Where.
    pub namespace: Namespace,
    /// Its name.
    pub name: PodName,
    /// Its labels.
    pub labels: Labels,
    /// The secrets its images are pulled with, of its own namespace, in the manifest's order.
    pub pull_secrets: Vec<SecretName>,
    /// The labels that its machine must have.
    pub node_selector: Labels,
    /// How many containers it has, init containers not counted.
    pub containers: u32,
    /// JSON; opaque.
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

/// What a kubelet says of a pod. `status.node` and the condition `PodScheduled` are the region's and are passed over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodReport {
    /// Which kubelet says it: taken only from the one that acts for the machine. `None`: of a version that did not say.
    pub instance: Option<Uid>,
    /// All of what the kubelet knows.
    pub status: Status,
    /// What happened since its last report.
    pub events: Vec<Event>,
}

/// What the region itself decides about a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placement {
    /// It shall run on this machine.
    Bind(NodeName),
    /// It cannot be bound now, and why.
    Pending(String),
    /// This machine, which it is bound to, has not been heard of for too long.
    Lost(NodeName),
    /// This machine, which it is bound to, was deleted: it waits to be bound to another.
    Released(NodeName),
}

/// The kubelet that announces a machine, and wants to be the one that acts for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewKubelet {
    /// Drawn when its process started.
    pub instance: Uid,
    /// Where it runs, in its own words; for operators.
    pub place: String,
    /// Of its software.
    pub version: String,
    /// The one whose place it takes: silent for too long, or known to have ended. Another one that acts is left alone.
    pub instead_of: Option<Uid>,
}

/// The kubelet that acts for a machine.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct KubeletMeta {
    /// One run of its process.
    #[n(0)]
    pub instance: Uid,
    /// Where it runs, in its own words.
    #[n(1)]
    pub place: String,
    /// Of its software.
    #[n(2)]
    pub version: String,
    /// The log's time when it began to act for the machine, in milliseconds since 1970.
    #[n(3)]
    pub since_ms: i64,
}

/// A pod without its manifest and events.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct PodMeta {
    /// Where.
    #[n(0)]
    pub namespace: Namespace,
    /// Its name.
    #[n(1)]
    pub name: PodName,
    /// Fixed from create to delete.
    #[n(2)]
    pub uid: Uid,
    /// Labels.
    #[n(3)]
    pub labels: Labels,
    /// The secrets its images are pulled with.
    #[n(4)]
    pub pull_secrets: Vec<SecretName>,
    /// The labels that its machine must have.
    #[n(5)]
    pub node_selector: Labels,
    /// How many containers it has.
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
    /// What became of it.
    #[n(11)]
    pub status: Status,
}

/// A machine that runs pods.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct MachineMeta {
    /// Its name.
    #[n(0)]
    pub name: NodeName,
    /// What pods choose by.
    #[n(1)]
    pub labels: Labels,
    /// How many pods it has room for.
    #[n(2)]
    pub pods_max: u32,
    /// How many are bound to it.
    #[n(3)]
    pub pods: u32,
    /// The log's time when it first registered, in milliseconds since 1970.
    #[n(4)]
    pub registered_ms: i64,
    /// The kubelet that acts for it; `None` where that is of a version that did not say which it is.
    #[n(5)]
    pub kubelet: Option<KubeletMeta>,
    /// The log's time when an operator deleted it, in milliseconds since 1970. It gets no pods, and goes with its last one.
    #[n(6)]
    pub deleted_ms: Option<i64>,
}
