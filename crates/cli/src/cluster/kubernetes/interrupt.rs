//! Ends a command cleanly at Ctrl-C, at SIGTERM, and at the loss of the terminal.

use tokio::signal::unix::{SignalKind, signal};

use crate::failure::{Failure, Result};

/// Drops `work` at one of those signals, which stops a running Helm, and then runs `clean_up` for
/// the command's error. A second Ctrl-C abandons that. The signals stay handled afterwards, so
/// `work` must be the rest of the command.
pub(super) async fn until_interrupted<T>(
    work: impl Future<Output = Result<T>>,
    clean_up: impl AsyncFnOnce() -> Failure,
) -> Result<T> {
    let abandoned = "interrupted again, so the chart's hook may still act, and stop nodes. To finish, run the same command again";
    until_interrupted_or(work, clean_up, abandoned).await
}

/// Like [`until_interrupted`], with the error for a second Ctrl-C.
pub(super) async fn until_interrupted_or<T>(
    work: impl Future<Output = Result<T>>,
    clean_up: impl AsyncFnOnce() -> Failure,
    abandoned: &str,
) -> Result<T> {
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
    Err(tokio::select! {
        failure = clean_up() => failure,
        _ = interrupt.recv() => Failure::local(abandoned),
    })
}

/// The error of an interrupted command.
pub(super) fn interrupted() -> Failure {
    Failure::local("interrupted. A rollout that has begun continues")
        .advise("To finish, run the same command again")
}
