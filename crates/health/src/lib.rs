//! The rules that judge a region's health, as pure functions of what its nodes report.
//!
//! The nodes' statuses ([`Inspection`]) yield one picture of the region's [`health`]. These rules
//! judge it:
//!
//! - `tolerance`: which nodes may fail, stop or leave. [`plan`] steps through a change with it.
//! - [`leadership`]: which node should lead, and when the leader hands over.
//! - [`alarms`]: which part is at fault.
//! - [`disk`]: when a disk counts as full, and when the region refuses new data.
//!
//! `pi-node` collects the statuses, and acts on the results.
//!
//! - **Invariant:** no rule waits, reads a clock or does I/O. The time is an argument.

#![warn(unreachable_pub)]

mod advice;
pub mod alarms;
mod backups;
mod certificates;
pub mod disk;
pub mod health;
mod inspection;
mod issuers;
pub mod leadership;
mod loaded;
pub mod plan;
pub mod quorum;
mod refusal;
mod revocations;
mod slow;
pub mod states;
#[cfg(test)]
mod tests;
mod tolerance;

pub use advice::Setup;
pub use inspection::{Inspected, Inspection, PEER_TIMEOUT, StatusResult};
