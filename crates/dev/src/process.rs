//! One process of a cluster: how it is started, recognised, and ended.

use std::fs::{File, OpenOptions};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use crate::spec::Spec;

/// How long a process may take to exit.
const END_WITHIN: Duration = Duration::from_secs(15);

/// What a process is.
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
    /// The name of its binary.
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
    /// What it is.
    pub role: Role,
    /// Its region; empty for a gateway.
    pub region: String,
    /// Its number: a node's id, a gateway's number, or a kubelet's within its region, from 1.
    pub node: u64,
    /// Where clients reach it, `127.0.0.1:port`; empty for a kubelet, which listens on nothing.
    pub address: String,
    /// Where the region's other nodes reach it; empty for a gateway and a kubelet.
    pub raft_address: String,
    /// Its directory: configuration, log, data.
    pub dir: PathBuf,
    /// Its process id when it was last started.
    pub pid: Option<u32>,
    /// Another build of its binary than the one beside this program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<PathBuf>,
    /// When that process started, in the kernel's ticks since boot: tells it from a later one with the same id.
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
        let (region, address, raft_address) = (region.to_owned(), String::new(), String::new());
        let (dir, pid, started) = (spec.dir.clone(), None, None);
        let mut process = Self { role, region, node, address, raft_address, dir, pid, program, started };
        process.dir.push(process.name());
        process
    }

    /// How people call it: `us-central1/2`, `gateway/1`, `us-central1/kubelet`; a region's further kubelets have a number.
    pub fn name(&self) -> String {
        match (self.role, self.node) {
            (Role::Region, id) => format!("{}/{id}", self.region),
            (Role::Gateway, number) => format!("gateway/{number}"),
            (Role::Kubelet, 1) => format!("{}/kubelet", self.region),
            (Role::Kubelet, number) => format!("{}/kubelet-{number}", self.region),
        }
    }

    /// The name of the machine that a kubelet runs on, as its region knows it: `us-central1-1`. `None` for others.
    pub fn machine(&self) -> Option<String> {
        (self.role == Role::Kubelet).then(|| format!("{}-{}", self.region, self.node))
    }

    /// What it printed.
    pub fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// Its configuration file.
    pub fn config(&self) -> PathBuf {
        self.dir.join("config.toml")
    }

    /// `127.0.0.1:port` where it tells how it is, in plain HTTP (`/metrics`); `None` before it listens.
    pub fn monitor(&self) -> Option<String> {
        let log = std::fs::read_to_string(self.log()).ok()?;
        let (_, last) = log.rsplit_once("monitoring on http://")?;
        last.split_once('/').map(|(address, _)| address.to_owned())
    }

    /// Is the process that was started still running?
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
        // A free port lets several clusters run here. It is a flag, because older files lack it.
        command.args(["--set", "monitor_listen=127.0.0.1:0"]);
        for (key, value) in settings {
            command.arg("--set").arg(format!("{key}={value}"));
        }
        if !spec.log.is_empty() {
            command.env("PI_LOG", &spec.log);
        }
        // A group of its own: a Ctrl-C in the terminal reaches pi-dev, which stops the processes in order.
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0);
        let mut child = command.spawn().with_context(|| format!("cannot start {program:?}"))?;
        self.pid = Some(child.id());
        self.started = start_ticks(child.id());
        // Reaps it whenever it ends, so that it never stays a zombie while we live.
        std::thread::spawn(move || child.wait());
        Ok(())
    }

    /// Sends it a signal; nothing when it is not running.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self.pid.filter(|_| self.alive()).and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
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
        ensure!(self.exited().await, "{} does not die", self.name());
        Ok(())
    }

    /// An error message: the process's name, its `problem`, and the end of its log.
    pub(crate) fn failure(&self, problem: &str) -> String {
        format!("{} {problem}. Its last words ({}):\n{}", self.name(), self.log().display(), self.log_tail())
    }

    /// The last lines it printed, for an error message.
    pub(crate) fn log_tail(&self) -> String {
        let text = std::fs::read_to_string(self.log()).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(5)..].join("\n")
    }
}

/// The kernel's start time of a running process; `None` when there is none, or only its remains. A killed process whose
/// last threads are still at an fsync is no remains: it holds its locks and ports until they are through.
fn start_ticks(pid: u32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name, in parentheses, may hold anything; the fields are counted from behind it (proc_pid_stat(5)).
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    let zombie = fields.next()? == "Z";
    let threads: u32 = fields.nth(16)?.parse().ok()?;
    if zombie && threads <= 1 { None } else { fields.nth(1)?.parse().ok() }
}

/// Where our binaries are: `PI_BIN_DIR`, or beside this program.
pub fn bin_dir() -> Result<PathBuf> {
    if let Some(dir) = std::env::var_os("PI_BIN_DIR") {
        return Ok(dir.into());
    }
    let me = std::env::current_exe()?;
    let dir = me.parent().context("this program lies in no directory")?;
    // Tests lie one deeper.
    Ok(if dir.ends_with("deps") { dir.parent().unwrap_or(dir).to_path_buf() } else { dir.to_path_buf() })
}

pub(crate) fn binary(name: &str) -> Result<PathBuf> {
    require(&[name])?;
    Ok(bin_dir()?.join(name))
}

/// Runs an offline command of `pi-region`. An error names `subject`.
pub fn run_offline(command: &str, args: &[&std::ffi::OsStr], subject: &str) -> Result<()> {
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

/// Holds a cluster's directory for as long as it lives, against a second `up` at the same time.
pub(crate) struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a process that another thread is just starting has the file open, too, until it runs.
        let _ = self.0.unlock();
    }
}

impl Lock {
    pub(crate) fn take(dir: &Path) -> Result<Self> {
        let path = dir.join("lock");
        let file = File::create(&path)?;
        file.try_lock().map_err(|_| {
            anyhow::anyhow!("another pi-dev is working on {} (it holds {})", dir.display(), path.display())
        })?;
        Ok(Self(file))
    }
}
