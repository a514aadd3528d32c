//! Commands that keep running while the operator does something else.

use std::fs;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

const POLL_EVERY: Duration = Duration::from_millis(500);

/// A running shell, whose output is shown as it is read.
pub struct Background {
    process: Child,
    log: NamedTempFile,
    /// The complete lines that have been read so far.
    output: String,
}

impl Background {
    /// Starts `shell`, which must write everything to its standard output.
    pub fn start(mut shell: Command) -> Result<Self> {
        let log = NamedTempFile::new()?;
        let process = shell.stdout(log.reopen()?).spawn()?;
        Ok(Self { process, log, output: String::new() })
    }

    /// Waits for the next line. Returns `None` once the shell has ended.
    pub async fn next_line(&mut self) -> Result<Option<String>> {
        loop {
            let has_ended = self.process.try_wait()?.is_some();
            let log = fs::read(self.log.path())?;
            if let Some((line, _)) = String::from_utf8_lossy(&log)[self.output.len()..].split_once('\n') {
                println!("{line}");
                self.output.extend([line, "\n"]);
                return Ok(Some(line.to_owned()));
            }
            if has_ended {
                return Ok(None);
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.process), Signal::TERM)?)
    }

    /// Waits until the shell has ended. Returns its status and all its output.
    pub async fn finish(mut self) -> Result<(ExitStatus, String)> {
        while self.next_line().await?.is_some() {}
        Ok((self.process.wait()?, self.output))
    }
}
