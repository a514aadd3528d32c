//! Deletes the log's files that hold only purged records.
//!
//! A purge alone frees no space: the current Raft snapshot holds a RocksDB snapshot from before it,
//! so a compaction must keep every purged record. Deleting whole files ignores RocksDB snapshots,
//! which is safe because none is used to read the log.

use std::sync::Arc;
use std::thread::{self, JoinHandle};

use rocksdb::LiveFile;

use super::database::Database;
use super::options::{LAST_LEVEL, LOG};
use crate::error::Result;
use crate::failpoint;
use crate::files::at;
use crate::record::log_key;

/// Deletes files on a thread of its own, because that can take longer than a write may wait. Files
/// that one run misses are deleted after the next purge.
#[derive(Default)]
pub(super) struct Cleaner {
    running: Option<JoinHandle<()>>,
}

impl Cleaner {
    /// Begins to delete the files whose records end at or before the index `purged`, unless the
    /// previous run has not ended.
    pub(super) fn start(&mut self, database: &Arc<Database>, purged: u64) -> Result<()> {
        if self.running.as_ref().is_some_and(|running| !running.is_finished()) {
            return Ok(());
        }
        self.wait();
        let files = database.db.live_files().map_err(database.failed_to("list its files"))?;
        if !can_delete(&files, purged) {
            return Ok(());
        }

        let shared = Arc::clone(database);
        let thread = thread::Builder::new().name("log-cleaner".to_owned());
        let running = thread.spawn(move || {
            // The next write fails and stops the node, but an idle node may not write for long.
            if let Err(error) = shared.poison_on_error(delete(&shared, purged)) {
                let cause = std::error::Error::source(&error).map(ToString::to_string);
                tracing::error!(%error, cause, "cannot free the disk space of purged Raft log entries");
            }
        });
        self.running = Some(running.map_err(at("start a thread to delete files", &database.layout.db))?);
        Ok(())
    }

    /// Waits for the deletion that was started last.
    pub(super) fn wait(&mut self) {
        if let Some(Err(panic)) = self.running.take().map(JoinHandle::join) {
            std::panic::resume_unwind(panic);
        }
    }
}

/// The thread keeps the directory locked, so it must not outlive the store.
impl Drop for Cleaner {
    fn drop(&mut self) {
        self.wait();
    }
}

/// Whether a file of the log holds only purged records, and deleting it is safe.
///
/// It is not safe while the log has files between level 0 and the last level. Such a file may hold
/// the deletion of a record in a deeper file, and that record would reappear. RocksDB moves these
/// files to the last level soon after the open. It runs one compaction at a time, so none can
/// refill a level after it was found empty.
/// Stored data: a data directory of 0.2.0 has such files.
fn can_delete(files: &[LiveFile], purged: u64) -> bool {
    let below_level_0 = || files.iter().filter(|file| file.column_family_name == LOG && file.level > 0);
    let is_purged = |file: &LiveFile| file.end_key.as_deref().is_some_and(|end| end <= &log_key(purged)[..]);
    below_level_0().all(|file| file.level == LAST_LEVEL) && below_level_0().any(is_purged)
}

/// Deletes the files whose records end at or before the index `purged`.
pub(super) fn delete(database: &Database, purged: u64) -> Result<()> {
    // The purge must be durable first. Otherwise a power cut would leave a log without its start.
    database.sync()?;

    failpoint::reach("clean.before");
    let deleted = database.db.delete_file_in_range_cf(&database.family(LOG)?, log_key(0), log_key(purged));
    deleted.map_err(database.failed_to("delete files of the log"))?;
    failpoint::reach("clean.deleted");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(family: &str, level: i32, end: u64) -> LiveFile {
        LiveFile {
            column_family_name: family.to_owned(),
            name: String::new(),
            size: 0,
            level,
            start_key: None,
            end_key: Some(log_key(end).to_vec()),
            num_entries: 0,
            num_deletions: 0,
        }
    }

    #[test]
    fn files_are_deleted_only_from_a_log_with_one_level_below_level_0() {
        let oldest = || file(LOG, LAST_LEVEL, 10);
        assert!(can_delete(&[oldest(), file(LOG, 0, 30), file("state-1", 5, 0)], 10));
        assert!(!can_delete(&[oldest()], 9), "the file's last record is not purged");
        assert!(!can_delete(&[oldest(), file(LOG, 5, 30)], 10));
        assert!(!can_delete(&[file(LOG, 0, 5), file("state-1", LAST_LEVEL, 5)], 10));
    }
}
