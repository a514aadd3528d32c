//! Lets the node's periodic loops wake together.
//!
//! On an idle node, waking the runtime costs more than the work of a loop. Loops that each sleep
//! for their period drift apart. So they all count their periods from the same moment.

use std::time::Duration;

use tokio::time::Instant;

/// The moment from which all periods count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticks(Instant);

impl Ticks {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    /// The end of the current `period`, which is at most one period away.
    pub(crate) fn next(self, period: Duration) -> Instant {
        let now = Instant::now();
        let passed = Duration::from_nanos_u128((now - self.0).as_nanos() % period.as_nanos());
        now + period - passed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn loops_wake_together_however_long_their_steps_take() {
        let ticks = Ticks::start();
        let next_ms = |period_ms| (ticks.next(Duration::from_millis(period_ms)) - ticks.0).as_millis();

        for (step_ms, expected) in
            [(0, [250, 500]), (260, [500, 500]), (240, [750, 1_000]), (1_499, [2_000; 2])]
        {
            tokio::time::advance(Duration::from_millis(step_ms)).await;
            assert_eq!([250, 500].map(next_ms), expected);
        }
    }
}
