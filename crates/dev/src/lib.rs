//! Runs a multi-region cluster of real processes on one machine, for `pi-dev`, end-to-end tests,
//! chaos tests and benchmarks. Not for production. Start reading at [`Cluster`].
//!
//! **Invariants:**
//! - No process is restarted automatically. A killed one stays down until the caller starts it or
//!   runs `up`.
//! - A Raft group is formed once per directory, whatever data was lost.

#![warn(unreachable_pub)]

pub mod cli;
mod cluster;
mod credentials;
mod demo;
mod files;
mod pki;
mod ports;
mod process;
mod registry;
mod sample;
mod spec;
mod wait;

pub use cluster::{Cluster, ProcessStatus};
pub use credentials::Keys;
pub use ports::{ReservedPorts, reserve_address};
pub use process::{Process, Role, bin_dir};
pub use registry::{Index, Registry, RegistryResponse, Request};
pub use spec::Spec;
pub use wait::{PATIENCE, eventually};
