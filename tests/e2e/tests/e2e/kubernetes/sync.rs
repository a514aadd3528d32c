//! Copying secrets into a real Kubernetes with `pi sync` and `pi secret get -o kubernetes`.

mod chart;
mod copies;
mod failures;
mod fixture;
mod import;
mod namespaces;
mod regions;
mod sources;
mod token;
mod warnings;

use std::path::Path;
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_dev::bin_dir;
use pi_e2e::files::write_in;
use pi_e2e::request::store;
use pi_e2e::{
    ControlPlane, Exit, KubeNode, Pi, Registry, Supervised, TestCluster, US, eventually, in_sandbox,
    one_node, shared, tenant,
};
use serde_json::json;

use self::fixture::{Site, end};

/// Copies a service account to its path in a pod, then runs a command. Needs a mount namespace.
const IN_POD: &str = r#"mount -t tmpfs none /run && mkdir -p /run/secrets/kubernetes.io &&
    cp -r "$1" /run/secrets/kubernetes.io/serviceaccount && shift && exec "$@""#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_real_kubelet_pulls_with_the_copy_that_the_service_account_names() {
    in_sandbox(async |sandbox| {
        let cluster = TestCluster::start("sync-node", one_node).await.unwrap();
        let site = Site::new(&cluster, ControlPlane::start(&[]).await.unwrap()).await;
        let node = KubeNode::start(sandbox, &site.kube, None).await.unwrap();
        let registry = Registry::start(&[("bob", "right")]).await.unwrap();
        registry.push("app", "1", 1000).await.unwrap();
        node.containerd().trust(&registry).unwrap();

        store(&site.pi, "regcred", registry.payload("bob", "right")).await;
        let prod = site.namespace("prod").await;
        let sync = site.sync(&[&prod], &["--service-accounts=default"]);
        site.await_pull_secrets(&prod, &["regcred"]).await;

        let image = registry.reference("app", "1");
        site.kube
            .post(&format!("/api/v1/namespaces/{prod}/pods"), &KubeNode::pod("web", &image))
            .await
            .unwrap();
        let pulled = || async { node.containerd().images().ok()?.contains(&image).then_some(()) };
        assert!(eventually("the image is pulled", pulled).await.is_ok(), "{}", node.log());
        end(sync).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_pod_a_sync_uses_its_service_account() {
    let can_mount = Command::new("unshare").args(["--mount", "true"]).stderr(Stdio::null()).status();
    if !can_mount.is_ok_and(|status| status.success()) {
        return pi_test_report::skip("creating a mount namespace needs root");
    }
    let Some((_cluster, site)) = Site::shared().await else { return };
    let prod = site.namespace("prod").await;
    site.create("regcred", "first").await;

    let account = site.file("serviceaccount");
    std::fs::create_dir(&account).unwrap();
    std::fs::copy(site.kube.ca(), account.join("ca.crt")).unwrap();
    std::fs::write(account.join("token"), site.token().await).unwrap();
    std::fs::write(account.join("namespace"), "pi-sync").unwrap();

    let port = site.kube.url().rsplit(':').next().unwrap();
    let mut args =
        vec!["KUBERNETES_SERVICE_HOST=127.0.0.1".to_owned(), format!("KUBERNETES_SERVICE_PORT={port}")];
    args.extend(["unshare", "--mount", "sh", "-c", IN_POD, "sh"].map(str::to_owned));
    args.extend([account, bin_dir().unwrap().join("pi")].map(|path| path.display().to_string()));
    args.extend([format!("--config={}", site.file("credential").display()), "sync".to_owned()]);
    args.push(format!("--namespaces=default:{prod}"));
    let sync = Supervised::start(&site.file("log"), Path::new("env"), &args).unwrap();
    sync.await_logged("in sync with us-central1 (1 secret)").await;
    site.await_copy(&prod, "regcred", "first").await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sync_refuses_invalid_options_and_kubeconfigs_at_startup() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("sync")).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| write_in(dir.path(), name, text);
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
    let with_user = |user: &str| config("{server: 'https://127.0.0.1:1'}").replace("token: hidden", user);
    let plugin = file("plugin", &with_user("exec: {command: sh, args: [-c, 'echo hidden; exit 3']}"));
    let socks =
        file("socks", &config("{server: 'https://127.0.0.1:1', proxy-url: 'socks5://a:hidden@127.0.0.1:1'}"));
    for (args, code, expected) in [
        (&["--namespaces", "prod"][..], Exit::Usage, "Use --kubeconfig FILE"),
        (
            &["--namespaces", "prod", "--kubeconfig", "/nowhere"],
            Exit::Error,
            "error reading /nowhere: no such file",
        ),
        (&["--namespaces", "prod", "--kubeconfig", &plain], Exit::Error, "without encryption"),
        (&["--namespaces", "prod", "--kubeconfig", &unverified], Exit::Error, "insecure-skip-tls-verify"),
        (&["--namespaces", "prod", "--kubeconfig", &broken], Exit::Error, "not a kubeconfig"),
        (&["--namespaces", "prod", "--kubeconfig", &empty], Exit::Error, "no current context"),
        (&["--namespaces", "prod", "--kubeconfig", &plugin], Exit::Error, "the credential plugin sh failed"),
        (&["--namespaces", "prod", "--kubeconfig", &socks], Exit::Error, "SOCKS proxy socks5://127.0.0.1:1"),
        (&["--namespaces", "team-*:web", "--kubeconfig", &good], Exit::Usage, "'shared:team-*'"),
        (
            &["--namespaces", "a:*", "--namespace-selector", "a in", "--kubeconfig", &good],
            Exit::Usage,
            "unable to parse",
        ),
        (&["--namespaces", "Prod", "--kubeconfig", &good], Exit::Usage, "invalid value 'Prod'"),
        (&["--namespaces", "prod", "--kubeconfig", &good, "-n", "prod"], Exit::Usage, "-n cannot be used"),
        (
            &["--namespaces", "prod", "--kubeconfig", &good, "--all-regions"],
            Exit::Usage,
            "needs its regions in order",
        ),
    ] {
        let region = if args.contains(&"--all-regions") { &[][..] } else { &["-r", US] };
        let ran = pi.ends(&[&["sync"], args, region].concat(), code).await;
        assert!(ran.err.contains(expected), "{args:?}: {ran:?}");
        assert!(!ran.err.contains("hidden"), "{ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exported_secrets_pass_strict_validation() {
    let Some(kube) = ControlPlane::shared_or_skip().await else { return };
    let cluster = shared().await.unwrap();
    let namespace = tenant("export");
    kube.create_namespace(&namespace, &[]).await.unwrap();
    let pi = Pi::of(&cluster, &namespace).await.unwrap();
    let place = ["-n", &namespace, "-r", US];
    for name in ["one", "two"] {
        let create = ["secret", "create", name, "--labels=team=web", "--docker-username=bob"];
        pi.ok(&[&create[..], &place, &["--docker-password=b", "--docker-server=127.0.0.1:5000"]].concat())
            .await;
    }

    let ran = pi.ends(&[&["secret", "get", "-o", "kubernetes"], &place[..]].concat(), Exit::Usage).await;
    assert!(ran.err.contains("-o kubernetes requires --reveal"), "{ran:?}");
    let reveal =
        async |args: &[&str]| pi.ok(&[&["secret", "get", "--reveal"], &place[..], args].concat()).await.out;
    let apply = async |manifest: String, options: &[&str]| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), manifest).unwrap();
        let apply = ["apply", "--validate=strict", "-f", file.path().to_str().unwrap()];
        kube.kubectl(&[&apply, options].concat()).await.unwrap()
    };

    let ran = apply(reveal(&["one", "-o", "kubernetes"]).await, &[]).await;
    assert_eq!(ran.out, "secret/one created\n", "{ran:?}");
    let ran = apply(reveal(&["-o", "kubernetes"]).await, &["--server-side"]).await;
    assert_eq!(ran.out, "secret/one serverside-applied\nsecret/two serverside-applied\n", "{ran:?}");
    let secret = kube.get(&fixture::secret_path(&namespace, "two")).await.unwrap().unwrap();
    assert_eq!(secret["data"][".dockerconfigjson"], STANDARD.encode(reveal(&["two"]).await));
    assert_eq!(secret["metadata"]["labels"], json!({"team": "web"}));

    // Positive control: strict validation rejects Pi's own fields.
    let ran = apply(reveal(&["one", "-o", "yaml"]).await, &[]).await;
    assert!(ran.code != Exit::Success && ran.err.contains("metadata.region"), "{ran:?}");
}
