//! `pi secret outdated`: what it lists in Pi and in kubectl's output, and when it fails.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use pi_test_support::Exit;
use serde_json::{Value, json};

use crate::fake::Fake;
use crate::home::{Home, home_of, two_regions};
use crate::logins::{payload, rows, store, write};

const NEW: &str = "r.test=bob:new-pw";
const OLD: &str = "r.test=bob:old-pw";
const NONE_FOUND: &str = "found no outdated login";
const KUBECTL: &str = "`kubectl get secrets -A -o json --field-selector type!=helm.sh/release.v1`";

/// The exit code, and the rows without their header.
fn outdated(home: &Home, options: &str, input: &str) -> (Exit, Vec<String>) {
    let ran = home.run_stdin(format!("secret outdated regcred {options}").trim_end(), input);
    assert!(!format!("{ran:?}").contains("bob"), "{ran:?}");
    (ran.code, rows(&ran).into_iter().skip(1).collect())
}

fn secret(name: &str, kind: &str, key: &str, value: impl AsRef<[u8]>) -> Value {
    let metadata = json!({"name": name, "namespace": "shop"});
    let data = json!({key: BASE64_STANDARD.encode(value)});
    json!({"apiVersion": "v1", "kind": "Secret", "type": kind, "metadata": metadata, "data": data})
}

fn pull_secret(name: &str, payload: &Value) -> Value {
    secret(name, "kubernetes.io/dockerconfigjson", ".dockerconfigjson", payload.to_string())
}

fn list(items: &[Value]) -> String {
    json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()
}

#[test]
fn the_logins_of_the_user_and_of_the_registry_are_listed_and_only_the_users_fail() {
    let home = two_regions();
    store(&home, "regcred", &[NEW, "q.test=dave:his-pw"]);
    store(&home, "current -n shop", &["https://r.test/v1/=bob:new-pw", "x.test=erin:unrelated-pw"]);
    home.run("secret outdated regcred").prints("").reports(NONE_FOUND);

    store(&home, "carols -n dev", &["R.test/dev=carol:her-pw", "*.test=carol:her-pw"]);
    let mut expected =
        vec!["us-central1 dev carols R.test/dev other user", "us-central1 dev carols *.test other user"];
    let (code, found) = outdated(&home, "", "");
    assert_eq!((code, Vec::from_iter(found.iter().map(String::as_str))), (Exit::Success, expected.clone()));

    store(&home, "mirror -n shop -r eu-west1", &["m.test=bob:old-pw"]);
    expected.insert(0, "eu-west1 shop mirror m.test same user");
    let (code, found) = outdated(&home, "", "");
    assert_eq!((code, Vec::from_iter(found.iter().map(String::as_str))), (Exit::Differs, expected));
    assert_eq!(outdated(&home, "-r us-central1", "").0, Exit::Success);
}

#[test]
fn after_a_change_of_the_user_the_old_users_logins_fail_if_that_user_is_named() {
    let home = two_regions();
    store(&home, "regcred", &["r.test=second:new-pw"]);
    store(&home, "left", &[OLD, "m.test=bob:old-pw"]);
    home.run("secret outdated regcred").reports("name that user with --old-username");

    let (code, found) = outdated(&home, "--old-username=bob", "");
    assert_eq!(code, Exit::Differs);
    assert_eq!(
        found,
        ["us-central1 default left r.test same user", "us-central1 default left m.test same user"]
    );
    home.run("secret outdated regcred --old-username=").fails(Exit::Usage, "--old-username is empty");
}

#[test]
fn an_old_password_in_the_named_secret_never_counts_as_current() {
    let home = two_regions();
    store(&home, "regcred", &[NEW, "m.test=bob:old-pw"]);
    home.run("secret outdated regcred")
        .fails(Exit::Usage, "Choose one with --docker-server (m.test, r.test)");
    let (code, found) = outdated(&home, "--docker-server=r.test", "");
    assert_eq!(
        (code, found),
        (Exit::Differs, vec!["us-central1 default regcred m.test same user".to_owned()])
    );

    // The region that was updated last has the old login, which Kubernetes has too.
    write(&home, "update", "regcred", &payload(&["r.test=second:new-pw"]));
    store(&home, "regcred -r eu-west1", &[OLD]);
    let input = list(&[pull_secret("old", &payload(&[OLD]))]);
    assert_eq!(outdated(&home, "", "").0, Exit::Differs);
    home.run_stdin("secret outdated regcred -f -", &input).fails(Exit::Differs, "has different logins in");
}

