//! Runs commands as root on a cluster's machines, through the system's `ssh`. The user, the port
//! and a jump host come from its configuration.
//!
//! **Invariants:**
//! - Keys travel only on standard input.
//! - A host's name follows `--`, and is no part of the command that the remote shell reads.
//! - Neither `ssh` nor `sudo` asks a question, because several of them share one terminal.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use futures::StreamExt as _;
use pi_cluster_file::Host;
use pi_types::terminal::shell_word;
use tokio::process::Command;

use crate::context::{Context, unreadable};
use crate::failure::{Failure, Result};

/// Maximum number of concurrent connections. By default, `sshd` on a jump host drops logins if
/// more than 10 are pending.
const CONNECTIONS_MAX: usize = 8;
/// How long a machine may take to accept a connection.
const CONNECT_TIMEOUT: &str = "ConnectTimeout=20";

/// Runs its arguments as root, in a directory that every user can enter.
const AS_ROOT: &str = "cd /; PATH=$PATH:/usr/sbin:/sbin; command -v \"$1\" >/dev/null || exit 127; \
     [ \"$(id -u)\" = 0 ] && exec \"$@\"; sudo -n true || exit 126; exec sudo -n -- \"$@\"";
/// The exit codes of [`AS_ROOT`], of `ssh` itself, and of `pi-region` for an unknown argument.
const NO_SUDO: i32 = 126;
const NO_PROGRAM: i32 = 127;
const NO_CONNECTION: i32 = 255;
const UNKNOWN_ARGUMENT: i32 = 2;

/// The systemd units of the servers.
pub(super) const NODE: &str = "pi-region";
pub(super) const GATEWAY: &str = "pi-gateway";

/// A machine of the cluster.
#[derive(Clone, Copy)]
pub(super) struct Machine<'a> {
    pub host: &'a Host,
    /// How long one command may take.
    pub wait: Duration,
}

/// What a program has printed.
pub(super) struct Printed {
    pub out: String,
    pub err: String,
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
    /// Runs a command as root, with the file `input` as its standard input.
    pub(super) async fn run(self, words: &[&str], input: Option<&Path>) -> Result<Printed> {
        let stdin = match input {
            Some(path) => std::fs::File::open(path).map_err(unreadable(path.display()))?.into(),
            None => Stdio::null(),
        };
        let remote = ["sh", "-c", AS_ROOT, "sh"].iter().chain(words).map(|word| shell_word(word));

        let mut ssh = Command::new("ssh");
        ssh.args(["-T", "-o", "BatchMode=yes", "-o", CONNECT_TIMEOUT, "--", self.host.as_str()]);
        ssh.arg(remote.collect::<Vec<_>>().join(" ")).stdin(stdin).kill_on_drop(true);

        let Ok(output) = tokio::time::timeout(self.wait, ssh.output()).await else {
            return Err(Failure::local(format!(
                "`{}` has not finished after {} s, and may still be running. Check the machine. To wait \
                 longer, add --wait",
                words.join(" "),
                self.wait.as_secs()
            )));
        };
        let output = output.map_err(|cause| {
            Failure::local(format!("cannot run ssh: {}. Install OpenSSH's client", pi_client::plain(&cause)))
        })?;

        let printed = Printed::from(&output);
        match output.status.code() {
            Some(0) => Ok(printed),
            code => Err(Failure::local(self.explain(words[0], code, &printed))),
        }
    }

    fn explain(self, program: &str, code: Option<i32>, printed: &Printed) -> String {
        let (host, cause) = (self.host, printed.err.trim());
        match code {
            Some(NO_CONNECTION) => format!(
                "cannot connect with ssh: {cause}\n`ssh {host} true` must work without a question. Set the \
                 user, the port and the key in ~/.ssh/config"
            ),
            Some(NO_SUDO) => format!(
                "cannot become root: {cause}\nLet the user of `ssh {host}` run sudo without a password, or set \
                 `User root` in ~/.ssh/config"
            ),
            Some(NO_PROGRAM) => {
                format!(
                    "the program {program} is missing. Install the packages pi and pi-secrets on this machine"
                )
            }
            Some(UNKNOWN_ARGUMENT) if program == NODE => format!(
                "this machine's pi-region is too old for this command. Install the packages of {} there",
                env!("CARGO_PKG_VERSION")
            ),
            _ if cause.is_empty() => format!("{program} failed without a message"),
            _ => format!("{cause}\n{}", printed.out).trim_end().to_owned(),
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

        if has("LoadState=not-found") {
            return Err(Failure::local(format!(
                "the unit {unit} is missing. Install the packages pi and pi-secrets on this machine"
            )));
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
        Failure::local(format!(
            "{unit} is stopped and disabled. If a restore was interrupted, repeat it. Otherwise start the \
             server: `ssh {} sudo systemctl enable --now {unit}`",
            self.host
        ))
    }
}

impl From<&Output> for Printed {
    fn from(output: &Output) -> Self {
        let text = |bytes| String::from_utf8_lossy(bytes).replace('\r', "");
        Self { out: text(&output.stdout), err: text(&output.stderr) }
    }
}

/// Does `work` on all machines concurrently, and prints each failure as soon as it happens. The
/// error names every machine that has failed.
pub(super) async fn on_each<'a, T>(
    machines: impl IntoIterator<Item = Machine<'a>>,
    cx: &Context,
    work: impl AsyncFn(Machine<'a>) -> Result<T>,
) -> Result<BTreeMap<&'a Host, T>> {
    let work = &work;
    let started = machines.into_iter().map(|machine| async move { (machine.host, work(machine).await) });
    let mut outcomes = futures::stream::iter(started).buffer_unordered(CONNECTIONS_MAX);

    let (mut done, mut failed) = (BTreeMap::new(), Vec::new());
    while let Some((host, outcome)) = outcomes.next().await {
        match outcome {
            Ok(value) => _ = done.insert(host, value),
            Err(failure) => {
                cx.error(Some(host.as_str()), &failure);
                failed.push(host.as_str());
            }
        }
    }
    if failed.is_empty() {
        return Ok(done);
    }

    failed.sort_unstable();
    Err(Failure::local(format!(
        "{} of {} machines failed: {}. Remove the causes above, and repeat the command",
        failed.len(),
        failed.len() + done.len(),
        failed.join(", ")
    )))
}
