//! Tests callers without a secret key: where their tokens come from, and when a command may run.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::Duration;

use pi_auth::Grant;
use pi_client::config::{Keyless, LoginCommand};
use pi_client::settings::{Options, Settings, Side};
use pi_client::{CallOptions, Client, ConfigFile, Connection, Error, Hidden, KeyFile, explain};
use pi_proto::reason;
use pi_proto::secrets::v1::GetRequest;
use pi_test_support::node::{Act, Fake};
use pi_test_support::proxy::closed_address;
use pi_types::credential::RawRestrictions;
use serde_json::json;
use tonic::Code;

use crate::support::{DEADLINE, client_of, named, within};

const ACCESS_KEY: &str = "PIAKAAAAAAAAAAAAAAAAAAAA";

/// Prints the token `token-N` in its Nth run, with the fields in `$MORE`.
const PRINT: &str = r#"printf '{"kind":"ExecCredential","apiVersion":"client.authentication.k8s.io/v1",
    "status":{"token":"token-%d"%s}}' $(wc -l < runs) "$MORE""#;

/// A directory for a configuration, in which login commands count their runs.
struct Site(tempfile::TempDir);

impl Site {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, text: impl AsRef<[u8]>, mode: u32) -> PathBuf {
        let path = self.path("config");
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        path
    }

    fn command(&self, script: &str) -> LoginCommand {
        let mut command = LoginCommand::new("/bin/sh");
        let script = format!("cd {}; echo >> runs; {script}", self.0.path().display());
        command.args = vec![Hidden::new("-c"), Hidden::new(script)];
        command
    }

    fn runs(&self) -> usize {
        fs::read(self.path("runs")).unwrap_or_default().len()
    }

    /// A client whose user is in a private configuration.
    fn client(&self, node: &Fake, user: serde_json::Value) -> Client {
        client(&ConfigFile::load(&self.write(config(node, user), 0o600), |_| None).unwrap(), &[])
    }
}

fn config(node: &Fake, user: serde_json::Value) -> String {
    json!({
        "current-context": "c",
        "clusters": [{"name": "pi", "cluster": {"server": node.address, "insecure-plaintext": true}}],
        "contexts": [{"name": "c", "context": {"user": "u"}}],
        "users": [{"name": "u", "user": user}],
    })
    .to_string()
}

fn settings(file: &ConfigFile, variables: &[(&str, &str)]) -> Result<Settings, String> {
    let var = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
    file.settings(&Options::default(), &var, Side::Tenant).map_err(|error| error.to_string())
}

fn client(file: &ConfigFile, variables: &[(&str, &str)]) -> Client {
    let settings = settings(file, variables).unwrap();
    let builder = settings.client().unwrap().credential(settings.credential("").unwrap());
    builder.region("eu".parse().unwrap()).deadline(DEADLINE).connect_lazy().unwrap()
}

async fn token(client: &Client) -> Result<String, Error> {
    client.token(CallOptions::default()).await.map(|token| token.expose().to_owned())
}

fn keyless_file(node: &Fake, audience: Option<&str>, command: Option<LoginCommand>) -> KeyFile {
    let claims = [("sub".to_owned(), "alice".to_owned())].into();
    let raw = RawRestrictions { issuer: Some("sso".to_owned()), claims, ..RawRestrictions::default() };
    let grant = Grant::for_tenant("acme".parse().unwrap(), "pull".parse().unwrap(), raw).unwrap();

    let mut file = KeyFile::generate("alice".parse().unwrap(), grant).unwrap();
    let (server, cluster_name) = (node.address.to_string(), "pi".to_owned());
    file.connection = Some(Connection { server, cluster_name, ..Connection::default() });
    let mut keyless = Keyless::default();
    keyless.audience = audience.map(str::to_owned);
    keyless.command = command;
    file.set_keyless(keyless);
    file
}

