//! RocksDB's configuration.
//!
//! Three settings protect data and must not be tuned: the recovery mode, the tracking of
//! write-ahead logs in the manifest, and `max_bgerror_resume_count`. See `OVERVIEW.md`.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompactionStyle,
    DBCompressionType, DBRecoveryMode, Error, UniversalCompactOptions,
};

use crate::position::PurgeLimit;

const MIB: usize = 1 << 20;

pub(super) const LOG: &str = "log";
/// The column family of vote, positions, membership and the number of the current state.
pub(super) const META: &str = "meta";
/// RocksDB requires this column family; it stays empty.
pub(super) const DEFAULT: &str = "default";

/// Sorted runs of the state that trigger a merge. Each run is one more filter to check per read.
const STATE_RUNS: i32 = 6;
/// The last of RocksDB's seven levels.
pub(super) const LAST_LEVEL: i32 = 6;

/// The name of the state's column family. Each installed snapshot gets the next `number`.
pub(super) fn state_name(number: u64) -> String {
    format!("state-{number}")
}

/// The settings that tests vary. The default suits a region node.
#[derive(Clone, Debug)]
pub struct Options {
    /// The size at which the state's memtable is flushed.
    pub state_memtable_bytes: usize,
    /// The size at which the log's memtable is flushed, and so the size of the log's files.
    pub log_memtable_bytes: usize,
    /// The size at which a received snapshot continues in a new file.
    pub snapshot_file_bytes: usize,
    /// How far the log may be purged.
    pub purge_limit: PurgeLimit,
    /// Overrides the recovery mode, for the test that shows why no other mode is safe.
    #[cfg(test)]
    pub(crate) recovery_mode: Option<DBRecoveryMode>,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            state_memtable_bytes: 16 * MIB,
            log_memtable_bytes: 16 * MIB,
            snapshot_file_bytes: 64 * MIB,
            purge_limit: PurgeLimit::Applied,
            #[cfg(test)]
            recovery_mode: None,
        }
    }
}

/// The options of a database and the block cache that its column families share.
pub(super) struct Setup {
    pub(super) options: Options,
    pub(super) db: rocksdb::Options,
    pub(super) cache: Cache,
}

impl Setup {
    /// The setup for a database that must already exist.
    pub(super) fn new(options: Options) -> Result<Self, Error> {
        // RocksDB must not resume after a failed write: what reached the disk is then unknown.
        let mut db = rocksdb::Options::default().get_options_from_string("max_bgerror_resume_count=0")?;
        db.create_if_missing(false);
        // The default mode silently drops everything after a damaged record, synced votes included.
        // This mode refuses to open, but accepts the torn tail that a kill leaves.
        let recovery_mode = DBRecoveryMode::TolerateCorruptedTailRecords;
        #[cfg(test)]
        let recovery_mode = options.recovery_mode.unwrap_or(recovery_mode);
        db.set_wal_recovery_mode(recovery_mode);
        db.set_track_and_verify_wals_in_manifest(true);
        db.set_paranoid_checks(true);

        // With this block cache and limit for all memtables, a store needs about 110 MiB of memory.
        let cache = Cache::new_lru_cache(32 * MIB);
        db.set_db_write_buffer_size(64 * MIB);
        // Bounds the time of an open after a crash: about 1 s for 100 MiB.
        db.set_max_total_wal_size(96 * MIB as u64);
        // One flush and one compaction. `cleaner.rs` relies on there being only one compaction.
        db.set_max_background_jobs(2);
        // Write back evenly, so that a log append's fsync does not wait for a whole flushed file.
        db.set_bytes_per_sync(MIB as u64);
        // The log thread and the state thread both insert ascending keys. Serial inserts let
        // RocksDB continue from the last key. Concurrent ones took a quarter of a follower's time.
        db.set_allow_concurrent_memtable_write(false);
        db.set_max_open_files(256);
        db.set_keep_log_file_num(4);
        db.set_max_log_file_size(4 * MIB);
        db.set_log_level(rocksdb::LogLevel::Warn);
        db.set_stats_dump_period_sec(0);
        db.set_stats_persist_period_sec(0);
        // Tests count syncs. Counting costs a few per cent.
        #[cfg(test)]
        db.enable_statistics();
        Ok(Self { options, db, cache })
    }

    pub(super) fn families(&self, names: Vec<String>) -> Result<Vec<ColumnFamilyDescriptor>, Error> {
        names.iter().map(|name| Ok(ColumnFamilyDescriptor::new(name, self.family(name)?))).collect()
    }

