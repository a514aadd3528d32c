//! Tests that `--from-docker-config` picks the same credential as Docker and reports skipped ones.

use pi_test_support::{CommandOutput, Exit};

use crate::docker_config::{create, home_with_helper, payload, renew};
use crate::fake::Fake;
use crate::home::{Home, home_of};

/// Sets up a Docker configuration and `docker-credential-fake`, which knows three registries.
fn home(config: &str) -> Home {
    let script = r#"#!/bin/sh
read -r url
case "$1 $url" in
'get https://index.docker.io/v1/') echo '{"ServerURL":"x","Username":"hub","Secret":"hubpw"}' ;;
'get quay.io') echo '{"ServerURL":"x","Username":"store","Secret":"pw"}' ;;
'get token.io' | 'get '*azurecr*) echo '{"ServerURL":"x","Username":"<token>","Secret":"canary"}' ;;
'list '*) echo '{"quay.io":"store","token.io":"<token>","https://index.docker.io/v1/":"hub",
  "https://index.docker.io/v1/access-token":"hub"}' ;;
*) echo 'credentials not found in native keychain'; exit 1 ;;
esac
"#;
    home_with_helper(config, script)
}

/// Registry, username and password of each entry of the secret, such as `quay.io bob:pw`.
fn logins(ran: &CommandOutput) -> Vec<String> {
    let payload: serde_json::Value = serde_json::from_str(&payload(ran)).unwrap();
    let login = |(registry, entry): (&String, &serde_json::Value)| {
        let text = |field: &str| entry[field].as_str().unwrap().to_owned();
        if entry["identitytoken"].is_string() {
            return format!("{registry} <token>:{}", text("identitytoken"));
        }
        format!("{registry} {}:{}", text("username"), text("password"))
    };
    payload["auths"].as_object().unwrap().iter().map(login).collect()
}

