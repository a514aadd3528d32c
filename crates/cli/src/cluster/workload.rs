//! Reads single Kubernetes objects of the chart `deploy/helm/pi-secrets`, for its Jobs (`rollout`)
//! and for the operator's commands (`kubernetes`).

use pi_cluster_file::Kubernetes;
use pi_cluster_file::stages::Stages;
use serde_json::Value;

/// The annotations in which a StatefulSet records its seal keys' Secret, and their stages.
pub(super) const SEAL_SECRET: &str = "secrets.pi/seal-secret";
pub(super) const SEAL_STAGES: &str = "secrets.pi/seal-stages";

/// The annotation of a pod that has its server's configuration.
pub(super) const CONFIG_ANNOTATION: &str = "secrets.pi/config";

pub(super) fn pod_name(id: u64) -> String {
    format!("{}-0", Kubernetes::node_name(id))
}

/// Whether a node's server runs in a ready pod. A held pod is ready too, but has no server.
pub(super) fn serves(pod: &Value) -> bool {
    is_ready(pod) && !is_held(&pod["spec"])
}

/// Whether the `spec` of a pod, or of a StatefulSet's template, starts no server because the Helm
/// value `hold` lists its node.
pub(super) fn is_held(pod_spec: &Value) -> bool {
    items(&pod_spec["containers"]).any(|it| it["name"] == "held")
}

/// Whether the pod's server has started, and does not wait after a crash.
pub(super) fn runs_node(pod: &Value) -> bool {
    let mut containers = items(&pod["status"]["containerStatuses"]);
    containers.any(|it| it["name"] == "node" && it["state"]["running"].is_object())
}

/// Whether a pod is from an earlier template of its StatefulSet.
pub(super) fn is_outdated(pod: &Value, set: &Value) -> bool {
    label(pod, "controller-revision-hash") != set["status"]["updateRevision"].as_str()
}

/// The stages of the seal keys that a StatefulSet records.
pub(super) fn seal_stages_of(set: &Value) -> Option<Stages> {
    serde_json::from_str(annotation(set, SEAL_STAGES)?).ok()
}

/// A terminating pod stays ready for some seconds, and does not count.
pub(super) fn is_ready(pod: &Value) -> bool {
    has_condition(pod, "Ready") && !is_terminating(pod)
}

pub(super) fn is_terminating(pod: &Value) -> bool {
    !pod["metadata"]["deletionTimestamp"].is_null()
}

pub(super) fn has_condition(object: &Value, kind: &str) -> bool {
    items(&object["status"]["conditions"]).any(|it| it["type"] == kind && it["status"] == "True")
}

/// Whether the object's status describes its latest change.
pub(super) fn is_observed(object: &Value) -> bool {
    object["status"]["observedGeneration"] == object["metadata"]["generation"]
}

/// The `spec` of the pods of a StatefulSet, a Deployment or a Job.
pub(super) fn pod_spec(workload: &Value) -> &Value {
    &workload["spec"]["template"]["spec"]
}

/// The configuration that a StatefulSet or a Deployment gives to its server.
pub(super) fn config_of(workload: &Value) -> Option<toml::Table> {
    annotation(&workload["spec"]["template"], CONFIG_ANNOTATION)?.parse().ok()
}

/// The image of Pi's own container in a pod's `spec`.
pub(super) fn image(spec: &Value) -> Option<&str> {
    let is_own = |container: &&Value| ["node", "held", "gateway"].contains(&text(&container["name"]));
    items(&spec["containers"]).find(is_own)?["image"].as_str()
}

pub(super) fn name_of(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub(super) fn label<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object["metadata"]["labels"][name].as_str()
}

pub(super) fn annotation<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][name].as_str()
}

/// The items of a list that may be missing.
pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A string that may be missing.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
