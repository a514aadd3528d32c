//! Runs a credential program: sends it one request, and reads its bounded response.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use pi_runtime::program;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use zeroize::Zeroizing;

/// How much of a program's standard error is kept. The rest is discarded.
const STDERR_BYTES_MAX: usize = 256 * 1024;

/// What a program has returned.
pub(crate) struct Exchange {
    pub status: ExitStatus,
    pub out: Zeroizing<Vec<u8>>,
    /// Empty unless the command's standard error is a pipe.
    pub err: Zeroizing<Vec<u8>>,
}

impl Exchange {
    /// Runs `command` with `input` on its standard input. Kills it after `timeout`.
    pub(crate) async fn run(command: &mut Command, input: &str, timeout: Duration) -> io::Result<Self> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let exchange = async {
            if let Some(mut stdin) = child.stdin.take() {
                // The program may exit without reading its input. Only its result matters.
                _ = stdin.write_all(input.as_bytes()).await;
            }
            // A buffer that grows would leave unwiped copies behind.
            let mut err = Zeroizing::new(Vec::with_capacity(STDERR_BYTES_MAX));
            let (status, out) = program::finish(child, |piece| append_within_limit(&mut err, piece)).await?;
            Ok(Self { status, out, err })
        };

        let timed_out = |_| io::Error::other(format!("it did not exit within {} s", timeout.as_secs()));
        tokio::time::timeout(timeout, exchange).await.map_err(timed_out)?
    }
}

fn append_within_limit(err: &mut Vec<u8>, piece: &[u8]) {
    let count = piece.len().min(STDERR_BYTES_MAX - err.len());
    err.extend_from_slice(&piece[..count]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_program_gets_its_input_and_may_print_more_errors_than_are_kept() {
        let mut command = Command::new("sh");
        command.args(["-c", "head -c 1000000 /dev/zero >&2 && cat"]).stderr(Stdio::piped());

        let ended = Exchange::run(&mut command, "request", Duration::from_secs(60)).await.unwrap();
        assert!(ended.status.success());
        assert_eq!(ended.out.as_slice(), b"request");
        assert_eq!((ended.err.len(), ended.err.capacity()), (STDERR_BYTES_MAX, STDERR_BYTES_MAX));
    }
}
