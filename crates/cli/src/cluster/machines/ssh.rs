//! Runs commands as root on a cluster's machines, through the system's `ssh`. This is how
//! `pi cluster deploy`, `restart` and `restore` reach a machine. The user, the port and a jump host
//! come from the configuration of `ssh`.
//!
//! **Invariants:**
//! - Keys travel only on standard input.
//! - A host's name follows `--`, and is no part of the command that the remote shell reads.
//! - Neither `ssh` nor `sudo` asks a question, because several of them share one terminal. Only
//!   the login at a jump host can ask, because it inherits no option.

mod sharing;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use futures::StreamExt as _;
use pi_cluster_file::Host;
use pi_cluster_file::phrases::USAGE_ERROR;
use pi_types::terminal::shell_word;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;

use crate::cluster::findings::{Findings, Level};
use crate::cluster::program::{self, Printed};
use crate::context::{Context, unreadable};
use crate::failure::{Failure, Result};

/// Maximum number of concurrent connections. By default, `sshd` on a jump host drops logins if
/// more than 10 are pending.
const CONNECTIONS_MAX: usize = 8;
/// How long a machine may take to accept a connection.
const CONNECT_TIMEOUT: &str = "ConnectTimeout=20";

/// A shell script that runs its arguments as root, in a directory that every user can enter. It
/// uses the first way that works: directly if the login is root, in a shell under `sudo`, or with
/// `sudo` alone. It exits with 126 if `sudo` refuses, and with 127 if the program is missing.
///
/// In `sh -c SCRIPT sh ARGUMENTS`, the second `sh` only fills `$0`. `sudo -n` fails instead of
/// asking for a password.
const AS_ROOT: &str = concat!(
    // Define `$run`, an inner script that the first two ways run as root. It extends PATH there,
    // because sudo replaces PATH. It unsets TMPDIR, because some commands switch to the node's
    // user, who cannot enter root's TMPDIR. Then it runs the program.
    r#"run='PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin; unset TMPDIR; "#,
    r#"command -v "$1" >/dev/null || exit 127; exec "$@"'; "#,
    // First way: the login is root. A login script may have printed text without a newline, so
    // `echo` starts a new line for the program's output.
    r#"cd /; echo; [ "$(id -u)" = 0 ] && exec sh -c "$run" sh "$@"; "#,
    // Second way: sudo allows a shell, which is first tested with the program `true`. The test
    // reads /dev/null, because sudo's option `log_input` would make it consume the real input.
    r#"sudo -n -- sh -c "$run" sh true </dev/null >/dev/null 2>&1 && exec sudo -n -- sh -c "$run" sh "$@"; "#,
    // Third way: a rule of sudo forbids shells, so sudo runs the program itself. Without `$run`,
    // sudo's own PATH must have the program, and TMPDIR is not unset.
    r#"sudo -n true </dev/null || exit 126; "#,
    r#"PATH=$PATH:/usr/sbin:/sbin; command -v "$1" >/dev/null || exit 127; exec sudo -n -- "$@""#,
);
/// The exit codes of [`AS_ROOT`], of `ssh` itself, and of `pi-region` for an unknown argument.
const NO_SUDO: i32 = 126;
const NO_PROGRAM: i32 = 127;
const NO_CONNECTION: i32 = 255;
const UNKNOWN_ARGUMENT: i32 = 2;
/// How `ssh` names the other side of a connection through a jump host.
const PROXY_FAILED: &str = "UNKNOWN port 65535";

/// The systemd units of the servers. `NODE` is also the name of the node's program and user.
pub(super) const NODE: &str = "pi-region";
pub(super) const GATEWAY: &str = "pi-gateway";
/// Runs the node's program as the node's user.
pub(super) const AS_NODE: &[&str] = &["runuser", "-u", NODE, "--", NODE];

/// A machine of the cluster.
#[derive(Clone, Copy)]
pub(super) struct Machine<'a> {
    pub host: &'a Host,
    /// The path of its cluster file.
    pub file: &'a Path,
    /// How long one command may take.
    pub wait: Duration,
}

/// The state of a systemd unit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Running,
    /// It has crashed or was stopped, and starts at the next boot.
    Stopped,
    /// An operator or a restore has stopped it permanently.
    Disabled,
}

