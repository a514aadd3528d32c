//! The Helm chart `pi-sync` on a real API server. [`Pod`] stands in for the node.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use pi_e2e::files::root;
use pi_e2e::sync_pod::Pod;
use pi_e2e::tokens::{Job, cluster_with};
use pi_e2e::{ApiRequest, CommandOutput, ControlPlane, Exit, Pi, Registry, US, assert_has, eventually};
use serde_json::{Value, json};

use super::fixture::{Site, end};

const IMAGE: &str = "registry.invalid/pi-secrets:1";
const ADMISSION_POLICIES: [&str; 2] =
    ["--feature-gates=MutatingAdmissionPolicy=true", "--runtime-config=admissionregistration.k8s.io/v1beta1"];

/// Installs or upgrades the release `pi-sync`. `verb` may have options.
async fn helm(kube: &ControlPlane, verb: &str, namespace: &str, values: &Value) -> CommandOutput {
    let verb = format!("{verb} {}", ControlPlane::HELM_WITHOUT_SCHEMAS);
    with_arguments(&verb, namespace, values, async |args| kube.helm(args).await.unwrap()).await
}

/// Renders the release `pi-sync` without Kubernetes.
async fn template(namespace: &str, values: &Value) -> CommandOutput {
    let run = async |args: &[&str]| ControlPlane::helm_offline(args).await.unwrap();
    with_arguments("template --kube-version=1.34", namespace, values, run).await
}

async fn with_arguments(
    verb: &str,
    namespace: &str,
    values: &Value,
    run: impl AsyncFnOnce(&[&str]) -> CommandOutput,
) -> CommandOutput {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), values.to_string()).unwrap();
    let chart = root().join("deploy/helm/pi-sync");

    let mut args: Vec<&str> = verb.split(' ').collect();
    args.extend(["pi-sync", chart.to_str().unwrap(), "-n", namespace, "-f", file.path().to_str().unwrap()]);
    run(&args).await
}

