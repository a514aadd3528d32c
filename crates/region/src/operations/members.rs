//! Inspects the region's nodes, and manages membership and leadership.
//!
//! The membership is stored only in the Raft log ([`pi_raft::Members`]). All other facts come from
//! the nodes' statuses ([`Inspection`]), which yield one picture of the region's [`health`]. Three
//! pure rules judge it:
//!
//! - [`tolerance`]: which nodes may fail, stop or leave. [`plan`] steps through a change with it.
//! - [`leadership`]: which node should lead, and when the leader hands over.
//! - [`alarms`]: which part is at fault.
//!
//! [`service`] and [`watch`] act on the results.

pub mod alarm;
pub mod alarms;
mod certificates;
pub mod health;
mod inspect;
mod issuers;
pub mod lead;
mod leadership;
pub mod moves;
mod newcomer;
pub mod plan;
pub mod reachability;
mod refusal;
mod service;
mod slow;
mod stores;
#[cfg(test)]
mod tests;
mod tolerance;
pub mod watch;

pub use inspect::{Inspected, Inspection, PEER_TIMEOUT};
