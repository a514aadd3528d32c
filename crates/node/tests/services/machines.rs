//! Machines: registration, heartbeats, scheduling, and the permissions and watches of kubelets.

use std::time::Duration;

use pi_node::config::Limits;
use pi_proto::pods::v1::{DeleteRequest, Phase, Pod, PodStatus};
use pi_proto::secrets::v1::AccessRequest;
use tonic::Code;

use crate::harness::*;

fn access(pod: &Pod, name: &str) -> AccessRequest {
    AccessRequest {
        region: REGION.into(),
        namespace: "default".into(),
        name: name.into(),
        tenant: "acme".into(),
        pod_uid: pod.uid.clone(),
    }
}

#[tokio::test]
async fn a_pending_pod_has_a_reason_and_is_bound_when_a_machine_fits() {
    let node = Harness::start().await;
    create_pod(&node, "any", "").await;
    create_pod(&node, "ssd", r#","nodeSelector":{"disk":"ssd"}"#).await;
    let why = |pod: &Pod| pod.status.clone().unwrap().conditions[0].message.clone();
    wait_for_pod(&node, "any", |pod| why(pod).starts_with("no pi-kubelet has registered in this region yet"))
        .await;

    let one = kubelet(&node, "m1").await;
    register(&node, &one, "m1", &[]).await;
    let bound = wait_for_pod(&node, "any", |pod| machine_of(pod) == "m1").await;
    assert_eq!(bound.events.last().unwrap().message, "bound to machine m1");
    let expected = "no machine matches the pod's nodeSelector";
    wait_for_pod(&node, "ssd", |pod| why(pod) == expected).await;

    let two = kubelet(&node, "m2").await;
    register(&node, &two, "m2", &[("disk", "ssd")]).await;
    wait_for_pod(&node, "ssd", |pod| machine_of(pod) == "m2").await;
    // The machine with the fewest pods wins, and the name breaks ties.
    create_pod(&node, "third", "").await;
    wait_for_pod(&node, "third", |pod| machine_of(pod) == "m1").await;
    create_pod(&node, "fourth", "").await;
    wait_for_pod(&node, "fourth", |pod| machine_of(pod) == "m2").await;
    let listed = list_machines(&node).await;
    let listed: Vec<_> = listed.into_iter().map(|it| (it.name, it.pods, it.ready)).collect();
    assert_eq!(listed, [("m1".to_owned(), 2, true), ("m2".to_owned(), 2, true)]);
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
        node.machines().heartbeat(kubelet.sign(heartbeat_request(machine, INSTANCE))).await.unwrap();
        if let Ok(value) = tokio::time::timeout(Duration::from_millis(50), &mut work).await {
            return value;
        }
    }
}

#[tokio::test]
async fn a_heartbeat_timeout_makes_pods_unknown_until_the_kubelet_returns() {
    const ON_M1: &str = r#","nodeSelector":{"is":"one"}"#;

    // The node measures heartbeats on the system's clock, so the timeout must outlast a pause.
    let node = Harness::start_with(Limits { machine_grace_ms: 6_000, ..Limits::default() }).await;
    let (holder, other) = (kubelet(&node, "m1").await, kubelet(&node, "m2").await);
    let refused = node.machines().heartbeat(holder.sign(heartbeat_request("m1", INSTANCE))).await;
    assert_refused(refused, Code::NotFound, "MACHINE_NOT_FOUND");

    let pod = create_pod(&node, "a", ON_M1).await;
    create_pod(&node, "kept", "").await;
    register(&node, &other, "m2", &[]).await;
    let lose_m1 = async {
        let kept = wait_for_pod(&node, "kept", |pod| machine_of(pod) == "m2").await;
        register(&node, &holder, "m1", &[("is", "one")]).await;
        with_heartbeats(&node, &holder, "m1", wait_for_pod(&node, "a", |pod| machine_of(pod) == "m1")).await;

        wait_for_pod(&node, "a", |pod| pod.status.clone().unwrap().phase() == Phase::Unknown).await;
        create_pod(&node, "b", ON_M1).await;
        let why = "no machine that could run the pod is sending heartbeats";
        wait_for_pod(&node, "b", |pod| pod.status.clone().unwrap().conditions[0].message == why).await;
        // m2 registered before m1, so only its heartbeats have kept its pod unchanged.
        assert_eq!(get_pod(&node, "kept").await.revision, kept.revision);
    };
    with_heartbeats(&node, &other, "m2", lose_m1).await;

    let answer =
        node.machines().heartbeat(holder.sign(heartbeat_request("m1", INSTANCE))).await.unwrap().into_inner();
    assert_eq!((answer.heartbeat_ms, answer.grace_ms), (1_500, 6_000));
    with_heartbeats(&node, &holder, "m1", wait_for_pod(&node, "b", |pod| machine_of(pod) == "m1")).await;
    let status = PodStatus { phase: Phase::Pending.into(), reason: "Pulling".into(), ..Default::default() };
    let report = report_request(&pod, status);
    assert!(node.machines().report_pod(holder.sign(report.clone())).await.unwrap().into_inner().changed);
    assert!(!node.machines().report_pod(holder.sign(report)).await.unwrap().into_inner().changed);
    let now = get_pod(&node, "a").await.status.unwrap();
    assert_eq!((now.phase(), now.reason.as_str(), now.node_name.as_str()), (Phase::Pending, "Pulling", "m1"));
}

