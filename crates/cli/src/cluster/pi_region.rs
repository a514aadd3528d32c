//! Runs the program `pi-region` on the operator's computer, and reads the JSON that it prints there
//! or on a server. It has all code that reads a cluster's keys or a backup's content.

use std::path::Path;
use std::process::Output;

use serde::de::DeserializeOwned;
use tokio::process::Command;

use super::program::{self, Printed};
use crate::failure::{Failure, Result};

const PROGRAM: &str = "pi-region";

/// Parses the JSON that `pi-region` has printed. A login script may have printed other lines.
pub(super) fn description<T: DeserializeOwned>(printed: &Printed) -> Result<T> {
    let json = printed.out.lines().rfind(|line| line.starts_with('{') || *line == "null");
    serde_json::from_str(json.ok_or_else(|| printed.instead_of(PROGRAM))?).map_err(|cause| {
        Failure::local(format!("cannot read the output of `pi-region describe`: {cause}"))
            .advise("Install the same version of pi and pi-region")
    })
}

/// Runs `pi-region describe WHAT` for a cluster file and a backup.
pub(super) async fn describe(what: &str, file: &Path, backup: &Path) -> Result<Printed> {
    run(command().args(["describe", what, "--"]).args([file, backup])).await
}

/// A call of `pi-region` on this machine: the one beside `pi`, or else the one on `PATH`.
pub(super) fn command() -> Command {
    let beside = std::env::current_exe().ok().map(|pi| pi.with_file_name(PROGRAM));
    program::command(beside.filter(|path| path.exists()).unwrap_or_else(|| PROGRAM.into()))
}

/// Runs a [`command`] that must succeed.
pub(super) async fn run(command: &mut Command) -> Result<Printed> {
    let output = output(command).await?;
    let printed = Printed::from(&output);
    if output.status.success() { Ok(printed) } else { Err(Failure::local(printed.err.trim())) }
}

/// Runs a [`command`], whatever its exit code.
pub(super) async fn output(command: &mut Command) -> Result<Output> {
    program::output(command, tokio::io::empty(), |_| {}).await.map_err(|cause| {
        Failure::local(format!("cannot run pi-region: {}", pi_client::plain(&cause)))
            .advise("Install the package pi-secrets on this machine, too. It starts no server")
    })
}
