//! The progress of a pull: logs it, and detects a stall.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::pull::Image;

/// Interval between log lines. A shorter pull logs none.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// Shared by the concurrent downloads of a pull.
pub(crate) struct Progress<'a> {
    image: &'a Image,
    state: Mutex<State>,
}

struct State {
    bytes: u64,
    total: u64,
    logged_at: Instant,
    received_at: Instant,
}

impl<'a> Progress<'a> {
    pub(crate) fn new(image: &'a Image) -> Self {
        let now = Instant::now();
        Self { image, state: Mutex::new(State { bytes: 0, total: 0, logged_at: now, received_at: now }) }
    }

    pub(crate) fn set_total(&self, bytes: u64) {
        self.state.lock().total = bytes;
    }

    /// Records that a server has responded.
    pub(crate) fn touch(&self) {
        self.state.lock().received_at = Instant::now();
    }

    pub(crate) fn add(&self, bytes: u64) {
        let mut state = self.state.lock();
        state.bytes += bytes;
        state.received_at = Instant::now();
        if state.logged_at.elapsed() >= LOG_EVERY {
            state.logged_at = state.received_at;
            let Image { tenant, name, .. } = self.image;
            tracing::info!(%tenant, image = name, bytes = state.bytes, of = state.total, "still pulling");
        }
    }

    /// Returns when nothing has arrived for `limit`.
    pub(crate) async fn stalled(&self, limit: Duration) {
        let idle = || self.state.lock().received_at.elapsed();
        while let Some(left) = limit.checked_sub(idle()) {
            sleep(left).await;
        }
    }
}
