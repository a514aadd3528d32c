//! Every edit of the cluster file works, or `generate` refuses it.

use std::collections::BTreeSet;
use std::fs;
use std::process::Stdio;

use pi_e2e::generated::{GATEWAY, THREE_NODES};
use pi_e2e::status::status;
use pi_e2e::{CommandOutput, Exit, Generated, Pi, eventually};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::{assert_refused, assert_succeeds, await_readable, create, generated, install};

const ROUNDS: u8 = 5;

async fn run(cluster: &Generated, verb: &str) -> CommandOutput {
    cluster.operator().run(&["cluster", verb, "-f", &cluster.file(), "--wait=2m"]).await.unwrap()
}

/// A directory whose record names no nodes, like one of 0.4.0.
async fn with_bare_record(nodes: &str) -> Generated {
    let cluster = generated(nodes).await;
    fs::create_dir(cluster.path("formed")).unwrap();
    fs::write(cluster.path("formed/us-central1"), "This region was formed.\n").unwrap();
    cluster
}

#[tokio::test]
async fn an_edit_that_would_stop_the_region_is_refused_with_the_steps() {
    let cluster = with_bare_record(THREE_NODES).await;
    let kms = format!("{THREE_NODES}\nsettings.seal = {{ provider = 'kms-v2', endpoint = 'unix:///k' }}");
    for (edit, steps) in [
        ("nodes = { 1 = '@4', 2 = '@5', 3 = '@3' }", "For new machines, use new ids"),
        ("nodes = [1, 2, 3]", "get other addresses"),
        (&kms, "Add a region with the new provider"),
        ("nodes = { 3 = '@3', 4 = '@1', 5 = '@2' }\nremoved = [1, 2]", "replace one node at a time"),
    ] {
        cluster.write_file(edit).unwrap();
        assert_refused(&cluster, &[], steps).await;
    }
    assert_succeeds(&cluster.generate(&["--format=4", "--format=5"]).await.unwrap(), "Wrote hosts/");
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "Nothing changed");

    let clone = with_bare_record(THREE_NODES).await;
    fs::remove_dir_all(clone.path("hosts")).unwrap();
    clone.write_file("nodes.4 = '@4'\nremoved = [1, 2, 3]").unwrap();
    assert_refused(&clone, &[], "with the previous nodes first").await;
}

#[tokio::test]
async fn the_refusal_of_new_ids_in_several_regions_gives_one_command_that_works() {
    let write = |id: u8, third_region: &str| {
        let removed = Vec::from_iter(1..id);
        format!(
            "nodes.{id} = '@1'\nremoved = {removed:?}\n[regions.eu]\nnodes.{id} = '@2'\nremoved = {removed:?}\n\
             [regions.asia]\n{third_region}"
        )
    };

    let check = async |given: &[&str], lost: &str, formats: &str| {
        let cluster = with_bare_record(&write(1, "nodes.1 = '@3'")).await;
        for region in ["eu", "asia"] {
            fs::copy(cluster.path("formed/us-central1"), cluster.path("formed").join(region)).unwrap();
        }
        fs::rename(cluster.path("keys/ca/ca.key"), cluster.path("../ca.key")).unwrap();

        // The third region only grows, so its new node needs no `--format`.
        cluster.write_file(&write(2, "nodes = { 1 = '@3', 2 = '@4' }")).unwrap();
        let options = [given, &["--ca-key=../ca.key"]].concat();
        let advice = format!("generate cluster.toml --ca-key ../ca.key {formats}");
        let text = format!("at a time. Only if the data of {lost} is already lost, run `pi-region {advice}`");
        assert_refused(&cluster, &options, &text).await;

        assert_succeeds(
            &cluster.pi_region(&Vec::from_iter(advice.split(' '))).await.unwrap(),
            "Wrote hosts/",
        );
        assert_succeeds(&cluster.generate(&["--ca-key=../ca.key"]).await.unwrap(), "Nothing changed");
    };

    // `pi cluster restore` passes `--format` for its own region.
    tokio::join!(
        check(&[], "region eu and region us-central1", "--format eu/2 --format us-central1/2"),
        check(&["--format=us-central1/2"], "region eu", "--format us-central1/2 --format eu/2"),
    );
}

