//! Pods: the names they have, and the `v1 Pod` manifest as users have them.
//!
//! Responsible for reading a manifest: Kubernetes' rules for what Pi needs of it, in Kubernetes' words, and nothing else
//! changed. A field that is not read here is kept and returned as it came, with a warning where Kubernetes does not know
//! it. What only a server may write (`status`, uid, times, owners, the machine) is left out.
//!
//! Left to others: whether the name is free and the quota allows it (`pi-state`), YAML (`pi`), whether a named secret
//! exists: nobody checks that when a pod is created.

mod fields;
mod read;
mod status;

use std::collections::BTreeMap;

use crate::{Invalid, Labels, Namespace, PodName, SecretName};

pub use status::{Condition, ConditionStatus, ContainerStatus, Event, EventKind, Phase, Status};

/// The condition that says whether a pod is bound to a machine.
pub const POD_SCHEDULED: &str = "PodScheduled";
/// The annotation by which a pod says `"true"` where its images shall be pulled although not every pull secret that it
/// names is there: public ones, that is.
pub const PULL_WITHOUT_SECRETS: &str = "kubelet.pi/pull-without-secrets";
/// The condition that says whether a machine has every pull secret that a pod names.
pub const PULL_SECRETS_READY: &str = "PullSecretsReady";

/// A valid `v1 Pod` manifest. Printed without its content: people write passwords into it.
#[derive(Clone, PartialEq, Eq)]
pub struct Manifest {
    name: PodName,
    namespace: Option<Namespace>,
    labels: Labels,
    annotations: BTreeMap<String, String>,
    pull_secrets: Vec<SecretName>,
    node_selector: Labels,
    containers: Vec<Container>,
    json: String,
    warnings: Vec<String>,
}

impl std::fmt::Debug for Manifest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Manifest")
            .field("namespace", &self.namespace)
            .field("name", &self.name)
            .field("json", &format_args!("[{} bytes]", self.json.len()))
            .finish_non_exhaustive()
    }
}

/// A container of a manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Container {
    /// Its name, unique in the pod.
    pub name: String,
    /// Its image, as it stands in the manifest.
    pub image: String,
    /// Whether it is among the `initContainers`.
    pub init: bool,
    /// What the manifest says of when to pull; `None` leaves it to [`Container::pull_policy`].
    pub pull_policy: Option<PullPolicy>,
}

/// When an image is pulled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullPolicy {
    /// Each time, whatever is there.
    Always,
    /// Where it is not there.
    IfNotPresent,
    /// It must be there.
    Never,
}

impl Container {
    /// When its image is pulled: as the manifest says; else, as in Kubernetes, each time where the image names neither a
    /// digest nor a tag other than `latest`. The tag counts before the digest.
    pub fn pull_policy(&self) -> PullPolicy {
        let last = self.image.rsplit('/').next().unwrap_or_default();
        let (name, digest) = last.split_once('@').map_or((last, None), |(name, digest)| (name, Some(digest)));
        let is_fixed = match name.split_once(':') {
            Some((_, tag)) => tag != "latest",
            None => digest.is_some(),
        };
        let default = if is_fixed { PullPolicy::IfNotPresent } else { PullPolicy::Always };
        self.pull_policy.unwrap_or(default)
    }
}

impl Manifest {
    /// Reads a manifest; every rule that it breaks is an error of its own.
    ///
    /// # Errors
    /// What is wrong, in the order of the manifest; never empty.
    pub fn parse(json: &[u8]) -> Result<Self, Vec<Invalid>> {
        read::manifest(json)
    }

    /// The pod's name.
    pub fn name(&self) -> &PodName {
        &self.name
    }

    /// The namespace that the manifest names, if it does.
    pub fn namespace(&self) -> Option<&Namespace> {
        self.namespace.as_ref()
    }

    /// Its labels.
    pub fn labels(&self) -> &Labels {
        &self.labels
    }

    /// Its annotations.
    pub fn annotations(&self) -> &BTreeMap<String, String> {
        &self.annotations
    }

    /// The secrets that it is pulled with, in the manifest's order, each once. All are of the pod's own namespace.
    pub fn pull_secrets(&self) -> &[SecretName] {
        &self.pull_secrets
    }

    /// Which labels a machine must have.
    pub fn node_selector(&self) -> &Labels {
        &self.node_selector
    }

    /// Its init containers and containers, in the order in which they would run.
    pub fn containers(&self) -> &[Container] {
        &self.containers
    }

    /// What is allowed but probably a mistake: unknown fields, and those that have no effect.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The manifest as compact JSON, without what only a server may write.
    pub fn json(&self) -> &str {
        &self.json
    }
}
