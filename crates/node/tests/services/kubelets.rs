//! Competing kubelets of one machine, and the deletion of machines.

use pi_node::config::Limits;
use pi_proto::nodes::v1::{
    DeleteRequest, DeleteResponse, RegisterRequest, RegisterResponse, ReportPodRequest,
};
use pi_proto::pods::v1::{Phase, PodStatus};
use pi_proto::regions::v1::GetRegionRequest;
use pi_proto::status::Details;
use tonic::{Code, Status};

use crate::harness::*;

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
    node.machines().register(kubelet.sign(request)).await.map(tonic::Response::into_inner)
}

async fn heartbeat(node: &Harness, kubelet: &Holder, instance: &str) -> Result<(), Status> {
    node.machines().heartbeat(kubelet.sign(heartbeat_request("m1", instance))).await.map(drop)
}

#[track_caller]
fn assert_taken<T>(result: Result<T, Status>) -> Details {
    assert_refused(result, Code::FailedPrecondition, "MACHINE_TAKEN")
}

#[tokio::test]
async fn a_second_kubelet_is_refused_with_details_of_the_first() {
    let node = Harness::start_with(no_timeout()).await;
    let holder = kubelet(&node, "m1").await;
    register_instance(&node, &holder, INSTANCE, &[]).await.unwrap();
    create_pod(&node, "a", "").await;
    let pod = wait_for_pod(&node, "a", |pod| machine_of(pod) == "m1").await;

    let refused = assert_taken(register_instance(&node, &holder, SECOND, &[]).await);
    for part in [
        "machine m1",
        "vm-1:/var/lib/pi-kubelet",
        "version 1.2.3",
        INSTANCE,
        "--kubelet OTHER",
        "3600 s after",
    ] {
        assert!(refused.message.contains(part), "{part}: {}", refused.message);
    }
    assert_taken(heartbeat(&node, &holder, SECOND).await);
    let watched = node.machines().watch(holder.sign(machine_watch_request("m1", SECOND))).await;
    assert_taken(watched);
    let status = PodStatus { phase: Phase::Pending.into(), reason: "Stolen".into(), ..Default::default() };
    let by_second = ReportPodRequest { instance: SECOND.into(), ..report_request(&pod, status) };
    let reported = node.machines().report_pod(holder.sign(by_second)).await;
    assert_taken(reported);
    assert_eq!(get_pod(&node, "a").await.status.unwrap().reason, "");
    let request = GetRegionRequest { region: REGION.into(), consistency: 0 };
    let region = node.regions().get_region(holder.sign(request)).await.unwrap().into_inner();
    assert_eq!((region.tenant.as_str(), region.machine.as_str()), ("", "m1"));
    // Listing other instances as ended does not displace the active one.
    assert_taken(register_instance(&node, &holder, SECOND, &[THIRD]).await);
    heartbeat(&node, &holder, INSTANCE).await.unwrap();
}

#[tokio::test]
async fn a_restarted_kubelet_takes_over_and_survives_leader_changes() {
    let node = Harness::start_with(no_timeout()).await;
    let holder = kubelet(&node, "m1").await;
    register_instance(&node, &holder, INSTANCE, &[]).await.unwrap();
    let mut stream =
        node.machines().watch(holder.sign(machine_watch_request("m1", INSTANCE))).await.unwrap().into_inner();
    assert_eq!(next_event(&mut stream).await, "begin");
    assert_eq!(next_event(&mut stream).await, "synced");

    register_instance(&node, &holder, SECOND, &[INSTANCE]).await.unwrap();
    // The replaced instance's late heartbeat is refused, and its open watch ends.
    assert_taken(heartbeat(&node, &holder, INSTANCE).await);
    let ended = within_ticks(2_000, final_status(&mut stream)).await;
    assert_taken::<()>(Err(ended));
    heartbeat(&node, &holder, SECOND).await.unwrap();

    // A new leader has received no heartbeats yet, but must still protect the active instance.
    let node = node.restart().await;
    retry("accept the second instance's heartbeat", || heartbeat(&node, &holder, SECOND)).await;
    let node = node.restart().await;
    let refused = || async { refusal(heartbeat(&node, &holder, INSTANCE).await) };
    let is_taken = |it: &Details| it.reason.as_deref() == Some("MACHINE_TAKEN");
    assert_eq!(wait_for("refuse the first one", refused, is_taken).await.code, Code::FailedPrecondition);
    assert_taken(register_instance(&node, &holder, THIRD, &[INSTANCE]).await);
    register_instance(&node, &holder, THIRD, &[INSTANCE, SECOND]).await.unwrap();
}

#[tokio::test]
async fn another_kubelet_takes_over_after_the_heartbeat_timeout() {
    let node = Harness::start_with(Limits { machine_grace_ms: 400, ..Limits::default() }).await;
    let holder = kubelet(&node, "m1").await;
    register_instance(&node, &holder, INSTANCE, &[]).await.unwrap();
    retry("accept the second instance", || register_instance(&node, &holder, SECOND, &[])).await;
    // A heartbeat does not reactivate the replaced instance.
    assert_taken(heartbeat(&node, &holder, INSTANCE).await);
}

async fn delete(node: &Harness, name: &str, force: bool) -> Result<DeleteResponse, Status> {
    let request = DeleteRequest { region: REGION.into(), node_name: name.into(), force };
    node.machines().delete(operator(request)).await.map(tonic::Response::into_inner)
}

#[tokio::test]
async fn deleting_a_live_machine_needs_force_and_reschedules_its_pods() {
    let node = Harness::start_with(no_timeout()).await;
    let (one, two) = (kubelet(&node, "m1").await, kubelet(&node, "m2").await);
    register_instance(&node, &one, INSTANCE, &[]).await.unwrap();
    create_pod(&node, "a", "").await;
    create_pod(&node, "b", "").await;
    wait_for_pod(&node, "b", |pod| machine_of(pod) == "m1").await;
    let machine = list_machines(&node).await.remove(0);
    assert!(machine.ready && machine.kubelet_since_ms > 0, "{machine:?}");
    assert_eq!(
        (machine.pods, machine.place.as_str(), machine.version.as_str()),
        (2, "vm-1:/var/lib/pi-kubelet", "1.2.3")
    );

    assert_refused(delete(&node, "m1", false).await, Code::FailedPrecondition, "MACHINE_ALIVE");
    assert_refused(delete(&node, "m9", false).await, Code::NotFound, "MACHINE_NOT_FOUND");
    let request = DeleteRequest { region: REGION.into(), node_name: "m1".into(), force: true };
    let denied_to_kubelet = node.machines().delete(one.sign(request)).await.unwrap_err();
    assert_eq!(denied_to_kubelet.code(), Code::PermissionDenied);

    assert_eq!(delete(&node, "m1", true).await.unwrap().pods, 2);
    wait_for_pod(&node, "a", |pod| machine_of(pod).is_empty()).await;
    register(&node, &two, "m2", &[]).await;
    for name in ["a", "b"] {
        let pod = wait_for_pod(&node, name, |pod| machine_of(pod) == "m2").await;
        let reasons: Vec<&str> = pod.events.iter().map(|it| it.reason.as_str()).collect();
        assert!(reasons.contains(&"MachineDeleted"), "{reasons:?}");
    }
    wait_for("remove m1", || list_machines(&node), |machines| machines.len() == 1).await;
    // The deleted machine's kubelet is still running and can register again.
    assert_refused(heartbeat(&node, &one, INSTANCE).await, Code::NotFound, "MACHINE_NOT_FOUND");
    register_instance(&node, &one, INSTANCE, &[]).await.unwrap();
}
