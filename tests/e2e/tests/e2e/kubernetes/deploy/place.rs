//! The right Kubernetes cluster and namespace, and the programs and permissions for them.

use std::fs;

use pi_e2e::{ControlPlane, Exit, Releases, assert_has, tenant};
use serde_json::json;

use super::operator::Operator;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_program_chart_file_or_permission_is_named_before_any_key_exists() {
    let Some(operator) = Operator::new().await else { return };
    let only = |program| {
        format!("mkdir ~/{program} && ln -s {}{program} ~/{program}", ControlPlane::bin_dir().display())
    };
    operator.ok(&format!("{} && {}", only("kubectl"), only("helm"))).await;

    let without = |other| format!(r#"PATH=~/{other}:$(dirname "$(command -v pi)") deploy --new"#);
    operator.refused(&without("helm"), &["cannot run kubectl", "put it on PATH"]).await;
    operator.refused(&without("kubectl"), &["cannot run helm", "put it on PATH"]).await;
    operator.refused("CHART=elsewhere deploy --new", &["the Helm chart elsewhere does not exist"]).await;
    operator
        .refused("deploy --new --kube-context typo", &["Kubernetes cluster of region us-central1", "typo"])
        .await;

    let token = operator.kube.token("default", "default", &[], 3600).await.unwrap();
    operator.kube.write_kubeconfig(&operator.in_home("stranger"), &json!({"token": token})).unwrap();
    operator.refused("KUBECONFIG=~/stranger deploy --new", &["forbidden", "needs the permissions"]).await;

    operator.write("values.yaml", "node: {storage: 1Gi}\n");
    operator.refused("deploy --new", &["cannot render the chart", "the value `image` is missing"]).await;
    operator.ok("rm values.yaml").await;
    operator.refused("deploy --new", &["values.yaml does not exist", "image: "]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_formed_region_needs_its_namespace_and_no_other_region_may_run_there() {
    let Some(operator) = Operator::installed().await else { return };
    operator.edit("us-central1", "eu-west1");
    operator.refused("deploy --new", &["runs region us-central1, and not eu-west1", "--kube-context"]).await;

    operator.edit("eu-west1", "us-central1");
    operator.edit(&operator.namespace, &tenant("lost"));
    operator.ok("mkdir formed && touch formed/us-central1").await;
    let remedies = [
        "does not exist",
        "`kubernetes.context`",
        "`pi cluster restore -f cluster.toml -r us-central1 BACKUP`",
    ];
    operator.refused("deploy", &remedies).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_refused_region_stops_all_and_r_changes_only_another() {
    let Some(operator) = Operator::new().await else { return };
    let second = format!("[regions.eu]\nnodes = [1]\nkubernetes.namespace = '{}'\n", tenant("second"));
    operator.edit(
        "}]\n",
        &format!("}}, {{ host = '127.0.0.2', region = 'eu' }}]\n{second}kubernetes.domain = 'eu.test'\n"),
    );
    operator.refused("deploy --new", &["region eu has a `kubernetes.domain`", "kubernetes.context"]).await;
    operator.refused("deploy --new --kube-context a", &["--kube-context is for one region"]).await;
    operator.refused("deploy --hold 1", &["--hold is for one region"]).await;

    // The certificate of the test's own API server does not have this name.
    operator.edit("kubernetes.domain = 'eu.test'", "kubernetes.context = 'broken'");
    let broken = format!(
        "cp $KUBECONFIG ~/kubeconfig && export KUBECONFIG=~/kubeconfig && \
         kubectl config set-cluster broken --server={} --tls-server-name=other.test >/dev/null && \
         kubectl config set-context broken --cluster=broken --user=$(kubectl config get-users | tail -1) >/dev/null",
        operator.kube.url()
    );
    let refusal = ["cannot read region eu", "of the context broken", "add -r REGION"];
    operator.refused(&format!("{broken} && deploy --new"), &refusal).await;

    let printed = operator.ok(&format!("{broken} && deploy --new --dry-run -r us-central1")).await;
    assert_has(&printed, &["region/us-central1 passes the checks"]);
}

#[tokio::test]
async fn machines_refuse_the_options_for_kubernetes() {
    let directory = Releases::empty();
    let on_machines = "name = 'pi'\ngateways = ['127.0.0.1']\n[regions.eu]\nnodes.1 = '127.0.0.1'\n";
    fs::write(directory.path("cluster.toml"), on_machines).unwrap();

    for (option, name) in [
        ("--hold 1", "--hold"),
        ("--chart a", "--chart"),
        ("--kube-context a", "--kube-context"),
        ("-- --atomic", "an argument after --"),
    ] {
        let ran = directory.run(&format!("pi cluster deploy -f cluster.toml {option}")).await;
        let refusal = format!(
            "error: {name} is only for regions in Kubernetes, but cluster.toml describes machines. Leave it out\n"
        );
        assert_eq!((ran.code, ran.err), (Exit::Usage, refusal));
    }
    assert_eq!(directory.ok("ls -A").await, "cluster.toml\n");
}
