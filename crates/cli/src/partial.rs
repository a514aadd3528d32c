//! Atomic file replacement for configurations and for backups: write a temporary file of mode
//! 0600 in the same directory, sync it, rename it, then sync the directory.

use std::fs::{File, OpenOptions, remove_file, rename};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// A temporary file that is removed on drop, unless [`Partial::persist`] has renamed it.
pub struct Partial {
    pub file: File,
    temporary: PathBuf,
    path: PathBuf,
}

impl Partial {
    /// Creates the temporary file for the destination `path`.
    pub fn create(path: &Path) -> io::Result<Self> {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(format!(".partial-{}", std::process::id()));
        let temporary = path.with_file_name(name);
        // An earlier process with the same pid may have left this file behind.
        let _ = remove_file(&temporary);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
        Ok(Self { file, temporary, path: path.to_owned() })
    }

    /// Replaces the destination, so that the new file survives a power cut.
    pub fn persist(self) -> io::Result<()> {
        (&self.file).flush()?;
        self.file.sync_all()?;
        rename(&self.temporary, &self.path)?;
        pi_runtime::files::sync_parent(&self.path)
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        // This fails harmlessly after the rename.
        let _ = remove_file(&self.temporary);
    }
}
