//! How `--from-docker-config` runs Docker's credential helpers, and explains their failures.
//! `docker` tests which credential it picks.

use pi_test_support::Exit;

use crate::docker_config;
use crate::home::Home;

/// Sets up a Docker configuration and `docker-credential-fake`, which logs its calls to `called`.
fn docker_home(config: &str) -> Home {
    let script = r#"#!/bin/sh
read -r url
echo "$*|$url" >> "$HOME/called"
case "$1 $url" in
'get https://index.docker.io/v1/') echo '{"ServerURL":"x","Username":"hub","Secret":"hub-canary"}' ;;
'get quay.io') echo '{"ServerURL":"x","Username":"bob","Secret":"pw"}' ;;
'get token.io') echo '{"ServerURL":"x","Username":"<token>","Secret":"id"}' ;;
'list unused') echo '{"quay.io":"bob"}' ;;
'get broken.io') echo 'internal canary'; exit 3 ;;
*) echo 'credentials not found in native keychain'; exit 1 ;;
esac
"#;
    docker_config::home_with_helper(config, script)
}

/// The decoded payload of a client dry run.
fn payload(home: &Home, more: &[&str]) -> String {
    let create = ["secret", "create", "x", "--from-docker-config", "--dry-run=client", "-o", "json"];
    docker_config::payload(&home.pi(&[&create[..], more].concat()))
}

const QUAY: &str = r#"{"auths":{"quay.io":{"username":"bob","password":"pw","auth":"Ym9iOnB3"}}}"#;

#[test]
fn helpers_are_called_without_secrets_in_their_arguments() {
    let home =
        docker_home(r#"{"auths":{"https://index.docker.io/v1/":{},"quay.io":{}},"credsStore":"fake"}"#);
    assert_eq!(payload(&home, &["--docker-server=quay.io"]), QUAY);
    assert_eq!(payload(&home, &["--docker-server", "https://quay.io"]).replace("https://", ""), QUAY);
    let hub = payload(&home, &["--docker-server=docker.io"]);
    assert!(hub.starts_with(r#"{"auths":{"https://index.docker.io/v1/":{"username":"hub","#), "{hub}");
    home.run("secret create x --from-docker-config --dry-run=client")
        .fails(Exit::Usage, "(https://index.docker.io/v1/, quay.io)");
    let called = home.read("called");
    assert!(called.lines().all(|line| line.starts_with("get|") || line == "list|unused"), "{called}");
}

#[test]
fn helpers_of_single_registries_and_inline_entries_are_used() {
    let home = docker_home(
        r#"{"auths":{"r.example.com":{"auth":"Ym9iOnB3","email":"e@x"}},"credHelpers":{"quay.io":"fake"}}"#,
    );
    assert_eq!(payload(&home, &["--docker-server=quay.io"]), QUAY);
    let inline = payload(&home, &["--docker-server=r.example.com"]);
    let expected =
        r#"{"auths":{"r.example.com":{"username":"bob","password":"pw","email":"e@x","auth":"Ym9iOnB3"}}}"#;
    assert_eq!(inline, expected);
    let home = docker_home(r#"{"credsStore":"fake"}"#);
    assert_eq!(payload(&home, &[]), QUAY);
}

#[test]
fn a_helper_may_leave_a_child_running_that_keeps_its_output_open() {
    // The child ends when the test deletes the home directory.
    let script = r#"#!/bin/sh
while [ -d "$HOME" ]; do sleep 1; done 2>/dev/null &
echo '{"ServerURL":"x","Username":"bob","Secret":"pw"}'
"#;
    let home = docker_config::home_with_helper(r#"{"credsStore":"fake"}"#, script);
    assert_eq!(payload(&home, &["--docker-server=quay.io"]), QUAY);
}

#[test]
fn a_helper_that_prints_too_much_is_reported_without_its_output() {
    let home = docker_config::home_with_helper(r#"{"credsStore":"fake"}"#, "#!/bin/sh\nexec yes canary\n");
    let refused = docker_config::create(&home, Some("quay.io"));
    refused.fails(Exit::Error, "docker-credential-fake (it printed more than 262144 bytes)");
    assert!(!refused.err.contains("canary"), "{}", refused.err);
}

#[test]
fn unusable_docker_credentials_are_explained() {
    let create = |home: &Home, server: &str| docker_config::create(home, Some(server));
    let home = docker_home(r#"{"auths":{"token.io":{},"empty.io":{}},"credsStore":"fake"}"#);
    create(&home, "nowhere.io")
        .fails(Exit::Error, "docker-credential-fake reported: credentials not found in native keychain");
    create(&home, "nowhere.io")
        .fails(Exit::Error, "registries in Docker's configuration: empty.io, token.io");
    let broken = create(&home, "broken.io");
    broken.fails(Exit::Error, "docker-credential-fake get failed");
    assert!(!broken.err.contains("canary"), "{}", broken.err);
    create(&docker_home(r#"{"auths":{"empty.io":{}}}"#), "empty.io")
        .fails(Exit::Error, "no credential helper is configured");
    create(&docker_home(r#"{"credsStore":"absent"}"#), "a.io")
        .fails(Exit::Error, "cannot run credential helper docker-credential-absent");
    create(&docker_home(r#"{"credsStore":"../evil"}"#), "a.io")
        .fails(Exit::Error, "is not a valid credential helper name");
    create(&Home::new(), "a.io").fails(Exit::Error, "Run `docker login` first");
}
