//! Clusters whose machines have DNS names, while name servers are down. Each test has a network and
//! an `/etc/resolv.conf` of its own.

use std::fs;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::Command;

use pi_e2e::generated::GATEWAY;
use pi_e2e::{CommandOutput, Exit, Generated, Pi, Sandbox, Supervised, US, eventually, in_sandbox};
use serde_json::Value;

const WORKING: &str = "127.0.0.51";
/// Takes queries, and never answers.
const SILENT: &str = "127.0.0.52";
/// Has no listener, so that a lookup fails immediately.
const STOPPED: &str = "127.0.0.53";

const REGISTRY: &str = "registry.pi.test";
const MACHINES: [u8; 4] = [1, 2, 3, GATEWAY];

fn name(machine: u8) -> String {
    format!("m{machine}.pi.test")
}

/// The name servers, and the file that is mounted over `/etc/resolv.conf`.
struct NameServers {
    resolv_conf: PathBuf,
    _working: Supervised,
    _silent: UdpSocket,
}

impl NameServers {
    /// Gives each of the [`MACHINES`] this address.
    async fn start(_: &Sandbox, dir: &Path, address: impl Fn(u8) -> String) -> Self {
        // This server forwards no query.
        let options =
            "--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --bind-interfaces";
        let mut options: Vec<_> = options.split(' ').map(str::to_owned).collect();
        options.push(format!("--listen-address={WORKING}"));
        options
            .extend(MACHINES.map(|machine| format!("--host-record={},{}", name(machine), address(machine))));
        let working = Supervised::start(&dir.join("dnsmasq.log"), Path::new("dnsmasq"), &options).unwrap();
        working.await_logged("started").await;

        // The path may be a link into `/run`, which is empty in the sandbox.
        let resolv_conf = dir.join("resolv.conf");
        let mount = r#"to=$(readlink -m /etc/resolv.conf); [ -e "$to" ] || install -D /dev/null "$to"
            touch "$0" && mount --bind "$0" "$to""#;
        assert!(Command::new("sh").args(["-c", mount]).arg(&resolv_conf).status().unwrap().success());

        let servers =
            Self { resolv_conf, _working: working, _silent: UdpSocket::bind((SILENT, 53)).unwrap() };
        servers.configure(&[WORKING]);
        servers
    }

    fn configure(&self, servers: &[&str]) {
        let lines: String = servers.iter().map(|server| format!("nameserver {server}\n")).collect();
        fs::write(&self.resolv_conf, lines).unwrap();
    }
}

/// Sets up a gateway and these nodes by their names, and stores a login. Returns its tenant.
async fn form(cluster: &mut Generated, nodes: &[u8]) -> Pi {
    let mut file = format!("name = \"pi\"\ngateways = [\"{}\"]\n", name(GATEWAY));
    for &id in nodes {
        file += &format!("[regions.{US}.nodes.{id}]\nhost = \"{}\"\n", name(id));
        if nodes.len() > 1 {
            // By default, each node would take the ports of all addresses.
            for (listener, port) in [("client", 7101), ("raft", 7102), ("monitor", 7103)] {
                file += &format!("settings.{listener}_listen = \"{}:{port}\"\n", cluster.host(id));
            }
        }
    }
    fs::write(cluster.file(), file).unwrap();

    cluster.generate(&["--new"]).await.unwrap().succeeded();
    for &machine in nodes.iter().chain(&[GATEWAY]) {
        cluster.install(machine, &cluster.path("hosts").join(name(machine)), &[]).await.unwrap().succeeded();
        cluster.start(machine).await.unwrap();
    }
    cluster.operator().ok(&["cluster", "form", "-f", &cluster.file()]).await;

    let tenant = cluster.tenant("acme").await;
    let server = format!("--docker-server={REGISTRY}");
    tenant.ok(&["secret", "create", "a", &server, "--docker-username=bob", "--docker-password=pw"]).await;
    tenant
}

async fn get_login(tenant: &Pi) -> CommandOutput {
    tenant.run_plugin("docker-credential-pi", &["get"], REGISTRY).await.unwrap()
}

async fn await_login(tenant: &Pi) {
    let has_login = || async { get_login(tenant).await.out.contains("bob").then_some(()) };
    eventually("the helper returns the login", has_login).await.unwrap();
}

