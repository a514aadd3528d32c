//! Runs one server of a peer, with its files and its log in a directory of its own.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::process::Child;

/// How long a server may take to reach an awaited state.
const PATIENCE: Duration = Duration::from_secs(120);
/// Interval between two checks of an awaited state.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// The name of a server's log in its directory.
const LOG: &str = "log";

/// A running server. Dropping it kills the process.
pub struct Process {
    /// `host:port` of its API.
    pub address: String,
    program: PathBuf,
    arguments: Vec<String>,
    dir: PathBuf,
    child: Child,
}

impl Process {
    /// Starts `program` in `dir`, which is created if it is missing.
    pub fn start(program: &Path, arguments: Vec<String>, dir: PathBuf, address: String) -> Result<Self> {
        fs::create_dir_all(&dir)?;
        let child = spawn(program, &arguments, &dir)?;
        Ok(Self { address, program: program.to_owned(), arguments, dir, child })
    }

    /// Starts a killed server with its old arguments and data.
    pub fn restart(&mut self) -> Result<()> {
        self.child = spawn(&self.program, &self.arguments, &self.dir)?;
        Ok(())
    }

    /// Sends SIGKILL and waits until the process has exited.
    pub async fn kill(&mut self) -> Result<()> {
        if self.child.try_wait()?.is_none() {
            self.child.kill().await.with_context(|| format!("cannot kill {}", self.program.display()))?;
        }
        Ok(())
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(self.running()?, signal)?)
    }

    /// The id of the process. Fails if the process has exited.
    pub fn pid(&self) -> Result<u32> {
        Ok(self.running()?.as_raw_nonzero().get().cast_unsigned())
    }

    fn running(&self) -> Result<Pid> {
        let without_reaping = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let pid = self.child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        match pid {
            Some(pid) if waitid(WaitId::Pid(pid), without_reaping)?.is_none() => Ok(pid),
            _ => bail!("{} has exited. Its log is {}", self.program.display(), self.dir.join(LOG).display()),
        }
    }
}

/// A command with a nearly empty environment. That keeps proxies, cloud credentials and the desktop
/// bus away from the program, and turns off Vault's update check and usage reports.
pub fn isolated(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().stdin(Stdio::null()).envs([
        ("CHECKPOINT_DISABLE", "1"),
        ("OPTOUT_LICENSE_REPORTING", "true"),
        ("DBUS_SESSION_BUS_ADDRESS", "disabled:"),
    ]);
    command
}

fn spawn(program: &Path, arguments: &[String], dir: &Path) -> Result<Child> {
    let log = File::options().create(true).append(true).open(dir.join(LOG))?;
    let mut command = tokio::process::Command::from(isolated(program));
    command.args(arguments).current_dir(dir).env("HOME", dir).stdout(log.try_clone()?).stderr(log);

    // A separate process group keeps Ctrl-C from reaching the server before the benchmark stops it.
    command.process_group(0).kill_on_drop(true);
    command.spawn().with_context(|| format!("cannot start {}", program.display()))
}

/// Repeats `probe` until it succeeds. Fails immediately if one of `processes` exits.
pub async fn wait_for<T>(what: &str, processes: &[Process], probe: impl AsyncFn() -> Result<T>) -> Result<T> {
    let until = Instant::now() + PATIENCE;
    loop {
        let error = match probe().await {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };
        for process in processes {
            process.running()?;
        }
        ensure!(Instant::now() < until, "timed out after {PATIENCE:?} waiting for {what}: {error:#}");
        tokio::time::sleep(POLL_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn waiting_stops_when_a_server_exits_and_names_its_log() {
        let dir = tempfile::tempdir().expect("a directory");
        let arguments = vec!["-c".to_owned(), "echo invalid flag".to_owned()];
        let server = Process::start(Path::new("/bin/sh"), arguments, dir.path().to_owned(), String::new());
        let servers = [server.expect("a shell")];

        let waited: Result<()> = wait_for("the server", &servers, async || bail!("connection refused")).await;
        let log = dir.path().join(LOG);
        let error = waited.expect_err("the server has exited").to_string();
        assert_eq!(error, format!("/bin/sh has exited. Its log is {}", log.display()));
        assert_eq!(fs::read_to_string(log).expect("the log"), "invalid flag\n");
    }
}
