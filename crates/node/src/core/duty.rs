//! Drives *duties*, the leader's periodic tasks: pauses, wake-ups, retries and the log of failures.
//!
//! Examples are scheduling pods and erasing expired versions of secrets. A duty derives its work
//! from the replicated state. So shutdown may cancel it at any await point, and the next leader
//! continues it.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use pi_raft::ProposeError;
use tokio::time::{Instant, timeout_at};

use super::Core;
use crate::{Failure, Result};

/// The pause after a step that failed.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Work that a node repeats while it leads.
pub(crate) trait Duty: Send {
    /// What the duty does, as a verb phrase. A failure is logged as "the leader cannot PURPOSE".
    const PURPOSE: &str;

    /// The pause between two steps.
    fn period(&self) -> Duration {
        Duration::from_secs(1)
    }

    /// Resolves when there may be new work, which ends a pause.
    fn changed(&mut self) -> impl Future<Output = ()> + Send {
        pending()
    }

    /// One step of the leader.
    fn lead(&mut self) -> impl Future<Output = Result<Next>> + Send;

    /// One step of a node that does not lead.
    fn follow(&mut self) -> Result<Next> {
        Ok(Next::Period)
    }
}

/// When a duty takes its next step. On a node that does not lead, each pause is the period.
pub(crate) enum Next {
    Period,
    After(Duration),
    /// The step failed for this cause, which is logged. The next one follows after the period.
    Retry(String),
    Never,
}

/// Runs a duty. Never returns, because the process exits if a supervised task ends.
pub(crate) async fn run<D: Duty>(core: Arc<Core>, mut duty: D) -> anyhow::Result<()> {
    let mut logged = None;
    loop {
        let step = if core.leads() { duty.lead().await } else { duty.follow() };
        let (pause, cause) = match core.stop_if_fatal(step) {
            // A new leader refuses proposals for a moment, and a former one has no more work.
            Ok(Next::Period) | Err(Failure::Propose(ProposeError::NotLeader { .. })) => (duty.period(), None),
            Ok(Next::After(pause)) => (pause, None),
            Ok(Next::Retry(cause)) => (duty.period(), Some(cause)),
            Ok(Next::Never) => return pending().await,
            Err(failure) => (RETRY_AFTER, Some(format!("{:#}", anyhow::Error::from(failure)))),
        };

        // A failure usually repeats in every step, so log it only when its cause changes.
        if cause.is_some() && cause != logged {
            tracing::warn!(cause, "the leader cannot {}; retrying", D::PURPOSE);
        }
        logged = cause;

        // A leader takes the whole pause, because its duties time what lasts for several steps.
        let until = if core.leads() { Instant::now() + pause } else { core.ticks().next(duty.period()) };
        _ = timeout_at(until, duty.changed()).await;
    }
}
