//! Features that need a newer log format stay off until the upgrade is finalized.

use std::sync::Arc;

use pi_auth::jwt::Signer;
use pi_client::admin::create_credential_request::Grant;
use pi_client::admin::{
    CreateCredentialRequest, FinalizeUpgradeRequest, GetCallerRequest, OperatorGrant, ReportBackupRequest,
    RestrictedGrant, Restrictions, Role, SetCredentialDisabledRequest, SetHistoryRequest, StatusRequest,
    TenantGrant,
};
use pi_client::secrets::{
    AccessImageRequest, AccessRequest, GetRequest, RollbackRequest, Secret, UpdateRequest,
};
use pi_client::{CallOptions, Client, Credential, Error};
use pi_proto::raft::v1::DeliverRevocationsRequest;
use pi_proto::raft::v1::revocations_client::RevocationsClient;
use pi_test_support::retry;
use pi_types::docker_config::with_date;
use tonic::Code;
use tonic::transport::Channel;

use crate::support::{Machine, Node, REGION, payload};

/// Forms a region in the command format `format`, creates the secret `old`, and upgrades the node.
/// A downgrade must remain possible.
async fn upgraded_from(machine: &Machine, format: &str) -> (Node, Secret) {
    let node = machine.form(Some(format)).await;
    let old = node.create("old").await;
    node.stop().await;
    (machine.serve(None).await, old)
}

/// Finalizes the upgrade, and returns the new log format.
async fn finalize(node: &Node) -> u32 {
    let request = FinalizeUpgradeRequest::default();
    node.operator.finalize_upgrade(request, CallOptions::default()).await.unwrap().log_format
}

fn acme_with(role: Role) -> TenantGrant {
    TenantGrant { tenant: "acme".into(), roles: vec![role.into()] }
}

/// Stores a new credential, and returns a client that signs with it.
async fn create_credential(node: &Node, grant: Grant) -> Result<Client, Error> {
    create_credential_as(&node.operator, grant).await
}

async fn create_credential_as(caller: &Client, grant: Grant) -> Result<Client, Error> {
    let (id, secret) = pi_auth::credential::generate().unwrap();
    let request = CreateCredentialRequest {
        region: REGION.into(),
        access_key_id: id.to_string(),
        public_key: secret.public_key().as_bytes().to_vec(),
        principal: "ci".into(),
        grant: Some(grant),
    };
    caller.create_credential(request, CallOptions::default()).await?;

    let signer = Arc::new(Signer::new(id, &secret));
    Ok(caller.with_credential(Credential::Signer { signer, cluster: "pi".parse().unwrap() }))
}

async fn own_record(client: &Client) -> pi_client::admin::Credential {
    let request = GetCallerRequest { region: REGION.into() };
    client.get_caller(request, CallOptions::default()).await.unwrap().credential.unwrap()
}

async fn username_for_alpine(client: &Client) -> String {
    let request = AccessImageRequest { image: "alpine".into(), ..Default::default() };
    client.access_image(request, CallOptions::default()).await.unwrap().username
}

/// Gives the secret `old` a new password.
fn update(password: &str) -> UpdateRequest {
    UpdateRequest { name: "old".into(), payload: Some(payload(password)), ..Default::default() }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Error>, reason: &str) {
    assert_eq!(result.unwrap_err().reason(), Some(reason));
}

#[tokio::test]
async fn the_pull_role_and_payload_summaries_need_a_finalized_upgrade() {
    let machine = Machine::new();
    let (node, old) = upgraded_from(&machine, "6").await;
    let created = node.create("new").await;
    assert_eq!((created.registries, created.expire_time_ms), (vec![], 0));

    let puller = || Grant::Tenant(acme_with(Role::Puller));
    let refused = create_credential(&node, puller()).await.unwrap_err();
    assert_eq!((refused.code(), refused.reason()), (Code::FailedPrecondition, Some("UPGRADE_NOT_FINAL")));
    let remedy = format!("`pi cluster upgrade finalize -r {REGION}`");
    assert!(refused.details().unwrap().message.contains(&remedy), "{refused}");
    assert_eq!(username_for_alpine(&node.acme).await, "bob", "this needs no upgrade");

    assert_eq!(finalize(&node).await, pi_state::NEWEST_FORMAT);
    let puller = create_credential(&node, puller()).await.unwrap();
    assert_eq!(username_for_alpine(&puller).await, "bob");

    // An older secret gets its registries without a write, and nothing else of it changes.
    let get_old = async |node: &Node| {
        let request = GetRequest { name: "old".into(), ..Default::default() };
        node.acme.get(request, CallOptions::default()).await.unwrap().secret.unwrap()
    };
    let summarized = retry("add the registries", || async {
        let secret = get_old(&node).await;
        if secret.registries.is_empty() { Err(secret) } else { Ok(secret) }
    })
    .await;
    assert_eq!(summarized, Secret { registries: vec!["https://index.docker.io/v1/".into()], ..old });
    let replaced = node.acme.update(update("x"), CallOptions::default()).await.unwrap().secret.unwrap();
    assert_eq!(replaced.registries, ["https://index.docker.io/v1/"]);
    node.stop().await;

    let node = machine.serve(None).await;
    assert_eq!(get_old(&node).await, replaced);
    node.stop().await;
}

