//! A command acts only on the cluster of its file, although others have the same names.

use std::fs;
use std::process::Command;

use pi_e2e::command::succeed;
use pi_e2e::files::files_below;
use pi_e2e::generated::{GATEWAY, ONE_NODE, THREE_NODES};
use pi_e2e::ssh::{Fault, Machines};
use pi_e2e::{Exit, Generated, assert_has};

use super::{
    CONFIRMED, TWO_NODES, assert_changes_nothing, back_up, create, formed, node_pids, run, secrets,
    write_with_gateways,
};

const UNREADABLE: &str = "its members cannot be read";

fn shell(machines: &Machines, line: &str) {
    succeed(Command::new("sh").args(["-ec", line]).current_dir(machines.cluster.path("")));
}

#[tokio::test]
async fn the_configuration_of_a_cluster_with_the_same_name_is_refused() {
    let Some((machines, _)) = formed(ONE_NODE).await else { return };
    back_up(&machines, "us.pibackup").await;
    let other = Generated::started(ONE_NODE).await.unwrap();
    other.form().await.unwrap();
    let config = other.path("config");

    let state = || {
        (files_below(&machines.cluster.path("")), node_pids(&machines), machines.pid(GATEWAY, "pi-gateway"))
    };
    let before = state();
    for command in ["deploy", "deploy --dry-run", "restart", "restart --gateways", "apply", "form", CONFIRMED]
    {
        let ran = machines.run_with(command, &[("PI_CONFIG", &config)]).await;
        assert_has(&ran.err, &[&format!("PI_CONFIG={} leads to another cluster", config.display())]);
        assert!(ran.code == Exit::Error && state() == before, "{command}: {ran:#?}");
    }
}

#[tokio::test]
async fn a_restore_on_spare_machines_neither_stops_nor_captures_production() {
    let Some((machines, alice)) = formed(TWO_NODES).await else { return };
    let cluster = &machines.cluster;
    back_up(&machines, "us.pibackup").await;
    create(&alice, "later").await;
    let late = cluster.path("../late.yaml");
    let line = format!("credential create late --operator -r us-central1 --output {}", late.display());
    cluster.operator().line(&line, Exit::Success).await;
    shell(&machines, "cp -a . ../production");

    write_with_gateways(&machines, &[GATEWAY + 1], "nodes = { 3 = '@4' }\nremoved = [1, 2]");
    assert_has(
        &assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await,
        &["looks like a drill", "--drill`"],
    );
    fs::remove_file(cluster.path("config")).unwrap();
    let no_login = [1, 2].map(|machine| machines.inject(machine, Fault::Profile("exit 255")));
    assert_has(&assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await, &["looks like a drill"]);
    drop(no_login);

    // One node without a majority serves nothing, so the restore stops it.
    machines.systemctl(1, "stop pi-region");
    run(&machines, CONFIRMED, Exit::Success).await;
    assert_eq!(node_pids(&machines), [None, None, None]);
    for machine in [1, 2] {
        machines.systemctl(machine, "enable --now pi-region");
    }
    assert_eq!(secrets(&alice).await, ["first", "later"]);

    // The spare gateway serves a region of that name, but not production's.
    write_with_gateways(&machines, &[GATEWAY + 1], "nodes = { 4 = '@4' }\nremoved = [1, 2, 3]");
    assert_has(&assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await, &["looks like a drill"]);

    // Neither a new clone nor an operator of production alone can read that region's members.
    fs::remove_file(cluster.path("config")).unwrap();
    assert_has(&assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await, &[UNREADABLE]);
    let before = node_pids(&machines);
    for (config, refusal) in
        [(late, UNREADABLE), (cluster.path("../production/config"), "looks like a drill")]
    {
        let ran = machines.run_with(CONFIRMED, &[("PI_CONFIG", &config)]).await;
        ran.exits(Exit::Error);
        assert!(ran.err.contains(refusal) && node_pids(&machines) == before, "{ran:#?}");
    }

    shell(&machines, "rm -r ./*; cp -a ../production/. .");
    cluster.write_file("nodes = { 3 = '@4' }\nremoved = [1, 2]").unwrap();
    assert_has(&assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await, &["removed = [1, 2, 3]"]);
    for id in [4, 3] {
        cluster.write_file(&format!("nodes = {{ 1 = '@1', 2 = '@2', {id} = '@4' }}")).unwrap();
        assert_has(
            &assert_changes_nothing(&machines, "deploy", Exit::Error).await,
            &["its node 3 has joined a Raft group"],
        );
    }

    // The advice works.
    machines.systemctl(4, "disable --now pi-region");
    shell(&machines, "rm -r ../machine-4/etc/pi-region ../machine-4/var/lib/pi-region/*");
    run(&machines, "deploy", Exit::Success).await;
    assert_eq!(secrets(&alice).await, ["first", "later"]);
}

#[tokio::test]
async fn a_real_restore_from_a_new_clone_needs_a_configuration_or_stopped_nodes() {
    let Some((machines, alice)) = formed(TWO_NODES).await else { return };
    let cluster = &machines.cluster;
    back_up(&machines, "us.pibackup").await;
    shell(&machines, "cp -a . ../production; rm config");

    // One of the two machines is kept, for which `generate` refuses the edited file.
    let edited = "nodes = { 3 = '@1' }\nremoved = [1, 2]";
    cluster.write_file(edited).unwrap();
    let printed = assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await;
    assert_has(&printed, &[UNREADABLE, "Add --config", "`systemctl disable --now pi-region`"]);
    assert_has(&printed, &["`pi-region generate cluster.toml`", "as it was before your edit"]);

    let printed =
        run(&machines, &format!("{CONFIRMED} --dry-run --config ../production/config"), Exit::Success).await;
    assert_has(&printed, &["still serves", "would be restored"]);

    cluster.write_file(TWO_NODES).unwrap();
    cluster.generate(&[]).await.unwrap().succeeded();
    cluster.write_file(edited).unwrap();
    assert_has(
        &run(&machines, &format!("{CONFIRMED} --dry-run"), Exit::Success).await,
        &["would be restored"],
    );
    shell(&machines, "rm config");

    for machine in [1, 2] {
        machines.systemctl(machine, "disable --now pi-region");
    }
    run(&machines, CONFIRMED, Exit::Success).await;
    assert_eq!(secrets(&alice).await, ["first"]);
}

#[tokio::test]
async fn a_restore_ignores_the_node_of_another_cluster_at_an_old_address() {
    let Some((machines, alice)) = formed(THREE_NODES).await else { return };
    let cluster = &machines.cluster;
    back_up(&machines, "us.pibackup").await;

    machines.systemctl(3, "stop pi-region");
    fs::remove_dir_all(cluster.root(3)).unwrap();
    shell(&machines, "cp -a . ../production; rm -r ./*");
    write_with_gateways(&machines, &[3], "nodes = { 1 = '@3' }");
    run(&machines, "deploy --new", Exit::Success).await;
    let foreign = machines.pid(3, "pi-region");

    shell(&machines, "rm -r ./*; cp -a ../production/. .");
    cluster.write_file("nodes = { 4 = '@1' }\nremoved = [1, 2, 3]").unwrap();
    assert_has(&run(&machines, CONFIRMED, Exit::Success).await, &["has another CA or region than node 3"]);
    assert_eq!(machines.pid(3, "pi-region"), foreign);
    assert_eq!(secrets(&alice).await, ["first"]);
}
