//! Starts the compactions of the log, if the disk has space for them.
//!
//! Files of the log that overlap are rewritten right after an open.
//! Compatibility with 0.2.0: the files that it wrote all overlap, so their first open rewrites the
//! whole log. If that filled the disk, the node would stop, and again at every restart.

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
    let rocks = database.rocks("rewrite the Raft log");
    let log = database.family(LOG)?;

    // A rewrite drops purged records, so it writes no more than the kept ones.
    let overlapping = overlapping_bytes(&database.db.live_files().map_err(rocks)?);
    let kept = database.db.get_approximate_sizes_cf(&log, &[Range::new(&log_key(first), &log_key(u64::MAX))]);
    let rewritten = overlapping.min(kept[0]);
    let needed = if rewritten == 0 { 0 } else { rewritten + OVERHEAD_BYTES };

    let free = free_bytes(&database.layout.db)?;
    if free < needed {
        let path = database.layout.root.clone();
        return Err(Error::NoSpaceToRewrite { path, needed_mib: needed.div_ceil(MIB), free_mib: free / MIB });
    }

    database.db.set_options_cf(&log, &[("disable_auto_compactions", "false")]).map_err(rocks)?;
    if needed > 0 && free - needed < SPARE_BYTES_MIN {
        tracing::info!(mib = needed.div_ceil(MIB), "rewriting the Raft log before the node starts");
        database.db.wait_for_compact(&WaitForCompactOptions::default()).map_err(rocks)?;
    }
    Ok(())
}

/// The size of the log's files that overlap another. RocksDB moves the others without rewriting.
fn overlapping_bytes(files: &[LiveFile]) -> u64 {
    let log = || files.iter().filter(|file| file.column_family_name == LOG);
    let overlap = |one: &LiveFile, other: &LiveFile| {
        // Neighbours in the last level can share the key at which a range deletion was cut.
        let are_neighbours = one.level == LAST_LEVEL && other.level == LAST_LEVEL;
        let share_keys = one.start_key <= other.end_key && other.start_key <= one.end_key;
        one.name != other.name && share_keys && !are_neighbours
    };
    log().filter(|file| log().any(|other| overlap(file, other))).map(|file| file.size as u64).sum()
}
