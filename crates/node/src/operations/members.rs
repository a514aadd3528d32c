//! Inspects the region's nodes, and manages membership and leadership.
//!
//! The membership is stored only in the Raft log ([`pi_raft::Members`]). All other facts come from
//! the nodes' statuses, which [`pi_health`] judges. [`service`] and [`watch`] act on the results.

mod inspect;
pub(crate) mod lead;
pub(crate) mod moves;
mod newcomer;
mod reachability;
mod service;
mod stores;
pub(crate) mod watch;
