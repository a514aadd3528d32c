//! `pi integrate --check` after a machine's logins have moved into Pi: it reports what is untested,
//! what Docker cannot choose, and what is left behind.

use pi_e2e::request::store;
use pi_e2e::{Exit, US, shared, tenant};
use serde_json::{Value, json};

use super::{Machine, payload};

const DOCKER: &str = ".docker/config.json";
const CHECK: [&str; 4] = ["pi", "integrate", "docker", "--check"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_of_a_registry_fails_if_two_of_its_paths_need_different_logins() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("paths");
    let client = cluster.client(&tenant, US).await.unwrap();
    let first = [
        ("one-secret.test/web", "web"),
        ("one-secret.test/pay", "pay"),
        ("two-secrets.test/web", "web"),
        ("equal.test/web", "same"),
        ("equal.test/pay", "same"),
        ("single.test/web", "web"),
        ("whole.test/web", "web"),
    ];
    store(&client, "first", payload(&first)).await;
    store(&client, "second", payload(&[("two-secrets.test/pay", "pay"), ("whole.test", "all")])).await;

    for roles in ["pull", "pull,read"] {
        let mut machine = Machine::with(&cluster, &tenant, roles).await;
        machine.write(DOCKER, r#"{"credsStore": "pi"}"#);
        for (host, code, result) in [
            ("one-secret.test", Exit::Error, "wrong login for some images"),
            ("two-secrets.test", Exit::Error, "wrong login for some images"),
            ("equal.test", Exit::Success, "   not tested   "),
            ("single.test", Exit::Success, "   not tested   "),
            ("whole.test", Exit::Success, "   not tested   "),
        ] {
            let checked = machine.run(&[&CHECK[..], &[host]].concat(), "").await;
            assert!(checked.code == code && checked.out.contains(result), "{roles} {host}: {checked:#?}");
        }

        machine.env.push(("PI_PULL_SECRETS", "second".to_owned()));
        let checked = machine.ok(&[&CHECK[..], &["two-secrets.test", "-o", "json"]].concat(), "").await;
        let checked: Value = serde_json::from_str(&checked).unwrap();
        assert_eq!([&checked["ok"], &checked["checks"][2]["untested"]], [true, true], "{checked}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_fails_until_its_command_has_removed_a_saved_password() {
    if pi_test_report::lacks(&["docker", "podman"]) {
        return;
    }
    let cluster = shared().await.unwrap();
    let tenant = tenant("saved-password");
    let hub = pi_types::DEFAULT_SERVER;
    store(&cluster.client(&tenant, US).await.unwrap(), "regcred", payload(&[("r.test", "pw"), (hub, "pw")]))
        .await;

    for (program, file, registry, keys) in [
        ("docker", DOCKER, "r.test", &["r.test", "https://r.test/v1/"][..]),
        ("docker", DOCKER, "docker.io", &[hub]),
        ("podman", ".config/containers/auth.json", "r.test", &["r.test"]),
    ] {
        let mut machine = Machine::with(&cluster, &tenant, "access,write").await;
        machine.env.push(("PI_LOGIN_SECRET", "regcred".to_owned()));
        machine.env.push(("DOCKER_HOST", format!("unix://{}", machine.at("no-daemon.sock").display())));
        let auths = keys.iter().chain(&["kept.test"]).map(|key| (*key, json!({"auth": "Ym9iOnB3"})));
        machine.write(file, &json!({"auths": Value::from_iter(auths)}).to_string());
        machine.ok(&["pi", "integrate", program, "--write", registry, "kept.test"], "").await;

        // Pi has no login for kept.test, so that password is the only one.
        let checked = machine.run(&["pi", "integrate", program, "--check"], "").await;
        assert_eq!(checked.out.matches("still has a password").count(), 1, "{checked:#?}");

        let check = ["pi", "integrate", program, "--check", registry];
        let checked = machine.run(&check, "").await;
        checked.exits(Exit::Error);
        machine.ok(&["sh", "-c", checked.out.rsplit('`').nth(1).unwrap()], "").await;
        machine.ok(&check, "").await;
        assert_eq!(std::fs::read_to_string(machine.at(file)).unwrap().matches("Ym9iOnB3").count(), 1);
    }
}