#[tokio::test]
async fn a_restricted_credential_needs_a_finalized_upgrade() {
    let machine = Machine::new();
    let (node, _) = upgraded_from(&machine, "7").await;
    node.create("new").await;

    let expiry = Restrictions { expire_time_ms: Some(4_000_000_000_000), ..Restrictions::default() };
    let expiring = RestrictedGrant { tenant: Some(acme_with(Role::Admin)), restrictions: Some(expiry) };
    let grants = [Grant::Restricted(expiring), Grant::Tenant(acme_with(Role::Manager))];
    for grant in grants.clone() {
        assert_refused(create_credential(&node, grant).await, "UPGRADE_NOT_FINAL");
    }

    finalize(&node).await;
    for grant in grants {
        create_credential(&node, grant).await.unwrap();
    }
    node.stop().await;
}

#[tokio::test]
async fn an_upgraded_region_keeps_history_only_after_its_operator_turns_it_on() {
    let machine = Machine::new();
    let (node, _) = upgraded_from(&machine, "7").await;
    node.create("new").await;
    let set_password = async |password| node.acme.update(update(password), CallOptions::default()).await;
    let roll_back = async || {
        let request = RollbackRequest { name: "old".into(), ..Default::default() };
        node.acme.rollback(request, CallOptions::default()).await
    };
    let turn_on = async || {
        let request = SetHistoryRequest { region: REGION.into(), enabled: Some(true) };
        node.operator.set_history(request, CallOptions::default()).await
    };

    set_password("one").await.unwrap();
    node.acme.update_and_purge(update("two"), CallOptions::default()).await.unwrap();
    assert_refused(roll_back().await, "HISTORY_OFF");
    assert_refused(turn_on().await, "UPGRADE_NOT_FINAL");

    finalize(&node).await;
    set_password("three").await.unwrap();
    assert_refused(roll_back().await, "HISTORY_OFF");

    turn_on().await.unwrap();
    assert_refused(roll_back().await, "VERSION_NOT_FOUND");
    set_password("four").await.unwrap();
    roll_back().await.unwrap();
    let access = AccessRequest { name: "old".into(), ..Default::default() };
    assert_eq!(node.acme.access(access, CallOptions::default()).await.unwrap().payload, payload("three"));
    node.stop().await;
}

#[tokio::test]
async fn an_upgraded_region_waits_for_reports_of_backups_only_from_its_finalization() {
    let machine = Machine::new();
    let (node, _) = upgraded_from(&machine, "10").await;
    let status = async || {
        node.operator.status(StatusRequest { region: REGION.into() }, CallOptions::default()).await.unwrap()
    };
    let report = async |data_ms| {
        let request =
            ReportBackupRequest { region: REGION.into(), group_id: status().await.group_id, data_ms };
        node.operator.report_backup(request, CallOptions::default()).await
    };

    let before = status().await;
    assert_eq!(before.reported_backups, None);
    assert_refused(report(7).await, "UPGRADE_NOT_FINAL");

    finalize(&node).await;
    assert_eq!(report(0).await.unwrap_err().code(), Code::InvalidArgument);
    report(7).await.unwrap();
    let reported = status().await.reported_backups.unwrap();
    assert_eq!(reported.last_ms, 7);
    assert!(reported.waiting_since_ms >= before.clock_ms, "{reported:?} began before {}", before.clock_ms);
    node.stop().await;
}

