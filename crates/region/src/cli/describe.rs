//! The arguments of `pi-region describe`, which `pi` runs. [`crate::setup`] does the work.
//!
//! The output of `describe rehearsal` is secret: it contains the region's seal keys themselves.

use std::path::PathBuf;

use clap::Subcommand;
use pi_types::RegionName;

use crate::setup::{restore, rotate};

/// What can be described.
#[derive(Debug, Subcommand)]
pub(super) enum Describe {
    /// A backup, after checking it against a cluster file and its keys.
    Backup {
        /// The cluster file.
        file: PathBuf,
        /// The backup file.
        backup: PathBuf,
    },
    /// The input of `install --rehearse` with the seal keys: a line for each node of the region.
    Rehearsal {
        /// The cluster file.
        file: PathBuf,
        /// The backup file.
        backup: PathBuf,
    },
    /// The stages of a server's keys after the steps back that `rotate KEY abandon` has recorded.
    StepsBack {
        /// The kind of keys.
        key: rotate::Kind,
        /// The server's region.
        region: RegionName,
        /// The server's present stages, as JSON.
        stages: String,
        /// The cluster file.
        file: PathBuf,
    },
    /// The node that is installed on this machine, or `null`.
    Node {
        /// The node's configuration file.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
}

impl Describe {
    /// Returns the command's output.
    pub(super) fn run(&self) -> anyhow::Result<String> {
        let json = match self {
            Self::Backup { file, backup } => serde_json::to_string(&restore::describe_backup(file, backup)?),
            // Already JSON, with the seal keys in the clear. `pi` sends each line to its machine.
            Self::Rehearsal { file, backup } => return restore::describe_rehearsal(file, backup),
            Self::StepsBack { key, region, stages, file } => {
                let stages = rotate::after_steps_back(file, *key, region, serde_json::from_str(stages)?)?;
                serde_json::to_string(&stages)
            }
            Self::Node { config } => serde_json::to_string(&restore::describe_node(config)?),
        };
        Ok(json? + "\n")
    }
}