#[tokio::test]
async fn the_only_node_of_a_region_moves_only_with_the_setting_that_announces_it() {
    let cluster = with_bare_record("nodes.1 = '@1'").await;
    cluster.write_file("nodes.1 = '@2'").unwrap();
    assert_refused(&cluster, &[], "For a region's only node").await;

    cluster.write_file("nodes.1 = '@2'\nsettings.raft.moved = ['1=127.0.0.2:7102']").unwrap();
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "Wrote hosts/");
}

#[tokio::test]
async fn a_finished_move_does_not_count_against_the_next_one() {
    let mut cluster = Generated::formed().await.unwrap();
    assert_succeeds(&run(&cluster, "apply").await, "matches");
    cluster.stop(2);
    fs::create_dir(cluster.root(12)).unwrap();
    fs::rename(cluster.root(2).join("var"), cluster.root(12).join("var")).unwrap();
    cluster.write_file("nodes = { 1 = '@1', 2 = '@12', 3 = '@3' }").unwrap();
    cluster.roll_out(&[]).await.unwrap();

    cluster.write_file("nodes = { 1 = '@1', 2 = '@12', 3 = '@13' }").unwrap();
    assert_refused(&cluster, &[], "finish that move before the next").await;

    let address = format!("{}:7102", cluster.host(12));
    cluster.operator().ok_when_ready(&["cluster", "move-node", "2", "--address", &address]).await;
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "");
    assert!(fs::read_to_string(cluster.path("formed/us-central1")).unwrap().contains(&address));
}

#[tokio::test]
async fn new_nodes_take_the_machines_of_a_majority_only_after_a_recovery() {
    let mut cluster = Generated::formed().await.unwrap();
    assert_succeeds(&run(&cluster, "apply").await, "matches");
    cluster.write_file("nodes = { 3 = '@3', 4 = '@1', 5 = '@2' }\nremoved = [1, 2]").unwrap();
    assert_refused(&cluster, &[], "replace one node at a time").await;

    (1..=3).for_each(|machine| cluster.stop(machine));
    let config = cluster.root(3).join("etc/pi-region.toml").display().to_string();
    assert_succeeds(
        &cluster.pi_region(&["recover", "--config", &config, "--accept-loss"]).await.unwrap(),
        "",
    );
    cluster.start(3).await.unwrap();

    let is_alone = || async {
        let (region, _) = status(&cluster.operator()).await;
        (region["nodes"].as_array()?.len() == 1).then_some(())
    };
    eventually("the region answers with one member", is_alone).await.unwrap();
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "");
}

#[tokio::test]
async fn no_message_advises_starting_over_while_a_removed_node_may_have_the_data() {
    let mut cluster = with_bare_record(THREE_NODES).await;
    cluster.write_file("nodes.4 = '@4'\nremoved = [1, 2, 3]").unwrap();
    cluster.roll_out(&[]).await.unwrap();
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "Nothing changed");
    let old = format!("{}:7101", cluster.host(1));
    assert!(fs::read_to_string(cluster.bundle(GATEWAY)).unwrap().contains(&old));

    // Each request to the empty region is repeated until its timeout.
    let refusal = async |verb: &str| {
        let args = ["cluster", verb, "-f", &cluster.file(), "--wait=1s", "--request-timeout=3s"];
        cluster.operator().ends(&args, Exit::Error).await
    };
    for verb in ["apply", "form"] {
        let names_the_old_node = || async {
            let ran = refusal(verb).await;
            ran.err.contains(&format!("node 1 at {old}")).then_some(ran)
        };
        let ran = eventually("the error names the old node", names_the_old_node).await.unwrap();
        assert!(!["restore", "--again", "cluster form"].iter().any(|it| ran.err.contains(it)), "{ran:#?}");
    }

    // Without recorded nodes, the removal may be long past.
    fs::write(cluster.path("formed/us-central1"), "This region was formed.\n").unwrap();
    let names_both_cases =
        || async { refusal("apply").await.err.contains("Only if their removal had finished").then_some(()) };
    eventually("the error names both cases", names_both_cases).await.unwrap();
}

