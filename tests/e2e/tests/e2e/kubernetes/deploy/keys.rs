//! The directory `keys` must be this installation's, and the latest copy.

use pi_e2e::{assert_has, eventually};

use super::operator::Operator;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_installations_keys_reach_no_secret_and_new_ones_are_not_even_created() {
    let Some(operator) = Operator::installed().await else { return };
    let refusal = ["belongs to another installation", operator.kube.url(), "#repair-a-wrong-installation"];

    operator.ok("mv keys config us-central1 ~").await;
    operator.refused("deploy --new", &refusal).await;
    assert!(!operator.path("keys").exists() && !operator.path("hosts").exists());

    operator.ok("pi-region generate cluster.toml --new").await;
    operator.refused("deploy", &refusal).await;
    assert_has(&operator.run("pi cluster audit -f cluster.toml").await.err, &refusal);

    // The repair applies the Secrets by hand, because the command cannot know which keys are right.
    operator.ok("kubectl apply --server-side -f us-central1/secrets.yaml").await;
    operator.ok("rm -r keys config && mv ~/keys ~/config . && pi-region generate cluster.toml").await;
    operator.refused("deploy", &refusal).await;
    operator.ok("kubectl apply --server-side -f us-central1/secrets.yaml && deploy --dry-run").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_earlier_copy_of_keys_undoes_a_step_of_a_rotation() {
    let Some(operator) = Operator::installed().await else { return };
    for (kind, noun) in [("ca", "CA"), ("seal-key", "seal key")] {
        for step in ["add", "activate", "retire"] {
            operator
                .ok(&format!("rm -rf ~/earlier && cp -a keys ~/earlier && rotate {kind} {step} && deploy"))
                .await;
            operator.ok("mv keys ~/latest && cp -a ~/earlier keys").await;
            operator.refused("deploy --step-back", &["keys is outdated", noun, "Get the latest copy"]).await;
            operator.ok("rm -r keys && mv ~/latest keys").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abandoned_rotation_is_undone_only_with_step_back() {
    let Some(operator) = Operator::installed().await else { return };
    let recorded =
        "kubectl -n $NS get secret/pi-gateway-keys statefulset/pi-node-1 -o jsonpath='{..annotations}'";

    for kind in ["seal-key", "ca"] {
        assert_has(&operator.ok(&format!("rotate {kind} add && deploy && {recorded}")).await, &["new"]);
        let next = operator.ok(&format!("rotate {kind} abandon")).await;
        assert_has(&next, &["`pi cluster deploy -f cluster.toml --step-back`"]);

        operator.refused("deploy", &["the rotation was abandoned", "--step-back`"]).await;
        operator.ok("deploy --step-back").await;
        let stages = operator.ok(recorded).await;
        assert!(!stages.contains("new") && stages.contains("seal-stages"), "{stages}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_back_of_the_ca_names_the_deletion_of_its_policy() {
    let Some(operator) = Operator::new().await else { return };
    operator.write("values.yaml", "image: localhost/pi:1\nbackup: {enabled: false}\nprotectCa: true\n");
    operator.ok("deploy --new && rotate ca add && deploy && rotate ca abandon").await;

    // The API server loads and drops a policy with a delay.
    let try_secrets = async |is_accepted| {
        let ran =
            operator.run("kubectl apply --server-side --dry-run=server -f us-central1/secrets.yaml").await;
        (ran.err.is_empty() == is_accepted).then_some(())
    };
    eventually("the policy applies", || try_secrets(false)).await.unwrap();
    let refusal = operator.refused("deploy --step-back", &["cannot apply the Secrets", "protectCa"]).await;

    operator.follow(&refusal, "kubectl").await;
    eventually("the policy is gone", || try_secrets(true)).await.unwrap();
    operator.ok("deploy --step-back").await;
}
