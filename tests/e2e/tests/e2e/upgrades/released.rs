//! The data directories and backups of every release open with all of their content.
//!
//! The expected values are what each release's own programs printed for its data. The files are in
//! `tests/e2e/fixtures`, whose README explains how to add a release.
//!
//! Every release is opened, compared and restored. Five releases with different log formats also go
//! through a restart, new writes after the restore, and the start of their kubelets.

mod directories;

use std::fs;

use pi_auth::Token;
use pi_client::{CallOptions, Client, Credential, KeyFile, reason, secrets};
use pi_dev::{Cluster, Role, Spec};
use pi_e2e::process::audit_trail;
use pi_e2e::released::{Fixture, run_offline};
use pi_e2e::{EU, Pi, TestCluster, US, await_equal_replicas, eventually, payload, request};
use serde_json::Value;

/// Fields that describe the moment of a request instead of stored data.
const TRANSIENT_FIELDS: [&str; 4] = ["revision", "ready", "silentSeconds", "detail"];
/// The new secrets that fill the quota of 8. Every fixture has 3 secrets in each region.
const NEW_SECRETS: [&str; 5] = ["new-4", "new-5", "new-6", "new-7", "new-8"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_and_the_backup_of_0_1_0_open_whole() {
    let fixture = Fixture::of("0.1.0");
    let mut cluster = fixture.start().await;

    check_data(&cluster, &fixture).await;
    check_restart(&mut cluster, &fixture).await;

    check_backup(&mut cluster, &fixture).await;
    fill_quota_while_finalizing(&cluster).await;

    check_kubelets_take_over(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_2_0_open_whole() {
    let fixture = Fixture::of("0.2.0");
    let mut cluster = fixture.start().await;

    check_data(&cluster, &fixture).await;
    check_pull_role(&cluster).await;

    check_backup(&mut cluster, &fixture).await;
    check_pull_role(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_3_0_open_whole() {
    check_release_in_use("0.3.0", async |_| {}).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_4_0_open_whole() {
    check_release("0.4.0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_5_0_open_whole() {
    check_release("0.5.0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_6_0_open_whole() {
    check_release("0.6.0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_6_1_open_whole() {
    check_release("0.6.1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_6_2_open_whole() {
    check_release("0.6.2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_7_0_open_whole() {
    check_release("0.7.0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_7_1_open_whole() {
    check_release("0.7.1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_8_0_open_whole() {
    check_release("0.8.0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_9_0_open_whole() {
    check_release("0.9.0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_10_0_open_whole() {
    check_release("0.10.0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_11_0_open_whole() {
    check_release("0.11.0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_11_1_open_whole() {
    check_release("0.11.1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_12_0_open_whole() {
    check_release("0.12.0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_13_0_open_whole() {
    check_release("0.13.0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_14_0_open_whole() {
    check_release_in_use("0.14.0", async |_| {}).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_15_0_open_whole() {
    check_release_in_use("0.15.0", async |_| {}).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_and_the_backup_of_0_16_0_open_whole() {
    check_release_in_use("0.16.0", check_replaced_login_and_auditor).await;
}

/// Opens the data and the backup of a release whose fixture has history, a purged log and a
/// credential without a key.
async fn check_release(version: &str) {
    let Some((fixture, mut cluster)) = open_at_its_time(version).await else { return };
    purge_new_secrets(&cluster).await;
    check_rollbacks(&cluster).await;

    check_backup(&mut cluster, &fixture).await;
    check_restricted_and_keyless_credentials(&cluster).await;
    check_rollbacks(&cluster).await;
}

/// Like [`check_release`], and also restarts the cluster and starts its kubelets. `check_features`
/// checks what is new in the release, in the data and in the restored backup.
async fn check_release_in_use(version: &str, check_features: impl AsyncFn(&TestCluster)) {
    let Some((fixture, mut cluster)) = open_at_its_time(version).await else { return };
    check_restart(&mut cluster, &fixture).await;
    check_restricted_and_keyless_credentials(&cluster).await;
    check_features(&cluster).await;
    check_rollbacks(&cluster).await;

    check_backup(&mut cluster, &fixture).await;
    fill_quota_while_finalizing(&cluster).await;
    check_restricted_and_keyless_credentials(&cluster).await;
    check_features(&cluster).await;
    purge_new_secrets(&cluster).await;
    check_rollbacks(&cluster).await;

    check_kubelets_take_over(&mut cluster).await;
}

/// Starts the release's cluster, and checks its data. `None` if another process has run the whole
/// test, with the fixture's clock.
async fn open_at_its_time(version: &str) -> Option<(Fixture, TestCluster)> {
    let fixture = Fixture::of(version);
    if fixture.reruns_at_its_time() {
        return None;
    }
    let cluster = fixture.start().await;
    assert!(cluster.node_status(US, 1).await.unwrap().purged_index > 0);

    check_data(&cluster, &fixture).await;
    check_restricted_and_keyless_credentials(&cluster).await;
    Some((fixture, cluster))
}

/// Checks the released data, and that it takes new writes before and after finalizing.
async fn check_data(cluster: &TestCluster, fixture: &Fixture) {
    check_content(cluster, fixture, &[US, EU]).await;
    fill_quota_while_finalizing(cluster).await;
    check_audit_trails_continue(cluster, fixture);
}

/// Checks the writes of [`check_data`] and the released data after a restart.
async fn check_restart(cluster: &mut TestCluster, fixture: &Fixture) {
    cluster.down().await.unwrap();
    start_stopped(cluster, 0).await;

    let pi = Pi::configured(cluster.dir());
    for name in NEW_SECRETS {
        let revealed = pi.ok(&["secret", "get", name, "--reveal"]).await.out;
        assert_eq!(revealed.as_bytes(), payload(name));
    }
    purge_new_secrets(cluster).await;

    check_content(cluster, fixture, &[US, EU]).await;
    check_audit_trails_continue(cluster, fixture);
}

/// Deletes [`NEW_SECRETS`] with their history, so that only the release's payloads are left.
async fn purge_new_secrets(cluster: &TestCluster) {
    for name in NEW_SECRETS {
        Pi::configured(cluster.dir()).ok(&["secret", "delete", name, "--purge"]).await;
    }
}

/// Empties the disks of [`US`], and restores the backup as `docs/operating/backups.md` describes.
async fn check_backup(cluster: &mut TestCluster, fixture: &Fixture) {
    let backup = fixture.backup().display().to_string();
    for id in cluster.nodes(US) {
        cluster.kill(Role::Region, US, id).await.unwrap();
        fs::remove_dir_all(cluster.process(Role::Region, US, id).dir.join("data")).unwrap();
    }

    let verified = run_offline(cluster.process(Role::Region, US, 1), &["backup", "verify", &backup]);
    assert!(verified.contains("good: region us-central1 of cluster pi-dev"), "{verified}");

    for id in cluster.nodes(US) {
        let node = cluster.process(Role::Region, US, id);
        let command: &[&str] = if id == 1 { &["restore", &backup] } else { &["init"] };
        run_offline(node, &[command, &["--config", node.config().to_str().unwrap()]].concat());
    }
    start_stopped(cluster, 0).await;

    check_content(cluster, fixture, &[US]).await;
}

/// Starts every process that is not running, with `kubelets` kubelets in each region.
async fn start_stopped(cluster: &mut TestCluster, kubelets: u64) {
    let spec = Spec { kubelets, ..cluster.spec().clone() };
    **cluster = Cluster::up(spec, &mut |_| {}).await.unwrap();
}

/// A client with a released credential file. Unlike [`Cluster::client`], it registers nothing.
fn client_of(cluster: &TestCluster, file: &str) -> Client {
    let keys = KeyFile::read(&cluster.dir().join(file)).unwrap();
    let credential = keys.credential("pi-dev".parse().unwrap());
    cluster.client_with(cluster.gateways(), Some(credential), US).unwrap()
}

/// Repeats the commands that the release answered, and checks that all nodes have the same state.
async fn check_content(cluster: &TestCluster, fixture: &Fixture, regions: &[&str]) {
    let pi = Pi::configured(cluster.dir());
    for region in regions {
        for (command, expected) in fixture.expected(region) {
            let args: Vec<&str> = command.split(' ').chain(["--request-timeout=30s"]).collect();
            let actual = serde_json::from_str(&pi.ok(&args).await.out).unwrap();
            assert_contains(&actual, &expected, &format!("pi {command}: "));
        }
        await_equal_replicas(cluster, region).await.unwrap();
    }
}

/// Asserts that two values are equal, except that objects in `actual` may have more fields.
fn assert_contains(actual: &Value, expected: &Value, path: &str) {
    match (actual, expected) {
        (Value::Object(_), Value::Object(fields)) => {
            for (name, field) in fields.iter().filter(|(name, _)| !TRANSIENT_FIELDS.contains(&name.as_str()))
            {
                assert_contains(&actual[name], field, &format!("{path}.{name}"));
            }
        }
        (Value::Array(actual), Value::Array(expected)) if actual.len() == expected.len() => {
            for (index, (actual, expected)) in actual.iter().zip(expected).enumerate() {
                assert_contains(actual, expected, &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(actual, expected, "{path}"),
    }
}

/// Fills the quota in [`US`], partly before and partly after finalizing the upgrade.
async fn fill_quota_while_finalizing(cluster: &TestCluster) {
    let client = client_of(cluster, "keys/tenant-acme.yaml");
    let create = |name: &str| client.create(request::create(name, payload(name)), CallOptions::default());

    let (before, after) = NEW_SECRETS.split_at(2);
    for name in before {
        create(name).await.unwrap();
    }

    for region in [US, EU] {
        finalize(cluster, region).await;
    }

    for name in after {
        create(name).await.unwrap();
    }
    assert_eq!(create("new-9").await.unwrap_err().reason(), Some(reason::QUOTA_EXCEEDED));
}

/// Finalizes a region's upgrade, and waits until every node uses its newest log format.
async fn finalize(cluster: &TestCluster, region: &str) {
    let pi = Pi::configured(cluster.dir());
    // The command is refused until the leader reaches every node.
    pi.ok_when_ready(&["cluster", "upgrade", "finalize", "-r", region]).await;

    for node in cluster.nodes(region) {
        let upgraded = || async {
            let status = cluster.node_status(region, node).await.ok()?;
            (status.region_log_format == status.log_format).then_some(())
        };
        eventually(&format!("{region}/{node} uses its newest log format"), upgraded).await.unwrap();
    }
}

/// Checks that every node has appended to the release's records, and that the hash chain holds.
fn check_audit_trails_continue(cluster: &TestCluster, fixture: &Fixture) {
    let original = tempfile::tempdir().unwrap();
    fixture.unpack(original.path());

    for node in cluster.processes().iter().filter(|process| process.role == Role::Region) {
        let released = audit_trail(&original.path().join(node.name()));
        let current = audit_trail(&node.dir);
        let appended = current.strip_prefix(&released);
        assert!(appended.is_some_and(|records| records.contains("audit_started")), "{current}");

        run_offline(node, &["audit", "verify", "--config", node.config().to_str().unwrap()]);
    }
}

/// Starts the kubelets on their released directories. The heartbeat timeout is an hour, so a region
/// accepts a kubelet only if its directory proves that the release's kubelet has stopped.
async fn check_kubelets_take_over(cluster: &mut TestCluster) {
    start_stopped(cluster, 1).await;

    let pi = Pi::configured(cluster.dir());
    for region in [US, EU] {
        let dir = cluster.process(Role::Kubelet, region, 1).dir.display().to_string();
        let registered = || async {
            let machines = pi.ok(&["machine", "list", "-o", "json", "-r", region]).await.out;
            machines.contains(&dir).then_some(())
        };
        eventually(&format!("the kubelet of {region} registers"), registered).await.unwrap();
    }
}

/// Checks that the credential in `puller.yaml` gets an image's password, but no whole payload.
async fn check_pull_role(cluster: &TestCluster) {
    let client = client_of(cluster, "puller.yaml");

    let image = "r2.example.com/app".to_owned();
    let request = secrets::AccessImageRequest { namespace: "ns2".into(), image, ..Default::default() };
    let login = client.access_image(request, CallOptions::default()).await.unwrap();
    assert_eq!((login.username.as_str(), login.password.as_str()), ("u", "new"));

    let request =
        secrets::AccessRequest { namespace: "ns2".into(), name: "kept-2".into(), ..Default::default() };
    let refused = client.access(request, CallOptions::default()).await.unwrap_err();
    assert_eq!(refused.reason(), Some(reason::PERMISSION_DENIED));
}

/// Checks that the key in `puller.yaml` and the token in `job.token` each reach only one namespace.
async fn check_restricted_and_keyless_credentials(cluster: &TestCluster) {
    let token = Token::new(fs::read_to_string(cluster.dir().join("job.token")).unwrap()).unwrap();
    let job = cluster.client_with(cluster.gateways(), Some(Credential::Token(token)), US).unwrap();
    let puller = client_of(cluster, "puller.yaml");

    for (client, own, password) in [(puller, "ns1", "pw-1-ö"), (job, "ns2", "new")] {
        let pull = |namespace: &str| {
            let (namespace, image) = (namespace.to_owned(), "r.example.com/app".to_owned());
            let request = secrets::AccessImageRequest { namespace, image, ..Default::default() };
            client.access_image(request, CallOptions::default())
        };
        assert_eq!(pull(own).await.unwrap().password.as_str(), password);
        assert_eq!(pull("ns3").await.unwrap_err().reason(), Some(reason::PERMISSION_DENIED));
    }
}

/// Checks that `kept-1` refuses the login that a rotation has replaced, although its history is
/// purged, and that the credential in `auditor.yaml` may search the audit trail.
async fn check_replaced_login_and_auditor(cluster: &TestCluster) {
    let first = br#"{"auths": {"r.example.com": {"username": "u", "password": "first"}}}"#;
    let update =
        secrets::UpdateRequest { namespace: "ns1".into(), ..request::update("kept-1", first.into()) };
    let refused = client_of(cluster, "keys/tenant-acme.yaml").update(update, request::patient()).await;
    assert_eq!(refused.unwrap_err().reason(), Some(reason::LOGIN_REPLACED));

    let search = secrets::ListTenantAuditRowsRequest::default();
    client_of(cluster, "auditor.yaml").list_tenant_audit_rows(search, request::patient()).await.unwrap();
}

/// Checks that the payloads which the release replaced and deleted come back.
async fn check_rollbacks(cluster: &TestCluster) {
    let pi = Pi::configured(cluster.dir());
    for (name, namespace, password) in [("kept-2", "ns2", "pw-2-ö"), ("gone", "ns1", "gone-password")] {
        pi.ok(&["secret", "rollback", name, "-n", namespace]).await;
        let revealed = pi.ok(&["secret", "get", name, "-n", namespace, "--reveal"]).await.out;
        assert!(revealed.contains(password), "{name}: {revealed}");
    }
}
