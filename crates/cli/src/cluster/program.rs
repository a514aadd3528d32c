//! Runs the other programs that `pi cluster` needs: `kubectl`, `helm`, `ssh` and `pi-region`.
//!
//! **Invariants:**
//! - A call ends with its program, even if a browser or an agent that the program has started keeps
//!   standard error open.
//! - A call that is dropped stops its program, and gives it time to clean up first.

use std::cell::RefCell;
use std::ffi::OsStr;
use std::io;
use std::pin::pin;
use std::process::{Output, Stdio};
use std::time::Duration;

use pi_types::terminal::shell_word;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{ChildStdin, ChildStdout, Command};

use crate::context::Context;
use crate::failure::{Failure, Result};

/// How long a call may take that waits for no pod.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a program may take to exit after SIGTERM. Helm records its revision as failed in that
/// time. A killed Helm leaves the revision pending, which blocks later upgrades.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a program must keep running after a message until the message is shown.
const SHOW_AFTER: Duration = Duration::from_secs(1);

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
        Failure::local(format!("the login printed {:?} instead of the result of `{command}`", self.all()))
            .advise("Set a user in ~/.ssh/config who may run commands")
    }
}

impl From<&Output> for Printed {
    fn from(output: &Output) -> Self {
        Self { out: text(&output.stdout).trim_start().to_owned(), err: text(&output.stderr) }
    }
}

/// A call of `program` without input, whose outputs are captured.
pub(super) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

/// The command line, quoted for the shell.
pub(super) fn line(command: &Command) -> String {
    let command = command.as_std();
    let words = [command.get_program()].into_iter().chain(command.get_args());
    Vec::from_iter(words.map(|word| shell_word(&word.to_string_lossy()).into_owned())).join(" ")
}

/// Runs a command, and stops it after `limit`. The error is what the program has printed.
///
/// A message after which the program keeps running is shown, because it may be the code or the
/// question of a login plugin. [`Printed::err`] has it too.
pub(super) async fn run(command: &mut Command, limit: Duration, cx: &Context) -> Result<Printed> {
    run_fed(command, tokio::io::empty(), limit, cx).await
}

/// Like [`run`], with this standard input.
pub(super) async fn run_with_input(
    command: &mut Command,
    input: &[u8],
    limit: Duration,
    cx: &Context,
) -> Result<Printed> {
    run_fed(command.stdin(Stdio::piped()), input, limit, cx).await
}

async fn run_fed(
    command: &mut Command,
    input: impl AsyncRead + Unpin,
    limit: Duration,
    cx: &Context,
) -> Result<Printed> {
    let unshown = RefCell::new(Vec::new());
    let running = output(command, input, |piece| unshown.borrow_mut().extend_from_slice(piece));
    let ended = tokio::select! {
        biased;
        ended = tokio::time::timeout(limit, running) => ended,
        never = show_while_running(&unshown, cx) => never,
    };

    let Ok(output) = ended else {
        return Err(Failure::local(format!(
            "`{}` has not finished after {} s",
            line(command),
            limit.as_secs()
        )));
    };
    let output = output.map_err(|cause| {
        let (program, cause) = (command.as_std().get_program().display(), pi_client::plain(&cause));
        Failure::local(format!("cannot run {program}: {cause}"))
            .advise(format!("Install {program}, and put it on PATH"))
    })?;

    let printed = Printed::from(&output);
    match printed.err.trim() {
        _ if output.status.success() => Ok(printed),
        "" => Err(Failure::local(format!("`{}` failed with {}", line(command), output.status))),
        cause => Err(Failure::local(cause)),
    }
}

/// Shows and removes the text that has been in `unshown` for [`SHOW_AFTER`]. It never returns.
async fn show_while_running<T>(unshown: &RefCell<Vec<u8>>, cx: &Context) -> T {
    loop {
        let count = unshown.borrow().len();
        tokio::time::sleep(SHOW_AFTER).await;
        if count > 0 {
            cx.show(text(unshown.borrow_mut().drain(..count).as_slice()).trim_end());
        }
    }
}

/// Runs a [`command`] to its end, whatever its exit code. If its standard input is a pipe, that
/// gets `input`, which the program need not read. `on_stderr` gets each piece as it arrives.
pub(super) async fn output(
    command: &mut Command,
    input: impl AsyncRead + Unpin,
    on_stderr: impl FnMut(&[u8]),
) -> io::Result<Output> {
    let mut stdout = Vec::new();
    let collect = async |mut pipe: ChildStdout| pipe.read_to_end(&mut stdout).await.map(drop);
    let output = stream(command, input, collect, on_stderr).await?;
    Ok(Output { stdout, ..output })
}