/// Stores a credential's file in a Secret, as the guide does.
async fn store_credential(site: &Site, namespace: &str, secret: &str, file: &str) {
    let source = format!("--from-file=credential.yaml={}", site.file(file).display());
    let create = ["create", "secret", "generic", secret, "-n", namespace, &source];
    site.kube.kubectl(&create).await.unwrap().succeeded();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_key_the_sync_reaches_only_its_namespaces_and_its_copies_outlast_the_release() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    let (home, prod) = (site.plain_namespace("home", &[]).await, site.plain_namespace("prod", &[]).await);
    site.create("regcred", "first").await;
    store_credential(&site, &home, "pi-sync", "credential").await;
    let values = json!({"image": IMAGE, "namespaces": [format!("default:{prod}"), prod]});
    helm(&site.kube, "install", &home, &values).await.succeeded();

    let pod = Pod::of_sync(&site.kube, &home).await;
    let sync = pod.start_sync();
    sync.await_logged("in sync with us-central1 (1 secret)").await;
    site.await_pull_secrets(&prod, &["regcred"]).await;
    site.create("other", "second").await;
    site.await_pull_secrets(&prod, &["other", "regcred"]).await;
    site.delete("other").await;
    site.await_gone(&prod, "other").await;
    end(sync).await;

    let user = format!("system:serviceaccount:{home}:pi-sync");
    let requests = site.kube.requests_of(&user);
    let watches_secrets =
        |it: &ApiRequest| it.verb == "watch" && it.code == 200 && it.uri.contains("/secrets");
    assert!(requests.iter().any(watches_secrets), "the sync polls: {requests:#?}");

    // With 0, an account loses the names of earlier deletions, and those of new ones.
    site.await_pull_secrets(&prod, &["other", "regcred"]).await;
    helm(&site.kube, "upgrade --reuse-values --set=keepNamesFor=0", &home, &json!({})).await.succeeded();
    let pod = Pod::of_sync(&site.kube, &home).await;
    let sync = pod.start_sync();
    site.create("third", "third").await;
    site.await_pull_secrets(&prod, &["regcred", "third"]).await;
    site.delete("third").await;
    site.await_pull_secrets(&prod, &["regcred"]).await;
    end(sync).await;

    let account = format!("--as={user}");
    for request in [["list", "secrets", &home], ["patch", "serviceaccounts/other", &prod]] {
        let [verb, resource, namespace] = request;
        let ran = site.kube.kubectl(&["auth", "can-i", verb, resource, "-n", namespace, &account]).await;
        assert_eq!(ran.unwrap().out, "no\n", "{request:?}");
    }

    site.kube.helm(&["uninstall", "pi-sync", "-n", &home]).await.unwrap().succeeded();
    site.await_copy(&prod, "regcred", "first").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_job_stores_the_token_of_its_helper() {
    let Some((cluster, site)) = Site::shared().await else { return };
    let registry = Registry::start(&[("bob", "fresh-token")]).await.unwrap();
    let admin = Pi::of(&cluster, &site.name).await.unwrap();
    let place = ["regcred", "-n", "ci", "-r", US];
    let login = ["--docker-server", registry.address(), "--docker-username=bob", "--docker-password=expired"];
    admin.ok(&[&["secret", "create"], &place[..], &login].concat()).await;

    let home = site.plain_namespace("home", &[]).await;
    let output = format!("--output={}", site.file("renew").display());
    site.operator
        .ok(&["credential", "create", "renew", "--tenant", &site.name, "--role=write", &output])
        .await;
    store_credential(&site, &home, "pi-renew", "renew").await;
    let secret = json!({"name": "regcred", "namespace": "ci", "regions": [US], "registry": registry.address(), "helper": "local"});
    let ca = fs::read_to_string(registry.ca()).unwrap();
    let values = json!({"renew": {"image": IMAGE, "registryCa": ca, "secrets": [secret]}});
    helm(&site.kube, "install", &home, &values).await.succeeded();

    let jobs = site.kube.get(&format!("/apis/batch/v1/namespaces/{home}/cronjobs")).await.unwrap().unwrap();
    let pod = Pod::new(&site.kube, &home, &jobs["items"][0]["spec"]["jobTemplate"]["spec"]["template"]).await;
    let helper = pod.path("/usr/bin/docker-credential-local");
    fs::create_dir_all(helper.parent().unwrap()).unwrap();
    fs::write(&helper, "#!/bin/sh\nread -r _\necho '{\"Username\":\"bob\",\"Secret\":\"fresh-token\"}'\n")
        .unwrap();
    fs::set_permissions(&helper, fs::Permissions::from_mode(0o755)).unwrap();

    let ran = tokio::process::Command::new("env").args(pod.command()).output().await.unwrap();
    assert!(ran.status.success(), "{ran:?}");
    let stored = admin.ok(&[&["secret", "get", "--reveal"], &place[..]].concat()).await;
    assert!(stored.out.contains("fresh-token"), "{stored:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rendered_and_without_a_key_it_gives_the_pods_of_a_new_namespace_their_pull_secret() {
    if let Some(reason) = ControlPlane::skip_reason() {
        return pi_test_report::skip(reason);
    }
    let kube = ControlPlane::start(&ADMISSION_POLICIES).await.unwrap();
    kube.open_issuer_discovery().await.unwrap();
    let issuer = format!(r#"{{name="k8s", kind="kubernetes", url="{}", ca={:?}}}"#, kube.url(), kube.ca());
    let cluster = cluster_with("sync-chart", &[issuer]).await;
    let mut site = Site::without_bindings(&cluster, kube).await;
    site.pi = cluster.client("acme", US).await.unwrap();
    site.create("regcred", "first").await;

    let binding = "--role read,access --issuer k8s --claim sub=system:serviceaccount:gitops:pi-sync";
    let job = Job::create(&cluster, "sync", binding).await;
    let connection = pi_client::KeyFile::read(&job.file).unwrap().connection.unwrap();
    let values = json!({
        "image": IMAGE,
        "namespaces": ["default:team-*"],
        "namespaceSelector": {"matchExpressions": [{"key": "pull", "operator": "NotIn", "values": ["no"]}]},
        "credential": {"audience": job.audience},
        "connection": {"server": connection.server, "ca": connection.certificate_authority_data, "region": US},
        "admission": {"pullSecrets": ["regcred"]},
    });
    site.kube.create_namespace("gitops", &[]).await.unwrap();
    let rendered = template("gitops", &values).await.succeeded();
    apply(&site, &rendered).await;

    // The API server loads a policy with a delay. No sync runs yet.
    site.kube.create_namespace("team-0", &[]).await.unwrap();
    let is_loaded = || async { (admitted(&site, "team-0", json!({})).await == ["regcred"]).then_some(()) };
    eventually("the policy is in force", is_loaded).await.unwrap();
    check_who_is_admitted_with_the_secret(&site).await;

    let pod = Pod::of_sync(&site.kube, "gitops").await;
    let sync = pod.start_sync();
    sync.await_logged("team-0: in sync").await;
    let namespaces: Vec<String> = (1..=8).map(|number| format!("team-{number}")).collect();
    apply(&site, &namespaces.iter().map(|name| namespace_with_pod(name)).collect::<String>()).await;
    for namespace in &namespaces {
        let pod = site.kube.get(&format!("/api/v1/namespaces/{namespace}/pods/web")).await.unwrap().unwrap();
        assert_eq!(pod["spec"]["imagePullSecrets"], json!([{"name": "regcred"}]));
        site.await_copy(namespace, "regcred", "first").await;
    }
    end(sync).await;
    assert_eq!(site.secret("team-no", "regcred").await, None);
}

async fn check_who_is_admitted_with_the_secret(site: &Site) {
    site.kube.create_namespace("team-no", &[("pull", "no")]).await.unwrap();
    site.kube.create_namespace("my-team-1", &[]).await.unwrap();

    let naming = |name: &str| json!({"spec": {"imagePullSecrets": [{"name": name}]}});
    let mirror =
        json!({"metadata": {"annotations": {"kubernetes.io/config.mirror": "1"}}, "spec": {"nodeName": "a"}});
    for (namespace, pod, expected) in [
        ("team-0", naming("own"), &["own", "regcred"][..]),
        ("team-0", naming("regcred"), &["regcred"]),
        ("team-0", mirror, &[]),
        ("team-no", json!({}), &[]),
        ("my-team-1", json!({}), &[]),
    ] {
        assert_eq!(admitted(site, namespace, pod.clone()).await, expected, "{namespace}: {pod}");
    }
}

/// The pull secrets that a pod with these fields would get.
async fn admitted(site: &Site, namespace: &str, mut pod: Value) -> Vec<String> {
    pod["metadata"]["name"] = json!("trial");
    pod["spec"]["containers"] = json!([{"name": "main", "image": IMAGE}]);
    let pod = site.kube.post(&format!("/api/v1/namespaces/{namespace}/pods?dryRun=All"), &pod).await.unwrap();
    let names = pod["spec"]["imagePullSecrets"].as_array().into_iter().flatten();
    names.map(|it| it["name"].as_str().unwrap().to_owned()).collect()
}

/// The pod has an account of its own, because Kubernetes creates `default` with a delay.
fn namespace_with_pod(namespace: &str) -> String {
    let metadata = json!({"name": "web", "namespace": namespace});
    let spec = json!({"serviceAccountName": "web", "containers": [{"name": "main", "image": IMAGE}]});
    let objects = [
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}),
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}),
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}),
    ];
    objects.iter().map(|object| format!("---\n{object}\n")).collect()
}

