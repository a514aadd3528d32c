//! `pi sync` while Pi or Kubernetes is down, refuses it, or has been restored or replaced.

use std::process::Stdio;
use std::time::Instant;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_client::KeyFile;
use pi_dev::{Role, reserve_address};
use pi_e2e::monitoring::assert_matches_reference;
use pi_e2e::{ControlPlane, Exit, Pi, TestCluster, US, eventually, one_node, pi_region, tenant};
use serde_json::json;

use super::fixture::{Site, await_monitored, data, end, secret_path};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sync_that_is_cut_off_from_its_region_writes_nothing() {
    let Some(kube) = ControlPlane::shared_or_skip().await else { return };
    let two_gateways = |spec: &mut pi_dev::Spec| {
        one_node(spec);
        spec.gateways = 2;
    };
    let mut cluster = TestCluster::start("sync-cut-off", two_gateways).await.unwrap();
    let site = Site::new(&cluster, kube).await;
    let prod = site.namespace("prod").await;
    site.create("regcred", "old").await;
    site.create("removed", "old").await;

    let monitor = reserve_address().unwrap();
    let [first, second] = [0, 1].map(|it| format!("--server={}", cluster.gateways()[it]));
    let cut_off = site.sync(&[&prod], &[&second, "--service-accounts=default", "--monitor-listen", &monitor]);
    cut_off.await_logged("in sync with us-central1 (2 secrets)").await;
    await_monitored(&monitor, "/readyz?verbose", "[+] copies: ok\nready").await;
    assert_matches_reference(
        &await_monitored(&monitor, "/metrics", "pi_sync_namespaces 1").await,
        "pi_sync_",
    );

    cluster.kill(Role::Gateway, "", 2).await.unwrap();
    let before = cut_off.output().lines().filter(|line| line.starts_with(&prod)).count();
    site.update("regcred", "new").await;
    site.create("fresh", "new").await;
    site.delete("removed").await;
    let connected = site.sync(&[&prod], &[&first, "--service-accounts=default"]);
    connected.await_logged("in sync with us-central1 (2 secrets)").await;
    end(connected).await;

    await_monitored(&monitor, "/metrics", "pi_sync_region_connected 0").await;
    await_monitored(&monitor, "/readyz", "[-] region").await;
    let log = cut_off.output();
    assert_eq!(log.lines().filter(|line| line.starts_with(&prod)).count(), before, "{log}");
    site.await_pull_secrets(&prod, &["fresh", "regcred", "removed"]).await;

    // A sync that starts now waits. Both make up for what they missed.
    let late = site.sync(&[&prod], &[&second]);
    late.await_logged("not connected").await;
    site.update("regcred", "newer").await;
    cluster.start(Role::Gateway, "", 2).unwrap();
    late.await_logged("in sync with us-central1 (2 secrets)").await;
    cut_off.await_logged("reconnected").await;
    site.await_copy(&prod, "regcred", "newer").await;
    end(late).await;
    end(cut_off).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_follow_a_restored_region_and_not_the_one_from_before() {
    let Some(kube) = ControlPlane::shared_or_skip().await else { return };
    let mut cluster = TestCluster::start("sync-restore", one_node).await.unwrap();
    let site = Site::new(&cluster, kube).await;
    let prod = site.namespace("prod").await;
    site.create("regcred", "backed-up").await;
    let backup = site.file("backup").display().to_string();
    site.operator.ok(&["cluster", "backup", "-r", US, "--output", &backup]).await;
    let sync = site.sync(&[&prod], &[]);

    // The second restore goes back to lower revisions than the copy has.
    let data_dir = cluster.process(Role::Region, US, 1).dir.join("data");
    for round in ["first", "second"] {
        site.update("regcred", round).await;
        site.await_copy(&prod, "regcred", round).await;
        cluster.kill(Role::Region, US, 1).await.unwrap();
        std::fs::rename(&data_dir, data_dir.with_extension(round)).unwrap();
        pi_region(cluster.process(Role::Region, US, 1), &["restore", &backup]).succeeded();
        cluster.start(Role::Region, US, 1).unwrap();
        site.await_copy(&prod, "regcred", "backed-up").await;
    }

    // The disk from before the restores serves again, through a gateway that never saw them.
    cluster.kill(Role::Region, US, 1).await.unwrap();
    cluster.kill(Role::Gateway, "", 1).await.unwrap();
    std::fs::remove_dir_all(&data_dir).unwrap();
    std::fs::rename(data_dir.with_extension("first"), &data_dir).unwrap();
    cluster.start(Role::Region, US, 1).unwrap();
    cluster.start(Role::Gateway, "", 1).unwrap();
    sync.await_logged("refusing to change this Secret: pi sync is connected to outdated").await;
    assert_eq!(site.secret(&prod, "regcred").await.unwrap()["data"], data("backed-up"));

    let log = sync.output();
    let advice = log.split("`kubectl ").nth(1).unwrap().split('`').next().unwrap();
    site.kube.kubectl(&advice.split(' ').collect::<Vec<_>>()).await.unwrap();
    site.await_copy(&prod, "regcred", "first").await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_installation_with_the_same_names_keeps_the_copies_until_they_are_adopted() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    let prod = site.namespace("prod").await;
    site.create("regcred", "last").await;
    let sync = site.sync(&[&prod], &["--service-accounts=default"]);
    site.await_pull_secrets(&prod, &["regcred"]).await;
    end(sync).await;
    let copy = site.secret(&prod, "regcred").await.unwrap();

    let empty = TestCluster::start("sync-empty", one_node).await.unwrap();
    let admin =
        Pi::configured(empty.dir()).create_credential("sync", &site.name, "admin", &site.file("empty")).await;

    let monitor = reserve_address().unwrap();
    let sync =
        site.sync_with("empty", &[&prod], &["--service-accounts=default", "--monitor-listen", &monitor]);
    sync.await_logged("has nothing to copy").await;
    await_monitored(&monitor, "/metrics", "pi_sync_out_of_date 1").await;
    site.await_event(&prod, "regcred", "this copy is from another installation").await;
    assert_eq!(site.secret(&prod, "regcred").await.unwrap(), copy);
    site.await_pull_secrets(&prod, &["regcred"]).await;

    // The advice is a pipeline from kubectl to pi.
    let log = sync.output();
    let advice = log.split("store it in Pi: `kubectl ").nth(1).unwrap().split('`').next().unwrap();
    let (get, store) = advice.split_once(" | base64 -d | pi ").unwrap();
    let encoded = site.kube.kubectl(&get.replace('\'', "").split(' ').collect::<Vec<_>>()).await.unwrap().out;
    let file = site.file("payload").display().to_string();
    std::fs::write(&file, STANDARD.decode(encoded).unwrap()).unwrap();
    let store: Vec<&str> = store.split(' ').map(|word| if word == "-" { &file } else { word }).collect();
    admin.ok(&store).await;

    sync.await_logged("secret/regcred adopted").await;
    await_monitored(&monitor, "/metrics", "pi_sync_out_of_date 0").await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_immutable_copy_stays_while_kubernetes_would_refuse_its_replacement() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    let prod = site.namespace("prod").await;
    site.create("regcred", "old").await;
    let sync = site.sync(&[&prod], &[]);
    site.await_copy(&prod, "regcred", "old").await;
    site.kube.patch(&secret_path(&prod, "regcred"), &json!({"immutable": true})).await.unwrap();

    // This control plane has no controller that counts for a quota.
    let quotas = format!("/api/v1/namespaces/{prod}/resourcequotas");
    let none = json!({"secrets": "0"});
    site.kube.post(&quotas, &json!({"metadata": {"name": "none"}, "spec": {"hard": none}})).await.unwrap();
    let status = json!({"status": {"hard": none, "used": none}});
    site.kube.patch(&format!("{quotas}/none/status"), &status).await.unwrap();
    let (secrets, probe) =
        (format!("/api/v1/namespaces/{prod}/secrets?dryRun=All"), json!({"metadata": {"name": "probe"}}));
    let is_refused = || async { site.kube.post(&secrets, &probe).await.err() };
    eventually("the quota applies", is_refused).await.unwrap();

    site.update("regcred", "new").await;
    site.await_event(&prod, "regcred", "Kubernetes would refuse its replacement").await;
    assert_eq!(site.secret(&prod, "regcred").await.unwrap()["data"], data("old"));
    site.kube.delete(&format!("{quotas}/none")).await.unwrap();
    site.await_copy(&prod, "regcred", "new").await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_webhook_that_hangs_for_one_secret_delays_no_other() {
    const FAILED: &str = "error:";
    let Some((_cluster, site)) = Site::shared().await else { return };
    let prod = site.namespace("prod").await;
    site.create("a", "first").await;
    site.create("b", "first").await;
    let monitor = reserve_address().unwrap();
    let sync = site.sync(&[&prod], &["--monitor-listen", &monitor]);
    sync.await_logged("in sync with us-central1 (2 secrets)").await;

    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let webhook = json!({
        "name": "silent.example.test",
        "clientConfig": {"url": format!("https://{}", silent.local_addr().unwrap())},
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "objectSelector": {"matchLabels": {"guarded": site.name}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["secrets"]}],
    });
    let guarded = json!({"metadata": {"labels": {"guarded": site.name}}});
    site.kube.patch(&secret_path(&prod, "a"), &guarded).await.unwrap();
    let webhooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    site.kube.post(webhooks, &json!({"metadata": {"name": site.name}, "webhooks": [webhook]})).await.unwrap();

    // The API server needs a moment before it calls a new webhook.
    let mut round = 0;
    let call = loop {
        round += 1;
        let password = round.to_string();
        site.update("a", &password).await;
        tokio::select! {
            call = silent.accept() => break call.unwrap(),
            _ = site.await_copy(&prod, "a", &password) => {}
        }
    };
    site.update("b", "second").await;
    site.await_copy(&prod, "b", "second").await;
    assert!(!sync.output().contains(FAILED), "`a` must still be waiting: {}", sync.output());

    drop((call, silent));
    sync.await_logged("secret/a: Kubernetes returned 500").await;
    assert!(sync.output().contains(FAILED), "{}", sync.output());
    await_monitored(&monitor, "/metrics", "pi_sync_out_of_date 1").await;
    site.kube.delete(&format!("{webhooks}/{}", site.name)).await.unwrap();
    site.await_copy(&prod, "a", &round.to_string()).await;
    await_monitored(&monitor, "/metrics", "pi_sync_out_of_date 0").await;
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_role_bindings_cause_few_requests_and_delay_no_other_namespace() {
    const REFUSING: usize = 40;
    let Some((_cluster, site)) = Site::shared().await else { return };
    let mut namespaces = Vec::new();
    for number in 0..REFUSING {
        namespaces.push(site.plain_namespace(&number.to_string(), &[]).await);
    }
    let prod = site.namespace("prod").await;
    site.create("regcred", "first").await;

    let started = Instant::now();
    let targets: Vec<&str> = namespaces.iter().chain([&prod]).map(String::as_str).collect();
    let sync = site.sync(&targets, &["--service-accounts=default"]);
    site.await_copy(&prod, "regcred", "first").await;
    sync.await_logged_times("kubectl create rolebinding pi-sync", REFUSING).await;
    site.grant("pi-sync", Some(&namespaces[0])).await;
    site.await_copy(&namespaces[0], "regcred", "first").await;

    // One attempt each, a burst of 20, and then 10 a second.
    let refused = site.requests().iter().filter(|it| it.code == 403).count();
    assert!(refused <= REFUSING + 21 + started.elapsed().as_millis() as usize / 100, "{refused}");
    end(sync).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_credential_file_is_used_unless_it_is_of_another_tenant() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    let prod = site.namespace("prod").await;
    site.create("regcred", "first").await;
    let key = KeyFile::read(&site.file("credential")).unwrap().access_key.to_string();
    std::fs::copy(site.file("credential"), site.file("disabled")).unwrap();
    site.create_credential("other", &tenant("other")).await;
    site.create_credential("next", &site.name).await;
    let sync = site.sync(&[&prod], &[]);
    sync.await_logged("in sync with us-central1 (1 secret)").await;
    let first = site.await_copy(&prod, "regcred", "first").await;

    std::fs::rename(site.file("other"), site.file("credential")).unwrap();
    site.operator.ok(&["credential", "disable", &key, "-r", US]).await;
    sync.await_logged("the new credential is for tenant other-").await;
    std::fs::rename(site.file("next"), site.file("credential")).unwrap();
    site.update("regcred", "second").await;
    let second = site.await_copy(&prod, "regcred", "second").await;
    assert_eq!(second["metadata"]["uid"], first["metadata"]["uid"], "the copy was deleted meanwhile");
    end(sync).await;

    // At the start, a refused credential ends the command.
    let kubeconfig = format!("--kubeconfig={}", site.file("kubeconfig").display());
    Pi::with_config(site.file("disabled"))
        .ends(&["sync", "--namespaces=default", &kubeconfig], Exit::Error)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sync_without_health_checks_exits_if_its_credential_stays_refused() {
    let Some((_cluster, site)) = Site::shared().await else { return };
    let prod = site.namespace("prod").await;
    site.create("regcred", "first").await;
    let key = KeyFile::read(&site.file("credential")).unwrap().access_key.to_string();

    let pi = Pi::with_config(site.file("credential"));
    let namespaces = format!("--namespaces=default:{prod}");
    let kubeconfig = format!("--kubeconfig={}", site.file("kubeconfig").display());
    let mut command = pi.command(&["sync", &namespaces, &kubeconfig]).unwrap();
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut sync = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
    site.await_copy(&prod, "regcred", "first").await;

    site.operator.ok(&["credential", "disable", &key, "-r", US]).await;
    let ended = tokio::time::timeout(2 * pi_e2e::PATIENCE, sync.wait()).await.expect("the sync exits");
    assert_eq!(Exit::from(ended.unwrap()), Exit::Error);
    assert!(site.secret(&prod, "regcred").await.is_some(), "the copy stays");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_an_outage_of_kubernetes_a_refused_token_is_loaded_again() {
    if let Some(reason) = ControlPlane::skip_reason() {
        return pi_test_report::skip(reason);
    }
    let cluster = pi_e2e::shared().await.unwrap();
    let site = Site::new(&cluster, ControlPlane::start(&[]).await.unwrap()).await;
    let prod = site.namespace("prod").await;
    site.create("regcred", "first").await;

    // The plugin's token has no expiry, so only a refusal shows that it is no longer valid.
    let version = "client.authentication.k8s.io/v1";
    let issue = |token: String| {
        let answer = json!({"apiVersion": version, "kind": "ExecCredential", "status": {"token": token}});
        std::fs::write(site.file("answer"), answer.to_string()).unwrap();
    };
    let plugin = json!({"apiVersion": version, "interactiveMode": "Never", "command": "cat", "args": [site.file("answer")]});
    site.kube.write_kubeconfig(&site.file("kubeconfig"), &json!({"exec": plugin})).unwrap();
    issue(site.token().await);
    let sync = site.sync(&[&prod], &[]);
    site.await_copy(&prod, "regcred", "first").await;

    // A new account of the same name invalidates the token, once the server has lost its cache.
    let accounts = "/api/v1/namespaces/pi-sync/serviceaccounts";
    site.kube.delete(&format!("{accounts}/{}", site.name)).await.unwrap();
    site.kube.post(accounts, &json!({"metadata": {"name": site.name}})).await.unwrap();
    site.kube.stop_api_server();
    site.update("regcred", "second").await;
    sync.await_logged("cannot reach Kubernetes at https://127.0.0.1:").await;
    site.kube.start_api_server().await.unwrap();
    sync.await_logged("Kubernetes returned 401").await;

    issue(site.token().await);
    site.await_copy(&prod, "regcred", "second").await;
    end(sync).await;
}
