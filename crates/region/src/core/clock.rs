//! The time that a node goes by: its own clock's, unless most of the region's clocks say otherwise.
//!
//! By its clock a leader decides which tokens have expired, and stamps what it proposes. One clock that is wrong would
//! refuse everybody while its node leads. So every node asks the others for their time, and where its own is further from
//! the middle of all than [`TOLERATED_MS`], it goes by the middle. The members agree by that, whoever leads.
//!
//! The majority may be the wrong one: no node can tell. So nothing here tells an operator which clock to set, only which
//! differ and by how much ([`Clock::ahead_ms`]; the alarm `CLOCKS_DIFFER`). What a wrong majority does ends with it: see
//! `crates/state/src/apply/requests.rs`.
//!
//! Between two comparisons a node counts by itself, so that a clock that is being set changes nothing until it was
//! compared again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;
use pi_raft::NodeId;
use pi_raft::store::Store;
use pi_transport::Network;
use pi_types::RequestId;
use tokio::time::sleep;
use uuid::{NoContext, Timestamp, Uuid};

use super::Core;

/// How often clocks are compared.
const COMPARE_EVERY: Duration = Duration::from_secs(10);
/// The same while they differ: so soon after they were set right, the region goes by the right time.
const COMPARE_DIFFERENT_EVERY: Duration = Duration::from_secs(1);
/// The same until it has been done once, which a node's own proposals wait for.
const FIRST_CHECK_EVERY: Duration = Duration::from_millis(50);
/// What clocks may differ by before one counts as wrong, in milliseconds: more than asking takes, and less than tokens (30 s) and
/// request ids (a minute) leave room for.
pub const TOLERATED_MS: i64 = 5_000;

/// This node's clock and what is known of its error.
#[derive(Debug)]
pub struct Clock {
    /// Milliseconds since the Unix epoch.
    system: fn() -> i64,
    /// Counted from here.
    started: Instant,
    /// The time at `started`, by which this node goes.
    started_ms: AtomicI64,
    /// The same for what the node proposes for itself.
    cautious_ms: AtomicI64,
    /// By how much the system's clock was wrong at the last comparison; 0 while it is right.
    correction_ms: AtomicI64,
    compared: AtomicBool,
    /// Whether no majority of the clocks agrees, as far as they are known.
    in_doubt: AtomicBool,
    /// How far the others' clocks were ahead of the system's at the last comparison.
    ahead_ms: Mutex<BTreeMap<NodeId, i64>>,
}

impl Clock {
    /// One that is believed until it is compared with others. `system` tells milliseconds since the Unix epoch.
    pub fn new(system: fn() -> i64) -> Self {
        let now_ms = system();
        Self {
            system,
            started: Instant::now(),
            started_ms: AtomicI64::new(now_ms),
            cautious_ms: AtomicI64::new(now_ms),
            correction_ms: AtomicI64::new(0),
            compared: AtomicBool::new(false),
            in_doubt: AtomicBool::new(false),
            ahead_ms: Mutex::default(),
        }
    }

    /// What this machine's clock shows, right or wrong.
    pub fn system_ms(&self) -> i64 {
        (self.system)()
    }

    /// How far the clocks of the other voters are ahead of this machine's, by the last comparison.
    pub fn ahead_ms(&self) -> BTreeMap<NodeId, i64> {
        self.ahead_ms.lock().clone()
    }

    /// By how much the region's clocks differ, if that is more than they may.
    pub fn differ_by(&self) -> Option<Duration> {
        let widen = |(first, last): (i64, i64), ms: &i64| (first.min(*ms), last.max(*ms));
        let (first, last) = self.ahead_ms.lock().values().fold((0, 0), widen);
        let differ_ms = last.abs_diff(first);
        (differ_ms > TOLERATED_MS.unsigned_abs()).then(|| Duration::from_millis(differ_ms))
    }

