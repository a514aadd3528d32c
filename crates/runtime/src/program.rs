//! Waits for a credential program, such as a login command or a Docker helper, and reads its
//! output.
//!
//! The caller starts the program, supplies its standard input, sets the timeout, and decides what
//! happens to its standard error.

use std::io;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::Duration;

use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, ChildStderr, ChildStdout};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use zeroize::Zeroizing;

/// The maximum size of a program's standard output: several times the longest token, and enough
/// for a list of thousands of registries.
pub const OUTPUT_BYTES_MAX: usize = 256 * 1024;
/// How long output is read after the program has exited. A browser or an agent that the program
/// has started may keep the pipes open for hours.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(250);
/// How long the first output of a failed program is awaited. It can only explain the failure.
const FAILED_OUTPUT_TIMEOUT: Duration = Duration::from_secs(2);
const STDERR_CHUNK_BYTES: usize = 4096;

/// Waits until `child` exits, and returns its status and standard output. Fails as soon as that
/// output exceeds [`OUTPUT_BYTES_MAX`]. If the program exits before it has printed anything, this
/// also waits for the output to begin, because a filter that the program has started may print it.
///
/// If standard error is a pipe, `on_stderr` gets each piece of it as it arrives. Start the child
/// with `kill_on_drop`, so that it ends after an error or the caller's timeout.
pub async fn finish(
    mut child: Child,
    on_stderr: impl FnMut(&[u8]),
) -> io::Result<(ExitStatus, Zeroizing<Vec<u8>>)> {
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    // Allocated once: growing would leave copies of a token behind in freed memory.
    let mut output = Zeroizing::new(Vec::with_capacity(OUTPUT_BYTES_MAX + 1));
    let first_read = Notify::new();

    let status = {
        let collecting = collect(stdout, &mut output, &first_read);
        let mut reading = pin!(async { tokio::try_join!(collecting, pass_on(stderr, on_stderr)) });
        tokio::select! {
            // The pipes were closed first, or reading has failed.
            read = &mut reading => {
                read?;
                child.wait().await?
            }
            // The program exited first. Its last output may still be in the pipes.
            status = child.wait() => {
                let status = status?;
                tokio::select! {
                    biased;
                    read = reading => read.map(drop)?,
                    () = until_drained(status, &first_read) => {}
                }
                status
            }
        }
    };
    Ok((status, output))
}

/// Returns when the pipes of a program that has exited are no longer worth reading.
async fn until_drained(status: ExitStatus, first_read: &Notify) {
    let limit = if status.success() { Duration::MAX } else { FAILED_OUTPUT_TIMEOUT };
    _ = timeout(limit, first_read.notified()).await;
    sleep(DRAIN_TIMEOUT).await;
}

/// Appends the content of the pipe to `output`, which has space for one byte more than the limit.
/// Notifies `first_read` when the content begins, or the pipe ends without any.
async fn collect(pipe: Option<ChildStdout>, output: &mut Vec<u8>, first_read: &Notify) -> io::Result<()> {
    if let Some(mut pipe) = pipe {
        while pipe.read_buf(output).await? > 0 {
            first_read.notify_one();
            if output.len() > OUTPUT_BYTES_MAX {
                return Err(io::Error::other(format!("it printed more than {OUTPUT_BYTES_MAX} bytes")));
            }
        }
    }
    first_read.notify_one();
    Ok(())
}

async fn pass_on(pipe: Option<ChildStderr>, mut on_stderr: impl FnMut(&[u8])) -> io::Result<()> {
    let Some(mut pipe) = pipe else { return Ok(()) };
    let mut chunk = Zeroizing::new(vec![0; STDERR_CHUNK_BYTES]);
    loop {
        let count = pipe.read(&mut chunk).await?;
        if count == 0 {
            return Ok(());
        }
        on_stderr(&chunk[..count]);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use tokio::process::Command;

    use super::*;

    fn shell(script: &str) -> Child {
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true).spawn().unwrap()
    }

    #[tokio::test]
    async fn output_up_to_the_limit_is_returned_in_its_first_buffer_and_more_is_an_error() {
        let (status, output) = finish(shell("head -c 262144 /dev/zero"), |_| {}).await.unwrap();
        assert!(status.success());
        assert_eq!((output.len(), output.capacity()), (OUTPUT_BYTES_MAX, OUTPUT_BYTES_MAX + 1));

        for script in ["head -c 262145 /dev/zero", "exec yes"] {
            let error = finish(shell(script), |_| {}).await.unwrap_err();
            assert_eq!(error.to_string(), "it printed more than 262144 bytes", "{script}");
        }
    }

    #[tokio::test]
    async fn standard_error_is_passed_on_without_a_limit() {
        let mut stderr_bytes = 0;
        let child = shell("head -c 300000 /dev/zero >&2; echo token; exit 3");
        let (status, output) = finish(child, |piece| stderr_bytes += piece.len()).await.unwrap();
        assert_eq!((status.code(), output.as_slice(), stderr_bytes), (Some(3), &b"token\n"[..], 300_000));
    }

    #[tokio::test]
    async fn pipes_that_a_child_of_the_program_keeps_open_are_not_awaited() {
        // `cat` inherits both pipes, and runs until this test closes standard input.
        let mut child = shell("exec 3<&0; cat <&3 & echo token; echo warning >&2");
        let _stdin = child.stdin.take();

        let mut stderr = Vec::new();
        let finished = finish(child, |piece| stderr.extend_from_slice(piece));
        let (status, output) = timeout(Duration::from_secs(60), finished).await.unwrap().unwrap();
        assert!(status.success());
        assert_eq!((output.as_slice(), stderr.as_slice()), (&b"token\n"[..], &b"warning\n"[..]));
    }

    #[tokio::test]
    async fn output_that_begins_after_the_exit_is_read() {
        // `cat` keeps the pipes open afterwards.
        let mut child = shell("exec 3<&0; { sleep 3; echo token; cat <&3; } &");
        let _stdin = child.stdin.take();

        let (status, output) =
            timeout(Duration::from_secs(60), finish(child, |_| {})).await.unwrap().unwrap();
        assert_eq!((status.code(), output.as_slice()), (Some(0), &b"token\n"[..]));
    }

    #[tokio::test]
    async fn a_program_without_output_is_not_awaited_if_it_fails_or_closes_its_output() {
        for (script, code) in [("exec 3<&0; cat <&3 & exit 3", 3), ("exec 3<&0; cat <&3 >/dev/null &", 0)] {
            let mut child = shell(script);
            let _stdin = child.stdin.take();

            let finished = timeout(Duration::from_secs(60), finish(child, |_| {})).await;
            let (status, output) = finished.unwrap().unwrap();
            assert_eq!((status.code(), output.len()), (Some(code), 0), "{script}");
        }
    }
}
