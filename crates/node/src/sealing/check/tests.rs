//! Tests the check of stored seeds with the default intervals, on a paused clock.

use std::sync::Arc;

use parking_lot::Mutex;
use pi_seal::health::Windows;
use pi_seal::kms::monitor::Monitor;
use pi_seal::kms::{Status, Wrapped};
use pi_seal::{Keyring, Seed};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep};

use super::*;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(60 * 60);

/// A KMS with a single key.
#[derive(Default)]
struct OneKey(Mutex<Script>);

#[derive(Default)]
struct Script {
    key: u8,
    key_id: u8,
    calls: u32,
    /// Which calls fail, by their number.
    fails: Option<Box<dyn Fn(u32) -> bool + Send>>,
    /// Whether a call for another key's ciphertext times out. Otherwise it gets an error.
    is_slow: bool,
    is_unhealthy: bool,
    is_key_file: bool,
    /// How long the plugin is unhealthy after it has refused a ciphertext. AWS's has 30 s.
    memory: Duration,
    refused_at: Option<Instant>,
}

fn unavailable(why: &str, is_timeout: bool) -> kms::Error {
    kms::Error::Unavailable { provider: "test", endpoint: "here".into(), why: why.into(), is_timeout }
}

impl Script {
    fn count_call(&mut self) -> Result<(), kms::Error> {
        self.calls += 1;
        let fails = self.fails.as_ref().is_some_and(|fails| fails(self.calls));
        if fails { Err(unavailable("down", false)) } else { Ok(()) }
    }
}

#[tonic::async_trait]
impl Kms for OneKey {
    fn name(&self) -> &'static str {
        "test"
    }

    async fn status(&self) -> Result<Status, kms::Error> {
        let mut script = self.0.lock();
        script.count_call()?;
        if script.is_unhealthy || script.refused_at.is_some_and(|at| at.elapsed() < script.memory) {
            return Err(kms::Error::Unhealthy("here".into(), "no network".into()));
        }
        Ok(Status { key_id: script.key_id.to_string(), version: "v2".into() })
    }

    fn loaded_keys(&self) -> Vec<String> {
        Vec::from_iter(self.0.lock().is_key_file.then(String::new))
    }

    async fn wrap(&self, seed: &Seed) -> Result<Wrapped, kms::Error> {
        let mut script = self.0.lock();
        script.count_call()?;
        let ciphertext = [&[script.key][..], seed.expose()].concat();
        Ok(Wrapped { key_id: script.key_id.to_string(), ciphertext, annotations: BTreeMap::new() })
    }

    async fn unwrap(&self, wrapped: &WrappedSeed) -> Result<Seed, kms::Error> {
        let mut script = self.0.lock();
        script.count_call()?;
        if wrapped.ciphertext[0] != script.key {
            script.refused_at = Some(Instant::now());
            return Err(unavailable("another key", script.is_slow));
        }
        Ok(Seed::from_bytes(&wrapped.ciphertext[1..]).unwrap())
    }
}

/// A node that checks one seed.
struct Node {
    kms: Arc<OneKey>,
    sealing: Arc<Sealing>,
    stored: Arc<Mutex<Vec<WrappedSeed>>>,
    changes: watch::Sender<u64>,
}

impl Node {
    async fn start() -> Self {
        let kms = Arc::new(OneKey::default());
        let sealing = Arc::new(Sealing::new(Monitor::new(kms.clone(), Windows::default())));
        let (seed, wrapped) = kms::new_seed(&*kms, &SystemRandom, 0).await.unwrap();
        let mut keyring = Keyring::system();
        keyring.insert(seed);
        sealing.publish(keyring, None);
        kms.0.lock().calls = 0;

        let stored = Arc::new(Mutex::new(vec![wrapped]));
        let (changes, changed) = watch::channel(0);
        let (checking, seeds) = (sealing.clone(), stored.clone());
        tokio::spawn(async move { checking.check_seeds(|| seeds.lock().clone(), changed).await });

        // The test's own timers must not expire at the same instant as those of the check.
        sleep(Duration::from_millis(500)).await;
        Self { kms, sealing, stored, changes }
    }

    fn script(&self, change: impl FnOnce(&mut Script)) {
        change(&mut self.kms.0.lock());
    }

    /// Whether the status shows a refusal at any second of this time.
    async fn reports_within(&self, time: Duration) -> bool {
        for _ in 0..time.as_secs() {
            sleep(Duration::from_secs(1)).await;
            if self.reports() {
                return true;
            }
        }
        false
    }

    fn reports(&self) -> bool {
        !self.sealing.status().seed_refusal.is_empty()
    }
}

