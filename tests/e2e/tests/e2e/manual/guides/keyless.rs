//! The guides to keyless login and to manifests, on a running region of one node. A local issuer
//! takes the place of GitHub, and a script that of `ssh`.

use pi_e2e::files::read;
use pi_e2e::generated::{GATEWAY, Generated};
use pi_e2e::{Issuer, Registry};
use pi_test_report::markdown;
use serde_json::json;
use tempfile::TempDir;

use super::again::Passes;
use super::homes::{job, shell};
use super::shell::Shell;
use super::{output, page};

const GITHUB: &str = "https://token.actions.githubusercontent.com";
/// A reader needs no more commands from a running region to a pull.
const COMMANDS_MAX: usize = 4;
/// Answers the calls of `pi cluster deploy`. It can reload a server, but cannot restart one.
const SSH: &str = r#"#!/bin/bash
host=${*: -2:1}
root=$MACHINES/machine-${host##*.}
case ${!#} in
    *'systemctl show'*) echo ActiveState=active ;;
    *'pi-region install'*--dry-run*) pi-region install --root "$root" --json --dry-run - ;;
    *'pi-region install'*) pi-region install --root "$root" --json - && kill -HUP $(cat "$root"/*.pid) ;;
    *) exit 1 ;;
esac"#;
const ONE_NODE: &str = r#"nodes = { 1 = "@1" }"#;
/// A reader types slower than a node fetches an issuer's keys.
const AWAIT_KEYS: &str =
    "for _ in $(seq 600); do [[ $(pi get issuers 2>&1) = *current* ]] && break; sleep 0.1; done";

/// The guide's section with the four commands.
fn quick_start() -> String {
    markdown::section(&read("docs/operating/oidc.md"), "Pull without a key").to_owned()
}

/// The region's part of the cluster file, after the guide's edit.
fn region_with(issuer: &Issuer) -> String {
    let section = &markdown::texts_of(&quick_start(), "toml")[0];
    format!("{ONE_NODE}\n{}ca = {:?}", section.replace(GITHUB, issuer.url()), issuer.ca())
}

/// The shell of an operator who has formed the region.
fn operator(cluster: &Generated, issuer: &Issuer) -> (Shell, TempDir) {
    let (mut shell, home) = shell();
    std::fs::write(home.path().join("ssh"), SSH).unwrap();
    shell.must_run(&format!(
        "chmod +x ssh && cd {:?}
        export PI_CONFIG=$PWD/config PATH=$HOME:$PATH MACHINES={:?}
        pi cluster form -f cluster.toml --wait 2m",
        cluster.path(""),
        cluster.root(GATEWAY).parent().unwrap()
    ));

    shell.substitute(GITHUB, issuer.url());
    (shell, home)
}

/// The commands of a block. Here-documents and continued lines belong to their command, and
/// comments do not count.
fn count_commands(block: &str) -> usize {
    let joined = block.replace("\\\n", " ");
    let mut lines = joined.lines().filter(|line| !line.starts_with('#'));
    let mut count = 0;
    while let Some(line) = lines.next() {
        assert!(!line.contains([';', '&', '|', '$']), "several commands in one line: {line}");
        count += 1;
        if line.ends_with("<<'END'") {
            lines.find(|line| *line == "END").expect("the here-document ends");
        }
    }
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn four_commands_lead_from_a_running_region_to_a_keyless_pull_without_a_restart() {
    let Some(issuer) = Issuer::start_or_skip() else { return };
    let cluster = Generated::started(ONE_NODE).await.unwrap();
    let (mut operator, _home) = operator(&cluster, &issuer);

    let registry = Registry::start(&[("bob", "s3cret")]).await.unwrap();
    registry.push("team/app", "v1", 1_000).await.unwrap();
    let server = format!("--docker-server={}", registry.address());
    let store = ["secret", "create", "regcred", &server, "--docker-username=bob", "--docker-password=s3cret"];
    cluster.tenant("acme").await.ok(&store).await;

    let steps = page::steps(&quick_start());
    assert!(steps.iter().map(|step| count_commands(&step.commands)).sum::<usize>() <= COMMANDS_MAX);

    let [trust, allow, pull] = &steps[..] else { panic!("expected three blocks") };
    cluster.write_file(&region_with(&issuer)).unwrap();
    operator.must_run(&trust.commands);
    operator.must_run(AWAIT_KEYS);
    let printed = operator.must_run(&allow.commands);
    assert!(output::matches(&allow.shown.as_ref().unwrap().text, &printed), "{printed}");

    // A second run keeps the issuer and the credential, which the pull needs.
    operator.must_run(&format!("{}{}", trust.commands, allow.commands));

    // The same commands fail in another repository, so the token is what allows the pull.
    let (mut job, home) = job(&cluster, &issuer, &registry);
    let run_in = |id| issuer.set(&json!({"github": {"claims": {"sub": "job", "repository_id": id}}}));
    run_in("654321");
    assert_eq!(job.run(&pull.commands).failures.len(), 1);
    run_in("123456");
    job.must_run(&pull.commands);

    assert!(home.path().join("app/index.json").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_of_the_guide_to_manifests_work() {
    follow_guide_to_manifests(Passes::One).await;
}

async fn follow_guide_to_manifests(passes: Passes) {
    let Some(issuer) = Issuer::start_or_skip() else { return };
    let cluster = Generated::started(&region_with(&issuer)).await.unwrap();

    let (mut shell, _home) = operator(&cluster, &issuer);
    passes.follow("docs/operating/access-manifests.md", &mut shell);
}

mod second_pass {
    use super::{Passes, follow_guide_to_manifests};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "slow"]
    async fn a_second_run_of_the_guide_to_manifests_loses_nothing() {
        follow_guide_to_manifests(Passes::Two).await;
    }
}
