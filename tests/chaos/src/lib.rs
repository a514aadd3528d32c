//! Chaos tests: a cluster of real processes runs under load and injected faults, and two checkers
//! compare every response with the service's guarantees.
//!
//! - Checking, without IO: [`check`] runs [`oracle`] (replay by revision) and [`linear`]
//!   (linearizability search), which compare a [`history`] with the [`model`].
//! - Running: [`run`] combines [`load`], [`observer`], [`record`] and [`nemesis`], which injects
//!   faults through [`network`], and the disks and kernels of `pi_test_support`.
//! - [`undo`] is the load of rollbacks, and [`stale_job`] that of replaced logins. Each has a
//!   checker of its own.
//! - Results: [`report`] and [`timeline`]. A run with too little activity does not pass.

pub mod check;
pub mod client;
pub mod history;
pub mod linear;
pub mod load;
pub mod model;
pub mod nemesis;
pub mod network;
pub mod observer;
pub mod oracle;
pub mod record;
pub mod report;
pub mod run;
pub mod secrets;
pub mod stale_job;
pub mod timeline;
pub mod undo;
