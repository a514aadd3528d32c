//! A repeated `pi cluster restore`, while machines die or the old nodes return. Each test follows
//! the command's advice.

use std::fs;

use pi_e2e::generated::GATEWAY;
use pi_e2e::ssh::{Fault, Machines};
use pi_e2e::{Exit, Pi, assert_has};

use super::{
    CONFIRMED, RESTORE, TASKS, assert_changes_nothing, back_up, create, formed_with_gateways, node_pids, run,
    secrets, write_with_gateways,
};

const OLD: &str = "nodes = { 1 = '@1' }";
const NEW: &str = "nodes = { 2 = '@2' }\nremoved = [1]";
const DEAD: Fault<'_> = Fault::Profile("exit 255");
const SERVES_AGAIN: &str = "the old region us-central1 serves again";
/// What every advice to write new ids must say.
const COST: [&str; 2] =
    ["lose every change after the backup", "cluster deploy -f cluster.toml -r us-central1`"];

/// A region on machine 1 with these gateways, and its backup with the secret `first`.
async fn backed_up(gateways: &[u8]) -> Option<(Machines, Pi)> {
    let (machines, alice) = formed_with_gateways(gateways, OLD).await?;
    back_up(&machines, "us.pibackup").await;
    Some((machines, alice))
}

/// A restore onto machine 2 was interrupted before the gateway got its new file. The restored node
/// runs, but the old one has returned, and has stored the secret `later`.
async fn old_region_has_returned() -> Option<(Machines, Pi)> {
    let (machines, alice) = backed_up(&[GATEWAY]).await?;
    machines.systemctl(1, "stop pi-region");
    machines.cluster.write_file(NEW).unwrap();

    let faults = [(2, "enable --now"), (GATEWAY, "--replace-seal-keys -")]
        .map(|(machine, call)| machines.inject(machine, Fault::DisconnectsAt(call)));
    assert_has(&run(&machines, CONFIRMED, Exit::Partial).await, &["node/2 has the backup's data"]);
    drop(faults);

    for machine in [1, 2] {
        machines.systemctl(machine, "enable --now pi-region");
    }
    create(&alice, "later").await;
    Some((machines, alice))
}

/// The lines `nodes` and `removed` that a command has printed.
fn printed_ids(printed: &str) -> String {
    let is_wanted = |line: &&str| line.starts_with("  nodes = ") || line.starts_with("  removed = ");
    Vec::from_iter(printed.lines().filter(is_wanted)).join("\n")
}

#[tokio::test]
async fn a_dead_machine_leads_to_no_second_restore() {
    let Some((machines, alice)) = backed_up(&[GATEWAY]).await else { return };
    let cluster = &machines.cluster;
    assert_has(&run(&machines, CONFIRMED, Exit::Error).await, &COST);

    cluster.write_file("nodes = { 2 = '@1', 3 = '@2', 4 = '@3' }\nremoved = [1]").unwrap();
    machines.systemctl(1, "stop pi-region");
    let interrupted = machines.inject(3, Fault::DisconnectsAt("--set-aside 1 -"));
    assert_has(&run(&machines, CONFIRMED, Exit::Partial).await, &["node/2 has the backup's data"]);
    drop(interrupted);
    create(&alice, "later").await;

    let _dead = machines.inject(3, DEAD);
    let printed = assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await;
    assert_has(&printed, &[&format!("error: {}: ", cluster.host(3)), "If a machine is lost, name another"]);
    assert_eq!(printed_ids(&printed), "");

    cluster.write_file("nodes = { 2 = '@1', 3 = '@2', 4 = '@4' }\nremoved = [1]").unwrap();
    assert_has(&run(&machines, RESTORE, Exit::Success).await, &COST);
    assert_eq!(secrets(&alice).await, ["first", "later"]);

    // Only the first machine shows that the backup was restored.
    machines.systemctl(1, "stop pi-region");
    cluster.write_file("nodes = { 3 = '@2', 4 = '@4', 5 = '@5' }\nremoved = [1, 2]").unwrap();
    assert_has(&run(&machines, CONFIRMED, Exit::Error).await, &COST);
    run(&machines, "deploy -r us-central1", Exit::Success).await;
    assert_eq!(secrets(&alice).await, ["first", "later"]);
}

#[tokio::test]
async fn a_returned_region_is_kept_whether_or_not_its_members_can_be_read() {
    let Some((machines, alice)) = old_region_has_returned().await else { return };
    let cluster = &machines.cluster;
    let state =
        || (node_pids(&machines), fs::read(cluster.root(GATEWAY).join("etc/pi-gateway.toml")).unwrap());
    let before = state();

    let config = cluster.path("../tenant.yaml").display().to_string();
    cluster
        .operator()
        .line(&format!("credential create bob --tenant bob --role admin --output {config}"), Exit::Success)
        .await;
    let as_tenant =
        assert_changes_nothing(&machines, &format!("{CONFIRMED} --config {config}"), Exit::Error).await;
    fs::remove_file(cluster.path("config")).unwrap();
    let dry_in_clone = assert_changes_nothing(&machines, &format!("{RESTORE} --dry-run"), Exit::Error).await;
    for printed in [as_tenant, dry_in_clone] {
        assert_has(&printed, &["its members cannot be read"]);
        assert_eq!(printed_ids(&printed), "");
    }

    // The exit code shows that `config` was written.
    assert_has(&run(&machines, CONFIRMED, Exit::Partial).await, &[SERVES_AGAIN]);
    assert!(state() == before);

    machines.systemctl(2, "disable --now pi-region");
    cluster.write_file(OLD).unwrap();
    run(&machines, "deploy -r us-central1", Exit::Success).await;
    assert_eq!(secrets(&alice).await, ["first", "later"]);
}

