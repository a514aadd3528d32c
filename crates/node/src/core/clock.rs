//! The time that a node uses: its system clock, unless most of the region's clocks disagree.
//!
//! The leader's clock decides which tokens have expired and timestamps its proposals, so one wrong
//! clock could lock out all callers. Each node therefore polls the other voters' clocks, and uses
//! their median if its own clock is more than [`TOLERATED_MS`] from it. All members then agree,
//! regardless of which one leads. For example, if both other voters are an hour ahead, this node
//! adds an hour to its time.
//!
//! The majority may be wrong, and no node can detect that. Reports therefore show only which clocks
//! differ and by how much ([`Clock::ahead_ms`], the alarm `CLOCKS_DIFFER`), not which one to set.
//! The state recovers once the clocks are corrected: see `crates/state/src/apply/requests.rs`.
//!
//! Between comparisons the time advances by the monotonic clock, so setting the system clock has no
//! effect until the next comparison.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;
use pi_health::alarms::TOLERATED_MS;
use pi_raft::NodeId;
use pi_transport::Network;
use pi_types::RequestId;
use tokio::time::sleep;

use super::Core;

const COMPARE_EVERY: Duration = Duration::from_secs(10);
/// The interval while clocks differ. It is short, so that a correction takes effect quickly.
const COMPARE_DIFFERENT_EVERY: Duration = Duration::from_secs(1);
/// The interval until the first comparison succeeds. The node's own proposals wait for that.
const FIRST_CHECK_EVERY: Duration = Duration::from_millis(50);

/// The system clock and its measured error. Times are milliseconds since the Unix epoch.
#[derive(Debug)]
pub(crate) struct Clock {
    system: fn() -> i64,
    started: Instant,
    /// [`Self::now_ms`] at `started`.
    started_ms: AtomicI64,
    /// [`Self::cautious_ms`] at `started`.
    cautious_ms: AtomicI64,
    /// The correction from the last comparison. 0 if the system clock was within the tolerance.
    correction_ms: AtomicI64,
    compared: AtomicBool,
    /// Set if no majority of the known clocks agrees.
    no_majority: AtomicBool,
    /// How far each other voter's clock was ahead of the system clock at the last comparison.
    ahead_ms: Mutex<BTreeMap<NodeId, i64>>,
}

impl Clock {
    /// Trusts `system` until the first comparison.
    pub(crate) fn new(system: fn() -> i64) -> Self {
        let now_ms = system();
        Self {
            system,
            started: Instant::now(),
            started_ms: AtomicI64::new(now_ms),
            cautious_ms: AtomicI64::new(now_ms),
            correction_ms: AtomicI64::new(0),
            compared: AtomicBool::new(false),
            no_majority: AtomicBool::new(false),
            ahead_ms: Mutex::default(),
        }
    }

    /// The uncorrected system time.
    pub(crate) fn system_ms(&self) -> i64 {
        (self.system)()
    }

    /// How far each other voter's clock was ahead of the system clock at the last comparison.
    pub(crate) fn ahead_ms(&self) -> BTreeMap<NodeId, i64> {
        self.ahead_ms.lock().clone()
    }

    /// The spread of the region's clocks, if it exceeds [`TOLERATED_MS`].
    pub(crate) fn differ_by(&self) -> Option<Duration> {
        let widen = |(first, last): (i64, i64), ms: &i64| (first.min(*ms), last.max(*ms));
        let (first, last) = self.ahead_ms.lock().values().fold((0, 0), widen);
        let differ_ms = last.abs_diff(first);
        (differ_ms > TOLERATED_MS.unsigned_abs()).then(|| Duration::from_millis(differ_ms))
    }

    /// The corrected time.
    pub(crate) fn now_ms(&self) -> i64 {
        self.started_ms.load(Ordering::Relaxed).saturating_add(self.uptime_ms())
    }

    /// The time for commands that the node proposes by itself, and for the request ids that it
    /// generates: the corrected time, or that of the earliest clock if no majority agrees. The
    /// earliest is the cautious choice, because a time in the future could expire stored data too
    /// early.
    pub(crate) fn cautious_ms(&self) -> i64 {
        self.cautious_ms.load(Ordering::Relaxed).saturating_add(self.uptime_ms())
    }

