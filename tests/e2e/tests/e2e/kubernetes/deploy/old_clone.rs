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

    let gateway = ", { host = '127.0.0.1.invalid', region = 'eu-west1' }]\n";
    let region =
        format!("[regions.eu-west1]\nnodes = [1]\nkubernetes.namespace = '{}-eu'\n", operator.namespace);
    operator.edit("' }]\n", &format!("' }}{gateway}{region}"));
    assert_has(&operator.ok("deploy --new -r us-central1").await, &["lacks the Secret key"]);

    operator.edit(name, "");
    operator.edit(&format!("{gateway}{region}"), "]\n");
    operator.write("values.yaml", WITHOUT_BACKUPS);
    let losses = ["lose pi.invalid", "lose region eu-west1", "no longer take scheduled backups", "--force"];
    operator.refused("deploy", &losses).await;

    assert_has(&operator.ok("deploy --force").await, &["lose pi.invalid", "Uninstall region eu-west1"]);
    operator.ok("deploy").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_administrator_learns_how_to_do_without_the_policy() {
    let Some(operator) = Operator::installed().await else { return };
    operator
        .ok("kubectl -n $NS create serviceaccount admin
             kubectl -n $NS create rolebinding admin --clusterrole cluster-admin --serviceaccount $NS:admin
             rotate ca add && deploy && rotate ca activate && deploy && rotate ca retire
             token=$(kubectl -n $NS create token admin)
             cp $KUBECONFIG ~/admin && export KUBECONFIG=~/admin
             kubectl config set-credentials of-namespace --token $token
             kubectl config set-context --current --user of-namespace")
        .await;

    operator.refused("KUBECONFIG=~/admin deploy", &["forbidden", "add `protectCa: false`"]).await;
    operator.ok("echo 'protectCa: false' >>values.yaml && KUBECONFIG=~/admin deploy").await;
}
