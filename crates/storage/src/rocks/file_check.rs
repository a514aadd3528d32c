//! Notices when another program has deleted, replaced or truncated files of the open database.
//!
//! RocksDB keeps using the files that it has open, so the node would work until its next start. The
//! node is not stopped: a clean-up job may have hit all nodes, and only a running one can back up.

mod logs;

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use self::logs::LogCheck;
use super::database::Database;
use crate::error::Result;
use crate::files::{Layout, at, is_absent, list};

/// What the files were like at the previous check.
pub(super) struct FileCheck {
    /// The database's directory. While it is open, no other one gets its inode.
    directory: File,
    logs: LogCheck,
}

impl FileCheck {
    pub(super) fn new(db: &Path) -> Result<Self> {
        Ok(Self { directory: File::open(db).map_err(at("open", db))?, logs: LogCheck::new(db)? })
    }

    /// Returns a file that the next start would lack. The content of a lost write-ahead log is
    /// still in memory, so such a log is returned only while that cannot be saved.
    pub(super) fn check(&mut self, database: &Database) -> Result<Option<PathBuf>> {
        let layout = &database.layout;
        let opened = self.directory.metadata().map_err(at("read file metadata", &layout.db))?;
        let is_replaced = |found: fs::Metadata| (found.dev(), found.ino()) != (opened.dev(), opened.ino());
        if is_missing(&layout.db) || fs::metadata(&layout.db).is_ok_and(is_replaced) {
            return Ok(Some(layout.db.clone()));
        }

        if let Some(number) = self.logs.check(database)? {
            return Ok(Some(layout.db.join(format!("{number:06}.log"))));
        }

        let files = list(&layout.db)?;
        let mut names = files.iter().filter_map(|path| path.file_name()?.to_str());
        if !names.any(|name| name.starts_with("MANIFEST-")) {
            return Ok(Some(layout.db.join("MANIFEST-*")));
        }

        // List the files twice, so that a table that a compaction has just deleted is not reported.
        let missing = needed_files(database)?.into_iter().find(|path| is_missing(path));
        Ok(missing.filter(|path| needed_files(database).is_ok_and(|needed| needed.contains(path))))
    }
}

/// The files without which the store does not open, except the manifest and the write-ahead logs.
fn needed_files(database: &Database) -> Result<Vec<PathBuf>> {
    let Layout { db, marker, high_water, .. } = &database.layout;
    let live = database.db.live_files().map_err(database.failed_to("list its files"))?;
    let tables = live.iter().map(|file| db.join(file.name.trim_start_matches('/')));
    Ok(tables.chain([db.join("CURRENT"), marker.clone(), high_water.clone()]).collect())
}

fn is_missing(path: &Path) -> bool {
    fs::metadata(path).is_err_and(|error| is_absent(&error))
}
