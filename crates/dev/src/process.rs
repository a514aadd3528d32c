//! Finds the binaries, and starts, identifies and signals one process of a cluster.

use std::fs::{File, OpenOptions};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use pi_net::monitor::MONITORING_ON;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use crate::spec::Spec;

/// How long a process may take to exit.
const END_WITHIN: Duration = Duration::from_secs(15);

/// The kind of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// A node of a region: `pi-region`.
    Region,
    /// A gateway: `pi-gateway`.
    Gateway,
    /// The kubelet of a machine: `pi-kubelet`.
    Kubelet,
}

impl Role {
    /// The name of the role's binary.
    pub const fn program(self) -> &'static str {
        match self {
            Self::Region => "pi-region",
            Self::Gateway => "pi-gateway",
            Self::Kubelet => "pi-kubelet",
        }
    }
}

/// One process, as kept in `cluster.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// Node, gateway or kubelet.
    pub role: Role,
    /// The region; empty for a gateway.
    pub region: String,
    /// A node's id, a gateway's number, or a kubelet's number within its region. Starts at 1.
    pub node: u64,
    /// The client address, `127.0.0.1:port`; empty for a kubelet.
    pub address: String,
    /// The Raft address; empty for a gateway or kubelet.
    pub raft_address: String,
    /// The directory for configuration, log and data.
    pub dir: PathBuf,
    /// The process id of the last start.
    pub pid: Option<u32>,
    /// A binary to run instead of the one in [`bin_dir`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<PathBuf>,
    /// The start time in ticks since boot, to detect that `pid` was reused.
    pub started: Option<u64>,
}

impl Process {
    /// A process that has not been started and has no addresses yet.
    pub(crate) fn new(spec: &Spec, role: Role, region: &str, node: u64) -> Self {
        let program = match role {
            Role::Region => spec.region_program.clone(),
            Role::Gateway => spec.gateway_program.clone(),
            Role::Kubelet => None,
        };

        let mut process = Self {
            role,
            region: region.to_owned(),
            node,
            address: String::new(),
            raft_address: String::new(),
            dir: spec.dir.clone(),
            pid: None,
            program,
            started: None,
        };
        process.dir.push(process.name());
        process
    }

    /// The display name: `us-central1/2`, `gateway/1`, `us-central1/kubelet`,
    /// `us-central1/kubelet-2`.
    pub fn name(&self) -> String {
        match (self.role, self.node) {
            (Role::Region, id) => format!("{}/{id}", self.region),
            (Role::Gateway, number) => format!("gateway/{number}"),
            (Role::Kubelet, 1) => format!("{}/kubelet", self.region),
            (Role::Kubelet, number) => format!("{}/kubelet-{number}", self.region),
        }
    }

    /// A kubelet's machine name, such as `us-central1-1`; `None` for other roles.
    pub fn machine(&self) -> Option<String> {
        (self.role == Role::Kubelet).then(|| format!("{}-{}", self.region, self.node))
    }

    /// The file that receives standard output and standard error.
    pub fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// The configuration file.
    pub fn config(&self) -> PathBuf {
        self.dir.join("config.toml")
    }

    /// The plain HTTP address of `/metrics`; `None` until the process has logged it.
    pub fn monitor(&self) -> Option<String> {
        let log = std::fs::read_to_string(self.log()).ok()?;
        let (_, last) = log.rsplit_once(&format!("{MONITORING_ON} http://"))?;
        last.split_once('/').map(|(address, _)| address.to_owned())
    }

    /// Whether the process is running.
    pub fn alive(&self) -> bool {
        matches!((self.pid, self.started), (Some(pid), Some(started)) if start_ticks(pid) == Some(started))
    }

    /// Starts the process. Its output is appended to [`Process::log`].
    pub(crate) fn spawn(&mut self, spec: &Spec) -> Result<()> {
        let log = OpenOptions::new().create(true).append(true).open(self.log())?;
        let program = self.program.clone().map_or_else(|| binary(self.role.program()), Ok)?;
        let (subcommand, settings) = match self.role {
            Role::Region => (Some("serve"), &spec.region_settings),
            Role::Gateway => (None, &spec.gateway_settings),
            Role::Kubelet => (None, &spec.kubelet_settings),
        };

        let mut command = Command::new(&program);
        command.args(subcommand).arg("--config").arg(self.config());

        // Port 0 lets several clusters run here. Passed as a flag, because older configs lack it.
        command.args(["--set", "monitor_listen=127.0.0.1:0"]);
        for (key, value) in settings {
            command.arg("--set").arg(format!("{key}={value}"));
        }

        if !spec.log.is_empty() {
            command.env("PI_LOG", &spec.log);
        }

        // With a separate process group, Ctrl-C reaches only pi-dev, which stops the processes in
        // order.
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0);
        let mut child = command.spawn().with_context(|| format!("cannot start {program:?}"))?;
        self.pid = Some(child.id());
        self.started = start_ticks(child.id());

