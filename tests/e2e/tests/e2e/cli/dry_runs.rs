//! No dry run changes a region or a file, whatever its value and its place in the command line.
//!
//! The commands come from the reference, which is generated from the program's tree of commands. A
//! later command with `--dry-run` fails this test until it has a row in [`CHANGES`].

use std::collections::BTreeSet;
use std::fs;

use futures::future::join_all;
use pi_e2e::files::files_below;
use pi_e2e::request::secret_manifest;
use pi_e2e::{Exit, Generated, Pi, US, eventually};
use serde_json::json;

const REFERENCE: &str = include_str!("../../../../../docs/reference/cli.md");

/// Every way to ask for a dry run, and mistakes that must not make a real run.
const SPELLINGS: [&str; 6] =
    ["--dry-run", "--dry-run=client", "--dry-run=server", "--dry-run=true", "--dry-run server", "--dry-run="];

/// Commands, with arguments for a change. `~/` is the directory of the files, `@3` node 3's host.
const CHANGES: &[(&str, &str)] = &[
    ("secret create", "new --from-file=~/new.json"),
    ("secret import", "--filename=~/new.yaml"),
    ("secret update", "old --from-file=~/new.json"),
    ("secret update", "old --purge --from-file=~/new.json"),
    ("secret rotate", "old --docker-server=127.0.0.1:1 --docker-password=second"),
    ("secret delete", "old"),
    ("secret delete", "--all --purge"),
    ("pod create", "new --image=127.0.0.1:1/app"),
    ("pod delete", "old"),
    ("create", "--filename=~/new.yaml"),
    ("create secret docker-registry", "new --from-file=~/new.json"),
    (
        "create secret generic",
        "new --type=kubernetes.io/dockerconfigjson --from-file=.dockerconfigjson=~/new.json",
    ),
    ("create pod", "new --image=127.0.0.1:1/app"),
    ("create namespace", "new"),
    ("run", "new --image=127.0.0.1:1/app"),
    ("replace", "--filename=~/old.yaml"),
    ("replace", "--force --filename=~/new.yaml,~/old.yaml"),
    ("apply", "--filename=~/new.yaml,~/old.yaml"),
    ("apply", "--filename=~/quota.yaml"),
    ("delete", "secret/old pod/old"),
    ("delete", "--filename=~/old.yaml"),
    ("cluster apply", "--filename=~/cluster.toml"),
    ("cluster add-node", ""),
    ("cluster replace-node", "3"),
    ("cluster remove-node", "3"),
    ("cluster move-node", "3 --address=@3:7102"),
    ("cluster transfer-leader", ""),
    ("cluster drain", "3"),
    ("cluster upgrade finalize", ""),
    ("cluster history", "off --yes"),
];

/// The commands that need machines or two regions. `over_ssh.rs`, `secrets/copy.rs` and the tests
/// of `pi-cli` try their dry runs.
const ELSEWHERE: [&str; 4] = ["cluster deploy", "cluster restore", "credential copy", "secret copy"];

#[test]
fn every_command_with_a_dry_run_is_tried() {
    let sections = REFERENCE.split("## `pi ").skip(1).filter(|section| section.contains("`--dry-run"));
    let commands: BTreeSet<&str> = sections.filter_map(|section| section.split('`').next()).collect();
    assert_eq!(commands, CHANGES.iter().map(|(command, _)| *command).chain(ELSEWHERE).collect());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_dry_run_changes_a_region_or_a_file() {
    let cluster = Generated::formed().await.unwrap();
    let (operator, user) = (cluster.operator(), cluster.tenant("acme").await);
    prepare(&cluster, &user).await;
    let before = (revision(&user).await, files_below(&cluster.path("")));

    for (command, arguments) in CHANGES {
        let pi =
            if command.starts_with("cluster") || arguments.contains("quota") { &operator } else { &user };
        let line = format!("{command} {arguments}").replace("@3", &cluster.host(3));
        let line = line.replace("~/", cluster.path("").to_str().unwrap());
        let words = Vec::from_iter(line.split_whitespace());

        join_all(dry_runs_of(&words).iter().map(async |args| pi.run(args).await.unwrap())).await;
        assert_eq!(revision(&user).await, before.0, "a dry run of `pi {line}` changed the region");
        assert!(files_below(&cluster.path("")) == before.1, "a dry run of `pi {line}` changed a file");

        // A command that is always refused would prove nothing.
        let checked = if command.starts_with("cluster") { "--dry-run" } else { "--dry-run=server" };
        pi.eventually_ok(&[&words[..], &[checked]].concat()).await;
    }

    // A change of members or leader moves no revision, but is audited like this real change.
    operator.line("cluster add-node", Exit::Success).await;
    let audited = || async { Some(changes_of_members(&cluster)).filter(|count| *count > 0) };
    assert_eq!(eventually("the real change is audited", audited).await.unwrap(), 1);
}

/// The command line with `--dry-run` at each position. All [`SPELLINGS`] stand at the end, and
/// after `create`, which defines the option beside its subcommands.
fn dry_runs_of<'a>(words: &[&'a str]) -> Vec<Vec<&'a str>> {
    let mut lines = Vec::new();
    for position in 0..=words.len() {
        let (front, back) = words.split_at(position);
        let spellings = if back.is_empty() || front == ["create"] { &SPELLINGS[..] } else { &["--dry-run"] };
        lines.extend(spellings.iter().map(|it| [front, &Vec::from_iter(it.split(' ')), back].concat()));
    }
    lines
}

/// Writes the files of [`CHANGES`], and creates the secret and the pod `old`.
async fn prepare(cluster: &Generated, user: &Pi) {
    let payload = json!({"auths": {"127.0.0.1:1": {"username": "bob", "password": "second"}}});
    let secret = |name| secret_manifest(name, payload.to_string().as_bytes());
    let quota = json!({
        "apiVersion": "secrets.pi/v1",
        "kind": "Quota",
        "metadata": {"name": "acme"},
        "spec": {"secrets": 50},
    });
    for (name, content) in [
        ("new.yaml", secret("new")),
        ("old.yaml", secret("old")),
        ("new.json", payload),
        ("quota.yaml", quota),
    ] {
        fs::write(cluster.path(name), content.to_string()).unwrap();
    }
    cluster.write_file(r#"nodes = { 1 = "@1", 2 = "@2", 3 = "@3", 4 = "@4", 5 = "@5" }"#).unwrap();

    let login = "--docker-server=127.0.0.1:1 --docker-username=bob --docker-password=first";
    user.line(&format!("secret create old {login} -r {US}"), Exit::Success).await;
    user.line("pod create old --image=127.0.0.1:1/app", Exit::Success).await;

    // The scheduler's only change must come before the comparison.
    let is_settled = || async {
        user.line("pod get old -o json", Exit::Success).await.contains("Unschedulable").then_some(())
    };
    eventually("the scheduler finds no machine", is_settled).await.unwrap();
}

async fn revision(user: &Pi) -> u64 {
    user.json(&["info"]).await["revision"].as_u64().unwrap()
}

/// How many changes of members or of the leader the nodes' audit trails record.
fn changes_of_members(cluster: &Generated) -> usize {
    let all = (1..=3).flat_map(|node| files_below(&cluster.root(node)));
    let trails = all.filter(|(path, _)| path.to_string_lossy().contains("audit"));
    let text: String = trails.map(|(_, bytes)| String::from_utf8_lossy(&bytes).into_owned()).collect();
    text.lines().filter(|line| line.contains("change_membership") && line.contains(r#""OK""#)).count()
}