async fn restart(cluster: &mut Generated, machine: u8) {
    cluster.stop(machine);
    cluster.start(machine).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_first_name_server_stops_neither_pulls_nor_restarted_servers() {
    if pi_test_report::lacks(&["dnsmasq"]) {
        return;
    }
    in_sandbox(async |sandbox| {
        let mut cluster = Generated::empty().unwrap();
        let dns = NameServers::start(sandbox, &cluster.path(""), |machine| cluster.host(machine)).await;
        let tenant = form(&mut cluster, &[1, 2, 3]).await;

        dns.configure(&[SILENT, WORKING]);
        for machine in MACHINES {
            cluster.stop(machine);
        }
        // This failure shortens the helper's later waits, which must still allow for slow DNS.
        get_login(&tenant).await.exits(Exit::Error);
        for machine in MACHINES {
            cluster.start(machine).await.unwrap();
        }

        await_login(&tenant).await;
        // Each lookup takes 5 s.
        tenant.ok(&["secret", "list", "--request-timeout=4s"]).await;
        assert!(cluster.log(GATEWAY).contains("a DNS lookup was slow"), "{}", cluster.log(GATEWAY));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pulls_work_again_when_only_the_second_name_server_returns() {
    if pi_test_report::lacks(&["dnsmasq"]) {
        return;
    }
    in_sandbox(async |sandbox| {
        let mut cluster = Generated::empty().unwrap();
        let dns = NameServers::start(sandbox, &cluster.path(""), |machine| cluster.host(machine)).await;
        let tenant = form(&mut cluster, &[1]).await;

        dns.configure(&[STOPPED]);
        get_login(&tenant).await.exits(Exit::Error);

        // For 30 s, the helper takes the slow answers for the failure that it has just seen.
        dns.configure(&[SILENT, WORKING]);
        pi_test_support::wait_for("serve the login", || get_login(&tenant), |ran| ran.out.contains("bob"))
            .await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_name_servers_running_servers_reconnect_and_errors_name_dns() {
    if pi_test_report::lacks(&["dnsmasq"]) {
        return;
    }
    in_sandbox(async |sandbox| {
        let mut cluster = Generated::empty().unwrap();
        let dns = NameServers::start(sandbox, &cluster.path(""), |machine| cluster.host(machine)).await;
        let tenant = form(&mut cluster, &[1, 2, 3]).await;
        let operator = cluster.operator();
        operator.transfer_leader(1).await;

        dns.configure(&[STOPPED]);
        let refused = get_login(&tenant).await.err;
        let lookup_failed = format!("the DNS lookup of {} failed", name(GATEWAY));
        assert!(refused.contains(&lookup_failed), "{refused}");
        assert!(refused.contains("Check this machine's name servers"), "{refused}");

        // After that failure the helper waits briefly, and ends before the resolver gives up.
        fs::write(&dns.resolv_conf, format!("nameserver {SILENT}\noptions timeout:25 attempts:1\n")).unwrap();
        let (helper, version) = tokio::join!(get_login(&tenant), tenant.run(&["version"]));
        for error in [helper.err, version.unwrap().err] {
            assert!(error.contains(&name(GATEWAY)), "{error}");
            assert!(!error.contains(&lookup_failed), "{error}");
        }
        dns.configure(&[STOPPED]);

        // From here on, only the gateway's name is known.
        let hosts = cluster.path("etc-hosts");
        fs::write(&hosts, format!("{} {}\n", cluster.host(GATEWAY), name(GATEWAY))).unwrap();
        assert!(Command::new("mount").arg("--bind").arg(hosts).arg("/etc/hosts").status().unwrap().success());

        // A write then needs the restarted node, which the leader finds at its last address.
        restart(&mut cluster, 2).await;
        let has_returned = || async {
            let status = operator.run(&["cluster", "status", "-r", US, "-o", "json"]).await.unwrap().out;
            let nodes = serde_json::from_str::<Value>(&status).ok()?.pointer("/regions/0/nodes")?.clone();
            (nodes[1]["role"] == "follower").then_some(())
        };
        eventually("the leader reaches node 2", has_returned).await.unwrap();
        cluster.stop(3);
        tenant.ok(&["secret", "create", "b", "--docker-username=bob", "--docker-password=pw"]).await;

        restart(&mut cluster, GATEWAY).await;
        let names_dns = || async { get_login(&tenant).await.err.find("the gateway's name servers") };
        eventually("the error names the gateway's DNS", names_dns).await.unwrap();

        dns.configure(&[WORKING]);
        await_login(&tenant).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_with_only_ipv6_addresses_work_for_nodes_and_gateways() {
    if pi_test_report::lacks(&["dnsmasq"]) {
        return;
    }
    in_sandbox(async |sandbox| {
        let mut cluster = Generated::empty().unwrap();
        let _dns = NameServers::start(sandbox, &cluster.path(""), |_| "::1".to_owned()).await;

        await_login(&form(&mut cluster, &[1]).await).await;
    })
    .await;
}