async fn apply(site: &Site, manifests: &str) {
    let file = site.file("manifests.yaml");
    fs::write(&file, manifests).unwrap();
    site.kube.kubectl(&["apply", "--server-side", "-f", file.to_str().unwrap()]).await.unwrap().succeeded();
}

#[tokio::test]
async fn invalid_values_are_refused_by_name_and_no_key_is_printed() {
    if let Some(reason) = ControlPlane::skip_reason() {
        return pi_test_report::skip(reason);
    }
    let job = json!({"name": "a", "registry": "registry.invalid", "helper": "local"});
    let key = "-----BEGIN CERTIFICATE-----\n-----BEGIN PRIVATE KEY-----\nhidden";
    for (changes, expected) in [
        (json!({"image": ""}), "--set image="),
        (json!({"namespaces": []}), "nothing to install"),
        (json!({"namespaces": ["Prod"]}), "/namespaces/0"),
        (json!({"serviceAcounts": []}), "serviceAcounts"),
        (json!({"admission": {"pullSecrets": ["a'b"]}}), "/admission/pullSecrets/0"),
        (json!({"credential": {"audience": "pi/acme:sync"}}), "connection.region"),
        (
            json!({"credential": {"audience": "pi/acme:sync"}, "connection": {"region": US}}),
            "connection.server",
        ),
        (json!({"connection": {"region": [US, "EU"]}}), "/connection/region/1"),
        (json!({"connection": {"ca": key}}), "connection.ca must have PEM certificates and no key"),
        (json!({"renew": {"secrets": [job]}}), "--set renew.image="),
        (json!({"renew": {"image": IMAGE, "secrets": [job, job]}}), "listed twice"),
    ] {
        let mut values = json!({"image": IMAGE, "namespaces": ["prod"]});
        values.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let ran = template("pi-sync", &values).await;
        assert!(
            ran.code != Exit::Success && ran.err.contains(expected) && !ran.err.contains("hidden"),
            "{changes}: {ran:?}"
        );
    }
}

