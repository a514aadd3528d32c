//! What the commands show while they wait, what they leave behind, and when a hold ends.

use pi_e2e::{Exit, US, assert_has, in_sandbox};
use serde_json::json;

use super::operator::{Operator, serving_region};
use super::stand_ins::{REFUSE_POD, WITH_EXEC, describes};

const HOOKS: &str = "kubectl -n $NS get jobs -l app=pi-check -o name";
const WITH_HOOK: &str = "pi cluster deploy -f cluster.toml --chart $CHART";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_installation_names_a_pending_pod_and_fails_for_a_refused_one_or_a_missing_image() {
    let Some(operator) = Operator::new().await else { return };
    assert_has(&operator.ok("deploy --new").await, &["statefulset/pi-node-1 has no pod yet", "installed"]);

    let refused = operator.run(&format!("OBJECT=statefulset/pi-node-1 {REFUSE_POD} deploy")).await;
    assert_eq!(refused.code, Exit::Partial);
    assert_has(&refused.err, &["cannot start", "statefulset/pi-node-1 gets no pod: exceeded quota: team"]);

    operator.start_pod(1).await;
    operator.set_pod_status(1, json!({"conditions": null})).await;
    operator.ok("deploy").await;

    let container = json!({"name": "node", "state": {"waiting": {"reason": "ImagePullBackOff"}}});
    operator.set_pod_status(1, json!({"containerStatuses": [container]})).await;
    let mistyped = operator.run("deploy").await;
    assert_eq!(mistyped.code, Exit::Partial);
    assert_has(&mistyped.err, &["pod/pi-node-1-0 has not started: ImagePullBackOff"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hook_without_a_pod_shows_its_cause_and_does_not_outlive_the_command() {
    let Some(operator) = Operator::installed().await else { return };
    let gave_up = operator.ok(&format!("{WITH_HOOK} --wait 1s || echo exit $?")).await;
    assert_has(&gave_up, &["no progress", "the chart's hook has not started", "has no pod yet", "exit 3"]);
    assert_has(&gave_up, &["waiting for the pod of the chart's hook to start"]);
    assert_eq!(operator.run(HOOKS).await.out, "");

    // Job control keeps the shell from ignoring SIGINT in the background.
    for signal in ["INT", "TERM", "HUP"] {
        let interrupted = operator
            .ok(&format!(
                "set -m; {WITH_HOOK} &>~/log &
                 until OBJECT=$({HOOKS} | grep .); do kill -0 $!; sleep 0.1; done
                 {REFUSE_POD}
                 until grep -q 'gets no pod: exceeded quota: team' ~/log; do kill -0 $!; sleep 0.1; done
                 kill -{signal} $!; wait $! || echo exit $?; cat ~/log"
            ))
            .await;
        assert_has(&interrupted, &["error: interrupted", "A rollout that has begun continues", "exit 3"]);
        assert_eq!(operator.run(HOOKS).await.out, "", "{signal}");
    }
    // Helm has left no pending revision.
    operator.ok("deploy").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_that_a_colleague_has_overtaken_leaves_her_hook() {
    let Some(operator) = Operator::installed().await else { return };
    let helm_after_colleague = format!(
        r#"#!/bin/bash
        PATH=${{PATH#*:}}
        if [[ $1 = upgrade && $* != *--dry-run* ]]; then
            helm "$@" &>/dev/null & echo $! >~/colleague
            until [ "$({HOOKS})" ]; do kill -0 $! || exit; sleep 0.1; done
        fi
        exec helm "$@""#
    );
    std::fs::write(operator.in_home("helm"), helm_after_colleague).unwrap();

    let overtaken = operator.run(&format!("chmod +x ~/helm; PATH=~:$PATH {WITH_HOOK}")).await;
    let hooks = operator.ok(&format!("{HOOKS}; kill $(<~/colleague)")).await;
    assert_has(&overtaken.err, &["another operation"]);
    assert_has(&hooks, &["job.batch/pi-check"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hold_ends_only_for_a_recovered_node_or_one_that_cannot_be_asked() {
    let Some(operator) = Operator::installed().await else { return };
    operator.edit("[1, 2, 3]", "[1, 4, 5]\nremoved = [2, 3]");
    operator.run("deploy --hold 1").await;
    operator.start_pod(1).await;
    let steps = operator.ok("deploy --hold 1").await;
    assert_has(&steps, &["pi-region.toml`", "pi-region.toml --accept-loss`", "Start the region"]);

    let (deploy, dry_run) = (format!("{WITH_EXEC} deploy"), format!("{WITH_EXEC} deploy --dry-run"));
    let with_voters =
        |voters| format!("{} recover*) echo '{}';;", describes(1, true), json!({"voters": [voters]}));
    operator.answer_exec(&describes(1, false)).await;
    operator.refused(&deploy, &["none of them is in `nodes` and runs with data"]).await;
    operator.answer_exec(&with_voters(vec![1, 2, 3])).await;
    operator.refused(&deploy, &["not recovered yet", "--accept-loss`"]).await;
    operator.ok(&format!("{dry_run} --force")).await;

    operator.answer_exec(&with_voters(vec![1])).await;
    assert!(!operator.ok(&dry_run).await.contains("cannot check"));

    // Voters that are still in `nodes` count while they start, but not if their pods cannot run.
    operator.answer_exec(&with_voters(vec![1, 4, 5])).await;
    operator.ok(&dry_run).await;
    for id in [4, 5] {
        operator.start_pod(id).await;
        let conditions = json!([{"type": "PodScheduled", "status": "False"}]);
        operator.set_pod_status(id, json!({"conditions": conditions})).await;
    }
    operator.refused(&deploy, &["not recovered yet", "The nodes [4, 5]", "--hold 1`"]).await;

    for unanswered in ["*) echo forbidden >&2; exit 1;;", "*) exit 0;;"] {
        operator.answer_exec(unanswered).await;
        assert_has(&operator.ok(&dry_run).await, &["cannot check that the held node 1"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_region_is_deployed_before_the_others() {
    let Some(operator) = Operator::installed().await else { return };
    let other =
        format!("[regions.eu-west1]\nnodes = [1]\nkubernetes.namespace = '{}-eu'\n", operator.namespace);
    operator
        .edit("' }]\n", &format!("' }}, {{ host = '127.0.0.1.invalid', region = 'eu-west1' }}]\n{other}"));
    operator.ok("deploy --new").await;
    operator.run("deploy -r us-central1 --hold 1").await;

    let shown = operator.run("deploy --force").await.printed();
    let plan_of = |region| shown.find(&format!("The plan for region {region}")).expect(&shown);
    assert!(plan_of("us-central1") < plan_of("eu-west1"), "{shown}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_git_would_take_stops_a_forced_deployment_but_no_recovery() {
    let Some(operator) = Operator::installed().await else { return };
    operator
        .ok("cp keys/ca/ca.crt trusted.crt
             pi --config config config set-cluster pi --certificate-authority trusted.crt
             cat keys/ca/ca.key >>trusted.crt")
        .await;
    let exposed = "trusted.crt contains a private key";
    operator.refused("deploy --force", &[exposed]).await;

    operator.edit("[1, 2, 3]", "[1, 4, 5]\nremoved = [2, 3]");
    operator.run("deploy --hold 1").await;
    operator.start_pod(1).await;
    assert_has(&operator.ok("deploy --hold 1").await, &[exposed, "node/1 is held"]);

    operator.answer_exec(&format!(r#"{} recover*) echo '{{"voters": [[1]]}}';;"#, describes(1, true))).await;
    let ended = operator.ok(&format!("{WITH_EXEC} deploy --dry-run")).await;
    assert_has(&ended, &[exposed, "passes the checks"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_that_fails_after_the_old_nodes_have_stopped_keeps_its_hold_and_shows_the_way_back() {
    in_sandbox(async |sandbox| {
        let (mut region, operator) = serving_region(sandbox).await;
        operator.ok("pi --config config cluster backup --output us.pibackup").await;
        operator.edit("nodes = [1, 2, 3]", "nodes = [4, 5, 6]\nremoved = [1, 2, 3]");
        region.stop(US);

        let restore = "WAIT=1s restore us.pibackup --yes";
        let way_back = ["write `nodes = [1, 2, 3]` and `removed = [4, 5, 6]`", "--hold 1`"];
        let stranded = operator.run(restore).await.err;
        assert_has(&stranded, &["statefulset/pi-node-4 has no pod yet", "The region is down."]);
        assert_has(&stranded, &way_back);

        operator.start_pod(4).await;
        for (exec, cause) in [
            ("*) echo pods is forbidden >&2; exit 1;;".to_owned(), "pods is forbidden"),
            (format!("{} restore*) exit 0;;", describes(4, false)), "reports no restored data"),
        ] {
            operator.answer_exec(&exec).await;
            let failed = operator.run(&format!("{WITH_EXEC} {restore}")).await.printed();
            assert_has(&failed, &[cause, "The region is down."]);
            assert!(!failed.contains("hold=[]") && !failed.contains("has the backup's data"), "{failed}");
        }
    })
    .await;
}
