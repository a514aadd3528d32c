//! Requests between nodes outside Raft: for a node's identity, clock or status, to drain it, to
//! report the audit trail's latest hash, to search that trail, and to list who fetched a secret.

pub(crate) mod client;
pub(crate) mod service;
