//! Tests the retries with the default intervals, on a paused clock.

use std::sync::Arc;

use parking_lot::Mutex;
use pi_seal::health::Windows;
use pi_seal::kms::{self, Kms, Status, Wrapped};
use pi_types::SeedId;
use tokio::time::sleep;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A plugin that is unhealthy until this time.
struct Plugin(Mutex<Instant>);

#[tonic::async_trait]
impl Kms for Plugin {
    fn name(&self) -> &'static str {
        "test"
    }

    async fn status(&self) -> Result<Status, kms::Error> {
        if Instant::now() < *self.0.lock() {
            return Err(kms::Error::Unhealthy("here".into(), "a Decrypt has failed".into()));
        }
        Ok(Status { key_id: "key".into(), version: "v2".into() })
    }

    async fn wrap(&self, _: &pi_seal::Seed) -> Result<Wrapped, kms::Error> {
        unreachable!("the retries only poll")
    }

    async fn unwrap(&self, _: &pi_seal::WrappedSeed) -> Result<pi_seal::Seed, kms::Error> {
        unreachable!("the retries only poll")
    }
}

fn seed(wrapped: u8) -> Seed {
    Seed { id: SeedId::NONE, wrapped: pi_state::WrappedSeed(vec![wrapped]), created_ms: 0, payloads: 1 }
}

/// Lets one seed fail for four minutes, and returns the seconds of the retries. After each failure,
/// the plugin is unhealthy for `unhealthy_s`.
async fn seconds_of_retries(retries: &mut Retries, seed: &Seed, unhealthy_s: u32) -> Vec<u32> {
    let plugin = Arc::new(Plugin(Mutex::new(Instant::now())));
    let monitor = Monitor::new(plugin.clone(), Windows::default());
    let fail = |retries: &mut Retries| {
        retries.record(seed, "refused".to_owned());
        *plugin.0.lock() = Instant::now() + unhealthy_s * SECOND;
    };

    fail(retries);
    let mut seconds = Vec::new();
    for second in 1..=240 {
        sleep(SECOND).await;
        if retries.should_retry(&[seed], &monitor).await {
            fail(retries);
            seconds.push(second);
        }
    }
    seconds
}

#[tokio::test(start_paused = true)]
async fn the_pause_grows_to_a_minute_and_starts_again_for_a_rewrapped_seed() {
    let mut retries = Retries::new();
    for wrapped in [1, 2] {
        let seconds = seconds_of_retries(&mut retries, &seed(wrapped), 0).await;
        assert_eq!(seconds, [1, 2, 4, 8, 16, 32, 64, 124, 184]);
    }
    assert_eq!((retries.failure(&seed(1)), retries.failure(&seed(2))), (None, Some("refused")));
}

#[tokio::test(start_paused = true)]
async fn a_plugin_that_remembers_a_failure_recovers_before_each_retry() {
    assert_eq!(seconds_of_retries(&mut Retries::new(), &seed(1), 30).await, [36, 96, 156, 216]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_follows_within_ten_seconds_after_a_long_outage() {
    assert_eq!(seconds_of_retries(&mut Retries::new(), &seed(1), 200).await, [206]);
}
