//! Logins with tokens: a region that trusts issuers, a credential without a key, and its clients.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::SystemTime;

use pi_auth::Token;
use pi_auth::jwt::{Audience, Signer};
use pi_client::admin::GetCallerRequest;
use pi_client::admin::credentials_client::CredentialsClient;
use pi_client::{CallOptions, Client, Credential, Error};
use pi_dev::{Cluster, Keys, Role, Spec};
use serde_json::{Value, json};

use crate::command::output_of;
use crate::process::audit_trail;
use crate::{CommandOutput, Exit, Pi, TestCluster, US, channel, one_node};

/// A region of one node that trusts these issuers.
pub async fn cluster_with(name: &str, issuers: &[String]) -> TestCluster {
    let shape = |spec: &mut Spec| {
        one_node(spec);
        spec.region_settings.push(("issuers".to_owned(), format!("[{}]", issuers.join(","))));
    };
    TestCluster::start(name, shape).await.unwrap()
}

/// The audit trail of the node of [`cluster_with`].
pub fn trail(cluster: &Cluster) -> String {
    audit_trail(&cluster.process(Role::Region, US, 1).dir)
}

/// A credential of tenant acme that names an issuer.
pub struct Job {
    /// The credential's file, which has no secret.
    pub file: PathBuf,
    /// The audience that its tokens need.
    pub audience: String,
}

impl Job {
    /// Creates the credential with these options of `pi credential create`.
    pub async fn create(cluster: &TestCluster, name: &str, options: &str) -> Self {
        let file = cluster.dir().join(format!("{name}.yaml"));
        let line = format!("credential create {name} --tenant acme --output {} {options}", file.display());
        let printed = Pi::configured(cluster.dir()).line(&line, Exit::Success).await;
        let audience = printed.split("the audience ").nth(1).unwrap().lines().next().unwrap().to_owned();

        // As after a checkout.
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o666)).unwrap();
        assert!(!std::fs::read_to_string(&file).unwrap().contains("secret"));
        Self { file, audience }
    }

    /// The credential's access key.
    pub fn access_key(&self) -> &str {
        self.audience.rsplit('/').next().unwrap()
    }

    /// Options for signing a token of repository 1. `changes` replaces options or claims.
    pub fn options(&self, changes: Value) -> Value {
        let mut options = json!({"claims": {"aud": self.audience, "sub": "repo:acme/app", "repository_id": "1",
            "repository": "acme/app", "run_id": "77", "check_run_id": "88"}});
        for (name, value) in changes.as_object().unwrap() {
            let is_option = ["by", "alg", "kid", "age", "life", "hang_once"].contains(&name.as_str());
            let place = if is_option { &mut options } else { &mut options["claims"] };
            place[name] = value.clone();
        }
        options
    }

    /// Runs a program with this credential's file and these variables.
    pub async fn run(&self, line: &'static str, variables: Vec<(&'static str, String)>) -> CommandOutput {
        let mut command = std::process::Command::new("/bin/sh");
        command.args(["-c", line]).env_clear().env("PATH", pi_dev::bin_dir().unwrap());
        command.env("PI_CONFIG", &self.file).envs(variables);
        output_of(command).await.unwrap()
    }
}

/// A key's token for `region`, signed `ahead_s` seconds from now.
pub fn signed_token(keys: &Keys, region: &str, ahead_s: i64) -> Token {
    let audience = Audience { cluster: "pi-dev".parse().unwrap(), region: region.parse().unwrap() };
    let now_ms = i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    Signer::new(keys.access_key_id, &keys.secret_key).sign(&audience, now_ms + ahead_s * 1_000)
}

/// A client that sends `token` with every request.
pub fn token_client(cluster: &Cluster, region: &str, token: &str) -> Client {
    let credential = Credential::Token(Token::new(token.to_owned()).unwrap());
    cluster.client_with(cluster.gateways(), Some(credential), region).unwrap()
}

/// Asks [`US`] who the holder of `token` is.
pub async fn log_in(cluster: &Cluster, token: String) -> Result<(), Error> {
    let client = token_client(cluster, US, &token);
    client.get_caller(GetCallerRequest::default(), CallOptions::default()).await.map(drop)
}

/// Like [`log_in`], without the checks and retries of a client.
pub async fn send_once(cluster: &Cluster, token: &str) -> Result<(), tonic::Status> {
    let channel = channel(cluster, &cluster.gateways()[0]).await.unwrap();
    let mut request = tonic::Request::new(GetCallerRequest { region: US.to_owned() });
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    CredentialsClient::new(channel).get_caller(request).await.map(drop)
}

/// Appends the issuer `ci` of us-central1 to a cluster file. Its key is in a file, so no node calls
/// it. It serves tests that need credentials with an issuer, but no token.
pub fn add_issuer_with_key_file(cluster_file: &std::path::Path) {
    const KEYS: &str = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"k",
        "x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;
    const SECTION: &str = "\n[[regions.us-central1.issuers]]\nname = 'ci'\nkind = 'other'\n\
                           url = 'https://ci.invalid'\nkeys_file = 'ci.jwks'\n";

    std::fs::write(cluster_file.with_file_name("ci.jwks"), KEYS).unwrap();
    std::fs::write(cluster_file, std::fs::read_to_string(cluster_file).unwrap() + SECTION).unwrap();
}
