//! The credential plugins with Skopeo, Podman, Docker and a model of Kubernetes' kubelet. Each is
//! configured from the output of `pi integrate`.

mod causes;
mod check;
mod files;
mod logins;
mod moving;
mod namespaces;
mod outages;
mod stand_ins;

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pi_client::{CallOptions, Client};
use pi_dev::{Role, bin_dir};
use pi_e2e::command::{path_with_programs, with_input};
use pi_e2e::request::{provider_request, store};
use pi_e2e::{CommandOutput, Exit, Pi, Registry, TestCluster, US, canary, one_node, request, shared, tenant};
use pi_test_support::preload;
use pi_test_support::privileges::may_not_mount;
use pi_types::docker_config::Keyring;
use pi_types::document::Node;
use serde::Deserialize;
use serde_json::{Value, json};

const USER: &str = "bob";
const NOT_FOUND: &str = "credentials not found in native keychain\n";
/// The results of `pi integrate --check` for a check that has failed, and for one that has not run.
const FAILED: &str = "FAILED";
const NOT_TESTED: &str = "not tested";

/// A machine that pulls images: a home directory, with the plugins in `PATH`.
struct Machine {
    home: tempfile::TempDir,
    /// Environment variables for the plugins.
    env: Vec<(&'static str, String)>,
}

impl Machine {
    /// Creates a machine whose credential has these roles.
    async fn with(cluster: &TestCluster, tenant: &str, roles: &str) -> Self {
        Self::in_regions(cluster, tenant, roles, US).await
    }

    /// Creates a machine that asks `regions`, which are separated by commas.
    async fn in_regions(cluster: &TestCluster, tenant: &str, roles: &str, regions: &str) -> Self {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("credential.yaml").display().to_string();
        let create = ["credential", "create", "machine", "--tenant", tenant, "--role", roles, "-r", regions];
        Pi::configured(cluster.dir()).ok(&[&create[..], &["--output", &file]].concat()).await;
        Self { home, env: vec![("PI_CONFIG", file), ("PI_REGION", regions.to_owned())] }
    }

    fn access_key(&self) -> String {
        let text = std::fs::read_to_string(self.at("credential.yaml")).unwrap();
        text.lines().find_map(|line| line.strip_prefix("access-key: ")).unwrap().to_owned()
    }

    /// Gives Podman and Skopeo the registry's CA. Docker does not verify loopback registries.
    fn trust(&self, registry: &Registry) {
        let file = format!(".config/containers/certs.d/{}/ca.crt", registry.address());
        self.write(&file, &std::fs::read_to_string(registry.ca()).unwrap());
    }

    fn at(&self, path: &str) -> PathBuf {
        self.home.path().join(path)
    }

    fn write(&self, path: &str, text: &str) {
        std::fs::create_dir_all(self.at(path).parent().unwrap()).unwrap();
        std::fs::write(self.at(path), text).unwrap();
    }

    /// Runs a program in the machine's environment, on a blocking thread.
    async fn run(&self, words: &[&str], input: &str) -> CommandOutput {
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).env_clear().env("PATH", path_with_programs()).env("HOME", self.home.path());
        command.env("XDG_RUNTIME_DIR", self.home.path()).envs(self.env.clone()).current_dir(self.home.path());
        let ran = with_input(command, input).await;
        assert!(!ran.err.contains(canary::PASSWORD), "{words:?} shows a password: {}", ran.err);
        ran
    }

    async fn ok(&self, words: &[&str], input: &str) -> String {
        let ran = self.run(words, input).await;
        assert_eq!(ran.code, Exit::Success, "{words:?}: {ran:#?}");
        ran.out
    }

    /// Expects a plugin to fail in time, with consistent stdout and stderr. Returns the message.
    async fn fault(&self, words: &[&str], input: &str) -> String {
        let ran = self.run(words, input).await;
        // A plugin reports when it reaches its time limit, which excludes a slow process start.
        assert!(!ran.err.contains("Pi did not respond within"), "{words:?}: {ran:#?}");
        assert_eq!(ran.code, Exit::Error, "{words:?}: {ran:#?}");
        let printed = ran.err.strip_prefix(&format!("{}: ", words[0])).unwrap_or_else(|| panic!("{ran:#?}"));
        let expected = if words[0] == "pi-credential-provider" { "" } else { printed };
        assert!(ran.out == expected || ran.out == NOT_FOUND, "{ran:#?}");
        printed.to_owned()
    }

