//! A validated `v1 Pod` manifest.
//!
//! The fields that Pi uses are checked with Kubernetes' rules and error texts. Other fields are
//! kept unchanged, with a warning if Kubernetes does not know them. Fields that only a server
//! writes (`status`, uid, times, owners, the machine) are removed.
//!
//! The CLI converts YAML to JSON, and `pi-state` checks name and quota. Pull secrets need not
//! exist.

mod fields;
mod json;
mod read;
mod status;

use std::collections::BTreeMap;

use crate::{Invalid, Labels, Namespace, PodName, SecretName};

pub use status::{Condition, ConditionStatus, ContainerStatus, Event, EventKind, Phase, Status};

/// The condition that is true when a pod is bound to a machine.
pub const POD_SCHEDULED: &str = "PodScheduled";
/// If this annotation is `"true"`, the kubelet pulls even while pull secrets are missing. It is
/// meant for public images.
pub const PULL_WITHOUT_SECRETS: &str = "kubelet.pi/pull-without-secrets";
/// The condition that is true when the kubelet has all of a pod's pull secrets.
pub const PULL_SECRETS_READY: &str = "PullSecretsReady";

/// A valid `v1 Pod` manifest. `Debug` omits the content, which may contain passwords.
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
    mistakes: Vec<String>,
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
    /// The container's name, unique in the pod.
    pub name: String,
    /// The image as written in the manifest.
    pub image: String,
    /// Whether it is among the `initContainers`.
    pub init: bool,
    /// The explicit `imagePullPolicy`. [`Container::pull_policy()`] applies the default.
    pub pull_policy: Option<PullPolicy>,
}

/// When an image is pulled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullPolicy {
    /// Pull even if the machine has the image.
    Always,
    /// Pull only if the machine lacks the image.
    IfNotPresent,
    /// Fail if the machine lacks the image.
    Never,
}

impl Container {
    /// The effective policy. As in Kubernetes, the default is `Always` if the tag is `latest`, or
    /// if the image has neither tag nor digest.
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
    /// Parses and validates a manifest. On failure, returns one error per broken rule.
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

    /// The pod's labels.
    pub fn labels(&self) -> &Labels {
        &self.labels
    }

    /// The pod's annotations.
    pub fn annotations(&self) -> &BTreeMap<String, String> {
        &self.annotations
    }

    /// The pull secrets in the pod's namespace, in the manifest's order and without duplicates.
    pub fn pull_secrets(&self) -> &[SecretName] {
        &self.pull_secrets
    }

    /// The labels that the pod's machine must have.
    pub fn node_selector(&self) -> &Labels {
        &self.node_selector
    }

    /// The init containers, followed by the containers.
    pub fn containers(&self) -> &[Container] {
        &self.containers
    }

    /// Warnings about unknown or ignored fields.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The [warnings](Self::warnings) about fields that the author probably relies on: a misspelt
    /// or misplaced field, and `spec.nodeName`.
    pub fn mistakes(&self) -> &[String] {
        &self.mistakes
    }

    /// The manifest as compact JSON, without the fields that only a server writes.
    pub fn json(&self) -> &str {
        &self.json
    }
}
