//! Notices when another program has deleted, replaced or truncated files of the open database.
//!
//! RocksDB keeps using the files that it has open, so the node would work until its next start. The
//! node is not stopped: a clean-up job may have hit all nodes, and only a running one can back up.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::database::Database;
use super::options::{LOG, META};
use crate::error::Result;
use crate::files::{Layout, at, is_absent, list};

/// What the files were like at the previous check.
pub(super) struct FileCheck {
    /// The database's directory. While it is open, no other one gets its inode.
    directory: File,
    newest_wal: Option<Wal>,
}

struct Wal {
    number: u64,
    inode: u64,
    /// After a truncation RocksDB writes at its old offset, so only the zeroed start reveals it.
    first_bytes: Vec<u8>,
}

impl FileCheck {
    pub(super) fn new(db: &Path) -> Result<Self> {
        Ok(Self { directory: File::open(db).map_err(at("open", db))?, newest_wal: newest_wal(&list(db)?)? })
    }

    /// Returns a file that the next start would lack. The content of a lost write-ahead log is
    /// still in memory, and is saved instead.
    pub(super) fn check(&mut self, database: &Database) -> Result<Option<PathBuf>> {
        let layout = &database.layout;
        let opened = self.directory.metadata().map_err(at("read file metadata", &layout.db))?;
        let is_replaced = |found: fs::Metadata| (found.dev(), found.ino()) != (opened.dev(), opened.ino());
        if is_missing(&layout.db) || fs::metadata(&layout.db).is_ok_and(is_replaced) {
            return Ok(Some(layout.db.clone()));
        }

        let files = list(&layout.db)?;
        self.save_lost_wal(database, newest_wal(&files)?)?;

        let mut names = files.iter().filter_map(|path| path.file_name()?.to_str());
        if !names.any(|name| name.starts_with("MANIFEST-")) {
            return Ok(Some(layout.db.join("MANIFEST-*")));
        }

        // List the files twice, so that a table that a compaction has just deleted is not reported.
        let missing = needed_files(database)?.into_iter().find(|path| is_missing(path));
        Ok(missing.filter(|path| needed_files(database).is_ok_and(|needed| needed.contains(path))))
    }

    fn save_lost_wal(&mut self, database: &Database, newest: Option<Wal>) -> Result<()> {
        let is_intact = |new: &Wal| self.newest_wal.as_ref().is_none_or(|old| new.continues(old));
        if newest.as_ref().is_some_and(is_intact) {
            self.newest_wal = newest;
            return Ok(());
        }

        // A flush saves the data from memory and starts a new log. With nothing to flush it starts
        // none, so each check flushes until a new log exists.
        let families = [database.family(LOG)?, database.family(META)?, database.state_family()?];
        let flushed = database.db.flush_cfs_opt(&families.each_ref(), &Default::default());
        flushed.map_err(database.rocks("save the data of a lost write-ahead log"))?;
        if newest_wal(&list(&database.layout.db)?)?.as_ref().is_some_and(is_intact) {
            tracing::error!(
                "another program has deleted or truncated the write-ahead log, whose data was saved from \
                 memory. Keep clean-up jobs and logrotate away from data_dir"
            );
        }
        Ok(())
    }
}

impl Wal {
    fn continues(&self, old: &Self) -> bool {
        let is_same = self.inode == old.inode && self.first_bytes.starts_with(&old.first_bytes);
        self.number > old.number || (self.number == old.number && is_same)
    }
}

fn newest_wal(files: &[PathBuf]) -> Result<Option<Wal>> {
    let logs = files.iter().filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    let numbered = logs.filter_map(|path| Some((path.file_stem()?.to_str()?.parse().ok()?, path)));
    let Some((number, path)) = numbered.max() else { return Ok(None) };

    let file = File::open(path).map_err(at("open", path))?;
    let inode = file.metadata().map_err(at("read file metadata", path))?.ino();
    let mut first_bytes = Vec::new();
    file.take(8).read_to_end(&mut first_bytes).map_err(at("read", path))?;
    Ok(Some(Wal { number, inode, first_bytes }))
}

/// The files without which the store does not open, except the manifest and the write-ahead logs.
fn needed_files(database: &Database) -> Result<Vec<PathBuf>> {
    let Layout { db, marker, high_water, .. } = &database.layout;
    let live = database.db.live_files().map_err(database.rocks("list its files"))?;
    let tables = live.iter().map(|file| db.join(file.name.trim_start_matches('/')));
    Ok(tables.chain([db.join("CURRENT"), marker.clone(), high_water.clone()]).collect())
}

fn is_missing(path: &Path) -> bool {
    fs::metadata(path).is_err_and(|error| is_absent(&error))
}
