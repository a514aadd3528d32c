//! What `pi-region generate --json` and `rotate --json` report to `pi cluster`, which runs them on
//! the operator's computer.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// What one run has done. A run that fails reports too, because it may already have changed keys.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Report {
    /// The files below `keys` and `hosts` that were created, replaced or deleted, relative to the
    /// cluster file's directory.
    pub written: Vec<PathBuf>,
    /// A line for the operator about each change. Empty if nothing has changed.
    pub changes: Vec<String>,
    /// What the operator should correct, although it has not stopped the run.
    pub warnings: Vec<String>,
}

impl Report {
    /// Whether a file below this directory has changed.
    pub fn has_written(&self, dir: &str) -> bool {
        self.written.iter().any(|path| path.starts_with(dir))
    }
}