    /// Asks the kubelet's plugin, with a clock that lets a busy machine meet the plugin's timeout.
    async fn ask_provider(&self, args: &[&str], image: &str) -> Answer {
        let dir = tempfile::tempdir().unwrap();
        let clock =
            format!("LD_PRELOAD={}", preload::slow_clock(dir.path(), &preload::PLUGINS).unwrap().display());
        let words = [&["env", &clock, "pi-credential-provider"][..], args].concat();
        let ran = self.run(&words, &provider_request(image)).await;
        Answer::decode(&ran.succeeded(), image)
    }
}

/// A provider response, decoded as strictly as Kubernetes does: unknown or miscased fields fail.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Answer {
    api_version: String,
    kind: String,
    cache_key_type: CacheKeyType,
    cache_duration: Option<String>,
    auth: Option<BTreeMap<String, Auth>>,
}

#[derive(Debug, PartialEq, Deserialize)]
enum CacheKeyType {
    Image,
    Registry,
    Global,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Auth {
    username: String,
    password: String,
}

impl Answer {
    fn decode(text: &str, image: &str) -> Self {
        let answer: Self = serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"));
        assert_eq!(serde_json::from_str::<Node>(text).unwrap().duplicate_key(), None, "{text}");
        assert_eq!(answer.api_version, "credentialprovider.kubelet.k8s.io/v1");
        assert_eq!(
            (answer.kind.as_str(), &answer.cache_key_type),
            ("CredentialProviderResponse", &CacheKeyType::Image)
        );
        // Every entry must match the image by the kubelet's rules.
        for (registry, auth) in answer.auth.iter().flatten() {
            let entry = json!({"auths": {registry: {"username": auth.username, "password": auth.password}}});
            let found = Keyring::parse([entry.to_string().as_bytes()]).unwrap_or_else(|why| panic!("{why}"));
            assert_eq!(found.lookup(image).len(), 1, "{registry} is not for {image}");
        }
        answer
    }

    fn cache_s(&self) -> u64 {
        self.cache_duration.as_ref().unwrap().strip_suffix('s').unwrap().parse().unwrap()
    }