    /// The time, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> i64 {
        self.started_ms.load(Ordering::Relaxed).saturating_add(self.counted_ms())
    }

    /// The time for what the node proposes for itself: never later than that of most of the region's clocks, or of any where there
    /// is no majority.
    pub fn cautious_ms(&self) -> i64 {
        self.cautious_ms.load(Ordering::Relaxed).saturating_add(self.counted_ms())
    }

    fn counted_ms(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// Whether it was held against most of the region's clocks since the node started. Before that, nothing may be proposed whose
    /// time and request id are both this clock's: who else would notice that they are wrong?
    pub fn is_compared(&self) -> bool {
        self.compared.load(Ordering::Acquire)
    }

    /// A request id for a caller that sent none.
    pub fn new_request_id(&self) -> RequestId {
        request_id_at(self.cautious_ms())
    }

    /// Takes the others' clocks into account. `ahead_ms`: how far each is ahead of this one.
    fn compare(&self, ahead_ms: BTreeMap<NodeId, i64>, members: usize) {
        let all: Vec<i64> = ahead_ms.values().copied().chain([0]).collect();
        let middle_ms = middle(&all);
        let agree = all.iter().filter(|ms| ms.abs_diff(middle_ms) <= TOLERATED_MS.unsigned_abs()).count();
        let in_doubt = 2 * agree <= all.len();
        if in_doubt && !self.in_doubt.load(Ordering::Relaxed) {
            tracing::warn!(
                others_ahead_ms = ?ahead_ms,
                "the clocks of the region's nodes differ, and no majority agrees; compare each with a trusted time source"
            );
        }
        self.in_doubt.store(in_doubt, Ordering::Relaxed);
        let correction_ms = if middle_ms.abs() > TOLERATED_MS { middle_ms } else { 0 };
        let before = self.correction_ms.swap(correction_ms, Ordering::Relaxed);
        let started_ms = (self.system)().saturating_sub(self.counted_ms());
        let earliest_ms = all.iter().copied().min().unwrap_or_default();
        let caution_ms = if in_doubt { earliest_ms } else { correction_ms };
        self.started_ms.store(started_ms.saturating_add(correction_ms), Ordering::Relaxed);
        self.cautious_ms.store(started_ms.saturating_add(caution_ms), Ordering::Relaxed);
        if 2 * all.len() > members {
            self.compared.store(true, Ordering::Release);
        }
        match (before, correction_ms) {
            (0, 0) => {}
            (0, _) => tracing::warn!(
                others_ahead_ms = ?ahead_ms,
                "this node's clock differs from most of the region's, and the node goes by theirs; compare all of them with a \
                 trusted time source: the others may be wrong"
            ),
            (_, 0) => tracing::info!("this node's clock agrees with most of the region's"),
            // It drifts, or is being set in steps.
            (_, _) => {}
        }
        *self.ahead_ms.lock() = ahead_ms;
    }
}

/// A new request id that was made at a time, in milliseconds since the Unix epoch.
pub fn request_id_at(time_ms: i64) -> RequestId {
    let since = Duration::from_millis(u64::try_from(time_ms).unwrap_or_default());
    let time = Timestamp::from_unix(NoContext, since.as_secs(), since.subsec_nanos());
    RequestId::from_bytes(Uuid::new_v7(time).as_bytes()).expect("a UUIDv7 is one: made on the line above")
}

/// The middle one of some clocks' differences from ours, which is among them as 0. Of two in the middle the nearer one: half of the
/// clocks are no majority.
fn middle(all: &[i64]) -> i64 {
    let mut all = all.to_vec();
    all.sort_unstable();
    let (low, high) = (all[(all.len() - 1) / 2], all[all.len() / 2]);
    if low.abs() <= high.abs() { low } else { high }
}

