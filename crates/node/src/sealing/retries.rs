//! Decides when a node tries again to unwrap (decrypt) the stored seeds for which its KMS failed.
//!
//! AWS's plugin reports itself unhealthy for 30 s after a failed Decrypt, and writes stop if it
//! stays so. So each retry follows a successful poll, and the pause grows up to `seal.poll_ms`.

use std::collections::BTreeMap;
use std::time::Duration;

use pi_seal::kms::monitor::Monitor;
use pi_state::query::Seed;
use tokio::time::Instant;

/// The first pause is short, because most failures are temporary.
const PAUSE_MIN: Duration = Duration::from_millis(500);

/// The seeds that failed to unwrap, and the time of their next retry.
pub(crate) struct Retries {
    /// The last error for each wrapped seed. A seed that the leader has rewrapped counts as new.
    failures: BTreeMap<Vec<u8>, String>,
    pause: Duration,
    due: Instant,
}

impl Retries {
    pub(crate) fn new() -> Self {
        Self { failures: BTreeMap::new(), pause: PAUSE_MIN, due: Instant::now() }
    }

    /// Why the last attempt for this seed failed.
    pub(crate) fn failure(&self, seed: &Seed) -> Option<&str> {
        self.failures.get(&seed.wrapped.0).map(String::as_str)
    }

    /// Records a failed attempt. A seed's first failure resets the pause.
    pub(crate) fn record(&mut self, seed: &Seed, cause: String) {
        if self.failures.insert(seed.wrapped.0.clone(), cause).is_none() {
            (self.pause, self.due) = (PAUSE_MIN, Instant::now() + PAUSE_MIN);
        }
    }

    /// Whether to retry the failed ones among the `missing` seeds now. Polls the KMS if that is
    /// due.
    pub(crate) async fn should_retry(&mut self, missing: &[&Seed], monitor: &Monitor) -> bool {
        self.failures.retain(|wrapped, _| missing.iter().any(|seed| seed.wrapped.0 == *wrapped));

        // Only a key file lists its keys, and reading it again does no harm.
        if !monitor.kms().loaded_keys().is_empty() {
            return true;
        }
        if self.failures.is_empty() || Instant::now() < self.due {
            return false;
        }

        let (is_healthy, windows) = (monitor.poll().await.is_ok(), monitor.windows());
        self.pause = self.pause.saturating_mul(2).min(windows.poll);
        self.due =
            Instant::now() + if is_healthy { self.pause } else { self.pause.min(windows.poll_failing) };
        is_healthy
    }
}

#[cfg(test)]
mod tests;
