//! How often somebody may ask: a token bucket for each, so that one in a loop takes no other's turn.
//!
//! The generic cell rate algorithm: for each who asks the moment at which its bucket is full again, and nothing else. One
//! whose bucket is full is forgotten, so what is kept is bounded by those that asked within the last seconds. It has a
//! fixed bound, too, for those that anybody can be as many of as he likes: who finds no room shares one bucket with all
//! others that find none. So neither the memory nor what is let through grows with their number.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Locks to spread who asks over.
const SHARDS: usize = 16;
/// A shard is swept when it has grown to this many, or to twice what the last sweep left.
const SWEEP_MIN: usize = 256;
/// A shard without room is swept this often, and not for each who finds none.
const SWEEP_EVERY_NS: u64 = 100_000_000;

/// See the module.
pub struct RateLimit<K> {
    /// 0 means unlimited.
    per_s: u32,
    /// How far one request moves the time at which its bucket is full.
    cost_ns: u64,
    /// How far that time may be in the future.
    depth_ns: u64,
    started: Instant,
    hasher: RandomState,
    shards: Vec<Mutex<Shard<K>>>,
    /// Of one shard.
    kept_max: usize,
}

struct Shard<K> {
    /// When each bucket is full again, in nanoseconds since the start.
    full_at_ns: HashMap<K, u64>,
    /// The bucket of those that find no room.
    others_full_at_ns: u64,
    sweep_at: usize,
    swept_at_ns: u64,
}

/// There is no turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("more than {per_s} times a second")]
pub struct Exceeded {
    /// The limit.
    pub per_s: u32,
    /// Until there is one.
    pub retry_after: Duration,
}

impl<K: Copy + Eq + Hash> RateLimit<K> {
    /// At most `per_s` times a second for each in the long run, and `burst` at once. 0 a second: unlimited. Buckets are
    /// kept for about `kept_max` at once.
    pub fn new(per_s: u32, burst: u32, kept_max: usize) -> Self {
        let cost_ns = 1_000_000_000 / u64::from(per_s.max(1));
        let depth_ns = cost_ns * u64::from(burst.max(1));
        let empty =
            || Shard { full_at_ns: HashMap::new(), others_full_at_ns: 0, sweep_at: 0, swept_at_ns: 0 };
        let shards = (0..SHARDS).map(|_| Mutex::new(empty())).collect();
        let kept_max = kept_max.div_ceil(SHARDS).max(1);
        Self {
            per_s,
            cost_ns,
            depth_ns,
            started: Instant::now(),
            hasher: RandomState::new(),
            shards,
            kept_max,
        }
    }

    /// No limit.
    pub fn off() -> Self {
        Self::new(0, 0, 0)
    }

    /// Takes a turn.
    pub fn take(&self, key: &K) -> Result<(), Exceeded> {
        self.take_at(key, self.started.elapsed())
    }

    fn take_at(&self, key: &K, now: Duration) -> Result<(), Exceeded> {
        if self.per_s == 0 {
            return Ok(());
        }
        let now_ns = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let at = usize::try_from(self.hasher.hash_one(key) % SHARDS as u64).unwrap_or_default();
        let mut shard = self.shards[at].lock();
        shard.sweep(now_ns, self.kept_max);
        let bucket = shard.bucket(key, self.kept_max);
        let next_ns = (*bucket).max(now_ns).saturating_add(self.cost_ns);
        let over_ns = next_ns.saturating_sub(now_ns.saturating_add(self.depth_ns));
        if over_ns > 0 {
            return Err(Exceeded { per_s: self.per_s, retry_after: Duration::from_nanos(over_ns) });
        }
        *bucket = next_ns;
        Ok(())
    }

    #[cfg(test)]
    fn kept(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().full_at_ns.len()).sum()
    }
}