    /// The options of the column family `name`.
    pub(super) fn family(&self, name: &str) -> Result<rocksdb::Options, Error> {
        // Read every file back after writing it.
        let mut family = rocksdb::Options::default().get_options_from_string("paranoid_file_checks=true")?;
        // Ciphertext does not compress.
        family.set_compression_type(DBCompressionType::None);
        family.set_max_write_buffer_number(3);

        let mut table = BlockBasedOptions::default();
        table.set_index_type(BlockBasedIndexType::BinarySearch);
        table.set_block_cache(&self.cache);
        // Indexes and filters live in the cache, so that their memory is bounded.
        table.set_cache_index_and_filter_blocks(true);
        table.set_pin_l0_filter_and_index_blocks_in_cache(true);

        match name {
            META | DEFAULT => family.set_write_buffer_size(2 * MIB),
            // The log is written once in key order, rarely read, and purged from the front.
            LOG => {
                family.set_write_buffer_size(self.options.log_memtable_bytes);
                family.set_target_file_size_base(self.options.log_memtable_bytes as u64);
                family = keep_files_in_key_order(family)?;
                table.set_block_size(64 << 10);
            }
            // A state serves range scans, and reads of absent keys (new secrets and request ids).
            _ => {
                family.set_write_buffer_size(self.options.state_memtable_bytes);
                family.set_memtable_whole_key_filtering(true);
                family.set_memtable_prefix_bloom_ratio(0.02);
                family.set_target_file_size_base(16 * MIB as u64);
                merge_whole_runs(&mut family);
                set_state_layout(&mut table);
                // Creating a secret checks every run's filter, so filters are never evicted. They
                // take 2 bytes per key and 40 per block: 20 MB for a million secrets.
                table.set_cache_index_and_filter_blocks(false);
            }
        }

        family.set_block_based_table_factory(&table);
        Ok(family)
    }
}

/// The options for writing a received snapshot's files, which become files of the state.
pub(super) fn snapshot_file() -> rocksdb::Options {
    let mut table = BlockBasedOptions::default();
    table.set_index_type(BlockBasedIndexType::BinarySearch);
    table.disable_cache();
    set_state_layout(&mut table);
    let mut options = rocksdb::Options::default();
    options.set_compression_type(DBCompressionType::None);
    options.set_block_based_table_factory(&table);
    options
}

fn set_state_layout(table: &mut BlockBasedOptions) {
    table.set_block_size(8 << 10);
    table.set_bloom_filter(10.0, false);
    table.set_optimize_filters_for_memory(true);
}

/// Moves each flushed file directly to the last level, where `cleaner.rs` can delete it. Only a
/// purge or a truncation makes files overlap: the records that a purge keeps are rewritten once.
fn keep_files_in_key_order(mut family: rocksdb::Options) -> Result<rocksdb::Options, Error> {
    // `compaction.rs` enables them after it has checked the disk's free space.
    family.set_disable_auto_compactions(true);
    family.set_compaction_style(DBCompactionStyle::Level);
    family.set_level_zero_file_num_compaction_trigger(1);
    family.set_level_zero_slowdown_writes_trigger(64);
    family.set_level_zero_stop_writes_trigger(96);
    // RocksDB uses a further level only for a log of more than this size.
    family.set_level_compaction_dynamic_level_bytes(true);
    family.set_max_bytes_for_level_base(1 << 50);
    // By default, RocksDB rewrites each file of the last level when an older snapshot is released.
    family.get_options_from_string(format!("bottommost_file_compaction_delay={}", u32::MAX))
}

/// Universal compaction rewrites a byte two or three times, and needs up to twice the space.
/// Leveled compaction rewrote the state's scattered keys about ten times, which tripled the CPU
/// time of creating a secret once there were 250,000.
fn merge_whole_runs(family: &mut rocksdb::Options) {
    let mut universal = UniversalCompactOptions::default();
    universal.set_max_size_amplification_percent(100);
    family.set_compaction_style(DBCompactionStyle::Universal);
    family.set_universal_compaction_options(&universal);
    family.set_level_zero_file_num_compaction_trigger(STATE_RUNS);
    family.set_level_zero_slowdown_writes_trigger(5 * STATE_RUNS);
    family.set_level_zero_stop_writes_trigger(8 * STATE_RUNS);
}
