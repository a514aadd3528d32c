//! Machines: registration, heartbeats, scheduling, and the permissions and watches of kubelets.

use std::time::{Duration, Instant};

use pi_node::config::Limits;
use pi_proto::admin::v1::create_credential_request::Grant;
use pi_proto::admin::v1::{CreateCredentialRequest, KubeletGrant};
use pi_proto::nodes::v1::nodes_client::NodesClient;
use pi_proto::nodes::v1::watch_response::Event;
use pi_proto::nodes::v1::{
    HeartbeatRequest, ListRequest, RegisterRequest, ReportPodRequest, WatchRequest, WatchResponse,
};
use pi_proto::pods::v1::pods_client::PodsClient;
use pi_proto::pods::v1::{CreateRequest, DeleteRequest, GetRequest, Phase, Pod, PodStatus};
use pi_proto::secrets::v1::{AccessImageRequest, AccessRequest, UpdateRequest};
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use crate::harness::*;

/// The instance id of the kubelets in these tests.
pub const INSTANCE: &str = "0190163d-8694-4000-8000-000000000001";

pub fn nodes(node: &Harness) -> NodesClient<Channel> {
    NodesClient::new(node.channel.clone())
}

pub fn pods(node: &Harness) -> PodsClient<Channel> {
    PodsClient::new(node.channel.clone())
}

/// Creates a kubelet credential for a machine.
pub async fn kubelet(node: &Harness, machine: &str) -> Holder {
    let holder = Holder::new();
    let request = CreateCredentialRequest {
        region: REGION.into(),
        access_key_id: holder.id.to_string(),
        public_key: holder.public_key.as_bytes().to_vec(),
        principal: "kubelet".into(),
        grant: Some(Grant::Kubelet(KubeletGrant { node_name: machine.into() })),
    };
    node.credentials().create_credential(operator(request)).await.expect("create a credential");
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
    nodes(node).register(kubelet.sign(request)).await.expect("register");
}

pub async fn create(node: &Harness, name: &str, more: &str) -> Pod {
    let manifest = format!(
        r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"{name}"}},"spec":{{"containers":[{{"name":"c","image":"r.example.com/a"}}],"imagePullSecrets":[{{"name":"key"}}]{more}}}}}"#
    );
    let request = CreateRequest { region: REGION.into(), manifest, ..Default::default() };
    pods(node).create(tenant("acme", request)).await.unwrap().into_inner().pod.unwrap()
}

pub async fn get(node: &Harness, name: &str) -> Pod {
    let request = GetRequest { region: REGION.into(), name: name.into(), ..Default::default() };
    pods(node).get(tenant("acme", request)).await.unwrap().into_inner().pod.unwrap()
}

