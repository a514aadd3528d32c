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

    operator.ok("generate --new").await;
    operator.refused("deploy", &refusal).await;
    assert_has(&operator.run("pi cluster audit -f cluster.toml").await.err, &refusal);

    // The repair applies the Secrets by hand, because the command cannot know which keys are right.
    operator.ok("apply_secrets").await;
    operator.ok("rm -r keys config && mv ~/keys ~/config . && generate").await;
    operator.refused("deploy", &refusal).await;
    operator.ok("apply_secrets && deploy --dry-run").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_earlier_copy_of_keys_undoes_a_step_of_a_rotation() {
    let Some(operator) = Operator::new().await else { return };
    operator
        .ok("generate --new; rotate seal-key add; rotate seal-key activate; by_hand; cp -a keys ~/earlier
             rotate seal-key retire; rotate ca add; deploy
             rm -r keys; mv ~/earlier keys")
        .await;

    let undone = ["it would remove the new CA", "it would bring back the retired seal key"];
    let refusal = operator.refused("deploy --step-back", &undone).await;
    assert_eq!(refusal.matches("error: keys is outdated").count(), 2, "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_rotations_are_undone_with_step_back_once_the_policy_of_the_ca_is_deleted() {
    let Some(operator) = Operator::new().await else { return };
    operator.write("values.yaml", "image: localhost/pi:1\nbackup: {enabled: false}\nprotectCa: true\n");
    operator.ok("generate --new && by_hand").await;
    let stages = "kubectl -n $NS get secret/pi-gateway-keys statefulset/pi-node-1 \
                  -o jsonpath='{.items[*].metadata.annotations}'";
    let before = operator.ok(stages).await;

    operator.ok("rotate seal-key add && rotate ca add && deploy").await;
    let added = operator.ok(stages).await;
    assert_eq!(added.matches("new").count(), 2, "{added}");
    for kind in ["seal-key", "ca"] {
        let next = operator.ok(&format!("rotate {kind} abandon")).await;
        assert_has(&next, &["`pi cluster deploy -f cluster.toml --step-back`"]);
    }

    // The API server loads and drops a policy with a delay.
    let try_secrets = async |is_accepted| {
        let ran =
            operator.run("kubectl apply --server-side --dry-run=server -f us-central1/secrets.yaml").await;
        (ran.err.is_empty() == is_accepted).then_some(())
    };
    eventually("the policy applies", || try_secrets(false)).await.unwrap();
    let refusal = operator.refused("deploy --step-back", &["cannot apply the Secrets", "protectCa"]).await;
    for key in ["CA", "seal key"] {
        let overridden =
            format!(r#"--step-back overrides the check "rotation": keys would remove the new {key}"#);
        assert_has(&refusal, &[&overridden]);
    }

    operator.follow(&refusal, "kubectl").await;
    eventually("the policy is gone", || try_secrets(true)).await.unwrap();
    operator.ok("deploy --step-back").await;
    assert_eq!(operator.ok(stages).await, before);
}
