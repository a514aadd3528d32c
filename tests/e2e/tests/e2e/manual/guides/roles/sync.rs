//! Follows the guide to `pi sync`, once without a key and once with one. The sync is a process with
//! the arguments and files of the pod that Helm has installed, so the test does a kubelet's work.
//!
//! The first installation comes after that of the renewal jobs, and the second one before it.

use std::fs;

use pi_e2e::sync_pod::Pod;
use pi_e2e::{EU, Supervised, US, assert_has};

use super::block::Reader::{self, Anyone, Operator};
use super::block::{blocks, text_of};
use super::renewals;
use super::site::{Choice, Site};

pub const PAGE: &str = "docs/operating/kubernetes-sync.md";

const SETUP: &str = "
for namespace in prod test; do
    kubectl create namespace $namespace
    store first regcred -n $namespace --all-regions
done";

/// Another tool's manifest of a service account.
const APPLY_ACCOUNT: &str = "kubectl apply --server-side -n prod -f - <<'END'
apiVersion: v1
kind: ServiceAccount
metadata: {name: default}
imagePullSecrets: [{name: regcred}]
END";

/// The sync's pod. Dropping it stops the sync.
struct Running {
    process: Supervised,
    pod: Pod,
}

impl Running {
    /// Starts a pod from the release's present template and Secret.
    async fn start(site: &Site) -> Self {
        let pod = Pod::of_sync(&site.kube, "pi-sync").await;
        Self { process: pod.start_sync(), pod }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        println!("The sync has logged:\n{}", self.process.output());
    }
}

pub async fn follow(site: &mut Site) {
    site.must_run(&Reader::admin(), SETUP);
    site.choice = Choice::Operator;
    install_without_a_key_and_uninstall(site).await;

    site.choice = Choice::User;
    let [install] = blocks(PAGE, "Install");
    site.follow(&install);
    replace_the_key(site).await;
    create_a_namespace_again(site).await;
    let sync = keep_no_names(site).await;
    conflict_with_server_side_apply(site);
    remove_a_personal_login(site, &sync).await;
    drop(sync);

    add_the_secret_to_new_pods(site);
    store_a_copy_again(site);
    follow_a_rotation_in_a_later_region(site).await;
    move_to_another_region(site).await;
    remove_an_entry(site);

    renewals::install_without_a_key(site);
    assert_eq!(workloads(site), "Deployment CronJob");

    let [uninstall, _] = blocks(PAGE, "Uninstall");
    site.follow(&uninstall.with("acme:sync", "acme:sync2"));
    let [copy_once] = blocks(PAGE, "Copy once");
    site.follow(&copy_once);
    await_copy(site, "default", "regcred", "AWS");
}

async fn install_without_a_key_and_uninstall(site: &mut Site) {
    let [install] = blocks(PAGE, "Install without a stored key");
    site.follow(&install);
    let sync = Running::start(site).await;
    for namespace in ["prod", "test"] {
        await_copy(site, namespace, "regcred", "first");
    }
    await_names(site, "regcred");
    assert_eq!(workloads(site), "Deployment CronJob");
    drop(sync);

    // The same release changes to a key. Each credential's name is unique, so it can be deleted.
    let [install_with_key] = blocks(PAGE, "Install");
    site.follow(&install_with_key);
    site.must_run(&Operator, "pi credential delete acme:sync-keyless --force");
    let sync = Running::start(site).await;
    assert_follows(site, US, "with-a-key");
    assert_eq!(workloads(site), "Deployment CronJob");
    drop(sync);

    let [uninstall, delete_copies] = blocks(PAGE, "Uninstall");
    site.follow(&uninstall);
    assert!(!site.must_run(&Operator, "pi credential list").contains(" sync "));
    assert_eq!(namespaces_with_copies(site), "prod test");
    site.follow(&delete_copies);
    assert_eq!(namespaces_with_copies(site), "");
}

async fn replace_the_key(site: &mut Site) {
    const FILE: &str = "/etc/pi/credential.yaml";
    let sync = Running::start(site).await;
    assert_follows(site, US, "with-the-old-key");

    let [replace, disable] = blocks(PAGE, "Replace the sync's key");
    site.follow(&replace);
    let updated = Pod::of_sync(&site.kube, "pi-sync").await;
    fs::rename(updated.path(FILE), sync.pod.path(FILE)).unwrap();
    site.follow(&disable);
    assert_follows(site, US, "with-the-new-key");

    drop(sync);
    let _restarted = Running::start(site).await;
    assert_follows(site, US, "after-a-restart");
}

async fn create_a_namespace_again(site: &mut Site) {
    site.must_run(&Anyone, "kubectl delete namespace test; kubectl create namespace test");
    let [upgrade] = blocks(PAGE, "Permissions in Kubernetes");
    site.follow(&upgrade);

    let _sync = Running::start(site).await;
    await_copy(site, "test", "regcred", "first");
}

/// Returns the sync, restarted with the setting for Flux.
async fn keep_no_names(site: &mut Site) -> Running {
    let [upgrade] = blocks(PAGE, "A deleted secret");
    site.follow(&upgrade);
    let sync = Running::start(site).await;

    site.must_run(&Reader::admin(), &format!("store short-lived brief -n prod -r {US}"));
    await_names(site, "regcred brief");
    site.must_run(&Reader::admin(), &format!("pi secret delete brief -n prod -r {US}"));
    await_names(site, "regcred");
    sync
}

