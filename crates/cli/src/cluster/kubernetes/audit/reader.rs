//! A *reader* is a pod in which `pi cluster audit` reads a volume whose node does not run.
//!
//! **Invariants:**
//! - A reader mounts the volume read-only, gets no key and no token, and starts no server.
//! - No Service, disruption budget or Job of the chart takes it for a node.
//! - It belongs to a Job that Kubernetes ends and deletes by itself, in case `pi` is killed.

use std::cell::Cell;
use std::time::{Duration, Instant};

use pi_cluster_file::Kubernetes;
use serde_json::{Value, json};

use super::super::causes::{self, Kind};
use super::super::kubectl::Kubectl;
use super::super::objects::{Objects, POD, STATEFUL_SET};
use super::VOLUME;
use crate::cluster::workload::{CONFIG_ANNOTATION, is_ready, is_terminating, items, name_of, pod_spec, text};
use crate::context::Context;
use crate::failure::{Failure, Result};

const APP: &str = "pi-audit";
/// The label that distinguishes the readers of concurrent commands.
const RUN_LABEL: &str = "secrets.pi/audit";
/// A reader ends by itself after this many times `--wait`.
const LIFETIME_WAITS: u64 = 30;
const POLL_EVERY: Duration = Duration::from_secs(1);

/// The readers of one command in one region.
pub(super) struct Readers {
    pub kubectl: Kubectl,
    pub wait: Duration,
    /// The value of [`RUN_LABEL`].
    run: String,
    may_exist: Cell<bool>,
}

impl Readers {
    pub(super) fn new(kubectl: Kubectl, wait: Duration) -> Self {
        let run = format!("{:08x}", u128::from_le_bytes(pi_runtime::random::bytes()) >> 96);
        Self { kubectl, wait, run, may_exist: Cell::new(false) }
    }

    /// Starts the reader of a node's claim, and returns its running pod.
    pub(super) async fn start(&self, id: u64, claim: &Value, objects: &Objects) -> Result<Value> {
        let sets = objects.of_nodes(STATEFUL_SET);
        let template = sets.values().next_back().ok_or_else(|| {
            Failure::local("the namespace has no node's StatefulSet, whose image could read the volume")
                .advise("Deploy or restore the region first")
        })?;
        let mut job = job(id, name_of(claim), template, &self.run, self.lifetime_s());

        // A volume attaches to one machine, so a reader elsewhere would keep its node down.
        if sets.contains_key(&id) {
            let pod = objects.of_nodes(POD).remove(&id).filter(|pod| !is_terminating(pod));
            let machine = pod.and_then(|pod| pod["spec"]["nodeName"].as_str()).ok_or_else(|| {
                Failure::local(format!("node {id} has no pod on a machine"))
                    .advise("Repeat the command when it has one, or when you have replaced the node")
            })?;
            job["spec"]["template"]["spec"]["nodeName"] = machine.into();
        }

        self.may_exist.set(true);
        let create = ["create", "--filename=-", "--output=jsonpath={.metadata.uid}"];
        job["metadata"]["uid"] =
            self.kubectl.run_with_input(&create, job.to_string().as_bytes()).await?.into();
        self.wait_for_pod(&job).await
    }

    /// Deletes all readers, and waits until their pods are gone.
    pub(super) async fn delete(&self, cx: &Context) {
        if !self.may_exist.get() {
            return;
        }
        let selector = format!("--selector={RUN_LABEL}={}", self.run);
        if let Err(failure) = self.kubectl.run(&["delete", "jobs", &selector, "--cascade=foreground"]).await {
            cx.warn(&format!(
                "cannot delete the pods that read volumes: {failure}\nThey end by themselves within {} s. To delete \
                 them now: {}",
                self.lifetime_s(),
                self.kubectl.advice(&format!("delete jobs {selector}"))
            ));
        }
    }

    fn lifetime_s(&self) -> u64 {
        LIFETIME_WAITS * self.wait.as_secs().max(1)
    }

