//! A node's storage: vote, log, replicated state and snapshots. See `OVERVIEW.md`.
//!
//! [`pi_raft::store::Store`] is implemented by [`rocks::RocksStore`] on disk, and by
//! [`memory::MemoryStore`] for tests and simulation. [`marker`] ties a directory to one node. Log
//! entries and the state's pairs are opaque bytes here. `position` has both stores' rules for log
//! indexes. `high_water` records the log's end outside RocksDB, to detect lost entries.
//!
//! **Invariants** (more are in `OVERVIEW.md` and `crates/raft/PITFALLS.md`):
//! - A snapshot contains only the state. A node's vote, log and marker are never copied with it.

#![warn(unreachable_pub)]

#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
mod digest;
#[cfg(feature = "rocksdb")]
mod error;
#[cfg(feature = "rocksdb")]
mod failpoint;
#[cfg(feature = "rocksdb")]
mod files;
#[cfg(feature = "rocksdb")]
pub mod fuzz;
#[cfg(feature = "rocksdb")]
mod high_water;
#[cfg(feature = "rocksdb")]
pub mod marker;
pub mod memory;
mod position;
#[cfg(feature = "rocksdb")]
mod record;
#[cfg(feature = "rocksdb")]
pub mod rocks;
#[cfg(test)]
mod tests;

pub use digest::PairsDigest;
#[cfg(feature = "rocksdb")]
pub use error::Error;
pub use position::PurgeLimit;
