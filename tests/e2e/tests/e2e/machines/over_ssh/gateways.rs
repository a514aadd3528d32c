//! `pi cluster deploy` and `restart` keep a gateway serving, however often they are repeated.

use std::fs;
use std::process::Command;

use pi_e2e::command::succeed;
use pi_e2e::generated::{GATEWAY, ONE_NODE};
use pi_e2e::ssh::{Fault, Machines};
use pi_e2e::{Exit, assert_has};

use super::public_certificate::{BOTH, PUBLIC, create_public_certificate, trust};
use super::{
    CONFIRMED, MATCHES, back_up, form, formed, formed_with_gateways, prepend, run, write_with_gateways,
};

/// Ends the line that reports a gateway's successful restart.
const RESTARTED: &str = " restarted\n";

async fn assert_serves(machines: &Machines, gateway: u8) {
    let line = format!("get tenants --request-timeout 60s --server {}:7100", machines.cluster.host(gateway));
    machines.cluster.operator().line(&line, Exit::Success).await;
}

#[tokio::test]
async fn a_certificate_without_its_intermediate_never_reaches_the_last_gateway() {
    let Some((machines, _)) = formed_with_gateways(&BOTH, ONE_NODE).await else { return };
    let cluster = &machines.cluster;
    create_public_certificate(&machines).await;

    let choose = |name: &str| fs::copy(cluster.path(name), cluster.path("user.crt")).unwrap();
    let left = format!("keep serving: {}", cluster.host(BOTH[1]));

    // A certificate beside the file is checked before any gateway gets it.
    write_with_gateways(&machines, &BOTH, &format!("{ONE_NODE}\n{PUBLIC}"));
    for (name, command, code, cause) in [
        ("other.crt", "deploy --dry-run", Exit::Error, "is not valid for"),
        ("leaf.crt", "deploy", Exit::Partial, "lacks an intermediate certificate"),
    ] {
        choose(name);
        assert_has(&run(&machines, command, code).await, &["clients would refuse user.crt", cause]);
        assert!(!cluster.root(BOTH[0]).join("etc/pi-gateway/tls.user_certificate").exists());
    }

    // A root in DER does not turn the check off.
    let join = "openssl x509 -in root.crt -outform der | cat keys/ca/ca.crt - >binary.crt";
    succeed(Command::new("sh").args(["-ec", join]).current_dir(cluster.path("")));
    trust(&machines, "binary.crt").await;
    choose("chain.crt");
    assert_has(
        &run(&machines, "deploy", Exit::Partial).await,
        &["binary.crt is skipped", &cluster.host(BOTH[1])],
    );
    assert!(!cluster.root(BOTH[0]).join("etc/pi-gateway/tls.user_certificate").exists());
    trust(&machines, "trusted.crt").await;

    // One with an absolute path lies on the machines, and shows its fault only after a restart.
    choose("leaf.crt");
    let absolute = PUBLIC.replace("user.crt", &cluster.path("user.crt").to_string_lossy());
    write_with_gateways(&machines, &BOTH, &format!("{ONE_NODE}\n{absolute}"));
    run(&machines, "deploy", Exit::Success).await;
    for command in ["restart --gateways", "restart --gateways", "deploy"] {
        let printed = run(&machines, command, Exit::Partial).await;
        let broken = format!("error: {}: the gateway does not serve", cluster.host(BOTH[0]));
        assert_has(&printed, &[&broken, "lacks an intermediate certificate", &left]);
        assert!(!printed.contains(RESTARTED), "{printed}");
        assert_serves(&machines, BOTH[1]).await;
    }

    // The repair needs a restart, and must reach both gateways before it.
    write_with_gateways(
        &machines,
        &BOTH,
        &format!("{ONE_NODE}\n{}", PUBLIC.replace("user.crt", "chain.crt")),
    );
    assert_has(&run(&machines, "deploy", Exit::Success).await, &["Restart the servers"]);
    assert_has(&run(&machines, "restart --gateways", Exit::Success).await, &[RESTARTED]);
    for gateway in BOTH {
        assert_serves(&machines, gateway).await;
    }
}

