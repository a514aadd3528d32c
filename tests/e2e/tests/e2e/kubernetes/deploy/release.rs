//! The Helm release: who manages it, its values, its revisions and its hold.

use pi_e2e::assert_has;

use super::operator::Operator;

/// What `reference/helm.md` has an operator run, without the hook.
const BY_HAND: &str = "pi-region generate cluster.toml --new && \
    helm upgrade --install own $CHART -n $NS --create-namespace --no-hooks -f us-central1/values.yaml -f values.yaml";
const APPLY_SECRETS: &str = "kubectl apply --server-side -f us-central1/secrets.yaml";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_installation_names_its_tasks_and_a_dry_run_its_changes_and_neither_shows_a_key() {
    let Some(operator) = Operator::new().await else { return };
    assert_has(&operator.ok("deploy --new --dry-run").await, &["node/1 would be added"]);
    assert!(!operator.path("keys").exists() && operator.versions().await.is_empty());

    let installed = operator.ok("git init -q && deploy --new").await;
    let tasks =
        ["Point the name", "`pi cluster form -f cluster.toml", "Schedule backups", "Save a new copy of keys"];
    assert_has(
        &installed,
        &["+ helm upgrade pi ", "secret/pi-node-1 created", "region/us-central1 installed"],
    );
    assert_has(&installed, &tasks);
    assert_eq!(
        installed.matches("pi-seal-").count(),
        1,
        "the plan names a Secret of its preview: {installed}"
    );
    assert!(
        !installed.to_lowercase().contains("warning") && !installed.contains("LS0tLS1CRUdJT"),
        "{installed}"
    );

    let unchanged = operator.ok("deploy --dry-run").await;
    assert!(!unchanged.contains("would be"), "{unchanged}");

    let before = operator.versions().await;
    operator.edit("[1, 2, 3]", "[1, 2, 3, 4]");
    operator
        .write("values.yaml", "image: localhost/pi:1\nbackup: {enabled: false}\ngateway: {replicas: 3}\n");
    let changes = operator.ok("deploy --dry-run").await;
    assert_has(&changes, &["secret/pi-node-4 would be created", "number of gateways would change"]);
    assert!(!changes.contains("secret/pi-node-1") && before == operator.versions().await, "{changes}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_that_only_the_release_has_are_named_without_their_content() {
    let Some(operator) = Operator::new().await else { return };
    operator
        .ok(&format!("{BY_HAND} --set node.podLabels.team=hidden,gateway.replicas=3 && {APPLY_SECRETS}"))
        .await;

    let refusal =
        operator.refused("deploy", &["node.podLabels.team", "gateway.replicas", "--take-over"]).await;
    assert!(!refusal.contains("hidden"), "{refusal}");
    assert_has(&operator.follow(&refusal, "helm get values").await, &["team: hidden"]);

    operator
        .write("values.yaml", "image: localhost/pi:1\nbackup: {enabled: false}\ngateway: {replicas: 3}\n");
    assert!(!operator.refused("deploy", &["node.podLabels.team"]).await.contains("replicas"));
    assert_has(&operator.ok("deploy --take-over").await, &["+ helm upgrade own "]);

    // From now on, the files are the only source, so deleting a line is no mistake.
    operator.write("values.yaml", "image: localhost/pi:1\nbackup: {enabled: false}\n");
    operator.ok("deploy").await;

    operator.ok("pi cluster deploy -f cluster.toml --wait $WAIT --chart $CHART -- --no-hooks --set gateway.replicas=4").await;
    operator.refused("deploy", &["values that your files lack: gateway.replicas"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_repair_of_a_killed_helms_revision_works() {
    let Some(operator) = Operator::installed().await else { return };
    // No pod runs, so Helm waits for the hook until it is stopped.
    operator
        .ok("pi cluster deploy -f cluster.toml --chart $CHART &
             until kubectl -n $NS get jobs -l app=pi-check -o name | grep -q .; do kill -0 $!; sleep 0.1; done
             kill -KILL $(cat /proc/$!/task/*/children); wait $! || echo exit $?")
        .await;

    let refusal = operator.refused("deploy", &["is pending-upgrade", "If none is running"]).await;
    operator.follow(&refusal, "kubectl").await;
    operator.ok("deploy").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_of_a_gitops_tool_gets_only_its_secrets() {
    let Some(operator) = Operator::new().await else { return };
    let gitops = "nodes = [1, 2, 3]\nkubernetes.gitops = true";
    let deploy = "pi cluster deploy -f cluster.toml --wait $WAIT";
    operator.edit("nodes = [1, 2, 3]", gitops);
    operator.refused(&format!("{deploy} --new"), &["the Helm chart chart does not exist", "`cp -rL "]).await;

    let printed = operator.ok(&format!("cp -r $CHART chart && {deploy} --new")).await;
    assert_has(
        &printed,
        &["secret/pi-node-1 created", "Commit and push cluster.toml, us-central1/values.yaml"],
    );
    assert!(operator.versions().await.iter().all(|it| it.starts_with("secrets/\"pi-")), "Helm has run");

    let render = "helm template pi chart -n $NS --no-hooks -f us-central1/values.yaml -f values.yaml";
    operator.ok(&format!("{render} | kubectl apply -f -")).await;
    operator.write("values.yaml", "image: localhost/pi:1\nbackup: {enabled: false}\nnode: {storage: 1Gi}\n");
    operator.refused(deploy, &["`node.storage`", "cannot change"]).await;

    operator.edit(gitops, "nodes = [1, 2, 3]");
    operator.refused("deploy", &["Add `kubernetes.gitops = true`"]).await;

    // Flux creates a real Helm release.
    let as_flux = "kubectl -n $NS annotate statefulsets --all meta.helm.sh/release-name=pi && \
                   kubectl -n $NS label statefulsets --all helm.toolkit.fluxcd.io/name=pi";
    operator.ok(as_flux).await;
    operator.refused("deploy", &["Add `kubernetes.gitops = true`"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_deploy_neither_keeps_a_hold_nor_starts_an_empty_volume_nor_stops_a_silent_node() {
    let Some(operator) = Operator::installed().await else { return };
    operator.edit("[1, 2, 3]", "[1, 2, 4]\nremoved = [3]");
    operator.refused("deploy", &["deletes the pods of the nodes [3]", "cannot confirm"]).await;

    operator.write("values.yaml", "image: localhost/pi:1\nbackup: {enabled: false}\nhold: [1]\n");
    operator.refused("deploy", &["set `hold`", "Remove that line from values.yaml"]).await;
    operator.refused("deploy --hold 3", &["cannot hold node 3"]).await;

    operator.write("values.yaml", "image: localhost/pi:1\nbackup: {enabled: false}\n");
    let held = operator.ok("deploy --hold 1 || echo exit $?").await;
    assert_has(
        &held,
        &["hold=[1]", "secret/pi-node-4 created", "the held pod pi-node-1-0 is not ready", "exit 3"],
    );
    operator.refused("deploy", &["the nodes [1] are held", "To finish a restore", "--hold ID`"]).await;
}
