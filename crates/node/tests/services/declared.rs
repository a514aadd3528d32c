//! Credentials that manifests declare, and the list of tenants.

use pi_auth::DeclaredName;
use pi_proto::admin::v1::create_credential_request::Grant;
use pi_proto::admin::v1::tenants_client::TenantsClient;
use pi_proto::admin::v1::{
    ApplyCredentialRequest, CreateCredentialRequest, Credential, ListTenantsRequest, RestrictedGrant,
    Restrictions, Role, SetCredentialDisabledRequest, SetQuotaRequest, credential,
};
use tonic::{Code, Request, Status};

use crate::harness::*;

/// A region with the issuer `github`. Its keys are in a missing file, because no token is sent.
async fn region() -> Harness {
    Harness::start_configured(|config| {
        let keys_file = config.data_dir.with_file_name("no-keys");
        let issuer =
            serde_json::json!({"name": "github", "kind": "github", "url": "test", "keys_file": keys_file});
        config.issuers.push(serde_json::from_value(issuer).unwrap());
    })
    .await
}

fn grant(role: Role, repository: &str) -> RestrictedGrant {
    let claims = [("repository_id".to_owned(), repository.to_owned())].into();
    RestrictedGrant {
        tenant: Some(tenant_grant("acme", &[role])),
        restrictions: Some(Restrictions { issuer: Some("github".into()), claims, ..Restrictions::default() }),
    }
}

/// Declares `acme:ci`.
fn ci(role: Role, repository: &str) -> ApplyCredentialRequest {
    let grant = Some(grant(role, repository));
    ApplyCredentialRequest { region: REGION.into(), name: "ci".into(), grant, ..Default::default() }
}

fn forced(request: ApplyCredentialRequest) -> ApplyCredentialRequest {
    ApplyCredentialRequest { replace: true, ..request }
}

fn key() -> String {
    "acme:ci".parse::<DeclaredName>().unwrap().access_key().to_string()
}

/// Applies a credential, and checks that a dry run predicts the answer without changing the record.
async fn apply(node: &Harness, request: Request<ApplyCredentialRequest>) -> Result<(), Status> {
    let mut client = TenantsClient::new(node.channel.clone());
    let mut dry_run =
        Request::new(ApplyCredentialRequest { validate_only: true, ..request.get_ref().clone() });
    *dry_run.metadata_mut() = request.metadata().clone();

    let before = record(node).await;
    let predicted = client.apply_credential(dry_run).await;
    assert_eq!(record(node).await, before);

    let answer = client.apply_credential(request).await;
    assert_eq!(predicted.as_ref().err().map(Status::message), answer.as_ref().err().map(Status::message));
    answer.map(drop)
}

async fn record(node: &Harness) -> Option<Credential> {
    let request = operator(credentials_request());
    let all = node.credentials().list_credentials(request).await.unwrap().into_inner().credentials;
    all.into_iter().find(|it| it.access_key_id == key())
}

/// The stored grant of `acme:ci`, and whether it is disabled.
async fn state(node: &Harness) -> (RestrictedGrant, bool) {
    let Some(Credential { grant: Some(credential::Grant::Restricted(grant)), disabled, .. }) =
        record(node).await
    else {
        panic!("acme:ci is not a restricted credential");
    };
    (grant, disabled)
}

#[track_caller]
fn assert_conflict(result: Result<(), Status>) {
    assert_eq!(reason(result), "CREDENTIAL_EXISTS");
}

/// The requests are those of a client that read the credential just before it was disabled.
#[tokio::test]
async fn no_apply_enables_or_rebinds_a_disabled_credential() {
    let node = region().await;
    apply(&node, operator(ci(Role::Accessor, "1"))).await.unwrap();
    assert_conflict(apply(&node, operator(ci(Role::Accessor, "2"))).await);
    apply(&node, operator(forced(ci(Role::Accessor, "2")))).await.unwrap();
    assert_eq!(state(&node).await, (grant(Role::Accessor, "2"), false));
    wait_for_record(&node, ["operator:root", "create_credential", "CREDENTIAL_EXISTS"]).await;

    let disable = SetCredentialDisabledRequest {
        region: REGION.into(),
        access_key_id: key(),
        disabled: true,
        force: false,
        revocation: Vec::new(),
    };
    node.credentials().set_credential_disabled(operator(disable)).await.unwrap();

    apply(&node, operator(forced(ci(Role::Accessor, "2")))).await.unwrap();
    assert_conflict(apply(&node, operator(forced(ci(Role::Accessor, "3")))).await);
    apply(&node, operator(ci(Role::Puller, "2"))).await.unwrap();
    assert_eq!(state(&node).await, (grant(Role::Puller, "2"), true));
}

#[tokio::test]
async fn a_record_that_a_manager_registered_first_is_never_adopted() {
    let with_key = Holder::new().ci_request(&[Role::Puller], None);
    let keyless = |principal: &str, repository| CreateCredentialRequest {
        public_key: Vec::new(),
        principal: principal.into(),
        grant: Some(Grant::Restricted(grant(Role::Puller, repository))),
        ..with_key.clone()
    };

    for (first, request) in [
        (with_key.clone(), forced(ci(Role::Admin, "1"))),
        (keyless("other", "1"), forced(ci(Role::Admin, "1"))),
        // The manager's own repository must not get the roles of the manifest.
        (keyless("ci", "666"), ci(Role::Admin, "1")),
    ] {
        let node = region().await;
        let manager = stored(&node, &[Role::Puller, Role::Manager], None).await;
        let first = CreateCredentialRequest { access_key_id: key(), ..first };
        let before = node.credentials().create_credential(manager.sign(first)).await.unwrap().into_inner();

        assert_conflict(apply(&node, operator(request)).await);
        assert_eq!(record(&node).await, before.credential);
    }
}

