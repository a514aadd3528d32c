//! `pi cluster deploy`, `restart`, `restore` and `audit`, with a real `sshd` and real servers.

mod audit;
mod failed_calls;
mod findings;
mod gateways;
mod issuers;
mod large_drill;
mod old_clone;
mod other_cluster;
mod public_certificate;
mod reach;
mod rehearsal;
mod repeated_restore;
mod restore;
mod revocations;
mod sudo;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pi_client::settings::{Options, Side};
use pi_client::{Client, ConfigFile};
use pi_e2e::files::files_below;
use pi_e2e::generated::{GATEWAY, ONE_NODE, THREE_NODES};
use pi_e2e::ssh::{Fault, Machines, UNKNOWN_KEY};
use pi_e2e::{Exit, Pi, US, assert_has, payload, request};
use pi_test_support::preload;

use super::phrases::NOT_STARTED;

/// No step may fail only because the tests' machine is busy.
const PATIENTLY: &str = "--wait 5m";
const RESTORE: &str = "restore -r us-central1 us.pibackup";
const CONFIRMED: &str = "restore -r us-central1 us.pibackup --yes";
/// The smallest region that loses its majority while a node still runs.
const TWO_NODES: &str = "nodes = { 1 = '@1', 2 = '@2' }";
/// Starts the list of the operator's remaining tasks.
const TASKS: &str = "Next steps";
/// Reports that the region has the members of the cluster file.
const MATCHES: &str = "matches cluster.toml";
/// Marks each change that a dry run reports.
const WOULD: &str = " would ";

/// Runs a command, checks its exit code, and returns all that it has printed.
async fn run(machines: &Machines, words: &str, code: Exit) -> String {
    run_with(machines, words, &[], code).await
}

/// Like [`run`], for a result that depends on a short timer of `pi`.
async fn run_with_slow_clock(machines: &Machines, words: &str, code: Exit) -> String {
    let clock = preload::slow_clock(&machines.cluster.path(".."), &["pi"]).unwrap();
    run_with(machines, words, &[("LD_PRELOAD", &clock)], code).await
}

async fn run_with(machines: &Machines, words: &str, variables: &[(&str, &Path)], code: Exit) -> String {
    let ran = machines.run_with(&format!("{words} {PATIENTLY}"), variables).await;
    assert_eq!(ran.code, code, "pi cluster {words}:\n{}{}", ran.out, ran.err);
    ran.printed()
}

/// A formed region with these lines in the cluster file, and a tenant with the secret `first`. Each
/// command calls every machine several times, so a test has no more nodes than its subject needs.
async fn formed(region: &str) -> Option<(Machines, Pi)> {
    formed_with_gateways(&[GATEWAY], region).await
}

/// Like [`formed`], with gateways on these machines.
async fn formed_with_gateways(gateways: &[u8], region: &str) -> Option<(Machines, Pi)> {
    let machines = Machines::start().await?;
    write_with_gateways(&machines, gateways, region);
    form(&machines).await;

    let alice = machines.cluster.tenant("alice").await;
    create(&alice, "first").await;
    Some((machines, alice))
}

/// Installs the machines of the cluster file, and forms its regions.
async fn form(machines: &Machines) {
    run(machines, "deploy --new", Exit::Success).await;
    run(machines, "form --config config", Exit::Success).await;
}

/// Creates a tenant with a large quota.
async fn client_of(machines: &Machines, tenant: &str) -> Client {
    let cluster = &machines.cluster;
    cluster.tenant(tenant).await;
    cluster.operator().line(&format!("cluster set-quota {tenant} --secrets 1000000"), Exit::Success).await;

    let config = ConfigFile::load(&cluster.path(&format!("../{tenant}.yaml")), |_| None).unwrap();
    let settings = config.settings(&Options::default(), &|_| None, Side::Tenant).unwrap();
    let builder = settings.client().unwrap().credential(settings.credential("pi").unwrap());
    builder.region(US.parse().unwrap()).connect_lazy().unwrap()
}

