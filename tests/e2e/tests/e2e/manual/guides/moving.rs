//! The guide that moves a cluster's pull secrets in and out, on a real API server.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_e2e::files::{read, root};
use pi_e2e::request::secret_manifest;
use pi_e2e::sync_pod::Pod;
use pi_e2e::{ControlPlane, TestCluster, one_node, payload, payload_of};
use serde_json::{Value, json};

use super::again::{Passes, repeat_some};
use super::page::Step;
use super::shell::Shell;
use super::{follow_some, shell_in};

const PAGE: &str = "docs/operating/kubernetes-moving.md";
const NAMESPACES: [&str; 10] = ["api", "auth", "blog", "ci", "data", "jobs", "mail", "ops", "shop", "web"];
const TYPE: &str = "kubernetes.io/dockerconfigjson";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thirty_secrets_move_in_and_out_without_being_deleted_or_changed() {
    move_in_and_out(Passes::One).await;
}

async fn move_in_and_out(passes: Passes) {
    if let Some(reason) = ControlPlane::skip_reason() {
        return pi_test_report::skip(reason);
    }
    let kube = ControlPlane::start(&[]).await.unwrap();
    let cluster = TestCluster::start("moving", one_node).await.unwrap();

    let home = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(root().join("deploy"), home.path().join("deploy")).unwrap();
    let mut shell = shell_in(home.path());
    let (config, kubeconfig, tools) =
        (cluster.dir().join("config"), kube.kubeconfig(), ControlPlane::bin_dir());
    shell.must_run(&format!("export PI_CONFIG={config:?} KUBECONFIG={kubeconfig:?} PATH={tools:?}:$PATH"));
    shell.substitute("/usr/share/pi-secrets/helm", "deploy/helm");
    // Only the garbage collector, which does not run here, completes a deletion in the foreground.
    shell.substitute("--cascade foreground", "--cascade background");

    create_secrets(&kube, &mut shell).await;
    let before = contents(&kube).await;
    assert_eq!(before.len(), 31);

    follow_section("### 1.", &mut shell);
    let stored = shell.must_run("pi secret list -A -o json");
    assert_eq!(stored.matches(r#""team": "web""#).count(), 29, "{stored}");
    assert!(
        ["helm", "managed", "argocd", "external-secrets"].iter().all(|it| !stored.contains(it)),
        "{stored}"
    );

    follow_section("### 2.", &mut shell);
    shell.must_run("rm app/templates/*; helm upgrade app ./app -n web");
    follow_section("### 3.", &mut shell);
    let pod = Pod::of_sync(&kube, "pi-sync").await;
    let sync = pod.start_sync();
    follow_section("### 4.", &mut shell);
    if passes == Passes::Two {
        repeat_some(PAGE, &mut shell, in_section("### 1."));
        repeat_some(PAGE, &mut shell, in_section("### 3."));
    }

    assert_eq!(contents(&kube).await, before);
    let adopted = shell.must_run("kubectl get secrets -A -l secrets.pi/tenant=acme -o json");
    for claim in ["external-secrets", "ownerReferences", "tracking-id", "managed-by", "kyverno", "reflector"]
    {
        assert!(!adopted.contains(claim), "{claim}: {adopted}");
    }
    assert_eq!(sync.output().matches(" adopted\n").count(), 30, "{}", sync.output());

    drop(sync);
    let (moves_out, exports) = (in_section("## Move out"), |step: &Step| step.commands.contains("--reveal"));
    follow_some(PAGE, &mut shell, |step| moves_out(step) && !exports(step));
    assert_eq!(contents(&kube).await, before);
    assert!(!shell.must_run("kubectl get secrets -A -o json").contains("secrets.pi/"));

    // A later run creates a missing Secret, and keeps a password that was changed in Kubernetes.
    let change = json!({"data": {".dockerconfigjson": STANDARD.encode(payload("changed"))}});
    // In a file, because the canary test searches all command lines for this password.
    let patch = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&patch, change.to_string()).unwrap();
    shell.must_run(&format!("kubectl patch secret git -n ops --patch-file '{}'", patch.path().display()));
    shell.must_run("kubectl delete secret git -n mail");
    let changed = contents(&kube).await;
    repeat_some(PAGE, &mut shell, moves_out);
    let mut after = contents(&kube).await;
    assert_eq!(after.extract_if(.., |uid, _| !changed.contains_key(uid)).count(), 1);
    assert_eq!(after, changed);
}

fn follow_section(heading: &str, shell: &mut Shell) {
    follow_some(PAGE, shell, in_section(heading));
}

/// Chooses the steps from a heading to the next one.
fn in_section(heading: &str) -> impl Fn(&Step) -> bool + use<> {
    let page = read(PAGE);
    let start = page.lines().position(|line| line.starts_with(heading)).unwrap();
    let length = page.lines().skip(start + 1).take_while(|line| !line.starts_with("##")).count();
    move |step| (start..=start + length + 1).contains(&step.line)
}

/// Creates 30 Secrets that Pi can store, of several owners, and two that it cannot.
async fn create_secrets(kube: &ControlPlane, shell: &mut Shell) {
    let create = async |namespace: &str, secret: Value| {
        kube.post(&format!("/api/v1/namespaces/{namespace}/secrets"), &secret).await.unwrap();
    };
    for namespace in NAMESPACES {
        kube.create_namespace(namespace, &[]).await.unwrap();
        let secret = |name: &str| pull_secret(name, &payload(&format!("password-of-{namespace}-{name}")));

        let mut from_vault = secret("vault");
        let owner = json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret", "name": "a", "uid": "1"});
        from_vault["metadata"]["ownerReferences"] = json!([owner]);
        from_vault["metadata"]["labels"]["reconcile.external-secrets.io/managed"] = json!("true");
        from_vault["metadata"]["annotations"] = json!({"reconcile.external-secrets.io/data-hash": "1"});
        create(namespace, from_vault).await;

        let mut from_git = secret("git");
        from_git["metadata"]["annotations"] = json!({"argocd.argoproj.io/tracking-id": "a:/Secret:a/git"});
        create(namespace, from_git).await;

        let mut third = secret("regcred");
        match namespace {
            "api" => third["immutable"] = json!(true),
            "blog" => {
                third["metadata"]["labels"]["generate.kyverno.io/policy-name"] = json!("clone");
                third["metadata"]["annotations"] = json!({"reflector.v1.k8s.emberstack.com/reflects": "a/b"});
            }
            "ci" => third["data"]["config.json"] = json!(STANDARD.encode("{}")),
            "web" => {
                install_chart_with(third, shell);
                continue;
            }
            _ => {}
        }
        create(namespace, third).await;
    }

    let old = json!({".dockercfg": STANDARD.encode("{}")});
    create("shop", json!({"metadata": {"name": "old"}, "type": "kubernetes.io/dockercfg", "data": old}))
        .await;
    create("shop", pull_secret("huge", &payload_of(20_000))).await;
}

fn pull_secret(name: &str, payload: &[u8]) -> Value {
    let mut secret = secret_manifest(name, payload);
    secret["metadata"]["labels"] = json!({"team": "web"});
    secret
}

/// Installs the release `app` in the namespace `web`.
fn install_chart_with(mut secret: Value, shell: &mut Shell) {
    secret["metadata"]["labels"] = json!({"helm.sh/chart": "app-1.0.0"});
    shell.must_run(&format!(
        "mkdir -p app/templates
        echo '{{apiVersion: v2, name: app, version: 1.0.0}}' >app/Chart.yaml
        echo '{}' >app/templates/secret.yaml
        helm install app ./app -n web",
        serde_json::to_string_pretty(&secret).unwrap()
    ));
}

/// The data of each pull secret by its uid, which changes if it is deleted and created again.
async fn contents(kube: &ControlPlane) -> BTreeMap<String, Value> {
    let list = kube.get(&format!("/api/v1/secrets?fieldSelector=type={TYPE}")).await.unwrap().unwrap();
    let secrets = list["items"].as_array().unwrap().iter();
    secrets.map(|secret| (secret["metadata"]["uid"].to_string(), secret["data"].clone())).collect()
}

mod second_pass {
    use super::{Passes, move_in_and_out};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "slow"]
    async fn a_second_import_and_installation_change_no_secret() {
        move_in_and_out(Passes::Two).await;
    }
}
