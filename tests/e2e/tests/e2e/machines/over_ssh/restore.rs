//! `pi cluster restore`: its refusals, its interruptions, and two restores in a row.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use pi_e2e::generated::{GATEWAY, ONE_NODE, THREE_NODES};
use pi_e2e::ssh::{Fault, Machines};
use pi_e2e::{Exit, assert_has};

use super::{
    CONFIRMED, RESTORE, TWO_NODES, assert_changes_nothing, back_up, create, formed, node_pids, run, secrets,
};
use crate::machines::phrases::{ADDS_RETIRED_KEY, NOT_STARTED, OPERATOR_UNCHECKED};

/// Lets the nodes notice a changed key file quickly.
const POLLS: &str = "settings.seal = { poll_ms = 200, poll_failing_ms = 200 }";

/// Writes the lines that a refusal has printed into the cluster file.
fn follow_advice(machines: &Machines, printed: &str) {
    let (_, lines) = printed.split_once("repeat the command:\n").expect(printed);
    machines.cluster.write_file(&format!("{lines}\n{POLLS}")).unwrap();
}

#[tokio::test]
async fn an_interrupted_restore_from_before_a_rotation_finishes_and_can_be_repeated() {
    let Some((machines, alice)) = formed(&format!("{TWO_NODES}\n{POLLS}")).await else { return };
    let cluster = &machines.cluster;
    back_up(&machines, "us.pibackup").await;
    create(&alice, "given-up").await;
    for step in ["add", "activate", "retire"] {
        cluster.pi_region(&["rotate", "seal-key", step, "cluster.toml"]).await.unwrap().succeeded();
        run(&machines, "deploy", Exit::Success).await;
    }
    let seal_keys = || fs::read_to_string(cluster.root(1).join("etc/pi-region/seal.keys")).unwrap();
    let keys_before = seal_keys();

    follow_advice(&machines, &assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await);
    let printed = assert_changes_nothing(&machines, RESTORE, Exit::Error).await;
    assert_has(&printed, &["tenant alice: 1 secret(s)", "changes after the backup are lost", "add --yes"]);
    assert_changes_nothing(&machines, &format!("{CONFIRMED} --dry-run"), Exit::Success).await;

    // Each run gets one step further.
    for (machine, step) in
        [(2, "disable --now"), (1, "pi-region restore"), (2, "--set-aside 1,2 -"), (2, "enable --now")]
    {
        let _fault = machines.inject(machine, Fault::DisconnectsAt(step));
        let printed = run(&machines, CONFIRMED, Exit::Partial).await;
        assert_has(&printed, &[&format!("error: {}: ", cluster.host(machine))]);
        assert!(!printed.contains(NOT_STARTED) && !printed.contains(ADDS_RETIRED_KEY), "{printed}");
    }
    let fault = machines.inject(GATEWAY, Fault::DisconnectsAt("install"));
    assert_has(&run(&machines, CONFIRMED, Exit::Partial).await, &["nodes 3, 4"]);
    drop(fault);
    assert_has(
        &run(&machines, CONFIRMED, Exit::Success).await,
        &["region/us-central1 restored from us.pibackup"],
    );

    assert_eq!(secrets(&alice).await, ["first"]);
    assert_eq!(seal_keys(), keys_before, "the retired key must leave the nodes again");

    create(&alice, "later").await;
    let printed = assert_changes_nothing(&machines, CONFIRMED, Exit::Success).await;
    assert_has(&printed, &["an earlier run has restored this backup", "removed = [1, 2, 3, 4]"]);
    assert_has(&printed, &["restored from us.pibackup by an earlier run"]);
    assert_eq!(secrets(&alice).await, ["first", "later"]);
}

#[tokio::test]
async fn a_repeated_restore_still_fails_for_the_damaged_payloads() {
    let Some((machines, _)) = formed(ONE_NODE).await else { return };
    back_up(&machines, "us.pibackup").await;
    machines.cluster.write_file("nodes = { 2 = '@1' }\nremoved = [1]").unwrap();

    // The first run fails after it has restored the data.
    let fault = machines.inject(GATEWAY, Fault::DisconnectsAt("systemctl show"));
    assert_has(&run(&machines, CONFIRMED, Exit::Partial).await, &["node/2 has the backup's data"]);
    drop(fault);

    // The tests of `pi-region` show that it writes this number for a backup with such payloads.
    fs::write(machines.cluster.root(1).join("var/lib/pi-region/restored-damage"), "2").unwrap();
    assert_has(
        &run(&machines, CONFIRMED, Exit::Partial).await,
        &["by an earlier run", "is restored, but 2 of its payloads do not open"],
    );
}

