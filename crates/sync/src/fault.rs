//! The failures that the sync retries, and how long it waits before it does.

use std::cell::Cell;
use std::time::Duration;

use pi_runtime::backoff::Backoff;
use rand::rngs::SmallRng;
use tokio::time::Instant;

const DELAY_MIN: Duration = Duration::from_millis(50);
const DELAY_MAX: Duration = Duration::from_secs(10);
/// Minimum interval between retries of requests that Kubernetes refused, across all objects.
const REFUSALS_EVERY: Duration = Duration::from_millis(100);
/// How many retries of refused requests may come without [`REFUSALS_EVERY`] after a quiet time.
const REFUSALS_BURST: u32 = 20;
/// A conflict is reported after this many failures in a row. Fewer are ordinary races.
const LASTING_CONFLICT: u32 = 4;

/// A failure of one object or one watch.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Fault {
    /// A request got no answer.
    #[error("cannot reach Kubernetes at {server}: {cause}")]
    Unreachable { server: String, cause: String },
    /// Kubernetes answered with an error.
    #[error("Kubernetes returned {code}: {message}")]
    Answered { code: u16, message: String },
    /// Pi did not return a payload.
    #[error("cannot read the payload of secret {name} from Pi: {cause}")]
    Payload { name: String, cause: String },
    /// The sync does not write the object. The text has the reason and the remedy.
    #[error("{0}")]
    Blocked(String),
}

impl Fault {
    /// The HTTP status, if Kubernetes answered.
    pub(crate) fn code(&self) -> Option<u16> {
        match self {
            Fault::Answered { code, .. } => Some(*code),
            Fault::Unreachable { .. } | Fault::Payload { .. } | Fault::Blocked(_) => None,
        }
    }

    /// Whether the object changed after the sync saw it.
    pub(crate) fn is_conflict(&self) -> bool {
        self.code() == Some(409)
    }

    /// Whether to report this failure of an object, which follows `earlier` ones.
    pub(crate) fn is_reported_after(&self, earlier: u32) -> bool {
        !self.is_conflict() || earlier >= LASTING_CONFLICT
    }

    /// Whether an early retry will probably fail too.
    fn is_refusal(&self) -> bool {
        matches!(self.code(), Some(400 | 403 | 404 | 422 | 429))
    }

    /// The text by which equal failures of several objects are logged once. Omits varying causes.
    pub(crate) fn topic(&self) -> String {
        match self {
            Fault::Unreachable { server, .. } => format!("cannot reach Kubernetes at {server}"),
            Fault::Payload { name, .. } => format!("cannot read the payload of secret {name} from Pi"),
            Fault::Answered { code: code @ 500.., .. } => format!("Kubernetes returned {code}"),
            Fault::Answered { .. } | Fault::Blocked(_) => self.to_string(),
        }
    }
}

/// The growing delays between the retries of one object or watch.
pub(crate) type Delays = pi_runtime::backoff::Delays<SmallRng>;

pub(crate) fn delays() -> Delays {
    let backoff = Backoff::new(DELAY_MIN, DELAY_MAX, 2.0, 0.25).expect("the parameters are valid");
    backoff.iter(pi_runtime::random::generator())
}

/// Limits the total rate of retries of refused requests, however many objects are refused.
pub(crate) struct Throttle {
    next_retry: Cell<Instant>,
}

impl Throttle {
    pub(crate) fn new() -> Throttle {
        Throttle { next_retry: Cell::new(Instant::now()) }
    }

    /// When to retry after `fault`.
    pub(crate) fn retry_at(&self, fault: &Fault, delays: &mut Delays) -> Instant {
        let now = Instant::now();
        let own = now + delays.next_delay();
        if !fault.is_refusal() {
            return own;
        }

        let due = self.next_retry.get().max(now) + REFUSALS_EVERY;
        self.next_retry.set(due);
        own.max(now + (due - now).saturating_sub(REFUSALS_EVERY * REFUSALS_BURST))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_is_reported_once_it_lasts_and_any_other_failure_immediately() {
        let fault = |code| Fault::Answered { code, message: String::new() };
        assert_eq!([0, 3, 4].map(|earlier| fault(409).is_reported_after(earlier)), [false, false, true]);
        assert!(fault(403).is_reported_after(0));
    }

    #[test]
    fn many_refusals_share_one_rate_and_outages_do_not() {
        let last_of_200 = |code| {
            let throttle = Throttle::new();
            let fault = Fault::Answered { code, message: String::new() };
            let last = (0..200).map(|_| throttle.retry_at(&fault, &mut delays())).max().unwrap();
            last - Instant::now()
        };
        assert!(last_of_200(403) > DELAY_MAX);
        assert!(last_of_200(503) <= DELAY_MIN);
    }
}