/// An operator who edits at random, and often does not finish. Node N runs on machine N.
struct Operator {
    cluster: Generated,
    random: StdRng,
    alice: Pi,
    nodes: BTreeSet<u8>,
    last_id: u8,
    running: BTreeSet<u8>,
}

impl Operator {
    /// Keeps any of the nodes, or none, and adds new ones.
    fn edit(&mut self) {
        self.nodes.retain(|_| self.random.random_bool(0.3));
        for _ in self.nodes.len()..self.random.random_range(1..=3) {
            self.last_id += 1;
            self.nodes.insert(self.last_id);
        }

        let nodes: String = self.nodes.iter().map(|id| format!("nodes.{id} = '@{id}'\n")).collect();
        let removed: Vec<_> = (1..=self.last_id).filter(|id| !self.nodes.contains(id)).collect();
        println!("edit: nodes {:?}", self.nodes);
        self.cluster.write_file(&format!("{nodes}removed = {removed:?}")).unwrap();
    }

    async fn roll_out(&mut self) {
        self.cluster.roll_out(&[]).await.unwrap();
        self.running.extend(&self.nodes);
    }

    /// Kills `apply` after it has reported a few steps.
    async fn interrupt_apply(&mut self) {
        let command = self.cluster.operator().command(&["cluster", "apply", "-f", &self.cluster.file()]);
        let mut command = tokio::process::Command::from(command.unwrap());
        let mut apply = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(apply.stderr.take().unwrap()).lines();
        for _ in 0..self.random.random_range(1..8) {
            println!("apply: {:?}", lines.next_line().await.unwrap());
        }
        apply.kill().await.unwrap();
    }

    /// Applies the file, and retires the removed machines.
    async fn finish(&mut self) {
        self.roll_out().await;
        assert_succeeds(&run(&self.cluster, "apply").await, "matches");
        for machine in &self.running - &self.nodes {
            self.cluster.stop(machine);
        }
        self.running.clone_from(&self.nodes);
    }

    async fn restart(&mut self, machine: u8) {
        println!("restart of machine {machine}");
        self.cluster.stop(machine);
        self.cluster.start(machine).await.unwrap();
    }

    /// A gateway that knows only its file finds the region, and `form` forms no second one.
    async fn check(&mut self) {
        self.restart(GATEWAY).await;
        assert_succeeds(&run(&self.cluster, "form").await, "is already formed");
        await_readable(&self.alice, "s0").await;
    }
}

#[tokio::test]
async fn random_edits_restarts_and_interruptions_keep_one_reachable_region() {
    let seed = pi_test_report::seed(1);
    let cluster = Generated::started(THREE_NODES).await.unwrap();
    assert_succeeds(&run(&cluster, "form").await, "formed");
    let alice = cluster.tenant("alice").await;
    cluster.operator().ok(&["cluster", "set-quota", "alice", "--secrets", "100"]).await;
    let (random, nodes) = (StdRng::seed_from_u64(seed), BTreeSet::from([1, 2, 3]));
    let mut operator = Operator { cluster, random, alice, running: nodes.clone(), nodes, last_id: 3 };

    for round in 0..ROUNDS {
        create(&operator.alice, &format!("s{round}")).await;
        operator.edit();
        assert_succeeds(&operator.cluster.generate(&[]).await.unwrap(), "");
        assert_succeeds(&install(&operator.cluster, GATEWAY, &[]).await, "gateway");
        operator.check().await;

        match operator.random.random_range(0..5) {
            0 => operator.roll_out().await,
            1 | 2 => operator.finish().await,
            _ => {
                operator.roll_out().await;
                operator.interrupt_apply().await;
            }
        }
        let machine = *operator.running.iter().choose(&mut operator.random).unwrap();
        operator.restart(machine).await;
        operator.check().await;
    }

    operator.finish().await;
    operator.roll_out().await;
    operator.check().await;
    for round in 0..ROUNDS {
        await_readable(&operator.alice, &format!("s{round}")).await;
    }
    let gateway = fs::read_to_string(operator.cluster.bundle(GATEWAY)).unwrap();
    assert_eq!(gateway.matches(":7101").count(), operator.nodes.len(), "a removed node is still a contact");
}