#[tokio::test]
async fn two_restores_keep_all_earlier_data_and_stop_the_old_nodes_of_other_machines() {
    let Some((machines, alice)) = formed(THREE_NODES).await else { return };
    let cluster = &machines.cluster;
    back_up(&machines, "us.pibackup").await;
    create(&alice, "second").await;
    back_up(&machines, "later.pibackup").await;

    cluster.write_file("nodes = { 4 = '@1', 5 = '@4' }\nremoved = [1, 2, 3]").unwrap();
    let unreachable = machines.inject(3, Fault::DisconnectsAt("describe"));
    assert_has(
        &assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await,
        &["the old node 3", "cannot stop it"],
    );
    drop(unreachable);

    // In the emergency, the operator has edited a node's configuration.
    let config = cluster.root(1).join("etc/pi-region.toml");
    fs::write(&config, fs::read_to_string(&config).unwrap() + "# by hand\n").unwrap();
    assert_has(&assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await, &["with `--take-over`"]);

    let first = run(&machines, &format!("{CONFIRMED} --take-over"), Exit::Success).await;
    assert_eq!(node_pids(&machines)[1..], [None, None]);
    assert_eq!(secrets(&alice).await, ["first"]);

    let other = "restore -r us-central1 later.pibackup --yes";
    follow_advice(&machines, &assert_changes_nothing(&machines, other, Exit::Error).await);
    assert_has(&run(&machines, other, Exit::Success).await, &["nodes 6, 7"]);
    assert_eq!(secrets(&alice).await, ["first", "second"]);
    for node in ["node-1", "node-4"] {
        let kept = cluster.root(1).join("var/lib/pi-region/.set-aside").join(node);
        assert!(kept.join("marker.json").exists() && kept.join("db").exists(), "{node}");
    }

    let earlier = "earlier nodes are missing: node 1, node 2, node 3, node 4, node 5. ";
    assert_has(&alice.ends(&["secret", "audit", "second"], Exit::Success).await.err, &[earlier]);
    let (_, advice) = first.split_once("audit -f cluster.toml ").expect(&first);
    let of_all_nodes = advice.split(" >").next().unwrap().replace(" --node ID", "");
    let search = format!("audit {of_all_nodes} --secret alice/default/second");
    let printed = run(&machines, &search, Exit::Success).await;
    assert_has(&printed, &["create_secret"]);
    assert_eq!(printed.matches(": whole, ").count(), 7, "{printed}");
}

#[tokio::test]
async fn a_restore_refuses_the_backup_and_the_machine_of_another_cluster_with_the_same_names() {
    let Some((machines, _)) = formed(ONE_NODE).await else { return };
    let cluster = &machines.cluster;
    back_up(&machines, "us.pibackup").await;

    // Another team's keys, and a file that names this cluster's machine by mistake.
    let seal_keys = cluster.path("keys/regions/us-central1/seal.keys");
    let own_seal_keys = fs::read(&seal_keys).unwrap();
    for name in ["keys", "formed", "hosts"] {
        fs::remove_dir_all(cluster.path(name)).unwrap();
    }
    fs::remove_file(cluster.path("config")).unwrap();
    cluster.write_file("nodes = { 2 = '@1' }\nremoved = [1]").unwrap();
    cluster.generate(&["--new"]).await.unwrap().succeeded();
    assert_has(
        &assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await,
        &["from another installation"],
    );

    fs::write(&seal_keys, own_seal_keys).unwrap();
    assert_has(&assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await, &["trusts another CA"]);
}

#[tokio::test]
async fn the_printed_steps_undo_a_wrong_restore() {
    let Some((machines, alice)) = formed(ONE_NODE).await else { return };
    let cluster = &machines.cluster;
    back_up(&machines, "us.pibackup").await;
    create(&alice, "later").await;

    // A damaged marker is no obstacle.
    fs::write(cluster.root(1).join("var/lib/pi-region/marker.json"), "").unwrap();
    follow_advice(&machines, &run(&machines, CONFIRMED, Exit::Error).await);
    let printed = run(&machines, CONFIRMED, Exit::Success).await;
    assert_has(&printed, &["still serves", "delete its saved backup", "delete `.set-aside`"]);
    assert!(!printed.contains(OPERATOR_UNCHECKED), "{printed}");
    assert_has(&printed, &["may not have found every revocation"]);
    assert_eq!(secrets(&alice).await, ["first"]);

    let saved = printed.lines().find_map(|line| line.strip_prefix("region/us-central1 saved: ")).unwrap();
    assert_eq!(fs::metadata(saved).unwrap().mode() & 0o777, 0o600);
    assert!(!Path::new(saved).starts_with(cluster.path("")));

    let (_, advice) = printed.split_once(&format!("-r us-central1 {saved}`:\n")).expect(&printed);
    cluster.write_file(&Vec::from_iter(advice.lines().take(2)).join("\n")).unwrap();
    run(&machines, &format!("restore -r us-central1 {saved} --yes"), Exit::Success).await;
    assert_eq!(secrets(&alice).await, ["first", "later"]);
}
