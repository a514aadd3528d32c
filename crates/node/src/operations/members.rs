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

pub(crate) mod alarm;
pub(crate) mod alarms;
mod certificates;
pub(crate) mod health;
mod inspect;
mod issuers;
pub(crate) mod lead;
mod leadership;
pub(crate) mod moves;
mod newcomer;
pub(crate) mod plan;
pub(crate) mod reachability;
mod refusal;
mod service;
mod slow;
mod stores;
#[cfg(test)]
mod tests;
mod tolerance;
pub(crate) mod watch;

pub(crate) use inspect::{Inspected, Inspection, PEER_TIMEOUT};