/// Covers every known way to bypass the rule.
#[tokio::test]
async fn a_kubelet_can_access_only_the_secrets_of_its_own_pods() {
    let node = Harness::start().await;
    let (one, two) = (kubelet(&node, "m1").await, kubelet(&node, "m2").await);
    register(&node, &one, "m1", &[("is", "one")]).await;
    register(&node, &two, "m2", &[("is", "two")]).await;
    let a = create_pod(&node, "a", r#","nodeSelector":{"is":"one"}"#).await;
    let b = create_pod(&node, "b", r#","nodeSelector":{"is":"two"}"#).await;
    let waits = create_pod(&node, "waits", r#","nodeSelector":{"is":"three"}"#).await;
    wait_for_pod(&node, "a", |pod| machine_of(pod) == "m1").await;
    wait_for_pod(&node, "b", |pod| machine_of(pod) == "m2").await;

    // The kubelet may learn that a secret of its own pod is missing.
    let refused = node.secrets().access(one.sign(access(&a, "key"))).await;
    assert_refused(refused, Code::NotFound, "SECRET_NOT_FOUND");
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
        let refused = node.secrets().access(one.sign(request)).await;
        assert!(refused.is_err(), "{what}");
        let message = assert_forbidden(refused).message;
        assert!(message.contains("the pi-kubelet on machine m1 cannot access"), "{what}: {message}");
    }
    let nameless = AccessRequest { tenant: String::new(), pod_uid: String::new(), ..access(&a, "key") };
    assert_forbidden(node.secrets().access(one.sign(nameless)).await);
    // Only kubelets may name a tenant and a pod.
    let status = node.secrets().access(tenant("zeta", access(&a, "key"))).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);

    // The kubelet is also denied other machines, their pods, and the tenants' methods.
    let other = heartbeat_request("m2", INSTANCE);
    assert_forbidden(node.machines().heartbeat(one.sign(other)).await);
    let other = machine_watch_request("m2", INSTANCE);
    assert_forbidden(node.machines().watch(one.sign(other)).await);
    for pod in [&b, &waits] {
        let report = report_request(pod, PodStatus::default());
        assert_forbidden(node.machines().report_pod(one.sign(report)).await);
    }
    assert_forbidden(node.secrets().list(one.sign(list_request())).await);
    assert_forbidden(node.secrets().access_image(one.sign(image_request("alpine", &[]))).await);
    let own = heartbeat_request("m1", INSTANCE);
    assert_forbidden(node.machines().heartbeat(tenant("acme", own)).await);

    // Deleting the pod revokes the access.
    let delete = DeleteRequest { region: REGION.into(), name: "a".into(), ..Default::default() };
    node.pods().delete(tenant("acme", delete)).await.unwrap();
    assert_forbidden(node.secrets().access(one.sign(access(&a, "key"))).await);
}

#[tokio::test]
async fn a_kubelets_watch_reports_its_pods_and_their_secrets() {
    let node = Harness::start().await;
    let holder = kubelet(&node, "m1").await;
    register(&node, &holder, "m1", &[]).await;
    let request = machine_watch_request("m1", INSTANCE);
    let mut stream = node.machines().watch(holder.sign(request.clone())).await.unwrap().into_inner();
    assert_eq!(next_event(&mut stream).await, "begin");
    assert_eq!(next_event(&mut stream).await, "synced");
    create_pod(&node, "a", "").await;
    for wanted in ["absent key", "pod a", "absent key"] {
        assert_eq!(next_event(&mut stream).await, wanted);
    }

    node.create("key").await.unwrap();
    assert_eq!(within_ticks(100, next_event(&mut stream)).await, "secret key 1");
    // A secret that no pod names causes no event.
    node.create("unnamed").await.unwrap();
    node.set_password("key", "new").await;
    assert_eq!(next_event(&mut stream).await, "secret key 2");
    node.delete("key").await;
    assert_eq!(next_event(&mut stream).await, "absent key");

    // A second stream starts with the current state.
    let mut second = node.machines().watch(holder.sign(request)).await.unwrap().into_inner();
    for wanted in ["begin", "absent key", "pod a", "absent key", "synced"] {
        assert_eq!(next_event(&mut second).await, wanted);
    }
    let delete = DeleteRequest { region: REGION.into(), name: "a".into(), ..Default::default() };
    node.pods().delete(tenant("acme", delete)).await.unwrap();
    assert_eq!(next_event(&mut stream).await, "gone");
    assert_eq!(next_event(&mut second).await, "gone");
}
