//! Counts tenants, secrets, pods and expiring registry logins in the background, for metrics.
//!
//! A region may have a million secrets. Their expiry times are therefore read once at the start,
//! and after that only for tenants that changed something.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pi_raft::Threads;
use pi_state::query::{self, SecretExpiry, TenantExpiries};
use pi_types::TenantId;
use tokio::time::sleep;

use super::Monitoring;

/// The minimum pause between two counts.
const EVERY: Duration = Duration::from_secs(5);
/// The pause after a count is at least this many times as long as the count, which limits CPU
/// usage.
const PAUSE_FACTOR: u32 = 500;
/// The longest pause between two counts. Some registry logins last only an hour.
const EVERY_MAX: Duration = Duration::from_secs(60);
/// A registry login counts as expiring in the last tenth of its lifetime: 72 minutes of twelve
/// hours, or five weeks of a year. A timely renewal happens before that.
const LAST_PART: i64 = 10;

/// The numbers of secrets whose registry logins expire soon or have expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Expiry {
    pub expiring: u64,
    pub expired: u64,
}

/// The durations of the last counts, which decide the pause before the next one.
#[derive(Default)]
struct Durations([Duration; 5]);

impl Durations {
    /// Records a count, and returns the pause after it. The fastest recent count shows what a count
    /// costs. A slower one may only have waited for a stalled disk or for the CPU.
    fn pause_after(&mut self, took: Duration) -> Duration {
        self.0.rotate_right(1);
        self.0[0] = took;
        let cost = self.0.into_iter().fold(took, Duration::min);
        cost.saturating_mul(PAUSE_FACTOR).clamp(EVERY, EVERY_MAX)
    }
}

#[derive(Default)]
struct ExpiryCache {
    /// The cache is current up to this revision.
    revision: u64,
    expiries: HashMap<TenantId, Vec<SecretExpiry>>,
}

impl ExpiryCache {
    fn update(&mut self, changed: Vec<TenantExpiries>) {
        for TenantExpiries { tenant, revision, expiries } in changed {
            self.revision = self.revision.max(revision);
            if expiries.is_empty() {
                self.expiries.remove(&tenant);
            } else {
                self.expiries.insert(tenant, expiries);
            }
        }
    }

    fn count(&self, now_ms: i64) -> Expiry {
        let mut expiry = Expiry::default();
        for SecretExpiry { since_ms, expire_time_ms } in self.expiries.values().flatten() {
            let left_ms = expire_time_ms.saturating_sub(now_ms);
            expiry.expired += u64::from(left_ms <= 0);
            expiry.expiring +=
                u64::from(left_ms > 0 && left_ms <= expire_time_ms.saturating_sub(*since_ms) / LAST_PART);
        }
        expiry
    }
}

pub(crate) async fn count_totals(monitoring: Arc<Monitoring>, threads: Threads) -> anyhow::Result<()> {
    let core = &monitoring.node.core;
    let mut durations = Durations::default();
    loop {
        let started = Instant::now();
        let state = core.replica().read_stale();
        if let Ok(totals) = core.stop_if_fatal(threads.blocking(move || Ok(query::totals(&*state))).await?) {
            *monitoring.totals.lock() = totals;
        }
        sleep(durations.pause_after(started.elapsed())).await;
    }
}

pub(crate) async fn count_expiry(monitoring: Arc<Monitoring>, threads: Threads) -> anyhow::Result<()> {
    let core = &monitoring.node.core;
    let mut cache = ExpiryCache::default();
    let mut durations = Durations::default();
    loop {
        let started = Instant::now();
        let state = core.replica().read_stale();
        let revision = cache.revision;
        let changed = threads.blocking(move || Ok(query::expiries(&*state, revision))).await?;
        if let Ok(changed) = core.stop_if_fatal(changed) {
            cache.update(changed);
            *monitoring.expiry.lock() = cache.count(core.clock().now_ms());
        }
        sleep(durations.pause_after(started.elapsed())).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn of(tenant: &str, revision: u64, expiries: &[(i64, i64)]) -> TenantExpiries {
        let expiries = expiries
            .iter()
            .map(|(since, end)| SecretExpiry { since_ms: since * HOUR, expire_time_ms: end * HOUR })
            .collect();
        TenantExpiries { tenant: tenant.parse().unwrap(), revision, expiries }
    }

    #[test]
    fn only_counts_that_stay_slow_are_repeated_less_often() {
        let mut durations = Durations::default();
        let mut pause_s = |took_ms| durations.pause_after(Duration::from_millis(took_ms)).as_secs();
        assert_eq!([10_000, 1, 10_000, 1].map(&mut pause_s), [5; 4], "a stall delays no later count");
        assert_eq!([40; 6].map(&mut pause_s), [5, 5, 5, 5, 20, 20]);
        assert_eq!([10_000; 6].map(&mut pause_s), [20, 20, 20, 20, 60, 60]);
        assert_eq!(pause_s(1), 5);
    }

    #[test]
    fn a_credential_is_expiring_in_the_last_tenth_of_its_lifetime() {
        let mut cache = ExpiryCache::default();
        cache.update(vec![of("acme", 7, &[(0, 10), (0, 100)]), of("other", 5, &[(0, 1_000)])]);
        for (hour, expiring, expired) in
            [(0, 0, 0), (8, 0, 0), (9, 1, 0), (10, 0, 1), (99, 1, 1), (999, 1, 2)]
        {
            assert_eq!(cache.count(hour * HOUR), Expiry { expiring, expired }, "after {hour} h");
        }
        assert_eq!(cache.revision, 7);
    }

    #[test]
    fn an_update_replaces_a_tenants_cached_expiry_times() {
        let mut cache = ExpiryCache::default();
        cache.update(vec![of("acme", 1, &[(0, 10)]), of("other", 2, &[(0, 10)])]);
        cache.update(vec![of("acme", 3, &[(9, 20)])]);
        assert_eq!(cache.count(9 * HOUR), Expiry { expiring: 1, expired: 0 });
        cache.update(vec![of("other", 4, &[])]);
        assert_eq!(cache.count(9 * HOUR), Expiry::default());
        assert_eq!(cache.expiries.len(), 1);
    }
}
