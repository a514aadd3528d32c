//! Signed tokens, roles, and the revocation of credentials.

use std::time::Duration;

use pi_node::config::Limits;
use pi_proto::admin::v1::create_credential_request::Grant;
use pi_proto::admin::v1::{
    CreateCredentialRequest, Credential, DeleteCredentialRequest, ListCredentialsRequest, OperatorGrant,
    Role, SetCredentialDisabledRequest,
};
use pi_proto::regions::v1::GetRegionRequest;
use pi_proto::secrets::v1::WatchResponse;
use pi_proto::secrets::v1::watch_response::Kind;
use tonic::{Code, Status, Streaming};

use crate::harness::*;

async fn secure() -> (Harness, Holder) {
    Harness::secure(Limits::default()).await
}

/// A new credential of a tenant, stored by the operator.
async fn holder(node: &Harness, operator: &Holder, tenant: &str, roles: &[Role]) -> Holder {
    let holder = Holder::new();
    let request = holder.create_request("alice", Grant::Tenant(tenant_grant(tenant, roles)));
    node.credentials().create_credential(operator.sign(request)).await.expect("create a credential");
    holder
}

async fn set_disabled(node: &Harness, operator: &Holder, holder: &Holder, disabled: bool) -> Credential {
    let request = SetCredentialDisabledRequest { force: true, ..holder.disabled_request(disabled) };
    let answer = node.credentials().set_credential_disabled(operator.sign(request)).await;
    answer.expect("disable").into_inner().credential.unwrap()
}

async fn delete(node: &Harness, operator: &Holder, holder: &Holder) -> Result<Credential, Status> {
    let request = DeleteCredentialRequest { force: true, ..holder.delete_request() };
    let answer = node.credentials().delete_credential(operator.sign(request)).await?;
    Ok(answer.into_inner().credential.unwrap())
}

async fn list(node: &Harness, holder: &Holder, tenant: &str) -> Result<Vec<String>, Status> {
    let request = ListCredentialsRequest { tenant: tenant.into(), ..credentials_request() };
    let answer = node.credentials().list_credentials(holder.sign(request)).await?.into_inner();
    Ok(answer.credentials.into_iter().map(|credential| credential.access_key_id).collect())
}

#[track_caller]
fn assert_unauthenticated<T>(result: Result<T, Status>) {
    assert_refused(result, Code::Unauthenticated, "UNAUTHENTICATED");
}

