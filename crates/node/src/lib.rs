//! A node of a region: its services and its background tasks. `pi-region` has the command line.
//!
//! `core` admits requests, reads and proposes. Three parts build on it and do not use each other:
//! `secrets` serves secrets, `pods` serves pods and kubelets, and `operations` serves operators
//! and keeps the region running. [`node`] connects them.
//!
//! - **Invariant:** the credential alone determines whose secrets a request is about.
//! - **Invariant:** the disk, the log and other nodes get payloads only encrypted (`sealing`).
//! - **Invariant:** the state machine decides existence, quota, size, preconditions and retries.
//!   A check in this crate only saves work, or needs the plaintext.
//! - **Invariant:** no payload leaves before its audit record is synced (`audit`).
//! - **Invariant:** every error that a caller sees is built in [`status`].

#![warn(unreachable_pub)]

mod address;
mod audit;
pub mod config;
mod core;
mod disk;
pub mod failure;
mod listing;
mod metrics;
pub mod node;
mod operations;
mod pods;
mod sealing;
mod secrets;
pub mod server;
pub mod status;
mod validate;

/// Everything that parses requests or stored bytes, for the offline commands, the fuzzer and the
/// simulation.
pub mod parsers {
    pub use crate::listing::{List, Watch, tokens};
    pub use crate::operations::anchor::anchors;
    pub use crate::operations::backup::file as backup;
    pub use crate::operations::bootstrap::read_members;
    pub use crate::operations::credentials::requests as credentials;
    pub use crate::pods::requests as pods;
    pub use crate::sealing::wrapped;
    pub use crate::secrets::requests as secrets;
    pub use crate::validate::{Freshness, Target};
}

use failure::Failure;

type Result<T, E = Failure> = std::result::Result<T, E>;
