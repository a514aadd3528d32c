//! Pulls of private images with a real kubelet and registry: what a pod waits for, and how soon it
//! continues.

use std::time::{Duration, Instant, SystemTime};

use pi_client::{CallOptions, pods, reason, secrets};
use pi_dev::{Role, Spec};
use pi_e2e::kubelet::{EXAMPLE_POD, Fixture, USER, events};
use pi_e2e::tokens::{token_client, trail};
use pi_e2e::{Pi, Registry, US, assert_has, eventually, pi_region, request, tenant};
use pi_test_support::http::{Answer, Server};
use pi_test_support::privileges::may_not_inspect;
use pi_test_support::proxy::closed_address;
use rustix::process::Signal;
use serde_json::json;

fn condition(pod: &pods::Pod) -> &pods::Condition {
    let conditions = &pod.status.as_ref().unwrap().conditions;
    conditions.iter().find(|it| it.r#type == "PullSecretsReady").unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_private_image_is_pulled_with_the_secret_and_reported() {
    let fixture = Fixture::start("pull").await.patient();
    let digest = fixture.registry.push("team/app", "v1", 300_000).await.unwrap();
    let server = format!("--docker-server={}", fixture.registry.address());
    let password = format!("--docker-password={}", fixture.password);
    let create = ["secret", "create", "regcred", &server, "--docker-username=bob", &password];
    assert_eq!(fixture.pi.ok(&create).await.out, "secret/regcred created\n");
    let image = format!("--image={}", fixture.registry.reference("team/app", "v1"));
    fixture.pi.ok(&["pod", "create", "app", &image, "--image-pull-secrets=regcred"]).await;
    let pod = fixture.is_pulled("app", &digest).await;
    assert_eq!(
        (condition(&pod).status(), condition(&pod).reason.as_str()),
        (pods::ConditionStatus::True, "Fetched")
    );
    assert_eq!(events(&pod), ["Scheduled", "Pulling", "Pulled"]);
    let text = fixture.pi.ok(&["describe", "pods", "app"]).await.out;
    assert_has(&text, &["ImagesPulled", "Successfully pulled image", &digest, "PullSecretsReady"]);
    // The second pod finds the image on the machine.
    let requests_before = fixture.registry.requests().unwrap().len();
    fixture.pi.ok(&["pod", "create", "again", &image, "--image-pull-secrets=regcred"]).await;
    let again = fixture.is_pulled("again", &digest).await;
    assert!(again.events.last().unwrap().message.contains("already present on machine"), "{again:?}");
    assert_eq!(fixture.registry.requests().unwrap().len(), requests_before);
}

/// As the specification requires, creating a pod does not check that its secret exists.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_pod_waits_for_its_secret_and_is_pulled_once_it_exists() {
    let fixture = Fixture::start("wait").await;
    let digest = fixture.registry.push("late/app", "v1", 10_000).await.unwrap();
    fixture.create_pod("app", "late/app", &["regcred"]).await;
    let waits = fixture.becomes("app", "SecretNotFound").await;
    let message = &condition(&waits).message;
    assert!(message.contains("secret default/regcred: SecretNotFound"), "{message}");
    assert!(message.contains("pi secret create regcred -n default --region us-central1"), "{message}");
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(fixture.pod("app").await.revision, waits.revision, "a waiting pod is not reported again");
    assert!(fixture.registry.requests().unwrap().is_empty(), "nothing is pulled without the secret");
    fixture.create_secret("regcred", fixture.payload(&fixture.password)).await;
    let pod = fixture.is_pulled("app", &digest).await;
    assert_eq!(events(&pod), ["Scheduled", "FailedToRetrieveImagePullSecret", "Pulling", "Pulled"]);
}

