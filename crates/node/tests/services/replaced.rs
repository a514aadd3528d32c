//! The leader keeps a login that a secret has replaced from coming back.

use pi_proto::secrets::v1::history_client::HistoryClient;
use pi_proto::secrets::v1::{AccessImageRequest, CreateRequest, RollbackRequest, UpdateRequest};
use pi_seal::kms::key_file::create_key_file;
use pi_types::docker_config::fingerprint;
use pi_types::limits::{PAYLOAD_BYTES_MAX, REPLACED_LOGINS_MAX};
use tonic::Code;

use crate::harness::*;

/// Creates `db` with the password `pw`, and replaces that by `second`.
async fn replace_once(node: &Harness) {
    node.create("db").await.unwrap();
    node.set_password("db", "second").await;
}

async fn assert_stays_out(node: &Harness, password: &str) {
    let before = node.access("db").await.unwrap().payload;
    assert_refused(
        node.update(password_request("db", password)).await,
        Code::FailedPrecondition,
        "LOGIN_REPLACED",
    );
    assert!(node.access("db").await.unwrap().payload == before);
}

async fn roll_back(node: &Harness) {
    let request = RollbackRequest { region: REGION.into(), name: "db".into(), ..Default::default() };
    HistoryClient::new(node.channel.clone()).rollback(tenant("acme", request)).await.unwrap();
}

#[tokio::test]
async fn a_replaced_login_is_refused_and_audited_until_the_request_allows_it() {
    let node = Harness::start().await;
    replace_once(&node).await;

    let dry_run = UpdateRequest { validate_only: true, ..password_request("db", "pw") };
    assert_eq!(reason(node.update(dry_run.clone()).await), "LOGIN_REPLACED");
    assert_stays_out(&node, "pw").await;
    wait_for_record(&node, ["tenant:acme/insecure", "update_secret", "LOGIN_REPLACED"]).await;

    let answer = node.update(UpdateRequest { allow_replaced: true, ..dry_run }).await.unwrap();
    let [login] = &answer.replaced_logins[..] else { panic!("{answer:?}") };
    assert!(answer.remembers_logins && !login.by_rotation && login.registry.contains("docker.io"));

    node.update(UpdateRequest { allow_replaced: true, ..password_request("db", "pw") }).await.unwrap();
    assert!(!node.update(password_request("db", "pw")).await.unwrap().changed);
}

#[tokio::test]
async fn the_list_survives_a_purge_a_new_seed_and_a_restart() {
    let keys = tempfile::tempdir().unwrap();
    let path = keys.path().join("seal.key");
    create_key_file(&path).unwrap();
    let node = Harness::start_sealing_by(pi_seal::Config::key_file(&path)).await;
    node.create("db").await.unwrap();

    let purge = tenant("acme", password_request("db", "second"));
    HistoryClient::new(node.channel.clone()).update_and_purge(purge).await.unwrap();
    node.rotate("").await.unwrap();
    node.rotated().await;
    let node = node.restart().await;

    assert_stays_out(&node, "pw").await;
    assert!(!node.get("db").await.unwrap().secret.unwrap().registries.is_empty());
}

#[tokio::test]
async fn a_rollback_frees_both_logins_and_a_new_secret_remembers_nothing() {
    let node = Harness::start().await;
    replace_once(&node).await;

    roll_back(&node).await;
    assert!(!node.update(password_request("db", "pw")).await.unwrap().changed);
    node.set_password("db", "second").await;
    assert_stays_out(&node, "pw").await;

    node.delete("db").await;
    roll_back(&node).await;
    assert_stays_out(&node, "pw").await;

    node.delete("db").await;
    node.create_with(CreateRequest { payload: payload("third"), ..create_request("db") }).await.unwrap();
    node.set_password("db", "pw").await;
}

#[tokio::test]
async fn a_conflict_and_a_retry_get_their_own_answers() {
    let node = Harness::start().await;
    let first = node.create("db").await.unwrap().secret.unwrap();
    let id = new_id();
    let second = || with_id(&id, tenant("acme", password_request("db", "second")));
    let answer = node.secrets().update(second()).await.unwrap().into_inner();
    node.set_password("db", "thirds").await;

    let outdated = UpdateRequest { expect_revision: first.revision, ..password_request("db", "pw") };
    assert_eq!(reason(node.update(outdated).await), "PRECONDITION_FAILED");
    assert_eq!(node.secrets().update(second()).await.unwrap().into_inner().secret, answer.secret);
    assert_stays_out(&node, "second").await;
}

#[tokio::test]
async fn the_largest_payload_with_a_full_list_is_read_back_whole() {
    let node = Harness::start().await;
    node.create("db").await.unwrap();

    for run in 0..REPLACED_LOGINS_MAX + 2 {
        let mut large = payload(&run.to_string());
        large.resize(PAYLOAD_BYTES_MAX, b' ');
        node.update(UpdateRequest { payload: Some(large.clone()), ..update_request("db") }).await.unwrap();
        assert!(node.access("db").await.unwrap().payload == large, "{run}");
    }
    assert_stays_out(&node, "1").await;
    node.set_password("db", "0").await;
}

#[tokio::test]
async fn a_pull_learns_whether_a_rotation_has_replaced_another_login() {
    let node = Harness::start().await;
    replace_once(&node).await;
    node.update(UpdateRequest { is_rotation: true, ..password_request("db", "third") }).await.unwrap();

    let ask = async |other_login| {
        let request = AccessImageRequest { other_login, ..image_request("alpine", &[]) };
        node.secrets().access_image(tenant("acme", request)).await
    };
    for (password, by_rotation) in [("pw", Some(false)), ("second", Some(true)), ("third", None), ("x", None)]
    {
        let answer = ask(fingerprint("docker.io", "bob", password).to_vec()).await.unwrap().into_inner();
        assert_eq!(answer.other_login.map(|it| it.by_rotation), by_rotation, "{password}");
    }
    assert_eq!(reason(ask(vec![0; 3]).await), "INVALID_ARGUMENT");
}
