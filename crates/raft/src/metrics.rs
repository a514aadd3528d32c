//! A replica's metrics: disk latencies and snapshot counts. `pi-node` exports them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// A replica's metrics, shared by all clones. Timing a batch costs two clock reads and a lock.
#[derive(Clone, Debug)]
pub struct ReplicaMetrics {
    /// Seconds until a batch of log entries was durable.
    pub appends: Histogram,
    /// Seconds until a batch of committed entries was applied to the state.
    pub applies: Histogram,
    /// Snapshots taken of this node's state.
    pub snapshots_taken: Counter,
    /// Snapshots received from a peer and installed.
    pub snapshots_installed: Counter,
    /// When the log writer's current write began. `None` between writes.
    writing_since: Arc<Mutex<Option<Instant>>>,
}

impl ReplicaMetrics {
    /// The age of the pending write of the log or the vote; zero if there is none. It reveals a
    /// hanging disk, which `appends` cannot, because that counts only finished writes.
    pub fn pending_write(&self) -> Duration {
        self.writing_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Runs `write`, and lets `pending_write` report its age meanwhile.
    pub(crate) fn writing<T>(&self, write: impl FnOnce() -> T) -> T {
        *self.writing_since.lock() = Some(Instant::now());
        let result = write();
        *self.writing_since.lock() = None;
        result
    }
}

impl Default for ReplicaMetrics {
    fn default() -> Self {
        // Buckets from 1 ms to 4 s. With a slower disk, a leader has already lost its followers.
        let durations = || Histogram::new(exponential_buckets(0.001, 2.0, 13));
        Self {
            appends: durations(),
            applies: durations(),
            snapshots_taken: Counter::default(),
            snapshots_installed: Counter::default(),
            writing_since: Arc::default(),
        }
    }
}
