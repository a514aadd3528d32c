//! Purged log records must free their disk space, although a snapshot pins them.

use std::ops::Range;
use std::path::PathBuf;

use pi_raft::store::Store;

use super::fixture::{CHILD_DIR, Dir, open_database, run_until, try_open};
use crate::conformance::{commit, puts, read, record_of};
use crate::position::log_id;
use crate::rocks::{Options, RocksStore};

const RECORD_BYTES: u64 = 1_000;
/// The records of one file.
const PER_FILE: u64 = 50;

fn open_with_small_files(dir: &Dir) -> RocksStore {
    dir.open_with(&Options { log_memtable_bytes: 64 << 10, ..Options::default() })
}

/// Appends records of term 1, and writes them to files.
fn fill(store: &RocksStore, indexes: Range<u64>) {
    for first in indexes.step_by(PER_FILE as usize) {
        let records: Vec<_> =
            (first..first + PER_FILE).map(|index| record_of(1, index, RECORD_BYTES as usize)).collect();
        store.append(&records).unwrap();
        store.settle();
    }
}

/// Takes a snapshot at the index `at`, and purges the log up to the index `purge`.
fn snapshot(store: &RocksStore, at: u64, purge: u64) {
    commit(store, at, &puts(&["a"], "1"));
    store.publish(store.freeze().unwrap()).unwrap();
    store.purge(log_id(1, purge)).unwrap();
}

/// The size of the log's files, in records.
fn stored_records(store: &RocksStore) -> u64 {
    store.settle();
    store.stats().unwrap().log_file_bytes / RECORD_BYTES
}

/// Checks that the log is exactly these records of term 1.
fn assert_log(store: &RocksStore, indexes: Range<u64>) {
    assert_eq!(store.log_bounds().unwrap().purged, Some(log_id(1, indexes.start - 1)));
    let expected: Vec<_> = indexes.clone().map(|index| (1, index)).collect();
    assert_eq!(read(store, indexes.start, indexes.end), expected);
}

#[test]
fn the_log_shrinks_to_the_kept_records_after_each_snapshot() {
    let dir = Dir::formatted();
    let store = open_with_small_files(&dir);
    for end in [500, 1_000, 1_500, 2_000] {
        fill(&store, end - 500..end);
        assert!(stored_records(&store) >= 500);

        snapshot(&store, end - 1, end - 76);
        let stored = stored_records(&store);
        assert!((75..75 + 2 * PER_FILE).contains(&stored), "{stored} records at {end}, 75 are kept");
        assert_log(&store, end - 75..end);
    }

    drop(store);
    assert_log(&dir.open(), 1_925..2_000);
}

#[test]
fn a_log_in_files_of_the_default_size_shrinks_too() {
    let dir = Dir::formatted();
    let store = dir.open();
    let record_bytes = Options::default().log_memtable_bytes / 32;
    (0..96).for_each(|index| store.append(&[record_of(1, index, record_bytes)]).unwrap());
    let before = stored_records(&store);

    snapshot(&store, 95, 89);
    assert!(stored_records(&store) < before / 2);
    assert_log(&store, 90..96);
}

#[test]
fn a_file_stays_until_its_last_record_is_purged() {
    let dir = Dir::formatted();
    let store = open_with_small_files(&dir);
    fill(&store, 0..3 * PER_FILE);

    snapshot(&store, 2 * PER_FILE, 2 * PER_FILE - 2);
    assert_eq!(stored_records(&store) / PER_FILE, 2, "only the first of three files is deleted");
    assert_log(&store, 2 * PER_FILE - 1..3 * PER_FILE);
}

/// Otherwise a power cut could keep the deletion of the files and lose the purge.
#[test]
fn a_purge_is_synced_if_it_deletes_files() {
    let dir = Dir::formatted();
    let store = open_with_small_files(&dir);
    fill(&store, 0..2 * PER_FILE);
    commit(&store, PER_FILE, &puts(&["a"], "1"));

    let syncs = store.wal_syncs();
    store.purge(log_id(1, PER_FILE)).unwrap();
    store.wait_for_cleaner();
    assert!(store.wal_syncs() > syncs);
}

