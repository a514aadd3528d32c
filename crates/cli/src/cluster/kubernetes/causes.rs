//! Explains why a pod of the chart does not run. A pod that Kubernetes refuses to create has no
//! status, so the cause is then in an event of its StatefulSet or Job, or in its Deployment.

use std::fmt;

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::objects::{CLAIM, GATEWAY, HOOK, JOB, NODE, Objects, POD, ROLLOUT, STATEFUL_SET, node_of};
use crate::cluster::workload::{
    has_condition, is_outdated, is_ready, is_terminating, items, label, name_of, text,
};

/// The reasons with which a container waits for an image that it cannot get.
const NO_IMAGE: [&str; 4] = ["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName"];
/// The reasons with which every container waits for a moment.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];
/// How long a pod may be pending before it counts as stuck.
const STARTS_WITHIN: SignedDuration = SignedDuration::from_mins(1);

/// Why one object has no ready pod. Displays as a sentence.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cause {
    pub kind: Kind,
    /// Such as `pod/pi-node-1-0`.
    object: String,
    text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// Kubernetes refuses to create the pod, or cannot pull its image.
    Refused,
    /// The pod lacks a machine, a volume or a Secret, or has failed.
    Stuck,
    /// The pod has not started, and Kubernetes reports no obstacle.
    Pending,
    /// The pod runs but is not ready, or is about to be replaced.
    Unready,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.object, self.text)
    }
}

/// Whether a pod is missing or has not started, which only Kubernetes' events may explain.
pub(super) fn needs_events(objects: &Objects) -> bool {
    without_pod(objects).next().is_some() || pods(objects).any(|pod| pod["status"]["phase"] == "Pending")
}

/// The causes in the namespace. `warnings` are its events of that type.
pub(super) fn find(objects: &Objects, warnings: &[Value]) -> Vec<Cause> {
    let mut causes = Vec::from_iter(without_pod(objects).map(|workload| of_missing_pod(workload, warnings)));

    causes.extend(objects.gateways().and_then(|deployment| {
        let is_failure = |it: &&Value| it["type"] == "ReplicaFailure" && it["status"] == "True";
        let failure = items(&deployment["status"]["conditions"]).find(is_failure)?;
        Some(cause(deployment, Kind::Refused, format!("gets no pod: {}", text(&failure["message"]))))
    }));

    let nodes = objects.nodes();
    let claims = objects.of_nodes(CLAIM).into_iter();
    let unbound = claims.filter(|(id, claim)| nodes.contains(id) && claim["status"]["phase"] == "Pending");
    causes.extend(unbound.filter_map(|(_, claim)| {
        Some(cause(claim, Kind::Stuck, format!("gets no volume: {}", warning(claim, warnings)?)))
    }));

    causes.extend(pods(objects).filter_map(|pod| {
        let cause = of_pod(pod, warnings)?;
        let is_past = cause.kind == Kind::Refused && is_superseded(pod, objects);
        Some(if is_past { Cause { kind: Kind::Unready, ..cause } } else { cause })
    }));
    causes
}

/// Why a StatefulSet or a Job has no pod.
pub(super) fn of_missing_pod(workload: &Value, warnings: &[Value]) -> Cause {
    match warning(workload, warnings) {
        Some(refusal) => cause(workload, Kind::Refused, format!("gets no pod: {refusal}")),
        None => cause(workload, Kind::Pending, "has no pod yet".to_owned()),
    }
}

/// Why a pod is not ready. `None` if it is, or if it has succeeded.
pub(super) fn of_pod(pod: &Value, warnings: &[Value]) -> Option<Cause> {
    let (kind, text) = match (trouble(pod)?, warning(pod, warnings)) {
        ((Kind::Pending, _), Some(warning)) => (Kind::Stuck, format!("has not started: {warning}")),
        (trouble, _) => trouble,
    };
    Some(cause(pod, kind, text))
}

