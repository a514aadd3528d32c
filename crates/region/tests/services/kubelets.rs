//! Competing kubelets of one machine, and the deletion of machines.

use std::time::{Duration, Instant};

use pi_proto::nodes::v1::{
    DeleteRequest, DeleteResponse, HeartbeatRequest, ListRequest, Node, RegisterRequest, RegisterResponse,
    ReportPodRequest, WatchRequest,
};
use pi_proto::pods::v1::{Phase, PodStatus};
use pi_proto::regions::v1::GetRegionRequest;
use pi_region::config::Limits;
use tonic::{Code, Status};

use crate::harness::*;
use crate::machines::{RUN, create, denied, get, kubelet, machine_of, nodes, register, report, told, until};

const SECOND: &str = "0190163d-8694-4000-8000-000000000002";
const THIRD: &str = "0190163d-8694-4000-8000-000000000003";

/// A heartbeat timeout that no test reaches, even on a busy machine.
fn never() -> Limits {
    Limits { machine_grace_ms: 3_600_000, ..Limits::default() }
}

async fn announce(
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

async fn beat(node: &Harness, kubelet: &Holder, instance: &str) -> Result<(), Status> {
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
async fn a_second_kubelet_is_refused_and_told_who_has_the_machine() {
    let node = Harness::start_with(never()).await;
    let holder = kubelet(&node, "m1").await;
    announce(&node, &holder, RUN, &[]).await.unwrap();
    create(&node, "a", "").await;
    let pod = until(&node, "a", |pod| machine_of(pod) == "m1").await;

    let refused = announce(&node, &holder, SECOND, &[]).await.unwrap_err();
    assert_eq!(denied(&refused), taken());
    for part in
        ["machine m1", "vm-1:/var/lib/pi-kubelet", "version 1.2.3", RUN, "--kubelet OTHER", "3600 s after"]
    {
        assert!(refused.message().contains(part), "{part}: {}", refused.message());
    }
    assert_eq!(denied(&beat(&node, &holder, SECOND).await.unwrap_err()), taken());
    let watched = nodes(&node).watch(holder.sign(watch(SECOND))).await;
    assert_eq!(denied(&watched.unwrap_err()), taken());
    let status = PodStatus { phase: Phase::Pending.into(), reason: "Stolen".into(), ..Default::default() };
    let by_second = ReportPodRequest { instance: SECOND.into(), ..report(&pod, status) };
    let reported = nodes(&node).report_pod(holder.sign(by_second)).await;
    assert_eq!(denied(&reported.unwrap_err()), taken());
    assert_eq!(get(&node, "a").await.status.unwrap().reason, "");
    let request = GetRegionRequest { region: REGION.into(), consistency: 0 };
    let region = node.regions().get_region(holder.sign(request)).await.unwrap().into_inner();
    assert_eq!((region.tenant.as_str(), region.machine.as_str()), ("", "m1"));
    // Listing other instances as ended does not displace the active one.
    assert_eq!(denied(&announce(&node, &holder, SECOND, &[THIRD]).await.unwrap_err()), taken());
    beat(&node, &holder, RUN).await.unwrap();
}

#[tokio::test]
async fn a_restarted_kubelet_follows_the_one_before_at_once_and_a_new_leader_keeps_to_it() {
    let node = Harness::start_with(never()).await;
    let holder = kubelet(&node, "m1").await;
    announce(&node, &holder, RUN, &[]).await.unwrap();
    let mut stream = nodes(&node).watch(holder.sign(watch(RUN))).await.unwrap().into_inner();
    assert_eq!(told(&mut stream).await, "begin");
    assert_eq!(told(&mut stream).await, "synced");

    announce(&node, &holder, SECOND, &[RUN]).await.unwrap();
    // The replaced instance's late heartbeat is refused, and its open watch ends.
    assert_eq!(denied(&beat(&node, &holder, RUN).await.unwrap_err()), taken());
    let ended = within_ticks(2_000, final_status(&mut stream)).await;
    assert_eq!(denied(&ended), taken());
    beat(&node, &holder, SECOND).await.unwrap();

    // A new leader has received no heartbeats yet, but must still protect the active instance.
    let node = node.restart().await;
    retry("hear the second one", || beat(&node, &holder, SECOND)).await;
    let node = node.restart().await;
    retry("refuse the first one", || async {
        let refused = beat(&node, &holder, RUN).await.unwrap_err();
        if denied(&refused) == taken() { Ok(()) } else { Err(refused) }
    })
    .await;
    assert_eq!(denied(&announce(&node, &holder, THIRD, &[RUN]).await.unwrap_err()), taken());
    announce(&node, &holder, THIRD, &[RUN, SECOND]).await.unwrap();
}

#[tokio::test]
async fn another_kubelet_takes_the_place_of_one_that_is_silent_for_the_grace() {
    let node = Harness::start_with(Limits { machine_grace_ms: 400, ..Limits::default() }).await;
    let holder = kubelet(&node, "m1").await;
    announce(&node, &holder, RUN, &[]).await.unwrap();
    retry("let the second one in", || announce(&node, &holder, SECOND, &[])).await;
    // A heartbeat does not reactivate the replaced instance.
    assert_eq!(denied(&beat(&node, &holder, RUN).await.unwrap_err()), taken());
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
async fn the_pods_of_a_deleted_machine_wait_for_another_one_and_no_living_machine_is_deleted_by_mistake() {
    let node = Harness::start_with(never()).await;
    let (one, two) = (kubelet(&node, "m1").await, kubelet(&node, "m2").await);
    announce(&node, &one, RUN, &[]).await.unwrap();
    create(&node, "a", "").await;
    create(&node, "b", "").await;
    until(&node, "b", |pod| machine_of(pod) == "m1").await;
    let machine = listed(&node).await.remove(0);
    assert!(machine.ready && machine.kubelet_since_ms > 0, "{machine:?}");
    assert_eq!(
        (machine.pods, machine.place.as_str(), machine.version.as_str()),
        (2, "vm-1:/var/lib/pi-kubelet", "1.2.3")
    );

    let refused = delete(&node, "m1", false).await.unwrap_err();
    assert_eq!(denied(&refused), (Code::FailedPrecondition, Some("MACHINE_ALIVE".to_owned())));
    let missing = delete(&node, "m9", false).await.unwrap_err();
    assert_eq!(denied(&missing), (Code::NotFound, Some("MACHINE_NOT_FOUND".to_owned())));
    let request = DeleteRequest { region: REGION.into(), node_name: "m1".into(), force: true };
    let denied_to_kubelet = nodes(&node).delete(one.sign(request)).await.unwrap_err();
    assert_eq!(denied_to_kubelet.code(), Code::PermissionDenied);

    assert_eq!(delete(&node, "m1", true).await.unwrap().pods, 2);
    until(&node, "a", |pod| machine_of(pod).is_empty()).await;
    register(&node, &two, "m2", &[]).await;
    for name in ["a", "b"] {
        let pod = until(&node, name, |pod| machine_of(pod) == "m2").await;
        let told: Vec<&str> = pod.events.iter().map(|it| it.reason.as_str()).collect();
        assert!(told.contains(&"MachineDeleted"), "{told:?}");
    }
    let give_up = Instant::now() + Duration::from_secs(20);
    while listed(&node).await.len() > 1 {
        assert!(Instant::now() < give_up, "m1 is still there: {:?}", listed(&node).await);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // The deleted machine's kubelet is still running and can register again.
    let gone = beat(&node, &one, RUN).await.unwrap_err();
    assert_eq!(denied(&gone), (Code::NotFound, Some("MACHINE_NOT_FOUND".to_owned())));
    announce(&node, &one, RUN, &[]).await.unwrap();
}
