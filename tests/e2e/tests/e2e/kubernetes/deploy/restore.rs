//! `pi cluster restore` for a region whose servers run as processes beside the control plane. No
//! pod runs, so no restore ends. `admission` tests what the command asks Kubernetes first.

use pi_e2e::{Exit, US, assert_has, in_sandbox};

use super::operator::{Operator, serving_region};
use super::stand_ins::{WITH_EXEC, describes};

/// The lines of the cluster file for the restore, as the command suggests them.
const NEW_IDS: &str = "  nodes = [2]\n  removed = [1]";
const IS_DOWN: &str = "The region is down.";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_is_checked_saves_the_old_region_and_keeps_its_hold_after_a_failure() {
    in_sandbox(async |sandbox| {
        let (mut region, operator) = serving_region(sandbox, &[1]).await;
        operator
            .ok("export PI_CONFIG=config
                 pi credential create early --tenant acme --role pull --output ~/early
                 pi credential create late --tenant acme --role pull --output ~/late
                 pi cluster backup --output us.pibackup")
            .await;

        it_needs_new_ids_the_right_installation_and_a_confirmation(&operator).await;
        operator.ok("cp -a . ~/directory").await;
        it_saves_the_revocations_until_the_old_nodes_stop(&operator).await;
        operator.ok("find . -mindepth 1 -delete && cp -a ~/directory/. .").await;
        it_saves_the_region_holds_the_new_node_and_shows_the_way_back(&operator).await;

        region.stop(US);
        it_keeps_the_hold_if_the_pod_gets_no_data(&operator).await;
        it_brings_back_a_replaced_ca_with_force(&operator).await;
        it_waits_for_a_silent_new_node_only_if_that_could_ever_start(&operator).await;
    })
    .await;
}

async fn it_needs_new_ids_the_right_installation_and_a_confirmation(operator: &Operator) {
    operator.refused("restore us.pibackup --yes", &[NEW_IDS]).await;
    operator.edit("nodes = [1]", NEW_IDS);

    // Staging has the same names and ids, but other keys.
    operator
        .ok("mkdir ~/staging && cp cluster.toml ~/staging && cd ~/staging && generate --new && apply_secrets")
        .await;
    operator.refused("restore us.pibackup --yes", &["belongs to another installation"]).await;
    operator.ok("apply_secrets").await;

    operator.refused("restore us.pibackup", &["the restore was not confirmed"]).await;
}

/// With GitOps, the command changes only the operator's directory until it sees the commit.
async fn it_saves_the_revocations_until_the_old_nodes_stop(operator: &Operator) {
    operator.ok("pi --config config credential disable acme:early").await;
    operator.edit(NEW_IDS, &format!("{NEW_IDS}\nkubernetes.gitops = true"));
    let restore = "pi cluster restore -f cluster.toml -r us-central1 --chart $CHART us.pibackup --yes";

    let before = operator.versions().await;
    let unsaved = operator.run(&format!("XDG_STATE_HOME=$PWD/us.pibackup {restore}")).await;
    assert_has(&unsaved.err, &["no backup of it can be saved", "--force"]);
    assert_eq!(operator.versions().await, before);

    // The old nodes serve while the command waits for the first commit.
    let waited = operator
        .ok(&format!(
            "touch ~/log; {restore} >>~/log 2>&1 &
             await() {{ until [ $(grep -c \"$2\" ~/log) -ge $1 ]; do kill -0 $! || exit; sleep 0.2; done; }}
             trap 'kill $!; wait $! || true; cat ~/log' EXIT
             await 1 'waiting for a commit'
             pi --config config credential delete acme:late
             await 2 'us-central1 saved: '"
        ))
        .await;
    assert_has(&waited, &["(acme:early) comes back disabled"]);

    let saved = "--saved-dir ~/.local/state/pi/before-restore/us-central1";
    let report =
        operator.ok(&format!("pi-region describe amended {saved} us.pibackup </dev/null >~/copy")).await;
    assert_has(&report, &[r#""principal":"late","text":"comes back disabled""#]);

    let cut = "mkdir cut && head -c 9 us.pibackup >cut/us.pibackup && pi-region describe amended";
    let report = operator
        .ok(&format!("{cut} --saved-dir cut --just-saved cut/us.pibackup us.pibackup </dev/null"))
        .await;
    assert_has(&report, &[r#""just_saved_failure":"cut/us.pibackup"#]);
}

async fn it_saves_the_region_holds_the_new_node_and_shows_the_way_back(operator: &Operator) {
    let stranded = operator.run("WAIT=10s restore us.pibackup --yes").await;
    assert_eq!(stranded.code, Exit::Partial, "{stranded:#?}");
    assert_has(
        &format!("{}{}", stranded.out, stranded.err),
        &["region/us-central1 saved: ", "nodes = [3]", "Save a new copy of keys"],
    );

    assert_has(&stranded.err, &["pi-node-2-0 is not ready", "statefulset/pi-node-2 has no pod yet", IS_DOWN]);
    assert_has(&stranded.err, &["write `nodes = [1]` and `removed = [2]`", "--hold 1`"]);
}

async fn it_keeps_the_hold_if_the_pod_gets_no_data(operator: &Operator) {
    operator.start_pod(2).await;
    for (exec, cause) in [
        ("*) echo pods is forbidden >&2; exit 1;;".to_owned(), "pods is forbidden"),
        (format!("{} restore*) exit 0;;", describes(2, false)), "reports no restored data"),
    ] {
        operator.answer_exec(&exec).await;
        let failed = operator.run(&format!("{WITH_EXEC} WAIT=1s restore us.pibackup --yes")).await;
        assert_has(&failed.err, &[cause, IS_DOWN]);
        let of_nodes = Vec::from_iter(failed.out.lines().filter(|line| line.starts_with("node/")));
        assert_eq!(of_nodes, ["node/2 is held in the pod pi-node-2-0"]);

        let containers = "kubectl -n $NS get statefulset pi-node-2 -o jsonpath='{..containers[*].name}'";
        assert_eq!(operator.ok(containers).await, "held");
    }
    operator.kube.delete(&operator.api("pods/pi-node-2-0")).await.unwrap();
}

async fn it_brings_back_a_replaced_ca_with_force(operator: &Operator) {
    operator
        .ok("cp -a keys config ~
             for step in add activate retire; do rotate ca $step; done
             apply_secrets
             rm -r keys && mv ~/keys ~/config .")
        .await;

    let overridden = r#"--force overrides the check "earlier CA": keys is outdated"#;
    let shown = operator.ok("WAIT=1s restore us.pibackup --dry-run --force").await;
    assert_has(&shown, &[overridden, "retired CA", "would be restored"]);
}

async fn it_waits_for_a_silent_new_node_only_if_that_could_ever_start(operator: &Operator) {
    // The new id is applied without `hold` and without its Secret, as by an early commit.
    operator.ok("generate --backup us.pibackup && by_hand && kubectl -n $NS delete secret pi-node-2").await;
    let restore = "WAIT=1s restore us.pibackup --dry-run";
    assert_has(&operator.ok(restore).await, &["would be restored"]);

    operator.ok("apply_secrets").await;
    operator.refused(restore, &["pi-node-2-0 does not answer, and may have restored data"]).await;
}