#[tokio::test]
async fn a_login_command_runs_once_until_its_token_is_refused() {
    let (node, site) = (Fake::start(1, "eu").await, Site::new());
    let mut command = site.command(&format!("echo \"$KUBERNETES_EXEC_INFO $PI_AUDIENCE\" > seen; {PRINT}"));
    command.provide_cluster_info = true;
    command.interactive_mode = pi_client::config::InteractiveMode::Never;
    let client = site.client(&node, json!({"token": format!("oidc:{ACCESS_KEY}"), "exec": command}));

    let get = |region: &str| {
        client.get(GetRequest { region: region.to_owned(), ..GetRequest::default() }, CallOptions::default())
    };
    tokio::try_join!(get("eu"), get("eu"), get("us")).unwrap();
    node.script([Act::Refuse(Code::Unauthenticated, reason::UNAUTHENTICATED)]);
    get("eu").await.unwrap_err();
    get("eu").await.unwrap();

    let sent: Vec<_> = node.seen().iter().map(|seen| seen.metadata["authorization"].clone()).collect();
    assert_eq!(sent, [1, 1, 1, 1, 2].map(|run| format!("Bearer token-{run}")));
    let info = json!({"kind": "ExecCredential", "apiVersion": command.api_version,
        "spec": {"interactive": false, "cluster": {"server": format!("http://{}", node.address)}}});
    assert_eq!(fs::read_to_string(site.path("seen")).unwrap(), format!("{info} pi/{ACCESS_KEY}\n"));
}

#[tokio::test]
async fn a_declared_credential_is_requested_by_its_name() {
    let (node, site) = (Fake::start(1, "eu").await, Site::new());
    let mut file = keyless_file(&node, None, None);
    let name = format!("{}:{}", file.grant.tenant().unwrap(), file.principal);
    file.access_key = pi_auth::declared::access_key(&name).unwrap();

    let mut config = ConfigFile::parse(&file.to_yaml().unwrap()).unwrap().allowing_commands();
    let mut keyless = Keyless::default();
    keyless.command = Some(site.command(&format!("echo $PI_AUDIENCE > seen; {PRINT}")));
    config.config.user_entry(file.principal.as_str()).set_keyless(keyless);
    token(&client(&config, &[])).await.unwrap();
    assert_eq!(fs::read_to_string(site.path("seen")).unwrap(), format!("pi/{name}\n"));
}

