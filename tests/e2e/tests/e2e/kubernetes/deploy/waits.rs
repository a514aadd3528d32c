//! What the commands show while they wait, and what they leave behind.

use pi_e2e::{Exit, assert_has};
use serde_json::json;

use super::operator::Operator;
use super::stand_ins::REFUSE_POD;

const HOOKS: &str = "kubectl -n $NS get jobs -l app=pi-check -o name";
const WITH_HOOK: &str = "pi cluster deploy -f cluster.toml --chart $CHART";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_installation_fails_for_a_refused_pod_or_a_missing_image_but_not_for_an_unready_pod() {
    let Some(operator) = Operator::installed().await else { return };
    for id in [2, 3] {
        operator.start_pod(id).await;
        operator.set_pod_status(id, json!({"conditions": null})).await;
    }
    let waiting = json!({"reason": "ImagePullBackOff", "message": "not found"});
    operator
        .set_pod_status(2, json!({"containerStatuses": [{"name": "node", "state": {"waiting": waiting}}]}))
        .await;

    let refused = operator.run(&format!("OBJECT=statefulset/pi-node-1 {REFUSE_POD} deploy")).await;
    assert_eq!(refused.code, Exit::Partial);
    let error = "error: region us-central1 is installed, but its pods cannot start:\n\
                 - statefulset/pi-node-1 gets no pod: exceeded quota: team\n\
                 - pod/pi-node-2-0 has not started: ImagePullBackOff not found\n\
                 Remove the cause, and run `pi cluster deploy -f cluster.toml -r us-central1`\n";

    // The name of the rollout's Job differs in each installation.
    let lines = refused.err.split_inclusive('\n').filter(|line| !line.starts_with("- job/pi-rollout-"));
    assert_has(&String::from_iter(lines), &[error]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hook_without_a_pod_shows_its_cause_and_does_not_outlive_the_command() {
    let Some(operator) = Operator::installed().await else { return };
    let gave_up = operator.ok(&format!("{WITH_HOOK} --wait 1s || echo exit $?")).await;
    assert_has(&gave_up, &["no progress", "the chart's hook has not started", "has no pod yet", "exit 3"]);
    assert_has(&gave_up, &["waiting for the pod of the chart's hook to start"]);
    assert_eq!(operator.run(HOOKS).await.out, "");

    // The test of a login plugin on a terminal sends Ctrl-C.
    for signal in ["TERM", "HUP"] {
        let interrupted = operator
            .ok(&format!(
                ": >~/log; {WITH_HOOK} &>>~/log &
                 await() {{ until grep -q \"$1\" ~/log; do kill -0 $!; sleep 0.1; done; }}
                 await 'hook to start'; OBJECT=$({HOOKS})
                 {REFUSE_POD}
                 await 'gets no pod: exceeded quota: team'
                 kill -{signal} $!; wait $! || echo exit $?; cat ~/log"
            ))
            .await;
        assert_has(&interrupted, &["error: interrupted", "A rollout that has begun continues", "exit 3"]);
        assert_eq!(operator.run(HOOKS).await.out, "", "{signal}");
    }

    // A pending revision would block later upgrades.
    let revisions =
        "kubectl -n $NS get secrets -l owner=helm -o jsonpath='{.items[*].metadata.labels.status}'";
    assert_eq!(operator.ok(revisions).await, "deployed failed failed failed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_that_a_colleague_has_overtaken_leaves_her_hook() {
    let Some(operator) = Operator::installed().await else { return };
    let helm_after_colleague = format!(
        r#"#!/bin/bash
        PATH=${{PATH#*:}}
        if [[ $1 = upgrade && $* != *--dry-run* ]]; then
            helm "$@" &>/dev/null & echo $! >~/colleague
            until [ "$({HOOKS})" ]; do kill -0 $! || exit; sleep 1; done
        fi
        exec helm "$@""#
    );
    std::fs::write(operator.in_home("helm"), helm_after_colleague).unwrap();

    let overtaken = operator.run(&format!("chmod +x ~/helm; PATH=~:$PATH {WITH_HOOK}")).await;
    let hooks = operator.ok(&format!("{HOOKS}; kill $(<~/colleague)")).await;
    assert_has(&overtaken.err, &["another operation"]);
    assert_has(&hooks, &["job.batch/pi-check"]);
}
