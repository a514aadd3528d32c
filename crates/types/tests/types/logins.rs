//! Tests that editing a payload loses no entry.

use pi_types::Payload;
use pi_types::docker_config::{Logins, write};

use crate::credential;

/// Parses entries such as `r.io=bob:old`.
fn logins(entries: &str) -> Logins {
    let entry = |entry: &str| {
        let (key, login) = entry.split_once('=').unwrap();
        let (username, password) = login.split_once(':').unwrap();
        format!(r#""{key}":{{"username":"{username}","password":"{password}"}}"#)
    };
    let entries: Vec<String> = entries.split(' ').map(entry).collect();
    Logins::parse(format!(r#"{{"a":1,"auths":{{{}}},"z":2}}"#, entries.join(",")).as_bytes()).unwrap()
}

fn text(logins: &Logins) -> String {
    String::from_utf8(logins.to_payload().unwrap().to_vec()).unwrap()
}

#[test]
fn a_merge_keeps_every_spelling_and_gives_it_the_new_login() {
    for (old, new, expected) in [
        ("r.io=a:1 q.io=a:1", "p.io=b:2", "r.io=a:1 q.io=a:1 p.io=b:2"),
        ("r.io=a:1 q.io=a:1", "https://r.io/=b:2", "r.io=b:2 q.io=a:1"),
        ("r.io=a:1 r.io:443=a:1 https://r.io=a:1", "r.io=b:2", "r.io=b:2 r.io:443=b:2 https://r.io=b:2"),
        ("docker.io=a:1", "registry-1.docker.io=b:2", "docker.io=b:2 registry-1.docker.io=b:2"),
        ("r.io/a=a:1 r.io/a/v2=a:1", "r.io/a=b:2 r.io=c:3", "r.io/a=b:2 r.io/a/v2=a:1 r.io=c:3"),
        ("r.io=a:1", "https://r.io=b:2 r.io=c:3", "r.io=c:3 https://r.io=b:2"),
    ] {
        let mut merged = logins(old);
        merged.merge(&logins(new));
        assert_eq!(text(&merged), text(&logins(expected)), "{old} + {new}");
    }
}

#[test]
fn a_new_password_does_not_replace_another_users_login() {
    let mut merged = logins("r.io=a:1 r.io:443=b:1 https://r.io=a:1");
    assert_eq!(merged.find("https://r.io:443").unwrap().username, "b");
    merged.merge_passwords(&logins("r.io=a:2"));
    assert_eq!(text(&merged), text(&logins("r.io=a:2 r.io:443=b:1 https://r.io=a:2")));
}

#[test]
fn a_replacement_reports_every_entry_that_a_kubelet_would_miss() {
    let old = logins("r.io=a:1 r.io:443=a:1 https://q.io=a:1 https://index.docker.io/v1/=a:1 u:pw@p.io=a:1");
    let new = logins("r.io=a:2 q.io=a:2 docker.io=a:2");
    assert_eq!(old.dropped_by(&new).map(|it| it.shown()).collect::<Vec<_>>(), ["r.io:443", "p.io"]);
}

#[test]
fn a_registry_is_removed_under_all_its_spellings() {
    let mut logins = logins("r.io=a:1 https://R.io:443/v2/=a:1");
    assert!(!logins.remove("r.io/team"));
    assert!(logins.remove("http://r.io") && logins.is_empty());
}

#[test]
fn long_passwords_and_identity_tokens_can_be_merged() {
    let secret = "x".repeat(3_900);
    for username in ["AWS", "<token>"] {
        let mut merged = Logins::default();
        merged.merge(&Logins::parse(&write(&credential("r.io", username, &secret, None))).unwrap());
        let payload = Payload::new(merged.to_payload().unwrap().to_vec()).unwrap();
        assert_eq!(payload.summary().registries(), ["r.io"]);
        assert_eq!(Logins::parse(payload.expose()).unwrap().find("r.io").unwrap().username, username);
    }
}

#[test]
fn a_login_shows_its_user_and_email_and_ignores_empty_fields() {
    let payload = br#"{"auths":{"r.io":{"auth":"","username":"bob","email":"bob@example.com"}}}"#;
    let logins = Logins::parse(payload).unwrap();
    let login = logins.find("r.io").unwrap();
    assert_eq!((login.username.as_str(), login.email), ("bob", Some("bob@example.com")));
    assert!(!logins.is_empty());
}

#[test]
fn another_users_login_is_replaced_only_under_its_exact_spelling() {
    let mut merged = logins("r.io=a:1");
    merged.merge_passwords(&logins("r.io=b:2"));
    assert_eq!(text(&merged), text(&logins("r.io=b:2")));
}
