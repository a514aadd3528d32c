//! Runs `kubectl` or `helm`, and stops Helm cleanly if the command is interrupted.

use std::pin::pin;
use std::process::{Output, Stdio};
use std::time::Duration;

use pi_types::terminal::shell_word;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};

use crate::cluster::pi_region::Printed;
use crate::failure::{Failure, Result};

/// How long a call may take that waits for no pod.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(90);

/// A call of `program` without input, whose outputs are captured.
pub(super) fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The command line, quoted for the shell.
pub(super) fn line(command: &Command) -> String {
    let command = command.as_std();
    let words = [command.get_program()].into_iter().chain(command.get_args());
    Vec::from_iter(words.map(|word| shell_word(&word.to_string_lossy()).into_owned())).join(" ")
}

/// Runs a command, and kills it after `limit`. The error is what the program has printed.
pub(super) async fn run(command: &mut Command, limit: Duration) -> Result<Printed> {
    let child = spawn(command.kill_on_drop(true))?;
    match tokio::time::timeout(limit, child.wait_with_output()).await {
        Ok(output) => outcome(command, output),
        Err(_) => {
            Err(Failure::local(format!("`{}` has not finished after {} s", line(command), limit.as_secs())))
        }
    }
}

/// Runs a Helm command that creates a revision. If this future is dropped, Helm gets SIGTERM, and
/// records the revision as failed. Any other signal would leave it pending, which blocks later
/// upgrades. So Helm has a process group of its own, which the terminal's signals do not reach.
pub(super) async fn run_to_its_end(command: &mut Command) -> Result<Printed> {
    let child = spawn(command.process_group(0))?;
    let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let output = pin!(child.wait_with_output());

    // Declared last, so that Helm's pipes are still open while it stops.
    let mut running = StopOnDrop(pid);
    let output = output.await;
    running.0 = None;
    outcome(command, output)
}

/// A child process that is still running.
struct StopOnDrop(Option<Pid>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        if let Some(pid) = self.0 {
            _ = kill_process(pid, Signal::TERM);
            _ = waitpid(Some(pid), WaitOptions::empty());
        }
    }
}

/// Drops `work` at Ctrl-C, SIGTERM or the loss of the terminal, so that a running Helm is stopped.
/// The signals stay handled afterwards, so `work` must be the rest of the command.
pub(super) async fn until_interrupted<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let listen =
        |kind| signal(kind).map_err(|cause| Failure::local(format!("cannot handle signals: {cause}")));
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hangup = listen(SignalKind::hangup())?;

    tokio::select! {
        biased;
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
        outcome = work => return outcome,
    }
    Err(Failure::local(
        "interrupted. A rollout that has begun continues. To finish, run the same command again",
    ))
}

fn spawn(command: &mut Command) -> Result<Child> {
    command.spawn().map_err(|cause| {
        let program = command.as_std().get_program().display();
        let cause = pi_client::plain(&cause);
        Failure::local(format!("cannot run {program}: {cause}. Install {program}, and put it on PATH"))
    })
}

fn outcome(command: &Command, output: std::io::Result<Output>) -> Result<Printed> {
    let output = output.map_err(|cause| Failure::local(format!("`{}` failed: {cause}", line(command))))?;
    let printed = Printed::from(&output);
    match printed.err.trim() {
        _ if output.status.success() => Ok(printed),
        "" => Err(Failure::local(format!("`{}` failed with {}", line(command), output.status))),
        cause => Err(Failure::local(cause)),
    }
}
