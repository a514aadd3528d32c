//! `pi cluster form -f` and `pi cluster apply -f` on generated clusters: growing and shrinking,
//! outdated files, interruptions, lost disks, a second region, and expiring certificates.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use pi_client::{CallOptions, Client, KeyFile, secrets};
use pi_e2e::command::{execute, program, succeed};
use pi_e2e::generated::{GATEWAY, ONE_NODE, THREE_NODES};
use pi_e2e::request::{patient, store};
use pi_e2e::status::{healthy, status};
use pi_e2e::{CommandOutput, EU, Exit, Generated, Pi, US, assert_has, eventually, payload, request};
use pi_test_support::preload::shifted_clock;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::phrases::FORMATTED;

const FIVE_NODES: &str = r#"nodes = { 1 = "@1", 2 = "@2", 3 = "@3", 4 = "@4", 5 = "@5" }"#;
const SECOND_REGION: &str = "[regions.eu-west1]\nnodes = { 1 = \"@11\" }";
/// Starts the note about a node that has left, unless a new node has its address.
const STOP_REMOVED: &str = "stop the removed node";

/// Runs `pi cluster VERB -f FILE`, and expects an exit code.
async fn run(cluster: &Generated, verb: &str, options: &[&str], code: Exit) -> CommandOutput {
    cluster.operator().ends(&[&["cluster", verb, "-f", &cluster.file()], options].concat(), code).await
}

async fn formed(region: &str) -> Generated {
    let cluster = Generated::started(region).await.unwrap();
    assert_eq!(run(&cluster, "form", &[], Exit::Success).await.out, format!("region/{US} formed\n"));
    cluster
}

/// Two concurrent runs of `apply`, which both succeed.
async fn apply_twice(cluster: &Generated) -> [CommandOutput; 2] {
    let apply = || run(cluster, "apply", &[], Exit::Success);
    tokio::join!(apply(), apply()).into()
}

/// Edits the file, generates and installs.
async fn edit(cluster: &mut Generated, region: &str) {
    cluster.write_file(region).unwrap();
    cluster.roll_out(&[]).await.unwrap();
}

/// Runs the guide's three commands with the outdated file `region`, and checks that it is refused.
/// Then returns to the latest file, and checks that the members stayed.
async fn assert_refused(cluster: &mut Generated, region: &str, conflicts: &[&str], members: &[u64]) {
    let latest = std::fs::read(cluster.file()).unwrap();
    cluster.write_file(region).unwrap();
    cluster.generate(&[]).await.unwrap().succeeded();
    let machines: Vec<_> = (1..=GATEWAY).filter(|machine| cluster.bundle(*machine).exists()).collect();
    for machine in machines {
        let installed = cluster.install(machine, &cluster.bundle(machine), &[]).await.unwrap();
        assert!(!installed.out.contains(FORMATTED), "{installed:#?}");
        if installed.code == Exit::Success {
            cluster.start(machine).await.unwrap();
        } else {
            assert_has(&installed.err, &["nothing was changed", "cannot use the data"]);
        }
    }
    let refused = run(cluster, "apply", &[], Exit::Error).await;
    assert_has(&refused.err, &[conflicts, &["Nothing was changed"]].concat());

    std::fs::write(cluster.file(), latest).unwrap();
    cluster.roll_out(&[]).await.unwrap();
    healthy(&cluster.operator(), members).await;
}

async fn voters(pi: &Pi) -> usize {
    let count = || async {
        let (region, _) = status(pi).await;
        Some(region["nodes"].as_array()?.iter().filter(|node| node["voter"] == true).count())
    };
    eventually("the region reports its voters", count).await.unwrap()
}

/// A tenant that creates and fetches secrets. It repeats no failed call.
struct Writes {
    client: Client,
    stop: oneshot::Sender<()>,
    task: JoinHandle<BTreeSet<String>>,
}

