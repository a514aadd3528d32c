//! The code, reason and fields of the refusals of a healthy node.

use pi_node::config::Limits;
use pi_proto::admin::v1::{BootstrapRequest, Member, SetQuotaRequest, StatusRequest};
use pi_proto::regions::v1::GetRegionRequest;
use pi_proto::secrets::v1::{CreateRequest, DeleteRequest, GetRequest, UpdateRequest};
use tonic::{Code, Request};

use crate::harness::*;

fn get_in(region: &str) -> GetRequest {
    GetRequest { region: region.into(), name: "db".into(), ..Default::default() }
}

#[tokio::test]
async fn the_quota_holds_under_64_concurrent_creates() {
    let node = Harness::start().await;
    let creates = (0..64).map(async |i| node.create(&format!("s{i}")).await);
    let results = futures::future::join_all(creates).await;
    let (won, lost): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
    assert_eq!((won.len(), lost.len()), (8, 56));
    for result in lost {
        let details = assert_refused(result, Code::ResourceExhausted, "QUOTA_EXCEEDED");
        assert_eq!(
            details.message,
            "quota reached: tenant acme has 8 of 8 secrets in region us-central1, across all namespaces. \
             Delete one, or ask an operator for a higher quota: `pi cluster set-quota acme --secrets 9 -r \
             us-central1`. To list them: `pi secret list -A -r us-central1`"
        );
        assert_eq!(details.quotas[0].limit, 8);
    }
    let list = node.list().await.unwrap();
    assert_eq!(list.secrets.len(), 8);
    let other = node.secrets().create(tenant("other", create_request("s"))).await;
    assert!(other.is_ok(), "another tenant's quota is its own");
}

#[tokio::test]
async fn one_error_lists_all_invalid_fields() {
    let node = Harness::start().await;
    let request = CreateRequest {
        namespace: "Upper".into(),
        name: "no_underscore".into(),
        r#type: "Opaque".into(),
        labels: map(&[("ok", "not ok!")]),
        payload: b"not json".to_vec(),
        ..create_request("")
    };
    let details = assert_refused(node.create_with(request).await, Code::InvalidArgument, "INVALID_ARGUMENT");
    let fields: Vec<_> = details.violations.iter().map(|v| v.field.as_str()).collect();
    for field in ["namespace", "name", "type", "labels", "payload"] {
        assert!(fields.iter().any(|f| f.starts_with(field)), "{field} is missing in {fields:?}");
    }
}

#[tokio::test]
async fn the_limit_is_4096_bytes_inclusive_on_create_and_update() {
    let node = Harness::start().await;
    let mut secrets = node.secrets();
    let most = CreateRequest { payload: payload_of(4_096), ..create_request("most") };
    let created = secrets.create(tenant("acme", most)).await.unwrap().into_inner();
    assert_eq!(created.secret.unwrap().payload_bytes, 4_096);

    let more = CreateRequest { payload: payload_of(4_097), ..create_request("more") };
    let update = UpdateRequest { payload: Some(payload_of(4_097)), ..update_request("most") };
    let refusals = [
        refusal(secrets.create(tenant("acme", more)).await),
        refusal(secrets.update(tenant("acme", update)).await),
    ];
    for details in refusals {
        assert_reason(&details, Code::InvalidArgument, "PAYLOAD_TOO_LARGE");
        assert_eq!(details.violations[0].field, "payload");
        assert!(details.message.contains("4097"), "{}", details.message);
    }
}

#[tokio::test]
async fn existence_and_preconditions_are_checked() {
    let node = Harness::start().await;
    let mut secrets = node.secrets();
    let secret = node.create("db").await.unwrap().secret.unwrap();
    assert_refused(node.create("db").await, Code::AlreadyExists, "SECRET_EXISTS");

    let update = |name: &str, uid: &str, expect_revision| UpdateRequest {
        expect_uid: uid.into(),
        expect_revision,
        ..labels_request(name, &[])
    };
    let delete = |name: &str, uid: &str, expect_revision| DeleteRequest {
        expect_uid: uid.into(),
        expect_revision,
        ..delete_request(name)
    };
    let with_payload = UpdateRequest { payload: Some(payload("new")), ..update("gone", "", 0) };
    for details in [
        refusal(node.get("gone").await),
        refusal(node.access("gone").await),
        refusal(secrets.update(tenant("acme", update("gone", "", 0))).await),
        refusal(secrets.update(tenant("acme", with_payload)).await),
        refusal(secrets.delete(tenant("acme", delete("gone", "", 0))).await),
    ] {
        assert_reason(&details, Code::NotFound, "SECRET_NOT_FOUND");
    }
    let other_uid = "00000000-0000-4000-8000-000000000000";
    for details in [
        refusal(secrets.update(tenant("acme", update("db", other_uid, 0))).await),
        refusal(secrets.update(tenant("acme", update("db", "", 999_999))).await),
        refusal(secrets.delete(tenant("acme", delete("db", other_uid, 0))).await),
        refusal(secrets.delete(tenant("acme", delete("db", &secret.uid, 999_999))).await),
    ] {
        assert_reason(&details, Code::Aborted, "PRECONDITION_FAILED");
        assert_eq!(details.metadata["uid"], secret.uid);
    }
    let malformed = refusal(secrets.delete(tenant("acme", delete("db", "nonsense", 0))).await);
    assert_eq!(malformed.violations[0].field, "expect_uid");
    let nothing = UpdateRequest { labels: None, ..update("db", "", 0) };
    assert_eq!(reason(secrets.update(tenant("acme", nothing)).await), "INVALID_ARGUMENT");
    let met = secrets.delete(tenant("acme", delete("db", &secret.uid, secret.revision))).await;
    assert!(met.is_ok(), "preconditions that hold");
}

