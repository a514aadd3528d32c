//! A gateway behind a real haproxy and nginx, which have the configurations of the guide.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::path::Path;

use pi_e2e::files::{read, write_in};
use pi_e2e::generated::{GATEWAY, ONE_NODE};
use pi_e2e::{Exit, Generated, Supervised, assert_has, audit_rows, eventually};
use pi_test_report::markdown;

const GUIDE: &str = "docs/operating/load-balancers.md";
const STREAM_MODULE: &str = "/usr/lib/nginx/modules/ngx_stream_module.so";
/// The gateway's warning of a balancer that its setting lacks.
const NOT_LISTED: &str = "add its address to proxy_protocol_from";
/// The machines of the balancers.
const HAPROXY: u8 = 50;
const NGINX: u8 = 51;
/// Each caller's machine, and the balancer that it uses.
const CALLERS: [(u8, u8); 3] = [(21, HAPROXY), (22, HAPROXY), (23, NGINX)];

/// The address at which `pi` becomes a caller on this machine. It is on the gateway's host, because
/// the gateway's certificate has only that name.
fn entrance(cluster: &Generated, caller: u8) -> String {
    format!("{}:72{caller}", cluster.host(GATEWAY))
}

fn from_guide(cluster: &Generated, language: &str) -> String {
    markdown::texts_of(&read(GUIDE), language).concat().replace("gw1.example.com", &cluster.host(GATEWAY))
}

/// Starts the balancer, which also forwards each [`entrance`] from its caller's address.
fn start_haproxy(cluster: &Generated) -> Supervised {
    let host = cluster.host(HAPROXY);
    let mut config = format!("global\n  maxconn 100\ndefaults\n  source {host}\n");
    config += &from_guide(cluster, "haproxy").replace("bind :", &format!("bind {host}:"));
    for (caller, balancer) in CALLERS {
        let (entrance, from, to) = (entrance(cluster, caller), cluster.host(caller), cluster.host(balancer));
        config += &format!("listen {caller}\n  bind {entrance}\n  server next {to}:7100 source {from}\n");
    }

    let file = write_in(&cluster.path(""), "haproxy.cfg", config);
    Supervised::start(&cluster.path("haproxy.log"), Path::new("haproxy"), &["-db", "-f", &file]).unwrap()
}

fn start_nginx(cluster: &Generated) -> Supervised {
    let (host, pid) = (cluster.host(NGINX), cluster.path("nginx.pid"));
    let listen = format!("listen {host}:7100; proxy_bind {host};");
    let config = format!(
        "load_module {STREAM_MODULE}; daemon off; master_process off; error_log stderr; pid {};\nevents {{}}\n{}",
        pid.display(),
        from_guide(cluster, "nginx").replace("listen 7100;", &listen)
    );

    let file = write_in(&cluster.path(""), "nginx.conf", config);
    Supervised::start(&cluster.path("nginx.log"), Path::new("nginx"), &["-e", "stderr", "-c", &file]).unwrap()
}

#[tokio::test]
async fn the_audit_trail_has_the_callers_behind_haproxy_and_nginx() {
    if pi_test_report::lacks(&["haproxy", "nginx"]) {
        return;
    }
    if !Path::new(STREAM_MODULE).exists() {
        return pi_test_report::skip("it needs Debian's package libnginx-mod-stream");
    }
    let mut cluster = Generated::started(ONE_NODE).await.unwrap();
    cluster.form().await.unwrap();
    let alice = cluster.tenant("alice").await;
    let login = "--docker-server=registry.example.com --docker-username=bob --docker-password=pw";
    alice.line(&format!("secret create regcred {login}"), Exit::Success).await;

    // HAProxy's health check has a header, which the gateway does not expect yet.
    let unlisted = start_haproxy(&cluster);
    cluster.await_logged(GATEWAY, NOT_LISTED).await;
    assert_has(&cluster.log(GATEWAY), &[&format!("{}:", cluster.host(HAPROXY))]);
    unlisted.terminate().unwrap();

    let setting = format!("[gateway_settings]\nproxy_protocol_from = ['@{HAPROXY}', '@{NGINX}']");
    cluster.write_file(&format!("{ONE_NODE}\n{setting}")).unwrap();
    cluster.roll_out(&[]).await.unwrap();
    cluster.await_logged(GATEWAY, "configuration reloaded").await;

    let balancers = [(HAPROXY, start_haproxy(&cluster)), (NGINX, start_nginx(&cluster))];
    for (machine, balancer) in &balancers {
        let listens = || async { TcpStream::connect((cluster.host(*machine), 7100)).ok() };
        assert!(eventually("the balancer listens", listens).await.is_ok(), "{}", balancer.output());
    }
    for (caller, _) in CALLERS {
        alice.ok(&["secret", "get", "regcred", "--reveal", "--server", &entrance(&cluster, caller)]).await;
    }

    // This search connects to the gateway directly.
    let readers = || async {
        let rows = audit_rows(&alice.json(&["secret", "audit", "regcred"]).await, &["action", "address"]);
        let readers = BTreeSet::from_iter(rows.into_iter().filter(|row| row.starts_with("access_secret")));
        (readers.len() >= CALLERS.len()).then_some(readers)
    };
    let expected = CALLERS.map(|(caller, _)| format!("access_secret {}", cluster.host(caller)));
    assert_eq!(eventually("the reads are on record", readers).await.unwrap(), expected.into());

    // The health checks cause no warning, and the setting needs no restart.
    let log = cluster.log(GATEWAY);
    let is_about_setting = |line: &&str| line.contains("WARN") && line.contains("proxy_protocol_from");
    let warnings = Vec::from_iter(log.lines().filter(is_about_setting));
    assert!(!warnings.is_empty() && warnings.iter().all(|line| line.contains(NOT_LISTED)), "{log}");
}
