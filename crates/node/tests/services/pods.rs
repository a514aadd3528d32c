//! The Pods service: validation, quotas and watches.

use pi_proto::admin::v1::SetQuotaRequest;
use pi_proto::pods::v1::watch_response::Kind;
use pi_proto::pods::v1::{
    Consistency, CreateRequest, CreateResponse, DeleteRequest, GetRequest, ListRequest, Phase, Pod,
    WatchRequest, WatchResponse,
};
use pi_proto::regions::v1::GetRegionRequest;
use pi_proto::status::decode;
use tonic::{Code, Status, Streaming};
use uuid::Uuid;

use crate::harness::*;

fn manifest(name: &str) -> String {
    format!(
        r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"{name}","labels":{{"app":"shop"}}}},"spec":{{"containers":[{{"name":"c","image":"r.example.com/a:v1"}}],"imagePullSecrets":[{{"name":"absent"}}],"x":1}}}}"#
    )
}

fn create_request(name: &str) -> CreateRequest {
    CreateRequest { region: REGION.into(), manifest: manifest(name), ..Default::default() }
}

async fn create(node: &Harness, name: &str) -> Result<CreateResponse, Status> {
    node.pods().create(tenant("acme", create_request(name))).await.map(tonic::Response::into_inner)
}

fn get_request(name: &str) -> GetRequest {
    GetRequest { region: REGION.into(), name: name.into(), ..Default::default() }
}

fn delete_request(name: &str) -> DeleteRequest {
    DeleteRequest { region: REGION.into(), name: name.into(), ..Default::default() }
}

#[tokio::test]
async fn a_pod_with_a_missing_secret_is_created_read_and_deleted() {
    let node = Harness::start().await;
    let created = create(&node, "a").await.unwrap();
    assert_eq!((created.quota_used, created.quota_limit), (1, 20));
    let pod = created.pod.unwrap();
    assert_eq!((pod.name.as_str(), pod.namespace.as_str(), pod.region.as_str()), ("a", "default", REGION));
    assert_eq!(
        (pod.manifest.as_str(), pod.pull_secrets.as_slice()),
        (manifest("a").as_str(), &["absent".to_owned()][..])
    );
    let status = pod.status.clone().unwrap();
    assert_eq!((status.phase(), status.node_name.as_str()), (Phase::Pending, ""));
    assert_eq!(status.conditions[0].r#type, "PodScheduled");
    assert_eq!(status.conditions[0].message, "waiting to be scheduled on a machine");

    // Wait until the scheduler has recorded why the pod is pending. After that the pod is stable.
    let pod = wait_for_pod(&node, "a", |got| got.revision > pod.revision).await;
    assert!(pod.status.clone().unwrap().conditions[0].message.starts_with("no pi-kubelet has registered"));
    let as_listed = Pod { events: Vec::new(), ..pod.clone() };
    let stale = GetRequest { consistency: Consistency::Stale.into(), ..get_request("a") };
    assert!(node.pods().get(tenant("acme", stale)).await.unwrap().into_inner().stale);
    let list = ListRequest { region: REGION.into(), ..Default::default() };
    let listed = node.pods().list(tenant("acme", list.clone())).await.unwrap().into_inner();
    assert_eq!(listed.pods.len(), 1);
    assert_eq!(listed.pods[0].manifest, "", "lists are short");
    let full = ListRequest { with_manifests: true, label_selector: "app=shop".into(), ..list };
    let listed = node.pods().list(tenant("acme", full)).await.unwrap().into_inner();
    assert_eq!(listed.pods, [as_listed]);

    let deleted = node.pods().delete(tenant("acme", delete_request("a"))).await.unwrap().into_inner();
    assert_eq!((deleted.pod.unwrap().uid, deleted.quota_used), (pod.uid.clone(), 0));
    assert_refused(node.pods().get(tenant("acme", get_request("a"))).await, Code::NotFound, "POD_NOT_FOUND");
    assert_ne!(create(&node, "a").await.unwrap().pod.unwrap().uid, pod.uid);
}

#[tokio::test]
async fn a_manifest_is_refused_with_a_violation_for_each_rule() {
    let node = Harness::start().await;
    let bad =
        r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"A"},"spec":{"containers":[{"name":"c"}]}}"#;
    let request = CreateRequest { manifest: bad.into(), ..create_request("a") };
    let error = node.pods().create(tenant("acme", request)).await.unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    let fields: Vec<String> = decode(&error).violations.into_iter().map(|it| it.field).collect();
    assert_eq!(fields, ["metadata.name", "spec.containers[0].image"]);

    let elsewhere = manifest("a").replace(r#""name":"a","#, r#""name":"a","namespace":"one","#);
    let request =
        CreateRequest { manifest: elsewhere.clone(), namespace: "two".into(), ..create_request("a") };
    let error = node.pods().create(tenant("acme", request)).await.unwrap_err();
    assert!(
        error.message().contains("does not match the manifest's namespace \"one\""),
        "{}",
        error.message()
    );
    let request = CreateRequest { manifest: elsewhere, ..create_request("a") };
    let pod = node.pods().create(tenant("acme", request)).await.unwrap().into_inner().pod.unwrap();
    assert_eq!(pod.namespace, "one");
}

