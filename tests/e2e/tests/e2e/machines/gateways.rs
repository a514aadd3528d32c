//! `pi cluster deploy` and `restart` keep a gateway serving, however often they are repeated.

use std::fs;
use std::process::Command;

use pi_e2e::assert_has;
use pi_e2e::command::succeed;
use pi_e2e::generated::{GATEWAY, THREE_NODES};
use pi_e2e::ssh::Machines;

use super::{formed, run, write_with_gateways};

const BOTH: [u8; 2] = [GATEWAY, GATEWAY + 1];
const PUBLIC: &str = "[gateway_settings.tls]\nuser_certificate = 'user.crt'\nuser_key = 'keys/user.key'";

/// Writes `leaf.crt` for both gateways, `chain.crt` with its intermediate, and trusts their root.
async fn create_public_certificate(machines: &Machines) {
    let cluster = &machines.cluster;
    let script = format!(
        "cert() {{ openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 300 \"$@\"; }}
        cert -subj /CN=root -keyout root.key -out root.crt
        cert -subj /CN=middle -CA root.crt -CAkey root.key -keyout middle.key -out middle.crt
        cert -subj /CN=gateway -CA middle.crt -CAkey middle.key -keyout keys/user.key -out leaf.crt \
            -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{},IP:{}
        cat leaf.crt middle.crt >chain.crt
        cat keys/ca/ca.crt root.crt >trusted.crt",
        cluster.host(BOTH[0]),
        cluster.host(BOTH[1])
    );
    succeed(Command::new("sh").args(["-ec", &script]).current_dir(cluster.path("")));

    let trusted = cluster.path("trusted.crt").display().to_string();
    cluster.operator().ok(&["config", "set-cluster", "pi", "--certificate-authority", &trusted]).await;
}

async fn assert_serves(machines: &Machines, gateway: u8) {
    let line = format!("get tenants --request-timeout 60s --server {}:7100", machines.cluster.host(gateway));
    machines.cluster.operator().line(&line, 0).await;
}

#[tokio::test]
async fn a_certificate_without_its_intermediate_never_reaches_the_last_gateway() {
    let Some((machines, _)) = formed("").await else { return };
    let cluster = &machines.cluster;
    write_with_gateways(&machines, &BOTH, THREE_NODES);
    run(&machines, "deploy", 0).await;
    create_public_certificate(&machines).await;

    let choose = |name: &str| fs::copy(cluster.path(name), cluster.path("user.crt")).unwrap();
    let assert_stops_twice = async |command: &str| {
        let broken = format!("error: {}: the gateway does not serve", cluster.host(BOTH[0]));
        let left = format!("keep serving: {}", cluster.host(BOTH[1]));
        for _ in 0..2 {
            let printed = run(&machines, command, 3).await;
            assert_has(&printed, &[&broken, "lacks an intermediate certificate", &left]);
            assert!(!printed.contains("restarted"), "{printed}");
            assert_serves(&machines, BOTH[1]).await;
        }
    };

    // The first certificate takes effect at a restart.
    choose("leaf.crt");
    write_with_gateways(&machines, &BOTH, &format!("{THREE_NODES}\n{PUBLIC}"));
    assert_has(&run(&machines, "deploy --dry-run", 1).await, &["clients would refuse user.crt"]);
    run(&machines, "deploy", 0).await;
    assert_stops_twice("restart --gateways").await;

    choose("chain.crt");
    run(&machines, "deploy", 0).await;
    run(&machines, "restart --gateways", 0).await;

    // A renewed one takes effect at a reload.
    choose("leaf.crt");
    assert_stops_twice("deploy").await;

    // The other gateway's machine is dead, so no gateway can try the certificate first.
    write_with_gateways(&machines, &[9, BOTH[1]], &format!("{THREE_NODES}\n{PUBLIC}"));
    assert_has(&run(&machines, "deploy", 3).await, &["No other gateway is seen to serve"]);
    assert_serves(&machines, BOTH[1]).await;

    choose("chain.crt");
    let printed = run(&machines, "deploy", 3).await;
    assert_has(&printed, &[&format!("{}: gateway: ", cluster.host(BOTH[1])), "1 of 5 machines failed"]);
}

#[tokio::test]
async fn gateways_that_serve_nothing_are_all_changed() {
    let Some((machines, _)) = formed("").await else { return };
    let cluster = &machines.cluster;
    write_with_gateways(&machines, &[1, 2], THREE_NODES);
    run(&machines, "deploy", 0).await;

    // The first gateway cannot serve before the node on the second one's machine runs.
    for machine in [1, 2, 3] {
        machines.systemctl(machine, "stop pi-region");
    }
    machines.systemctl(1, "stop pi-gateway");
    machines.systemctl(3, "disable pi-region");
    let printed = run(&machines, "deploy", 3).await;
    assert_has(&printed, &[&format!("1 of 3 machines failed: {}", cluster.host(3))]);

    assert_serves(&machines, 1).await;
    assert_serves(&machines, 2).await;
}
