//! The gRPC transport between the nodes of a region. See `OVERVIEW.md`.
//!
//! [`Network`] calls peers and [`serve`] answers them. Two services share these connections: Raft
//! itself, and [`Operations`] for status, drain, clocks and the audit trails' latest hashes.
//!
//! Not here: consensus, elections, storage and the bytes of entries and votes (`pi_raft`),
//! handshakes and certificates (`pi_net`).
//!
//! **Invariants** (more are in `OVERVIEW.md` and `crates/raft/PITFALLS.md`):
//! - Nothing that a peer sends stops a node.

#![warn(unreachable_pub)]

mod append;
mod channel;
mod convert;
mod error;
pub mod frames;
mod identity;
mod local;
mod network;
mod operations;
mod peer;
mod process;
mod receive;
mod recorded;
mod reverted;
mod routes;
mod send;
mod server;
mod service;
mod standby;

pub use identity::Identity;
pub use local::{IncomingData, LocalNode};
pub use network::Network;
pub use operations::client::{PeerError, PeerInfo};
pub use operations::service::{
    AuditFilter, AuditSearch, Operations, OperationsHandler, ReportedHead, StatusDetail,
};
pub use server::{listen, serve};
