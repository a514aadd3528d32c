//! A replica's timing and limits, and their conversion to openraft's configuration.
//!
//! Three settings are fixed: a candidate first asks whether it would win (Pre-Vote), a restarted
//! leader needs an election, and a follower's log may not lose acknowledged entries. There is no
//! option to serve reads without a majority's confirmation (lease reads); `reads.rs` explains why.

use openraft::{Config, SnapshotPolicy};
use pi_types::limits::{APPEND_BYTES_MAX, CLIENT_MESSAGE_BYTES_MAX, PEER_MESSAGE_BYTES_MAX};

use crate::codec::ENTRY_OVERHEAD_BYTES_MAX;
use crate::election::{self, Timing};
use crate::threads::Threads;

/// Maximum size of an encoded command. Every valid request yields a smaller one.
pub(crate) const COMMAND_BYTES_MAX: usize = CLIENT_MESSAGE_BYTES_MAX;
/// Maximum bytes of all pending proposals; more are refused as overload.
pub(crate) const PROPOSAL_BYTES_MAX: usize = 64 * 1024 * 1024;

// openraft has no byte limit and retries a refused message forever, so every append request must
// fit into a peer message. A read for replication can return about twice `APPEND_BYTES_MAX`
// (`log.rs`), but the transport splits it into requests within that limit.
const _: () = {
    let entry = COMMAND_BYTES_MAX + ENTRY_OVERHEAD_BYTES_MAX;
    assert!(entry <= APPEND_BYTES_MAX, "the largest entry must fit in an append request");
    assert!(
        APPEND_BYTES_MAX + entry < PEER_MESSAGE_BYTES_MAX,
        "the largest append request must fit in a peer message"
    );
    assert!(COMMAND_BYTES_MAX <= PROPOSAL_BYTES_MAX, "the proposal limit must allow the largest command");
};

/// A replica's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Heartbeats and elections.
    pub timing: Timing,
    /// The number of entries between two snapshots.
    pub snapshot_every: u64,
    /// Entries kept although a snapshot covers them, for slightly lagging followers.
    pub keep_logs: u64,
    /// Maximum pending proposals; more are refused as overload.
    pub proposals_max: usize,
    /// Maximum reads queued for a confirmation of leadership; more are refused as overload.
    pub reads_max: usize,
    /// Where blocking work runs.
    pub threads: Threads,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            timing: Timing::default(),
            // A snapshot costs a flush; the log of this many small entries is about 100 MB.
            snapshot_every: 200_000,
            keep_logs: 20_000,
            proposals_max: 8_192,
            reads_max: 16_384,
            threads: Threads::Real,
        }
    }
}

/// Why a replica did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("invalid Raft options: {0}")]
    Bound(&'static str),
    #[error("invalid Raft options")]
    Openraft(#[source] openraft::ConfigError),
    /// The store is unreadable or inconsistent.
    #[error("cannot read this node's Raft data")]
    Store(#[from] std::io::Error),
    #[error("cannot start Raft from the stored data: {0}")]
    Group(String),
}

impl Options {
    /// Validates the options and converts them to openraft's configuration.
    pub(crate) fn config(&self, group: &str) -> Result<Config, StartError> {
        let Timing { heartbeat_ms, election_min_ms, election_max_ms, snapshot_ms, .. } = self.timing;
        let bounds = [
            (heartbeat_ms > 0, "heartbeat_ms must be at least 1"),
            (election_min_ms > 2 * heartbeat_ms, "election_min_ms must be greater than twice heartbeat_ms"),
            (election_max_ms > election_min_ms, "election_max_ms must be greater than election_min_ms"),
            (snapshot_ms > 0, "snapshot_ms must be at least 1"),
            (self.snapshot_every > 0, "snapshot_every must be at least 1"),
            (self.proposals_max > 0, "proposals_max must be at least 1"),
            (self.reads_max > 0, "reads_max must be at least 1"),
        ];
        if let Some((_, why)) = bounds.into_iter().find(|(holds, _)| !holds) {
            return Err(StartError::Bound(why));
        }

        let config = Config {
            cluster_name: group.to_owned(),
            install_snapshot_timeout: snapshot_ms,
            // An append request is also limited to `APPEND_BYTES_MAX`.
            max_payload_entries: 1_024,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            max_in_snapshot_log_to_keep: self.keep_logs,
            // openraft uses this only to decide when a blocking `add_learner` has caught up.
            replication_lag_threshold: self.snapshot_every.saturating_add(self.keep_logs).saturating_mul(2),
            // openraft skips a purge of fewer entries than this. Purges are rare, only after a
            // snapshot or at a start, so small ones cost little. A skipped purge would let the log
            // exceed `snapshot_every + keep_logs`.
            purge_batch_size: 1,
            // A follower whose log shrank has lost acknowledged data and must not count again.
            allow_log_reversion: Some(false),
            ..election::configure(&self.timing)
        };
        config.validate().map_err(StartError::Openraft)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid_and_include_the_fixed_settings() {
        let config = Options::default().config("c/r").unwrap();
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(config.enable_leader_restore, Some(false));
        assert_eq!(config.allow_log_reversion, Some(false));
        assert_eq!(config.quorum_loss_probe_interval, None);
    }

    #[test]
    fn contradictory_options_are_refused_by_name() {
        let timing = Timing { election_min_ms: 150, ..Timing::default() };
        let error = Options { timing, ..Options::default() }.config("c/r").unwrap_err();
        assert_eq!(
            error.to_string(),
            "invalid Raft options: election_min_ms must be greater than twice heartbeat_ms"
        );
        let error = Options { proposals_max: 0, ..Options::default() }.config("c/r").unwrap_err();
        assert_eq!(error.to_string(), "invalid Raft options: proposals_max must be at least 1");
    }
}
