//! Polls the KMS or key file. Its health decides whether payloads may be encrypted and decrypted.
//!
//! The node watches [`Monitor::key_ids`] to encrypt its stored seeds again after a key rotation.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Error, Kms, Status};
use crate::health::{Health, State, Unavailable, Windows};

/// A provider and its health. Uses tokio's clock, so tests can pause time.
pub struct Monitor {
    kms: Arc<dyn Kms>,
    health: Mutex<Health>,
    key_ids: watch::Sender<Option<String>>,
}

impl Monitor {
    /// Creates a monitor that has not polled yet.
    pub fn new(kms: Arc<dyn Kms>, windows: Windows) -> Self {
        Self { kms, health: Mutex::new(Health::new(windows)), key_ids: watch::Sender::new(None) }
    }

    /// The provider, for wrapping and unwrapping.
    pub fn kms(&self) -> &dyn Kms {
        self.kms.as_ref()
    }

    /// The configured intervals.
    pub fn windows(&self) -> Windows {
        self.health.lock().windows
    }

    /// Polls once. A node calls this at startup, before it unwraps its seeds.
    pub async fn poll(&self) -> Result<Status, Error> {
        let status = self.kms.status().await;
        let changed = self.health.lock().record(now(), &status);
        if changed.is_some() {
            self.key_ids.send_replace(changed);
        }
        status
    }

    /// Polls at the configured intervals until the future is dropped. Calls `report` with the state
    /// and a log line whenever the state changes.
    pub async fn run(&self, mut report: impl FnMut(State, &str)) {
        let mut reported = None;
        loop {
            let wait = self.health.lock().next_poll(now());
            tokio::time::sleep(wait).await;
            // The failure, if any, is in the description.
            _ = self.poll().await;
            let (state, line) = self.describe();
            if reported.replace(state) != Some(state) {
                report(state, &line);
            }
        }
    }

    /// Whether payloads may be sealed now.
    pub fn may_write(&self) -> Result<(), Unavailable> {
        self.health.lock().may_write(now())
    }

    /// Whether payloads may be opened now.
    pub fn may_read(&self) -> Result<(), Unavailable> {
        self.health.lock().may_read(now())
    }

    /// The state, and a line for readiness reports.
    pub fn describe(&self) -> (State, String) {
        let health = self.health.lock();
        let now = now();
        (health.state(now), health.describe(now))
    }

    /// The provider's key: `None` before the first good poll, then changing with each rotation.
    pub fn key_ids(&self) -> watch::Receiver<Option<String>> {
        self.key_ids.subscribe()
    }
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}