impl Machine<'_> {
    /// The call of `ssh` that runs `words` as the login's user, with pipes for all three streams.
    pub(super) async fn command(self, words: &[&str]) -> Command {
        self.command_with(&sharing::options(self.host, self.file).await, words)
    }

    /// The call of `ssh` that runs `words` as root, for output that is too large to collect.
    pub(super) async fn root_command(self, words: &[&str]) -> Command {
        self.command(&[&["sh", "-c", AS_ROOT, "sh"], words].concat()).await
    }

    fn command_with(self, options: &[String], words: &[&str]) -> Command {
        let mut ssh = program::command("ssh");
        ssh.args(["-T", "-o", "BatchMode=yes", "-o", CONNECT_TIMEOUT]);
        for option in options {
            ssh.args(["-o", option]);
        }

        let remote = Vec::from_iter(words.iter().map(|word| shell_word(word)));
        ssh.args(["--", self.host.as_str(), &remote.join(" ")]).stdin(Stdio::piped());
        ssh
    }

    /// Runs a command as root, with the file `input` as its standard input.
    pub(super) async fn run(self, words: &[&str], input: Option<&Path>) -> Result<Printed> {
        self.run_if_known(words, "", input).await?.ok_or_else(too_old)
    }

    /// Like [`Self::run`], and sends `first` before the file. `None` if the machine's `pi-region`
    /// is too old for the command.
    pub(super) async fn run_if_known(
        self,
        words: &[&str],
        first: &str,
        input: Option<&Path>,
    ) -> Result<Option<Printed>> {
        let file: Box<dyn AsyncRead + Unpin> = match input {
            Some(path) => Box::new(tokio::fs::File::open(path).await.map_err(unreadable(path.display()))?),
            None => Box::new(tokio::io::empty()),
        };
        self.call(&["sh", "-c", AS_ROOT, "sh"], words, first.as_bytes().chain(file)).await
    }

    /// Like [`Self::run`], for a file that is already open.
    pub(super) async fn run_with_file(self, words: &[&str], input: std::fs::File) -> Result<Printed> {
        let input = tokio::fs::File::from_std(input);
        self.call(&["sh", "-c", AS_ROOT, "sh"], words, input).await?.ok_or_else(too_old)
    }

    /// Fails if the machine accepts no login.
    pub(super) async fn log_in(self) -> Result {
        self.call(&[], &["true"], tokio::io::empty()).await.map(drop)
    }

    /// Runs `words` through `wrapper`, which messages leave out.
    async fn call(
        self,
        wrapper: &[&str],
        words: &[&str],
        input: impl AsyncRead + Unpin,
    ) -> Result<Option<Printed>> {
        let mut ssh = self.command(&[wrapper, words].concat()).await;
        let Ok(output) = tokio::time::timeout(self.wait, program::output(&mut ssh, input, |_| {})).await
        else {
            return Err(Failure::local(format!(
                "`{}` has not finished after {} s, and may still be running",
                words.join(" "),
                self.wait.as_secs()
            ))
            .advise("Check the machine. To wait longer, add --wait"));
        };
        let output = output.map_err(|cause| {
            Failure::local(format!("cannot run ssh: {}", pi_client::plain(&cause)))
                .advise("Install OpenSSH's client")
        })?;

        let printed = Printed::from(&output);
        match output.status.code() {
            Some(0) => Ok(Some(printed)),
            // The exit code alone is not enough, because a login script may exit with 2, too.
            Some(UNKNOWN_ARGUMENT) if words.contains(&NODE) && printed.err.contains(USAGE_ERROR) => Ok(None),
            Some(NO_CONNECTION) if printed.err.contains(PROXY_FAILED) => {
                let printed = self.unshared_failure().await.unwrap_or(printed);
                Err(Failure::local(self.explain(words[0], Some(NO_CONNECTION), &printed)))
            }
            code => Err(Failure::local(self.explain(words[0], code, &printed))),
        }
    }

    /// Why a login without a shared connection fails. A shared one discards a jump host's messages.
    async fn unshared_failure(self) -> Option<Printed> {
        let mut ssh = self.command_with(&[], &["true"]);
        let login = program::output(&mut ssh, tokio::io::empty(), |_| {});
        let output = tokio::time::timeout(self.wait, login).await.ok()?.ok()?;
        (!output.status.success()).then(|| Printed::from(&output))
    }

    fn explain(self, program: &str, code: Option<i32>, printed: &Printed) -> String {
        let (host, cause) = (self.host, printed.all());
        match code {
            Some(NO_CONNECTION) if cause.is_empty() => {
                format!("cannot connect with ssh: the connection or {program} has ended without a message")
            }
            Some(NO_CONNECTION) => format!(
                "cannot connect with ssh: {cause}\n`ssh {host} true` must work without a question. Set the \
                 user, the port and the key in ~/.ssh/config"
            ),
            Some(NO_SUDO) => format!(
                "cannot become root: {cause}\nLet the user of `ssh {host}` run sudo without a password, or set \
                 `User root` in ~/.ssh/config"
            ),
            Some(NO_PROGRAM) => {
                let missing = format!(
                    "the program {program} is missing. Install the packages pi and pi-secrets on this machine"
                );
                if cause.is_empty() { missing } else { format!("{missing}. The login printed: {cause}") }
            }
            _ if cause.is_empty() => format!("{program} failed without a message"),
            _ => cause,
        }
    }

    /// Runs `systemctl` with these words and `unit`.
    pub(super) async fn systemctl(self, words: &[&str], unit: &str) -> Result {
        let done = self.run(&[&["systemctl"], words, &[unit]].concat(), None).await;
        done.map(drop).map_err(|failure| {
            Failure::local(format!(
                "{failure}\nFor the server's log: `ssh {} sudo journalctl -u {unit}`",
                self.host
            ))
        })
    }

    /// Reads the state of a server's unit.
    pub(super) async fn unit(self, unit: &str) -> Result<Unit> {
        let show = ["systemctl", "show", "--property=LoadState,ActiveState,UnitFileState", unit];
        let printed = self.run(&show, None).await?;
        let has = |property: &str| printed.out.lines().any(|line| line.starts_with(property));

        if !printed.out.contains("State=") && !printed.all().is_empty() {
            return Err(printed.instead_of("systemctl show"));
        }
        if has("LoadState=not-found") {
            return Err(Failure::local(format!("the unit {unit} is missing"))
                .advise("Install the packages pi and pi-secrets on this machine"));
        }
        Ok(if has("ActiveState=active") || has("ActiveState=reloading") {
            Unit::Running
        } else if has("UnitFileState=enabled") {
            Unit::Stopped
        } else {
            Unit::Disabled
        })
    }

    /// The error for a server that should run, but is disabled.
    pub(super) fn disabled(self, unit: &str) -> Failure {
        Failure::local(format!("{unit} is stopped and disabled")).advise(format!(
            "If a restore was interrupted, repeat it. Otherwise start the server: `ssh {} sudo systemctl \
             enable --now {unit}`",
            self.host
        ))
    }
}

