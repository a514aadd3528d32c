//! Snapshots of exit code, stdout and stderr of common command lines and of every `--help` page.
//!
//! The snapshots are the goldenscripts in `tests/e2e/command_lines`. `UPDATE_GOLDENFILES=1`
//! rewrites their results. Users' scripts depend on them, so read the diff, and list every
//! incompatible change in `CHANGELOG.md`.
//!
//! `> LINE` runs a line in `sh`. Its directory is the script's own `$HOME`, with a copy of `files/`
//! and a configuration for the admin of `$TENANT` on the shared cluster. Two tags can precede `>`:
//!
//! - `[retry]` repeats the line until it succeeds. Warnings of slow nodes, disks or links are
//!   left out.
//! - `[help]` runs a program and all of its subcommands with `--help`.

mod help;
pub mod mask;

use std::error::Error;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use pi_dev::bin_dir;
use pi_e2e::{CommandOutput, PATIENCE, shared, tenant};
use tempfile::TempDir;

use self::mask::Mask;

#[test]
fn help_pages_match_their_snapshots() {
    for script in ["help-pi", "help-other-programs"] {
        Shell::new().check(script);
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
    check_with_cluster("cluster").await;
}

#[tokio::test]
async fn plugins_match_their_snapshots() {
    check_with_cluster("plugins").await;
}

/// Runs a script as a new tenant of the shared cluster.
async fn check_with_cluster(script: &'static str) {
    with_cluster(move |shell| shell.check(script)).await;
}

/// Gives `work` the shell of a new tenant of the shared cluster.
pub async fn with_cluster(work: impl FnOnce(&mut Shell) + Send + 'static) {
    let cluster = shared().await.unwrap();
    let cluster_dir = cluster.spec().dir.clone();
    let mut shell = Shell::new();
    cluster.tenant_keys(&shell.tenant).await.unwrap();

    let run = move || {
        shell.log_in(&cluster_dir);
        work(&mut shell);
    };
    tokio::task::spawn_blocking(run).await.unwrap();
}

fn scripts_dir() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it");
    Path::new(&package).join("command_lines")
}

/// The environment in which the lines of one script run.
pub struct Shell {
    home: TempDir,
    pub tenant: String,
    mask: Mask,
}

impl Shell {
    /// A shell without a configuration.
    pub fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        for file in fs::read_dir(scripts_dir().join("files")).unwrap() {
            let file = file.unwrap();
            fs::copy(file.path(), home.path().join(file.file_name())).unwrap();
        }

        let tenant = tenant("lines");
        let mut mask = Mask::default();
        mask.add(&tenant, "<tenant>");
        mask.add(home.path().to_str().unwrap(), "<home>");
        mask.add(env!("CARGO_PKG_VERSION"), "<version>");
        Self { home, tenant, mask }
    }

    /// Copies the configuration of a cluster, and sets the tenant's keys in it.
    fn log_in(&mut self, cluster_dir: &Path) {
        let dir = cluster_dir.to_str().unwrap();
        self.mask.add(dir, "<cluster>");

        let ran = self.execute(&format!(
            "mkdir .pi && cp '{dir}/config' .pi && \
             pi config set-credentials tenant --from-file '{dir}'/keys/tenant-$TENANT.yaml"
        ));
        assert_eq!(ran.code, 0, "{ran:#?}");
    }

    /// Runs a script and compares the results with the recorded ones.
    fn check(&mut self, script: &str) {
        let path = scripts_dir().join(script);
        goldenscript::run(self, &path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }

    /// Runs a line in `sh`, with empty input.
    pub fn execute(&self, line: &str) -> CommandOutput {
        let system_path = std::env::var_os("PATH").unwrap_or_default();
        let dirs = std::iter::once(bin_dir().unwrap()).chain(std::env::split_paths(&system_path));

        let mut command = Command::new("sh");
        command.args(["-c", line]).current_dir(self.home.path()).stdin(Stdio::null()).env_clear();
        command.env("PATH", std::env::join_paths(dirs).unwrap()).env("HOME", self.home.path());
        command.env("TENANT", &self.tenant).env("COLUMNS", "100");

        let output = command.output().unwrap();
        CommandOutput {
            code: output.status.code().unwrap_or(-1),
            out: String::from_utf8(output.stdout).unwrap(),
            err: String::from_utf8(output.stderr).unwrap(),
        }
    }

    /// Returns the first successful result, or the last one after [`PATIENCE`].
    fn execute_until_success(&self, line: &str) -> CommandOutput {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let ran = without_load_warnings(self.execute(line));
            if ran.code == 0 || Instant::now() > deadline {
                return ran;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// Removes the warnings of `pi cluster status` that a busy machine causes, and their exit code.
fn without_load_warnings(ran: CommandOutput) -> CommandOutput {
    const EXIT_WARNED: i32 = 6;

    // An empty line precedes each alarm.
    match ran.out.split_once("\n\n") {
        Some((table, alarms))
            if ran.code == EXIT_WARNED && alarms.split("\n\n").all(|it| it.starts_with("SLOW_")) =>
        {
            CommandOutput { code: 0, out: format!("{table}\n"), err: ran.err }
        }
        _ => ran,
    }
}

impl goldenscript::Runner for Shell {
    type Command = goldenscript::Command;

    fn run(
        &mut self,
        line: &Self::Command,
        context: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        let tags: Vec<&str> = context.tags.iter().map(String::as_str).collect();
        let ran = match tags[..] {
            _ if !line.args.is_empty() => return Err("a command line must start with >".into()),
            [] => self.execute(&line.name),
            ["retry"] => self.execute_until_success(&line.name),
            ["help"] => return Ok(help::all_pages(self, &line.name)),
            _ => return Err(format!("unknown tags {tags:?}").into()),
        };

        let out = self.mask.apply(&ran.out);
        let err = self.mask.apply(&ran.err);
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
