//! Tests the comparison of logins and registries between two payloads.

use pi_types::docker_config::{OpaqueLogin, Summary};
use serde_json::{Value, json};

fn logins(auths: Value) -> Vec<OpaqueLogin> {
    OpaqueLogin::all_of(json!({ "auths": auths }).to_string().as_bytes()).unwrap()
}

#[test]
fn logins_are_the_same_if_user_password_and_tokens_are() {
    let login = |entry: &Value| logins(json!({ "r.io": entry })).remove(0);
    let bob = login(&json!({ "username": "bob", "password": "pw" }));
    for (entry, is_same) in [
        (json!({ "auth": "Ym9iOnB3" }), true),
        (json!({ "auth": "Ym9iOnB3", "email": "bob@example.com" }), true),
        (json!({ "username": "eve", "password": "pw" }), false),
        (json!({ "username": "bob", "password": "new" }), false),
        (json!({ "auth": "Ym9iOnB3", "identitytoken": "t" }), false),
        (json!({ "auth": "Ym9iOnB3", "registrytoken": "t" }), false),
    ] {
        assert_eq!(bob.same_as(&login(&entry)), is_same, "{entry}");
    }
}

#[test]
fn each_entry_with_a_login_or_token_is_listed_by_a_registry_that_is_safe_to_show() {
    let all = logins(json!({
        "https://R.io:443/v2/": { "auth": "Ym9iOnB3" },
        "empty.io": {},
        "docker.io": { "identitytoken": "t" },
        "hunter2": { "registrytoken": "t" },
    }));
    let registries: Vec<_> = all.iter().map(OpaqueLogin::registry).collect();
    assert_eq!(registries, ["r.io", "index.docker.io", "(unprintable address)"]);
}

#[test]
fn another_spelling_of_a_registry_is_no_new_registry() {
    let summary = |keys: &[&str]| Summary::new(keys.iter().map(|&key| key.into()).collect(), None).unwrap();
    let old = summary(&["r.io", "docker.io"]);
    let new = summary(&["r.io", "https://index.docker.io/v1/", "r.io/team", "q.io"]);
    assert_eq!(new.registries_not_in(&old), ["r.io/team", "q.io"]);
    assert!(old.registries_not_in(&new).is_empty());
}
