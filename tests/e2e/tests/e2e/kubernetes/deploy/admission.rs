//! What the commands ask Kubernetes before they change anything.

use std::net::TcpListener;

use pi_e2e::{US, assert_has, in_sandbox};
use serde_json::json;

use super::operator::{Operator, serving_region};
use super::stand_ins::WITH_EXEC;

const VALUES: &str = "image: localhost/pi:1\nbackup: {enabled: false}\n";
const RESTORE: &str = "restore us.pibackup --yes";
const DRY_RUN: &str = "restore us.pibackup --dry-run";
/// Before commands, makes them act as the administrator of only the namespace.
const AS_ADMINISTRATOR: &str = "kubectl -n $NS create rolebinding person --clusterrole admin --user person
    cp $KUBECONFIG ~/person; export KUBECONFIG=~/person; kubectl config set users.test.act-as person";

/// The listed reasons why a change cannot succeed, in an error or a warning.
fn obstacles(printed: &str) -> Vec<&str> {
    printed.lines().filter_map(|line| line.strip_prefix("- ")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_stops_no_serving_region_unless_kubernetes_accepts_all_that_it_needs() {
    in_sandbox(async |sandbox| {
        let (mut region, operator) = serving_region(sandbox, &[1, 2, 3]).await;
        operator.ok("pi --config config cluster backup --output us.pibackup").await;
        operator.edit("nodes = [1, 2, 3]", "nodes = [4, 5, 6]\nremoved = [1, 2, 3]");
        for id in [1, 2, 3] {
            operator.start_pod(id).await;
        }

        let values = format!("{VALUES}node: {{storageClassName: ssd}}\n");
        operator
            .write("values.yaml", &format!("{values}gateway: {{resources: {{requests: {{memory: 2Gi}}}}}}"));
        let refusal =
            operator.refused(RESTORE, &["pi-gateway", "must be less than or equal to memory limit"]).await;
        assert_has(&refusal, &["the storage class ssd does not exist, and 3 new node(s)"]);
        assert_has(&refusal, &["a restore needs `kubectl exec`", "host assigned"]);

        // The old pods fill the quota, but are gone when the new ones start. The namespace's
        // administrator may not look for the storage class.
        operator.write("values.yaml", &values);
        operator.answer_exec("--version) echo pi-region 1;;").await;
        operator.set_quota("limits.memory", "12Gi", "15Gi").await;
        let shown = operator.ok(&format!("{AS_ADMINISTRATOR}; {WITH_EXEC} {DRY_RUN}")).await;
        assert_has(
            &shown,
            &[operator.kube.url(), "The nodes [1, 2, 3] stop", "saves a backup", "would be restored"],
        );

        for name in ["a", "b", "c"] {
            let mut spec = json!({"storageClassName": "ssd", "accessModes": ["ReadWriteOnce"]});
            (spec["capacity"], spec["hostPath"]) = (json!({"storage": "20Gi"}), json!({"path": "/unused"}));
            let volume = json!({"metadata": {"name": name}, "spec": spec});
            operator.kube.post("/api/v1/persistentvolumes", &volume).await.unwrap();
        }

        operator.answer_exec("*) exit 0;;").await;
        operator.set_quota("requests.storage", "60Gi", "119Gi").await;
        let shortage = "the ResourceQuota team limits requests.storage to 119Gi, but 120Gi are needed. \
                        60Gi are in use now";
        let silence = "a restore needs `kubectl exec`, which fails for the pod pi-node-3-0: the \
                       connection has ended without an answer";
        let refusal = operator.refused(&format!("{WITH_EXEC} {DRY_RUN}"), &["--force"]).await;
        assert_eq!(obstacles(&refusal), [shortage, silence]);

        region.stop(US);
        operator.ok("kubectl -n $NS delete pods --all").await;
        assert_has(&operator.ok(&format!("WAIT=1s {DRY_RUN}")).await, &[shortage, "would be restored"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_pod_stops_a_deployment_but_no_renewal() {
    let Some(operator) = Operator::new().await else { return };
    operator.kube.create_namespace(&operator.namespace, &[]).await.unwrap();
    operator.set_quota("limits.cpu", "0", "20").await;
    operator.refused("deploy --new", &["pi-node-3", "pi-gateway", "team: must specify limits.cpu"]).await;

    operator.ok("generate --new && by_hand").await;
    assert_has(
        &operator.ok("deploy --renew").await,
        &["must specify limits.cpu", "secret/pi-node-1 changed"],
    );

    let limited = "{resources: {limits: {cpu: 1}}}";
    operator
        .write("values.yaml", &format!("{VALUES}node: {limited}\ngateway: {limited}\nrollout: {limited}"));
    operator.set_quota("limits.cpu", "0", "4").await;

    // The namespace's administrator lacks some permissions, which adds no error.
    let refusal = operator.refused(&format!("{AS_ADMINISTRATOR}; deploy"), &[]).await;
    let shortage = "the ResourceQuota team limits limits.cpu to 4, but 5 are needed. 0 are in use now";
    assert_eq!((obstacles(&refusal), refusal.matches("error: ").count()), (vec![shortage], 1), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_with_a_field_that_the_change_removes_is_no_obstacle_but_one_in_the_values_is() {
    let Some(operator) = Operator::new().await else { return };
    operator.edit("nodes = [1, 2, 3]", "nodes = [1, 2, 3]\nkubernetes.gitops = true");
    let deploy = "pi cluster deploy -f cluster.toml --wait $WAIT --chart $CHART";
    let render = "helm template pi $CHART -n $NS --no-hooks -f us-central1/values.yaml -f values.yaml";
    operator
        .ok(&format!(
            "generate --new; kubectl create namespace $NS; apply_secrets; {render} | kubectl apply -f -"
        ))
        .await;

    // The dry run adds the new port to the Service, beside the old one of the same name.
    let gateway = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = gateway.local_addr().unwrap().port();
    let moved = format!("sed -i 's/port = [0-9]*/port = {port}/' cluster.toml && {deploy} --dry-run");
    let shown = operator.ok(&moved).await;
    assert!(obstacles(&shown).is_empty(), "{shown}");

    let volume = "{name: extra, emptyDir: {}, configMap: {name: extra}}";
    operator.write("values.yaml", &format!("{VALUES}gateway: {{volumes: [{volume}]}}"));
    let refusal = operator.refused(deploy, &[]).await;
    assert_has(&obstacles(&refusal).concat(), &["Deployment", "may not specify more than 1 volume type"]);
}
