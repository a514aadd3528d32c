//! The election timeout and the majority timeout, which adapt to the delays that a node measures.
//!
//! The *majority timeout* is how long a leader accepts writes without an answer from a majority.
//!
//! Each is `MARGIN` times the longest recent delay. It grows to at most `patience_ms`, and is never
//! shorter than configured. For example, a gap of 500 ms between two heartbeats raises the default
//! election timeout from 450 to 1,250 ms. So a healthy group replaces a failed leader quickly, and
//! a group with slow disks or links keeps its leader. `machine.rs` records the delays.

use std::time::Duration;

use tokio::time::Instant;

/// A delay lengthens a timeout for at least this long, and at most twice as long.
const MEMORY: Duration = Duration::from_secs(10);
/// A timeout is this multiple of the longest recent delay. It is below 3, so that the normal gap
/// of one heartbeat interval does not lengthen a timeout of three intervals, such as the default
/// `election_min_ms`.
const MARGIN: f64 = 2.5;

/// Heartbeat and election timing, in milliseconds.
///
/// The election timeouts are lower bounds, which grow while the group is slow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The interval between heartbeats.
    pub heartbeat_ms: u64,
    /// The election timeout is midway between this and `election_max_ms`. It must exceed two
    /// heartbeat intervals.
    pub election_min_ms: u64,
    /// Also the majority timeout: how long a leader accepts writes without a majority's answer.
    pub election_max_ms: u64,
    /// The longest delay that counts as slowness and not as a failure. Deadlines for peers' answers
    /// derive from it, and the timeouts grow up to it.
    pub patience_ms: u64,
    /// The deadline for sending and installing a snapshot.
    pub snapshot_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat_ms: 100,
            election_min_ms: 300,
            election_max_ms: 600,
            patience_ms: 3_000,
            snapshot_ms: 600_000,
        }
    }
}

impl Timing {
    /// The interval between heartbeats.
    pub fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }

    /// The longest delay that counts as slowness and not as a failure.
    pub fn delay_max(&self) -> Duration {
        Duration::from_millis(self.patience_ms)
    }

    /// How long a candidate waits for a vote: `patience_ms` with the default settings.
    ///
    /// This only reports the deadline, for the health rules. The transport enforces it, as three
    /// quarters of the minimum election timeout that `configure` in `adapter.rs` gives openraft. So
    /// this formula must match the one there.
    pub fn vote_deadline(&self) -> Duration {
        Duration::from_millis(self.patience_ms.max(self.heartbeat_ms).max(self.election_min_ms * 3 / 4))
    }
}

/// One node's settings, and the delays that it has measured.
#[derive(Debug)]
pub(super) struct Timeouts {
    pub(super) timing: Timing,
    /// Normal delays, such as gaps between heartbeats, that must not cause an election.
    pub(super) delays: Peak,
    /// On a leader, how old a majority's last answer was when the next one arrived. The majority
    /// timeout must outlast these gaps.
    pub(super) answer_ages: Peak,
}

impl Timeouts {
    pub(super) fn new(timing: Timing, now: Instant) -> Self {
        Self { timing, delays: Peak::new(now), answer_ages: Peak::new(now) }
    }

    /// How long a node waits for a leader's next request, or for an election to end.
    pub(super) fn election(&self, now: Instant) -> Duration {
        let configured_ms = self.timing.election_min_ms.midpoint(self.timing.election_max_ms);
        self.stretch(configured_ms, self.delays.at(now))
    }

    /// How long a leader accepts writes and holds reads without an answer from a majority.
    pub(super) fn majority_timeout(&self, now: Instant) -> Duration {
        self.stretch(self.timing.election_max_ms, self.answer_ages.at(now))
    }

    fn stretch(&self, configured_ms: u64, delay: Duration) -> Duration {
        delay.mul_f64(MARGIN).min(self.timing.delay_max()).max(Duration::from_millis(configured_ms))
    }
}

/// The longest recent delay. Time is divided into periods of length `MEMORY`, and only the maxima
/// of the current and the previous period are kept.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peak {
    period_began: Instant,
    current: Duration,
    previous: Duration,
}

impl Peak {
    fn new(now: Instant) -> Self {
        Self { period_began: now, current: Duration::ZERO, previous: Duration::ZERO }
    }

    pub(super) fn record(&mut self, delay: Duration, now: Instant) {
        *self = self.aged(now);
        self.current = self.current.max(delay);
    }

    fn at(self, now: Instant) -> Duration {
        let Self { current, previous, .. } = self.aged(now);
        current.max(previous)
    }

    /// Advances to the period that contains `now`, and forgets the maxima that are too old.
    fn aged(self, now: Instant) -> Self {
        let age = now - self.period_began;
        if age >= 2 * MEMORY {
            Self::new(now)
        } else if age >= MEMORY {
            Self { previous: self.current, ..Self::new(self.period_began + MEMORY) }
        } else {
            self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_election_timeout_grows_with_delays_and_shrinks_again() {
        let start = Instant::now();
        let mut timeouts = Timeouts::new(Timing::default(), start);
        let mut timeout_after = |delay_ms, now| {
            timeouts.delays.record(Duration::from_millis(delay_ms), now);
            timeouts.election(now).as_millis()
        };

        assert_eq!(timeout_after(110, start), 450, "punctual heartbeats change nothing");
        assert_eq!(timeout_after(500, start), 1_250);
        assert_eq!(timeout_after(60_000, start), 3_000);
        assert_eq!(timeout_after(110, start + MEMORY), 3_000);
        assert_eq!(timeout_after(110, start + 2 * MEMORY), 450);
    }

    #[test]
    fn configured_timeouts_are_never_shortened() {
        let now = Instant::now();
        let timing = Timing { election_min_ms: 8_000, election_max_ms: 10_000, ..Timing::default() };
        let mut timeouts = Timeouts::new(timing, now);

        timeouts.delays.record(Duration::from_secs(60), now);
        assert_eq!((timeouts.election(now).as_secs(), timeouts.majority_timeout(now).as_secs()), (9, 10));
    }
}
