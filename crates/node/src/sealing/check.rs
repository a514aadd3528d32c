//! Tests periodically that the KMS still unwraps (decrypts) the stored seeds that are in memory.
//!
//! A KMS key can be replaced without a change of its id. The node then keeps serving from memory,
//! and a restart would lose the payloads. This check finds that out while they can still be saved.
//!
//! AWS's plugin reports itself unhealthy for 30 s after a failed Decrypt. So a round asks for the
//! plugin's health before its first Decrypt. A refused seed keeps the normal interval. Otherwise
//! the plugin would stay unhealthy, which stops writes.
//!
//! **Invariant:** a refusal is only reported. It changes neither readiness nor leadership, and the
//! seed is never wrapped again, because this node's plugin may be the one with the wrong key.

use std::collections::BTreeMap;
use std::time::Duration;

use pi_seal::kms::{self, Kms};
use pi_seal::{SystemRandom, WrappedSeed};
use pi_types::SeedId;
use tokio::sync::watch;

use super::Sealing;

/// The interval of the checks, as a multiple of `seal.poll_ms`.
const POLLS_PER_CHECK: u32 = 5;
/// The longest interval, which is also that of the default settings.
const INTERVAL_MAX: Duration = Duration::from_secs(5 * 60);
/// How often a failure must repeat while the KMS works. At any rate of independent errors, fewer
/// than one round in 100 million then raises a false alarm.
const CONFIRMATIONS: usize = 20;
/// How many of those confirmations may time out, or fail for the new seed too. Otherwise a few
/// random errors would hide a lost key.
const ERRORS_TOLERATED: usize = 5;

/// What the KMS has shown about one stored seed.
enum Verdict {
    Opens,
    /// The KMS works, and has a key with the seed's key id, but fails for the seed with this error.
    Refused(kms::Error),
    /// The KMS is down or slow, or uses another key id. The previous verdict stays.
    Unknown,
}

impl Sealing {
    /// Checks the `stored` seeds periodically and after their `changes`. Never returns.
    pub(crate) async fn check_seeds(
        &self,
        stored: impl Fn() -> Vec<WrappedSeed>,
        mut changes: watch::Receiver<u64>,
    ) {
        let (kms, windows) = (self.monitor.kms(), self.monitor.windows());
        let interval = windows.poll.saturating_mul(POLLS_PER_CHECK).min(INTERVAL_MAX);
        let mut refused = BTreeMap::<SeedId, String>::new();
        let mut pause = interval;
        loop {
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                Ok(()) = changes.changed() => {}
            }

            // Only a key file lists its keys. Their ids are hashes, so they change with the keys.
            if !kms.loaded_keys().is_empty() {
                continue;
            }

            let mut seeds = stored();
            seeds.retain(|seed| self.keyring().contains(seed.seed_id));
            refused.retain(|id, _| seeds.iter().any(|seed| seed.seed_id == *id));

            // A plugin may serve new seeds from a cache while its KMS is down. So an unhealthy one
            // proves nothing, and the round is postponed.
            if self.monitor.poll().await.is_err() {
                pause = windows.poll_failing.min(interval);
            } else {
                pause = interval;
                for seed in &seeds {
                    match verdict(kms, seed).await {
                        Verdict::Opens => _ = refused.remove(&seed.seed_id),
                        Verdict::Refused(error) => _ = refused.insert(seed.seed_id, error.to_string()),
                        Verdict::Unknown => {}
                    }
                }
            }
            self.report_refusal(refused.values().next().cloned());
        }
    }

    /// Puts the result of a check into the status, and logs the start and the end of a refusal.
    fn report_refusal(&self, refusal: Option<String>) {
        let before = std::mem::replace(&mut *self.seed_refusal.lock(), refusal.clone());
        match (before, refusal) {
            (None, Some(cause)) => tracing::error!(
                cause,
                "the KMS no longer decrypts a stored encryption seed. Restart no node, and see `pi cluster status`"
            ),
            (Some(_), None) => tracing::info!("the KMS no longer refuses a stored encryption seed"),
            _ => {}
        }
    }
}

/// A plugin reports a wrong key like an outage. So a seed counts as refused only if its failures
/// alternate with successes for a new, unused seed under the same key id.
async fn verdict(kms: &dyn Kms, stored: &WrappedSeed) -> Verdict {
    let verdict = attempt(kms, stored).await;
    if !matches!(verdict, Verdict::Refused(_)) {
        return verdict;
    }
    let fresh = match kms::new_seed(kms, &SystemRandom, 0).await {
        Ok((_, fresh)) if fresh.key_id == stored.key_id => fresh,
        _ => return Verdict::Unknown,
    };

    let mut errors = 0;
    for _ in 0..CONFIRMATIONS {
        let is_confirmed = match attempt(kms, stored).await {
            Verdict::Opens => return Verdict::Opens,
            Verdict::Refused(_) => kms::unwrap_seed(kms, &fresh).await.is_ok(),
            Verdict::Unknown => false,
        };

        errors += usize::from(!is_confirmed);
        if errors > ERRORS_TOLERATED {
            return Verdict::Unknown;
        }
    }
    verdict
}

/// The verdict that a single call suggests.
async fn attempt(kms: &dyn Kms, stored: &WrappedSeed) -> Verdict {
    match kms::unwrap_seed(kms, stored).await {
        Ok(_) => Verdict::Opens,
        Err(kms::Error::Unavailable { is_timeout: true, .. }) => Verdict::Unknown,
        Err(error) => Verdict::Refused(error),
    }
}

#[cfg(test)]
mod tests;
