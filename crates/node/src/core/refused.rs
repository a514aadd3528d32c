//! Tracks writes that fail through the region's own fault, for the alarm `CHANGES_REFUSED`. Full
//! disks and encryption failures have separate alarms. `propose.rs` reports the result of each
//! caller's proposal here, and the node's status shows `cause`.
//!
//! **Invariant:** a caller's mistake, such as an old request id, never raises the alarm.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pi_raft::ProposeError;
use pi_state::Reject;
use pi_types::duration::span;

use crate::Failure;

/// How long the alarm lasts after the latest refusal, unless a write succeeds first.
const ALARM_TTL: Duration = Duration::from_secs(600);
/// If a request id younger than this is rejected as too old, the region is at fault.
const FRESH_MS: i64 = 60_000;
/// If a proposal fails although it began this long before its deadline, the region is at fault.
const AMPLE_TIME: Duration = Duration::from_secs(2);

/// Fewer consecutive refusals do not justify paging an operator.
const CONSECUTIVE_MIN: u64 = 3;

/// The refusals since the last successful write.
#[derive(Debug, Default)]
pub(crate) struct Refused(Mutex<Option<Streak>>);

#[derive(Clone, Debug)]
struct Streak {
    at: Instant,
    cause: String,
    count: u64,
}

impl Refused {
    /// Called when a write succeeds, and while this node is not the leader.
    pub(crate) fn clear(&self) {
        *self.0.lock() = None;
    }

    /// Notes a failed change, if the region is its cause. `id_age_ms` is the age of its request id
    /// by the nodes' clocks, and `time_left` the time that was left until its deadline.
    pub(crate) fn note(&self, failure: &Failure, id_age_ms: i64, time_left: Duration) {
        let cause = match failure {
            Failure::Rejected(Reject::RequestTooOld { age_ms }) if id_age_ms < FRESH_MS => {
                format!(
                    "new requests are rejected because they appear to be {} old. This happens after the \
                     nodes' clocks are set back",
                    span(*age_ms)
                )
            }
            Failure::Rejected(Reject::CredentialsFull { limit }) => {
                format!("the region has reached its limit of {limit} API credentials")
            }
            Failure::Rejected(Reject::MachinesFull { limit }) => {
                format!("the region has reached its limit of {limit} machines")
            }
            Failure::Propose(ProposeError::Overloaded | ProposeError::Unknown(_))
                if time_left >= AMPLE_TIME =>
            {
                "writes time out before they are committed; the disks or the network are too slow for the \
                 load"
                    .to_owned()
            }
            _ => return,
        };

        let mut latest = self.0.lock();
        let before = latest.as_ref().map_or(0, |streak| streak.count);
        *latest = Some(Streak { at: Instant::now(), cause, count: before + 1 });
    }

    /// The alarm's cause, while the alarm is raised.
    pub(crate) fn cause(&self) -> Option<String> {
        let Streak { at, cause, count } = self.0.lock().clone()?;
        (count >= CONSECUTIVE_MIN && at.elapsed() < ALARM_TTL).then_some(cause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_regions_faults_raise_the_alarm_and_a_success_clears_it() {
        const DAY_MS: i64 = 86_400_000;
        let too_old = || Failure::Rejected(Reject::RequestTooOld { age_ms: DAY_MS });
        let slow = || Failure::Propose(ProposeError::Overloaded);
        for (failure, id_age_ms, left_s, counts) in [
            (too_old(), 5, 10, true),
            (too_old(), DAY_MS, 10, false),
            (slow(), 5, 10, true),
            (slow(), 5, 0, false),
            (Failure::Rejected(Reject::RequestReused), 5, 10, false),
        ] {
            let refused = Refused::default();
            for _ in 0..3 {
                assert_eq!(refused.cause(), None);
                refused.note(&failure, id_age_ms, Duration::from_secs(left_s));
            }
            assert_eq!(refused.cause().is_some(), counts, "{failure:?}, {id_age_ms} ms old, {left_s} s");
            refused.clear();
            assert_eq!(refused.cause(), None);
        }
    }
}