#[test]
fn a_region_that_is_down_fails_the_search() {
    let home = home_of(&Fake::start(&["eu-west1", "us-central1"], &["eu-west1"]));
    store(&home, "regcred", &[NEW]);

    let input = list(&[pull_secret("current", &payload(&[NEW]))]);
    for line in ["secret outdated regcred", "secret outdated regcred -f -"] {
        let ran = home.run_stdin(line, &input);
        assert!(!ran.fails(Exit::Partial, "error: eu-west1: ").err.contains(NONE_FOUND), "{ran:?}");
    }
}

#[test]
fn every_form_of_a_docker_configuration_is_found_in_kubernetes() {
    let home = two_regions();
    store(&home, "regcred", &[NEW]);
    let old = payload(&[OLD]);
    let plain =
        json!({"auths": {"r.test": {"Username": "bob", "Password": "old-pw"}, "q.test": {"auth": "?"}}});
    let settings = json!({"database": {"username": "bob", "password": "unrelated-pw"}});

    let input = list(&[
        pull_secret("current", &payload(&[NEW])),
        pull_secret("two", &payload(&[OLD, "q.test=carol:her-pw"])),
        pull_secret("plain", &plain),
        pull_secret("marked", &payload(&["r.test=bob:\u{feff}new-pw"])),
        secret("legacy", "kubernetes.io/dockercfg", ".dockercfg", old["auths"].to_string()),
        secret("kaniko", "Opaque", "config.json", format!("\u{feff}{old}\r\n")),
        secret("settings", "Opaque", "app.json", settings.to_string()),
        secret("binary", "helm.sh/release.v1", "release", [0x1f, 0x8b, 0, 0xff]),
    ]);
    let expected = [
        "shop two .dockerconfigjson 2 r.test same user",
        "shop plain .dockerconfigjson 1 r.test same user",
        "shop marked .dockerconfigjson 1 r.test same user",
        "shop legacy .dockercfg 1 r.test same user",
        "shop kaniko config.json 1 r.test same user",
    ];
    assert_eq!(outdated(&home, "-f -", &input), (Exit::Differs, expected.map(str::to_owned).to_vec()));

    let current = home.run("secret get regcred --reveal -o kubernetes").out;
    assert_eq!(outdated(&home, "-f -", &current), (Exit::Success, Vec::new()));
    let broken = list(&[pull_secret("broken", &json!("old-pw"))]);
    home.run_stdin("secret outdated regcred -f -", &broken).reports("secret/broken has no readable login");
}

#[test]
fn an_input_without_secrets_or_without_their_data_fails() {
    let home = two_regions();
    store(&home, "regcred", &[NEW]);
    let table = "NAMESPACE   NAME   TYPE     DATA   AGE\nshop        old    Opaque   1      5d\n";
    let without_data = home.run("secret list -o json").out;
    let pod = home.run("pod create web --image=r.test/web --dry-run -o json").out;

    for input in ["", "\n", &list(&[]), table, &without_data, &pod] {
        home.run_stdin("secret outdated regcred -f -", input).fails(Exit::Error, KUBECTL);
    }

    home.file("full.json", &list(&[pull_secret("current", &payload(&[NEW]))]), 0o600);
    home.file("empty.json", "", 0o600);
    home.run("secret outdated regcred -f full.json,empty.json")
        .fails(Exit::Error, "empty.json: no objects found");
}

#[test]
fn the_refusal_of_a_large_list_advises_leaving_out_the_releases_of_helm() {
    let home = two_regions();
    std::fs::File::create(home.path("all.json")).unwrap().set_len(257 << 20).unwrap();

    for line in ["secret outdated regcred -f all.json", "secret import -f all.json"] {
        home.run(line).fails(Exit::Error, "exceeds the limit of 268435456 bytes").reports(KUBECTL);
    }
}