#[tokio::test]
async fn an_expired_token_is_renewed() {
    let (node, site) = (Fake::start(1, "eu").await, Site::new());
    let mut command = serde_json::to_value(site.command(PRINT)).unwrap();
    command["env"] = json!([{"name": "MORE", "value": r#","expirationTimestamp":"2020-01-01T00:00:00Z""#}]);
    let client = site.client(&node, json!({"exec": command}));

    assert_eq!(token(&client).await.unwrap(), "token-1");
    let renewed = async {
        while token(&client).await.unwrap() != "token-2" {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(DEADLINE, renewed).await.unwrap();
}

#[tokio::test]
async fn a_slow_login_outlives_the_call_that_started_it() {
    let (node, site) = (Fake::start(1, "eu").await, Site::new());
    // The child keeps the pipes open, like a browser.
    let wait_for = |file: &str| format!("until [ -e {file} ] || [ ! -e config ]; do sleep 0.05; done");
    let script = format!("{}; ({}) & {PRINT}", wait_for("logged-in"), wait_for("never"));
    let client = site.client(&node, json!({"exec": site.command(&script)}));

    let error = client.create(named("a"), within(200)).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable(_)) && error.to_string().contains("in time"), "{error}");

    fs::write(site.path("logged-in"), "").unwrap();
    assert_eq!((token(&client).await.unwrap().as_str(), site.runs()), ("token-1", 1));
}

#[tokio::test]
async fn a_failed_login_command_is_explained_and_sends_nothing() {
    let node = Fake::start(1, "eu").await;
    let site = Site::new();
    let mut missing = LoginCommand::new("pi-test-missing");
    missing.install_hint = "Get it from the intranet".to_owned();

    for (command, expected, is_retryable) in [
        (missing, "\"pi-test-missing\" was not found. Get it from the intranet", false),
        (LoginCommand::new("pi-test-missing get-token"), "into exec.args", false),
        (LoginCommand::new("/"), "cannot be run", false),
        (site.command("echo canary; exit 3"), "failed (exit status: 3)", true),
        (site.command("echo canary"), "did not print an ExecCredential", false),
        (site.command("exec yes canary"), "printed more than", false),
    ] {
        let client = site.client(&node, json!({"exec": command}));
        let error = client.create(named("a"), CallOptions::default()).await.unwrap_err();
        let text = explain::text(&error, None);
        assert!(text.contains(expected) && !text.contains("canary"), "{text}");
        assert_eq!(error.retryable(), is_retryable, "{text}");
    }
    assert_eq!((site.runs(), node.seen().len()), (3, 0));
}

#[tokio::test]
async fn a_command_runs_only_from_the_users_own_configuration() {
    let (node, site) = (Fake::start(1, "eu").await, Site::new());
    let own = config(&node, json!({"exec": site.command(PRINT)}));
    let key_file = keyless_file(&node, None, Some(site.command(PRINT))).to_yaml().unwrap();
    let load = |text: &str, mode| ConfigFile::load(&site.write(text, mode), |_| None);

    let mut refused = vec![ConfigFile::parse(&own).unwrap()];
    refused.extend([0o600, 0o666].map(|mode| load(&key_file, mode).unwrap()));
    let shared = load(&own, 0o660).unwrap_err().to_string();
    assert!(shared.contains("names a login command") && shared.contains("If you trust"), "{shared}");

    if std::os::unix::fs::chown(site.write(&own, 0o600), Some(12_345), None).is_ok() {
        refused.push(ConfigFile::load(&site.path("config"), |_| None).unwrap());
    } else {
        pi_test_support::skip("only root can give a file to another user");
    }
    for file in &refused {
        let error = token(&client(file, &[])).await.unwrap_err().to_string();
        assert!(error.contains("was not run") && error.contains("--allow-exec"), "{error}");
        assert_eq!(token(&client(file, &[("PI_TOKEN", "given")])).await.unwrap(), "given");
    }

    // No other use of a credential file passes its command on.
    let parsed = KeyFile::parse(&key_file).unwrap();
    _ = token(&client_of(&[node.address]).with_credential(parsed.credential("pi".parse().unwrap()))).await;
    let mut target = ConfigFile::default();
    parsed.write_user(target.config.user_entry("a"));
    assert!(!target.config.to_yaml().unwrap().contains("exec"));
    assert_eq!(site.runs(), 0);

    let accepted = ConfigFile::parse(&own).unwrap().allowing_commands();
    assert_eq!(token(&client(&accepted, &[])).await.unwrap(), "token-1");
}

#[tokio::test]
async fn an_explicit_audience_is_required_kept_and_requested() {
    let (node, site) = (Fake::start(1, "eu").await, Site::new());
    let text = keyless_file(&node, Some("api://pi"), None).to_yaml().unwrap();
    assert!(text.contains("- audience\n"), "{}", *text);
    let file = ConfigFile::parse(&text).unwrap();
    let missing = token(&client(&file, &[])).await.unwrap_err().to_string();
    assert!(missing.contains("the audience api://pi."), "{missing}");

    let mut edited = ConfigFile::parse(&config(&node, json!({"region": "eu", "note": "a"}))).unwrap().config;
    KeyFile::parse(&text).unwrap().write_user(edited.user_entry("u"));
    let mut keyless = edited.user_entry("u").keyless();
    keyless.command = Some(site.command(&format!("echo $PI_AUDIENCE > seen; {PRINT} # canary")));
    edited.user_entry("u").set_keyless(keyless);
    let written = edited.to_yaml().unwrap();
    assert!(written.ends_with("    note: a\n    requires:\n    - audience\n    - exec\n"), "{}", *written);
    assert!(!format!("{edited:?} {}", *edited.redacted().to_yaml().unwrap()).contains("canary"));

    token(&client(&ConfigFile::parse(&written).unwrap().allowing_commands(), &[])).await.unwrap();
    assert_eq!(fs::read_to_string(site.path("seen")).unwrap(), "api://pi\n");
    edited.user_entry("u").set_keyless(Keyless::default());
    assert!(edited.to_yaml().unwrap().ends_with("    note: a\n"));
}

#[tokio::test]
async fn an_invalid_keyless_user_is_refused_when_it_is_used() {
    let node = Fake::start(1, "eu").await;
    let exec = LoginCommand::new("login");
    for (user, expected) in [
        (json!({"exec": exec, "access-key": ACCESS_KEY}), "both `exec` and a key"),
        (json!({"audience": "a", "token": "canary"}), "both `audience` and a key or a fixed token"),
        (json!({"audience": ""}), "audience: must be 1 to"),
        (json!({"exec": {"apiVersion": exec.api_version}}), "exec.command"),
        (json!({"exec": {"command": "a", "apiVersion": "canary", "env": null}}), "exec.apiVersion"),
    ] {
        let error = settings(&ConfigFile::parse(&config(&node, user)).unwrap(), &[]).unwrap_err();
        assert!(error.contains(expected) && !error.contains("canary"), "{error}");
    }

    let with_key = KeyFile::generate("ops".parse().unwrap(), Grant::Operator).unwrap().to_yaml().unwrap();
    let error = KeyFile::parse(&format!("{}exec: {{command: a}}\n", *with_key)).err().unwrap();
    assert!(error.contains("only for a credential that uses an OIDC issuer"), "{error}");
}

#[tokio::test]
async fn a_token_file_may_come_from_windows_and_its_token_is_in_the_header() {
    let (node, site) = (Fake::start(1, "eu").await, Site::new());
    let file = ConfigFile::parse(&config(&node, json!({}))).unwrap();
    let path = site.path("token");
    let credential = settings(&file, &[("PI_TOKEN_FILE", path.to_str().unwrap())]).unwrap().credential("");
    let credential = credential.unwrap();
    let region = "eu".parse().unwrap();
    assert_eq!(credential.header(&region), "");

    for bytes in [&b"\xef\xbb\xbfab\r\n"[..], b"\xff\xfea\0b\0\r\0\n\0", b"\xfe\xff\0a\0b"] {
        fs::write(&path, bytes).unwrap();
        assert_eq!(credential.header(&region), "Bearer ab", "{bytes:?}");
    }
}

#[tokio::test]
async fn an_outage_of_the_token_service_is_retryable_and_names_its_address() {
    let (node, service) = (Fake::start(1, "eu").await, closed_address());
    let file = ConfigFile::parse(&config(&node, json!({"token": format!("oidc:{ACCESS_KEY}")}))).unwrap();
    let url = format!("https://{service}/canary?api-version=2.0");
    let client = client(
        &file,
        &[("ACTIONS_ID_TOKEN_REQUEST_URL", &url), ("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "canary")],
    );

    let error = client.create(named("a"), within(500)).await.unwrap_err();
    let text = explain::text(&error, None);
    assert!(error.lacks_token() && error.retryable(), "{text}");
    assert!(text.contains(&service.to_string()) && !text.contains("canary"), "{text}");
}

#[tokio::test]
async fn a_mistake_in_a_shared_file_without_a_key_is_not_blamed_on_its_mode() {
    let (node, site) = (Fake::start(1, "eu").await, Site::new());
    let with_key = KeyFile::generate("ops".parse().unwrap(), Grant::Operator).unwrap().to_yaml().unwrap();
    let keyless = keyless_file(&node, None, None).to_yaml().unwrap().replace("\n  sub:", "\n\tsub:");

    for (text, expected) in
        [(keyless, "is indented with a tab"), (format!("{}\ta: [", *with_key), "contains keys")]
    {
        let path = site.write(text, 0o644);
        let of_config = ConfigFile::load(&path, |_| None).unwrap_err().to_string();
        for error in [of_config, KeyFile::read(&path).err().unwrap().to_string()] {
            assert!(error.contains(expected), "{error}");
        }
    }
}
