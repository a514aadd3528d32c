//! The ports of the servers, unless the file names others.

pub(crate) const GATEWAY_PORT: u16 = 7100;
pub(crate) const CLIENT_PORT: u16 = 7101;
pub(crate) const RAFT_PORT: u16 = 7102;
/// The default port of a node's health checks and metrics.
pub const NODE_MONITOR_PORT: u16 = 7103;
pub(crate) const GATEWAY_MONITOR_PORT: u16 = 7104;
