//! What `pi-region install`, `restore` and `recover` report to `pi cluster` with `--json`. The
//! report is one line at the end of a successful run's output.
//!
//! **Invariant:** a later release only adds fields, each with a default, because a server may have
//! another release than `pi`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// What `install` has found on a machine.
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Installed {
    /// Whether its node needs a restart for an installed setting.
    pub node_needs_restart: bool,
    /// Whether its gateway needs such a restart.
    pub gateway_needs_restart: bool,
    /// Whether its gateway loses a region, which it serves until its next restart.
    pub drops_region: bool,
    /// Whether its node still has a seal key that the file has retired.
    pub keeps_seal_key: bool,
    /// Whether its node gets another directory for its backups, or none.
    pub changes_backup_dir: bool,
    /// In a dry run, what its node would do, each as the rest of a sentence with "would". These
    /// texts are only for the plan that an operator reads.
    #[serde(default)]
    pub node_steps: Vec<String>,
    /// Like `node_steps`, for its gateway.
    #[serde(default)]
    pub gateway_steps: Vec<String>,
}

/// What `restore` has found, also in a dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// Why the key was not shown to open the backup, such as an unavailable KMS. `None` if it was.
    pub key_failure: Option<String>,
}

/// What a dry run of `recover` has found in a node's data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    /// The voters in its log: two sets during a change of members.
    pub voters: Vec<BTreeSet<u64>>,
    /// Whether a recovery has begun and not finished. `voters` is then empty.
    #[serde(default)]
    pub is_interrupted: bool,
}
