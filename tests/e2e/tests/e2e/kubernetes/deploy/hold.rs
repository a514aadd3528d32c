//! A recovery: `deploy --hold`, and when a plain `deploy` may end that hold.

use pi_e2e::{Exit, assert_has};
use serde_json::json;

use super::operator::Operator;
use super::stand_ins::{WITH_EXEC, describes};

const EXPOSED_KEY: &str = "trusted.crt contains a private key";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_holds_a_node_until_that_can_serve_and_an_exposed_key_does_not_stop_it() {
    let Some(operator) = Operator::installed().await else { return };
    a_key_that_git_would_take_stops_even_a_forced_deployment(&operator).await;

    operator.edit("[1, 2, 3]", "[1, 4, 5]\nremoved = [2, 3]");
    a_hold_waits_for_its_pod_and_names_the_next_steps(&operator).await;
    an_empty_or_unrecovered_volume_stays_held(&operator).await;
    a_pod_that_cannot_be_asked_may_start(&operator).await;
    a_recovered_node_may_start(&operator).await;
}

async fn a_key_that_git_would_take_stops_even_a_forced_deployment(operator: &Operator) {
    operator
        .ok("cp keys/ca/ca.crt trusted.crt
             pi --config config config set-cluster pi --certificate-authority trusted.crt
             cat keys/ca/ca.key >>trusted.crt")
        .await;
    operator.refused("deploy --force", &[EXPOSED_KEY]).await;
}

async fn a_hold_waits_for_its_pod_and_names_the_next_steps(operator: &Operator) {
    let without_pod = operator.run("deploy --hold 1").await;
    assert_eq!(without_pod.code, Exit::Partial, "{without_pod:#?}");
    let steps = ["hold=[1]", "secret/pi-node-4 created", "the held pod pi-node-1-0 is not ready"];
    assert_has(&without_pod.printed(), &steps);

    operator.start_pod(1).await;
    let held = operator.ok("deploy --hold 1").await;
    assert_has(&held, &[EXPOSED_KEY, "node/1 is held"]);
    assert_has(&held, &["pi-region.toml`", "pi-region.toml --accept-loss`", "Start the region"]);
}

async fn an_empty_or_unrecovered_volume_stays_held(operator: &Operator) {
    let deploy = format!("{WITH_EXEC} deploy");
    operator.answer_exec(&describes(1, false)).await;
    operator.refused(&deploy, &["none of them is in `nodes` and runs with data"]).await;

    // A voter that is still in `nodes` counts while it starts, but not if its pod cannot run.
    answer_with_voters(operator, &[1, 2, 4, 5]).await;
    operator.start_pod(4).await;
    operator.set_pod_status(4, json!({"conditions": [{"type": "PodScheduled", "status": "False"}]})).await;
    operator.refused(&deploy, &["not recovered yet", "The nodes [4] have", "--hold 1`"]).await;
}

async fn a_pod_that_cannot_be_asked_may_start(operator: &Operator) {
    operator.answer_exec("*) exit 0;;").await;
    let printed = operator.ok(&format!("{WITH_EXEC} deploy --dry-run")).await;
    assert_has(&printed, &["Warning: cannot check that the held node 1"]);
}

async fn a_recovered_node_may_start(operator: &Operator) {
    answer_with_voters(operator, &[1]).await;
    let printed = operator.ok(&format!("{WITH_EXEC} deploy --dry-run")).await;
    assert_has(&printed, &[EXPOSED_KEY, "passes the checks"]);

    // A pod that cannot be asked would add a warning.
    assert_has(&printed, &["Warning: the file was not compared with region us-central1"]);
    assert_eq!(printed.matches("Warning: ").count(), 1, "{printed}");
}

/// Lets the held pod report data with these voters.
async fn answer_with_voters(operator: &Operator, voters: &[u64]) {
    let survey = json!({"voters": [voters]});
    operator.answer_exec(&format!("{} recover*) echo '{survey}';;", describes(1, true))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_region_is_deployed_before_the_others() {
    let Some(operator) = Operator::new().await else { return };
    operator.add_region();
    operator.ok("generate --new && by_hand --set-json 'hold=[1]'").await;

    let shown = operator.ok("deploy --force").await;
    let position = |text| shown.find(text).expect(&shown);
    assert!(
        position("The plan for region us-central1") < position("The plan for region eu-west1"),
        "{shown}"
    );
    assert!(position("region/us-central1 installed") < position("region/eu-west1 installed"), "{shown}");
}
