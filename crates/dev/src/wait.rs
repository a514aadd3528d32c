//! Polling with a deadline, and progress messages for slow steps.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use pi_runtime::errln;
use tokio::sync::watch;

/// How long a test waits for a condition. Generous, because the suite must pass on two busy cores.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// Polls `probe` until it returns a value. Fails after [`PATIENCE`] with an error that names
/// `what`.
pub async fn eventually<T, F>(what: &str, mut probe: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Option<T>>,
{
    let until = Instant::now() + PATIENCE;
    loop {
        match probe().await {
            Some(found) => return Ok(found),
            None => ensure!(pause(until).await, "timed out after {PATIENCE:?}: {what}"),
        }
    }
}

/// Sleeps between two polls. Returns false if the deadline had already passed.
pub(crate) async fn pause(deadline: Instant) -> bool {
    let is_in_time = Instant::now() < deadline;
    tokio::time::sleep(Duration::from_millis(20)).await;
    is_in_time
}

/// Interval between the lines about a step that has not finished.
const REMIND_EVERY: Duration = Duration::from_secs(3);

/// The current step of a command, and when it began.
pub(crate) struct Progress(watch::Sender<(String, Instant)>);

impl Progress {
    /// Starts with `step`, which is printed only if it takes long.
    pub(crate) fn new(step: &str) -> Self {
        Self(watch::Sender::new((step.to_owned(), Instant::now())))
    }

    /// Prints the next step.
    pub(crate) fn begin(&self, step: &str) {
        errln!("  {step}");
        self.0.send_replace((step.to_owned(), Instant::now()));
    }

    /// Runs `work`, and repeats the current step on standard error while it takes long.
    pub(crate) async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            if let Ok(done) = tokio::time::timeout(REMIND_EVERY, &mut work).await {
                return done;
            }
            let (step, begun) = self.0.borrow().clone();
            if let seconds @ 2.. = begun.elapsed().as_secs() {
                errln!("  still {step} ({seconds} s)");
            }
        }
    }
}