#[tokio::test]
async fn a_manager_applies_credentials_only_within_its_own_rights() {
    let node = region().await;
    let admin = stored(&node, &[Role::Admin], None).await;
    let manager = stored(&node, &[Role::Puller, Role::Manager], None).await;

    assert_denied(apply(&node, admin.sign(ci(Role::Puller, "1"))).await, "the role \"manage\"");
    apply(&node, manager.sign(ci(Role::Puller, "1"))).await.unwrap();
    assert_denied(apply(&node, manager.sign(ci(Role::Admin, "1"))).await, "the role admin");

    // Rebinding a stronger credential would hand it to the manager's repository.
    apply(&node, operator(ci(Role::Admin, "1"))).await.unwrap();
    assert_denied(apply(&node, manager.sign(forced(ci(Role::Admin, "666")))).await, "the role admin");

    let mut foreign = ci(Role::Puller, "1");
    foreign.grant.as_mut().unwrap().tenant.as_mut().unwrap().tenant = "zeta".into();
    assert_denied(apply(&node, manager.sign(foreign)).await, "only for tenant acme");
    assert_eq!(state(&node).await, (grant(Role::Admin, "1"), false));
}

#[tokio::test]
async fn an_invalid_declaration_and_a_dry_run_store_nothing() {
    let node = region().await;
    let restricted = |change: fn(&mut Restrictions)| {
        let mut request = ci(Role::Puller, "1");
        change(request.grant.as_mut().unwrap().restrictions.as_mut().unwrap());
        request
    };

    for (request, cause) in [
        (ApplyCredentialRequest { name: "zeta:ci".into(), ..ci(Role::Puller, "1") }, "name"),
        (ApplyCredentialRequest { grant: None, ..ci(Role::Puller, "1") }, "tenant"),
        (ci(Role::Manager, "1"), "cannot have the role \"manage\""),
        (ci(Role::Puller, "acme/app"), "must be a number"),
        (restricted(|it| it.issuer = Some("gitlab".into())), "no token issuer gitlab"),
        (restricted(|it| it.claims = [("ref".into(), "main".into())].into()), "identifies the token's owner"),
        (
            restricted(|it| *it = Restrictions { expire_time_ms: Some(1), ..Default::default() }),
            "needs an issuer",
        ),
    ] {
        for validate_only in [false, true] {
            let request = ApplyCredentialRequest { validate_only, ..request.clone() };
            let refused = refusal(apply(&node, operator(request)).await);
            assert!(refused.code == Code::InvalidArgument && refused.message.contains(cause), "{refused:?}");
        }
    }

    let dry_run = ApplyCredentialRequest { validate_only: true, ..ci(Role::Puller, "1") };
    apply(&node, operator(dry_run)).await.unwrap();
    assert_eq!(record(&node).await, None);
}

#[tokio::test]
async fn tenants_are_listed_in_pages_while_they_have_anything() {
    let node = Harness::start().await;
    for name in ["a", "a", "a", "a-2", "d"] {
        let grant = Grant::Tenant(tenant_grant(name, &[Role::Puller]));
        node.create_credential(Holder::new().create_request("ci", grant)).await.unwrap();
    }
    for name in ["a", "b", "gone"] {
        node.secrets().create(tenant(name, create_request("db"))).await.unwrap();
    }
    node.secrets().delete(tenant("gone", delete_request("db"))).await.unwrap();
    let quota = SetQuotaRequest { tenant: "c".into(), ..quota_request(0) };
    node.admin().set_quota(operator(quota)).await.unwrap();

    let list = async |request| {
        TenantsClient::new(node.channel.clone()).list_tenants(request).await.map(|it| it.into_inner())
    };
    for page_size in [1, 2, 5, 0] {
        let mut request = ListTenantsRequest { region: REGION.into(), page_size, page_token: String::new() };
        let mut all = Vec::new();
        loop {
            let page = list(operator(request.clone())).await.unwrap();
            assert!(!page.tenants.is_empty() && (page_size == 0 || page.tenants.len() <= page_size as usize));
            all.extend(
                page.tenants.iter().map(|it| {
                    format!("{} {}/{} {}", it.name, it.secrets_used, it.secrets_max, it.credentials)
                }),
            );
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        assert_eq!(all, ["a 1/8 3", "a-2 0/8 1", "b 1/8 0", "c 0/0 0", "d 0/8 1"], "pages of {page_size}");
    }

    let first = ListTenantsRequest { region: REGION.into(), ..Default::default() };
    let own = list(tenant("b", first.clone())).await.unwrap().tenants;
    assert_eq!(Vec::from_iter(own.iter().map(|it| it.name.as_str())), ["b"]);
    let reader = stored(&node, &[Role::MetadataReader], None).await;
    assert_denied(list(reader.sign(first.clone())).await, "cannot list tenants");
    for wrong in [
        ListTenantsRequest { page_size: -1, ..first.clone() },
        ListTenantsRequest { page_token: "x".into(), ..first },
    ] {
        assert_eq!(refusal(list(operator(wrong)).await).code, Code::InvalidArgument);
    }
}
