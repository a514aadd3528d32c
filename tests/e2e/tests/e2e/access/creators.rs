//! The creators of credentials, in `pi credential list` and after a revocation.

use pi_e2e::Exit;
use pi_e2e::command::assert_has;
use pi_e2e::shell::{Shell, with_cluster};
use serde_json::Value;

/// A manager's file has no default region, so the order of the regions must be given.
const PULL: &str = "--tenant $TENANT --role pull -r us-central1,eu-west1";

/// Creates a credential of the test's tenant with the file `creator`, and returns its access key.
#[track_caller]
fn create(shell: &Shell, creator: Option<&str>, name: &str, options: &str) -> String {
    let config = creator.map(|it| format!("--config {it}.yaml")).unwrap_or_default();
    shell.execute(&format!("pi {config} credential create {name} {options} -o {name}.yaml")).succeeded();
    shell.execute(&format!("sed -n 's/^access-key: //p' {name}.yaml")).succeeded().trim().to_owned()
}

/// Runs a revocation, and returns its messages.
#[track_caller]
fn revoke(shell: &Shell, line: &str) -> String {
    let ran = shell.execute(line);
    assert_eq!(ran.code, Exit::Success, "{ran:#?}");
    ran.err
}

/// The command that the messages of a revocation suggest.
#[track_caller]
fn suggestion(messages: &str) -> &str {
    messages.split('`').nth(1).expect(messages)
}

fn works(shell: &Shell, name: &str) -> bool {
    shell.execute(&format!("pi --config {name}.yaml auth whoami -r us-central1")).code == Exit::Success
}

#[tokio::test]
async fn a_tenant_finds_and_disables_the_keys_that_a_leaver_has_created() {
    with_cluster(|shell| {
        let alice = create(shell, None, "alice", "--tenant $TENANT --role admin,manage");
        create(shell, None, "bob", "--tenant $TENANT --role admin,manage");
        let laptop = create(shell, Some("alice"), "laptop", "--tenant $TENANT --role pull -r us-central1");
        let unused = create(shell, Some("alice"), "unused", PULL);
        let builds = create(shell, Some("bob"), "builds", PULL);
        assert_eq!(revoke(shell, "pi --config bob.yaml credential disable unused"), "");

        // Another caller registers the key again. The regions still agree, and name Alice.
        shell.execute("pi credential create --resume laptop.yaml -r us-central1,eu-west1").succeeded();
        let listed = shell.execute("pi --config bob.yaml credential list -o json");
        assert_eq!(listed.err, "");
        let listed: Value = serde_json::from_str(&listed.out).unwrap();
        let rows = listed["credentials"].as_array().unwrap().iter().filter(|it| it["accessKey"] == *laptop);
        assert_eq!(Vec::from_iter(rows.map(|row| &row["creator"])), [&alice]);
        let table = shell.execute("pi --config bob.yaml credential list").succeeded();
        assert!(table.lines().any(|row| row.starts_with(&laptop) && row.ends_with(&alice)), "{table}");

        let mut messages = String::new();
        for verb in ["disable", "disable", "delete"] {
            messages = revoke(shell, &format!("pi --config bob.yaml credential {verb} alice"));
            assert_has(&messages, &[&laptop, ":laptop), created by ", ":alice\n"]);
            assert!(!messages.contains(&unused) && !messages.contains(&builds), "{messages}");
        }

        assert!(works(shell, "laptop"), "nothing cascades");
        assert_eq!(revoke(shell, suggestion(&messages)), "");
        assert!(!works(shell, "laptop") && works(shell, "builds"));
    })
    .await;
}

#[tokio::test]
async fn a_caller_that_names_its_own_key_first_still_disables_the_others() {
    with_cluster(|shell| {
        create(shell, None, "alice", "--tenant $TENANT --role admin,manage");
        for name in ["laptop", "builds"] {
            create(shell, Some("alice"), name, PULL);
        }

        revoke(shell, "pi --config alice.yaml credential disable alice laptop builds --force");
        assert_eq!(["alice", "laptop", "builds"].map(|name| works(shell, name)), [false; 3]);
    })
    .await;
}

#[tokio::test]
async fn a_revocation_follows_the_creators_and_never_suggests_the_callers_own_key() {
    with_cluster(|shell| {
        let first = create(shell, None, "first", "--operator");
        let successor = create(shell, Some("first"), "successor", "--operator");
        let manager = create(shell, Some("first"), "manager", "--tenant $TENANT --role pull,manage");
        let hidden = create(shell, Some("manager"), "hidden", PULL);

        // Callers who revoke themselves can list nothing afterwards.
        let messages = revoke(shell, &format!("pi --config manager.yaml credential disable {manager}"));
        assert_has(&messages, &["could not list the credentials that", "CREATOR"]);

        let messages = revoke(shell, &format!("pi --config successor.yaml credential disable {first}"));
        assert_has(&messages, &[&format!("{successor} (successor), created by first. It is your own")]);
        let command = suggestion(&messages);
        assert!(command.contains(&hidden), "{command}");
        assert!(!command.contains(&successor) && !command.contains(&manager), "{command}");
    })
    .await;
}