#[tokio::test]
async fn the_last_gateway_gets_its_file_beside_a_dead_one_but_restarts_only_if_it_can_reconnect() {
    let Some((machines, _)) = formed(ONE_NODE).await else { return };
    let cluster = &machines.cluster;

    // The machine's logins have no network, as if a firewall blocked new connections.
    let offline = r#"SSH_ORIGINAL_COMMAND="unshare --net $SSH_ORIGINAL_COMMAND""#;
    let (fault, before) =
        (machines.inject(GATEWAY, Fault::Profile(offline)), machines.pid(GATEWAY, "pi-gateway"));
    assert_has(
        &run(&machines, "restart --gateways", Exit::Error).await,
        &[&format!("nodes at {}:7101", cluster.host(1))],
    );
    assert_eq!(machines.pid(GATEWAY, "pi-gateway"), before);
    drop(fault);

    write_with_gateways(&machines, &[9, GATEWAY], ONE_NODE);
    let printed = run(&machines, "deploy --renew", Exit::Partial).await;
    assert_has(
        &printed,
        &[
            &format!("{}: gateway: installed", cluster.host(GATEWAY)),
            "1 of 3 machines failed",
            "take it out of `gateways`",
        ],
    );
}

#[tokio::test]
async fn gateways_that_serve_nothing_are_all_changed() {
    let Some((machines, _)) = formed_with_gateways(&[1, 2], "nodes = { 1 = '@2' }").await else { return };

    // The first gateway cannot serve before the node on the second one's machine runs.
    machines.systemctl(2, "stop pi-region");
    machines.systemctl(1, "stop pi-gateway");
    run(&machines, "deploy", Exit::Success).await;

    assert_serves(&machines, 1).await;
    assert_serves(&machines, 2).await;
}

#[tokio::test]
async fn a_hanging_machine_counts_as_dead_but_a_failed_installation_stops_the_run() {
    let Some((machines, _)) = formed_with_gateways(&BOTH, ONE_NODE).await else { return };
    let cluster = &machines.cluster;
    machines.systemctl(BOTH[1], "kill --signal=STOP pi-gateway");
    let renewed = format!("{}: gateway: installed", cluster.host(BOTH[0]));

    let fault = machines.inject(BOTH[1], Fault::DisconnectsAt("systemctl show"));
    let printed = run(&machines, "deploy --renew", Exit::Partial).await;
    assert_has(&printed, &[&format!("keep serving: {}", cluster.host(BOTH[0]))]);
    assert!(!printed.contains(&renewed), "{printed}");
    drop(fault);

    let _no_login = machines.inject(BOTH[1], Fault::Profile("exit 255"));
    let failed = format!("1 of 3 machines failed: {}", cluster.host(BOTH[1]));
    assert_has(&run(&machines, "deploy --renew", Exit::Partial).await, &[&renewed, &failed]);
}

