//! The warnings about an update or a rollback that pulls will not use.

use pi_proto::admin::v1::Role;
use pi_proto::secrets::v1::history_client::HistoryClient;
use pi_proto::secrets::v1::{CreateRequest, RollbackRequest, UpdateRequest};
use pi_types::docker_config::PERSONAL_LOGINS;
use serde_json::{Map, json};

use crate::harness::*;

/// A token whose claims are `{"exp":1}`.
const EXPIRED: &str = "e30.eyJleHAiOjF9.c2ln";

/// A payload from words of the form `ADDRESS=PASSWORD` or `ADDRESS=USER:PASSWORD`.
fn logins(words: &str) -> Vec<u8> {
    let entries = words.split(' ').map(|word| {
        let (address, login) = word.split_once('=').unwrap();
        let (username, password) = login.split_once(':').unwrap_or(("bob", login));
        (address.to_owned(), json!({"username": username, "password": password}))
    });
    json!({"auths": Map::from_iter(entries)}).to_string().into_bytes()
}

/// Of two secrets from the same millisecond, the one whose name sorts first counts as older.
async fn create(node: &Harness, name: &str, words: &str) {
    node.create_with(CreateRequest { payload: logins(words), ..create_request(name) }).await.unwrap();
}

fn update(name: &str, words: &str) -> UpdateRequest {
    UpdateRequest { payload: Some(logins(words)), ..update_request(name) }
}

#[track_caller]
fn assert_warnings(warnings: &[String], expected: &[&str]) {
    let are_as_expected = warnings.iter().zip(expected).all(|(warning, part)| warning.contains(part));
    assert!(warnings.len() == expected.len() && are_as_expected, "{warnings:#?} instead of {expected:?}");
}

#[tokio::test]
async fn an_update_names_the_addresses_that_keep_the_old_login() {
    let node = Harness::start().await;
    let cases: [(_, _, &[&str]); 9] = [
        ("r.test=old", "r.test=new", &[]),
        ("r.test=old q.test=old", "r.test=new q.test=new", &[]),
        ("r.test=old r.test/team=own", "r.test=new r.test/team=own", &[]),
        ("r.test=old q.test=old", "q.test=old", &[]),
        ("r.test=old q.test=old", "r.test=carl:old q.test=old", &[]),
        ("r.test=old r.test/team=old", "r.test=new r.test/team=old", &["r.test/team still has the replaced"]),
        ("r.test=old q.test=old", "r.test=new q.test=old", &["=q.test --docker-password-stdin -n default"]),
        ("r.test=old q.test=old", "r.test=carl:new q.test=old", &["=q.test --docker-username=USER --merge"]),
        ("r.test/team=old", "r.test/team=old r.test=carl:new", &["r.test/team is unchanged"]),
    ];
    for (old, new, expected) in cases {
        create(&node, "own", old).await;
        assert_warnings(&node.update(update("own", new)).await.unwrap().warnings, expected);
        node.delete("own").await;
    }
}

#[tokio::test]
async fn an_update_names_the_secret_that_nodes_use_instead() {
    let node = Harness::start().await;
    let cases: [(&str, _, &[&str]); 10] = [
        ("r.test=old", "r.test", &["for r.test from secret \"first\", not from \"own\""]),
        ("https://R.test:443/v2/=other", "r.test", &["for r.test from secret \"first\""]),
        ("*.r.test=old", "*.r.test", &["for *.r.test from secret \"first\""]),
        ("r.test/team=old", "r.test", &["for r.test/team from secret \"first\""]),
        ("a.r.test=old", "*.r.test", &["for a.r.test from secret \"first\""]),
        ("r.test/team=other", "r.test", &[]),
        ("r.test=old", "r.test/team", &[]),
        ("*.test=old", "r.test", &[]),
        ("r.test=<token>:identity", "r.test", &[]),
        (&format!("r.test={EXPIRED}"), "r.test", &[]),
    ];
    for (first, address, expected) in cases {
        create(&node, "first", first).await;
        create(&node, "own", &format!("{address}=old")).await;
        for validate_only in [true, false] {
            let request = UpdateRequest { validate_only, ..update("own", &format!("{address}=new")) };
            assert_warnings(&node.update(request).await.unwrap().warnings, expected);
        }
        node.delete("first").await;
        node.delete("own").await;
    }
}

