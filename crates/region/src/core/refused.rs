//! Remembers that the leader refuses changes for a reason that lies with the region, for the alarm
//! `CHANGES_REFUSED`. Full disks and failed sealing have alarms of their own.
//!
//! **Invariant:** a caller's own mistake, such as an old request id, never raises the alarm.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pi_raft::ProposeError;
use pi_state::Reject;

use crate::Failure;
use crate::status::span;

/// How long a refusal counts, unless a change is accepted before.
const COUNTS_FOR: Duration = Duration::from_secs(600);
/// A request id that is younger by the nodes' clocks is not to blame for being called too old.
const FRESH_MS: i64 = 60_000;
/// A proposal that had so long and failed is not the fault of its caller's deadline.
const AMPLE_TIME: Duration = Duration::from_secs(2);

/// Fewer refusals in a row are no reason to page an operator.
const IN_A_ROW_MIN: u64 = 3;

/// Time and cause of the latest such refusal, and how many there were in a row.
#[derive(Debug, Default)]
pub struct Refused(Mutex<Option<(Instant, String, u64)>>);

impl Refused {
    /// Notes that a change was accepted.
    pub fn clear(&self) {
        *self.0.lock() = None;
    }

    /// Notes a failed change, if the region is its cause. `id_age_ms` is the age of its request id
    /// by the nodes' clocks, and `time_left` the time that was left until its deadline.
    pub fn note(&self, failure: &Failure, id_age_ms: i64, time_left: Duration) {
        let cause = match failure {
            Failure::Rejected(Reject::RequestTooOld { age_ms }) if id_age_ms < FRESH_MS => {
                format!("new requests count as {} old, because the region's clocks were ahead", span(*age_ms))
            }
            Failure::Rejected(Reject::CredentialsFull { limit }) => {
                format!("the region has {limit} API credentials, the limit")
            }
            Failure::Rejected(Reject::MachinesFull { limit }) => {
                format!("the region has {limit} machines, the limit")
            }
            Failure::Propose(ProposeError::Overloaded | ProposeError::Unknown(_))
                if time_left >= AMPLE_TIME =>
            {
                "changes are not committed in time; the disks or the network are too slow for the load"
                    .to_owned()
            }
            _ => return,
        };
        let mut latest = self.0.lock();
        let before = latest.as_ref().map_or(0, |(_, _, count)| *count);
        *latest = Some((Instant::now(), cause, before + 1));
    }

    /// Why changes are refused; `None` if they are not.
    pub fn cause(&self) -> Option<String> {
        let (at, cause, count) = self.0.lock().clone()?;
        (count >= IN_A_ROW_MIN && at.elapsed() < COUNTS_FOR).then_some(cause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_refusals_that_the_region_causes_count_and_an_accepted_change_ends_them() {
        const DAY_MS: i64 = 86_400_000;
        let too_old = || Failure::Rejected(Reject::RequestTooOld { age_ms: DAY_MS });
        let slow = || Failure::Propose(ProposeError::Overloaded);
        for (failure, id_age_ms, had_s, counts) in [
            (too_old(), 5, 10, true),
            (too_old(), DAY_MS, 10, false),
            (slow(), 5, 10, true),
            (slow(), 5, 0, false),
            (Failure::Rejected(Reject::RequestReused), 5, 10, false),
        ] {
            let refused = Refused::default();
            for _ in 0..3 {
                assert_eq!(refused.cause(), None);
                refused.note(&failure, id_age_ms, Duration::from_secs(had_s));
            }
            assert_eq!(refused.cause().is_some(), counts, "{failure:?}, {id_age_ms} ms old, {had_s} s");
            refused.clear();
            assert_eq!(refused.cause(), None);
        }
    }
}