fn cause(object: &Value, kind: Kind, text: String) -> Cause {
    let object = format!("{}/{}", self::text(&object["kind"]).to_lowercase(), name_of(object));
    Cause { kind, object, text }
}

/// The message of an object's latest warning.
fn warning(object: &Value, warnings: &[Value]) -> Option<String> {
    // A pod's condition shows whether it still lacks a machine.
    let lasting = warnings.iter().filter(|it| it["reason"] != "FailedScheduling");
    let of_object = lasting.filter(|it| it["involvedObject"]["uid"] == object["metadata"]["uid"]);
    let latest = of_object.max_by_key(|it| text(&it["lastTimestamp"]).max(text(&it["eventTime"])))?;
    Some(text(&latest["message"]).trim().to_owned())
}

/// The pods of the chart's servers and Jobs.
fn pods(objects: &Objects) -> impl Iterator<Item = &Value> {
    [HOOK, ROLLOUT, NODE, GATEWAY].into_iter().flat_map(|app| objects.of_app(POD, app))
}

/// Whether a later release has changed the pod's workload, as after a mistyped image.
fn is_superseded(pod: &Value, objects: &Objects) -> bool {
    let of_node = node_of(pod).and_then(|id| objects.of_nodes(STATEFUL_SET).remove(&id));
    if let Some(set) = of_node {
        return is_outdated(pod, set);
    }

    // Each template of the gateways has a ReplicaSet of its own, and each release has its own Jobs.
    let newest = objects.of_app(POD, label(pod, "app").unwrap_or_default()).pop();
    newest.is_some_and(|it| it["metadata"]["ownerReferences"] != pod["metadata"]["ownerReferences"])
}

/// The StatefulSets and the unfinished Jobs that have no pod.
fn without_pod(objects: &Objects) -> impl Iterator<Item = &Value> {
    let sets = objects.of_nodes(STATEFUL_SET).into_iter();
    let sets = sets.filter(|(id, _)| !objects.of_kind(POD).any(|pod| node_of(pod) == Some(*id)));

    let jobs = [HOOK, ROLLOUT].into_iter().flat_map(|app| objects.of_app(JOB, app));
    let jobs = jobs.filter(|job| {
        let has_pod = objects.of_kind(POD).any(|pod| label(pod, "job-name") == Some(name_of(job)));
        !has_pod && !has_condition(job, "Complete") && !has_condition(job, "Failed")
    });
    sets.map(|(_, set)| set).chain(jobs)
}

/// Whether a pod will not run by itself: it has no machine, or keeps failing. A lost machine's pod
/// stays terminating, and one whose disk is gone stays pending.
pub(super) fn is_stuck(pod: &Value) -> bool {
    let created = text(&pod["metadata"]["creationTimestamp"]).parse::<Timestamp>();
    let is_old = created.is_ok_and(|time| time.duration_until(Timestamp::now()) > STARTS_WITHIN);
    let stays_pending = is_old && pod["status"]["phase"] == "Pending";

    stays_pending || is_terminating(pod) || matches!(trouble(pod), Some((Kind::Stuck, _)))
}