#[tokio::test]
async fn an_outdated_public_ca_only_warns_unless_the_certificate_changes() {
    let Some(machines) = Machines::start().await else { return };
    let cluster = &machines.cluster;

    // A gateway presents the cluster's certificate only for a DNS name.
    let gateways = BOTH.map(|machine| {
        let (name, address) = (machines.name(machine), cluster.host(machine));
        format!("{{ host = '{name}', settings = {{ listen = '{address}:7100', monitor_listen = '{address}:7104' }} }}")
    });
    let write = |more: &str| {
        cluster.write_file(&format!("{ONE_NODE}\n{more}")).unwrap();
        let text = fs::read_to_string(cluster.file()).unwrap();
        fs::write(
            cluster.file(),
            text.replace(&format!("{:?}", cluster.host(GATEWAY)), &gateways.join(", ")),
        )
        .unwrap();
    };
    write("");
    form(&machines).await;

    create_public_certificate(&machines).await;
    fs::copy(cluster.path("other.crt"), cluster.path("user.crt")).unwrap();
    write(PUBLIC);
    run(&machines, "deploy", Exit::Success).await;
    run(&machines, "restart --gateways", Exit::Success).await;

    trust(&machines, "outdated.crt").await;
    let warning = "Warning: the gateways are checked only under their own names";
    assert_has(&run(&machines, "deploy --dry-run", Exit::Success).await, &[warning]);
    assert_has(&run(&machines, "deploy --renew", Exit::Success).await, &[warning, MATCHES]);
    assert_has(
        &run(&machines, "restart --gateways", Exit::Success).await,
        &[warning, "101.invalid restarted"],
    );

    // The same certificate with a longer chain: first beside the file, and then on the machines.
    let longer = ["other.crt", "middle.crt"].map(|name| fs::read(cluster.path(name)).unwrap()).concat();
    fs::write(cluster.path("user.crt"), longer).unwrap();
    assert_has(&run(&machines, "deploy", Exit::Partial).await, &["clients would refuse user.crt"]);

    write(&PUBLIC.replace("user.crt", &cluster.path("user.crt").to_string_lossy()));
    prepend(&machines, "gateway_names = ['other.invalid']");
    run(&machines, "deploy", Exit::Success).await;
    assert_has(
        &run(&machines, "restart --gateways", Exit::Partial).await,
        &["the gateway does not serve", "keep serving"],
    );
}

#[tokio::test]
async fn a_restore_reads_the_members_behind_a_gateway_whose_certificate_lacks_its_address() {
    let Some((machines, _)) = formed(ONE_NODE).await else { return };
    let cluster = &machines.cluster;
    back_up(&machines, "us.pibackup").await;
    create_public_certificate(&machines).await;

    let name = machines.name(GATEWAY);
    let issue = format!(
        "openssl req -x509 -key keys/user.key -subj /CN=gateway -CA root.crt -CAkey root.key -out user.crt \
            -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{name}"
    );
    succeed(Command::new("sh").args(["-ec", &issue]).current_dir(cluster.path("")));
    cluster.write_file(&format!("{ONE_NODE}\n{PUBLIC}")).unwrap();
    prepend(&machines, &format!("gateway_names = ['{name}']"));
    run(&machines, "deploy", Exit::Success).await;
    run(&machines, &format!("restart --gateways --server {name}:7100"), Exit::Success).await;

    let text = fs::read_to_string(cluster.file()).unwrap();
    let old_nodes = text.lines().find(|line| line.starts_with("nodes")).unwrap();
    let new_nodes = format!("nodes = {{ 2 = '{}' }}\nremoved = [1]", cluster.host(4));
    fs::write(cluster.file(), text.replace(old_nodes, &new_nodes)).unwrap();
    let printed = run(&machines, &format!("{CONFIRMED} --dry-run --server {name}:7100"), Exit::Success).await;
    assert_has(&printed, &["still serves", "would be restored"]);
}

#[tokio::test]
async fn a_list_of_balancers_with_the_operators_address_blocks_neither_a_restart_nor_its_correction() {
    let Some((machines, _)) = formed_with_gateways(&BOTH, ONE_NODE).await else { return };
    let cluster = &machines.cluster;

    let config = cluster.root(BOTH[0]).join("etc/pi-gateway.toml");
    let listed = format!("proxy_protocol_from = ['127.0.0.1']\n{}", fs::read_to_string(&config).unwrap());
    fs::write(&config, listed).unwrap();
    machines.systemctl(BOTH[0], "restart pi-gateway");

    // For `pi`, any address that the file lacks is a balancer's.
    let restart =
        format!("restart --gateways --server {}:7100,{}:7100", cluster.host(BOTH[1]), cluster.host(77));
    let unchecked = format!("cannot check whether the gateway on {} serves", cluster.host(BOTH[0]));
    assert_has(&run(&machines, &restart, Exit::Success).await, &[&unchecked, "proxy_protocol_from"]);

    run(&machines, "deploy --take-over", Exit::Success).await;
    assert_serves(&machines, BOTH[0]).await;
}