    fn password(&self) -> Option<&str> {
        self.auth.as_ref().map(|auth| auth.values().next().unwrap().password.as_str())
    }
}

fn password(name: &str) -> String {
    format!("{}{name}", canary::PASSWORD)
}

/// A payload with a password for each registry.
fn payload(logins: &[(&str, &str)]) -> Vec<u8> {
    let auths: BTreeMap<&str, Value> = logins
        .iter()
        .map(|(registry, password)| (*registry, json!({"username": USER, "password": password})))
        .collect();
    json!({ "auths": auths }).to_string().into_bytes()
}

async fn update(client: &Client, name: &str, payload: Vec<u8>) {
    client.update(request::update(name, payload), CallOptions::default()).await.unwrap();
}

/// Whether a Docker engine is running. `cargo xtask setup` installs the other programs.
fn has_engine() -> bool {
    let there = Command::new("docker").arg("version").output().is_ok_and(|output| output.status.success());
    if !there {
        pi_test_report::skip("the part with Docker: no engine answers");
    }
    there
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn skopeo_podman_and_docker_pull_with_the_current_password() {
    // Podman mounts when it unpacks an image.
    if let Some(reason) = may_not_mount() {
        return pi_test_report::skip(reason);
    }
    if pi_test_report::lacks(&["podman"]) {
        return;
    }
    let (first, second) = (password("first"), password("second"));
    let registry = Registry::start(&[(USER, &first)]).await.unwrap();
    registry.push("team/app", "v1", 10_000).await.unwrap();
    let cluster = shared().await.unwrap();
    let tenant = tenant("plugins");
    let client = cluster.client(&tenant, US).await.unwrap();
    store(&client, "regcred", registry.payload(USER, &first)).await;

    let machine = Machine::with(&cluster, &tenant, "pull").await;
    let pi = Pi::of(&cluster, &tenant).await.unwrap();
    let docker = pi.ok(&["integrate", "docker", "-r", US]).await.out;
    assert_eq!(
        serde_json::from_str::<Value>(&docker).unwrap(),
        json!({"credHelpers": {registry.address(): "pi"}})
    );
    machine.write(".docker/config.json", &docker);
    let podman = pi.ok(&["integrate", "podman", "-r", US]).await.out;
    machine.write(".config/containers/registries.conf.d/50-pi.conf", &podman);
    for program in ["docker", "podman"] {
        let checked = machine.ok(&["pi", "integrate", program, "--check", registry.address()], "").await;
        assert!(checked.contains("user bob") && !checked.contains(FAILED), "{checked}");
    }

    machine.trust(&registry);
    let image = registry.reference("team/app", "v1");
    let source = format!("docker://{image}");
    let storage = ["--root", "storage", "--runroot", "run", "--storage-driver", "vfs"].map(str::to_owned);
    let podman: Vec<&str> =
        ["podman"].into_iter().chain(storage.iter().map(String::as_str)).chain(["pull", &image]).collect();
    let mut pulls = vec![vec!["skopeo", "copy", &source, "dir:copied"], podman];
    if has_engine() {
        pulls.push(vec!["docker", "pull", &image]);
    }
    for pull in &pulls {
        machine.ok(pull, "").await;
    }
    registry.set_password(USER, &second).unwrap();
    for pull in &pulls {
        let refused = machine.run(pull, "").await;
        assert_ne!(refused.code, Exit::Success, "{pull:?} got the image with an old password");
    }
    // The new login has a date, which clients must ignore, also in a file.
    update(&client, "regcred", registry.payload(USER, &second)).await;
    pi.ok(&["secret", "update", "regcred", "--expires", "5d"]).await;
    for pull in &pulls {
        machine.ok(pull, "").await;
    }
    machine.write("dated.json", &pi.ok(&["secret", "get", "regcred", "--reveal"]).await.out);
    machine.ok(&["skopeo", "copy", "--authfile", "dated.json", &source, "dir:copied"], "").await;
    if pulls.len() == 3 {
        machine.ok(&["docker", "rmi", &image], "").await;
    }
}

/// Docker's legacy builder fetches all listed credentials up front, and fails if one is missing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn docker_build_and_login_use_pi_as_their_store() {
    if !has_engine() {
        return;
    }
    let secret = password("build");
    let registry = Registry::start(&[(USER, &secret)]).await.unwrap();
    registry.push("team/base", "v1", 1_000).await.unwrap();
    let cluster = shared().await.unwrap();
    let tenant = tenant("build");
    let client = cluster.client(&tenant, US).await.unwrap();
    store(&client, "regcred", payload(&[(registry.address(), &secret), ("*.example.com", "x")])).await;
    store(&client, "one", payload(&[("two.example.net", "1")])).await;
    store(&client, "other", payload(&[("two.example.net", "2")])).await;

    let mut machine = Machine::with(&cluster, &tenant, "read,write,access").await;
    machine.write(".docker/config.json", r#"{"credsStore": "pi"}"#);
    let listed = machine.run(&["docker-credential-pi", "list"], "unused").await;
    assert_eq!(
        serde_json::from_str::<Value>(&listed.out).unwrap(),
        json!({registry.address(): USER, "two.example.net": USER})
    );
    let base = registry.reference("team/base", "v1");
    machine.write("context/Dockerfile", &format!("FROM {base}\nLABEL built=here\n"));
    machine.env.push(("DOCKER_BUILDKIT", "0".to_owned()));
    let built = format!("{tenant}:test");
    machine.ok(&["docker", "build", "-t", &built, "context"], "").await;
    machine.ok(&["docker", "rmi", &built, &base], "").await;

    // `docker login` may write only if a login secret is configured.
    let login = ["docker", "login", "-u", USER, "--password-stdin", registry.address()];
    let refused = machine.run(&login, &secret).await;
    assert!(refused.code != Exit::Success && refused.err.contains("Set PI_LOGIN_SECRET"), "{refused:#?}");
    machine.env.push(("PI_LOGIN_SECRET", "login".to_owned()));
    machine.env.push(("PI_PULL_SECRETS", "login".to_owned()));
    machine.ok(&login, &secret).await;
    let get = ["docker-credential-pi", "get"];
    let answer: Value = serde_json::from_str(&machine.ok(&get, registry.address()).await).unwrap();
    assert_eq!(answer, json!({"ServerURL": registry.address(), "Username": USER, "Secret": secret}));
    let logout = ["docker", "logout", registry.address()];
    machine.ok(&logout, "").await;
    let gone = machine.fault(&get, registry.address()).await;
    assert!(gone.contains("login"), "{gone}");
    // There is nothing left to remove.
    let again = machine.run(&["docker-credential-pi", "erase"], registry.address()).await;
    assert_eq!((again.code, again.out.as_str()), (Exit::Success, ""), "{again:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn provider_responses_are_valid_and_never_cached_past_expiry() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("kubelet-plugin");
    let client = cluster.client(&tenant, US).await.unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let token = |end: u64| {
        let claims = URL_SAFE_NO_PAD.encode(json!({ "exp": end }).to_string());
        format!("{}.{claims}.x", canary::PASSWORD)
    };
    let (ending, ended, lasting) = (token(now + 200), token(now - 30), token(now + 3_600));
    let (whole, team, hub) = (password("whole"), password("team"), password("hub"));
    let logins: [(&str, &str); 7] = [
        ("https://r.example.com/v2/", &whole),
        ("r.example.com/team", &team),
        ("https://index.docker.io/v1/", &hub),
        ("*.pattern.example.com", &whole),
        ("ending.example.com", &ending),
        ("ended.example.com:5000", &ended),
        ("lasting.example.com", &lasting),
    ];
    store(&client, "all", payload(&logins)).await;
    let machine = Machine::with(&cluster, &tenant, "pull").await;
    for (image, expected) in [
        ("r.example.com/other/app", &whole),
        ("r.example.com/team/app", &team),
        ("docker.io/library/alpine", &hub),
        ("docker.io/team/app", &hub),
        ("a.pattern.example.com/app", &whole),
        ("ended.example.com:5000/app", &ended),
    ] {
        let answer = machine.ask_provider(&[], image).await;
        assert_eq!(answer.password(), Some(expected.as_str()), "{image}: {answer:?}");
        assert!(answer.cache_s() <= 10, "{answer:?}");
    }
    let none = machine.ask_provider(&[], "quay.io/public/image").await;
    assert!(none.auth.is_none(), "{none:?}");
    for (image, at_most) in
        [("ending.example.com/app", 200), ("ended.example.com:5000/app", 0), ("lasting.example.com/app", 300)]
    {
        let answer = machine.ask_provider(&["--cache=300"], image).await;
        assert!(answer.cache_s() <= at_most, "{answer:?}");
    }
    assert_eq!(machine.ask_provider(&["--cache", "300"], "lasting.example.com/app").await.cache_s(), 300);

    // Use the printed kubelet configuration, changing only the credential's path.
    let pi = Pi::of(&cluster, &tenant).await.unwrap();
    let printed = pi.ok(&["integrate", "kubelet", "-r", US]).await.out;
    for part in
        ["- r.example.com\n", "- docker.io\n", "- '*.pattern.example.com'\n", "- ended.example.com:5000\n"]
    {
        assert!(printed.replace('"', "'").contains(part), "{part}: {printed}");
    }
    let credential = machine.at("credential.yaml").display().to_string();
    machine.write("providers.yaml", &printed.replace("/etc/pi/config", &credential));
    let plugins = bin_dir().unwrap().display().to_string();
    let check = ["pi", "integrate", "kubelet", "--check", "--file", "providers.yaml", "--bin-dir", &plugins];
    let checked = machine.run(&[&check[..], &["-o", "json"]].concat(), "").await;
    let checked: Value = serde_json::from_str(&checked.out).unwrap();
    let rows = checked["checks"].as_array().unwrap();
    let failed: Vec<&Value> = rows.iter().filter(|it| it["ok"] == false).map(|it| &it["check"]).collect();
    assert_eq!((rows.len(), failed), (8, vec![&json!("ended.example.com:5000")]), "{checked:#}");
    assert_eq!((&checked["ok"], &rows[7]["secret"]), (&json!(false), &json!("all")), "{checked:#}");
    let missing = machine.run(&[&check[..], &["quay.io"]].concat(), "").await;
    missing.exits(Exit::Error);
    assert!(missing.out.contains("quay.io") && missing.out.contains(FAILED), "{missing:#?}");
}

/// A command, its stdin and the expected message.
type Case<'a> = (&'a [&'a str], &'a str, &'a str);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_plugin_exits_in_time_and_names_the_remedy() {
    let mut cluster = TestCluster::start("plugin-faults", one_node).await.unwrap();
    let tenant = tenant("faults");
    let client = cluster.client(&tenant, US).await.unwrap();
    let secret = password("fault");
    for name in ["one", "two"] {
        store(&client, name, payload(&[("r.example.com", &format!("{secret}{name}"))])).await;
    }
    let mut machine = Machine::with(&cluster, &tenant, "pull").await;
    let get: &[&str] = &["docker-credential-pi", "get"];
    let provider: &[&str] = &["pi-credential-provider"];

    let faults: &[Case<'_>] = &[
        (get, "", "no credentials server URL"),
        (get, "r.example.com/a b", "must be an image name"),
        (get, "quay.io", "`pi secret create NAME --docker-server=quay.io"),
        (&["docker-credential-pi"], "", "expected one of the commands get, list"),
        (
            &["docker-credential-pi", "store"],
            r#"{"ServerURL":"r.io","Username":"","Secret":"x"}"#,
            "no credentials username",
        ),
        (
            &["docker-credential-pi", "store"],
            r#"{"ServerURL":"r.io","Username":"u","Secret":"x"}"#,
            "Set PI_LOGIN_SECRET",
        ),
        (provider, "", "expected a JSON CredentialProviderRequest"),
        (
            provider,
            &provider_request("r.example.com/a").replace("/v1\"", "/v1alpha1\""),
            "Set this apiVersion",
        ),
        (provider, &provider_request("r.example.com/A B"), "must be an image name"),
        (&["pi-credential-provider", "--cash=1"], "", "unknown option --cash"),
    ];
    for (words, input, expected) in faults {
        let printed = machine.fault(words, input).await;
        assert!(printed.contains(expected), "{words:?} {input}: {printed}");
    }
    let listed = machine.run(&["docker-credential-pi", "list"], "unused").await;
    listed.succeeded();
    assert!(listed.out == "{}\n" && listed.err.contains("the role \"read\""), "{listed:#?}");
    let erased = machine.run(&["docker-credential-pi", "erase"], "r.example.com").await;
    erased.exits(Exit::Success).reports("no login was removed from Pi");
    let chosen = machine.ask_provider(&["--secret=two"], "r.example.com/app").await;
    assert_eq!(chosen.password(), Some(format!("{secret}two").as_str()));
    // The caller never closes stdin.
    let mut helper = tokio::process::Command::new(bin_dir().unwrap().join("docker-credential-pi"));
    helper.arg("get").env_clear().env("HOME", machine.home.path()).kill_on_drop(true);
    let mut helper =
        helper.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let _open = helper.stdin.take();
    let ended = tokio::time::timeout(pi_e2e::PATIENCE, helper.wait_with_output()).await.unwrap().unwrap();
    CommandOutput::from(ended).exits(Exit::Error).reports("timed out after 4 s");

    let lookups = [(get, "r.example.com".to_owned()), (provider, provider_request("r.example.com/a"))];
    let credential = machine.at("credential.yaml");
    let key = &machine.access_key();
    let operator = Pi::configured(cluster.dir());
    operator.ok(&["credential", "disable", key]).await;
    for (words, input) in &lookups {
        let printed = machine.fault(words, input).await;
        assert!(printed.contains("this credential is disabled: use another one"), "{printed}");
    }
    operator.ok(&["credential", "enable", key]).await;

    cluster.kill(Role::Region, US, 1).await.unwrap();
    for (words, input) in &lookups {
        let printed = machine.fault(words, input).await;
        assert!(
            printed.contains("region us-central1 is down") && printed.contains("pi region list"),
            "{printed}"
        );
    }
    others_can_read(&credential);
    let printed = machine.fault(get, "r.example.com").await;
    assert!(printed.contains("chmod 600"), "{printed}");
    machine.env = vec![("PI_CONFIG", "nowhere".to_owned())];
    let printed = machine.fault(get, "r.example.com").await;
    assert!(
        printed.contains("not configured: ") && printed.contains("nowhere, which does not exist"),
        "{printed}"
    );
}

fn others_can_read(file: &Path) {
    std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o644)).unwrap();
}