/// Registry, configuration, and the credential that Docker 28.2.2 sent to its daemon for
/// `docker pull REGISTRY/x` (`docker pull alpine` for Docker Hub). `-` means no credential.
#[rustfmt::skip]
const DOCKER: &[(&str, &str, &str)] = &[
    ("quay.io", r#"{"auths":{"quay.io":{"auth":"YTpvbmU="}}}"#, "a:one"),
    ("quay.io", r#"{"auths":{"quay.io":{"username":"a","password":"one"}}}"#, "a:one"),
    ("quay.io", r#"{"auths":{"quay.io":{"auth":"YTpvbmU=","username":"x","password":"y"}}}"#, "a:one"),
    ("quay.io", r#"{"auths":{"https://quay.io":{"auth":"YTpvbmU="}}}"#, "a:one"),
    ("quay.io", r#"{"auths":{"https://quay.io/v2/":{"auth":"YTpvbmU="},"quay.io":{"auth":"Yjp0d28="}}}"#, "b:two"),
    ("quay.io", r#"{"auths":{"quay.io":{"auth":"YTpvbmU="},"https://quay.io":{"auth":"Yjp0d28="}}}"#, "a:one"),
    ("quay.io", r#"{"auths":{"quay.io/team-a":{"auth":"YTpvbmU="}}}"#, "a:one"),
    ("quay.io", r#"{"auths":{"quay.io":{"auth":"YTpvbmU="},"quay.io/team-b":{"auth":"Yjp0d28="}}}"#, "a:one"),
    ("quay.io", r#"{"auths":{"quay.io":{"auth":"YTpvbmU="}},"credsStore":"fake"}"#, "store:pw"),
    ("quay.io", r#"{"auths":{"quay.io":{}},"credsStore":"fake"}"#, "store:pw"),
    ("quay.io", r#"{"auths":null,"credsstore":"fake"}"#, "store:pw"),
    ("quay.io", r#"{"Auths":{"gcr.io":{"AUTH":"YTpvbmU="}},"credhelpers":{"quay.io":"fake"}}"#, "store:pw"),
    ("quay.io", r#"{"auths":{"quay.io":{"auth":"YTpvbmU="}},"credsStore":"fake","credHelpers":{"quay.io":""}}"#, "a:one"),
    ("quay.io", r#"{"auths":{"quay.io":{"auth":"YTpvbmU="}},"credsStore":"","credHelpers":null}"#, "a:one"),
    ("quay.io", r#"{"auths":{"quay.io":{"auth":"YTpvbmU="}},"credsStore":null,"credHelpers":{"gcr.io":"fake"}}"#, "a:one"),
    ("index.docker.io", r#"{"auths":{"docker.io":{"auth":"YTpvbmU="},"https://index.docker.io/v1/":{"auth":"Yjp0d28="}}}"#, "b:two"),
    ("index.docker.io", r#"{"auths":{"https://index.docker.io/v1/":{}},"credsStore":"fake"}"#, "hub:hubpw"),
    ("index.docker.io", r#"{"credHelpers":{"https://index.docker.io/v1/":"fake"}}"#, "hub:hubpw"),
    ("quay.io", r#"{"auths":{"quay.io":{"auth":"dXNlcjo=","identitytoken":"t"}}}"#, "<token>:t"),
    ("token.io", r#"{"auths":{"token.io":{}},"credsStore":"fake"}"#, "<token>:canary"),
    ("gcr.io", r#"{"auths":{"quay.io":{"auth":"YTpvbmU="}}}"#, "-"),
    ("gcr.io", r#"{"auths":{"gcr.io":{}},"credsStore":"fake"}"#, "-"),
    ("gcr.io", r#"{"auths":{"gcr.io":null}}"#, "-"),
];

#[test]
fn a_registry_gets_the_credential_that_docker_uses() {
    for (registry, config, expected) in DOCKER {
        let ran = create(&home(config), Some(registry));
        match *expected {
            "-" => assert_eq!(ran.code, Exit::Error, "{config}: {}", ran.out),
            expected => {
                let key =
                    if *registry == "index.docker.io" { "https://index.docker.io/v1/" } else { registry };
                assert_eq!(logins(&ran), [format!("{key} {expected}")], "{config}");
            }
        };
    }
}

#[test]
fn the_secrets_registries_are_imported_and_skipped_entries_reported() {
    let paths = r#"{"auths":{"r.io/team-a":{"auth":"YTpvbmU="},"r.io/team-b":{"auth":"Yjp0d28="}}}"#;
    let ran = renew(home(paths), &["r.io/team-a", "r.io/team-b"]);
    assert_eq!(logins(&ran), ["r.io/team-a a:one", "r.io/team-b b:two"]);
    assert_eq!(ran.err, "");

    let store = r#"{"auths":{"r.io":{"auth":"YTpvbmU="},"quay.io":{"auth":"YTpvbmU="},"empty.io":{}},"credsStore":"fake"}"#;
    create(&home(store), None).fails(Exit::Usage, "Docker has logins for 5 registries");
    let ran = renew(home(store), &["docker.io", "quay.io", "r.io", "token.io"]);
    assert_eq!(
        logins(&ran),
        [
            "https://index.docker.io/v1/ hub:hubpw",
            "quay.io store:pw",
            "r.io a:one",
            "token.io <token>:canary"
        ]
    );
    let expected = [
        "note: Docker's credential store fake has no login for r.io. Unlike Docker, pi falls back to \
         the login in config.json",
        "note: skipped entry quay.io in config.json: Docker uses entry quay.io in the credential store fake instead",
    ];
    let mut notes: Vec<&str> = ran.err.lines().collect();
    notes.sort_unstable();
    assert_eq!(notes, expected);

    let twice = r#"{"auths":{"https://quay.io":{"auth":"YTpvbmU="},"quay.io":{"auth":"Yjp0d28="}}}"#;
    let ran = create(&home(twice), None);
    assert_eq!(logins(&ran), ["quay.io b:two"]);
    ran.reports("skipped entry https://quay.io in config.json: Docker uses entry quay.io");
}

#[test]
fn a_path_has_its_own_credential_or_that_of_its_registry() {
    let config = r#"{"auths":{"r.io/team-a":{"auth":"YTpvbmU="},"r.io/team-b":{"auth":"Yjp0d28="}}}"#;
    assert_eq!(logins(&create(&home(config), Some("r.io/team-b"))), ["r.io/team-b b:two"]);
    create(&home(config), Some("r.io/team-c")).fails(Exit::Error, "no login or credential helper");
    create(&home(config), Some("r.io"))
        .fails(Exit::Error, "Choose one of these paths: r.io/team-a, r.io/team-b");
    let whole = r#"{"auths":{"r.io":{"auth":"YTpvbmU="}}}"#;
    let ran = create(&home(whole), Some("r.io/team-c"));
    assert_eq!(logins(&ran), ["r.io/team-c a:one"]);
    assert_eq!(ran.err, "note: no Docker login found for r.io/team-c; using the login for r.io instead\n");
    let store = r#"{"auths":{"quay.io/team-a":{"auth":"YTpvbmU="},"quay.io":{}},"credsStore":"fake"}"#;
    assert_eq!(logins(&create(&home(store), Some("quay.io/team-a"))), ["quay.io/team-a a:one"]);
}

/// Docker reads the variable since version 28.3, and ignores all of it if any entry is invalid.
#[test]
fn the_variable_docker_auth_config_comes_first() {
    let config = r#"{"auths":{"quay.io":{"auth":"YTpvbmU="},"r.io":{"auth":"YTpvbmU="}}}"#;
    let with = |value: &str| home(config).var("DOCKER_AUTH_CONFIG", value);
    let ran = renew(with(r#"{"auths":{"quay.io":{"auth":"Yjp0d28="}}}"#), &["quay.io", "r.io"]);
    assert_eq!(logins(&ran), ["quay.io b:two", "r.io a:one"]);
    let ran = create(&with(r#"{"auths":{"quay.io":{"username":"b","password":"canary"}}}"#), Some("quay.io"));
    assert_eq!(logins(&ran), ["quay.io a:one"]);
    ran.reports("variable DOCKER_AUTH_CONFIG is invalid, so pi ignores it, as Docker does: auths");
    assert!(!ran.err.contains("canary"), "{}", ran.err);
    // The variable also works without `config.json`.
    let home = Home::new().var("DOCKER_AUTH_CONFIG", r#"{"auths":{"quay.io":{"auth":"Yjp0d28="}}}"#);
    assert_eq!(logins(&create(&home, None)), ["quay.io b:two"]);
}

#[test]
fn a_failing_helper_removes_no_login() {
    let home = home_of(&Fake::start(&["us-central1"], &[]));
    let stored = r#"{"auths":{"quay.io":{"auth":"YTpvbmU="},"r.io":{"auth":"YTpvbmU="}}}"#;
    home.pi_stdin(&["secret", "create", "x", "--from-file=-"], stored).prints("secret/x created\n");
    let configure = |helper: &str| {
        home.file(
            ".docker/config.json",
            &format!(r#"{{"auths":{{"r.io":{{"auth":"YTp0d28="}}}},{helper}}}"#),
            0o600,
        )
    };
    let update = ["secret", "update", "x", "--from-docker-config"];
    let renewal = [&update[..], &["--renew"]].concat();

    for helper in
        [r#""credHelpers":{"quay.io":"absent"}"#, r#""credsStore":"absent","credHelpers":{"r.io":""}"#]
    {
        configure(helper);
        for line in [&update[..], &renewal] {
            home.pi(line)
                .fails(Exit::Error, "has a login for quay.io, but Docker's login for it is unreadable");
        }
        assert_eq!(home.pi(&["secret", "get", "x", "--reveal"]).out.trim(), stored);
    }
    home.pi(&[&update[..], &["--merge"]].concat()).prints("secret/x updated\n");
    assert!(home.pi(&["secret", "get", "x", "--reveal"]).out.contains(r#""quay.io":{"auth":"YTpvbmU="}"#));

    // The helper of a registry that the secret does not have is no obstacle.
    configure(r#""credHelpers":{"gcr.io":"absent"}"#);
    let replaced = home.pi(&renewal);
    replaced.exits(Exit::Success).reports("the login for quay.io was removed");
}

#[test]
fn an_identity_token_of_azure_becomes_a_password() {
    let home = home(r#"{"credsStore":"fake"}"#);
    for server in ["team.azurecr.io", "team.azurecr.cn/apps"] {
        let expected = format!("{server} 00000000-0000-0000-0000-000000000000:canary");
        assert_eq!(logins(&create(&home, Some(server))), [expected]);
    }
}

#[test]
fn the_error_of_a_clouds_helper_is_shown_without_tokens() {
    let fails = |helper: &str, script: &str| {
        let home = home(&format!(r#"{{"credHelpers":{{"r.io":"{helper}"}}}}"#));
        home.file(
            &format!("bin/docker-credential-{helper}"),
            &format!("#!/bin/sh\n{script}\nexit 1\n"),
            0o755,
        );
        let ran = create(&home, None);
        ran.exits(Exit::Error);
        assert!(["canary", "docker login"].iter().all(|it| !ran.err.contains(it)), "{}", ran.err);
        ran
    };

    let token = "ya29.canaryCANARY0123456789canaryCANARY";
    fails("gcr", &format!("echo 'no access token: 403 Forbidden for {token}'")).fails(
        Exit::Error,
        "docker-credential-gcr get failed (exit status: 1): no access token: 403 Forbidden for [redacted]",
    );

    let not_found = "echo credentials not found in native keychain";
    fails("ecr-login", not_found).fails(Exit::Error, "It writes the cause of an error to ~/.ecr/log/");
}
