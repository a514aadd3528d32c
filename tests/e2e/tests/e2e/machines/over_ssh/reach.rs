//! `pi cluster restart` does not cut a region off from its gateways.

use pi_e2e::generated::{GATEWAY, ONE_NODE, THREE_NODES};
use pi_e2e::ssh::{Fault, Machines};
use pi_e2e::{Exit, assert_has};

use super::{formed, node_pids, run, run_with_slow_clock, secrets, write_with_gateways};

const RESTART_REGION: &str = "restart -r us-central1";

/// The machines whose nodes have other processes than `before`.
fn restarted(machines: &Machines, before: &[Option<String>; 3]) -> Vec<u8> {
    let pids = before.iter().zip(node_pids(machines));
    (1..).zip(pids).filter(|(_, (old, new))| *old != new).map(|(machine, _)| machine).collect()
}

#[tokio::test]
async fn restart_stops_after_the_first_node_that_no_gateway_reaches_and_the_repair_works() {
    let Some((machines, alice)) = formed(THREE_NODES).await else { return };
    let cluster = &machines.cluster;
    let wrong = [1, 2, 3]
        .map(|id| format!("nodes.{id} = {{ host = '@{id}', settings.client_listen = '@{id}:7111' }}"));
    cluster.write_file(&wrong.join("\n")).unwrap();
    run(&machines, "deploy", Exit::Success).await;

    let (before, gateway) = (node_pids(&machines), machines.pid(GATEWAY, "pi-gateway"));
    for command in ["restart", RESTART_REGION] {
        let printed = run(&machines, command, Exit::Partial).await;
        let [id] = restarted(&machines, &before)[..] else { panic!("{printed}") };
        let host = cluster.host(id);
        let error =
            format!("no gateway can reach node {id} of us-central1 at {host}:7101: connection refused");
        assert_has(&printed, &[&error, &format!("`ssh {host} sudo systemctl restart pi-region`")]);
        assert_has(&printed, &["`pi cluster restart -f cluster.toml --gateways`"]);
        assert_eq!(secrets(&alice).await, ["first"]);
    }

    // A stopped node starts unchecked, so this run ends at a second node.
    let first = restarted(&machines, &before)[0];
    machines.systemctl(first, "stop pi-region");
    assert_has(&run(&machines, "restart", Exit::Partial).await, &[&format!("node/{first} restarted")]);
    let cut_off = restarted(&machines, &before);
    assert_eq!(cut_off.len(), 2);
    assert_eq!(secrets(&alice).await, ["first"]);

    cluster.write_file(THREE_NODES).unwrap();
    run(&machines, "deploy", Exit::Success).await;
    let printed = run(&machines, RESTART_REGION, Exit::Success).await;
    let last =
        printed.lines().rfind(|line| line.starts_with("node/") && line.ends_with(" restarted")).unwrap();
    assert!(cut_off.iter().all(|id| last != format!("node/{id} restarted")), "{printed}");
    assert_eq!(machines.pid(GATEWAY, "pi-gateway"), gateway);
}

#[tokio::test]
async fn the_check_does_not_trip_a_limit_on_logins() {
    let Some((machines, _)) = formed(THREE_NODES).await else { return };

    // Without a shared connection, each call is a login. `ufw limit ssh` refuses the sixth.
    // A healthy run needs none, because each node reports its gateway within 5 s.
    let before = machines.calls(GATEWAY).len();
    run_with_slow_clock(&machines, RESTART_REGION, Exit::Success).await;
    assert_eq!(machines.calls(GATEWAY).len(), before);
}

#[tokio::test]
async fn restart_only_warns_if_no_gateway_of_the_file_serves() {
    let Some((machines, _)) = formed(ONE_NODE).await else { return };
    write_with_gateways(&machines, &[9], ONE_NODE);
    assert_has(
        &run(&machines, RESTART_REGION, Exit::Success).await,
        &["no gateway of cluster.toml was seen to serve"],
    );
}

#[tokio::test]
async fn a_check_that_cannot_run_stops_no_restart() {
    const ONE_OUT_OF_REACH: &str =
        "nodes = { 1 = '@1', 2 = '@2', 3 = { host = '@3', settings.client_listen = '@3:7111' } }";

    let Some((machines, _)) = formed(THREE_NODES).await else { return };
    let cluster = &machines.cluster;

    // The first gateway's machine is dead, and the second one's accepts no login.
    cluster.write_file(ONE_OUT_OF_REACH).unwrap();
    run(&machines, "deploy", Exit::Success).await;
    write_with_gateways(&machines, &[9, GATEWAY], ONE_OUT_OF_REACH);
    let (_fault, before) = (machines.inject(GATEWAY, Fault::Profile("exit 255")), node_pids(&machines));
    let printed = run(&machines, RESTART_REGION, Exit::Success).await;
    assert_has(
        &printed,
        &[&format!("cannot check whether the gateway on {} reaches", cluster.host(GATEWAY))],
    );
    assert!(!printed.contains(&cluster.host(9)), "{printed}");
    assert_eq!(restarted(&machines, &before), [1, 2, 3]);
}