#[tokio::test]
async fn the_first_operator_is_audited_and_cannot_read_payloads() {
    let (node, operator) = secure().await;
    wait_for_record(&node, ["system", "create_credential", "OK"]).await;
    let alice = holder(&node, &operator, "acme", &[Role::Admin]).await;
    let created = node.secrets().create(alice.sign(create_request("db"))).await.unwrap().into_inner();
    assert_eq!(created.secret.unwrap().name, "db");
    let access = node.secrets().access(alice.sign(access_request("db"))).await.unwrap().into_inner();
    assert_eq!(access.payload, payload("pw"));
    assert_forbidden(node.secrets().access(operator.sign(access_request("db"))).await);
    let quota = quota_request(1);
    node.admin().set_quota(operator.sign(quota.clone())).await.unwrap();
    assert_forbidden(node.admin().set_quota(alice.sign(quota)).await);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn missing_and_invalid_tokens_are_unauthenticated() {
    let (node, operator) = secure().await;
    let alice = holder(&node, &operator, "acme", &[Role::Admin]).await;

    let header = alice.sign(()).metadata().get("authorization").unwrap().to_str().unwrap().to_owned();
    let none =
        r#"Bearer eyJhbGciOiJub25lIiwidHlwIjoiSldUIiwia2lkIjoiUElBS0FBQUFBQUFBQUFBQUFBQUFBQUFBIn0.e30."#;
    let cut = &header[..header.len() - 1];
    for token in ["Bearer x", "Basic x", "Bearer insecure:acme", "Bearer insecure-operator:root", none, cut] {
        let details = refusal(node.secrets().list(with_token(token, list_request())).await);
        assert_eq!(
            (details.code, details.reason.as_deref()),
            (Code::Unauthenticated, Some("UNAUTHENTICATED")),
            "{token}"
        );
    }
    assert_unauthenticated(node.secrets().list(list_request()).await);

    // An unknown access key and a wrong secret key get the same error.
    let stranger = Holder::new();
    let unknown = refusal(node.secrets().list(stranger.sign(list_request())).await);
    let (_, other) = pi_auth::credential::generate().unwrap();
    let forger =
        Holder { id: alice.id, signer: pi_auth::jwt::Signer::new(alice.id, &other), ..Holder::new() };
    let forged = refusal(node.secrets().list(forger.sign(list_request())).await);
    assert_eq!((unknown.code, unknown.message), (Code::Unauthenticated, forged.message));

    // Tokens for another region or cluster are refused.
    for audience in ["pi/eu-west1", "other/us-central1"] {
        let details = refusal(node.secrets().list(alice.sign_for(audience, list_request())).await);
        assert_eq!(details.code, Code::Unauthenticated);
        assert!(details.message.contains(audience), "{}", details.message);
    }
    node.secrets().list(alice.sign(list_request())).await.expect("the valid token is accepted");
    node.stop().await.unwrap();
}

#[tokio::test]
async fn each_role_allows_only_its_own_methods() {
    let (node, operator) = secure().await;
    let admin = holder(&node, &operator, "acme", &[Role::Admin]).await;
    node.secrets().create(admin.sign(create_request("db"))).await.unwrap();
    // The columns: Update, Get, Access, ListCredentials, AccessImage, GetRegion.
    for (role, allowed) in [
        (Role::Admin, [true; 6]),
        (Role::Writer, [true, false, false, false, false, true]),
        (Role::MetadataReader, [false, true, false, false, false, true]),
        (Role::Accessor, [false, false, true, false, true, true]),
        (Role::Puller, [false, false, false, false, true, false]),
    ] {
        let holder = holder(&node, &operator, "acme", &[role]).await;

        let quota = GetRegionRequest { region: REGION.into(), ..Default::default() };
        let mut secrets = node.secrets();
        let results = [
            secrets.update(holder.sign(password_request("db", "pw"))).await.map(|_| ()),
            secrets.get(holder.sign(get_request("db"))).await.map(|_| ()),
            secrets.access(holder.sign(access_request("db"))).await.map(|_| ()),
            list(&node, &holder, "").await.map(|_| ()),
            secrets.access_image(holder.sign(image_request("alpine", &[]))).await.map(|_| ()),
            node.regions().get_region(holder.sign(quota)).await.map(|_| ()),
        ];
        for (at, result) in results.into_iter().enumerate() {
            if allowed[at] {
                result.unwrap_or_else(|status| panic!("{role:?} {at}: {status}"));
            } else {
                assert!(result.is_err(), "{role:?} {at}");
                assert_forbidden(result);
            }
        }
    }
    let kubelet = Holder::new();
    let request = kubelet.create_request("kubelet", kubelet_grant("machine-1"));
    node.credentials().create_credential(operator.sign(request)).await.unwrap();
    assert_forbidden(node.secrets().access(kubelet.sign(access_request("db"))).await);
    node.stop().await.unwrap();
}

/// The tenant comes from the credential, so a request cannot address another tenant's secret.
#[tokio::test]
async fn another_tenants_secret_looks_like_a_missing_one() {
    let (node, operator) = secure().await;
    let acme = holder(&node, &operator, "acme", &[Role::Admin]).await;
    let zeta = holder(&node, &operator, "zeta", &[Role::Admin]).await;
    node.secrets().create(acme.sign(create_request("db"))).await.unwrap();
    let absent = |name: &str, details: pi_proto::status::Details| {
        (details.code, details.reason, details.message.replace(name, "NAME"))
    };
    let (name, other) = ("db", "nowhere");
    let mut secrets = node.secrets();
    assert_eq!(
        absent(name, refusal(secrets.get(zeta.sign(get_request(name))).await)),
        absent(other, refusal(secrets.get(zeta.sign(get_request(other))).await))
    );
    assert_eq!(
        absent(name, refusal(secrets.access(zeta.sign(access_request(name))).await)),
        absent(other, refusal(secrets.access(zeta.sign(access_request(other))).await))
    );
    assert_eq!(
        absent(name, refusal(secrets.delete(zeta.sign(delete_request(name))).await)),
        absent(other, refusal(secrets.delete(zeta.sign(delete_request(other))).await))
    );
    let listed = node.secrets().list(zeta.sign(list_request())).await.unwrap().into_inner();
    assert!(listed.secrets.is_empty());
    assert_eq!(list(&node, &zeta, "acme").await.unwrap(), list(&node, &zeta, "nobody").await.unwrap());
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_disabled_credential_is_refused_until_it_is_enabled() {
    let (node, operator) = secure().await;
    let alice = holder(&node, &operator, "acme", &[Role::Admin]).await;
    node.secrets().create(alice.sign(create_request("db"))).await.unwrap();
    assert!(set_disabled(&node, &operator, &alice, true).await.disabled);
    for refusal in [
        refusal(node.secrets().access(alice.sign(access_request("db"))).await),
        refusal(node.secrets().list(alice.sign(stale_list_request())).await),
        refusal(node.secrets().create(alice.sign(create_request("other"))).await),
    ] {
        assert_eq!(refusal.code, Code::Unauthenticated);
        assert!(refusal.message.contains("disabled"), "{}", refusal.message);
    }
    assert!(!set_disabled(&node, &operator, &alice, false).await.disabled);
    node.secrets().access(alice.sign(access_request("db"))).await.expect("enabled again");
    assert_eq!(delete(&node, &operator, &alice).await.unwrap().access_key_id, alice.id.to_string());
    assert_unauthenticated(node.secrets().access(alice.sign(access_request("db"))).await);
    assert_refused(delete(&node, &operator, &alice).await, Code::NotFound, "CREDENTIAL_NOT_FOUND");
    node.stop().await.unwrap();
}

async fn watch(node: &Harness, holder: &Holder) -> Streaming<WatchResponse> {
    let mut stream = node.secrets().watch(holder.sign(watch_request())).await.expect("watch").into_inner();
    next_of_kind(&mut stream, Kind::Synced).await;
    stream
}

/// The error that ends a watch. It must arrive within four of the watch's periodic checks.
async fn ended(mut stream: Streaming<WatchResponse>) -> Result<(), Status> {
    Err(within_ticks(200, final_status(&mut stream)).await)
}

#[tokio::test]
async fn revoking_a_credential_ends_only_its_own_watches() {
    let (node, operator) = secure().await;
    let mut holders = Vec::new();
    for _ in 0..4 {
        holders.push(holder(&node, &operator, "acme", &[Role::MetadataReader]).await);
    }
    let [disabled, demoted, deleted, kept] = holders.try_into().unwrap_or_else(|_| panic!("four"));
    let (first, second, third) =
        (watch(&node, &disabled).await, watch(&node, &demoted).await, watch(&node, &deleted).await);
    let mut fourth = watch(&node, &kept).await;
    set_disabled(&node, &operator, &disabled, true).await;
    assert_unauthenticated(ended(first).await);
    let demote = operator.sign(demoted.roles_request(&[Role::Writer]));
    node.credentials().set_credential_roles(demote).await.unwrap();
    assert_forbidden(ended(second).await);
    delete(&node, &operator, &deleted).await.unwrap();
    assert_unauthenticated(ended(third).await);

    let writer = holder(&node, &operator, "acme", &[Role::Writer]).await;
    node.secrets().create(writer.sign(create_request("db"))).await.unwrap();
    let message = fourth.message().await.unwrap().unwrap();
    assert_eq!((message.kind(), message.secret.unwrap().name), (Kind::Created, "db".into()));
    drop(fourth);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn creating_a_credential_is_idempotent_and_refuses_conflicts() {
    let (node, operator) = secure().await;
    let alice = holder(&node, &operator, "acme", &[Role::Writer]).await;
    let request = alice.create_request("alice", Grant::Tenant(tenant_grant("acme", &[Role::Writer])));
    let again = node.credentials().create_credential(operator.sign(request.clone())).await.unwrap();
    let credential = again.into_inner().credential.unwrap();
    assert_eq!((credential.principal.as_str(), credential.disabled), ("alice", false));
    assert!(credential.create_time_ms > 0);
    for other in [
        CreateCredentialRequest { principal: "bob".into(), ..request.clone() },
        CreateCredentialRequest { public_key: vec![9; 32], ..request.clone() },
        CreateCredentialRequest { grant: Some(Grant::Operator(OperatorGrant {})), ..request.clone() },
    ] {
        let answer = node.credentials().create_credential(operator.sign(other)).await;
        assert_refused(answer, Code::AlreadyExists, "CREDENTIAL_EXISTS");
    }
    let malformed = CreateCredentialRequest { public_key: vec![], principal: String::new(), ..request };
    let details = refusal(node.credentials().create_credential(operator.sign(malformed)).await);
    let fields: Vec<_> = details.violations.iter().map(|violation| violation.field.as_str()).collect();
    assert_eq!((details.code, fields), (Code::InvalidArgument, vec!["public_key", "principal"]));
    node.stop().await.unwrap();
}

#[tokio::test]
async fn operators_list_all_credentials_and_admins_only_their_tenants() {
    let (node, operator) = secure().await;
    let mut ids = vec![operator.id.to_string()];
    for _ in 0..3 {
        ids.push(holder(&node, &operator, "zeta", &[Role::Writer]).await.id.to_string());
    }
    let admin = holder(&node, &operator, "acme", &[Role::Admin]).await;
    ids.push(admin.id.to_string());
    ids.sort();
    let (mut found, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = ListCredentialsRequest { page_size: 2, page_token, ..credentials_request() };
        let page = node.credentials().list_credentials(operator.sign(request)).await.unwrap().into_inner();
        assert!(page.credentials.len() <= 2);
        found.extend(page.credentials.into_iter().map(|credential| credential.access_key_id));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    assert_eq!(found, ids);
    assert_eq!(list(&node, &operator, "zeta").await.unwrap().len(), 3);
    let own = vec![admin.id.to_string()];
    assert_eq!(list(&node, &admin, "").await.unwrap(), own);
    assert_eq!(list(&node, &admin, "acme").await.unwrap(), own);
    assert_eq!(list(&node, &admin, "zeta").await.unwrap(), Vec::<String>::new());
    wait_for_record(&node, ["tenant:acme/alice", "list_credentials", "PERMISSION_DENIED"]).await;
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_restart_does_not_restore_a_deleted_operator() {
    let (node, first) = secure().await;
    let second = Holder::new();
    let request = second.create_request("olga", Grant::Operator(OperatorGrant {}));
    node.credentials().create_credential(first.sign(request)).await.unwrap();
    let node = node.restart().await;
    retry("serve", || list(&node, &second, "")).await;
    assert_eq!(list(&node, &first, "").await.unwrap().len(), 2, "it is still there after a restart");
    delete(&node, &second, &first).await.unwrap();
    let node = node.restart().await;
    retry("serve", || list(&node, &second, "")).await;
    // The node served the list, so it leads and has had time to try restoring the first operator.
    let request = first.create_request("operator", Grant::Operator(OperatorGrant {}));
    let put = node.credentials().create_credential(second.sign(request)).await;
    assert_refused(put, Code::AlreadyExists, "CREDENTIAL_EXISTS");
    assert_unauthenticated(list(&node, &first, "").await);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_rate_limited_credential_gets_a_retry_delay() {
    let limits =
        Limits { requests_per_credential_per_s: 1, requests_per_credential_burst: 20, ..Limits::default() };
    let (node, operator) = Harness::secure(limits).await;
    let alice = holder(&node, &operator, "acme", &[Role::Admin]).await;
    let bob = holder(&node, &operator, "acme", &[Role::Admin]).await;
    let mut last = None;
    for _ in 0..300 {
        last = node.secrets().list(alice.sign(list_request())).await.err();
        if last.is_some() {
            break;
        }
    }
    let details = refusal::<()>(Err(last.expect("300 requests exceed the burst")));
    assert_reason(&details, Code::ResourceExhausted, "RATE_LIMITED");
    let retry_after = details.retry_after.expect("a retry delay");
    assert!(retry_after <= Duration::from_secs(1), "{retry_after:?}");
    node.secrets().list(bob.sign(list_request())).await.expect("another credential has its own rate");
    let carol = holder(&node, &operator, "zeta", &[Role::Admin]).await;
    node.secrets().list(carol.sign(list_request())).await.expect("so has another tenant");
    node.stop().await.unwrap();
}
