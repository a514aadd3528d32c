//! Limits how many denials are recorded per second, and counts the excess.

use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(crate) struct Throttle {
    second_ends: Option<Instant>,
    passed: u32,
    suppressed: u64,
}

impl Throttle {
    /// Whether one more event may pass now. If not, it is counted.
    pub(crate) fn pass(&mut self, now: Instant, per_second: u32) -> bool {
        if self.second_ends.is_none_or(|end| now >= end) {
            (self.second_ends, self.passed) = (Some(now + Duration::from_secs(1)), 0);
        }
        if self.passed < per_second {
            self.passed += 1;
            return true;
        }
        self.suppressed += 1;
        false
    }

    /// How many events did not pass since the last call.
    pub(crate) fn take_suppressed(&mut self) -> u64 {
        std::mem::take(&mut self.suppressed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excess_events_are_counted_and_the_limit_resets_each_second() {
        let mut throttle = Throttle::default();
        let now = Instant::now();
        assert_eq!([0; 5].map(|_| throttle.pass(now, 2)), [true, true, false, false, false]);
        assert_eq!(throttle.take_suppressed(), 3);
        assert_eq!(throttle.take_suppressed(), 0);
        assert!(throttle.pass(now + Duration::from_secs(1), 2));
    }
}