impl Writes {
    async fn start(cluster: &Generated) -> Self {
        let (pi, file) = (cluster.operator(), cluster.path("acme.yaml"));
        pi.create_credential("ci", "acme", "admin", &file).await;
        pi.ok(&["cluster", "set-quota", "acme", "--secrets", "100000", "-r", US]).await;
        let client = Client::builder()
            .endpoints(vec![format!("{}:7100", cluster.host(GATEWAY))])
            .ca(cluster.root(GATEWAY).join("etc/pi-gateway/ca.crt"))
            .credential(KeyFile::read(&file).unwrap().credential("pi".parse().unwrap()))
            .region(US.parse().unwrap())
            .connect_lazy()
            .unwrap();

        let (stop, mut stopped) = oneshot::channel();
        let writer = client.clone();
        let task = tokio::spawn(async move {
            let mut names = BTreeSet::new();
            loop {
                let name = format!("s-{}", names.len());
                store(&writer, &name, payload(&name)).await;
                fetch(&writer, &name).await;
                names.insert(name);
                if tokio::time::timeout(Duration::from_millis(200), &mut stopped).await.is_ok() {
                    return names;
                }
            }
        });
        Self { client, stop, task }
    }

    /// Checks that no call failed and that no secret is lost.
    async fn finish(self) {
        _ = self.stop.send(());
        let names = self.task.await.unwrap();
        for name in &names {
            fetch(&self.client, name).await;
        }
        println!("{} secrets were created and fetched without a failure", names.len());
    }
}

