//! Writes the files of `generate` outside of `keys`, and notes which ones changed.

use std::path::PathBuf;

use anyhow::Result;
use pi_runtime::files;

use super::disk::{self, Content};
use super::report::Warnings;

/// The directory of the cluster file, and what this run changed in it.
pub(super) struct Output {
    pub dir: PathBuf,
    pub changes: Vec<String>,
    pub warnings: Warnings,
}

impl Output {
    /// Writes a file, unless it has this content.
    pub(super) fn write(&mut self, name: &str, text: &str, content: Content) -> Result<()> {
        let path = self.dir.join(name);
        disk::create_dir(files::parent_dir(&path))?;
        if disk::write_with(&path, text, content, &|_| Ok(()))? {
            self.changes.push(format!("Wrote {}", path.display()));
        }
        Ok(())
    }
}
