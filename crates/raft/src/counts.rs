//! What a replica counts as it works, for whoever shows it as metrics: how long the disk takes, and snapshots.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// Shared by its clones. Timing costs two reads of the clock and a short lock a batch.
#[derive(Clone, Debug)]
pub struct Counts {
    /// Seconds until a batch of log entries was durable.
    pub appends: Histogram,
    /// Seconds until a batch of committed entries was applied to the state.
    pub applies: Histogram,
    /// Snapshots taken of this node's state.
    pub snapshots_taken: Counter,
    /// Snapshots of other nodes that replaced this node's state.
    pub snapshots_installed: Counter,
}

impl Default for Counts {
    fn default() -> Self {
        // From 1 ms to 4 s: a leader whose disk takes longer has lost its followers.
        let durations = || Histogram::new(exponential_buckets(0.001, 2.0, 13));
        Self {
            appends: durations(),
            applies: durations(),
            snapshots_taken: Counter::default(),
            snapshots_installed: Counter::default(),
        }
    }
}