/// Like [`output`], but `read` takes the standard output. If `read` fails, the program is stopped.
pub(super) async fn stream(
    command: &mut Command,
    input: impl AsyncRead + Unpin,
    read: impl AsyncFnOnce(ChildStdout) -> io::Result<()>,
    mut on_stderr: impl FnMut(&[u8]),
) -> io::Result<Output> {
    let mut child = command.spawn()?;
    let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let (stdin, stdout_pipe) = (child.stdin.take(), child.stdout.take());

    // `finish` limits the standard output to the size of a credential, so it is read here.
    let read_stdout = async { if let Some(pipe) = stdout_pipe { read(pipe).await } else { Ok(()) } };
    let finished = pin!(async {
        let mut stderr = Vec::new();
        let exit = pi_runtime::program::finish(child, |piece| {
            on_stderr(piece);
            stderr.extend_from_slice(piece);
        });
        let ((status, _), ()) = tokio::try_join!(exit, read_stdout)?;
        Ok(Output { status, stdout: Vec::new(), stderr })
    });

    // Declared last, so that the program's pipes are still open while it stops.
    let _running = pid.map(StopOnDrop);
    tokio::select! {
        output = finished => output,
        never = feed(stdin, input) => never,
    }
}

/// Copies `input` into the pipe, and closes that. It never returns.
async fn feed<T>(stdin: Option<ChildStdin>, mut input: impl AsyncRead + Unpin) -> T {
    if let Some(mut stdin) = stdin {
        _ = tokio::io::copy(&mut input, &mut stdin).await;
    }
    std::future::pending().await
}

/// Asks a child process to exit, and waits for that. Tokio then kills it if necessary, and reaps
/// it.
struct StopOnDrop(Pid);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        let (pid, exited) = (self.0, WaitIdOptions::EXITED | WaitIdOptions::NOWAIT);
        if !matches!(waitid(WaitId::Pid(pid), exited | WaitIdOptions::NOHANG), Ok(None)) {
            return;
        }

        // A suspended program cannot act on SIGTERM.
        _ = kill_process(pid, Signal::TERM);
        _ = kill_process(pid, Signal::CONT);
        let (sender, exit) = std::sync::mpsc::sync_channel(1);
        std::thread::spawn(move || _ = sender.send(waitid(WaitId::Pid(pid), exited).is_ok()));
        _ = exit.recv_timeout(STOP_TIMEOUT);
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace('\r', "")
}

#[cfg(test)]
mod tests {
    use tokio::sync::Notify;

    use super::*;

    fn shell(script: &str) -> Command {
        let mut sh = command("sh");
        sh.args(["-c", script]);
        sh
    }

    #[tokio::test]
    async fn a_call_returns_all_output_while_a_child_of_the_program_keeps_standard_error_open() {
        // `cat` runs until the test closes the pipe.
        let (reader, _writer) = io::pipe().unwrap();
        let mut sh = shell("exec 3<&0; cat <&3 >/dev/null & head -c 1000000 /dev/zero");

        let printed = run(sh.stdin(reader), CALL_TIMEOUT, &Context::default()).await.unwrap();
        assert_eq!(printed.out.len(), 1_000_000);
    }

    #[tokio::test]
    async fn a_program_need_not_read_its_input_and_its_error_is_what_it_has_printed() {
        let (cx, input) = (Context::default(), vec![b'x'; 1_000_000]);
        let fail = async |script| {
            let failed = run_with_input(&mut shell(script), &input, CALL_TIMEOUT, &cx).await;
            failed.err().unwrap().to_string()
        };
        assert_eq!(fail("head -c 3 >&2; exit 1").await, "xxx");
        assert_eq!(fail("exit 4").await, "`sh -c 'exit 4'` failed with exit status: 4");
    }

    #[tokio::test]
    async fn a_dropped_call_lets_even_a_suspended_program_clean_up() {
        let (dir, is_ready) = (tempfile::tempdir().unwrap(), Notify::new());
        let mut sh = shell("trap 'touch cleaned; exit' TERM; echo ready >&2; while :; do sleep 0.1; done");
        let mut suspends = shell("trap 'touch woken; exit' TERM; echo ready >&2; kill -STOP $$; sleep 1");

        for command in [&mut sh, &mut suspends] {
            tokio::select! {
                ended = output(command.current_dir(&dir), tokio::io::empty(), |_| is_ready.notify_one()) => {
                    panic!("{ended:?}")
                }
                () = is_ready.notified() => {}
            }
        }
        assert!(dir.path().join("cleaned").exists() && dir.path().join("woken").exists());
    }
}