#[tokio::test]
async fn before_and_after_the_finalization_the_history_stands_in_for_the_replaced_logins() {
    let machine = Machine::new();
    let (node, _) = upgraded_from(&machine, "10").await;
    let set_password = async |password| node.acme.update(update(password), CallOptions::default()).await;
    let roll_back = async || {
        let request = RollbackRequest { name: "old".into(), ..Default::default() };
        node.acme.rollback(request, CallOptions::default()).await.unwrap()
    };

    set_password("one").await.unwrap();
    assert!(!set_password("two").await.unwrap().remembers_logins);
    assert_refused(set_password("one").await, "LOGIN_REPLACED");

    // The login that a rollback has undone is still the newer one.
    roll_back().await;
    finalize(&node).await;
    assert!(set_password("two").await.unwrap().remembers_logins);

    node.acme.update_and_purge(update("three"), CallOptions::default()).await.unwrap();
    for password in ["one", "two"] {
        assert_refused(set_password(password).await, "LOGIN_REPLACED");
    }
    node.stop().await;
}

#[tokio::test]
async fn creators_and_marks_of_date_changes_need_a_finalized_upgrade() {
    let machine = Machine::new();
    let (node, old) = upgraded_from(&machine, "9").await;
    node.create("new").await;
    let operator = create_credential(&node, Grant::Operator(OperatorGrant {})).await.unwrap();
    let creator_of_a_new_credential = async || {
        let client = create_credential_as(&operator, Grant::Tenant(acme_with(Role::Puller))).await.unwrap();
        own_record(&client).await.creator_access_key_id
    };

    // Replaces the password of this revision, changes the date three times, and then rolls back.
    let undo_after_date_changes = async |to_revision, password| {
        node.acme.update(update(password), CallOptions::default()).await.unwrap();
        for year in 2201..=2203 {
            let dated = with_date(&payload(password), None, Some(&format!("{year}-01-01T00:00:00Z")));
            let request = UpdateRequest { payload: Some(dated.unwrap().to_vec()), ..update(password) };
            node.acme.update(request, CallOptions::default()).await.unwrap();
        }
        let request = RollbackRequest { name: "old".into(), to_revision, ..Default::default() };
        node.acme.rollback(request, CallOptions::default()).await
    };

    assert_eq!(creator_of_a_new_credential().await, "");
    assert_refused(undo_after_date_changes(old.revision, "one").await, "VERSION_NOT_FOUND");

    finalize(&node).await;
    assert_eq!(creator_of_a_new_credential().await, own_record(&operator).await.access_key_id);

    let good = node.acme.update(update("good"), CallOptions::default()).await.unwrap().secret.unwrap();
    undo_after_date_changes(good.revision, "two").await.unwrap();
    let access = AccessRequest { name: "old".into(), ..Default::default() };
    assert_eq!(node.acme.access(access, CallOptions::default()).await.unwrap().payload, payload("good"));
    node.stop().await;
}

#[tokio::test]
async fn a_signed_revocation_always_disables_but_travels_only_after_a_finalized_upgrade() {
    let machine = Machine::new();
    let (node, _) = upgraded_from(&machine, "10").await;
    let create_operator = async || {
        let (id, secret) = pi_auth::credential::generate().unwrap();
        let request = CreateCredentialRequest {
            access_key_id: id.to_string(),
            public_key: secret.public_key().as_bytes().to_vec(),
            principal: "ops".into(),
            grant: Some(Grant::Operator(OperatorGrant {})),
            ..Default::default()
        };
        node.operator.create_credential(request, CallOptions::default()).await.unwrap();
        let (signer, cluster) = (Arc::new(Signer::new(id, &secret)), "pi".parse().unwrap());
        (id, node.operator.with_credential(Credential::Signer { signer, cluster }))
    };
    let works =
        async |it: &Client| it.get_caller(GetCallerRequest::default(), CallOptions::default()).await.is_ok();
    let (_, author) = create_operator().await;

    let (id, holder) = create_operator().await;
    let request = SetCredentialDisabledRequest {
        access_key_id: id.to_string(),
        disabled: true,
        revocation: author.sign_revocation(REGION, id, false).unwrap(),
        ..Default::default()
    };
    assert!(!author.set_credential_disabled(request, CallOptions::default()).await.unwrap().is_recorded);
    assert!(!works(&holder).await);

    let (id, holder) = create_operator().await;
    let revocations = vec![author.sign_revocation(REGION, id, false).unwrap().into()];
    let request = DeliverRevocationsRequest { region: REGION.into(), revocations, gateway_id: 1 };
    let address = format!("http://{}", machine.member.client_address);
    let mut gateway = RevocationsClient::new(Channel::from_shared(address).unwrap().connect_lazy());
    assert_eq!(gateway.deliver_revocations(request.clone()).await.unwrap().into_inner().outstanding, [0]);
    assert!(works(&holder).await);

    finalize(&node).await;
    assert!(gateway.deliver_revocations(request).await.unwrap().into_inner().outstanding.is_empty());
    assert!(!works(&holder).await);
    node.stop().await;
}
