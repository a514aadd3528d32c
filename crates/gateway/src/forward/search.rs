//! One request's search for the leader: when to try again, when to pause, and when to stop.
//! `route.rs` chooses the node.

use std::sync::Arc;
use std::time::Duration;

use pi_runtime::backoff::{Backoff, Delays};
use pi_runtime::random;
use rand::rngs::SmallRng;
use tokio::time::{Instant, timeout_at};

use crate::node::Node;
use crate::region::Region;

/// The least time that the retry of a refused change gets. It covers a busy machine.
const RESERVE_MIN: Duration = Duration::from_millis(150);
/// The most such time, so that one slow refusal does not prevent all retries.
const RESERVE_MAX: Duration = Duration::from_secs(1);

pub(super) struct Search<'a> {
    region: &'a Region,
    deadline: Instant,
    retry_for: Duration,
    ends_at: Option<Instant>,
    /// No retry begins with less time left before the deadline.
    reserve: Duration,
    /// [`RESERVE_MIN`], or less for a short deadline, which must still allow following a redirect.
    reserve_min: Duration,
    /// The addresses that failed since the last pause.
    avoid: Vec<String>,
    must_pause: bool,
    delays: Option<Delays<SmallRng>>,
}

impl<'a> Search<'a> {
    pub(super) fn new(region: &'a Region, deadline: Instant, retry_for: Duration) -> Self {
        Self {
            region,
            deadline,
            retry_for,
            ends_at: None,
            reserve: Duration::ZERO,
            reserve_min: RESERVE_MIN.min((deadline - Instant::now()) / 2),
            avoid: Vec::new(),
            must_pause: false,
            delays: None,
        }
    }

    /// The node for the next attempt, after a pause if none is left to try. `None` if the region is
    /// unreachable, or the search would end during the pause.
    pub(super) async fn next_node(&mut self) -> Option<Arc<Node>> {
        while self.region.route().state.is_reachable() {
            if !self.must_pause
                && let Some(node) = self.region.pick(&self.avoid)
            {
                return Some(node);
            }

            let delays = self.delays.get_or_insert_with(|| Backoff::default().iter(random::generator()));
            let retry_at = Instant::now() + delays.next_delay();
            if retry_at >= self.ends_at() {
                break;
            }
            // Boxed, because it is rare and would enlarge every request's future.
            Box::pin(self.pause_until(retry_at)).await;
            // On a busy machine, a pause can end late.
            if Instant::now() >= self.ends_at() {
                break;
            }
        }
        None
    }

    /// Ends early if another leader appears, the region becomes unreachable, or its hold ends.
    async fn pause_until(&mut self, retry_at: Instant) {
        let known = self.region.route().leader.id();
        tokio::select! {
            biased;
            _ = timeout_at(retry_at, self.region.until_should_leave(known)) => {}
            () = self.region.hold.until_released(), if self.region.hold.is_active() => {}
        }
        self.avoid.clear();
        self.must_pause = false;
    }

    /// Notes a failed attempt at `node`, which may have named a `leader`.
    pub(super) fn note_failure(&mut self, node: &Node, leader: Option<u64>) {
        self.region.note_failure(node.id, leader);
        self.avoid.push(node.address.clone());
        // If this node seems to lead, the others would only send us back to it.
        self.must_pause = leader == Some(node.id);
    }

    /// Ends the search while twice the duration of a refusal is still left before the deadline.
    pub(super) fn reserve_time(&mut self, refusal_took: Duration) {
        self.reserve = (2 * refusal_took).clamp(self.reserve_min, RESERVE_MAX);
    }

    /// Lets retries begin until the deadline.
    pub(super) fn reserve_no_time(&mut self) {
        self.reserve = Duration::ZERO;
    }

    /// When the search ends. `retry_for` counts from the first call, which follows a failure.
    /// Otherwise a first attempt at a leader that hangs would leave no time to find the new one.
    pub(super) fn ends_at(&mut self) -> Instant {
        let ends_at = *self.ends_at.get_or_insert_with(|| Instant::now() + self.retry_for);
        ends_at.min(self.deadline - self.reserve)
    }
}