#[tokio::test]
async fn checks_run_in_the_order_region_credential_existence() {
    let node = Harness::start().await;
    let mut secrets = node.secrets();
    for region in ["", "eu-west1", "\u{1F980}"] {
        let details = refusal(secrets.get(Request::new(get_in(region))).await);
        let expected = (Code::InvalidArgument, Some("WRONG_REGION"));
        assert_eq!((details.code, details.reason.as_deref()), expected, "{region}");
    }
    assert_eq!(reason(node.membership("eu-west1").await), "WRONG_REGION");

    assert_refused(secrets.get(Request::new(get_in(REGION))).await, Code::Unauthenticated, "UNAUTHENTICATED");
    for token in ["", "Bearer", "Bearer nonsense", "Basic insecure:acme", "Bearer insecure:UPPER"] {
        let refused = secrets.get(with_token(token, get_in(REGION))).await;
        assert_eq!(reason(refused), "UNAUTHENTICATED", "{token}");
    }
}

#[tokio::test]
async fn tenants_may_not_administer_and_operators_may_not_touch_secrets() {
    let node = Harness::start().await;
    let (mut secrets, mut admin) = (node.secrets(), node.admin());

    for details in [
        refusal(secrets.create(operator(create_request("db"))).await),
        refusal(secrets.get(operator(get_in(REGION))).await),
        refusal(secrets.access(operator(access_request("db"))).await),
        refusal(secrets.list(operator(list_request())).await),
        refusal(secrets.watch(operator(watch_request())).await),
        refusal(admin.set_quota(tenant("acme", quota_request(9))).await),
        refusal(admin.bootstrap(tenant("acme", bootstrap_request([]))).await),
        refusal(admin.status(tenant("acme", StatusRequest { region: REGION.into() })).await),
    ] {
        assert_reason(&details, Code::PermissionDenied, "PERMISSION_DENIED");
    }
    let request = GetRegionRequest { region: REGION.into(), consistency: 0 };
    let answer = node.regions().get_region(operator(request)).await.unwrap().into_inner();
    assert_eq!((answer.tenant.as_str(), answer.secrets_quota), ("", 0), "an operator has no tenant");
    assert_eq!(answer.nodes[0].address, node.member.client_address);
}

#[tokio::test]
async fn administration_checks_its_fields_and_forms_a_region_once() {
    let node = Harness::pristine(1).await;
    let details = assert_refused(node.create("db").await, Code::Unavailable, "NOT_BOOTSTRAPPED");
    assert!(details.not_proposed);
    assert_eq!(reason(node.secrets().list(tenant("acme", stale_list_request())).await), "NOT_BOOTSTRAPPED");

    let members = |members: Vec<Member>| BootstrapRequest { region: REGION.into(), members };
    let stranger = Member { id: 2, ..node.member.clone() };
    for bad in [vec![], vec![stranger], vec![node.member.clone(), node.member.clone()]] {
        let details = refusal(node.admin().bootstrap(operator(members(bad))).await);
        assert_eq!(details.reason.as_deref(), Some("INVALID_ARGUMENT"), "{}", details.message);
    }
    let dead_address = free_address();
    let misspelt = Member { client_address: dead_address.clone(), ..node.member.clone() };
    let details = refusal(node.admin().bootstrap(operator(members(vec![misspelt]))).await);
    assert_eq!(details.reason.as_deref(), Some("NODE_NOT_READY"));
    let expected = format!("unreachable at their client addresses: node 1 at {dead_address}");
    assert!(details.message.contains(&expected), "{details:?}");
    let good = members(vec![node.member.clone()]);
    node.admin().bootstrap(operator(good.clone())).await.unwrap();
    let refused = node.admin().bootstrap(operator(good)).await;
    assert_refused(refused, Code::FailedPrecondition, "ALREADY_BOOTSTRAPPED");
    let bad = SetQuotaRequest {
        region: REGION.into(),
        tenant: "Upper".into(),
        secrets_max: Some(1_000_001),
        pods_max: Some(10_001),
    };
    let details = refusal(node.admin().set_quota(operator(bad)).await);
    let fields: Vec<_> = details.violations.iter().map(|v| v.field.as_str()).collect();
    assert_eq!(fields, ["tenant", "secrets_max", "pods_max"]);
    let nothing = SetQuotaRequest { region: REGION.into(), tenant: "acme".into(), ..Default::default() };
    let details = refusal(node.admin().set_quota(operator(nothing)).await);
    assert_eq!(details.violations[0].field, "secrets_max");
}

#[tokio::test]
async fn an_overloaded_node_refuses_without_proposing() {
    let node = Harness::start_with(Limits { requests_max: 2, ..Limits::default() }).await;
    let creates = (0..64).map(|i| {
        let mut secrets = node.secrets();
        let request = create_request(&format!("s{i}"));
        async move { secrets.create(tenant(&format!("t{i}"), request)).await }
    });
    let results = futures::future::join_all(creates).await;
    let refused: Vec<_> = results.into_iter().filter(Result::is_err).map(refusal).collect();
    assert!(!refused.is_empty(), "64 concurrent requests exceed the limit of 2");
    for details in refused {
        assert_reason(&details, Code::Unavailable, "OVERLOADED");
        assert!(details.not_proposed && details.retry_after.is_some());
    }
    assert!(node.create("later").await.is_ok(), "slots are released");
}
