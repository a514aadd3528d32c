//! The Kubernetes client of `pi cluster rollout`, which runs in a Job of the Helm chart. It lists
//! and deletes the pods and the other objects of one Helm release. Each node has a StatefulSet with
//! one pod. The names and labels are those of `deploy/helm/pi-secrets`.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Method;
use pi_cluster_file::{Kubernetes, Region};
use serde_json::{Value, json};

use crate::cluster::workload::{is_observed, is_outdated, is_terminating, name_of, pod_name, runs_node};
use crate::failure::{Failure, Result};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) const CLAIMS: Kind = Kind { group: "api/v1", plural: "persistentvolumeclaims" };
pub(super) const JOBS: Kind = Kind { group: "apis/batch/v1", plural: "jobs" };
pub(super) const PODS: Kind = Kind { group: "api/v1", plural: "pods" };
pub(super) const SERVICES: Kind = Kind { group: "api/v1", plural: "services" };
pub(super) const STATEFUL_SETS: Kind = Kind { group: "apis/apps/v1", plural: "statefulsets" };

/// A kind of objects, as the paths of the API name it.
#[derive(Clone, Copy)]
pub(super) struct Kind {
    group: &'static str,
    pub plural: &'static str,
}

/// The pod of each node of the cluster file.
pub(super) type Pods = BTreeMap<u64, Pod>;

/// A node's pod. The default stands for one that is about to be created or deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Pod {
    pub uid: String,
    /// Whether its StatefulSet has a newer template.
    pub is_outdated: bool,
    /// False while the pod is pending, waits after a crash, or starts no server because the Helm
    /// value `hold` lists its node.
    pub runs_node: bool,
}

/// The namespace of a release.
pub(super) struct Namespace {
    client: kube::Client,
    name: String,
}

impl Namespace {
    /// Connects with the service account of the pod that runs this command.
    pub(super) fn in_cluster(kubernetes: &Kubernetes) -> Result<Self> {
        let config = kube::Config::incluster().map_err(|cause| {
            Failure::usage(format!("this command runs only in a Job of the Helm chart: {cause}"))
                .advise("To change a region's nodes from here: `pi cluster apply -f FILE`")
        })?;
        let client = config.try_into().map_err(|error| failed("connect to Kubernetes", &error))?;
        Ok(Self { client, name: kubernetes.namespace().to_owned() })
    }

    pub(super) async fn pods(&self, region: &Region) -> Result<Pods> {
        let sets = self.list(STATEFUL_SETS).await?;
        let pods = self.list(PODS).await?;
        let pod = |id| describe(sets.get(id)?, pods.get(id)?);
        Ok(region.nodes.keys().map(|id| (*id, pod(id).unwrap_or_default())).collect())
    }

    /// Deletes a node's pod, so that its StatefulSet creates it from the latest template. A newer
    /// pod of the same name has another uid, and is not deleted.
    pub(super) async fn delete(&self, id: u64, pod: &Pod) -> Result {
        self.delete_object(PODS, &json!({"metadata": {"name": pod_name(id), "uid": pod.uid}})).await
    }

    /// Deletes an object with its pods. A newer object of the same name has another uid, and is not
    /// deleted.
    pub(super) async fn delete_object(&self, kind: Kind, object: &Value) -> Result {
        let name = name_of(object);
        let path = format!("{}/{name}", self.path(kind));
        let uid = &object["metadata"]["uid"];
        let options = json!({"preconditions": {"uid": uid}, "propagationPolicy": "Background"}).to_string();
        self.send(&format!("delete {}/{name}", kind.plural), Method::DELETE, &path, options).await.map(drop)
    }

    /// The objects of a kind of which a node has only one, by the node's id.
    pub(super) async fn list(&self, kind: Kind) -> Result<BTreeMap<u64, Value>> {
        Ok(self.of_nodes(kind).await?.into_iter().collect())
    }

    /// The objects of a kind that belong to nodes, each with the node's id.
    pub(super) async fn of_nodes(&self, kind: Kind) -> Result<Vec<(u64, Value)>> {
        let label = Kubernetes::NODE_LABEL;
        let with_id = |item: Value| {
            let id: u64 = item["metadata"]["labels"][label].as_str()?.parse().ok()?;
            Some((id, item))
        };
        Ok(self.select(kind, label).await?.into_iter().filter_map(with_id).collect())
    }

    /// The objects that match a label selector, which must be encoded for a URL.
    pub(super) async fn select(&self, kind: Kind, selector: &str) -> Result<Vec<Value>> {
        let path = format!("{}?labelSelector={selector}", self.path(kind));
        let list = self.send(&format!("list the {}", kind.plural), Method::GET, &path, String::new()).await?;
        Ok(list["items"].as_array().cloned().unwrap_or_default())
    }

    fn path(&self, kind: Kind) -> String {
        format!("/{}/namespaces/{}/{}", kind.group, self.name, kind.plural)
    }

    async fn send(&self, action: &str, method: Method, path: &str, body: String) -> Result<Value> {
        let is_deletion = method == Method::DELETE;
        let request = http::Request::builder().method(method).uri(path);
        let request = request.header("content-type", "application/json").body(body.into_bytes());
        let sent = self.client.request(request.map_err(|error| failed(action, &error))?);
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, sent).await;
        match answer.map_err(|error| failed(action, &error))? {
            Err(kube::Error::Api(status)) if is_deletion && status.code == 404 => Ok(Value::Null),
            answer => answer.map_err(|error| failed(action, &error)),
        }
    }
}

/// `None` if the pod is being deleted, or Kubernetes has not seen the latest template yet.
fn describe(set: &Value, pod: &Value) -> Option<Pod> {
    if !is_observed(set) || is_terminating(pod) {
        return None;
    }

    Some(Pod {
        uid: pod["metadata"]["uid"].as_str()?.to_owned(),
        is_outdated: is_outdated(pod, set),
        runs_node: runs_node(pod),
    })
}

fn failed(action: &str, error: &(dyn std::error::Error + 'static)) -> Failure {
    Failure::local(format!("cannot {action}: {}", pi_runtime::causes::text(error)))
}
