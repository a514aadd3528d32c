//! A node's audit trail: hash-chained JSON lines that record who did what.
//!
//! | module | topic |
//! |---|---|
//! | [`record`] | the fields of a record |
//! | [`chain`] | the hash chain |
//! | [`files`] | segments, preallocation and retention |
//! | [`writer`] | group commit and disk failures |
//! | `forward` | forwarding to stdout, syslog or a socket |
//! | [`verify()`] | detecting tampering |
//! | [`search`] | finding the records of a tenant, or of one of its secrets |
//!
//! - **Invariant:** a node's records are numbered from 1 without gaps, across restarts, rotations
//!   and failures. Each contains the hash of the previous one.
//! - **Invariant:** [`Audit::record_flushed`] returns `Ok` only after the record is synced. One
//!   sync covers all records that were queued during the previous sync.
//! - **Invariant:** [`Audit::record`] never blocks. Dropped records are counted, and the count is
//!   recorded as soon as the trail is writable.
//! - **Invariant:** a record is acknowledged only if its file is still in the trail's directory
//!   after the sync.
//! - **Invariant:** while the disk works, each refusal is recorded, or counted under its caller's
//!   name (`refusals.rs`).
//!
//! `pi-region` decides what to record, commits heads to the Raft log, and has the key of [`names`].

#![warn(unreachable_pub)]

pub mod chain;
mod destination;
pub mod files;
mod forward;
pub mod names;
pub mod options;
pub mod record;
mod refusals;
pub mod search;
pub mod verify;
pub mod writer;

pub use chain::{Hash, Head};
pub use destination::{Destination, InvalidDestination};
pub use names::{NameKey, Names};
pub use options::{Forward, Options};
pub use record::{Body, Event, Resource};
pub use refusals::Refusal;
pub use verify::{Anchor, Broken, Damage, Fault, Report, verify};
pub use writer::{Audit, Gap, Origin, State, Status, Unavailable};
