//! Pods, and the kubelets that run them.

use pi_proto::nodes::v1::watch_response::Event;
use pi_proto::nodes::v1::{
    HeartbeatRequest, ListRequest, Node, RegisterRequest, ReportPodRequest, WatchRequest, WatchResponse,
};
use pi_proto::pods::v1::{CreateRequest, GetRequest, Pod, PodStatus};
use pi_proto::secrets::v1 as secrets;
use tonic::Streaming;

use super::*;

/// The instance id of the kubelets in these tests.
pub const INSTANCE: &str = "0190163d-8694-4000-8000-000000000001";

/// Creates a kubelet credential for a machine.
pub async fn kubelet(node: &Harness, machine: &str) -> Holder {
    let holder = Holder::new();
    node.create_credential(holder.create_request("kubelet", kubelet_grant(machine))).await.unwrap();
    holder
}

pub async fn register(node: &Harness, kubelet: &Holder, machine: &str, labels: &[(&str, &str)]) {
    let request = RegisterRequest {
        region: REGION.into(),
        node_name: machine.into(),
        labels: map(labels),
        pods_max: 10,
        instance: INSTANCE.into(),
        ..Default::default()
    };
    node.machines().register(kubelet.sign(request)).await.expect("register");
}

pub fn heartbeat_request(machine: &str, instance: &str) -> HeartbeatRequest {
    HeartbeatRequest { region: REGION.into(), node_name: machine.into(), instance: instance.into() }
}

pub fn machine_watch_request(machine: &str, instance: &str) -> WatchRequest {
    WatchRequest { region: REGION.into(), node_name: machine.into(), instance: instance.into() }
}

pub fn report_request(pod: &Pod, status: PodStatus) -> ReportPodRequest {
    ReportPodRequest {
        region: REGION.into(),
        tenant: "acme".into(),
        namespace: pod.namespace.clone(),
        name: pod.name.clone(),
        uid: pod.uid.clone(),
        status: Some(status),
        events: Vec::new(),
        instance: INSTANCE.into(),
    }
}

pub async fn list_machines(node: &Harness) -> Vec<Node> {
    let request = ListRequest { region: REGION.into(), ..Default::default() };
    node.machines().list(operator(request)).await.unwrap().into_inner().nodes
}

/// The next event of a kubelet's watch, except progress, as a short text.
pub async fn next_event(stream: &mut Streaming<WatchResponse>) -> String {
    loop {
        return match next_message(stream).await.event.unwrap() {
            Event::Begin(_) => "begin".to_owned(),
            Event::Pod(it) => format!("pod {}", it.pod.unwrap().name),
            Event::GonePod(_) => "gone".to_owned(),
            Event::Secret(it) => {
                assert_eq!(it.registries, ["https://index.docker.io/v1/"]);
                format!("secret {} {}", it.name, it.generation)
            }
            Event::AbsentSecret(it) => format!("absent {}", it.name),
            Event::Synced(_) => "synced".to_owned(),
            Event::Progress(_) => continue,
        };
    }
}

/// Creates a pod of tenant acme that needs the secret `key`. `more` continues its specification.
pub async fn create_pod(node: &Harness, name: &str, more: &str) -> Pod {
    let manifest = format!(
        r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"{name}"}},"spec":{{"containers":[{{"name":"c","image":"r.example.com/a"}}],"imagePullSecrets":[{{"name":"key"}}]{more}}}}}"#
    );
    let request = CreateRequest { region: REGION.into(), manifest, ..Default::default() };
    node.pods().create(tenant("acme", request)).await.unwrap().into_inner().pod.unwrap()
}

pub async fn get_pod(node: &Harness, name: &str) -> Pod {
    let request = GetRequest { region: REGION.into(), name: name.into(), ..Default::default() };
    node.pods().get(tenant("acme", request)).await.unwrap().into_inner().pod.unwrap()
}

pub async fn wait_for_pod(node: &Harness, name: &str, is_wanted: impl Fn(&Pod) -> bool) -> Pod {
    wait_for("change the pod", || get_pod(node, name), is_wanted).await
}

pub fn machine_of(pod: &Pod) -> String {
    pod.status.clone().unwrap().node_name
}

/// A pod's manifest, which names `namespace` unless that is empty.
pub fn manifest_in(name: &str, namespace: &str) -> String {
    let mut pod = serde_json::json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"containers": [{"name": "c", "image": "r.example.com/a:v1"}]}});
    if !namespace.is_empty() {
        pod["metadata"]["namespace"] = namespace.into();
    }
    pod.to_string()
}

/// Creates a secret and a pod of tenant acme.
pub async fn fill(node: &Harness, namespace: &str, name: &str) {
    let secret = secrets::CreateRequest { namespace: namespace.into(), ..create_request(name) };
    node.create_with(secret).await.unwrap();

    let manifest = manifest_in(name, namespace);
    let pod = CreateRequest { region: REGION.into(), manifest, ..Default::default() };
    node.pods().create(tenant("acme", pod)).await.unwrap();
}
