//! The audit trail of one node: who did what, in lines that prove their own order and completeness.
//!
//! | to see | read |
//! |---|---|
//! | what a record says | [`record`] |
//! | how records are linked | [`chain`] |
//! | where they lie, how room is kept for them, what is deleted | [`files`] |
//! | who writes, what is waited for, what happens when the disk fails | [`writer`] |
//! | how records reach stdout, syslog or a socket | [`forward`] |
//! | how a trail is proven | [`verify()`] |
//!
//! What holds:
//!
//! - **Invariant:** records of one node are numbered from 1 without a gap, over restarts, rotations and failures; each
//!   contains the hash of the one before it.
//! - **Invariant:** [`Audit::record_flushed`] answers `Ok` only when the record is on the disk. One sync serves all that
//!   queued while the last one ran.
//! - **Invariant:** [`Audit::record`] never waits, whatever the disk does. What it had to drop is counted, and the count
//!   becomes a record as soon as records can be written again.
//!
//! Left to others: what deserves a record and in which words (`pi-region`), committing heads through the region's log,
//! the key with which names are hashed.

pub mod chain;
pub mod files;
pub mod forward;
pub mod names;
pub mod options;
pub mod record;
mod throttle;
pub mod verify;
pub mod writer;

pub use chain::{Hash, Head};
pub use names::{NameKey, Names};
pub use options::Options;
pub use record::{Body, Event, Resource};
pub use verify::{Anchor, Broken, Fault, Report, verify};
pub use writer::{Audit, Denied, Origin, State, Status, Unavailable};
