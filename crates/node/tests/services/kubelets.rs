//! Competing kubelets of one machine, and the deletion of machines.

use std::time::{Duration, Instant};

use pi_node::config::Limits;
use pi_proto::nodes::v1::{
    DeleteRequest, DeleteResponse, HeartbeatRequest, ListRequest, Node, RegisterRequest, RegisterResponse,
    ReportPodRequest, WatchRequest,
};
use pi_proto::pods::v1::{Phase, PodStatus};
use pi_proto::regions::v1::GetRegionRequest;
use tonic::{Code, Status};

use crate::harness::*;
use crate::machines::{
    INSTANCE, code_and_reason, create, get, kubelet, machine_of, next_event, nodes, register, report,
    wait_for_pod,
};

const SECOND: &str = "0190163d-8694-4000-8000-000000000002";
const THIRD: &str = "0190163d-8694-4000-8000-000000000003";

/// A heartbeat timeout that no test reaches, even on a busy machine.
fn no_timeout() -> Limits {
    Limits { machine_grace_ms: 3_600_000, ..Limits::default() }
}

async fn register_instance(
    node: &Harness,
    kubelet: &Holder,
    instance: &str,
    ended: &[&str],
) -> Result<RegisterResponse, Status> {
    let request = RegisterRequest {
        region: REGION.into(),
        node_name: "m1".into(),
        pods_max: 10,
        instance: instance.into(),
        ended: ended.iter().map(|it| (*it).to_owned()).collect(),
        place: format!("vm-{}:/var/lib/pi-kubelet", &instance[35..]),
        version: "1.2.3".into(),
        ..Default::default()
    };
    nodes(node).register(kubelet.sign(request)).await.map(tonic::Response::into_inner)
}

async fn heartbeat(node: &Harness, kubelet: &Holder, instance: &str) -> Result<(), Status> {
    let (region, node_name, instance) = (REGION.into(), "m1".into(), instance.into());
    nodes(node).heartbeat(kubelet.sign(HeartbeatRequest { region, node_name, instance })).await.map(drop)
}

fn watch(instance: &str) -> WatchRequest {
    WatchRequest { region: REGION.into(), node_name: "m1".into(), instance: instance.into() }
}

fn taken() -> (Code, Option<String>) {
    (Code::FailedPrecondition, Some("MACHINE_TAKEN".to_owned()))
}

#[tokio::test]
async fn a_second_kubelet_is_refused_with_details_of_the_first() {
    let node = Harness::start_with(no_timeout()).await;
    let holder = kubelet(&node, "m1").await;
    register_instance(&node, &holder, INSTANCE, &[]).await.unwrap();
    create(&node, "a", "").await;
    let pod = wait_for_pod(&node, "a", |pod| machine_of(pod) == "m1").await;

    let refused = register_instance(&node, &holder, SECOND, &[]).await.unwrap_err();
    assert_eq!(code_and_reason(&refused), taken());
    for part in [
        "machine m1",
        "vm-1:/var/lib/pi-kubelet",
        "version 1.2.3",
        INSTANCE,
        "--kubelet OTHER",
        "3600 s after",
    ] {
        assert!(refused.message().contains(part), "{part}: {}", refused.message());
    }
    assert_eq!(code_and_reason(&heartbeat(&node, &holder, SECOND).await.unwrap_err()), taken());
    let watched = nodes(&node).watch(holder.sign(watch(SECOND))).await;
    assert_eq!(code_and_reason(&watched.unwrap_err()), taken());
    let status = PodStatus { phase: Phase::Pending.into(), reason: "Stolen".into(), ..Default::default() };
    let by_second = ReportPodRequest { instance: SECOND.into(), ..report(&pod, status) };
    let reported = nodes(&node).report_pod(holder.sign(by_second)).await;
    assert_eq!(code_and_reason(&reported.unwrap_err()), taken());
    assert_eq!(get(&node, "a").await.status.unwrap().reason, "");
    let request = GetRegionRequest { region: REGION.into(), consistency: 0 };
    let region = node.regions().get_region(holder.sign(request)).await.unwrap().into_inner();
    assert_eq!((region.tenant.as_str(), region.machine.as_str()), ("", "m1"));
    // Listing other instances as ended does not displace the active one.
    assert_eq!(
        code_and_reason(&register_instance(&node, &holder, SECOND, &[THIRD]).await.unwrap_err()),
        taken()
    );
    heartbeat(&node, &holder, INSTANCE).await.unwrap();
}

