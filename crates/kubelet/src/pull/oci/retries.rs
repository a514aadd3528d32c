//! Retries of a single request within a pull.
//!
//! They cover only short outages. After a longer one the pull fails, and the planner retries it.

use std::time::Duration;

use pi_registry::{Refused, RequestError, Retry};
use pi_runtime::backoff::{Backoff, Delays};
use pi_runtime::random;
use rand::rngs::SmallRng;

/// Maximum number of consecutive attempts without progress.
const TRIES_MAX: u32 = 5;
/// The first pause. Each further one is twice as long.
const PAUSE: Duration = Duration::from_millis(500);
/// The longest `Retry-After` that is honoured. A longer one fails the request.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The retry state of one request.
pub(crate) struct Retries {
    failed: u32,
    delays: Delays<SmallRng>,
}

impl Retries {
    pub(crate) fn new() -> Self {
        let backoff = Backoff::new(PAUSE, PAUSE_MAX, 2.0, 0.5).unwrap_or_default();
        Self { failed: 0, delays: backoff.iter(random::generator()) }
    }

    /// Waits until the request may be repeated, or returns the failure if it must not be.
    /// `is_reached`: the registry has responded before in this pull, so it may only be restarting.
    pub(crate) async fn pause(&mut self, failure: RequestError, is_reached: bool) -> Result<(), Refused> {
        self.failed += 1;
        let pause = match failure.retry {
            Retry::Never => None,
            Retry::IfReached if !is_reached => None,
            Retry::IfReached | Retry::Soon => Some(self.delays.next_delay()),
            Retry::After(requested) => (requested <= PAUSE_MAX).then(|| requested.max(PAUSE / 2)),
        };
        let Some(pause) = pause else { return Err(failure.refused) };
        if self.failed >= TRIES_MAX {
            return Err(failure.refused);
        }

        tracing::debug!(why = ?failure.refused, ?pause, "retrying a registry request");
        tokio::time::sleep(pause).await;
        Ok(())
    }
}
