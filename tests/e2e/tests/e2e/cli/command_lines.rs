//! Snapshots of exit code, stdout and stderr of common command lines and of the `--help` pages.
//!
//! The snapshots are the goldenscripts in `tests/e2e/command_lines`. `UPDATE_GOLDENFILES=1`
//! rewrites their results. Users' scripts depend on them, so read the diff, and list every
//! incompatible change in `CHANGELOG.md`.
//!
//! `> LINE` runs a line in `sh`. Its directory is the script's own `$HOME`, with a copy of `files/`
//! and a configuration for the admin of `$TENANT` on a running cluster. Three tags can precede `>`:
//!
//! - `[retry]` repeats the line until it succeeds. Warnings of slow nodes, disks or links are
//!   left out.
//! - `[help]` runs a program and all of its subcommands with `--help`.
//! - `[outline]` does the same, but records only what `docs/reference/cli.md` lacks of each page.

mod help;

use std::error::Error;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

use pi_e2e::files::root;
use pi_e2e::shell::{Shell, on_cluster, with_cluster};
use pi_e2e::{CommandOutput, Exit, PATIENCE, TestCluster};

#[test]
fn help_pages_match_their_snapshots() {
    for script in ["help-pi", "help-other-programs"] {
        check(&Shell::unconfigured(), script);
    }
}

#[tokio::test]
async fn secret_commands_match_their_snapshots() {
    check_with_cluster("secrets").await;
}

#[tokio::test]
async fn manifest_commands_match_their_snapshots() {
    check_with_cluster("manifests").await;
}

#[tokio::test]
async fn limits_match_their_snapshots() {
    check_with_cluster("limits").await;
}

#[tokio::test]
async fn mistakes_match_their_snapshots() {
    check_with_cluster("mistakes").await;
}

#[tokio::test]
async fn pod_commands_match_their_snapshots() {
    check_with_cluster("pods").await;
}

#[tokio::test]
async fn credential_and_config_commands_match_their_snapshots() {
    check_with_cluster("credentials").await;
}

#[tokio::test]
async fn cluster_commands_match_their_snapshots() {
    // The status of a region with fewer than three nodes has a warning.
    let cluster = TestCluster::start("command-lines", |_| {}).await.unwrap();
    on_cluster(&cluster, |shell| check(shell, "cluster")).await;
}

#[tokio::test]
async fn plugins_match_their_snapshots() {
    check_with_cluster("plugins").await;
}

/// Runs a script as a new tenant of the shared cluster.
async fn check_with_cluster(script: &'static str) {
    with_cluster(move |shell| check(shell, script)).await;
}

/// Runs a script and compares the results with the recorded ones.
fn check(shell: &Shell, script: &str) {
    let path = root().join("tests/e2e/command_lines").join(script);
    goldenscript::run(&mut Script(shell), &path).unwrap_or_else(|error| panic!("{script}: {error}"));
}

/// Returns the first successful result, or the last one after [`PATIENCE`].
fn execute_until_success(shell: &Shell, line: &str) -> CommandOutput {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let ran = without_load_warnings(shell.execute(line));
        if ran.code == Exit::Success || Instant::now() > deadline {
            return ran;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Removes the warnings of `pi cluster status` that a busy machine causes, and their exit code.
fn without_load_warnings(ran: CommandOutput) -> CommandOutput {
    // An empty line precedes each alarm.
    match ran.out.split_once("\n\n") {
        Some((table, alarms))
            if ran.code == Exit::Warned && alarms.split("\n\n").all(|it| it.starts_with("SLOW_")) =>
        {
            CommandOutput { code: Exit::Success, out: format!("{table}\n"), err: ran.err }
        }
        _ => ran,
    }
}

/// Runs the lines of one script in a shell.
struct Script<'a>(&'a Shell);

impl goldenscript::Runner for Script<'_> {
    type Command = goldenscript::Command;

    fn run(
        &mut self,
        line: &Self::Command,
        context: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        let Self(shell) = self;
        let tags: Vec<&str> = context.tags.iter().map(String::as_str).collect();
        let ran = match tags[..] {
            _ if !line.args.is_empty() => return Err("a command line must start with >".into()),
            [] => shell.execute(&line.name),
            ["retry"] => execute_until_success(shell, &line.name),
            ["help"] => return Ok(help::all_pages(shell, &line.name)),
            ["outline"] => return Ok(help::outlines(shell, &line.name)),
            _ => return Err(format!("unknown tags {tags:?}").into()),
        };

        let out = shell.mask.apply(&ran.out);
        let err = shell.mask.apply(&ran.err);
        Ok(render(&CommandOutput { code: ran.code, out, err }))
    }
}

/// Formats a result: the exit code, then each line with the name of its stream.
fn render(ran: &CommandOutput) -> String {
    let mut text = format!("exit {}\n", ran.code);
    for (stream, content) in [("out", &ran.out), ("err", &ran.err)] {
        for line in content.split_terminator('\n') {
            let separator = if line.is_empty() { "" } else { " " };
            writeln!(text, "{stream}|{separator}{line}").unwrap();
        }
        if !content.is_empty() && !content.ends_with('\n') {
            writeln!(text, "{stream} ends without a newline").unwrap();
        }
    }
    text
}
