//! Copying secrets into Kubernetes with `pi sync` and `pi secret get -o kubernetes`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_client::{CallOptions, Client, secrets};
use pi_dev::{Role, bin_dir};
use pi_e2e::{
    Kubernetes, Pi, Supervised, TestCluster, US, canary, eventually, one_region, payload, shared, tenant,
};
use serde_json::{Value, json};

/// Copies a service account to its path in a pod, then runs a command. Needs a mount namespace.
const IN_POD: &str = r#"mount -t tmpfs none /run && mkdir -p /run/secrets/kubernetes.io &&
    cp -r "$1" /run/secrets/kubernetes.io/serviceaccount && shift && exec "$@""#;

/// A tenant with a client, and a separate credential for `pi sync`.
struct Tenant {
    pi: Client,
    dir: tempfile::TempDir,
}

impl Tenant {
    async fn new(cluster: &TestCluster, name: &str) -> Self {
        let tenant = tenant(name);
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("credential.yaml").display().to_string();
        let create = ["credential", "create", "sync", "--tenant", &tenant, "--role", "read,access", "-r", US];
        Pi::configured(cluster.dir()).ok(&[&create[..], &["--output", &file]].concat()).await;
        Self { pi: cluster.client(&tenant, US).await.unwrap(), dir }
    }

    fn log(&self) -> PathBuf {
        self.dir.path().join("log")
    }

    /// Prepends the credential's `--config` to `args`.
    fn args(&self, args: &[&str]) -> Vec<String> {
        let credential = self.dir.path().join("credential.yaml").display().to_string();
        ["--config", &credential].iter().chain(args).map(|it| (*it).to_owned()).collect()
    }

    fn sync(&self, kubernetes: &Kubernetes, args: &[&str]) -> Supervised {
        let kubeconfig = kubernetes.kubeconfig().display().to_string();
        let args = [&["sync", "--kubeconfig", &kubeconfig, "--namespaces"], args].concat();
        Supervised::start(&self.log(), &bin_dir().unwrap().join("pi"), &self.args(&args)).unwrap()
    }

    async fn create(&self, namespace: &str, name: &str, password: &str) {
        let request = secrets::CreateRequest {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            payload: payload(password),
            ..secrets::CreateRequest::default()
        };
        self.pi.create(request, CallOptions::default()).await.unwrap();
    }

    async fn update(&self, namespace: &str, name: &str, password: &str) {
        let request = secrets::UpdateRequest {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            payload: Some(payload(password)),
            ..secrets::UpdateRequest::default()
        };
        self.pi.update(request, CallOptions::default()).await.unwrap();
    }

    async fn delete(&self, namespace: &str, name: &str) {
        let request = secrets::DeleteRequest {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            ..secrets::DeleteRequest::default()
        };
        self.pi.delete(request, CallOptions::default()).await.unwrap();
    }
}

/// Waits until Kubernetes has the secret with this password, and returns it.
async fn copied(kubernetes: &Kubernetes, namespace: &str, name: &str, password: &str) -> Value {
    let expected = STANDARD.encode(payload(password));
    let look = || async {
        let secret = kubernetes.get(namespace, "secrets", name)?;
        (secret["data"][".dockerconfigjson"] == expected.as_str()).then_some(secret)
    };
    eventually(&format!("{name} is in {namespace} with the password {password}"), look).await.unwrap()
}

async fn gone(kubernetes: &Kubernetes, namespace: &str, name: &str) {
    let look = || async { kubernetes.get(namespace, "secrets", name).is_none().then_some(()) };
    eventually(&format!("{name} is gone from {namespace}"), look).await.unwrap();
}

/// Waits until `pi sync` has logged `text` exactly `times` times.
async fn await_logged(sync: &Supervised, text: &str, times: usize) {
    let look = || async { (sync.output().matches(text).count() == times).then_some(()) };
    if eventually(text, look).await.is_err() {
        panic!("expected {times} times {text:?}:\n{}", sync.output());
    }
}

/// Sends SIGTERM, as Kubernetes does. `pi sync` must exit with 0 and have logged no password.
async fn end(sync: Supervised) {
    let log = sync.output();
    assert!(!log.contains(canary::PASSWORD), "{log}");
    let ending = tokio::task::spawn_blocking(move || sync.terminate());
    let code = tokio::time::timeout(pi_e2e::PATIENCE, ending).await.unwrap().unwrap().unwrap();
    assert_eq!(code, Some(0), "{log}");
}

