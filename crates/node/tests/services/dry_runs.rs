//! A dry run answers as the real request would, and changes nothing.

use pi_proto::admin::v1::dry_runs_client::DryRunsClient;
use pi_proto::admin::v1::{GetHistoryRequest, Role, SetHistoryRequest};
use pi_proto::pods::v1 as pods;
use pi_proto::secrets::v1::{CreateRequest, DeleteRequest, UpdateRequest};
use tonic::Code;

use crate::harness::*;

#[tokio::test]
async fn no_dry_run_changes_anything() {
    let node = Harness::start().await;
    let mut dry = DryRunsClient::new(node.channel.clone());
    fill(&node, "default", "db").await;
    let user = stored(&node, &[Role::Admin], None).await;
    let before = node.secrets().list(user.sign(list_request())).await.unwrap().into_inner();

    // A real delete would fail the second time.
    for _ in 0..2 {
        dry.delete_secret(user.sign(delete_request("db"))).await.unwrap();
        dry.delete_and_purge(user.sign(delete_request("db"))).await.unwrap();

        let pod = pods::DeleteRequest { region: REGION.into(), name: "db".into(), ..Default::default() };
        dry.delete_pod(user.sign(pod)).await.unwrap();

        dry.delete_credential(operator(user.delete_request())).await.unwrap();
    }
    dry.set_quota(operator(quota_request(0))).await.unwrap();
    dry.set_history(operator(SetHistoryRequest { region: REGION.into(), enabled: Some(false) }))
        .await
        .unwrap();

    let after = node.secrets().list(user.sign(list_request())).await.unwrap().into_inner();
    assert_eq!(after.secrets, before.secrets);
    assert_eq!(node.create("other").await.unwrap().quota_limit, 8);
    let history = GetHistoryRequest { region: REGION.into() };
    assert!(node.admin().get_history(operator(history)).await.unwrap().into_inner().enabled);
}

#[tokio::test]
async fn a_dry_run_is_refused_like_the_real_request() {
    let node = Harness::start().await;
    let mut dry = DryRunsClient::new(node.channel.clone());
    node.create("db").await.unwrap();
    let reader = stored(&node, &[Role::MetadataReader], None).await;
    let writer = stored(&node, &[Role::Writer], None).await;

    for (caller, request, code) in [
        (&reader, delete_request("db"), Code::PermissionDenied),
        (&writer, delete_request("missing"), Code::NotFound),
        (&writer, DeleteRequest { expect_revision: 1, ..delete_request("db") }, Code::Aborted),
    ] {
        let predicted = refusal(dry.delete_secret(caller.sign(request.clone())).await);
        let real = refusal(node.secrets().delete(caller.sign(request)).await);
        assert_eq!((predicted.code, predicted.message), (code, real.message));
    }
    assert_eq!(refusal(dry.set_quota(writer.sign(quota_request(9))).await).code, Code::PermissionDenied);
}

#[tokio::test]
async fn a_dry_run_neither_uses_up_a_request_id_nor_replays_its_answer() {
    let node = Harness::start().await;
    let id = new_id();
    let create = async |validate_only| {
        let request = CreateRequest { validate_only, ..create_request("db") };
        node.secrets().create(with_id(&id, tenant("acme", request))).await
    };

    create(true).await.unwrap();
    create(false).await.unwrap();
    assert_eq!(refusal(create(true).await).code, Code::AlreadyExists);
}

#[tokio::test]
async fn the_dry_run_of_an_update_reports_the_stored_revision() {
    let node = Harness::start().await;
    let stored = node.create("db").await.unwrap().secret;

    let update = UpdateRequest { validate_only: true, ..password_request("db", "wp") };
    let answer = node.update(update).await.unwrap();
    assert_eq!((answer.changed, answer.secret), (true, stored));
}
