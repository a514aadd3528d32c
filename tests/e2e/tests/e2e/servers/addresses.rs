//! Addresses that change under load: one node moves, all move, a new node takes the address of an
//! old one, and a gateway's contacts become outdated.

use std::net::TcpStream;
use std::process::Command;

use pi_dev::{Process, Role};
use pi_e2e::command::{program, succeed};
use pi_e2e::monitoring::answers;
use pi_e2e::process::{edit, reload};
use pi_e2e::status::{alarm, healthy, status};
use pi_e2e::{Exit, Load, Pi, TestCluster, US, eventually, one_region, pi_region};

/// The same port on another loopback address.
fn elsewhere(address: &str) -> String {
    address.replace("127.0.0.1", "127.0.0.2")
}

fn gateway(cluster: &TestCluster) -> &Process {
    cluster.process(Role::Gateway, "", 1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_move_one_by_one_and_the_gateway_warns_of_its_contacts() {
    let mut cluster = TestCluster::start("move", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let load = Load::light(&cluster, US).await.unwrap();
    // The leader moves last: until then it must replicate to new addresses within its term.
    let leader = cluster.await_leader(US).await.unwrap();
    for node in [leader % 3 + 1, (leader + 1) % 3 + 1, leader] {
        let (id, address) =
            (node.to_string(), elsewhere(&cluster.process(Role::Region, US, node).raft_address));
        let command = ["cluster", "move-node", &id, "--address", &address, "-r", US];
        let early = pi.ends(&command, Exit::Error).await;
        assert!(early.err.contains("restart the node"), "{early:?}");

        cluster.stop(Role::Region, US, node).await.unwrap();
        edit(cluster.process(Role::Region, US, node), elsewhere);
        cluster.start(Role::Region, US, node).unwrap();
        let check = [&command[..], &["--dry-run"]].concat();
        pi.eventually_ok(&check).await;
        alarm(&pi, "NODE_SILENT", node).await;
        let other = (node % 3 + 1).to_string();
        pi.ends(&["cluster", "move-node", &other, "--address", &address, "-r", US], Exit::Error).await;

        for _ in 0..2 {
            assert_eq!(pi.ok(&command).await.out, format!("node/{node} moved to {address}\n"));
        }
        let back = || async { matches!(status(&pi).await.1, Exit::Success | Exit::Warned).then_some(()) };
        eventually("the region has no failure", back).await.unwrap();
        load.progress(20).await.unwrap();
    }
    load.finish("move three nodes, one by one").await;

    let outdated = format!("pi_gateway_region_seeds_outdated{{region=\"{US}\"}}");
    answers(gateway(&cluster), "/metrics", 200, &format!("{outdated} 3\n")).await;
    let raised = alarm(&pi, "SEEDS_OUTDATED", 0).await;
    assert!(raised["remedy"].as_str().unwrap().contains("seeds = [\"127.0.0.2:"), "{raised}");
    pi.ends(&["cluster", "status", "-r", US], Exit::Warned).await;
    pi.ok(&["cluster", "status", "-r", US, "--ignore-warnings"]).await;

    // A gateway that restarts with outdated contacts is not ready, which stops a rollout.
    cluster.stop(Role::Gateway, "", 1).await.unwrap();
    cluster.start(Role::Gateway, "", 1).unwrap();
    answers(gateway(&cluster), "/readyz", 503, "no seed address has responded since startup").await;
    move_contacts(gateway(&cluster)).await;
    answers(gateway(&cluster), "/readyz", 200, "ready").await;
    healthy(&pi, &[1, 2, 3]).await;
}

#[tokio::test]
async fn a_node_does_not_move_to_a_copy_of_itself_while_it_runs() {
    let mut cluster = TestCluster::start("copy", one_region).await.unwrap();
    let (pi, node) = (Pi::configured(cluster.dir()), cluster.process(Role::Region, US, 2).clone());
    cluster.stop(Role::Region, US, 2).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    succeed(Command::new("cp").arg("-a").arg(node.dir.join("data")).arg(dir.path()));
    let config = dir.path().join("config.toml");
    std::fs::write(&config, elsewhere(&std::fs::read_to_string(node.config()).unwrap())).unwrap();
    cluster.start(Role::Region, US, 2).unwrap();
    healthy(&pi, &[1, 2, 3]).await;
    let mut copy = tokio::process::Command::from(program("pi-region"));
    copy.args(["serve", "--set=monitor_listen=", "--config"])
        .arg(config)
        .env("PI_REGION_DATA_DIR", dir.path().join("data"));
    let _copy = copy.stderr(std::process::Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let address = elsewhere(&node.raft_address);
    eventually("the copy listens", || async { TcpStream::connect(&address).ok() }).await.unwrap();
    pi.transfer_leader(1).await;

    // Every run must be refused. The cause differs until the copy answers.
    let refused = || async {
        pi.ends(&["cluster", "move-node", "2", "--address", &address, "-r", US], Exit::Error)
            .await
            .err
            .find("is a copy")
    };
    eventually("the copy runs, and is refused", refused).await.unwrap();
}

async fn move_contacts(gateway: &Process) {
    edit(gateway, |config| {
        let (own, contacts) = config.split_once("seeds").unwrap();
        format!("{own}seeds{}", elsewhere(contacts))
    });
    reload(gateway, "configuration reloaded").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_whose_nodes_all_moved_comes_back_with_every_write() {
    let mut cluster = TestCluster::start("all-moved", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();
    let moved = [1, 2, 3]
        .map(|id| format!("{id}={}", elsewhere(&cluster.process(Role::Region, US, id).raft_address)));
    let setting = format!("\n[raft]\nmoved = {moved:?}\n");
    for node in 1..=3 {
        cluster.kill(Role::Region, US, node).await.unwrap();
        edit(cluster.process(Role::Region, US, node), |config| elsewhere(config) + &setting);
    }
    let survivor = pi_region(cluster.process(Role::Region, US, 1), &["recover"]).out;
    let refused = pi_region(cluster.process(Role::Region, US, 2), &["recover", "--survivor", &survivor]);
    assert!(refused.err.contains("`raft.moved`"), "{refused:?}");
    (1..=3).for_each(|node| cluster.start(Role::Region, US, node).unwrap());
    move_contacts(gateway(&cluster)).await;
    load.progress(20).await.unwrap();
    let recorded = || async {
        (status(&pi).await.0.to_string().matches("Address\":\"127.0.0.2").count() == 6).then_some(())
    };
    eventually("all addresses are recorded", recorded).await.unwrap();
    load.finish("move all nodes together").await;

    // `raft.moved` can be removed once the new addresses are recorded.
    for node in 1..=3 {
        cluster.stop(Role::Region, US, node).await.unwrap();
        edit(cluster.process(Role::Region, US, node), |config| config.replace(&setting, ""));
    }
    (1..=3).for_each(|node| cluster.start(Role::Region, US, node).unwrap());
    healthy(&pi, &[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_replaced_by_one_with_a_new_disk_at_the_same_addresses() {
    let mut cluster = TestCluster::start("new-disk", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();
    cluster.kill(Role::Region, US, 2).await.unwrap();
    assert_eq!(cluster.new_node(US).await.unwrap(), 4);
    cluster.stop(Role::Region, US, 4).await.unwrap();
    let [old, new] = [2, 4].map(|node| cluster.process(Role::Region, US, node).clone());
    edit(&new, |config| {
        config.replace(&new.address, &old.address).replace(&new.raft_address, &old.raft_address)
    });
    cluster.start(Role::Region, US, 4).unwrap();
    answers(&new, "/readyz", 503, "[-] member: the node belongs to no region yet").await;
    // The gateway's report that the old node is unreachable must not count against the new one.
    answers(gateway(&cluster), "/metrics", 200, &format!("nodes_out_of_reach{{region=\"{US}\"}} 1")).await;

    let replace = ["cluster", "replace-node", "2", "--with", "4", "--address", &old.raft_address, "-r", US];
    let beside =
        pi.ends(&["cluster", "add-node", "4", "--address", &old.raft_address, "-r", US], Exit::Error).await;
    assert!(beside.err.contains(&replace.join(" ")), "{beside:?}");
    assert_eq!(pi.ok(&replace).await.out, "node/2 replaced by node/4\n");
    healthy(&pi, &[1, 3, 4]).await;
    pi.transfer_leader(4).await;
    load.progress(20).await.unwrap();
    load.finish("replace a disk").await;
}
