//! *Holds* a region that may have missed revocations, until its leader has them (`revocations.rs`).
//!
//! A hold begins when the gateway starts, and when the region has had no leader for longer than an
//! election takes. Requests carry a mark meanwhile. A leader refuses those, and the gateway retries
//! them. The other nodes answer as always, so that an operator can inspect the outage.
//!
//! **Invariants:**
//! - A region that keeps its leader, or elects one within [`HOLD_AFTER`], is never held.
//! - A region that has a leader is held for at most [`HOLD_MAX`], whatever any node answers.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

const HOLD_AFTER: Duration = Duration::from_secs(2);
const HOLD_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Hold(watch::Sender<State>);

struct State {
    phase: Phase,
    /// Whether the hold began with the gateway, and not with an outage or a reload.
    is_of_startup: bool,
    without_leader_since: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Inactive,
    AwaitsLeader,
    /// The region has had a leader since this time.
    AwaitsDelivery(Instant),
}

impl Hold {
    pub(crate) fn inactive() -> Self {
        Self::new(Phase::Inactive, false)
    }

    pub(crate) fn active() -> Self {
        Self::new(Phase::AwaitsLeader, false)
    }

    pub(crate) fn at_startup() -> Self {
        Self::new(Phase::AwaitsLeader, true)
    }

    fn new(phase: Phase, is_of_startup: bool) -> Self {
        Self(watch::Sender::new(State { phase, is_of_startup, without_leader_since: None }))
    }

    pub(crate) fn is_active(&self) -> bool {
        self.0.borrow().phase != Phase::Inactive
    }

    /// Whether the gateway is not ready yet. This ends also for a region that is down, and never
    /// begins again, because an outage would make all gateways unready together.
    pub(crate) fn is_of_startup(&self) -> bool {
        self.0.borrow().is_of_startup
    }

    /// When the held region got its leader. It identifies the hold for [`Self::release`].
    pub(crate) fn awaits_delivery_since(&self) -> Option<Instant> {
        if let Phase::AwaitsDelivery(since) = self.0.borrow().phase { Some(since) } else { None }
    }

    /// Advances the hold. `follow.rs` calls this after each poll and timer.
    pub(crate) fn observe(&self, region: &str, has_leader: bool) {
        let now = Instant::now();
        self.0.send_if_modified(|state| {
            if has_leader {
                state.without_leader_since = None;
            } else if now - *state.without_leader_since.get_or_insert(now) >= HOLD_AFTER {
                (state.phase, state.is_of_startup) = (Phase::AwaitsLeader, false);
            }
            if has_leader && state.phase == Phase::AwaitsLeader {
                state.phase = Phase::AwaitsDelivery(now);
            }
            // Only a release wakes the waiting requests.
            false
        });

        if let Some(since) = self.awaits_delivery_since().filter(|since| now - *since >= HOLD_MAX) {
            tracing::warn!(region, "the region serves requests before it has the other regions' revocations");
            self.release(since);
        }
    }

    /// Ends the hold that has awaited a delivery `since` then. A later hold continues, because the
    /// region may have missed further revocations.
    pub(crate) fn release(&self, since: Instant) {
        self.0.send_if_modified(|state| {
            let is_same = state.phase == Phase::AwaitsDelivery(since);
            if is_same {
                (state.phase, state.is_of_startup) = (Phase::Inactive, false);
            }
            is_same
        });
    }

    pub(crate) async fn until_released(&self) {
        // Cannot fail, because `self` holds the sender.
        _ = self.0.subscribe().wait_for(|state| state.phase == Phase::Inactive).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes the region in this state now, and again after `time`.
    async fn stay(hold: &Hold, has_leader: bool, time: Duration) {
        hold.observe("eu", has_leader);
        tokio::time::advance(time).await;
        hold.observe("eu", has_leader);
    }

    const MOMENT: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn only_an_outage_that_outlasts_an_election_begins_a_hold() {
        let hold = Hold::inactive();
        for _ in 0..3 {
            stay(&hold, false, HOLD_AFTER - MOMENT).await;
            assert!(!hold.is_active());
            stay(&hold, true, MOMENT).await;
        }

        stay(&hold, false, HOLD_AFTER).await;
        assert!(hold.is_active());
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_delivery_does_not_end_a_newer_hold() {
        let hold = Hold::active();
        hold.observe("eu", true);
        let first = hold.awaits_delivery_since().unwrap();

        stay(&hold, false, HOLD_AFTER).await;
        hold.release(first);
        hold.observe("eu", true);
        hold.release(first);
        assert!(hold.is_active());

        hold.release(hold.awaits_delivery_since().unwrap());
        assert!(!hold.is_active());
    }

    #[tokio::test(start_paused = true)]
    async fn the_bound_counts_from_the_first_leader_and_across_elections() {
        let hold = Hold::active();
        stay(&hold, false, 10 * HOLD_MAX).await;
        stay(&hold, true, HOLD_MAX - HOLD_AFTER).await;
        stay(&hold, false, HOLD_AFTER - MOMENT).await;
        assert!(hold.is_active());

        stay(&hold, true, MOMENT).await;
        assert!(!hold.is_active());
    }

    #[tokio::test(start_paused = true)]
    async fn a_region_that_is_down_delays_the_start_briefly_and_only_once() {
        let hold = Hold::at_startup();
        stay(&hold, false, HOLD_AFTER - MOMENT).await;
        assert!(hold.is_of_startup());

        stay(&hold, false, MOMENT).await;
        stay(&hold, true, MOMENT).await;
        assert_eq!((hold.is_active(), hold.is_of_startup()), (true, false));
    }
}