/// A manifest that lists the copies' names works until Pi gets a further secret.
fn conflict_with_server_side_apply(site: &mut Site) {
    site.must_run(&Anyone, APPLY_ACCOUNT);
    site.must_run(&Reader::admin(), &format!("store further second -n prod -r {US}"));
    await_names(site, "regcred second");

    let quoted = text_of(PAGE, "If another tool sets `imagePullSecrets`", "text");
    assert_has(&site.must_fail(&Anyone, APPLY_ACCOUNT), &[quoted.trim()]);
    site.must_run(&Anyone, &APPLY_ACCOUNT.replace("--server-side", "--server-side --force-conflicts"));
    await_names(site, "regcred second");
}

async fn remove_a_personal_login(site: &mut Site, sync: &Running) {
    // The copy gets two logins, and then one of them becomes personal.
    let secret = format!("alice-logins -n prod -r {US}");
    let other_login = "--docker-server=other.invalid --docker-username=team --docker-password=shared";
    site.must_run(
        &Reader::admin(),
        &format!("store hers {secret}; pi secret update {secret} --merge {other_login}"),
    );
    await_copy(site, "prod", "alice-logins", "shared");
    let mark = "--merge --annotation secrets.pi/personal-logins=registry.example.com";
    site.must_run(&Reader::admin(), &format!("pi secret update {secret} {mark}"));
    sync.process.await_logged("personal").await;

    let has_only_shared = |payload: &str| payload.contains("shared") && !payload.contains("hers");
    site.await_output(&Anyone, &print_copy("prod", "alice-logins"), has_only_shared);
}

fn remove_an_entry(site: &mut Site) {
    let upgrade = "helm upgrade pi-sync /usr/share/pi-secrets/helm/pi-sync -n pi-sync --reuse-values";
    site.must_run(&Anyone, &format!("{upgrade} --set 'namespaces={{prod}}'"));
    assert_eq!(namespaces_with_copies(site), "prod test");

    let [delete_copies] = blocks(PAGE, "If you change or remove an entry");
    site.follow(&delete_copies);
    assert_eq!(namespaces_with_copies(site), "prod");
}

fn add_the_secret_to_new_pods(site: &mut Site) {
    let [upgrade] = blocks(PAGE, "New pods");
    site.follow(&upgrade);

    // A pod with a pull secret of its own inherits none from its service account.
    let admit = r#"kubectl run trial -n prod --image=registry.invalid/app --dry-run=server \
        --overrides='{"spec": {"imagePullSecrets": [{"name": "own"}]}}' -o jsonpath='{.spec.imagePullSecrets[*].name}'"#;
    site.await_output(&Anyone, admit, |names| names == "own regcred");
}

fn store_a_copy_again(site: &mut Site) {
    let stored = format!("pi secret get regcred --reveal -n prod -r {US}");
    let before = site.must_run(&Reader::admin(), &stored);
    site.must_run(&Reader::admin(), &format!("pi secret delete regcred --purge -n prod -r {US}"));

    let [store] = blocks(PAGE, "Copies that the region does not know");
    site.follow(&store);
    assert_eq!(site.must_run(&Reader::admin(), &stored), before);
}

async fn follow_a_rotation_in_a_later_region(site: &mut Site) {
    let [list] = blocks(PAGE, "Several regions");
    site.follow(&list.with("acme:sync", "acme:sync2"));
    let _sync = Running::start(site).await;

    let rotate = format!("pi secret rotate regcred -n test -r {EU} --docker-server=registry.example.com");
    site.must_run(&Reader::admin(), &format!("{rotate} --force --docker-password-stdin <<<rotated-in-eu"));
    await_copy(site, "test", "regcred", "rotated-in-eu");
}

async fn move_to_another_region(site: &mut Site) {
    let [switch] = blocks(PAGE, "Move to another region");
    site.follow(&switch);

    let replicas = "kubectl get deployment pi-sync -n pi-sync -o jsonpath='{.spec.replicas}'";
    assert_eq!(site.must_run(&Anyone, replicas), "1");
    let _sync = Running::start(site).await;
    for namespace in ["prod", "test"] {
        assert_follows_in(site, namespace, EU, "from-the-new-region");
    }
}

/// The kinds of the release's workloads.
fn workloads(site: &mut Site) -> String {
    site.must_run(&Anyone, "kubectl get deployments,cronjobs -n pi-sync -o jsonpath='{.items[*].kind}'")
}

/// Changes the password of `regcred` in one region, and waits until the copy in `prod` has it.
fn assert_follows(site: &mut Site, region: &str, password: &str) {
    assert_follows_in(site, "prod", region, password);
}

fn assert_follows_in(site: &mut Site, namespace: &str, region: &str, password: &str) {
    let update = format!(
        "pi secret update regcred -n {namespace} -r {region} --docker-server=registry.example.com --docker-password-stdin <<<{password}"
    );
    site.must_run(&Reader::admin(), &update);
    await_copy(site, namespace, "regcred", password);
}

fn await_copy(site: &mut Site, namespace: &str, name: &str, text: &str) {
    site.await_output(&Anyone, &print_copy(namespace, name), |payload| payload.contains(text));
}

fn print_copy(namespace: &str, name: &str) -> String {
    format!("kubectl get secret {name} -n {namespace} -o jsonpath='{{.data.*}}' | base64 -d")
}

/// Waits until the service account `default` of `prod` has exactly these pull secrets.
fn await_names(site: &mut Site, expected: &str) {
    let names = "kubectl get serviceaccount default -n prod -o jsonpath='{.imagePullSecrets[*].name}'";
    site.await_output(&Anyone, names, |names| names == expected);
}

fn namespaces_with_copies(site: &mut Site) -> String {
    let list = "kubectl get secrets -A --field-selector metadata.name=regcred";
    site.must_run(&Anyone, &format!("{list} -o jsonpath='{{.items[*].metadata.namespace}}'"))
}
