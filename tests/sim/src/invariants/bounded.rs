//! Invariant: a log has at most `snapshot_every + keep_logs` entries, whatever the restarts.
//!
//! A slow disk or follower may delay a purge, so the bound is checked once the faults have ended.

use pi_node::config::Raft;
use pi_raft::store::{LogBounds, Store as _};
use pi_raft::types::LogId;

use super::Node;

/// Describes a node whose log is longer than its settings allow.
#[must_use]
pub fn long_log(nodes: &[Node], raft: &Raft) -> Option<String> {
    let end = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index + 1);
    let entries_max = raft.snapshot_every + raft.keep_logs;

    nodes.iter().find_map(|node| {
        let LogBounds { purged, last } = node.live.log_bounds().ok()?;
        let entries = end(last) - end(purged);
        (entries > entries_max)
            .then(|| format!("node {} keeps {entries} log entries, but the bound is {entries_max}", node.id))
    })
}
