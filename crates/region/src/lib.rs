//! The program `pi-region`: its command line, and the commands that work without a running node.
//!
//! `pi-region serve` runs the library `pi-node`.
//!
//! | directory | job |
//! |---|---|
//! | `setup/` | `generate` and `install`: from a cluster file to each machine's files |
//! | `backup/` | verifies backups, and starts a region from one or from a surviving node |
//! | `trails/` | finds, prints and checks audit trails for `pi cluster audit` |
//! | `cli/` | the command line, with the offline commands |
//!
//! `docs/adr/0022` explains when `install` formats a directory, and `docs/adr/0014` why a restored
//! or recovered region is a new Raft group.

#![warn(unreachable_pub)]

mod backup;
pub mod cli;
mod setup;
mod trails;