#[tokio::test]
async fn a_silent_gateway_stops_a_resumed_restore_only_while_the_old_nodes_are_ready() {
    let Some((machines, alice)) = old_region_has_returned().await else { return };
    let dry_run = format!("{RESTORE} --dry-run");
    machines.systemctl(GATEWAY, "stop pi-gateway");
    let silent = machines.inject(GATEWAY, DEAD);
    assert_has(
        &run(&machines, &dry_run, Exit::Error).await,
        &["its members cannot be read", "take it out of `gateways`"],
    );

    machines.systemctl(1, "disable --now pi-region");
    assert_has(&run(&machines, &dry_run, Exit::Success).await, &["is already restored"]);

    drop(silent);
    run(&machines, RESTORE, Exit::Success).await;
    assert_eq!(secrets(&alice).await, ["first"]);
}

#[tokio::test]
async fn the_undo_has_the_serving_region_although_an_earlier_restores_node_runs() {
    let Some((machines, alice)) = old_region_has_returned().await else { return };
    let refusal = assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await;
    machines.cluster.write_file(&printed_ids(&refusal)).unwrap();
    let printed = run(&machines, CONFIRMED, Exit::Success).await;
    assert_eq!(secrets(&alice).await, ["first"]);

    let saved = printed.lines().find_map(|line| line.strip_prefix("region/us-central1 saved: ")).unwrap();
    machines.cluster.write_file(&printed_ids(&printed)).unwrap();
    run(&machines, &format!("restore -r us-central1 {saved} --yes"), Exit::Success).await;
    assert_eq!(secrets(&alice).await, ["first", "later"]);

    assert_has(&refusal, &[SERVES_AGAIN]);
    assert_has(&refusal, &COST);
    assert_has(&printed, &COST);
}

#[tokio::test]
async fn a_restore_saves_both_groups_if_the_gateways_serve_two() {
    let gateways = [GATEWAY, GATEWAY + 1];
    let Some((machines, alice)) = backed_up(&gateways).await else { return };
    machines.systemctl(1, "stop pi-region");
    write_with_gateways(&machines, &gateways, NEW);
    let fault = machines.inject(GATEWAY + 1, Fault::DisconnectsAt("--replace-seal-keys -"));
    run(&machines, CONFIRMED, Exit::Partial).await;
    drop(fault);

    machines.systemctl(1, "enable --now pi-region");
    for (name, gateway) in [("on-new", GATEWAY), ("on-old", GATEWAY + 1)] {
        create(&alice, &format!("{name} --server={}:7100", machines.cluster.host(gateway))).await;
    }
    let refusal = assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await;
    assert_has(&refusal, &[SERVES_AGAIN]);
    write_with_gateways(&machines, &gateways, &printed_ids(&refusal));
    let printed = run(&machines, CONFIRMED, Exit::Success).await;

    let mut ids = printed_ids(&printed);
    for (words, secret) in [("us-central1 saved: ", "on-old"), ("the second Raft group is ", "on-new")] {
        let (_, saved) = printed.lines().find_map(|line| line.split_once(words)).expect(&printed);
        write_with_gateways(&machines, &gateways, &ids);
        ids = printed_ids(
            &run(&machines, &format!("restore -r us-central1 {saved} --yes"), Exit::Success).await,
        );
        assert_eq!(secrets(&alice).await, ["first", secret]);
    }
}

#[tokio::test]
async fn every_run_names_a_lost_site_first_and_ignores_its_returned_gateway() {
    let Some((machines, _)) = backed_up(&[GATEWAY, GATEWAY + 1]).await else { return };
    let cluster = &machines.cluster;
    let site = [(1, "pi-region"), (GATEWAY, "pi-gateway")];
    let lost = site.map(|(machine, unit)| {
        machines.systemctl(machine, &format!("stop {unit}"));
        machines.inject(machine, DEAD)
    });
    write_with_gateways(&machines, &[GATEWAY + 1], NEW);
    let first = run(&machines, CONFIRMED, Exit::Success).await;

    drop(lost);
    for (machine, unit) in site {
        machines.systemctl(machine, &format!("start {unit}"));
    }
    let returned = format!("--server={}:7100", cluster.host(GATEWAY));
    cluster.operator().eventually_ok(&["cluster", "status", "--ignore-warnings", &returned]).await;
    let repeated = run(&machines, &format!("{RESTORE} {returned}"), Exit::Success).await;

    for printed in [first, repeated] {
        let task = printed.lines().skip_while(|line| !line.contains(TASKS)).nth(1).unwrap();
        assert_has(task, &[&format!("no old node of us-central1 runs on {},", cluster.host(1))]);
    }
}

#[tokio::test]
async fn no_task_stops_another_regions_node_on_an_old_machine() {
    const STOP: &str = "systemctl disable";

    let Some((machines, _)) = backed_up(&[GATEWAY]).await else { return };
    machines.cluster.write_file(NEW).unwrap();
    assert_has(&run(&machines, CONFIRMED, Exit::Success).await, &["no old node of us-central1 runs", STOP]);

    fs::remove_dir_all(machines.cluster.root(1)).unwrap();
    machines.cluster.write_file(&format!("{NEW}\n[regions.eu-west1]\n{OLD}")).unwrap();
    run(&machines, "deploy --new", Exit::Success).await;

    let repeated = run(&machines, RESTORE, Exit::Success).await;
    assert!(!repeated.contains(STOP), "{repeated}");
}
