//! The program `pi-region`: its command line, and the commands that work without a running node.
//!
//! `setup` turns a cluster file into each machine's files, and `backup` restores and recovers a
//! region. `pi-region serve` runs the library `pi-node`.

#![warn(unreachable_pub)]

mod backup;
pub mod cli;
mod setup;
