//! The Helm release: who manages it, its values and its revisions.

use pi_e2e::assert_has;

use super::operator::Operator;

/// What `reference/helm.md` has an operator run, without the hook.
const BY_HAND: &str = "pi-region generate cluster.toml --new && \
    helm upgrade --install own $CHART -n $NS --create-namespace --no-hooks -f us-central1/values.yaml -f values.yaml";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_that_only_the_release_has_are_named_without_their_content() {
    let Some(operator) = Operator::new().await else { return };
    operator
        .ok(&format!("{BY_HAND} --set node.podLabels.team=hidden,gateway.replicas=3 && apply_secrets"))
        .await;

    let lost = "values that your files lack: gateway.replicas, node.podLabels.team. ";
    let refusal = operator.refused("deploy", &[lost, "--take-over"]).await;
    assert!(!refusal.contains("hidden"), "{refusal}");
    assert_has(&operator.follow(&refusal, "helm get values").await, &["team: hidden"]);

    // The description shows later runs that the files are the only source of the values.
    let taken_over = operator.ok("deploy --take-over").await;
    assert_has(&taken_over, &["+ helm upgrade own ", "--description 'pi cluster deploy' "]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_repair_of_a_killed_helms_revision_works() {
    let Some(operator) = Operator::installed().await else { return };
    // No pod runs, so Helm waits for the hook until it is stopped.
    operator
        .ok("helm upgrade pi $CHART -n $NS --reuse-values &
             until kubectl -n $NS get jobs -l app=pi-check -o name | grep -q .; do kill -0 $!; sleep 1; done
             kill -KILL $!; wait $! || echo exit $?")
        .await;

    let refusal = operator.refused("deploy", &["is pending-upgrade", "If none is running"]).await;
    operator.follow(&refusal, "kubectl").await;
    operator.ok("by_hand").await;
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
}
