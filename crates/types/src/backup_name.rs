//! The names of backup files, which nodes and `pi cluster backup` both choose.
//!
//! A name is `PREFIX-TIME-GROUP.pibackup`, with the last 12 digits of the Raft group's id. A node's
//! prefix is `REGION-nodeID`. That of `pi cluster backup` is only the region, so that no node
//! counts or deletes an operator's backup as its own.

use std::fmt::Display;

/// The end of every name.
pub const EXTENSION: &str = ".pibackup";

/// The `strftime` format of the time in UTC, as in `20261217T093000.123Z`. It sorts
/// chronologically.
pub const TIME_FORMAT: &str = "%Y%m%dT%H%M%S%.3fZ";

/// The name of a complete backup. `time` is in [`TIME_FORMAT`].
pub fn of(prefix: &str, time: impl Display, group: &[u8]) -> String {
    format!("{prefix}-{time}-{}{EXTENSION}", short_group(group))
}

/// The last 12 digits of a Raft group's id. The first digits of an id can be a time.
pub fn short_group(group: &[u8]) -> String {
    group[group.len().saturating_sub(6)..].iter().map(|byte| format!("{byte:02x}")).collect()
}
