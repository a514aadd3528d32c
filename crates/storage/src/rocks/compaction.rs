//! Starts the compactions of the log, if the disk has space for them.
//!
//! Every open of the log runs this check. RocksDB rewrites the files whose keys overlap as soon as
//! compactions are enabled. If that filled the disk, the node would stop, and again at every
//! restart. Files overlap after a purge or a truncation that was not compacted before the node
//! stopped.
//!
//! Stored data: in a data directory of 0.2.0 all files overlap, so its first open rewrites the
//! whole log.

use rocksdb::{LiveFile, Range, WaitForCompactOptions};

use super::database::Database;
use super::options::{LAST_LEVEL, LOG};
use crate::error::{Error, Result};
use crate::files::free_bytes;
use crate::record::log_key;

const MIB: u64 = 1 << 20;
/// Space for what a rewrite adds to the records: indexes, checksums and the manifest.
const OVERHEAD_BYTES: u64 = 4 * MIB;
/// With less space than this to spare, the rewrite must finish before the node starts. A running
/// node reserves space for its next start and its audit trail, which the rewrite would then lack.
const SPARE_BYTES_MIN: u64 = 1_024 * MIB;

/// Enables compactions, which are off in a database that was just opened. `first` is the index of
/// the log's first record.
pub(super) fn start(database: &Database, first: u64) -> Result<()> {
    let failed = database.failed_to("rewrite the Raft log");
    let log = database.family(LOG)?;

    // A rewrite drops purged records, so it writes no more than the kept ones. For example, if
    // 500 MiB of files overlap and the log keeps 60 MiB of records, the rewrite needs 64 MiB.
    let overlapping = overlapping_bytes(&database.db.live_files().map_err(failed)?);
    let (start, end) = (log_key(first), log_key(u64::MAX));
    let kept = database.db.get_approximate_sizes_cf(&log, &[Range::new(&start, &end)])[0];
    let rewritten = overlapping.min(kept);
    let needed = if rewritten == 0 { 0 } else { rewritten + OVERHEAD_BYTES };

    let free = free_bytes(&database.layout.db)?;
    if free < needed {
        let path = database.layout.root.clone();
        return Err(Error::NoSpaceToRewrite { path, needed_mib: needed.div_ceil(MIB), free_mib: free / MIB });
    }

    database.db.set_options_cf(&log, &[("disable_auto_compactions", "false")]).map_err(failed)?;
    if needed > 0 && free - needed < SPARE_BYTES_MIN {
        tracing::info!(mib = needed.div_ceil(MIB), "rewriting the Raft log before the node starts");
        database.db.wait_for_compact(&WaitForCompactOptions::default()).map_err(failed)?;
    }
    Ok(())
}

/// The size of the log's files that overlap another. RocksDB moves the others without rewriting.
fn overlapping_bytes(files: &[LiveFile]) -> u64 {
    let log_files: Vec<_> = files.iter().filter(|file| file.column_family_name == LOG).collect();
    let mut bytes = 0;
    for file in &log_files {
        if log_files.iter().any(|other| overlap(file, other)) {
            bytes += file.size as u64;
        }
    }
    bytes
}

/// Whether these are two files whose ranges of keys intersect.
fn overlap(one: &LiveFile, other: &LiveFile) -> bool {
    if one.name == other.name {
        return false;
    }
    // Neighbours in the last level can share the key at which a range deletion was cut.
    if one.level == LAST_LEVEL && other.level == LAST_LEVEL {
        return false;
    }
    one.start_key <= other.end_key && other.start_key <= one.end_key
}
