//! Notices the loss of a write-ahead log, and saves its content from memory.
//!
//! RocksDB needs a log until every column family has flushed its part of it, so there are often
//! several. A flush of all families makes all of them unnecessary, including a lost one.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use rocksdb::WriteBatch;

use crate::error::{Error, Result};
use crate::files::{at, free_bytes, is_absent};
use crate::rocks::database::{Database, Durability, key};
use crate::rocks::options::{LOG, META};
use crate::rocks::wal::{self, Manifest, Wal};

/// How much of a log is compared between two checks.
const SAMPLE_BYTES: u64 = 64;

/// What the logs were like at the previous check.
pub(super) struct LogCheck {
    /// By the log's number.
    seen: BTreeMap<u64, Sample>,
    /// The log that the open began. Lower numbers in the manifest may never have been files.
    first: u64,
    manifest_bytes: u64,
    /// The newest lost log whose content is not saved yet.
    unsaved: Option<u64>,
}

/// The end of a log. After a truncation RocksDB writes at its old offset, so the file regains its
/// length, and only the zeros in place of these bytes reveal the loss.
struct Sample {
    inode: u64,
    length: u64,
    last_bytes: Vec<u8>,
}

impl LogCheck {
    pub(super) fn new(db: &Path) -> Result<Self> {
        let first = wal::logs(db)?.last().map_or(0, |log| log.number);
        let mut check = Self { seen: BTreeMap::new(), first, manifest_bytes: 0, unsaved: None };
        check.newest_lost(db)?;
        Ok(check)
    }

    /// Returns the number of a lost log whose content cannot be saved. The next check tries again.
    pub(super) fn check(&mut self, database: &Database) -> Result<Option<u64>> {
        let was_reported = self.unsaved.is_some();
        let lost = self.newest_lost(&database.layout.db)?.max(self.unsaved);

        // RocksDB raises this number before it deletes a log itself, so read it after the files.
        let needed_from = first_needed(database)?;
        self.unsaved = lost.filter(|number| *number >= needed_from);
        let Some(log) = self.unsaved else { return Ok(None) };

        match flush_all(database) {
            Ok(()) if first_needed(database)? > needed_from => {
                self.unsaved = None;
                tracing::error!(
                    log,
                    "another program has deleted or truncated the write-ahead log, or made it unreadable. Its \
                     data was saved from memory. Keep clean-up jobs and logrotate away from data_dir"
                );
            }
            Err(error) if !was_reported => {
                let error = &error as &dyn std::error::Error;
                tracing::error!(log, error, "cannot save the data of a lost write-ahead log; retrying");
            }
            _ => {}
        }
        Ok(self.unsaved)
    }

    /// The newest log that was deleted, replaced, truncated or made unreadable since the last call.
    fn newest_lost(&mut self, db: &Path) -> Result<Option<u64>> {
        // The caller reports a missing manifest.
        let in_manifest = self.logs_in_changed_manifest(db).unwrap_or_default();

        let mut found = BTreeMap::new();
        let mut damaged = None;
        for Wal { number, path } in wal::logs(db)? {
            // An unreadable log counts as absent. Other errors of `open`, such as too many open
            // files, say nothing about the log, and would also fail the flush.
            let file = match File::open(&path) {
                Err(error) if is_absent(&error) || error.kind() == io::ErrorKind::PermissionDenied => {
                    continue;
                }
                opened => opened.map_err(at("open", &path))?,
            };
            let Ok(sample) = Sample::of(&file) else { continue };
            if !sample.continues(self.seen.get(&number), &file).unwrap_or(false) {
                damaged = Some(number);
            }
            found.insert(number, sample);
        }

        let expected = std::mem::replace(&mut self.seen, found).into_keys().chain(in_manifest);
        Ok(expected.filter(|number| !self.seen.contains_key(number)).max().max(damaged))
    }

    /// Only the manifest knows of a log that was created and deleted between two checks.
    fn logs_in_changed_manifest(&mut self, db: &Path) -> Result<Vec<u64>> {
        let path = wal::manifest_path(db)?;
        let bytes = fs::metadata(&path).map_err(at("read file metadata", &path))?.len();
        if std::mem::replace(&mut self.manifest_bytes, bytes) == bytes {
            return Ok(Vec::new());
        }
        Ok(Manifest::read(db)?.named_logs().filter(|number| *number >= self.first).collect())
    }
}

impl Sample {
    fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let length = metadata.len();
        Ok(Self { inode: metadata.ino(), length, last_bytes: bytes_before(file, length)? })
    }

    /// Whether `file`, of which this is the sample, has only grown since the sample `old`.
    fn continues(&self, old: Option<&Self>, file: &File) -> io::Result<bool> {
        Ok(match old {
            Some(old) if old.inode != self.inode || old.length > self.length => false,
            Some(old) if old.length > 0 => bytes_before(file, old.length)? == old.last_bytes,
            // There is nothing to compare with, but no record begins with eight zeros.
            _ => self.length < 8 || bytes_before(file, 8)? != [0; 8],
        })
    }
}

fn bytes_before(file: &File, end: u64) -> io::Result<Vec<u8>> {
    let count = end.min(SAMPLE_BYTES);
    let mut bytes = vec![0; count as usize];
    file.read_exact_at(&mut bytes, end - count)?;
    Ok(bytes)
}

/// The number of the oldest log that the next start needs.
fn first_needed(database: &Database) -> Result<u64> {
    let number = database.db.property_int_value("rocksdb.min-log-number-to-keep");
    Ok(number.map_err(database.failed_to("read a database property"))?.unwrap_or(0))
}

/// Writes all data from memory to table files, and begins a new log.
fn flush_all(database: &Database) -> Result<()> {
    const ACTION: &str = "flush the database";
    let Database { db, layout, .. } = database;
    let families = [database.family(LOG)?, database.family(META)?, database.state_family()?];

    // RocksDB refuses all writes after a failed flush, which would stop the node.
    let size = |family| db.property_int_value_cf(family, "rocksdb.cur-size-all-mem-tables").ok()?;
    if free_bytes(&layout.db)? < families.iter().filter_map(size).sum::<u64>() {
        return Err(at(ACTION, &layout.db)(io::ErrorKind::StorageFull.into()));
    }

    // RocksDB keeps using a log that is empty, so rewrite a value that never changes.
    let store = database.meta(key::STORE, |value| Ok::<_, Error>(value.to_vec()))?;
    let mut batch = WriteBatch::default();
    database.put_meta(&mut batch, key::STORE, store.as_deref())?;
    database.write(ACTION, batch, Durability::Buffered)?;

    db.flush_cfs_opt(&families.each_ref(), &Default::default()).map_err(database.failed_to(ACTION))
}