/// A 128 KiB manifest makes a log entry twice as large as any other.
#[tokio::test]
async fn a_manifest_of_the_limit_is_stored_and_one_byte_more_is_refused() {
    let node = Harness::start().await;
    let sized = |bytes: usize| {
        let bare = manifest("a").replace(r#""x":1"#, r#""x":"""#);
        bare.replace(r#""x":"""#, &format!(r#""x":"{}""#, "y".repeat(bytes - bare.len())))
    };
    let most = sized(131_072);
    let request = CreateRequest { manifest: most.clone(), ..create_request("a") };
    node.pods().create(tenant("acme", request)).await.unwrap();
    assert!(get_pod(&node, "a").await.manifest == most);
    let request = CreateRequest { manifest: sized(131_073), ..create_request("b") };
    let error = node.pods().create(tenant("acme", request)).await.unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    assert!(error.message().contains("at most 131072 bytes"), "{}", error.message());
}

#[tokio::test]
async fn the_21st_pod_exceeds_the_quota_also_in_a_dry_run() {
    let node = Harness::start().await;
    for number in 0..20 {
        create(&node, &format!("p{number}")).await.unwrap();
    }
    let dry = CreateRequest { validate_only: true, ..create_request("more") };
    for error in
        [create(&node, "more").await.unwrap_err(), node.pods().create(tenant("acme", dry)).await.unwrap_err()]
    {
        assert_reason(&decode(&error), Code::ResourceExhausted, "POD_QUOTA_EXCEEDED");
        assert!(error.message().contains("tenant acme has 20 of 20 pods"), "{}", error.message());
    }
    // The pod quota is separate from the secret quota and from other tenants.
    node.create("s1").await.unwrap();
    let request = create_request("p0");
    node.pods().create(tenant("zeta", request)).await.unwrap();
    assert_refused(create(&node, "p0").await, Code::AlreadyExists, "POD_EXISTS");
    let other = DeleteRequest { expect_uid: Uuid::nil().to_string(), ..delete_request("p0") };
    let refused = node.pods().delete(tenant("acme", other)).await;
    let message = assert_refused(refused, Code::Aborted, "PRECONDITION_FAILED").message;
    assert!(message.contains("pod \"p0\""), "{message}");
}

/// The next message, skipping progress and the scheduler's status updates.
async fn next(stream: &mut Streaming<WatchResponse>) -> WatchResponse {
    loop {
        let message = next_message(stream).await;
        if !matches!(message.kind(), Kind::Updated | Kind::Progress) {
            return message;
        }
    }
}

#[tokio::test]
async fn a_pod_watch_ignores_secrets_and_resumes() {
    let node = Harness::start().await;
    create(&node, "a").await.unwrap();
    node.create("s1").await.unwrap();
    let request = WatchRequest { region: REGION.into(), ..Default::default() };
    let mut stream = node.pods().watch(tenant("acme", request.clone())).await.unwrap().into_inner();
    let first = next(&mut stream).await;
    assert_eq!((first.kind(), first.pod.unwrap().name.as_str()), (Kind::Existing, "a"));
    assert_eq!(next(&mut stream).await.kind(), Kind::Synced);
    node.create("s2").await.unwrap();
    create(&node, "b").await.unwrap();
    let second = next(&mut stream).await;
    assert_eq!((second.kind(), second.pod.unwrap().name.as_str()), (Kind::Created, "b"));
    drop(stream);
    node.pods().delete(tenant("acme", delete_request("a"))).await.unwrap();
    let resumed = WatchRequest { resume_token: second.resume_token.clone(), ..request };
    let mut stream = node.pods().watch(tenant("acme", resumed)).await.unwrap().into_inner();
    let third = next(&mut stream).await;
    assert_eq!((third.kind(), third.pod.unwrap().name.as_str()), (Kind::Deleted, "a"));

    // A pod watch's token is invalid for a secret watch.
    let secrets =
        pi_proto::secrets::v1::WatchRequest { resume_token: second.resume_token, ..watch_request() };
    let error = node.watch(secrets).await.unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
}

#[tokio::test]
async fn an_operator_raises_the_quota_of_pods_and_the_tenant_sees_it() {
    let node = Harness::start().await;
    let quota =
        |pods_max| SetQuotaRequest { secrets_max: None, pods_max: Some(pods_max), ..quota_request(0) };
    let set = node.admin().set_quota(operator(quota(1))).await.unwrap().into_inner();
    assert_eq!((set.pods_used, set.pods_max, set.secrets_max), (0, 1, 8));
    create(&node, "a").await.unwrap();
    assert_refused(create(&node, "b").await, Code::ResourceExhausted, "POD_QUOTA_EXCEEDED");
    node.admin().set_quota(operator(quota(2))).await.unwrap();
    assert_eq!(create(&node, "b").await.unwrap().quota_limit, 2);
    let request = GetRegionRequest { region: REGION.into(), consistency: 0 };
    let region = node.regions().get_region(tenant("acme", request)).await.unwrap().into_inner();
    assert_eq!((region.pods_used, region.pods_quota), (2, 2));
}