/// Waits until the pod satisfies `wanted`.
pub async fn wait_for_pod(node: &Harness, name: &str, wanted: impl Fn(&Pod) -> bool) -> Pod {
    let give_up = Instant::now() + PATIENCE;
    loop {
        let pod = get(node, name).await;
        if wanted(&pod) {
            return pod;
        }
        assert!(Instant::now() < give_up, "{pod:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub fn machine_of(pod: &Pod) -> String {
    pod.status.clone().unwrap().node_name
}

fn access(pod: &Pod, name: &str) -> AccessRequest {
    AccessRequest {
        region: REGION.into(),
        namespace: "default".into(),
        name: name.into(),
        tenant: "acme".into(),
        pod_uid: pod.uid.clone(),
    }
}

pub fn code_and_reason(status: &Status) -> (Code, Option<String>) {
    (status.code(), pi_proto::status::decode(status).reason)
}

fn forbidden() -> (Code, Option<String>) {
    (Code::PermissionDenied, Some("PERMISSION_DENIED".to_owned()))
}

#[tokio::test]
async fn a_pending_pod_has_a_reason_and_is_bound_when_a_machine_fits() {
    let node = Harness::start().await;
    create(&node, "any", "").await;
    create(&node, "ssd", r#","nodeSelector":{"disk":"ssd"}"#).await;
    let why = |pod: &Pod| pod.status.clone().unwrap().conditions[0].message.clone();
    wait_for_pod(&node, "any", |pod| why(pod).starts_with("no pi-kubelet has registered in this region yet"))
        .await;

    let one = kubelet(&node, "m1").await;
    register(&node, &one, "m1", &[]).await;
    let bound = wait_for_pod(&node, "any", |pod| machine_of(pod) == "m1").await;
    assert_eq!(bound.events.last().unwrap().message, "bound to machine m1");
    let expected = "0/1 machines are available: 1 not matching the pod's nodeSelector";
    wait_for_pod(&node, "ssd", |pod| why(pod) == expected).await;

    let two = kubelet(&node, "m2").await;
    register(&node, &two, "m2", &[("disk", "ssd")]).await;
    wait_for_pod(&node, "ssd", |pod| machine_of(pod) == "m2").await;
    // The machine with the fewest pods wins, and the name breaks ties.
    create(&node, "third", "").await;
    wait_for_pod(&node, "third", |pod| machine_of(pod) == "m1").await;
    create(&node, "fourth", "").await;
    wait_for_pod(&node, "fourth", |pod| machine_of(pod) == "m2").await;
    let request = ListRequest { region: REGION.into(), ..Default::default() };
    let listed = nodes(&node).list(operator(request)).await.unwrap().into_inner().nodes;
    let listed: Vec<_> = listed.into_iter().map(|it| (it.name, it.pods, it.ready)).collect();
    assert_eq!(listed, [("m1".to_owned(), 2, true), ("m2".to_owned(), 2, true)]);
}

fn heartbeat(machine: &str) -> HeartbeatRequest {
    HeartbeatRequest { region: REGION.into(), node_name: machine.into(), instance: INSTANCE.into() }
}

/// Sends a machine's heartbeats until `work` is done.
async fn with_heartbeats<T>(
    node: &Harness,
    kubelet: &Holder,
    machine: &str,
    work: impl Future<Output = T>,
) -> T {
    let mut work = Box::pin(work);
    loop {
        nodes(node).heartbeat(kubelet.sign(heartbeat(machine))).await.unwrap();
        if let Ok(value) = tokio::time::timeout(Duration::from_millis(50), &mut work).await {
            return value;
        }
    }
}

#[tokio::test]
async fn a_heartbeat_timeout_makes_pods_unknown_until_the_kubelet_returns() {
    const ON_M1: &str = r#","nodeSelector":{"is":"one"}"#;

    let node = Harness::start_with(Limits { machine_grace_ms: 2_600, ..Limits::default() }).await;
    let (holder, other) = (kubelet(&node, "m1").await, kubelet(&node, "m2").await);
    let early = nodes(&node).heartbeat(holder.sign(heartbeat("m1"))).await.unwrap_err();
    assert_eq!(code_and_reason(&early), (Code::NotFound, Some("MACHINE_NOT_FOUND".to_owned())));

    let pod = create(&node, "a", ON_M1).await;
    create(&node, "kept", "").await;
    register(&node, &other, "m2", &[]).await;
    let lose_m1 = async {
        let kept = wait_for_pod(&node, "kept", |pod| machine_of(pod) == "m2").await;
        register(&node, &holder, "m1", &[("is", "one")]).await;
        with_heartbeats(&node, &holder, "m1", wait_for_pod(&node, "a", |pod| machine_of(pod) == "m1")).await;

        wait_for_pod(&node, "a", |pod| pod.status.clone().unwrap().phase() == Phase::Unknown).await;
        create(&node, "b", ON_M1).await;
        let why =
            "0/2 machines are available: 1 not sending heartbeats, 1 not matching the pod's nodeSelector";
        wait_for_pod(&node, "b", |pod| pod.status.clone().unwrap().conditions[0].message == why).await;
        // m2 registered before m1, so only its heartbeats have kept its pod unchanged.
        assert_eq!(get(&node, "kept").await.revision, kept.revision);
    };
    with_heartbeats(&node, &other, "m2", lose_m1).await;

    let answer = nodes(&node).heartbeat(holder.sign(heartbeat("m1"))).await.unwrap().into_inner();
    assert_eq!((answer.heartbeat_ms, answer.grace_ms), (650, 2_600));
    with_heartbeats(&node, &holder, "m1", wait_for_pod(&node, "b", |pod| machine_of(pod) == "m1")).await;
    let status = PodStatus { phase: Phase::Pending.into(), reason: "Pulling".into(), ..Default::default() };
    let report = report(&pod, status);
    assert!(nodes(&node).report_pod(holder.sign(report.clone())).await.unwrap().into_inner().changed);
    assert!(!nodes(&node).report_pod(holder.sign(report)).await.unwrap().into_inner().changed);
    let now = get(&node, "a").await.status.unwrap();
    assert_eq!((now.phase(), now.reason.as_str(), now.node_name.as_str()), (Phase::Pending, "Pulling", "m1"));
}

pub fn report(pod: &Pod, status: PodStatus) -> ReportPodRequest {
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

/// Covers every known way to bypass the rule.
#[tokio::test]
async fn a_kubelet_can_access_only_the_secrets_of_its_own_pods() {
    let node = Harness::start().await;
    let (one, two) = (kubelet(&node, "m1").await, kubelet(&node, "m2").await);
    register(&node, &one, "m1", &[("is", "one")]).await;
    register(&node, &two, "m2", &[("is", "two")]).await;
    let a = create(&node, "a", r#","nodeSelector":{"is":"one"}"#).await;
    let b = create(&node, "b", r#","nodeSelector":{"is":"two"}"#).await;
    let waits = create(&node, "waits", r#","nodeSelector":{"is":"three"}"#).await;
    wait_for_pod(&node, "a", |pod| machine_of(pod) == "m1").await;
    wait_for_pod(&node, "b", |pod| machine_of(pod) == "m2").await;

    // The kubelet may learn that a secret of its own pod is missing.
    let absent = node.secrets().access(one.sign(access(&a, "key"))).await.unwrap_err();
    assert_eq!(code_and_reason(&absent), (Code::NotFound, Some("SECRET_NOT_FOUND".to_owned())));
    node.create("key").await.unwrap();
    node.create("other").await.unwrap();
    let accessed = node.secrets().access(one.sign(access(&a, "key"))).await.unwrap().into_inner();
    assert_eq!(accessed.payload, payload("pw"));

    let of = |tenant: &str, namespace: &str, request: AccessRequest| AccessRequest {
        tenant: tenant.into(),
        namespace: namespace.into(),
        ..request
    };
    for (what, request) in [
        ("a secret that no pod of it names", access(&a, "other")),
        ("one that does not exist", access(&a, "missing")),
        ("by a pod of another machine", access(&b, "key")),
        ("by a pod that waits", access(&waits, "key")),
        (
            "by a pod that is not there",
            AccessRequest { pod_uid: uuid::Uuid::nil().to_string(), ..access(&a, "key") },
        ),
        ("in another namespace", of("acme", "prod", access(&a, "key"))),
        ("of another tenant", of("zeta", "default", access(&a, "key"))),
    ] {
        let status = node.secrets().access(one.sign(request)).await.unwrap_err();
        assert_eq!(code_and_reason(&status), forbidden(), "{what}");
        assert!(
            status.message().contains("the pi-kubelet on machine m1 cannot access"),
            "{}",
            status.message()
        );
    }
    let nameless = AccessRequest { tenant: String::new(), pod_uid: String::new(), ..access(&a, "key") };
    let status = node.secrets().access(one.sign(nameless)).await.unwrap_err();
    assert_eq!(code_and_reason(&status), forbidden(), "without a pod");
    // Only kubelets may name a tenant and a pod.
    let status = node.secrets().access(tenant("zeta", access(&a, "key"))).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);

    // The kubelet is also denied other machines, their pods, and the tenants' methods.
    let other = HeartbeatRequest { region: REGION.into(), node_name: "m2".into(), instance: INSTANCE.into() };
    assert_eq!(code_and_reason(&nodes(&node).heartbeat(one.sign(other)).await.unwrap_err()), forbidden());
    let other = WatchRequest { region: REGION.into(), node_name: "m2".into(), instance: INSTANCE.into() };
    assert_eq!(code_and_reason(&nodes(&node).watch(one.sign(other)).await.unwrap_err()), forbidden());
    for pod in [&b, &waits] {
        let report = report(pod, PodStatus::default());
        assert_eq!(
            code_and_reason(&nodes(&node).report_pod(one.sign(report)).await.unwrap_err()),
            forbidden()
        );
    }
    let list = pi_proto::secrets::v1::ListRequest { region: REGION.into(), ..Default::default() };
    assert_eq!(code_and_reason(&node.secrets().list(one.sign(list)).await.unwrap_err()), forbidden());
    let image = AccessImageRequest { region: REGION.into(), image: "alpine".into(), ..Default::default() };
    assert_eq!(
        code_and_reason(&node.secrets().access_image(one.sign(image)).await.unwrap_err()),
        forbidden()
    );
    let own = HeartbeatRequest { region: REGION.into(), node_name: "m1".into(), instance: INSTANCE.into() };
    assert_eq!(code_and_reason(&nodes(&node).heartbeat(tenant("acme", own)).await.unwrap_err()), forbidden());

    // Deleting the pod revokes the access.
    let delete = DeleteRequest { region: REGION.into(), name: "a".into(), ..Default::default() };
    pods(&node).delete(tenant("acme", delete)).await.unwrap();
    let status = node.secrets().access(one.sign(access(&a, "key"))).await.unwrap_err();
    assert_eq!(code_and_reason(&status), forbidden());
}

async fn next(stream: &mut Streaming<WatchResponse>) -> Event {
    loop {
        let message = tokio::time::timeout(PATIENCE, stream.message());
        let message = message.await.expect("a message within 10 s").unwrap().expect("the stream stays open");
        match message.event.unwrap() {
            Event::Progress(_) => {}
            event => return event,
        }
    }
}

/// The next event as a short text.
pub async fn next_event(stream: &mut Streaming<WatchResponse>) -> String {
    match next(stream).await {
        Event::Begin(_) => "begin".to_owned(),
        Event::Pod(it) => format!("pod {}", it.pod.unwrap().name),
        Event::GonePod(_) => "gone".to_owned(),
        Event::Secret(it) => {
            assert_eq!(it.registries, ["https://index.docker.io/v1/"]);
            format!("secret {} {}", it.name, it.generation)
        }
        Event::AbsentSecret(it) => format!("absent {}", it.name),
        Event::Synced(_) => "synced".to_owned(),
        Event::Progress(_) => unreachable!("skipped by `next`"),
    }
}

#[tokio::test]
async fn a_kubelets_watch_reports_its_pods_and_their_secrets() {
    let node = Harness::start().await;
    let holder = kubelet(&node, "m1").await;
    register(&node, &holder, "m1", &[]).await;
    let request = WatchRequest { region: REGION.into(), node_name: "m1".into(), instance: INSTANCE.into() };
    let mut stream = nodes(&node).watch(holder.sign(request.clone())).await.unwrap().into_inner();
    assert_eq!(next_event(&mut stream).await, "begin");
    assert_eq!(next_event(&mut stream).await, "synced");
    create(&node, "a", "").await;
    assert_eq!(next_event(&mut stream).await, "pod a");
    assert_eq!(next_event(&mut stream).await, "absent key");

    node.create("key").await.unwrap();
    assert_eq!(within_ticks(100, next_event(&mut stream)).await, "secret key 1");
    // A secret that no pod names causes no event.
    node.create("unnamed").await.unwrap();
    let update = UpdateRequest {
        region: REGION.into(),
        name: "key".into(),
        payload: Some(payload("new")),
        ..Default::default()
    };
    node.secrets().update(tenant("acme", update)).await.unwrap();
    assert_eq!(next_event(&mut stream).await, "secret key 2");
    let delete = pi_proto::secrets::v1::DeleteRequest {
        region: REGION.into(),
        name: "key".into(),
        ..Default::default()
    };
    node.secrets().delete(tenant("acme", delete)).await.unwrap();
    assert_eq!(next_event(&mut stream).await, "absent key");

    // A second stream starts with the current state.
    let mut second = nodes(&node).watch(holder.sign(request)).await.unwrap().into_inner();
    for wanted in ["begin", "pod a", "absent key", "synced"] {
        assert_eq!(next_event(&mut second).await, wanted);
    }
    let delete = DeleteRequest { region: REGION.into(), name: "a".into(), ..Default::default() };
    pods(&node).delete(tenant("acme", delete)).await.unwrap();
    assert_eq!(next_event(&mut stream).await, "gone");
    assert_eq!(next_event(&mut second).await, "gone");
}