/// Shows that the sync comes before the deletion.
#[test]
fn no_file_is_deleted_if_the_sync_fails() {
    let dir = Dir::formatted();
    let store = open_with_small_files(&dir);
    fill(&store, 0..3 * PER_FILE);
    store.delete_log_files(PER_FILE).unwrap();
    assert_eq!(stored_records(&store) / PER_FILE, 2);

    store.fail_next_writes();
    store.delete_log_files(2 * PER_FILE).unwrap_err();
    assert_eq!(stored_records(&store) / PER_FILE, 2);
}

/// Earlier releases leave the log's files in several levels. Here the deeper file has records that
/// a file in level 5 deletes, and only the latter ends within the purged records.
#[test]
fn a_log_with_files_in_several_levels_is_cleaned_too() {
    let dir = Dir::formatted();
    let store = dir.open();
    let records: Vec<_> = (0..500).map(|index| record_of(1, index, RECORD_BYTES as usize)).collect();
    store.append(&records).unwrap();
    store.settle();
    commit(&store, 499, &puts(&["a"], "1"));
    store.purge(log_id(1, 99)).unwrap();
    drop(store);
    move_new_log_file_to_level_5(&dir);

    let store = open_with_small_files(&dir);
    store.purge(log_id(1, 199)).unwrap();
    drop(store);
    let store = open_with_small_files(&dir);
    assert_log(&store, 200..500);
    fill(&store, 500..700);
    snapshot(&store, 699, 649);
    assert!(stored_records(&store) < 3 * PER_FILE);

    drop(store);
    assert_log(&dir.open(), 650..700);
}

/// An operator may return to an earlier release, which uses universal compaction for the log.
#[test]
fn a_cleaned_log_survives_universal_compaction() {
    let dir = Dir::formatted();
    let store = open_with_small_files(&dir);
    fill(&store, 0..500);
    snapshot(&store, 499, 324);
    drop(store);

    let mut options = rocksdb::Options::default();
    options.set_compaction_style(rocksdb::DBCompactionStyle::Universal);
    let db = open_database(dir.path(), options);
    db.compact_range_cf(&db.cf_handle("log").unwrap(), None::<&[u8]>, None::<&[u8]>);
    drop(db);

    assert_log(&dir.open(), 325..500);
}

/// Flushes what the write-ahead log has for the log, and compacts that file into level 5.
fn move_new_log_file_to_level_5(dir: &Dir) {
    let mut options = rocksdb::Options::default();
    options.set_disable_auto_compactions(true);
    options.set_level_compaction_dynamic_level_bytes(true);
    // With so small a first level, RocksDB compacts level 0 into level 5.
    options.set_max_bytes_for_level_base(100 * RECORD_BYTES);
    options.set_level_zero_file_num_compaction_trigger(1);
    let db = open_database(dir.path(), options);
    db.set_options_cf(&db.cf_handle("log").unwrap(), &[("disable_auto_compactions", "false")]).unwrap();
    db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();

    let files = db.live_files().unwrap();
    let levels: Vec<_> =
        files.iter().filter(|it| it.column_family_name == "log").map(|it| it.level).collect();
    assert_eq!(levels, [5, 6]);
}

/// A child process that purges the log in the directory that a parent test passes.
#[test]
#[ignore = "run by another test of this file in a process of its own"]
fn purging_child() {
    let Some(dir) = std::env::var_os(CHILD_DIR) else { return };
    snapshot(&try_open(dir.as_ref()).unwrap(), 199, 120);
}

#[test]
fn a_kill_while_files_are_deleted_leaves_the_kept_records() {
    for (step, log_files) in [("clean.before", 4), ("clean.deleted", 2)] {
        let dir = Dir::formatted();
        fill(&open_with_small_files(&dir), 0..200);
        let child = dir.copy();
        let status = run_until("tests::cleaning::purging_child", child.path(), step).status;
        assert_eq!(status.code(), None, "the child did not abort at {step}");

        let is_of_log = |file: &PathBuf| file.metadata().unwrap().len() > PER_FILE * RECORD_BYTES;
        assert_eq!(child.files("sst").into_iter().filter(is_of_log).count(), log_files, "{step}");
        assert_log(&child.open(), 121..200);
    }
}