        // Reap the child, so that it does not stay a zombie.
        std::thread::spawn(move || child.wait());
        Ok(())
    }

    /// Sends a signal, if the process is running.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        if !self.alive() {
            return Ok(());
        }
        let pid = self.pid.and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
        let Some(pid) = pid else { return Ok(()) };
        kill_process(pid, signal).with_context(|| format!("cannot send {signal:?} to {}", self.name()))
    }

    /// Waits for the process to exit. Returns false if it does not.
    pub(crate) async fn exited(&self) -> bool {
        let until = Instant::now() + END_WITHIN;
        while self.alive() && Instant::now() < until {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        !self.alive()
    }

    pub(crate) async fn kill(&self) -> Result<()> {
        self.signal(Signal::KILL)?;
        ensure!(self.exited().await, "{} did not exit after SIGKILL", self.name());
        Ok(())
    }

    /// An error message: the process's name, its `problem`, and the end of its log.
    pub(crate) fn failure(&self, problem: &str) -> String {
        format!(
            "{} {problem}. Last lines of its log ({}):\n{}",
            self.name(),
            self.log().display(),
            self.log_tail()
        )
    }

    /// The last lines of the log, for an error message.
    pub(crate) fn log_tail(&self) -> String {
        let text = std::fs::read_to_string(self.log()).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(5)..].join("\n")
    }
}

/// A process's start time, or `None` if it has exited. A zombie that still has threads (in an
/// fsync, for example) counts as running, because it holds its locks and ports.
fn start_ticks(pid: u32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    start_ticks_in(&stat)
}

fn start_ticks_in(stat: &str) -> Option<u64> {
    // The name in parentheses may contain any character, so count from its end (proc_pid_stat(5)).
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    // A zombie is in state X while its parent reaps it.
    let zombie = matches!(fields.next()?, "Z" | "X");
    let threads: u32 = fields.nth(16)?.parse().ok()?;
    if zombie && threads <= 1 { None } else { fields.nth(1)?.parse().ok() }
}

/// The directory of the binaries: `PI_BIN_DIR`, or that of the current executable.
pub fn bin_dir() -> Result<PathBuf> {
    if let Some(dir) = std::env::var_os("PI_BIN_DIR") {
        return Ok(dir.into());
    }
    let me = std::env::current_exe()?;
    let dir = me.parent().context("cannot determine the directory of this executable")?;

    // Plain `cargo test` starts a test from some directory below that of the binaries.
    let is_run_by_cargo = std::env::var_os("CARGO_MANIFEST_DIR").is_some();
    let above = dir.ancestors().find(|dir| is_run_by_cargo && dir.join("pi-dev").is_file());
    Ok(above.unwrap_or(dir).to_path_buf())
}

pub(crate) fn binary(name: &str) -> Result<PathBuf> {
    require(&[name])?;
    Ok(bin_dir()?.join(name))
}

/// Runs an offline command of `pi-region`. An error names `subject`.
pub(crate) fn run_offline(command: &str, args: &[&std::ffi::OsStr], subject: &str) -> Result<()> {
    let output = Command::new(binary("pi-region")?).args(command.split(' ')).args(args).output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "pi-region {command} failed for {subject}: {stderr}");
    Ok(())
}

/// Fails if programs are missing in [`bin_dir`], with the command that installs all of them.
pub(crate) fn require(names: &[&str]) -> Result<()> {
    let dir = bin_dir()?;
    let missing: Vec<&str> = names.iter().copied().filter(|name| !dir.join(name).is_file()).collect();
    if missing.is_empty() {
        return Ok(());
    }

    let packages: Vec<&str> =
        missing.iter().map(|&name| if name == "pi" { "pi-cli" } else { name }).collect();
    bail!(
        "cannot find {} in {}. Do one of these:\n  \
         install from the repository:  cargo install --locked --git URL {}\n  \
         build in a checkout:          cargo xtask dev\n  \
         use another directory:        export PI_BIN_DIR=DIR",
        missing.join(", "),
        dir.display(),
        packages.join(" ")
    )
}

/// An exclusive lock on a cluster's directory, against a concurrent `pi-dev`.
pub(crate) struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a child that another thread has forked shares the file until its
        // exec.
        let _ = self.0.unlock();
    }
}

impl Lock {
    pub(crate) fn take(dir: &Path) -> Result<Self> {
        let path = dir.join("lock");
        let file = File::create(&path)?;
        file.try_lock().map_err(|_| {
            anyhow::anyhow!(
                "another pi-dev process is using {} (lock file: {})",
                dir.display(),
                path.display()
            )
        })?;
        Ok(Self(file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_has_exited_does_not_seem_to_run_again_while_it_is_reaped() {
        let started = |state: &str, threads: u32| {
            start_ticks_in(&format!("7 (a) b) {state} 1 7 7 0 -1 0 0 0 0 0 0 0 0 0 20 0 {threads} 0 4711 0"))
        };

        assert_eq!([started("S", 1), started("Z", 2)], [Some(4711); 2]);
        assert_eq!([started("Z", 1), started("X", 1), started("X", 0)], [None; 3]);
    }
}