impl<K: Copy + Eq + Hash> Shard<K> {
    fn sweep(&mut self, now_ns: u64, kept_max: usize) {
        let kept = self.full_at_ns.len();
        let is_full = kept >= kept_max && now_ns.saturating_sub(self.swept_at_ns) >= SWEEP_EVERY_NS;
        if is_full || (kept < kept_max && kept >= self.sweep_at.max(SWEEP_MIN)) {
            self.full_at_ns.retain(|_, full_at_ns| *full_at_ns > now_ns);
            self.sweep_at = self.full_at_ns.len() * 2;
            self.swept_at_ns = now_ns;
        }
    }

    fn bucket(&mut self, key: &K, kept_max: usize) -> &mut u64 {
        if self.full_at_ns.len() >= kept_max && !self.full_at_ns.contains_key(key) {
            return &mut self.others_full_at_ns;
        }
        self.full_at_ns.entry(*key).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEPT_MAX: usize = 1 << 20;

    fn wait_ms(result: Result<(), Exceeded>) -> u128 {
        match result {
            Ok(()) => 0,
            Err(Exceeded { per_s: 10, retry_after }) => retry_after.as_millis(),
            Err(other) => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_burst_is_let_through_and_then_the_rate() {
        let limit = RateLimit::new(10, 5, KEPT_MAX);
        let take = |at_ms| wait_ms(limit.take_at(&1, Duration::from_millis(at_ms)));
        assert_eq!([0; 5].map(take), [0; 5]);
        assert_eq!((take(0), take(99), take(100), take(100)), (100, 1, 0, 100));
        assert_eq!(wait_ms(limit.take_at(&2, Duration::ZERO)), 0, "another one has its own");
        assert_eq!([10_000; 5].map(take), [0; 5], "the bucket is full again, and no fuller");
        assert_eq!(take(10_000), 100);
    }

    #[test]
    fn a_clock_at_its_end_and_no_limit_at_all_refuse_nothing_wrongly() {
        let limit = RateLimit::new(10, 5, KEPT_MAX);
        assert_eq!(wait_ms(limit.take_at(&1, Duration::MAX)), 0);
        let off = RateLimit::off();
        for _ in 0..10_000 {
            off.take(&1).unwrap();
        }
    }

    #[test]
    fn those_that_do_not_ask_any_more_are_forgotten() {
        let limit = RateLimit::new(10, 5, KEPT_MAX);
        for number in 0..100_000_u32 {
            let now = Duration::from_millis(u64::from(number) * 10);
            assert_eq!(wait_ms(limit.take_at(&number, now)), 0);
        }
        assert!(limit.kept() <= SHARDS * SWEEP_MIN, "{}", limit.kept());
    }

    #[test]
    fn beyond_the_room_all_others_share_one_bucket_and_nothing_grows() {
        let limit = RateLimit::new(10, 5, 160);
        let let_through =
            |from: u32, now| (from..from + 100_000).filter(|key| limit.take_at(key, now).is_ok()).count();
        // One turn for each that found room; of the others, five of each shard.
        assert_eq!(let_through(0, Duration::ZERO), 160 + SHARDS * 5);
        assert_eq!(limit.kept(), 160);
        // All turns are taken back by then, and what is known is forgotten: the same once more, for others.
        assert_eq!(let_through(1_000_000, Duration::from_secs(10)), 160 + SHARDS * 5);
        assert_eq!(limit.kept(), 160);
    }

    #[test]
    fn who_is_known_keeps_its_own_bucket_while_others_find_no_room() {
        let limit = RateLimit::new(10, 5, SHARDS);
        assert_eq!(wait_ms(limit.take_at(&0, Duration::ZERO)), 0);
        for key in 1..100_000 {
            let _ = limit.take_at(&key, Duration::ZERO);
        }
        for _ in 0..4 {
            assert_eq!(wait_ms(limit.take_at(&0, Duration::ZERO)), 0);
        }
        assert_eq!(wait_ms(limit.take_at(&0, Duration::ZERO)), 100);
    }
}