/// Measures the time from a secret's creation to the first registry request. Set `PI_E2E_RUNS=100`
/// for a distribution. `promised_times` in `tests/sim` checks the bound, on a simulated clock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_pull_starts_when_its_secret_is_created_without_a_resync() {
    let runs = std::env::var("PI_E2E_RUNS").ok().and_then(|it| it.parse().ok()).unwrap_or(10_usize);
    // Without a resync, only the event of the creation can start the pull.
    let resync = ("secrets.resync_ms".to_owned(), "3600000".to_owned());
    let fixture = Fixture::start_with("latency", |spec| spec.kubelet_settings.push(resync)).await;
    let mut took = Vec::new();
    for run in 0..runs {
        let repository = format!("run-{run}/app");
        fixture.registry.push(&repository, "v1", 1_000).await.unwrap();
        fixture.create_pod("app", &repository, &["regcred"]).await;
        fixture.becomes("app", "SecretNotFound").await;
        let created = SystemTime::now();
        fixture.create_secret("regcred", fixture.payload(&fixture.password)).await;
        let first = fixture.registry.first_request(&repository).await.unwrap();
        took.push(first.began.duration_since(created).unwrap());
        fixture.becomes("app", "ImagesPulled").await;
        fixture.pi.ok(&["delete", "secrets/regcred", "pods/app"]).await;
    }
    took.sort_unstable();
    let at = |share: f64| took[((took.len() - 1) as f64 * share).round() as usize];
    println!(
        "{runs} runs: p50 {:.1?}, p90 {:.1?}, p99 {:.1?}, max {:.1?}",
        at(0.5),
        at(0.9),
        at(0.99),
        at(1.0)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_wrong_password_is_named_and_its_update_ends_the_back_off() {
    // The back-off outlasts the test, so only the update can end it.
    let back_off = ("pull.retry_initial_ms".to_owned(), "300000".to_owned());
    let fixture = Fixture::start_with("wrong", |spec| spec.kubelet_settings.push(back_off)).await;
    let digest = fixture.registry.push("team/app", "v1", 10_000).await.unwrap();
    fixture.create_secret("regcred", fixture.payload("wrong")).await;
    fixture.create_pod("app", "team/app", &["regcred"]).await;
    let pod = fixture.becomes("app", "ImagePullBackOff").await;
    let message = &pod.status.as_ref().unwrap().containers[0].message;
    let address = fixture.registry.address();
    let cause =
        format!("401 Unauthorized: {address} rejected the login in secret default/regcred (generation 1");
    assert!(message.contains(&cause), "{message}");
    let request = request::update("regcred", fixture.payload(&fixture.password));
    fixture.client.update(request, CallOptions::default()).await.unwrap();
    fixture.is_pulled("app", &digest).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn only_the_kubelets_log_names_a_storage_host_that_cannot_be_reached() {
    let storage = closed_address().to_string();
    let location = format!("http://{storage}/layers?signature=abc");
    let config = json!({"digest": format!("sha256:{}", "0".repeat(64)), "size": 2});
    let registry = Server::start(move |_, request| match request.path.contains("/blobs/") {
        true => Answer::status(307).with("location", location.as_str()),
        false => Answer::body(json!({"config": config, "layers": []}).to_string()),
    });
    let registry = registry.await.address;
    let insecure = ("pull.insecure_registries".to_owned(), format!("[\"{registry}\"]"));
    let fixture = Fixture::start_with("storage", |spec| spec.kubelet_settings.push(insecure)).await;

    fixture.pi.ok(&["run", "app", &format!("--image={registry}/app:v1")]).await;
    let pod = format!("{:?}", fixture.becomes("app", "ImagePullBackOff").await);
    assert_has(&pod, &["the storage server of registry", "the operator finds that server's address"]);
    assert!(!pod.contains(&storage), "{pod}");

    let log = std::fs::read_to_string(fixture.cluster.process(Role::Kubelet, US, 1).log()).unwrap();
    assert!(log.contains(&storage) && !log.contains("signature"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_waiting_pod_survives_gateway_and_region_outages() {
    let mut fixture = Fixture::start_with("away", |spec| spec.nodes = 3).await;
    let digest = fixture.registry.push("team/app", "v1", 10_000).await.unwrap();
    fixture.create_pod("first", "team/app", &["a"]).await;
    fixture.create_pod("second", "team/app", &["b"]).await;
    fixture.becomes("first", "SecretNotFound").await;
    fixture.becomes("second", "SecretNotFound").await;

    fixture.cluster.kill(Role::Gateway, "", 1).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    fixture.cluster.start(Role::Gateway, "", 1).unwrap();
    fixture.cluster.ready().await.unwrap();
    fixture.create_secret("a", fixture.payload(&fixture.password)).await;
    fixture.is_pulled("first", &digest).await;

    for node in 1..=3 {
        fixture.cluster.kill(Role::Region, US, node).await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    for node in 1..=3 {
        fixture.cluster.start(Role::Region, US, node).unwrap();
    }
    fixture.cluster.ready().await.unwrap();
    fixture.create_secret("b", fixture.payload(&fixture.password)).await;
    fixture.is_pulled("second", &digest).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn after_a_restore_a_kubelet_uses_the_stored_password_although_its_generation_repeats() {
    let mut fixture = Fixture::start("restored").await;
    let digest = fixture.registry.push("team/app", "v1", 10_000).await.unwrap();
    let store = async |fixture: &Fixture, password: &str| {
        let request = request::update("regcred", fixture.payload(password));
        fixture.client.update(request, CallOptions::default()).await.unwrap().secret.unwrap().generation
    };
    fixture.create_secret("regcred", fixture.payload("first")).await;
    fixture.create_pod("app", "team/app", &["regcred"]).await;
    fixture.becomes("app", "ImagePullBackOff").await;
    let backup = fixture.cluster.dir().join("us.pibackup").display().to_string();
    Pi::configured(fixture.cluster.dir()).ok(&["cluster", "backup", "-r", US, "--output", &backup]).await;

    assert_eq!(store(&fixture, "lost").await, 2);
    let has_tried = || async {
        fixture.pod("app").await.status?.containers[0].message.contains("generation 2").then_some(())
    };
    eventually("the kubelet has the password that will be lost", has_tried).await.unwrap();

    fixture.cluster.process(Role::Kubelet, US, 1).signal(Signal::STOP).unwrap();
    fixture.cluster.kill(Role::Region, US, 1).await.unwrap();
    let node = fixture.cluster.process(Role::Region, US, 1);
    std::fs::remove_dir_all(node.dir.join("data")).unwrap();
    pi_region(node, &["restore", &backup]).succeeded();
    fixture.cluster.start(Role::Region, US, 1).unwrap();
    fixture.pi.eventually_ok(&["get", "secrets"]).await;
    assert_eq!(store(&fixture, &fixture.password).await, 2);

    fixture.cluster.process(Role::Kubelet, US, 1).signal(Signal::CONT).unwrap();
    fixture.is_pulled("app", &digest).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_kubelet_resumes_after_a_kill_while_waiting_or_pulling() {
    let mut fixture = Fixture::start("killed").await;
    let digest = fixture.registry.push("team/app", "v1", 3_000_000).await.unwrap();
    fixture.create_pod("app", "team/app", &["regcred"]).await;
    fixture.becomes("app", "SecretNotFound").await;
    fixture.cluster.kill(Role::Kubelet, US, 1).await.unwrap();
    fixture.create_secret("regcred", fixture.payload(&fixture.password)).await;
    fixture.registry.hang().await.unwrap();
    fixture.cluster.start(Role::Kubelet, US, 1).unwrap();
    fixture.becomes("app", "Pulling").await;
    fixture.cluster.kill(Role::Kubelet, US, 1).await.unwrap();
    fixture.registry.resume().unwrap();
    fixture.cluster.start(Role::Kubelet, US, 1).unwrap();
    let pod = fixture.is_pulled("app", &digest).await;
    // After a clean restart, the kubelet neither pulls the image nor reports the pod again.
    let requests_before = fixture.registry.requests().unwrap().len();
    fixture.cluster.stop(Role::Kubelet, US, 1).await.unwrap();
    fixture.cluster.start(Role::Kubelet, US, 1).unwrap();
    fixture.create_pod("next", "team/app", &["regcred"]).await;
    fixture.is_pulled("next", &digest).await;
    assert_eq!(fixture.pod("app").await.revision, pod.revision);
    assert_eq!(fixture.registry.requests().unwrap().len(), requests_before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_pull_finds_the_working_secret_among_several() {
    let fixture = Fixture::start("several").await;
    let digest = fixture.registry.push("team/app", "v1", 10_000).await.unwrap();
    let elsewhere = Registry::start(&[]).await.unwrap();
    fixture.create_secret("elsewhere", elsewhere.payload(USER, &fixture.password)).await;
    fixture.create_secret("wrong", fixture.payload("wrong")).await;
    fixture.create_pod("app", "team/app", &["elsewhere", "wrong", "right"]).await;
    let pod = fixture.becomes("app", "SecretNotFound").await;
    assert!(condition(&pod).message.contains("default/right"), "{pod:?}");
    assert!(fixture.registry.requests().unwrap().is_empty(), "the pull waits for all secrets");
    fixture.create_secret("right", fixture.payload(&fixture.password)).await;
    fixture.is_pulled("app", &digest).await;
    assert!(elsewhere.requests().unwrap().is_empty(), "the other registry is not contacted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_kubelet_reads_only_its_pods_secrets_and_denials_are_audited() {
    let fixture = Fixture::start("denied").await;
    fixture.create_secret("mine", fixture.payload(&fixture.password)).await;
    fixture.create_pod("app", "team/none", &["other"]).await;
    let pod = fixture.becomes("app", "SecretNotFound").await;
    let file = fixture.cluster.dir().join("keys").join(format!("kubelet-{US}-1.yaml"));
    let keys = pi_client::KeyFile::read(&file).unwrap();
    let credential = Some(keys.credential("pi-dev".parse().unwrap()));
    let kubelet = fixture.cluster.client_with(fixture.cluster.gateways(), credential, US).unwrap();
    let access = |name: &str| secrets::AccessRequest {
        name: name.to_owned(),
        tenant: fixture.tenant.clone(),
        pod_uid: pod.uid.clone(),
        ..secrets::AccessRequest::default()
    };
    for name in ["mine", "there-is-none"] {
        let error = kubelet.access(access(name), CallOptions::default()).await.unwrap_err();
        assert_eq!(error.reason(), Some(reason::PERMISSION_DENIED), "{error}");
    }
    // The kubelet may access the secret that its pod names, which does not exist.
    let error = kubelet.access(access("other"), CallOptions::default()).await.unwrap_err();
    assert_eq!(error.reason(), Some(reason::SECRET_NOT_FOUND), "{error}");
    let is_denial = |line: &&str| line.contains("access_secret") && line.contains("PERMISSION_DENIED");
    let denied = || async { (trail(&fixture.cluster).lines().filter(is_denial).count() >= 2).then_some(()) };
    eventually("both refusals are on record", denied).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_specifications_pod_waits_for_its_secret_and_then_pulls() {
    let fixture = Fixture::start("page").await.patient();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("pod.yaml");
    // Tests must not contact Docker Hub.
    let image = fixture.registry.reference("janedoe/awesomeapp", "v1");
    std::fs::write(&file, EXAMPLE_POD.replace("janedoe/awesomeapp:v1", &image)).unwrap();
    fixture.pi.ok(&["create", "-f", file.to_str().unwrap()]).await;
    let status = |expected: &'static [&'static str]| {
        let pi = &fixture.pi;
        move || async move {
            let text = pi.ok(&["describe", "pods", "foo", "-n", "awesomeapps"]).await.out;
            expected.iter().all(|part| text.contains(part)).then_some(text)
        }
    };
    eventually("it waits", status(&["SecretNotFound", "pi secret create myregistrykey -n awesomeapps"]))
        .await
        .unwrap();
    let server = format!("--docker-server=https://{}/v1/", fixture.registry.address());
    let create = [
        "secret",
        "create",
        "myregistrykey",
        "-n",
        "awesomeapps",
        &server,
        "--docker-username=janedoe",
        "--docker-password=x",
        "--docker-email=jane@example.com",
    ];
    fixture.pi.ok(&create).await;
    let tries = status(&["ImagePullBackOff", "rejected the login in secret awesomeapps/myregistrykey"]);
    eventually("it tries", tries).await.unwrap();
}

/// A process's write calls and written bytes.
fn written(pid: u32) -> (u64, u64) {
    let text = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap();
    let field = |name| text.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().parse().unwrap();
    (field("syscw:"), field("wchar:"))
}

/// A kubelet's idle traffic must not depend on the number of waiting pods. `PI_E2E_PODS` sets that
/// number; each tenant has five.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn idle_traffic_does_not_grow_with_the_number_of_waiting_pods() {
    if let Some(reason) = may_not_inspect() {
        return pi_test_report::skip(reason);
    }

    const WINDOW: Duration = Duration::from_secs(5);
    let pods = std::env::var("PI_E2E_PODS").ok().and_then(|it| it.parse().ok()).unwrap_or(100_usize);
    let shape = |spec: &mut Spec| {
        for (key, value) in [("pods_max", "10000"), ("secrets.resync_ms", "3600000")] {
            spec.kubelet_settings.push((key.to_owned(), value.to_owned()));
        }
        // Make heartbeats frequent enough to fall into the measurement.
        spec.region_settings.push(("limits.machine_grace_ms".to_owned(), "4000".to_owned()));
    };
    let fixture = Fixture::start_with("many", shape).await;
    let pid = fixture.cluster.process(Role::Kubelet, US, 1).pid.unwrap();
    let idle = async || {
        let (calls, bytes) = written(pid);
        tokio::time::sleep(WINDOW).await;
        let (calls_after, bytes_after) = written(pid);
        let memory = pi_test_report::memory::of(pid).unwrap().resident_kib;
        (calls_after - calls, bytes_after - bytes, memory)
    };
    let before = idle().await;
    let started = Instant::now();
    let image = fixture.registry.reference("team/none", "v1");
    let mut clients = Vec::new();
    for _ in 0..pods.div_ceil(5) {
        clients.push(token_client(&fixture.cluster, US, &format!("insecure:{}", tenant("many"))));
    }
    for client in &clients {
        let create = |number: usize| {
            let container = serde_json::json!({"name": "app", "image": image});
            let request = request::create_pod(&format!("waits-{number}"), container, &["regcred"]);
            async move { client.create_pod(request, CallOptions::default()).await.unwrap() }
        };
        tokio::join!(create(1), create(2), create(3), create(4), create(5));
    }
    for client in &clients {
        let all_wait = || async {
            let listed = client.list_pods(pods::ListRequest::default(), CallOptions::default()).await.ok()?;
            let waits = |pod: &pods::Pod| pod.status.as_ref().is_some_and(|it| it.reason == "SecretNotFound");
            (listed.pods.len() == 5 && listed.pods.iter().all(waits)).then_some(())
        };
        eventually("all of a tenant's pods wait", all_wait).await.unwrap();
    }
    let count = clients.len() * 5;
    println!(
        "{count} pods of {} tenants were bound and reported in {:.1?}",
        clients.len(),
        started.elapsed()
    );
    drop(clients);
    let after = idle().await;
    for (when, (calls, bytes, memory)) in [("no pod", before), ("all waiting", after)] {
        println!("{when}: {calls} writes of {bytes} bytes in {WINDOW:?}, {memory} KiB resident");
    }
    assert!(after.1 <= 2 * before.1 + 4_096, "{after:?} against {before:?}");
}