#[tokio::test]
async fn a_restarted_kubelet_takes_over_and_survives_leader_changes() {
    let node = Harness::start_with(no_timeout()).await;
    let holder = kubelet(&node, "m1").await;
    register_instance(&node, &holder, INSTANCE, &[]).await.unwrap();
    let mut stream = nodes(&node).watch(holder.sign(watch(INSTANCE))).await.unwrap().into_inner();
    assert_eq!(next_event(&mut stream).await, "begin");
    assert_eq!(next_event(&mut stream).await, "synced");

    register_instance(&node, &holder, SECOND, &[INSTANCE]).await.unwrap();
    // The replaced instance's late heartbeat is refused, and its open watch ends.
    assert_eq!(code_and_reason(&heartbeat(&node, &holder, INSTANCE).await.unwrap_err()), taken());
    let ended = within_ticks(2_000, final_status(&mut stream)).await;
    assert_eq!(code_and_reason(&ended), taken());
    heartbeat(&node, &holder, SECOND).await.unwrap();

    // A new leader has received no heartbeats yet, but must still protect the active instance.
    let node = node.restart().await;
    retry("accept the second instance's heartbeat", || heartbeat(&node, &holder, SECOND)).await;
    let node = node.restart().await;
    retry("refuse the first one", || async {
        let refused = heartbeat(&node, &holder, INSTANCE).await.unwrap_err();
        if code_and_reason(&refused) == taken() { Ok(()) } else { Err(refused) }
    })
    .await;
    assert_eq!(
        code_and_reason(&register_instance(&node, &holder, THIRD, &[INSTANCE]).await.unwrap_err()),
        taken()
    );
    register_instance(&node, &holder, THIRD, &[INSTANCE, SECOND]).await.unwrap();
}

#[tokio::test]
async fn another_kubelet_takes_over_after_the_heartbeat_timeout() {
    let node = Harness::start_with(Limits { machine_grace_ms: 400, ..Limits::default() }).await;
    let holder = kubelet(&node, "m1").await;
    register_instance(&node, &holder, INSTANCE, &[]).await.unwrap();
    retry("accept the second instance", || register_instance(&node, &holder, SECOND, &[])).await;
    // A heartbeat does not reactivate the replaced instance.
    assert_eq!(code_and_reason(&heartbeat(&node, &holder, INSTANCE).await.unwrap_err()), taken());
}

async fn delete(node: &Harness, name: &str, force: bool) -> Result<DeleteResponse, Status> {
    let request = DeleteRequest { region: REGION.into(), node_name: name.into(), force };
    nodes(node).delete(operator(request)).await.map(tonic::Response::into_inner)
}

async fn listed(node: &Harness) -> Vec<Node> {
    let request = ListRequest { region: REGION.into(), ..Default::default() };
    nodes(node).list(operator(request)).await.unwrap().into_inner().nodes
}

#[tokio::test]
async fn deleting_a_live_machine_needs_force_and_reschedules_its_pods() {
    let node = Harness::start_with(no_timeout()).await;
    let (one, two) = (kubelet(&node, "m1").await, kubelet(&node, "m2").await);
    register_instance(&node, &one, INSTANCE, &[]).await.unwrap();
    create(&node, "a", "").await;
    create(&node, "b", "").await;
    wait_for_pod(&node, "b", |pod| machine_of(pod) == "m1").await;
    let machine = listed(&node).await.remove(0);
    assert!(machine.ready && machine.kubelet_since_ms > 0, "{machine:?}");
    assert_eq!(
        (machine.pods, machine.place.as_str(), machine.version.as_str()),
        (2, "vm-1:/var/lib/pi-kubelet", "1.2.3")
    );

    let refused = delete(&node, "m1", false).await.unwrap_err();
    assert_eq!(code_and_reason(&refused), (Code::FailedPrecondition, Some("MACHINE_ALIVE".to_owned())));
    let missing = delete(&node, "m9", false).await.unwrap_err();
    assert_eq!(code_and_reason(&missing), (Code::NotFound, Some("MACHINE_NOT_FOUND".to_owned())));
    let request = DeleteRequest { region: REGION.into(), node_name: "m1".into(), force: true };
    let denied_to_kubelet = nodes(&node).delete(one.sign(request)).await.unwrap_err();
    assert_eq!(denied_to_kubelet.code(), Code::PermissionDenied);

    assert_eq!(delete(&node, "m1", true).await.unwrap().pods, 2);
    wait_for_pod(&node, "a", |pod| machine_of(pod).is_empty()).await;
    register(&node, &two, "m2", &[]).await;
    for name in ["a", "b"] {
        let pod = wait_for_pod(&node, name, |pod| machine_of(pod) == "m2").await;
        let reasons: Vec<&str> = pod.events.iter().map(|it| it.reason.as_str()).collect();
        assert!(reasons.contains(&"MachineDeleted"), "{reasons:?}");
    }
    let give_up = Instant::now() + PATIENCE;
    while listed(&node).await.len() > 1 {
        assert!(Instant::now() < give_up, "m1 is still there: {:?}", listed(&node).await);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // The deleted machine's kubelet is still running and can register again.
    let gone = heartbeat(&node, &one, INSTANCE).await.unwrap_err();
    assert_eq!(code_and_reason(&gone), (Code::NotFound, Some("MACHINE_NOT_FOUND".to_owned())));
    register_instance(&node, &one, INSTANCE, &[]).await.unwrap();
}