#[tokio::test(start_paused = true)]
async fn a_healthy_kms_gets_two_calls_in_five_minutes_and_a_key_file_none() {
    for (is_key_file, calls) in [(false, 24), (true, 0)] {
        let node = Node::start().await;
        node.script(|kms| kms.is_key_file = is_key_file);
        assert!(!node.reports_within(HOUR).await);
        assert_eq!(node.kms.0.lock().calls, calls);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_key_is_reported_within_five_minutes_and_until_it_returns() {
    let node = Node::start().await;
    node.script(|kms| kms.key = 1);
    assert!(node.reports_within(5 * MINUTE).await);
    assert!(node.sealing.status().seed_refusal.ends_with("another key"));
    assert!(!node.sealing.has_unopened_seeds(), "the node keeps serving");

    // Neither an outage nor a new key id shows that the seed opens again.
    node.script(|kms| kms.fails = Some(Box::new(|_| true)));
    sleep(HOUR).await;
    assert!(node.reports());
    node.script(|kms| (kms.fails, kms.key_id) = (None, 1));
    sleep(HOUR).await;
    assert!(node.reports());

    node.script(|kms| kms.key = 0);
    sleep(5 * MINUTE).await;
    assert!(!node.reports());
}

#[tokio::test(start_paused = true)]
async fn the_report_ends_with_the_seed() {
    let node = Node::start().await;
    node.script(|kms| kms.key = 1);
    assert!(node.reports_within(5 * MINUTE).await);

    node.stored.lock().clear();
    node.changes.send_replace(1);
    assert!(!node.reports_within(HOUR).await);
}

#[tokio::test(start_paused = true)]
async fn a_kms_that_is_down_slow_or_rotating_is_not_reported() {
    let faults: [fn(&mut Script); 4] = [
        |kms| kms.fails = Some(Box::new(|_| true)),
        // A plugin may serve new seeds from a cache while its KMS is slow or down.
        |kms| (kms.key, kms.is_slow) = (1, true),
        |kms| (kms.key, kms.is_unhealthy) = (1, true),
        // The leader wraps the seed again when it sees the new id.
        |kms| (kms.key, kms.key_id) = (1, 1),
    ];
    for (row, fault) in faults.into_iter().enumerate() {
        let node = Node::start().await;
        node.script(fault);
        assert!(!node.reports_within(HOUR).await, "row {row}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_kms_that_fails_now_and_then_is_not_reported() {
    for period in 2..=8 {
        let node = Node::start().await;
        node.script(|kms| kms.fails = Some(Box::new(move |call| call % period == 1)));
        assert!(!node.reports_within(HOUR).await, "one call of {period} fails");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_key_is_reported_in_one_round_although_every_ninth_call_fails() {
    let node = Node::start().await;
    node.script(|kms| kms.key = 1);
    node.script(|kms| kms.fails = Some(Box::new(|call| call % 9 == 0)));
    assert!(node.reports_within(5 * MINUTE).await);
}

#[tokio::test(start_paused = true)]
async fn a_kms_that_fails_half_of_its_calls_at_random_is_not_reported_in_a_month() {
    let node = Node::start().await;
    let random = Mutex::new(StdRng::seed_from_u64(1));
    node.script(|kms| kms.fails = Some(Box::new(move |_| random.lock().random())));

    for minute in 0..30 * 24 * 60 {
        sleep(MINUTE).await;
        assert!(!node.reports(), "minute {minute}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_plugin_that_remembers_a_failed_decrypt_is_reported_and_writes_continue() {
    let node = Node::start().await;
    let sealing = node.sealing.clone();
    tokio::spawn(async move { sealing.monitor().run(|_, _| {}).await });

    node.script(|kms| (kms.key, kms.memory) = (1, MINUTE / 2));
    assert!(node.reports_within(5 * MINUTE).await);

    let mut unhealthy_seconds = 0;
    for _ in 0..HOUR.as_secs() {
        sleep(Duration::from_secs(1)).await;
        assert!(node.reports() && node.sealing.monitor().may_write().is_ok());
        unhealthy_seconds += u32::from(node.kms.status().await.is_err());
    }
    assert_eq!(unhealthy_seconds, 12 * 30);

    // The seed is rotated away while the plugin still remembers the last round.
    node.stored.lock().clear();
    node.changes.send_replace(1);
    assert!(!node.reports_within(MINUTE).await);
}

#[tokio::test(start_paused = true)]
async fn a_round_that_finds_the_plugin_unhealthy_follows_its_recovery() {
    let node = Node::start().await;
    node.script(|kms| (kms.key, kms.is_unhealthy) = (1, true));
    sleep(6 * MINUTE).await;

    node.script(|kms| kms.is_unhealthy = false);
    assert!(node.reports_within(Windows::default().poll_failing).await);
}
