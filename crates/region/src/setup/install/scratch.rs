//! The temporary directories of a rehearsal.
//!
//! **Invariant:** a running rehearsal locks its directories. The next one deletes the unlocked
//! directories that an interrupted one has left.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use uuid::Uuid;

use super::create_owned_dir;
use crate::setup::disk::{self, HandOver};

/// The start of each directory's name.
const PREFIX: &str = "pi-rehearsal-";

/// The directories that [`Created::new`] had to create. Dropping it removes those that are empty.
pub(super) struct Created(Vec<PathBuf>);

impl Created {
    /// Prepares `dir` for the node's user, as `install` does.
    pub(super) fn new(dir: &Path, hand_over: &HandOver<'_>) -> Result<Self> {
        let missing = Self(dir.ancestors().take_while(|it| !it.exists()).map(Path::to_owned).collect());
        create_owned_dir(dir, hand_over)?;
        Ok(missing)
    }
}

impl Drop for Created {
    fn drop(&mut self) {
        for dir in &self.0 {
            _ = fs::remove_dir(dir);
        }
    }
}

/// A private directory of the node's user. Dropping it deletes its content.
pub(super) struct Scratch {
    pub dir: PathBuf,
    _lock: File,
    _parents: Created,
}

impl Scratch {
    pub(super) fn below(parent: &Path, hand_over: &HandOver<'_>) -> Result<Self> {
        for path in disk::entries(parent) {
            let is_scratch = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(PREFIX));
            if is_scratch && lock(&path).is_ok() {
                _ = fs::remove_dir_all(&path);
            }
        }

        // An operator may have created `parent` with a umask that locks the node's user out.
        if parent.metadata().is_ok_and(|it| it.mode() & 0o001 == 0) {
            hand_over(parent)?;
        }

        let dir = parent.join(format!("{PREFIX}{}", Uuid::now_v7()));
        let parents = Created::new(&dir, hand_over)?;
        let lock = lock(&dir).with_context(|| format!("cannot lock {}", dir.display()))?;
        Ok(Self { dir, _lock: lock, _parents: parents })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.dir);
    }
}

fn lock(dir: &Path) -> Result<File> {
    let file = File::open(dir)?;
    file.try_lock()?;
    Ok(file)
}
