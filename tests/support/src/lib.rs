//! The mechanisms that the tests of several crates share.
//!
//! - Servers that fail on request: a [`node`], an [`http`] server, and their [`certificates`].
//! - Faults: a TCP [`proxy`], a [`store`], a [`disk`], a full [`tmpfs`], and system calls
//!   ([`kernel`], [`preload`]).
//! - Time: [`until`], [`wait_for`], [`retry`] and [`ignore_pauses`].
//! - A command's result: [`CommandOutput`] and its [`Exit`].
//! - The [`privileges`] without which a test reports a skip.
//!
//! This crate depends on neither the node nor RocksDB, so that it is cheap to build.

pub mod certificates;
mod command;
pub mod disk;
pub mod http;
pub mod kernel;
pub mod node;
mod pauses;
pub mod preload;
pub mod privileges;
pub mod proxy;
pub mod store;
pub mod tmpfs;
mod wait;

// Named only for their features: see Cargo.toml.
use {byteorder as _, num_traits as _, rand_of_turmoil as _};

pub use command::{CommandOutput, Exit, is_waiting_note, run};
pub use pauses::ignore_pauses;
pub use pi_test_report::skip;
pub use wait::{HANG_GUARD, retry, until, wait_for};
