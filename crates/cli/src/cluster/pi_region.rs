//! Runs the program `pi-region` on the operator's computer, and reads the JSON that it prints there
//! or on a server. It has all code that reads a cluster's keys or a backup's content.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Output, Stdio};

use serde::de::DeserializeOwned;
use tokio::process::Command;

use crate::failure::{Failure, Result};

const PROGRAM: &str = "pi-region";

/// What a program has printed.
pub(super) struct Printed {
    pub out: String,
    pub err: String,
}

impl Printed {
    /// Both streams. A login that refuses the command may give its reason on either.
    pub(super) fn all(&self) -> String {
        format!("{}\n{}", self.err.trim(), self.out).trim().to_owned()
    }

    /// The error for a login that has succeeded without the output of `command`.
    pub(super) fn instead_of(&self, command: &str) -> Failure {
        Failure::local(format!(
            "the login printed {:?} instead of the result of `{command}`. Set a user in ~/.ssh/config \
             who may run commands",
            self.all()
        ))
    }
}

impl From<&Output> for Printed {
    fn from(output: &Output) -> Self {
        let text = |bytes| String::from_utf8_lossy(bytes).replace('\r', "");
        Self { out: text(&output.stdout).trim_start().to_owned(), err: text(&output.stderr) }
    }
}

/// Parses the JSON that `pi-region` has printed. A login script may have printed other lines.
pub(super) fn description<T: DeserializeOwned>(printed: &Printed) -> Result<T> {
    let json = printed.out.lines().rfind(|line| line.starts_with('{') || *line == "null");
    serde_json::from_str(json.ok_or_else(|| printed.instead_of(PROGRAM))?).map_err(|cause| {
        Failure::local(format!(
            "cannot read the output of `pi-region describe`: {cause}. Install the same version of pi and pi-region"
        ))
    })
}

/// Runs `pi-region describe WHAT` for a cluster file and a backup.
pub(super) async fn describe(what: &str, file: &Path, backup: &Path) -> Result<Printed> {
    let command = ["describe", what, "--"].map(OsStr::new);
    run(&[&command[..], &[file.as_os_str(), backup.as_os_str()]].concat()).await
}

/// Runs `pi-region` on this machine: the one beside `pi`, or else the one on `PATH`.
pub(super) async fn run(words: &[&OsStr]) -> Result<Printed> {
    run_with(words, Stdio::null(), Stdio::piped()).await
}

/// Like [`run`], with this standard input and output.
pub(super) async fn run_with(words: &[&OsStr], input: Stdio, output: Stdio) -> Result<Printed> {
    let beside =
        std::env::current_exe().ok().map(|pi| pi.with_file_name(PROGRAM)).filter(|path| path.exists());
    let mut command = Command::new(beside.unwrap_or_else(|| PROGRAM.into()));
    command.args(words).stdin(input).stdout(output).stderr(Stdio::piped());
    let output = async { command.spawn()?.wait_with_output().await }.await.map_err(|cause| {
        Failure::local(format!(
            "cannot run pi-region: {}. Install the package pi-secrets on this machine, too. It starts no server",
            pi_client::plain(&cause)
        ))
    })?;

    let printed = Printed::from(&output);
    if output.status.success() { Ok(printed) } else { Err(Failure::local(printed.err.trim())) }
}