    fn uptime_ms(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// Whether a comparison has included a majority of the voters. Until then the node must not
    /// propose commands of its own: their time and request id both come from this clock, so the
    /// state machine could not detect an error.
    pub(crate) fn is_compared(&self) -> bool {
        self.compared.load(Ordering::Acquire)
    }

    /// A request id for a caller that sent none.
    pub(crate) fn new_request_id(&self) -> RequestId {
        RequestId::at(self.cautious_ms(), rand::random())
    }

    /// Updates the correction. `ahead_ms` is each other clock's offset from the system clock.
    fn compare(&self, ahead_ms: BTreeMap<NodeId, i64>, members: usize) {
        // The added 0 is this node's own clock.
        let all: Vec<i64> = ahead_ms.values().copied().chain([0]).collect();
        let median_ms = median(&all);
        let agree = all.iter().filter(|ms| ms.abs_diff(median_ms) <= TOLERATED_MS.unsigned_abs()).count();

        let no_majority = 2 * agree <= all.len();
        if no_majority && !self.no_majority.load(Ordering::Relaxed) {
            tracing::warn!(
                others_ahead_ms = ?ahead_ms,
                "the nodes' clocks are out of sync: no majority agrees on the time. Check each clock against \
                 a trusted time source"
            );
        }
        self.no_majority.store(no_majority, Ordering::Relaxed);

        // Follow the median only if it is beyond the tolerance. Without a majority, the node's own
        // proposals use the earliest clock.
        let correction_ms = if median_ms.abs() > TOLERATED_MS { median_ms } else { 0 };
        let before = self.correction_ms.swap(correction_ms, Ordering::Relaxed);
        let started_ms = (self.system)().saturating_sub(self.uptime_ms());
        let earliest_ms = all.iter().copied().min().unwrap_or_default();
        let cautious_offset_ms = if no_majority { earliest_ms } else { correction_ms };
        self.started_ms.store(started_ms.saturating_add(correction_ms), Ordering::Relaxed);
        self.cautious_ms.store(started_ms.saturating_add(cautious_offset_ms), Ordering::Relaxed);

        // `members` is the number of voters. The comparison counts once it includes most of their
        // clocks.
        if 2 * all.len() > members {
            self.compared.store(true, Ordering::Release);
        }

        // Log only when a correction begins or ends.
        match (before, correction_ms) {
            (0, 0) => {}
            (0, _) => tracing::warn!(
                others_ahead_ms = ?ahead_ms,
                "this node's clock differs from most other nodes' clocks, so it now uses their time. Their \
                 clocks could be the wrong ones: check every clock against a trusted time source"
            ),
            (_, 0) => tracing::info!("this node's clock agrees with the majority of nodes again"),
            // Already logged. The clock is drifting, or is being set in steps.
            (_, _) => {}
        }
        *self.ahead_ms.lock() = ahead_ms;
    }
}

/// The median of clock offsets that include this node's 0. For an even count it is the middle value
/// nearer to 0, because half of the clocks are not a majority.
fn median(all: &[i64]) -> i64 {
    let mut all = all.to_vec();
    all.sort_unstable();
    let low = all[(all.len() - 1) / 2];
    let high = all[all.len() / 2];
    if low.abs() <= high.abs() { low } else { high }
}

/// Periodically compares this node's clock with the other voters' clocks.
///
/// A voter that is down still counts: its last reading advances by the monotonic clock. Otherwise a
/// wrong local clock would be trusted again whenever another node restarts.
pub(crate) async fn run(core: Arc<Core>, network: Network) -> anyhow::Result<()> {
    let network = &network;
    let uptime_ms = || core.clock.uptime_ms();
    // What each peer's clock showed when this node started: its last reading minus this node's
    // uptime at that reading. In this form, readings of different ages can be compared.
    let mut peers_ms: BTreeMap<NodeId, i64> = BTreeMap::new();
    loop {
        let known = core.replica.members();
        // Only voters count, so that a dead learner delays nothing.
        let mut members = known.nodes;
        members.retain(|id, _| known.voters.contains(id));

        let others = members.iter().filter(|(id, _)| **id != core.identity.node_id);
        let polls = others.map(|(id, member)| async move {
            let before = uptime_ms();
            let time_ms = network.time_ms(*id, member).await.ok()??;
            // Assume that the peer read its clock halfway through the round trip.
            Some((*id, time_ms - i64::midpoint(before, uptime_ms())))
        });
        peers_ms.retain(|id, _| members.contains_key(id));
        peers_ms.extend(join_all(polls).await.into_iter().flatten());

        if !members.is_empty() {
            let own_ms = core.clock.system_ms() - uptime_ms();
            let ahead_ms = peers_ms.iter().map(|(id, peer_ms)| (*id, peer_ms - own_ms)).collect();
            core.clock.compare(ahead_ms, members.len());
        }

        let pause = match core.clock.differ_by() {
            _ if !core.clock.is_compared() => FIRST_CHECK_EVERY,
            Some(_) => COMPARE_DIFFERENT_EVERY,
            None => COMPARE_EVERY,
        };
        sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    /// The offset of `now_ms` from ten hours, rounded to minutes to hide the test's run time.
    fn offset(now_ms: i64) -> i64 {
        let offset = now_ms - 10 * HOUR_MS;
        let whole = offset.div_euclid(60_000) * 60_000;
        if offset - whole < 30_000 { whole } else { whole + 60_000 }
    }

    fn others(ahead_ms: &[i64]) -> BTreeMap<NodeId, i64> {
        (2..).zip(ahead_ms.iter().copied()).collect()
    }

    fn corrected(ahead_ms: &[i64], members: usize) -> (i64, bool) {
        let clock = Clock::new(|| 10 * HOUR_MS);
        clock.compare(others(ahead_ms), members);
        (offset(clock.now_ms()), clock.is_compared())
    }

    #[test]
    fn the_system_clock_is_trusted_unless_a_majority_disagrees() {
        assert_eq!(corrected(&[], 1), (0, true));
        assert_eq!(corrected(&[3, -20], 3), (0, true), "small skew is tolerated");
        assert_eq!(corrected(&[-HOUR_MS, -HOUR_MS + 7], 3), (-HOUR_MS, true));
        assert_eq!(corrected(&[HOUR_MS, 0], 3), (0, true), "one peer's clock is wrong");
        assert_eq!(corrected(&[HOUR_MS, -HOUR_MS], 3), (0, true), "all clocks differ");
        assert_eq!(corrected(&[-HOUR_MS], 3), (0, true), "one against one");
        assert_eq!(corrected(&[HOUR_MS, HOUR_MS, 0], 5), (0, true), "two against two");
        assert_eq!(corrected(&[HOUR_MS, HOUR_MS, 0, HOUR_MS], 5), (HOUR_MS, true));
        assert_eq!(corrected(&[], 3), (0, false), "no peer has answered yet");
    }

    #[test]
    fn the_correction_ends_when_the_clocks_agree() {
        let clock = Clock::new(|| 10 * HOUR_MS);
        clock.compare(others(&[HOUR_MS, HOUR_MS]), 3);
        assert_eq!(offset(clock.now_ms()), HOUR_MS);
        clock.compare(others(&[0, 1]), 3);
        assert_eq!(offset(clock.now_ms()), 0);
    }

    /// An operator corrects a clock that was an hour behind. The node must not add its old
    /// correction to the new system time.
    #[test]
    fn setting_the_system_clock_has_no_effect_until_the_next_comparison() {
        static SYSTEM_MS: AtomicI64 = AtomicI64::new(10 * HOUR_MS);
        let clock = Clock::new(|| SYSTEM_MS.load(Ordering::Relaxed));
        clock.compare(others(&[HOUR_MS, HOUR_MS]), 3);
        SYSTEM_MS.store(11 * HOUR_MS, Ordering::Relaxed);
        assert_eq!((offset(clock.now_ms()), offset(clock.cautious_ms())), (HOUR_MS, HOUR_MS));
        clock.compare(others(&[0, 0]), 3);
        assert_eq!((offset(clock.now_ms()), offset(clock.cautious_ms())), (HOUR_MS, HOUR_MS));
    }

    #[test]
    fn without_a_majority_own_proposals_use_the_earliest_clock() {
        let clock = Clock::new(|| 10 * HOUR_MS);
        clock.compare(others(&[-HOUR_MS]), 3);
        assert_eq!((offset(clock.now_ms()), offset(clock.cautious_ms())), (0, -HOUR_MS));
        clock.compare(others(&[HOUR_MS]), 3);
        assert_eq!((offset(clock.now_ms()), offset(clock.cautious_ms())), (0, 0));
    }

    #[test]
    fn a_request_id_carries_the_corrected_time() {
        let clock = Clock::new(|| 10 * HOUR_MS);
        clock.compare(others(&[HOUR_MS, HOUR_MS]), 3);
        let [a, b, c, d, e, f, ..] = *clock.new_request_id().as_bytes();
        assert_eq!(offset(i64::from_be_bytes([0, 0, a, b, c, d, e, f])), HOUR_MS);
    }

    #[test]
    fn clock_skew_is_reported_per_node() {
        let clock = Clock::new(|| 10 * HOUR_MS);
        clock.compare(others(&[3_000, -2_000]), 3);
        assert_eq!(clock.differ_by(), None);
        clock.compare(others(&[24 * HOUR_MS, -1_000]), 3);
        assert_eq!(clock.ahead_ms(), [(2, 24 * HOUR_MS), (3, -1_000)].into());
        assert_eq!(clock.differ_by(), Some(Duration::from_millis(24 * 3_600_000 + 1_000)));
    }
}