async fn fetch(client: &Client, name: &str) {
    let request = request::access(name);
    assert_eq!(client.access(request, patient()).await.unwrap().payload, payload(name));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_grows_and_shrinks_a_region_under_writes_and_refuses_outdated_files() {
    let mut cluster = formed(THREE_NODES).await;
    let pi = cluster.operator();
    let writes = Writes::start(&cluster).await;

    edit(&mut cluster, FIVE_NODES).await;
    let plan = run(&cluster, "apply", &["--dry-run"], Exit::Success).await.out;
    assert_eq!(plan, "node/4 would be added (dry run)\nnode/5 would be added (dry run)\n");
    healthy(&pi, &[1, 2, 3]).await;

    let grown = run(&cluster, "apply", &[], Exit::Success).await;
    assert_has(&grown.out, &["node/4 added\nnode/5 added\n", ": nodes 1, 2, 3, 4, 5\n"]);
    assert_has(&grown.err, &["node 4 joins as a learner", "node 5 becomes a voter"]);
    assert_refused(
        &mut cluster,
        THREE_NODES,
        &["node 4 is a member", "node 5 is a member"],
        &[1, 2, 3, 4, 5],
    )
    .await;

    // The leader is among the removed nodes, and two runs work together.
    pi.transfer_leader(1).await;
    edit(&mut cluster, "nodes = { 3 = '@3', 4 = '@4', 5 = '@5' }\nremoved = [1, 2]").await;
    let runs = apply_twice(&cluster).await;
    assert!(runs.iter().all(|ran| ran.out.ends_with(": nodes 3, 4, 5\n")), "{runs:?}");
    assert!(runs.iter().any(|ran| ran.err.contains(STOP_REMOVED)), "{runs:?}");
    assert_refused(&mut cluster, FIVE_NODES, &["Move 1 to `removed`", "Move 2 to `removed`"], &[3, 4, 5])
        .await;

    cluster.write_file("nodes = { 3 = '@3' }\nremoved = [1, 2, 4, 5]").unwrap();
    assert_has(
        &run(&cluster, "apply", &["--dry-run"], Exit::Success).await.err,
        &["one failure will stop it"],
    );
    writes.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_replaces_two_nodes_although_it_is_killed_after_each_step() {
    let mut cluster = formed(THREE_NODES).await;
    let pi = cluster.operator();
    let writes = Writes::start(&cluster).await;
    edit(&mut cluster, "nodes = { 3 = '@3', 4 = '@4', 6 = '@6' }\nremoved = [1, 2]").await;

    // The gateway reports a contact that is down, but not node 4, which waits to join.
    cluster.stop(6);
    let only_6 = format!("outdated=[\"{}:7101\"]", cluster.host(6));
    cluster.await_logged(GATEWAY, &only_6).await;
    cluster.start(6).await.unwrap();
    healthy(&pi, &[1, 2, 3]).await;

    let mut steps = Vec::new();
    loop {
        let args = ["cluster", "apply", "-f", &cluster.file(), "--wait=5m"];
        let mut command = tokio::process::Command::from(pi.command(&args).unwrap());
        let mut apply = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(apply.stderr.take().unwrap()).lines();
        let mut step = lines.next_line().await.unwrap();
        while let Some(other) = step.as_ref().filter(|line| !line.starts_with("node ")) {
            println!("{other}");
            step = lines.next_line().await.unwrap();
        }

        let Some(step) = step else { break assert!(apply.wait().await.unwrap().success(), "{steps:#?}") };
        apply.kill().await.unwrap();
        steps.push(step);
        assert!(voters(&pi).await >= 3 && steps.len() < 100, "{steps:#?}");
    }
    println!("killed after: {steps:#?}");

    let conflicts = ["node 4 is a member", "node 6 is a member", "Move 1 to `removed`"];
    assert_refused(&mut cluster, THREE_NODES, &conflicts, &[3, 4, 6]).await;
    writes.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_runs_of_apply_replace_a_lost_disk_at_the_same_address() {
    let mut cluster = formed(THREE_NODES).await;
    let writes = Writes::start(&cluster).await;
    cluster.wipe(2).unwrap();

    // Until the new node runs, the command reports what it waits for, and removes nothing.
    let replaced = "nodes = { 1 = '@1', 3 = '@3', 4 = '@2' }\nremoved = [2]";
    cluster.write_file(replaced).unwrap();
    assert_eq!(
        run(&cluster, "apply", &["--dry-run"], Exit::Success).await.out,
        "node/4 would replace node/2 (dry run)\n"
    );
    let apply = ["cluster", "apply", "-f", &cluster.file(), "--wait=10s"];
    let stuck = cluster.operator().run(&apply).await.unwrap();
    // The exit code depends on whether the node's id is known to be reserved.
    assert!(matches!(stuck.code, Exit::Error | Exit::Partial | Exit::Unknown), "{stuck:#?}");
    assert_has(&stuck.err, &["no progress", "node 4 does not answer"]);
    assert_eq!(voters(&cluster.operator()).await, 3);

    edit(&mut cluster, replaced).await;
    for ran in apply_twice(&cluster).await {
        assert!(!ran.err.contains(STOP_REMOVED), "node 4 runs in its place: {ran:?}");
    }
    assert_refused(&mut cluster, THREE_NODES, &["node 4 is a member", "Move 2 to `removed`"], &[1, 3, 4])
        .await;
    writes.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_lost_all_disks_is_formed_again_only_on_request() {
    let mut cluster = formed(ONE_NODE).await;
    for machine in [1, GATEWAY] {
        cluster.wipe(machine).unwrap();
    }

    // The node is still allowed to format, and the gateway has forgotten the region.
    cluster.write_file(&format!("{ONE_NODE}\n{SECOND_REGION}")).unwrap();
    cluster.roll_out(&["--new"]).await.unwrap();
    // Each request to the empty region is repeated until its timeout.
    let briefly = ["--request-timeout=3s"];
    let formed = run(&cluster, "form", &briefly, Exit::Partial).await;
    assert_eq!(formed.out, format!("region/{EU} formed\n"));
    assert_has(
        &formed.err,
        &["records that it was formed", "`pi cluster restore -f", "--again -r us-central1"],
    );
    assert_has(
        &run(&cluster, "apply", &briefly, Exit::Partial).await.err,
        &["never forms a region", "`pi cluster restore -f"],
    );

    // Without the record, removed nodes show that the region is not new.
    std::fs::remove_file(cluster.path("formed").join(US)).unwrap();
    cluster.write_file(&format!("{ONE_NODE}\nremoved = [2]")).unwrap();
    assert_has(&run(&cluster, "form", &["--wait=1s"], Exit::Error).await.err, &["lists removed nodes"]);

    run(&cluster, "form", &["--again"], Exit::Usage).await;
    assert_eq!(
        run(&cluster, "form", &["--again", "-r", US], Exit::Success).await.out,
        format!("region/{US} formed\n")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn form_creates_a_tenants_administrator_whose_file_git_ignores() {
    let cluster = Generated::started(ONE_NODE).await.unwrap();
    let form = ["cluster", "form", "-f", &cluster.file(), "--tenant", "acme"];
    let formed = execute(cluster.operator().command(&form).unwrap().current_dir(cluster.path("")));
    formed.exits(Exit::Success);
    assert_has(&formed.err, &["tenant acme is in acme.yaml", "--config acme.yaml"]);

    Pi::with_config(cluster.path("acme.yaml")).ok(&["secret", "list"]).await;
    let ignored = std::fs::read_to_string(cluster.path(".gitignore")).unwrap();
    assert_has(&ignored, &["/keys/\n", "\n/acme.yaml\n"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_commands_notice_what_an_interrupted_form_left_undone() {
    let cluster = formed(ONE_NODE).await;
    let record = cluster.path("formed").join(US);
    std::fs::remove_file(&record).unwrap();
    run(&cluster, "apply", &["--dry-run"], Exit::Success).await;
    assert!(!record.exists());
    run(&cluster, "apply", &[], Exit::Success).await;
    assert!(record.exists());

    let pi = |line: &str, code| {
        let args: Vec<_> = line.split(' ').collect();
        let ran = execute(cluster.operator().command(&args).unwrap().current_dir(cluster.path("")));
        assert_eq!(ran.code, code, "{ran:?}");
        ran.err
    };
    let (form, resume) =
        ("cluster form -f cluster.toml --tenant acme", "credential create --resume acme.yaml");
    pi("credential create admin --tenant acme --role admin --offline --output acme.yaml", Exit::Success);
    assert_has(&pi(form, Exit::Error), &[resume]);
    pi(resume, Exit::Success);
    assert_has(&pi(form, Exit::Success), &["no credential was created"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_takes_a_second_region_at_a_reload_and_keeps_its_watches() {
    let first = "nodes = { 1 = '@1' }\n[gateway_settings.nodes]\nready_needs = 'every-region'";
    let mut cluster = formed(first).await;
    let writes = Writes::start(&cluster).await;
    let mut watch = writes.client.watch(secrets::WatchRequest::default(), CallOptions::default()).unwrap();
    watch.next().await.unwrap().unwrap();
    let link = watch.link();

    // The command starts before the gateway knows the region, and before its node runs.
    cluster.write_file(&format!("{first}\n{SECOND_REGION}")).unwrap();
    let (pi, file) = (cluster.operator(), cluster.file());
    let form = ["cluster", "form", "-f", &file, "--wait=5m"];
    let (formed, rolled_out) = tokio::join!(pi.ok(&form), cluster.roll_out(&["--new"]));
    rolled_out.unwrap();
    assert_eq!(formed.out, format!("region/{EU} formed\nregion/{US} is already formed\n"));
    pi.ok(&["cluster", "set-quota", "acme", "--secrets", "5", "-r", EU]).await;

    // A conflict in the last region also stops the changes of the first.
    cluster.write_file("nodes = { 2 = '@2' }\n[regions.eu-west1]\nnodes = { 1 = '@11', 2 = '@12' }").unwrap();
    assert_has(
        &run(&cluster, "apply", &[], Exit::Error).await.err,
        &["node 1 is a member", "Nothing was changed"],
    );
    let next_id = pi.ok(&["cluster", "add-node", "--dry-run", "-r", EU]).await.out;
    assert_eq!(next_id, "node/2 would be reserved (dry run)\n");
    run(&cluster, "apply", &["-r", "mars"], Exit::Usage).await;

    // A region that leaves the file is served until the gateway restarts.
    edit(&mut cluster, first).await;
    cluster.await_logged(GATEWAY, "no longer configured").await;
    pi.ok(&["cluster", "set-quota", "acme", "--secrets", "6", "-r", EU]).await;

    // The watch delivers a secret that is created now, over its first connection.
    store(&writes.client, "last", payload("last")).await;
    while watch.next().await.unwrap().unwrap().secret.is_none_or(|secret| secret.name != "last") {}
    assert!(!link.has_changed().unwrap());
    writes.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_warns_of_a_gateways_certificate_until_it_is_renewed() {
    let mut cluster = Generated::empty().unwrap();
    cluster.write_file(ONE_NODE).unwrap();
    let lasting = std::fs::read_to_string(cluster.file()).unwrap();
    std::fs::write(cluster.file(), format!("certificate_days = 10\n{lasting}")).unwrap();

    // The certificates are nine days old. Without the CA's key, they are not renewed.
    let mut generate = program("pi-region");
    generate.env("LD_PRELOAD", shifted_clock(&cluster.path(".."), -9 * 86_400).unwrap());
    succeed(generate.args(["generate", &cluster.file(), "--new"]));
    std::fs::rename(cluster.path("keys/ca/ca.key"), cluster.path("../ca.key")).unwrap();
    cluster.roll_out(&["--format=1"]).await.unwrap();
    run(&cluster, "form", &[], Exit::Success).await;

    let pi = cluster.operator();
    let warnings = async |count: usize| {
        let (region, _) = status(&pi).await;
        let ends = region["alarms"].as_array()?.iter().filter(|alarm| alarm["name"] == "CERTIFICATE_ENDS");
        Some(Vec::from_iter(ends.map(ToString::to_string))).filter(|ends| ends.len() == count)
    };
    let raised = eventually("gateway and node warn", || warnings(2)).await.unwrap();
    let gateway = format!("on gateway {} expires in", cluster.host(GATEWAY));
    assert_has(&raised.concat(), &[&gateway, "on node 1 expires in", "`pi cluster deploy -f FILE`"]);

    // The new certificates last ten days, too.
    cluster.roll_out(&["--ca-key=../ca.key"]).await.unwrap();
    eventually("the warnings end", || warnings(0)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn form_names_a_node_whose_port_never_answers() {
    let cluster = Generated::started(ONE_NODE).await.unwrap();
    cluster.write_file(r#"nodes = { 1 = "@1", 2 = "@2" }"#).unwrap();

    // A listener that accepts no connection is as silent as a firewall that drops packets.
    let address = format!("{}:7102", cluster.host(2));
    let _silent = std::net::TcpListener::bind(&address).unwrap();

    let refused = run(&cluster, "form", &["--wait=1s", "--request-timeout=30s"], Exit::Error).await;
    assert_has(&refused.err, &[&format!("node 2 at {address}"), "firewall"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn form_names_the_client_addresses_if_the_gateway_reaches_no_node() {
    let mut cluster = Generated::started(ONE_NODE).await.unwrap();
    cluster.stop(1);

    // Until the gateway has noticed the stop, it may report a lost request instead.
    let pi = cluster.operator();
    let is_noticed = || async {
        let status = pi.run(&["cluster", "status", "-r", US, "--request-timeout=3s"]).await.unwrap();
        status.printed().contains("none of the region's nodes is reachable").then_some(())
    };
    eventually("the gateway notices the stop", is_noticed).await.unwrap();

    let refused = run(&cluster, "form", &["--wait=1s", "--request-timeout=3s"], Exit::Error).await;
    assert_has(&refused.err, &[&format!("{}:7101", cluster.host(1)), "firewall"]);
}