fn pull_secrets(kubernetes: &Kubernetes, namespace: &str) -> Vec<String> {
    let account = kubernetes.get(namespace, "serviceaccounts", "default").unwrap();
    let listed = account["imagePullSecrets"].as_array().cloned().unwrap_or_default();
    listed.iter().map(|it| it["name"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sync_copies_changes_within_a_second_and_leaves_other_secrets() {
    let cluster = shared().await.unwrap();
    let owner = Tenant::new(&cluster, "sync").await;
    let kubernetes = Kubernetes::start(&["prod", "team-a"]).await.unwrap();
    let theirs = json!({"type": "Opaque", "data": {"key": "dmFsdWU="}});
    kubernetes.put("prod", "secrets", "theirs", theirs);
    kubernetes.put("prod", "secrets", "unrelated", json!({"type": "Opaque"}));
    let account = json!({"imagePullSecrets": [{"name": "manual"}]});
    kubernetes.put("prod", "serviceaccounts", "default", account);
    let foreign = || ["theirs", "unrelated"].map(|name| kubernetes.get("prod", "secrets", name).unwrap());
    let before = foreign();
    owner.create("prod", "regcred", "first").await;
    owner.create("prod", "theirs", "ours").await;
    owner.create("test", "elsewhere", "first").await;

    let sync = owner.sync(&kubernetes, &["prod,prod:team-a", "--service-accounts", "default"]);
    for namespace in ["prod", "team-a"] {
        let secret = copied(&kubernetes, namespace, "regcred", "first").await;
        assert_eq!(secret["type"], "kubernetes.io/dockerconfigjson");
    }
    await_logged(&sync, "equal to us-central1", 2).await;
    assert_eq!(pull_secrets(&kubernetes, "prod"), ["manual", "regcred"]);
    assert!(kubernetes.get("prod", "secrets", "elsewhere").is_none());

    let mut took = Vec::new();
    for round in 0..10 {
        let password = format!("round-{round}");
        owner.update("prod", "regcred", &password).await;
        let updated = Instant::now();
        copied(&kubernetes, "prod", "regcred", &password).await;
        took.push(updated.elapsed());
    }
    println!("updates were in Kubernetes after {took:.0?}");
    // A busy machine delays a few rounds. Polling would delay most.
    assert!(took.iter().filter(|took| **took >= Duration::from_secs(1)).count() <= 3, "{took:?}");

    // External changes to a copy are reverted by the next sync at the latest.
    let mut changed = kubernetes.get("team-a", "secrets", "regcred").unwrap();
    changed["data"][".dockerconfigjson"] = json!("e30=");
    kubernetes.put("team-a", "secrets", "regcred", changed);
    kubernetes.delete("prod", "secrets", "regcred");
    owner.create("prod", "another", "first").await;
    for namespace in ["prod", "team-a"] {
        copied(&kubernetes, namespace, "another", "first").await;
        copied(&kubernetes, namespace, "regcred", "round-9").await;
    }

    owner.delete("prod", "regcred").await;
    gone(&kubernetes, "prod", "regcred").await;
    gone(&kubernetes, "team-a", "regcred").await;
    assert_eq!(pull_secrets(&kubernetes, "prod"), ["manual", "another"]);
    owner.delete("prod", "another").await;
    gone(&kubernetes, "prod", "another").await;
    assert_eq!(pull_secrets(&kubernetes, "prod"), ["manual"]);
    assert_eq!(foreign(), before, "secrets of others stay as they are");
    assert_eq!(sync.output().matches("Warning: prod: secret/theirs").count(), 1, "{}", sync.output());
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_sync_writes_only_what_changed() {
    let cluster = shared().await.unwrap();
    let owner = Tenant::new(&cluster, "sync").await;
    let kubernetes = Kubernetes::start(&["prod"]).await.unwrap();
    for name in ["one", "two", "three"] {
        owner.create("prod", name, "first").await;
    }
    let args = ["prod", "--service-accounts", "default"];
    let sync = owner.sync(&kubernetes, &args);
    await_logged(&sync, "equal to us-central1 (3 secrets)", 1).await;
    end(sync).await;
    let writes = kubernetes.writes();
    let sync = owner.sync(&kubernetes, &args);
    await_logged(&sync, "equal to us-central1 (3 secrets)", 2).await;
    assert_eq!(kubernetes.writes(), writes);
    end(sync).await;

    owner.update("prod", "two", "second").await;
    owner.delete("prod", "three").await;
    let sync = owner.sync(&kubernetes, &["prod", "--keep"]);
    copied(&kubernetes, "prod", "two", "second").await;
    await_logged(&sync, "equal to us-central1", 3).await;
    assert!(kubernetes.get("prod", "secrets", "three").is_some(), "--keep leaves it");
    let changed = kubernetes.writes().split_off(writes.len());
    assert_eq!(changed, ["PATCH /api/v1/namespaces/prod/secrets/two"]);
    end(sync).await;
    let sync = owner.sync(&kubernetes, &args);
    gone(&kubernetes, "prod", "three").await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sync_recovers_from_outages_of_kubernetes_and_pi() {
    let mut cluster = TestCluster::start("sync", one_region).await.unwrap();
    let owner = Tenant::new(&cluster, "sync").await;
    let mut kubernetes = Kubernetes::start(&["prod"]).await.unwrap();
    owner.create("prod", "regcred", "first").await;
    // The second namespace does not exist yet.
    let sync = owner.sync(&kubernetes, &["prod,prod:late"]);
    copied(&kubernetes, "prod", "regcred", "first").await;
    await_logged(&sync, "namespaces \"late\" not found; trying again", 1).await;
    kubernetes.add_namespace("late");
    copied(&kubernetes, "late", "regcred", "first").await;

    kubernetes.stop().await;
    owner.update("prod", "regcred", "second").await;
    await_logged(&sync, "cannot reach Kubernetes at https://127.0.0.1:", 1).await;
    cluster.kill(Role::Gateway, "", 1).await.unwrap();
    await_logged(&sync, "no connection", 1).await;
    kubernetes.start_again().await.unwrap();
    // The third error: the payload is unavailable. The old copy must remain.
    await_logged(&sync, "error: ", 3).await;
    copied(&kubernetes, "prod", "regcred", "first").await;
    cluster.start(Role::Gateway, "", 1).unwrap();
    for namespace in ["prod", "late"] {
        copied(&kubernetes, namespace, "regcred", "second").await;
    }
    kubernetes.stop().await;
    owner.update("prod", "regcred", "third").await;
    kubernetes.start_again().await.unwrap();
    for namespace in ["prod", "late"] {
        copied(&kubernetes, namespace, "regcred", "third").await;
    }

    // A sync that starts while Pi is down waits for it.
    end(sync).await;
    cluster.kill(Role::Gateway, "", 1).await.unwrap();
    let sync = owner.sync(&kubernetes, &["prod"]);
    await_logged(&sync, "no connection", 2).await;
    cluster.start(Role::Gateway, "", 1).unwrap();
    await_logged(&sync, "prod: equal to us-central1 (1 secret)", 2).await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_pod_a_sync_uses_its_service_account() {
    let can_mount = Command::new("unshare").args(["--mount", "true"]).stderr(Stdio::null()).status();
    if !can_mount.is_ok_and(|status| status.success()) {
        pi_test_report::skip("creating a mount namespace needs root");
        return;
    }
    let cluster = shared().await.unwrap();
    let owner = Tenant::new(&cluster, "sync").await;
    let kubernetes = Kubernetes::start(&["prod"]).await.unwrap();
    owner.create("prod", "regcred", "first").await;
    let account = owner.dir.path().join("serviceaccount");
    std::fs::create_dir(&account).unwrap();
    let (host, port) = kubernetes.write_service_account(&account).unwrap();
    let variables = [format!("KUBERNETES_SERVICE_HOST={host}"), format!("KUBERNETES_SERVICE_PORT={port}")];
    let pi = bin_dir().unwrap().join("pi").display().to_string();
    let mut args = variables.to_vec();
    args.extend(["unshare", "--mount", "sh", "-c", IN_POD, "sh"].map(str::to_owned));
    args.extend([account.display().to_string(), pi]);
    args.extend(owner.args(&["sync", "--namespaces", "prod"]));
    let sync = Supervised::start(&owner.log(), Path::new("env"), &args).unwrap();
    await_logged(&sync, "equal to us-central1 (1 secret)", 1).await;
    copied(&kubernetes, "prod", "regcred", "first").await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sync_refuses_invalid_options_and_kubeconfigs_at_startup() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("sync")).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let config = |cluster: &str| {
        format!(
            "{{current-context: a, clusters: [{{name: a, cluster: {cluster}}}], users: [{{name: a, user: {{token: hidden}}}}], \
             contexts: [{{name: a, context: {{cluster: a, user: a}}}}]}}"
        )
    };
    let good = file("good", &config("{server: 'https://127.0.0.1:1'}"));
    let plain = file("plain", &config("{server: 'http://kubernetes.invalid'}"));
    let unverified =
        file("unverified", &config("{server: 'https://kubernetes.invalid', insecure-skip-tls-verify: true}"));
    let broken = file("broken", "users:\n- name: a\n  user: {token: hidden\n");
    let empty = file("empty", "{}");
    for (args, code, expected) in [
        (&["--namespaces", "prod"][..], 2, "Give --kubeconfig FILE"),
        (&["--namespaces", "prod", "--kubeconfig", "/nowhere"], 1, "error reading /nowhere: no such file"),
        (&["--namespaces", "prod", "--kubeconfig", &plain], 1, "is not encrypted"),
        (&["--namespaces", "prod", "--kubeconfig", &unverified], 1, "insecure-skip-tls-verify"),
        (&["--namespaces", "prod", "--kubeconfig", &broken], 1, "not a kubeconfig"),
        (&["--namespaces", "prod", "--kubeconfig", &empty], 1, "no current context"),
        (
            &["--namespaces", "a:c,b:c", "--kubeconfig", &good],
            2,
            "c in Kubernetes would get the secrets of a and of b",
        ),
        (&["--namespaces", "Prod", "--kubeconfig", &good], 2, "invalid value 'Prod'"),
        (&["--namespaces", "prod", "--kubeconfig", &good, "-n", "prod"], 2, "not from -n"),
        (&["--namespaces", "prod", "--kubeconfig", &good, "--all-regions"], 2, "follows one region"),
    ] {
        let region = if args.contains(&"--all-regions") { &[][..] } else { &["-r", US] };
        let ran = pi.ends(&[&["sync"], args, region].concat(), code).await;
        assert!(ran.err.contains(expected), "{args:?}: {ran:?}");
        assert!(!ran.err.contains("hidden"), "{ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exported_secrets_pass_kubectls_strict_validation() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("export")).await.unwrap();
    for name in ["one", "two"] {
        let create =
            ["secret", "create", name, "-n", "prod", "-r", US, "--labels=team=web", "--docker-username=bob"];
        pi.ok(&[&create[..], &["--docker-password=b", "--docker-server=127.0.0.1:5000"]].concat()).await;
    }
    let get = ["secret", "get", "-n", "prod", "-r", US, "-o", "kubernetes"];
    let ran = pi.ends(&get, 2).await;
    assert!(ran.err.contains("-o kubernetes needs --reveal"), "{ran:?}");
    let all = pi.ok(&[&get[..], &["--reveal"]].concat()).await.out;
    let one =
        pi.ok(&["secret", "get", "one", "--reveal", "-n", "prod", "-r", US, "-o", "kubernetes"]).await.out;
    let own = pi.ok(&["secret", "get", "one", "--reveal", "-n", "prod", "-r", US, "-o", "yaml"]).await.out;
    assert!(own.contains("region: us-central1"), "{own}");

    let kubernetes = Kubernetes::start(&["prod"]).await.unwrap();
    let home = tempfile::tempdir().unwrap();
    let kubectl = |args: &[&str], manifest: &str| {
        let file = home.path().join("manifest.yaml");
        std::fs::write(&file, manifest).unwrap();
        let mut command = Command::new("kubectl");
        command.args(args).arg("-f").arg(&file).arg("--kubeconfig").arg(kubernetes.kubeconfig());
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", home.path());
        tokio::task::spawn_blocking(move || command.stdin(Stdio::null()).output())
    };
    let apply = ["apply", "--validate=strict"];
    let applied = match kubectl(&apply, &one).await.unwrap() {
        Ok(output) => output,
        Err(error) => {
            pi_test_report::skip(&format!("the part with kubectl, which cannot be started: {error}"));
            return;
        }
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert_eq!(text(&applied.stdout), "secret/one created\n", "{}", text(&applied.stderr));
    let again = kubectl(&["apply", "--validate=strict", "--server-side", "--force-conflicts"], &all)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(
        text(&again.stdout),
        "secret/one serverside-applied\nsecret/two serverside-applied\n",
        "{}",
        text(&again.stderr)
    );
    let payload = pi.ok(&["secret", "get", "two", "--reveal", "-n", "prod", "-r", US]).await.out;
    let secret = kubernetes.get("prod", "secrets", "two").unwrap();
    assert_eq!(secret["data"][".dockerconfigjson"], STANDARD.encode(payload));
    assert_eq!(secret["metadata"]["labels"], json!({"team": "web"}));
    // Positive control: strict validation rejects Pi's own fields.
    let refused = kubectl(&apply, &own).await.unwrap().unwrap();
    assert!(text(&refused.stderr).contains("unknown field \"metadata.re"), "{}", text(&refused.stderr));
}