async fn create(pi: &Pi, name: &str) {
    let login = "--docker-server=r.example.com --docker-username=bob --docker-password=pw-of-test";
    pi.line(&format!("secret create {name} {login} --request-timeout 60s"), Exit::Success).await;
}

/// The names of the tenant's secrets, all of which must be readable.
async fn secrets(pi: &Pi) -> Vec<String> {
    let list = pi.json(&["secret", "get", "--reveal", "--request-timeout", "60s"]).await;
    let items = list["items"].as_array().unwrap().iter();
    items.map(|secret| secret["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

async fn back_up(machines: &Machines, name: &str) {
    let path = machines.cluster.path(name).display().to_string();
    machines.cluster.operator().ok(&["cluster", "backup", "--output", &path]).await;
}

/// Writes a cluster file with gateways on these machines.
fn write_with_gateways(machines: &Machines, gateways: &[u8], region: &str) {
    let cluster = &machines.cluster;
    cluster.write_file(region).unwrap();

    let hosts = Vec::from_iter(gateways.iter().map(|machine| cluster.host(*machine)));
    let text = fs::read_to_string(cluster.file()).unwrap();
    fs::write(cluster.file(), text.replace(&format!("{:?}", [cluster.host(GATEWAY)]), &format!("{hosts:?}")))
        .unwrap();
}

/// Puts a line that belongs to no section at the start of the cluster file.
fn prepend(machines: &Machines, line: &str) {
    let file = machines.cluster.file();
    fs::write(&file, format!("{line}\n{}", fs::read_to_string(&file).unwrap())).unwrap();
}

fn node_pids(machines: &Machines) -> [Option<String>; 3] {
    [1, 2, 3].map(|machine| machines.pid(machine, "pi-region"))
}

/// Expects that a command changes no file of the operator, no installed file and no node's process.
async fn assert_changes_nothing(machines: &Machines, words: &str, code: Exit) -> String {
    let cluster = &machines.cluster;
    let state = || {
        let dirs = [1, 2, 3, GATEWAY].map(|machine| cluster.root(machine).join("etc"));
        let installed = dirs.map(|dir| dir.exists().then(|| files_below(&dir)));
        (files_below(&cluster.path("")), installed, node_pids(machines))
    };

    let before = state();
    let printed = run(machines, words, code).await;
    assert!(state() == before, "pi cluster {words} has changed something:\n{printed}");
    printed
}

#[tokio::test]
async fn deploy_adds_replaces_and_removes_nodes_after_one_edit() {
    let Some((machines, alice)) = formed(THREE_NODES).await else { return };
    let cluster = &machines.cluster;

    // Node 4 takes the machine of node 2, which still runs there.
    cluster.write_file("nodes = { 1 = '@1', 3 = '@3', 4 = '@2', 5 = '@5' }\nremoved = [2]").unwrap();
    let printed = assert_changes_nothing(&machines, "deploy --dry-run", Exit::Success).await;
    assert_has(
        &printed,
        &["would stop node 2, and set its data aside", &format!("node/4{WOULD}replace node/2")],
    );

    machines.systemctl(3, "stop pi-region");
    let printed = assert_changes_nothing(&machines, "deploy", Exit::Error).await;
    assert_has(&printed, &["region us-central1 needs those for its majority"]);
    machines.systemctl(3, "start pi-region");
    cluster.operator().eventually_ok(&["cluster", "status", "--ignore-warnings"]).await;

    assert_has(
        &run(&machines, "deploy", Exit::Success).await,
        &["nodes 1, 3, 4, 5", TASKS, "Commit cluster.toml and formed"],
    );
    let kept = cluster.root(2).join("var/lib/pi-region/.set-aside/node-2");
    for name in ["marker.json", "db", "audit", "heads.jsonl"] {
        assert!(kept.join(name).exists(), "{name}");
    }

    // An address is mistyped. The tests of `plan` have the other conflicts.
    cluster.write_file("nodes = { 1 = '@6', 3 = '@3', 4 = '@2', 5 = '@5' }\nremoved = [2]").unwrap();
    assert_has(&assert_changes_nothing(&machines, "deploy", Exit::Error).await, &["conflicts with region"]);

    // The gateway keeps the old addresses until the nodes have left.
    cluster.write_file("nodes = { 5 = '@5', 6 = '@6' }\nremoved = [1, 2, 3, 4]").unwrap();
    assert_has(&run(&machines, "deploy", Exit::Success).await, &["nodes 5, 6"]);
    let gateway = fs::read_to_string(cluster.root(GATEWAY).join("etc/pi-gateway.toml")).unwrap();
    assert!(!gateway.contains(&format!("{}:", cluster.host(3))), "{gateway}");

    assert!(!assert_changes_nothing(&machines, "deploy", Exit::Success).await.contains(TASKS));
    assert_eq!(secrets(&alice).await, ["first"]);
}

#[tokio::test]
async fn deploy_names_every_machine_that_is_not_done() {
    let Some((machines, _)) = formed(THREE_NODES).await else { return };
    let cluster = &machines.cluster;
    let error_of = |machine, cause| format!("error: {}: {cause}", cluster.host(machine));

    let nodes = format!("nodes = {{ 1 = '@1', 2 = '@2', 3 = '@3', 4 = '@9', 5 = '@{UNKNOWN_KEY}' }}");
    cluster.write_file(&nodes).unwrap();
    machines.systemctl(3, "disable --now pi-region");
    let printed = run(&machines, "deploy", Exit::Partial).await;
    assert_has(&printed, &[&error_of(9, "cannot connect with ssh"), "Connection refused"]);
    assert_has(
        &printed,
        &[&error_of(UNKNOWN_KEY, "cannot connect with ssh"), "Host key verification failed"],
    );
    assert_has(
        &printed,
        &[&error_of(3, "pi-region is stopped and disabled"), NOT_STARTED, "3 of 6 machines failed"],
    );
    assert!(!printed.contains(MATCHES), "{printed}");

    cluster.write_file(THREE_NODES).unwrap();
    let _hanging = machines.inject(2, Fault::Hangs);
    let printed = machines.run("deploy --wait 2s").await.printed();
    assert_has(&printed, &[&error_of(2, "`pi-region install"), "has not finished after 2 s"]);
}

#[tokio::test]
async fn deploy_never_forms_a_region_on_wiped_machines() {
    let Some((machines, _)) = formed(ONE_NODE).await else { return };

    // On its first day, the node of a wiped machine is formatted again.
    machines.systemctl(1, "stop pi-region");
    fs::remove_dir_all(machines.cluster.root(1)).unwrap();
    assert_has(&run(&machines, "deploy", Exit::Partial).await, &["never forms a region"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_fails_no_write_and_stops_at_the_first_node_that_does_not_return() {
    const RESTART_TASK: &str = "`pi --config config cluster restart -f cluster.toml`";

    let Some((machines, _)) = formed(THREE_NODES).await else { return };
    write_with_gateways(
        &machines,
        &[GATEWAY + 1, GATEWAY],
        &format!("{THREE_NODES}\nsettings.backup.keep = 5"),
    );
    assert_has(&run(&machines, "deploy", Exit::Success).await, &[RESTART_TASK]);

    let bob = client_of(&machines, "bob").await;
    let pids = || (node_pids(&machines), [0, 1].map(|index| machines.pid(GATEWAY + index, "pi-gateway")));
    let (before, is_done) = (pids(), AtomicBool::new(false));
    let restart = async {
        let printed = run(&machines, "restart", Exit::Success).await;
        is_done.store(true, Ordering::Relaxed);
        printed
    };
    let write = async {
        while !is_done.load(Ordering::Relaxed) {
            request::store(&bob, "counter", payload("counter")).await;
            bob.delete(request::delete("counter"), request::patient()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let (printed, ()) = tokio::join!(restart, write);

    assert_has(&printed, &[concat!("region/us-central1 restarted: version ", env!("CARGO_PKG_VERSION"))]);
    let after = pids();
    assert!(
        before.0.iter().chain(&before.1).zip(after.0.iter().chain(&after.1)).all(|(old, new)| old != new)
    );
    assert!(!run(&machines, "deploy", Exit::Success).await.contains(RESTART_TASK));

    let broken = [1, 2, 3].map(|machine| machines.inject(machine, Fault::ServersCrash));
    for _ in 0..2 {
        assert_has(
            &run(&machines, "restart", Exit::Partial).await,
            &["did not return", "No further server was restarted"],
        );
        assert_eq!(node_pids(&machines).iter().flatten().count(), 2);
        assert_eq!(pids().1, after.1);
    }
    drop(broken);
    run(&machines, "restart -r us-central1", Exit::Success).await;

    let _dead = machines.inject(GATEWAY, Fault::DisconnectsAt("systemctl"));
    assert_has(
        &assert_changes_nothing(&machines, "restart", Exit::Error).await,
        &["No server was restarted"],
    );
}

#[tokio::test]
async fn deploy_fails_while_a_server_refuses_its_file() {
    let Some((machines, _)) = formed(ONE_NODE).await else { return };
    let cluster = &machines.cluster;

    // `install` leaves an unchanged key alone, also one that the gateway refuses for its mode.
    let key = cluster.root(GATEWAY).join(format!("etc/pi-gateway/gateway-{}.key", cluster.host(GATEWAY)));
    let private = fs::metadata(&key).unwrap().permissions();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o666)).unwrap();

    // `deploy` must wait for the gateway's report, for which it allows 2 s.
    let of_gateway = "the gateway has refused its new files";
    assert_has(&run_with_slow_clock(&machines, "deploy", Exit::Partial).await, &[of_gateway]);
    assert_has(&assert_changes_nothing(&machines, "restart", Exit::Error).await, &["would not start again"]);

    // The gateway's file is unchanged since the previous run.
    let issuer = "[[regions.us-central1.issuers]]\nname = 'new'\nkind = 'other'\nurl = 'https://new.invalid'";
    cluster.write_file(&format!("{ONE_NODE}\n{issuer}\nkeys_file = '/etc/absent.json'")).unwrap();
    let of_node = format!("error: {}: node 1 of us-central1 has refused its new files", cluster.host(1));
    assert_has(
        &run(&machines, "deploy", Exit::Partial).await,
        &[&of_node, "/etc/absent.json", of_gateway, "2 server(s)"],
    );

    fs::set_permissions(&key, private).unwrap();
    cluster.write_file(ONE_NODE).unwrap();
    run(&machines, "deploy", Exit::Success).await;
}

#[tokio::test]
async fn calls_share_a_connection_and_a_refused_login_is_quoted() {
    let Some(machines) = Machines::start().await else { return };
    let cluster = &machines.cluster;
    cluster.write_file(ONE_NODE).unwrap();
    let printed = run(&machines, "deploy --new", Exit::Success).await;
    let next = "`pi --config config cluster form -f cluster.toml`";
    assert_has(&printed, &["node 1 of us-central1: formatted, installed, started", next, "Save a new copy"]);
    assert_eq!((machines.calls(1).len(), BTreeSet::from_iter(machines.calls(1)).len()), (3, 1));

    // Another cluster file may lead to another site with the same addresses.
    fs::copy(cluster.file(), cluster.path("other.toml")).unwrap();
    run(&machines, "deploy -f other.toml", Exit::Success).await;
    assert_eq!((machines.calls(1).len(), BTreeSet::from_iter(machines.calls(1)).len()), (6, 2));

    for code in [0, 2, 142] {
        let _fault = machines.inject(1, Fault::Profile(&format!("echo Please log in as admin; exit {code}")));
        let printed = run(&machines, "deploy", Exit::Partial).await;
        let error = printed.lines().find(|line| line.starts_with(&format!("error: {}: ", cluster.host(1))));
        assert_has(error.expect(&printed), &["Please log in as admin"]);
    }

    // The user's own configuration decides.
    let config = cluster.root(0).join("ssh_config");
    fs::write(&config, fs::read_to_string(&config).unwrap() + "ControlPath /absent/%C\n").unwrap();
    let earlier = machines.calls(1).len();
    run(&machines, "deploy", Exit::Success).await;
    assert_eq!(BTreeSet::from_iter(&machines.calls(1)[earlier..]).len(), 3);
}