    async fn wait_for_pod(&self, job: &Value) -> Result<Value> {
        let (begun, selector) = (Instant::now(), format!("--selector=job-name={}", name_of(job)));
        loop {
            tokio::time::sleep(POLL_EVERY).await;
            let pod = self.kubectl.get(&["pods", &selector]).await?.pop();
            if let Some(pod) = pod.as_ref().filter(|pod| is_ready(pod)) {
                return Ok(pod.clone());
            }

            let warnings =
                self.kubectl.get(&["events", "--field-selector=type=Warning"]).await.unwrap_or_default();
            let cause = match &pod {
                Some(pod) => causes::of_pod(pod, &warnings),
                None => Some(causes::of_missing_pod(job, &warnings)),
            };
            let Some(cause) = cause else { continue };
            if cause.kind == Kind::Refused {
                return Err(Failure::local(cause.to_string()));
            }
            if begun.elapsed() >= self.wait {
                let waited = self.wait.as_secs();
                return Err(
                    Failure::local(format!("after {waited} s, {cause}")).advise("To wait longer, add --wait")
                );
            }
        }
    }
}

/// The Job of a reader. It has the image, the user and the machines of the StatefulSet `set`,
/// so the namespace's policies accept it as they accept the nodes.
fn job(id: u64, claim: &str, set: &Value, run: &str, lifetime_s: u64) -> Value {
    let node = pod_spec(set);
    let is_own = |it: &&Value| ["node", "held"].contains(&text(&it["name"]));
    let container = items(&node["containers"]).find(is_own).unwrap_or(&Value::Null);

    let mut metadata = set["spec"]["template"]["metadata"].clone();
    for (kind, name) in [("labels", Kubernetes::NODE_LABEL), ("annotations", CONFIG_ANNOTATION)] {
        metadata[kind].as_object_mut().and_then(|entries| entries.remove(name));
    }
    metadata["labels"]["app"] = APP.into();
    metadata["labels"][RUN_LABEL] = run.into();

    let reader = json!({
        "name": "held",
        "command": ["pi-region", "pod", "hold"],
        "image": container["image"],
        "imagePullPolicy": container["imagePullPolicy"],
        "securityContext": container["securityContext"],
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": container["resources"]["limits"]},
        "volumeMounts": [
            {"name": "data", "mountPath": VOLUME, "readOnly": true},
            {"name": "tmp", "mountPath": "/tmp"},
        ],
    });
    let pod = json!({
        "containers": [reader],
        "volumes": [
            {"name": "data", "persistentVolumeClaim": {"claimName": claim, "readOnly": true}},
            // After a power cut, the heads are read from a repaired copy of the database's log.
            {"name": "tmp", "emptyDir": {}},
        ],
        "restartPolicy": "Never",
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "terminationGracePeriodSeconds": 1,
        "securityContext": node["securityContext"],
        "imagePullSecrets": node["imagePullSecrets"],
        "nodeSelector": node["nodeSelector"],
        "tolerations": node["tolerations"],
        "affinity": {"nodeAffinity": node["affinity"]["nodeAffinity"]},
    });
    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": format!("{APP}-{id}-{run}"), "labels": metadata["labels"]},
        "spec": {
            "backoffLimit": 0,
            "activeDeadlineSeconds": lifetime_s,
            "ttlSecondsAfterFinished": 0,
            "template": {"metadata": metadata, "spec": pod},
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_gets_only_a_read_only_volume_and_is_no_node() {
        let node =
            json!({"name": "node", "image": "pi:1", "env": [{"name": "KEY"}], "command": ["pi-region"]});
        let set = json!({"spec": {"template": {
            "metadata": {"labels": {"app": "pi-region", Kubernetes::NODE_LABEL: "4"}},
            "spec": {"containers": [node], "volumes": [{"name": "keys", "secret": {"secretName": "pi-node-4"}}]},
        }}});
        let job = job(2, "data-pi-node-2-0", &set, "run", 60);
        let (pod, labels) = (pod_spec(&job), &job["spec"]["template"]["metadata"]["labels"]);

        let claim = json!({"claimName": "data-pi-node-2-0", "readOnly": true});
        let volumes =
            json!([{"name": "data", "persistentVolumeClaim": claim}, {"name": "tmp", "emptyDir": {}}]);
        assert_eq!(pod["volumes"], volumes);
        assert_eq!(*labels, json!({"app": APP, RUN_LABEL: "run"}));

        let reader = &pod["containers"][0];
        assert_eq!(reader["volumeMounts"][0], json!({"name": "data", "mountPath": VOLUME, "readOnly": true}));
        assert_eq!(
            (&reader["command"], &reader["env"]),
            (&json!(["pi-region", "pod", "hold"]), &Value::Null)
        );
    }
}
