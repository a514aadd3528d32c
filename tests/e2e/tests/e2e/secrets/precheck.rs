//! `--verify` of the commands that store a payload, against a real registry, and the warning about
//! an expired token.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_e2e::files::write_in;
use pi_e2e::request::secret_manifest;
use pi_e2e::{CommandOutput, EU, Exit, Pi, Registry, US, canary, shared, tenant};
use serde_json::json;

/// A tenant in two regions, and a registry that knows bob.
struct Site {
    pi: Pi,
    registry: Registry,
    dir: tempfile::TempDir,
    password: String,
}

impl Site {
    async fn start(cluster: &pi_dev::Cluster) -> Self {
        let pi = Pi::of(cluster, &tenant("precheck")).await.unwrap();
        let password = format!("{}right", canary::PASSWORD);
        let registry = Registry::start(&[("bob", &password)]).await.unwrap();
        Self { pi, registry, dir: tempfile::tempdir().unwrap(), password }
    }

    fn file(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        write_in(self.dir.path(), name, content)
    }

    fn manifest(&self, name: &str, password: &str) -> String {
        secret_manifest(name, &self.registry.payload("bob", password)).to_string()
    }

    /// Runs a command line with `--verify` in both regions.
    async fn verified(&self, line: &str, code: Exit) -> CommandOutput {
        let line = format!("{line} --verify --registry-ca={} -r {US},{EU}", self.registry.ca().display());
        let ran = self.pi.ends(&line.split(' ').collect::<Vec<_>>(), code).await;
        assert!(!ran.err.contains(canary::PASSWORD), "{ran:?}");
        ran
    }

    /// The names and generations of the secrets in both regions.
    async fn stored(&self) -> String {
        let format = "jsonpath={range .items[*]}{.metadata.name}={.metadata.generation} {end}";
        self.pi.ok(&["secret", "list", "-r", &format!("{US},{EU}"), "-o", format]).await.out
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_credential_is_stored_by_no_command_in_no_region() {
    let cluster = shared().await.unwrap();
    let mut site = Site::start(&cluster).await;
    let address = site.registry.address().to_owned();
    let typo = format!("{}typo", canary::PASSWORD);
    let right = site.file("right.json", site.registry.payload("bob", &site.password));
    let wrong = site.file("wrong.json", site.registry.payload("bob", &typo));
    let password = site.file("password", &typo);
    let both =
        site.file("both.yaml", site.manifest("a", &site.password) + "\n---\n" + &site.manifest("b", &typo));

    let created = site.verified(&format!("secret create db --from-file={right}"), Exit::Success).await;
    assert_eq!(created.err.matches(&format!("note: {address}: the login works\n")).count(), 1);
    let generic = "create secret generic new --type=kubernetes.io/dockerconfigjson";
    for line in [
        format!("secret create new --from-file={wrong}"),
        format!("secret create new --from-file={wrong} --dry-run=client"),
        format!("create secret docker-registry new --from-file={wrong}"),
        format!("{generic} --from-file=.dockerconfigjson={wrong}"),
        format!("secret update db --from-file={wrong}"),
        format!("secret update db --from-file={wrong} --merge"),
        format!("secret update db --docker-server={address} --docker-password-file={password}"),
        format!("create -f {both}"),
        format!("apply -f {both}"),
    ] {
        let ran = site.verified(&line, Exit::Error).await;
        assert!(ran.err.contains(&format!("{address}: 401 Unauthorized")), "{line}: {ran:?}");
        assert!(ran.out.is_empty() && ran.err.contains("Nothing was changed"), "{line}: {ran:?}");
    }

    site.registry.push("team/app", "v1", 1_000).await.unwrap();
    for (image, code, printed) in
        [("team/app:v1", Exit::Success, "the login can pull"), ("team/app:v2", Exit::Error, "404 Not Found")]
    {
        let line = format!("secret update db --from-file={right} --verify-image={address}/{image}");
        assert!(site.verified(&line, code).await.err.contains(printed), "{image}");
    }
    let line = format!("secret update db --from-file={right} --verify-image=127.0.0.1:1/app");
    assert!(
        site.verified(&line, Exit::Error)
            .await
            .err
            .contains("none of the new logins matches repository 127.0.0.1:1/app")
    );

    for auth in ["", "Og==", "Ym9iOg=="] {
        let payload = json!({"auths": {&address: {"auth": auth, "identitytoken": "x"}}});
        let token = site.file("token.json", payload.to_string());
        let untried = site.verified(&format!("secret create new --from-file={token}"), Exit::Error).await;
        assert!(untried.err.contains("--verify requires a username, a password"), "{untried:?}");
    }
    site.verified("secret update db --labels=a=b", Exit::Usage).await;
    site.pi
        .ends(&["secret", "create", "new", "--from-file", &right, "--token-servers=localhost"], Exit::Usage)
        .await;
    site.pi
        .ends(&["create", "--verify", "secret", "docker-registry", "new", "--from-file", &wrong], Exit::Usage)
        .await;

    site.registry.stop();
    let down = site.verified(&format!("secret create new --from-file={right}"), Exit::Error).await;
    assert!(down.err.contains("connection refused"), "{down:?}");
    assert_eq!(site.stored().await, "db=1 db=1 ");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_token_gets_one_warning_wherever_it_is_stored() {
    let cluster = shared().await.unwrap();
    let site = Site::start(&cluster).await;
    let token = |expiration: u64| STANDARD.encode(json!({ "expiration": expiration }).to_string());
    let expired = site.file("expired.json", site.registry.payload("bob", &token(1_000_000_000)));
    let valid = site.file("valid.json", site.registry.payload("bob", &token(99_000_000_000)));
    let manifest = site.file("db.yaml", site.manifest("db", &token(1_000_000_000)));

    let warning = format!("the registry token for {} expired ", site.registry.address());
    for (line, warnings) in [
        (format!("secret create db --from-file={expired}"), 1),
        (format!("secret update db --from-file={valid}"), 0),
        (format!("secret update db --from-file={expired} --force"), 1),
        (format!("apply -f {manifest}"), 1),
    ] {
        let line = format!("{line} -r {US},{EU}");
        let ran = site.pi.ok(&line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(ran.err.matches(&warning).count(), warnings, "{line}: {ran:?}");
    }
    assert_eq!(site.stored().await, "db=3 db=3 ");
    assert!(site.registry.requests().unwrap().is_empty(), "only --verify asks a registry");
}
