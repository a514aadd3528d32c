//! What the files of an earlier commit would take from a release.

use pi_e2e::assert_has;

use super::operator::Operator;

const WITHOUT_BACKUPS: &str = "image: localhost/pi:1\nbackup: {enabled: false}\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_force_removes_a_name_the_backups_or_a_region() {
    let Some(operator) = Operator::new().await else { return };
    let name = "gateway_names = ['pi.invalid']\n";
    operator.edit("gateways = ", &format!("{name}gateways = "));
    let backups = "{enabled: true, upload: {image: localhost/upload:1, envFrom: [{secretRef: {name: key}}]}}";
    operator.write("values.yaml", &WITHOUT_BACKUPS.replace("{enabled: false}", backups));

    let region = operator.add_region();
    let others = "Deploy the other regions: `pi cluster deploy -f cluster.toml`";
    assert_has(
        &operator.ok("deploy --new -r us-central1").await,
        &["lacks the Secret key", "region/us-central1 installed", others],
    );

    operator.edit(name, "");
    operator.edit(&region, "]\n");
    operator.write("values.yaml", WITHOUT_BACKUPS);
    let overridden = [
        r#"--force overrides the check "names": gateway 127.0.0.1 would lose pi.invalid"#,
        r#"--force overrides the check "regions": the gateways would lose region eu-west1"#,
        r#"--force overrides the check "backups": region us-central1 would no longer take scheduled backups"#,
        "Uninstall region eu-west1",
    ];
    assert_has(&operator.ok("deploy --force").await, &overridden);
    operator.ok("deploy --dry-run").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_administrator_learns_how_to_do_without_the_policy() {
    let Some(operator) = Operator::new().await else { return };
    operator
        .ok("generate --new; rotate ca add; rotate ca activate; by_hand; rotate ca retire
             kubectl -n $NS create serviceaccount admin
             kubectl -n $NS create rolebinding admin --clusterrole cluster-admin --serviceaccount $NS:admin
             token=$(kubectl -n $NS create token admin)
             cp $KUBECONFIG ~/admin && export KUBECONFIG=~/admin
             kubectl config set-credentials of-namespace --token $token
             kubectl config set-context --current --user of-namespace")
        .await;

    operator.refused("KUBECONFIG=~/admin deploy", &["forbidden", "add `protectCa: false`"]).await;
    operator.ok("echo 'protectCa: false' >>values.yaml && KUBECONFIG=~/admin deploy").await;
}
