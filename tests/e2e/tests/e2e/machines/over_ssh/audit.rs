//! `pi cluster audit` reads the trails of present and removed nodes, and hides no gap.

use std::fs;

use pi_e2e::files::{files_below, paths_below};
use pi_e2e::generated::THREE_NODES;
use pi_e2e::ssh::{Fault, Machines};
use pi_e2e::{CommandOutput, Exit, assert_has, eventually};
use serde_json::Value;

use super::{PATIENTLY, create, formed, run};

const SETTINGS: &str = "settings.audit.anchor_every_s = 1";

async fn audit(machines: &Machines, options: &str, code: Exit) -> CommandOutput {
    let ran = machines.run(format!("audit {PATIENTLY} {options}").trim_end()).await;
    assert_eq!(ran.code, code, "pi cluster audit {options}:\n{}", ran.err);
    ran
}

/// This member of each record, without repetitions in a row.
fn column(ran: &CommandOutput, member: &str) -> Vec<Value> {
    let records = ran.out.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let mut values = Vec::from_iter(records.map(|record| record[member].clone()));
    values.dedup();
    values
}

#[tokio::test]
async fn the_trails_of_removed_nodes_are_printed_and_verified_and_each_gap_has_an_exit_code() {
    let Some((machines, alice)) = formed(&format!("{THREE_NODES}\n{SETTINGS}")).await else { return };
    let cluster = &machines.cluster;
    cluster.operator().eventually_ok(&["cluster", "transfer-leader", "--to", "2"]).await;
    create(&alice, "second").await;
    alice.ok(&["secret", "get", "second", "--reveal"]).await;
    let has_head = || async {
        let report = audit(&machines, "--node 2", Exit::Success).await.err;
        (report.contains("confirm it up to record") && !report.contains("up to record 1\n")).then_some(())
    };
    eventually("the other nodes have a later head of node 2", has_head).await.unwrap();

    // Node 4 takes the machine of node 2, and the machine of node 3 leaves the file.
    cluster.write_file(&format!("nodes = {{ 1 = '@1', 4 = '@2' }}\nremoved = [2, 3]\n{SETTINGS}")).unwrap();
    let host = format!("--host {}", cluster.host(3));
    let save = format!("audit -f cluster.toml -r us-central1 --node 3 {host} >us-central1-node-3.jsonl`");
    assert_has(&run(&machines, "deploy", Exit::Success).await, &[&save]);
    machines.systemctl(3, "disable --now pi-region");

    let kept = cluster.root(2).join("var/lib/pi-region/.set-aside");
    let before = (files_below(&kept), files_below(&cluster.root(3).join("var/lib")));
    let ran = audit(&machines, "", Exit::Warned).await;
    assert_eq!(column(&ran, "node"), [1, 2, 4]);
    assert_has(&ran.err, &["no trail of the removed node 3 of us-central1", "--host HOST"]);

    let ran = audit(&machines, &format!("{host} --secret alice/default/second"), Exit::Success).await;
    assert_eq!(column(&ran, "action"), ["create_secret", "access_secret"]);
    assert_eq!(ran.err.matches(": whole, records 1 to ").count(), 4, "{}", ran.err);
    assert!(before == (files_below(&kept), files_below(&cluster.root(3).join("var/lib"))));

    assert_has(&audit(&machines, "--node 3", Exit::Error).await.err, &["no trail of this removed node"]);

    // An old clone's file lacks a node.
    let text = fs::read_to_string(cluster.file()).unwrap();
    cluster.write_file("nodes = { 1 = '@1', 4 = '@2' }\nremoved = [2]").unwrap();
    assert_has(&audit(&machines, "", Exit::Warned).await.err, &["node 3 of us-central1, which the other"]);
    fs::write(cluster.file(), text).unwrap();

    // A saved trail takes the place of its machine.
    let saved = audit(&machines, &format!("--node 3 {host}"), Exit::Success).await;
    fs::write(cluster.path("node-3.jsonl"), &saved.out).unwrap();
    let copy = "--copy node-3.jsonl";
    assert_eq!(column(&audit(&machines, copy, Exit::Success).await, "node"), [1, 2, 3, 4]);
    assert_has(&audit(&machines, "--copy formed", Exit::Error).await.err, &["formed has no audit trail"]);

    let down = machines.inject(1, Fault::DisconnectsAt("describe"));
    let ran = audit(&machines, copy, Exit::Partial).await;
    assert_eq!(column(&ran, "node"), [2, 3, 4]);
    assert_has(&ran.err, &["cannot connect with ssh", "error: node 1 of us-central1: "]);
    audit(&machines, "--node 2", Exit::Warned).await;
    drop(down);

    // Like `kubectl exec`, this login loses the end of a trail, and exits with 0.
    let cut = r#"echo Welcome; case $SSH_ORIGINAL_COMMAND in *records*) SSH_ORIGINAL_COMMAND+=" </dev/null | sed '\$d'" ;; esac"#;
    let cutting = machines.inject(1, Fault::Profile(cut));
    assert_has(&audit(&machines, copy, Exit::Partial).await.err, &["broke before the trail's end"]);
    drop(cutting);

    // Node 2 has used another key than the one that the operator now has.
    fs::write(cluster.path("keys/regions/us-central1/audit-names.key"), "ab".repeat(32)).unwrap();
    let ran = audit(&machines, "--node 2 --secret alice/default/second", Exit::Warned).await;
    assert_has(&ran.err, &["another key"]);

    // The start of a trail is a valid chain, so only the heads show that its end is missing.
    let segment =
        paths_below(&kept).into_iter().find(|path| path.ends_with("audit-00000000000000000001.jsonl"));
    let (segment, first) = (segment.unwrap(), audit(&machines, "--node 2", Exit::Success).await.out);
    fs::write(segment, first.split_inclusive('\n').next().unwrap()).unwrap();
    let ran = audit(&machines, copy, Exit::Alarmed).await;
    assert_eq!(column(&ran, "node"), [1, 2, 3, 4]);
    assert_has(&ran.err, &["error: node 2 of us-central1: ", "was truncated: it ends at record 1"]);
}
