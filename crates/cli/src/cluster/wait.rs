//! How an operator's command waits for a region: it polls, reports what it waits for, and gives up
//! after a time without progress.

use std::time::{Duration, Instant};

use pi_client::reason;

use crate::context::Context;
use crate::failure::{Cause, Failure, Result};

/// Poll interval during a key rotation or a membership change.
pub(super) const POLL_EVERY: Duration = Duration::from_millis(500);
/// The command fails after this long without progress, so that an operator investigates.
const STUCK_AFTER: Duration = Duration::from_secs(60);
/// How many times longer than `--wait` a new node may catch up without visible progress.
const CATCH_UP_FACTOR: u32 = 10;

/// Limits the time without progress, and reports what the command waits for.
pub(super) struct RetryDeadline {
    limit: Duration,
    since: Instant,
    /// The last cause that was printed.
    noted: String,
    /// The advice that ends the error message when the time is up.
    advice: String,
}

impl RetryDeadline {
    /// `limit` is the value of `--wait`.
    pub(super) fn new(limit: Duration) -> Self {
        let advice = "To continue, run the same command again. To wait longer, add --wait".to_owned();
        Self { limit, ..Self::with_advice(advice) }
    }

    /// For a command without `--wait`.
    pub(super) fn with_advice(advice: String) -> Self {
        Self { limit: STUCK_AFTER, since: Instant::now(), noted: String::new(), advice }
    }

    /// Prints what the command waits for, unless that is unchanged. Returns whether it is new.
    pub(super) fn note(&mut self, text: String, cx: &Context) -> bool {
        let is_new = text != self.noted;
        if is_new {
            cx.note(&text);
            self.noted = text;
        }
        is_new
    }

    pub(super) fn restart(&mut self) {
        self.since = Instant::now();
    }

    /// Pauses before the next attempt. Fails with `cause` once the time is up.
    pub(super) async fn pause(&self, cause: &str) -> Result {
        self.pause_within(self.limit, cause).await
    }

    /// Like [`Self::pause`] with a longer limit: a snapshot transfer shows no progress until done.
    pub(super) async fn pause_for_catch_up(&self, cause: &str) -> Result {
        self.pause_within(self.limit.saturating_mul(CATCH_UP_FACTOR), cause).await
    }

    async fn pause_within(&self, limit: Duration, cause: &str) -> Result {
        if self.since.elapsed() >= limit {
            let seconds = self.since.elapsed().as_secs();
            return Err(Failure::local(format!("no progress for {seconds} s: {cause}\n{}", self.advice)));
        }
        tokio::time::sleep(POLL_EVERY).await;
        Ok(())
    }

    /// Pauses after a failure that ends when a server has started, reloaded or caught up. Returns
    /// any other failure.
    pub(super) async fn wait_after(&mut self, failure: Failure, cx: &Context) -> Result {
        let temporary = [reason::NODE_NOT_READY, reason::QUORUM_AT_RISK, reason::UNKNOWN_REGION];
        if !failure.retryable() && !temporary.iter().any(|reason| failure.is(reason)) {
            return Err(failure);
        }

        let cause = cause_of(&failure);
        self.pause(&cause).await?;
        self.note(format!("waiting: {cause}"), cx);
        Ok(())
    }
}

/// The text of a failure without the advice for an unknown outcome, which does not apply: every
/// request can be repeated.
pub(super) fn cause_of(failure: &Failure) -> String {
    match &failure.cause {
        Cause::Service { source, .. } if let pi_client::Error::Unknown { cause, .. } = &**source => {
            cause.clone()
        }
        Cause::Unvalidated { cause, .. } => cause.clone(),
        _ => failure.to_string(),
    }
}