/// Compares this node's clock with the other members' until shutdown.
///
/// A member that is away keeps its say: what its clock showed goes on by ours that only counts. Else a wrong clock would be
/// believed again each time that another node restarts.
pub async fn run<S: Store>(core: Arc<Core<S>>, network: Network) -> anyhow::Result<()> {
    let network = &network;
    let counted_ms = || core.clock.counted_ms();
    // What each clock showed when this node started.
    let mut system_ms: BTreeMap<NodeId, i64> = BTreeMap::new();
    loop {
        let known = core.replica.members();
        // Those that decide: a learner that is dead keeps nobody waiting.
        let mut members = known.nodes;
        members.retain(|id, _| known.voters.contains(id));
        let others = members.iter().filter(|(id, _)| **id != core.identity.node_id);
        let asked = others.map(|(id, member)| async move {
            let before = counted_ms();
            let time_ms = network.time_ms(*id, member).await.ok()??;
            Some((*id, time_ms - i64::midpoint(before, counted_ms())))
        });
        system_ms.retain(|id, _| members.contains_key(id));
        system_ms.extend(join_all(asked).await.into_iter().flatten());
        if !members.is_empty() {
            let own_ms = core.clock.system_ms() - counted_ms();
            let ahead_ms = system_ms.iter().map(|(id, shown)| (*id, shown - own_ms)).collect();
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

    /// What a clock shows beyond ten hours, without the moments that the test itself took.
    fn beyond(now_ms: i64) -> i64 {
        let beyond = now_ms - 10 * HOUR_MS;
        let whole = beyond.div_euclid(60_000) * 60_000;
        if beyond - whole < 30_000 { whole } else { whole + 60_000 }
    }

    fn others(ahead_ms: &[i64]) -> BTreeMap<NodeId, i64> {
        (2..).zip(ahead_ms.iter().copied()).collect()
    }

    fn corrected(ahead_ms: &[i64], members: usize) -> (i64, bool) {
        let clock = Clock::new(|| 10 * HOUR_MS);
        clock.compare(others(ahead_ms), members);
        (beyond(clock.now_ms()), clock.is_compared())
    }

    #[test]
    fn a_clock_is_believed_unless_most_say_otherwise() {
        assert_eq!(corrected(&[], 1), (0, true));
        assert_eq!(corrected(&[3, -20], 3), (0, true), "small differences are none");
        assert_eq!(corrected(&[-HOUR_MS, -HOUR_MS + 7], 3), (-HOUR_MS, true));
        assert_eq!(corrected(&[HOUR_MS, 0], 3), (0, true), "another's clock is wrong");
        assert_eq!(corrected(&[HOUR_MS, -HOUR_MS], 3), (0, true), "everybody says something else");
        assert_eq!(corrected(&[-HOUR_MS], 3), (0, true), "one against one");
        assert_eq!(corrected(&[HOUR_MS, HOUR_MS, 0], 5), (0, true), "two against two");
        assert_eq!(corrected(&[HOUR_MS, HOUR_MS, 0, HOUR_MS], 5), (HOUR_MS, true));
        assert_eq!(corrected(&[], 3), (0, false), "nobody was asked yet");
    }

    #[test]
    fn a_corrected_clock_is_believed_again_when_it_agrees() {
        let clock = Clock::new(|| 10 * HOUR_MS);
        clock.compare(others(&[HOUR_MS, HOUR_MS]), 3);
        assert_eq!(beyond(clock.now_ms()), HOUR_MS);
        clock.compare(others(&[0, 1]), 3);
        assert_eq!(beyond(clock.now_ms()), 0);
    }

    /// It was an hour behind, and somebody sets it: until it is compared again, the node must not believe itself an hour ahead.
    #[test]
    fn a_clock_that_is_set_right_moves_nothing_until_it_was_compared_again() {
        static SYSTEM_MS: AtomicI64 = AtomicI64::new(10 * HOUR_MS);
        let clock = Clock::new(|| SYSTEM_MS.load(Ordering::Relaxed));
        clock.compare(others(&[HOUR_MS, HOUR_MS]), 3);
        SYSTEM_MS.store(11 * HOUR_MS, Ordering::Relaxed);
        assert_eq!((beyond(clock.now_ms()), beyond(clock.cautious_ms())), (HOUR_MS, HOUR_MS));
        clock.compare(others(&[0, 0]), 3);
        assert_eq!((beyond(clock.now_ms()), beyond(clock.cautious_ms())), (HOUR_MS, HOUR_MS));
    }

    #[test]
    fn without_a_majority_the_earliest_clock_counts_for_what_a_node_asks_for_itself() {
        let clock = Clock::new(|| 10 * HOUR_MS);
        clock.compare(others(&[-HOUR_MS]), 3);
        assert_eq!((beyond(clock.now_ms()), beyond(clock.cautious_ms())), (0, -HOUR_MS));
        clock.compare(others(&[HOUR_MS]), 3);
        assert_eq!((beyond(clock.now_ms()), beyond(clock.cautious_ms())), (0, 0));
    }

    #[test]
    fn a_request_id_carries_the_corrected_time() {
        let clock = Clock::new(|| 10 * HOUR_MS);
        clock.compare(others(&[HOUR_MS, HOUR_MS]), 3);
        let [a, b, c, d, e, f, ..] = *clock.new_request_id().as_bytes();
        assert_eq!(beyond(i64::from_be_bytes([0, 0, a, b, c, d, e, f])), HOUR_MS);
    }

    #[test]
    fn clocks_that_differ_are_known_by_node_and_how_much() {
        let clock = Clock::new(|| 10 * HOUR_MS);
        clock.compare(others(&[3_000, -2_000]), 3);
        assert_eq!(clock.differ_by(), None);
        clock.compare(others(&[24 * HOUR_MS, -1_000]), 3);
        assert_eq!(clock.ahead_ms(), [(2, 24 * HOUR_MS), (3, -1_000)].into());
        assert_eq!(clock.differ_by(), Some(Duration::from_millis(24 * 3_600_000 + 1_000)));
    }
}
