//! Finds holes that a power cut left in RocksDB's write-ahead logs, and truncates the logs there.
//!
//! A disk writes unsynced pages in any order, so a power cut can keep later pages and leave earlier
//! ones as zeros. In every recovery mode, RocksDB silently skips such zeros and replays the next
//! block. The state would then lack one commit but have later ones. So [`repair`] truncates at the
//! first hole before each open, and Raft applies the lost entries again.
//!
//! **A hole** is an unwritten sector ([`records`]), or a gap in the sequence numbers between two
//! logs. Any other wrong checksum is corruption, and the open is refused.
//!
//! **A hole in synced data** means that the disk lost acknowledged writes. The open then fails
//! without changing anything. Two sources show that data was synced: the manifest has the synced
//! length of each closed log, and every batch after the hole has a *synced mark*, the sequence
//! number synced before it ([`batch`]). If no later write survived, only the check in
//! `high_water.rs` can detect the loss.

mod batch;
mod decode;
mod manifest;
mod records;

use std::fs::{self, File, OpenOptions, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use batch::Batch;
pub(crate) use batch::put_synced;
pub(crate) use manifest::{Manifest, check_manifest, manifest_path};
use records::{NextRecord, Records};
use tempfile::TempDir;

use crate::error::{Error, Result};
use crate::files::{at, list};

#[derive(Debug)]
pub(super) struct Wal {
    pub(super) number: u64,
    pub(super) path: PathBuf,
}

/// The first hole in the logs that RocksDB would replay.
#[derive(Debug)]
struct Hole {
    before: Vec<Wal>,
    /// The log with the hole.
    wal: Wal,
    /// Where the last whole record before the hole ends in that log.
    offset: u64,
    later: Vec<Wal>,
    /// Whether the lost data had been synced.
    was_synced: bool,
}

/// Truncates a database's write-ahead logs at their first hole.
///
/// Fails without a change if the hole is in synced data.
pub(crate) fn repair(db: &Path) -> Result<()> {
    let Some(hole) = find(db)? else { return Ok(()) };
    let wal = &hole.wal;
    if hole.was_synced {
        return Err(Error::LostSynced { path: wal.path.clone(), offset: hole.offset });
    }

    // Truncate from the last log backwards, so that an interrupted repair finds the hole again.
    let mut cut_bytes = 0;
    for later in hole.later.iter().rev() {
        cut_bytes += truncate(&later.path, 0)?;
    }
    cut_bytes += truncate(&wal.path, hole.offset)?;
    tracing::warn!(
        path = %wal.path.display(),
        offset = hole.offset,
        cut_bytes,
        "truncated the write-ahead log at a gap. Such gaps are normal after a power failure"
    );
    Ok(())
}

/// Durably truncates a file. Returns the number of bytes removed.
fn truncate(path: &Path, offset: u64) -> Result<u64> {
    let file = OpenOptions::new().write(true).open(path).map_err(at("open", path))?;
    let len = file.metadata().map_err(at("read file metadata", path))?.len();
    if len > offset {
        file.set_len(offset).and_then(|()| file.sync_all()).map_err(at("truncate", path))?;
    }
    Ok(len.saturating_sub(offset))
}

/// Copies the logs of a database that must not be changed, and truncates the copies at their first
/// hole. `None` if the logs have no hole.
pub(crate) fn repaired_copies(db: &Path) -> Result<Option<TempDir>> {
    let Some(hole) = find(db)? else { return Ok(None) };
    let dir =
        tempfile::Builder::new().prefix("pi-region-").permissions(Permissions::from_mode(0o700)).tempdir();
    let dir = dir.map_err(at("create", &std::env::temp_dir()))?;

    let copy_of = |wal: &Wal| dir.path().join(wal.path.file_name().unwrap_or_default());
    for wal in hole.before.iter().chain([&hole.wal]) {
        fs::copy(&wal.path, copy_of(wal))
            .map_err(at("create a copy of the write-ahead log", &copy_of(wal)))?;
    }
    truncate(&copy_of(&hole.wal), hole.offset)?;
    for empty in hole.later.iter().map(copy_of) {
        File::create(&empty).map_err(at("create", &empty))?;
    }
    Ok(Some(dir))
}

/// The first defect in a sequence of logs.
enum Defect {
    /// A hole after `offset` in the log at index `log`. `next` is the first lost sequence number.
    Hole { log: usize, offset: u64, next: Option<u64>, records: Option<Records> },
    /// Corruption that RocksDB reports itself.
    Damage,
    /// Corruption that RocksDB would not report.
    Unreported(Error),
}

fn find(db: &Path) -> Result<Option<Hole>> {
    let mut logs = logs(db)?;
    if first_defect(&logs)?.is_none() {
        return Ok(None);
    }

    // Ignore logs that are fully flushed. They may never have been synced, so they may have holes.
    let manifest = Manifest::read(db)?;
    let replayed = logs.partition_point(|log| log.number < manifest.first_log());
    let (at, offset, next, records) = match first_defect(&logs[replayed..])? {
        None | Some(Defect::Damage) => return Ok(None),
        Some(Defect::Unreported(error)) => return Err(error),
        Some(Defect::Hole { log, offset, next, records }) => (replayed + log, offset, next, records),
    };

    // A hole is harmless only if no sync had covered it.
    let later = logs.split_off(at + 1);
    let wal = logs.remove(at);
    let was_synced = manifest.synced(wal.number) > offset
        || later.iter().any(|log| manifest.synced(log.number) > 0)
        || later_batch_proves_sync(records, &later, next.unwrap_or(manifest.last_sequence + 1))?;
    Ok(Some(Hole { before: logs, wal, offset, later, was_synced }))
}

/// The write-ahead logs, in order.
pub(super) fn logs(db: &Path) -> Result<Vec<Wal>> {
    let mut logs = Vec::new();
    for path in list(db)? {
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        if path.extension().is_some_and(|extension| extension == "log")
            && let Some(number) = number
        {
            logs.push(Wal { number, path });
        }
    }
    logs.sort_by_key(|log| log.number);
    Ok(logs)
}

/// Reads the logs up to their first defect, if any.
fn first_defect(logs: &[Wal]) -> Result<Option<Defect>> {
    // Where the last batch ends, and the sequence number that the next one must have.
    let mut last = (0, 0);
    let mut next = None;
    for (log, wal) in logs.iter().enumerate() {
        let mut records = Records::open(&wal.path)?;
        let mut is_first = true;
        loop {
            let batch = match records.next()? {
                NextRecord::Record(record) => Batch::read(record),
                NextRecord::End => break,
                NextRecord::Damaged => return Ok(Some(Defect::Damage)),
                NextRecord::Unreported => return Ok(Some(Defect::Unreported(records.damaged()))),
                NextRecord::Unwritten => {
                    let offset = records.record_end();
                    return Ok(Some(Defect::Hole { log, offset, next, records: Some(records) }));
                }
            };
            let Some(batch) = batch else { return Ok(Some(Defect::Damage)) };
            // Only for batches with a synced mark.
            // Stored data: a log of 0.1.0 skips sequence numbers where a snapshot was installed.
            if is_first && next.is_some_and(|next| next < batch.first) && batch.synced().is_some() {
                let (log, offset) = last;
                return Ok(Some(Defect::Hole { log, offset, next, records: None }));
            }
            is_first = false;
            next = Some(batch.next());
            last = (log, records.record_end());
        }
    }
    Ok(None)
}

/// Whether a batch after a hole has a synced mark of at least `missing`, the first sequence number
/// that was lost.
fn later_batch_proves_sync(hole: Option<Records>, later: &[Wal], mut missing: u64) -> Result<bool> {
    let others = later.iter().map(|log| Records::open(&log.path));
    for records in hole.map(Ok).into_iter().chain(others) {
        let mut records = records?;
        loop {
            match records.next()? {
                NextRecord::Record(record) => {
                    let Some(batch) = Batch::read(record) else { continue };
                    // `missing` is an estimate if no batch precedes the hole. It cannot exceed the
                    // sequence number of a later batch.
                    missing = missing.min(batch.first);
                    if batch.synced().is_some_and(|synced| synced >= missing) {
                        return Ok(true);
                    }
                }
                NextRecord::End => break,
                NextRecord::Unwritten | NextRecord::Damaged | NextRecord::Unreported => records.skip()?,
            }
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use pi_raft::store::Store;
    use pi_raft::types::Vote;

    use super::*;
    use crate::conformance::{append, commit, puts, send};
    use crate::marker::{Expect, Marker};
    use crate::memory::MemoryStore;
    use crate::position::log_id;
    use crate::rocks::{Options, RocksStore};

    /// An open would mistake a gap for a hole.
    #[test]
    fn no_operation_leaves_a_gap_in_the_sequence_numbers() {
        let dir = tempfile::tempdir().unwrap();
        let (cluster, region) = ("c1".parse().unwrap(), "r1".parse().unwrap());
        RocksStore::format(dir.path(), &Marker::new(&cluster, &region, 1)).unwrap();
        let expect = Expect::new(&cluster, &region, 1);
        let store = RocksStore::open(dir.path(), &expect, Options::default()).unwrap();
        append(&store, 1, 0..=9);
        commit(&store, 3, &puts(&["a", "b"], "1"));
        store.save_vote(&Vote::new(2, 1)).unwrap();
        store.purge(log_id(1, 2)).unwrap();
        store.truncate_after(Some(log_id(1, 7))).unwrap();
        let view = store.freeze().unwrap();
        let sender = MemoryStore::new();
        commit(&sender, 20, &puts(&["c", "d", "e"], "2"));
        store.install(send(&*sender.freeze().unwrap(), &store).unwrap()).unwrap();
        store.purge(log_id(1, 20)).unwrap();
        append(&store, 2, 21..=21);
        commit(&store, 21, &puts(&["a"], "3"));
        drop(view);

        let (mut next, mut synced, mut batches) = (None, None, 0);
        for log in logs(&dir.path().join("db")).unwrap() {
            let mut records = Records::open(&log.path).unwrap();
            while let NextRecord::Record(record) = records.next().unwrap() {
                let batch = Batch::read(record).unwrap();
                assert_eq!(batch.first, next.unwrap_or(batch.first));
                assert!(
                    batch.synced() >= synced && batch.synced().is_some_and(|synced| synced < batch.first)
                );
                (next, synced, batches) = (Some(batch.next()), batch.synced(), batches + 1);
            }
        }
        assert_eq!(batches, 9);
    }
}