/// What the status of a pod shows of [`of_pod`].
fn trouble(pod: &Value) -> Option<(Kind, String)> {
    let status = &pod["status"];
    if is_terminating(pod) {
        return Some((Kind::Unready, "is terminating".to_owned()));
    }
    if is_ready(pod) || status["phase"] == "Succeeded" {
        return None;
    }

    let unscheduled =
        items(&status["conditions"]).find(|it| it["type"] == "PodScheduled" && it["status"] == "False");
    if let Some(condition) = unscheduled {
        return Some((Kind::Stuck, format!("has no machine: {}", text(&condition["message"]))));
    }

    for container in items(&status["initContainerStatuses"]).chain(items(&status["containerStatuses"])) {
        let failed = [&container["state"], &container["lastState"]].map(|state| &state["terminated"]);
        let failed = failed.into_iter().find(|end| end["exitCode"].as_i64().is_some_and(|code| code != 0));

        // The chart lets Kubernetes keep the end of a failed container's log as its message.
        if let Some(end) = failed.filter(|_| container["ready"] != true) {
            let (reason, log) = (text(&end["reason"]), text(&end["message"]).trim());
            return Some((Kind::Stuck, format!("has failed ({reason}): {log}")));
        }

        let waiting = &container["state"]["waiting"];
        if let Some(reason) = waiting["reason"].as_str().filter(|reason| !STARTING.contains(reason)) {
            let kind = if NO_IMAGE.contains(&reason) { Kind::Refused } else { Kind::Stuck };
            return Some((kind, format!("has not started: {reason} {}", text(&waiting["message"]))));
        }
    }

    Some(match text(&status["phase"]) {
        "Pending" => (Kind::Pending, "is pending".to_owned()),
        phase => (Kind::Unready, format!("is {phase}, and not ready")),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(kind: &str, name: &str, status: Value) -> Value {
        let labels = json!({"app": NODE, "secrets.pi/node": "4"});
        let mut object = json!({"kind": kind, "metadata": {"name": name, "uid": name, "labels": labels}});
        object["status"] = status;
        object
    }

    fn warning(uid: &str, minute: u8, message: &str) -> Value {
        let time = format!("2027-01-01T00:{minute:02}:00Z");
        json!({"involvedObject": {"uid": uid}, "lastTimestamp": time, "message": message})
    }

    fn causes(objects: &[&Value], warnings: &[Value]) -> Vec<(Kind, String)> {
        let objects = Objects(objects.iter().copied().cloned().collect());
        find(&objects, warnings).into_iter().map(|cause| (cause.kind, cause.to_string())).collect()
    }

    #[test]
    fn the_latest_refusal_counts_only_while_the_pod_is_missing() {
        let set = object(STATEFUL_SET, "pi-node-4", Value::Null);
        let warnings =
            [warning("pi-node-4", 2, "quota"), warning("pi-node-4", 1, "old"), warning("x", 3, "other")];
        assert_eq!(
            causes(&[&set], &warnings),
            [(Kind::Refused, "statefulset/pi-node-4 gets no pod: quota".into())]
        );

        let ready = object(POD, "pi-node-4-0", json!({"conditions": [{"type": "Ready", "status": "True"}]}));
        assert_eq!(causes(&[&set, &ready], &warnings), []);
    }

    #[test]
    fn a_waiting_container_is_pending_stuck_or_without_its_image() {
        let waiting = |reason| {
            let container = json!({"state": {"waiting": {"reason": reason}}});
            object(POD, "pod", json!({"phase": "Pending", "containerStatuses": [container]}))
        };
        assert_eq!(causes(&[&waiting("ImagePullBackOff")], &[])[0].0, Kind::Refused);
        assert_eq!(causes(&[&waiting("CreateContainerConfigError")], &[])[0].0, Kind::Stuck);

        let corrected = object(STATEFUL_SET, "pi-node-4", json!({"updateRevision": "later"}));
        assert_eq!(causes(&[&corrected, &waiting("ImagePullBackOff")], &[])[0].0, Kind::Unready);

        let creating = waiting("ContainerCreating");
        assert_eq!(causes(&[&creating], &[]), [(Kind::Pending, "pod/pod is pending".into())]);
        let unmounted = causes(&[&creating], &[warning("pod", 0, "secret not found")]);
        assert_eq!(unmounted, [(Kind::Stuck, "pod/pod has not started: secret not found".into())]);
    }

    #[test]
    fn a_pending_pod_is_stuck_only_after_its_time_to_start() {
        let pod = |created: Timestamp| json!({"metadata": {"creationTimestamp": created.to_string()}, "status": {"phase": "Pending"}});
        assert!(is_stuck(&pod(Timestamp::UNIX_EPOCH)));
        assert!(!is_stuck(&pod(Timestamp::MAX)));
    }
}
