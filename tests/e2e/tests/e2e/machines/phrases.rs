//! Phrases that one test expects and another forbids. After a rewording, the first test fails, and
//! its correction keeps the second one able to fail.

/// From `pi-region install`, for a node that gets a new data directory.
pub(super) const FORMATTED: &str = "formatted";
/// From `pi-region install`, for a server whose unit is disabled.
pub(super) const NOT_STARTED: &str = "is disabled, so it was not started";
/// From `pi-region install`, for a key that only a restore needs.
pub(super) const ADDS_RETIRED_KEY: &str = "adds the retired seal key";
/// From `pi-region generate`, if no region confirms that the configured operator is enabled.
pub(super) const OPERATOR_UNCHECKED: &str = "cannot check whether the operator";
/// From a server's log, after a reload.
pub(super) const NEEDS_RESTART: &str = "only after a restart";