/// The error for a machine whose `pi-region` lacks a subcommand or an option.
pub(super) fn too_old() -> Failure {
    Failure::local("this machine's pi-region is too old for this command")
        .advise(format!("Install the packages of {} there", env!("CARGO_PKG_VERSION")))
}

/// The results of one step on several machines.
pub(super) struct Outcomes<'a, T> {
    done: BTreeMap<&'a Host, T>,
    failed: BTreeSet<&'a str>,
}

impl<'a, T> Outcomes<'a, T> {
    /// Does `work` on all machines concurrently.
    pub(super) async fn of(
        machines: impl IntoIterator<Item = Machine<'a>>,
        cx: &Context,
        work: impl AsyncFn(Machine<'a>) -> Result<T>,
    ) -> Self {
        let work = &work;
        let started = machines.into_iter().map(|machine| async move { (machine.host, work(machine).await) });
        let mut running = futures::stream::iter(started).buffer_unordered(CONNECTIONS_MAX);

        let mut outcomes = Self { done: BTreeMap::new(), failed: BTreeSet::new() };
        while let Some((host, outcome)) = running.next().await {
            outcomes.record(host, outcome, cx);
        }
        outcomes
    }

    /// Adds one machine's result, and prints a failure.
    pub(super) fn record(&mut self, host: &'a Host, outcome: Result<T>, cx: &Context) {
        match outcome {
            Ok(value) => _ = self.done.insert(host, value),
            Err(failure) => {
                cx.error(Some(host.as_str()), &failure);
                self.failed.insert(host.as_str());
            }
        }
    }

    /// Whether the machine has had its turn.
    pub(super) fn has(&self, host: &Host) -> bool {
        self.done.contains_key(host) || self.failed.contains(host.as_str())
    }

    /// The result of each machine. The error names every machine that has failed.
    pub(super) fn finish(self) -> Result<BTreeMap<&'a Host, T>> {
        let Self { done, failed } = self;
        if failed.is_empty() {
            return Ok(done);
        }
        Err(Failure::local(format!(
            "{} of {} machines failed: {}",
            failed.len(),
            failed.len() + done.len(),
            Vec::from_iter(failed).join(", ")
        ))
        .advise("Remove the causes above, and repeat the command"))
    }
}

/// Does `work` on all machines concurrently, and prints each failure as soon as it happens.
pub(super) async fn on_each<'a, T>(
    machines: impl IntoIterator<Item = Machine<'a>>,
    cx: &Context,
    work: impl AsyncFn(Machine<'a>) -> Result<T>,
) -> Result<BTreeMap<&'a Host, T>> {
    Outcomes::of(machines, cx, work).await.finish()
}

/// Does `work` on all machines concurrently, and prints nothing.
pub(super) async fn ask_each<'a, T>(
    machines: impl IntoIterator<Item = Machine<'a>>,
    work: impl AsyncFn(Machine<'a>) -> Result<T>,
) -> BTreeMap<&'a Host, Result<T>> {
    let work = &work;
    let started = machines.into_iter().map(|machine| async move { (machine.host, work(machine).await) });
    futures::stream::iter(started).buffer_unordered(CONNECTIONS_MAX).collect().await
}

/// Does the `work` of a check on all machines concurrently, and returns the answers. Each failure
/// becomes a finding of this `level`.
pub(super) async fn check_each<'a, T>(
    machines: impl IntoIterator<Item = Machine<'a>>,
    level: Level,
    found: &Findings,
    work: impl AsyncFn(Machine<'a>) -> Result<T>,
) -> BTreeMap<&'a Host, T> {
    let mut answers = BTreeMap::new();
    for (host, outcome) in ask_each(machines, work).await {
        match outcome {
            Ok(answer) => _ = answers.insert(host, answer),
            Err(failure) => found.add(level, failure.at(host.as_str())),
        }
    }
    answers
}
