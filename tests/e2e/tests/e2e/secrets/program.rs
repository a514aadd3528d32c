//! Checks the effects of `pi` commands on a real cluster. `crates/cli` tests output and options.

use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_client::CallOptions;
use pi_e2e::files::read;
use pi_e2e::{CommandOutput, EU, Exit, Pi, US, request, shared, tenant};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};

/// The command of the specification page, word for word.
const SPECIFIED: &str = "pi secret create my-secret --docker-server=DOCKER_REGISTRY_SERVER \
                         --docker-username=DOCKER_USER --docker-password=DOCKER_PASSWORD \
                         --docker-email=DOCKER_EMAIL";

/// The payload in the output of `kubectl create secret docker-registry --dry-run=client -o json`.
fn stored_by(kubectl_json: &str) -> Vec<u8> {
    let object: Value = serde_json::from_str(kubectl_json).unwrap();
    assert_eq!(object["type"], pi_types::SECRET_TYPE);
    STANDARD.decode(object["data"][pi_types::PAYLOAD_KEY].as_str().unwrap()).unwrap()
}

/// Runs kubectl and returns its output; `None` if it is not installed.
fn kubectl(args: &[&str]) -> Option<String> {
    let output = Command::new("/usr/bin/kubectl").args(args).output().ok()?;
    Some(CommandOutput::from(output).succeeded())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_specified_command_stores_byte_for_byte_what_kubectl_stores() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("specification");
    let pi = Pi::of(&cluster, &tenant).await.unwrap();
    let args: Vec<&str> = SPECIFIED.split_whitespace().skip(1).collect();
    let ran = pi.ok(&args).await;
    assert_eq!(ran.out, "secret/my-secret created\n");
    assert!(
        ran.err.contains("Warning: --docker-server matches no image, because the address has"),
        "{ran:?}"
    );

    let client = cluster.client(&tenant, US).await.unwrap();
    let request = request::access("my-secret");
    let stored = client.access(request, CallOptions::default()).await.unwrap().payload;

    assert_eq!(stored, stored_by(&read("crates/cli/tests/cli/kubectl/specification_json.out")));

    let subcommand = ["create", "secret", "docker-registry"];
    let shown = ["--dry-run=client", "-o", "json"];
    match kubectl(&[&subcommand[..], &args[2..], &shown[..]].concat()) {
        Some(printed) => assert_eq!(stored, stored_by(&printed)),
        None => pi_test_report::skip("/usr/bin/kubectl is missing, so only its recorded output was compared"),
    }
}

#[tokio::test]
async fn pi_creates_gets_lists_describes_updates_and_deletes_in_both_spellings() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("program")).await.unwrap();
    let credential = ["--docker-username=bob", "--docker-password=pw"];
    pi.ok(&[&["secret", "create", "one"][..], &credential].concat()).await;
    let published = ["create", "secret", "docker-registry", "two", "-n", "prod", "-r", US];
    assert_eq!(pi.ok(&[&published[..], &credential].concat()).await.out, "secret/two created\n");

    let listed = pi.json(&["get", "secrets", "-A"]).await;
    let names: Vec<&str> =
        listed["items"].as_array().unwrap().iter().map(|s| s["metadata"]["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["one", "two"]);
    let revealed = pi.ok(&["secret", "get", "one", "--reveal"]).await.out;
    assert_eq!(
        revealed.trim_end(),
        r#"{"auths":{"https://index.docker.io/v1/":{"username":"bob","password":"pw","auth":"Ym9iOnB3"}}}"#
    );
    assert!(pi.ok(&["describe", "secrets", "one"]).await.out.contains(".dockerconfigjson:  94 bytes"));

    let ran = pi.ok(&["secret", "update", "one", "--docker-username=eve", "--docker-password=pw"]).await;
    assert_eq!(ran.out, "secret/one updated\n");
    assert!(pi.ok(&["secret", "get", "one", "--reveal"]).await.out.contains("eve"));
    let yaml = pi.ok(&["get", "secret/one", "-o", "yaml", "--reveal"]).await.out;
    let manifest = cluster.dir().join(format!("{}.yaml", tenant("one")));
    std::fs::write(&manifest, yaml).unwrap();
    let applied = pi.ok(&["apply", "-f", manifest.to_str().unwrap()]).await;
    assert_eq!(applied.out, "secret/one unchanged\n");

    assert_eq!(pi.ok(&["info"]).await.out.matches("secret: 2/8").count(), 1);
    pi.ok(&["secret", "delete", "one"]).await;
    pi.ok(&["delete", "secrets/two", "-n", "prod"]).await;
    assert_eq!(pi.ok(&["get", "secrets", "-A", "-o", "name"]).await.out, "");
}

#[tokio::test]
async fn pi_exits_with_1_on_refusal_2_on_misuse_and_3_on_partial_success() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("codes")).await.unwrap();
    let credential = ["--docker-username=bob", "--docker-password=pw"];
    for number in 1..=8 {
        pi.ok(&[&["secret", "create", &format!("s-{number}")][..], &credential].concat()).await;
    }
    let ninth = pi.ends(&[&["secret", "create", "s-9"][..], &credential].concat(), Exit::Error).await;
    assert!(ninth.out.is_empty() && ninth.err.contains("8 of 8"), "{ninth:?}");
    // The quota is exhausted in us-central1 only.
    let partly = [&["secret", "create", "s-9", "--region", "us-central1,eu-west1"][..], &credential].concat();
    let ran = pi.ends(&partly, Exit::Partial).await;
    assert_eq!(ran.out, format!("{EU}: secret/s-9 created\n"));
    assert!(ran.err.contains(&format!("error: {US}: ")), "{ran:?}");

    assert!(pi.ends(&["secret", "get", "missing"], Exit::Error).await.err.contains("\"missing\" not found"));
    pi.ends(&["secret", "create", "Bad_Name", "--docker-username=a", "--docker-password=b"], Exit::Usage)
        .await;
    pi.ends(&["secret", "frobnicate"], Exit::Usage).await;
    let unknown = pi.ends(&["secret", "list", "--region=mars-north1"], Exit::Error).await;
    assert!(unknown.err.contains(US) && unknown.err.contains(EU), "the regions are listed: {unknown:?}");
}

#[tokio::test]
async fn pi_watch_prints_changes_as_they_happen() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("watch");
    let pi = Pi::of(&cluster, &tenant).await.unwrap();
    let mut command = tokio::process::Command::from(pi.command(&["secret", "watch"]).unwrap());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();

    // The secret exists until the watch has printed it, however late the watch starts.
    let create = ["secret", "create", "seen", "--docker-username=bob", "--docker-password=pw"];
    for change in [&create[..], &["secret", "delete", "seen"]] {
        pi.ok(change).await;
        let is_printed = async {
            loop {
                let line = lines.next_line().await.unwrap().expect("a watch does not end by itself");
                if line.contains("seen") {
                    break;
                }
            }
        };
        tokio::time::timeout(pi_e2e::PATIENCE, is_printed).await.expect("the change is printed");
    }
}

#[tokio::test]
async fn a_tenant_sees_the_versions_of_the_gateway_and_all_regions() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("version")).await.unwrap();
    let own = env!("CARGO_PKG_VERSION");

    let ran = pi.ok(&["version", "--request-timeout=30s"]).await;
    assert_eq!(
        ran.out,
        format!(
            "pi {own}\ngateway {own}\nregion {EU} {own}\nregion {US} {own}\nAll versions are compatible.\n"
        )
    );
    assert_eq!(ran.err, "");
}