#[tokio::test]
async fn regions_and_gateways_are_lists_or_texts_with_commas() {
    if let Some(reason) = ControlPlane::skip_reason() {
        return pi_test_report::skip(reason);
    }
    for connection in [
        json!({"region": ["us", "eu"], "server": ["b.invalid:1", "a.invalid:1"]}),
        json!({"region": "us,eu", "server": "b.invalid:1,a.invalid:1"}),
    ] {
        let values = json!({"image": IMAGE, "namespaces": ["prod"], "connection": connection});
        let rendered = template("pi-sync", &values).await.succeeded();
        assert_has(&rendered, &["- --region=us,eu\n", r#"PI_SERVER, value: "b.invalid:1,a.invalid:1""#]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_keeps_the_old_pod_and_deletes_neither_sync_nor_jobs_in_silence() {
    let Some(kube) = ControlPlane::shared_or_skip().await else { return };
    let home = pi_e2e::tenant("parts");
    let job = json!({"name": "a", "registry": "registry.invalid", "helper": "local"});
    let jobs = json!({"renew": {"image": IMAGE, "secrets": [job]}});
    let sync = json!({"image": IMAGE, "namespaces": ["shared:ci-*"]});
    helm(&kube, "install --create-namespace", &home, &sync).await.succeeded();

    // Kubernetes rounds this down to no pod.
    let path = format!("/apis/apps/v1/namespaces/{home}/deployments/pi-sync");
    let deployment = kube.get(&path).await.unwrap().unwrap();
    assert_eq!(deployment["spec"]["strategy"]["rollingUpdate"]["maxUnavailable"], "25%");

    for (values, lost) in [(&jobs, "sync"), (&sync, "renewal jobs")] {
        let refusal = helm(&kube, "upgrade", &home, values).await.err;
        assert_has(&refusal, &[&format!("would delete the release's {lost},")]);

        let advice = refusal.split("`kubectl ").nth(1).unwrap().split('`').next().unwrap();
        kube.kubectl(&Vec::from_iter(advice.split(' '))).await.unwrap().succeeded();
        helm(&kube, "upgrade", &home, values).await.succeeded();
    }
}

#[tokio::test]
async fn labels_placement_and_an_existing_account_reach_the_rendered_objects() {
    if let Some(reason) = ControlPlane::skip_reason() {
        return pi_test_report::skip(reason);
    }
    let values = json!({
        "enabled": true,
        "image": IMAGE,
        "namespaces": ["prod"],
        "commonLabels": {"team": "web", "app": "other"},
        "affinity": {"nodeAffinity": {}},
        "topologySpreadConstraints": [{"topologyKey": "zone"}],
        "serviceAccount": {"create": false, "name": "existing"},
        "podMonitor": {"enabled": true, "labels": {"release": "prometheus"}},
    });
    let text = template("pi-sync", &values).await.succeeded();
    let objects: Vec<Value> = serde_saphyr::from_multiple(&text).unwrap();
    let find = |kind: &str| objects.iter().find(|it| it["kind"] == kind);

    assert!(objects.iter().all(|it| it["metadata"]["labels"]["team"] == "web"), "{text}");
    let deployment = &find("Deployment").unwrap()["spec"];
    let pod = &deployment["template"];
    let labels = json!({"app": "pi-sync", "app.kubernetes.io/instance": "pi-sync", "team": "web"});
    assert_eq!(pod["metadata"]["labels"], labels);
    for field in ["affinity", "topologySpreadConstraints"] {
        assert_eq!(pod["spec"][field], values[field]);
    }

    assert_eq!(find("ServiceAccount"), None);
    assert_eq!(pod["spec"]["serviceAccountName"], "existing");
    assert_eq!(find("RoleBinding").unwrap()["subjects"][0]["name"], "existing");

    let monitor = find("PodMonitor").unwrap();
    assert_eq!(monitor["metadata"]["labels"]["release"], "prometheus");
    assert_eq!(monitor["spec"]["selector"], deployment["selector"]);
}