#[tokio::test]
async fn neither_a_personal_login_nor_a_younger_secret_causes_a_warning() {
    let node = Harness::start().await;
    let annotations = [(PERSONAL_LOGINS.to_owned(), "r.test".to_owned())].into();
    let personal = CreateRequest { payload: logins("r.test=hers"), annotations, ..create_request("alice") };
    node.create_with(personal).await.unwrap();
    create(&node, "team", "r.test=old").await;
    create(&node, "younger", "r.test=other").await;

    for name in ["team", "alice"] {
        assert_warnings(&node.update(update(name, "r.test=new")).await.unwrap().warnings, &[]);
    }
}

#[tokio::test]
async fn an_overlap_is_always_between_two_secrets_and_names_both() {
    let node = Harness::start().await;
    let created = async |name, words| {
        node.create_with(CreateRequest { payload: logins(words), ..create_request(name) })
            .await
            .unwrap()
            .warnings
    };
    assert_warnings(&created("one", "r.test=a https://r.test=a r.test/team=a").await, &[]);
    let wider = update("one", "r.test=a https://r.test=a r.test/team=a r.test/app=a *.test=a");
    assert_warnings(&node.update(wider).await.unwrap().warnings, &[]);

    assert_warnings(&created("two", "r.test=b").await, &["the older secret, \"one\", to secret \"two\""]);
}

#[tokio::test]
async fn a_rollback_names_the_secret_that_nodes_use_instead() {
    let node = Harness::start().await;
    let roll_back = async || {
        let request = RollbackRequest { region: REGION.into(), name: "regcred".into(), ..Default::default() };
        let answer = HistoryClient::new(node.channel.clone()).rollback(tenant("acme", request)).await;
        answer.unwrap().into_inner().warnings
    };
    create(&node, "regcred", "r.test=old").await;
    node.update(update("regcred", "r.test=new")).await.unwrap();
    assert_warnings(&roll_back().await, &[]);

    create(&node, "pusher", "r.test=other").await;
    node.delete("regcred").await;
    assert_warnings(&roll_back().await, &["from secret \"pusher\""]);
}

#[tokio::test]
async fn a_warning_reveals_nothing_that_the_roles_hide() {
    let node = Harness::start().await;
    create(&node, "first", "r.test=other q.test=other r.test/team=old").await;
    create(&node, "own", "r.test=old q.test=old").await;

    // Without `access`, a caller must not learn that it has guessed the password for q.test.
    let cases: [(&[Role], &[&str]); 4] = [
        (&[Role::Writer], &[]),
        (&[Role::Writer, Role::MetadataReader], &["q.test from secret \"first\"", "r.test from secret"]),
        (&[Role::Writer, Role::Accessor], &["q.test still has", "r.test from another secret"]),
        (&[Role::Admin], &["q.test still has", "r.test from secret", "r.test/team from secret"]),
    ];
    for (roles, expected) in cases {
        let caller = stored(&node, roles, None).await;
        let request = UpdateRequest { validate_only: true, ..update("own", "r.test=new q.test=old") };
        let answer = node.secrets().update(caller.sign(request)).await.unwrap().into_inner();
        assert_warnings(&answer.warnings, expected);
    }
}

#[tokio::test]
async fn after_a_purge_the_suggested_update_purges_too() {
    let node = Harness::start().await;
    create(&node, "own", "r.test=leaked q.test=leaked").await;

    let request = tenant("acme", update("own", "r.test=new q.test=leaked"));
    let answer = HistoryClient::new(node.channel.clone()).update_and_purge(request).await.unwrap();
    assert_warnings(&answer.into_inner().warnings, &["--docker-server=q.test --purge"]);
}
