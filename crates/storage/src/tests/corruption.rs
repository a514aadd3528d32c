//! Corrupts files on disk. An open or a read must then fail, and never return wrong data.

use std::fs;
use std::path::Path;

use pi_raft::store::{LogBounds, Store};
use pi_raft::types::Vote;
use rocksdb::{DBRecoveryMode, DBWithThreadMode, MultiThreaded};

use super::fixture::{Dir, expect, try_open};
use crate::conformance::{append, commit, puts, record_of};
use crate::error::Error;
use crate::position::log_id;
use crate::record::{encode_log, log_key};
use crate::rocks::{Options, RocksStore};

fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

fn fill(store: &RocksStore) {
    store.save_vote(&Vote::new_committed(2, 1)).unwrap();
    for index in 0..20 {
        store.append(&[record_of(1, index, 100)]).unwrap();
        if index > 0 {
            commit(store, index, &puts(&["a", "b", "c"], &index.to_string()));
        }
    }
    store.save_vote(&Vote::new_committed(3, 2)).unwrap();
}

/// Whether every read either fails or returns exactly the data that [`fill`] wrote.
fn is_correct_or_fails(store: &RocksStore) -> bool {
    let end = LogBounds { purged: None, last: Some(log_id(1, 19)) };
    let log = store.read_log(0, 20, usize::MAX).map_or(true, |records| {
        records.len() == 20
            && records.iter().all(|record| record.bytes == record_of(1, record.index, 100).bytes)
    });
    let state = ["a", "b", "c"]
        .iter()
        .all(|key| store.reader().get(key.as_bytes()).map_or(true, |value| value == Some(b"19".to_vec())));
    let applied = store.applied().unwrap().0 == Some(log_id(1, 19));
    store.log_bounds().unwrap() == end
        && log
        && state
        && applied
        && store.read_vote().unwrap() == Some(Vote::new_committed(3, 2))
}

/// The outcomes of opening stores with one flipped bit in the write-ahead log.
#[derive(Debug, Default)]
struct Flips {
    all: usize,
    /// The database did not open.
    unreadable: usize,
    /// The database opened without acknowledged data, which the high-water file detected.
    below_high_water: usize,
    wrong: Vec<usize>,
}

fn flip_through_the_write_ahead_log(recovery_mode: Option<DBRecoveryMode>) -> Flips {
    let dir = Dir::formatted();
    let store = dir.open();
    fill(&store);
    let image = dir.copy();
    drop(store);
    let wal = image.files("log").pop().unwrap();
    let len = fs::metadata(&wal).unwrap().len() as usize;
    let mut flips = Flips::default();
    for offset in (0..len).step_by(len / 120) {
        let damaged = image.copy();
        flip(&damaged.files("log").pop().unwrap(), offset);
        flips.all += 1;
        match RocksStore::open(damaged.path(), &expect(), Options { recovery_mode, ..Options::default() }) {
            Err(Error::BelowHighWater { .. }) => flips.below_high_water += 1,
            Err(_) => flips.unreadable += 1,
            Ok(store) if is_correct_or_fails(&store) => {}
            Ok(_) => flips.wrong.push(offset),
        }
    }
    flips
}

#[test]
fn a_flipped_bit_in_the_write_ahead_log_is_never_a_wrong_answer() {
    let flips = flip_through_the_write_ahead_log(None);
    assert!(flips.wrong.is_empty(), "{flips:?}");
    assert_eq!(flips.unreadable + flips.below_high_water, flips.all, "every record is checked: {flips:?}");
    assert!(flips.unreadable > flips.all / 2, "{flips:?}");
}

/// In its default mode, RocksDB nearly always opens and drops everything after the flipped bit.
#[test]
fn in_the_default_recovery_mode_only_high_water_detects_corruption() {
    let flips = flip_through_the_write_ahead_log(Some(DBRecoveryMode::PointInTime));
    assert!(flips.wrong.is_empty(), "{flips:?}");
    assert!(flips.below_high_water > flips.all / 2, "{flips:?}");
}

/// One flipped bit can make a record's kind that of a recycled file. RocksDB then ignores the log,
/// or hangs in open.
#[test]
fn a_flipped_bit_in_the_kind_or_length_of_a_record_is_refused() {
    let dir = Dir::formatted();
    let store = dir.open();
    fill(&store);
    let image = dir.copy();
    drop(store);
    let manifest = fs::read_to_string(image.path().join("db/CURRENT")).unwrap();
    let log = image.files("log").pop().unwrap();
    for (file, least) in [(log.file_name().unwrap().to_str().unwrap(), 40), (manifest.trim(), 5)] {
        let whole = fs::read(image.path().join("db").join(file)).unwrap();
        assert!(whole.len() < 32 << 10, "all records lie in one block");
        let (mut record, mut records) = (0, 0);
        while record < whole.len() {
            for (byte, bit) in [(6, 0x04), (5, 0x40)] {
                let (damaged, mut bytes) = (image.copy(), whole.clone());
                bytes[record + byte] ^= bit;
                fs::write(damaged.path().join("db").join(file), bytes).unwrap();
                let refused = try_open(damaged.path()).err().expect("it opened").to_string();
                assert!(refused.contains("pi cluster replace-node"), "{refused}");
            }
            let length = u16::from_le_bytes([whole[record + 4], whole[record + 5]]);
            (record, records) = (record + 7 + usize::from(length), records + 1);
        }
        assert!(records >= least, "{records} records in {file}");
    }
}

#[test]
fn a_flipped_bit_in_a_data_file_is_never_a_wrong_answer() {
    let dir = Dir::formatted();
    let store = dir.open();
    fill(&store);
    drop(store);
    // Reopening flushes the write-ahead log to table files.
    drop(dir.open());
    let files = dir.files("sst");
    assert!(files.len() >= 3, "log, meta and state have a file each: {files:?}");
    let mut refused = 0;
    for (at, file) in files.iter().enumerate() {
        let len = fs::metadata(file).unwrap().len() as usize;
        for offset in (0..len).step_by(len / 30) {
            let damaged = dir.copy();
            flip(&damaged.files("sst")[at], offset);
            match try_open(damaged.path()) {
                Err(_) => refused += 1,
                Ok(store) => {
                    refused += usize::from(store.reader().get(b"b").is_err());
                    assert!(
                        is_correct_or_fails(&store),
                        "a bit flipped at {offset} of {len} in {}",
                        file.display()
                    );
                }
            }
        }
    }
    assert!(refused > 30, "{refused} refusals");
}

/// Changes the database directly, bypassing the store.
fn edit_database(dir: &Dir, work: impl FnOnce(&DBWithThreadMode<MultiThreaded>)) {
    let path = dir.path().join("db");
    let names = DBWithThreadMode::<MultiThreaded>::list_cf(&rocksdb::Options::default(), &path).unwrap();
    let db = DBWithThreadMode::<MultiThreaded>::open_cf(&rocksdb::Options::default(), &path, names).unwrap();
    work(&db);
}

fn refused_after(work: impl FnOnce(&DBWithThreadMode<MultiThreaded>)) -> String {
    let dir = Dir::formatted();
    let store = dir.open();
    append(&store, 1, 0..=9);
    commit(&store, 5, &puts(&["a"], "1"));
    drop(store);
    edit_database(&dir, work);
    let error = try_open(dir.path()).err().expect("a damaged store is refused");
    assert!(matches!(error, Error::Corrupt { .. } | Error::BelowHighWater { .. }), "{error}");
    error.to_string()
}

#[test]
fn a_hole_a_foreign_record_and_a_lost_tail_are_found_at_open() {
    let log = |db: &DBWithThreadMode<MultiThreaded>, index: u64| {
        db.delete_cf(&db.cf_handle("log").unwrap(), log_key(index))
    };
    let hole = refused_after(|db| log(db, 4).unwrap());
    assert!(hole.contains("log record 4") && hole.contains("missing"), "{hole}");
    let front = refused_after(|db| log(db, 0).unwrap());
    assert!(front.contains("log record 0"), "{front}");
    let tail = refused_after(|db| log(db, 9).unwrap());
    assert!(tail.contains("high-water"), "{tail}");
    let foreign = refused_after(|db| {
        let mut value = Vec::new();
        encode_log(&record_of(1, 4, 10), 12_345, &mut value);
        db.put_cf(&db.cf_handle("log").unwrap(), log_key(4), value).unwrap();
    });
    assert!(foreign.contains("log record 4") && foreign.contains("broken checksum chain"), "{foreign}");
    let garbage = refused_after(|db| db.put_cf(&db.cf_handle("log").unwrap(), log_key(4), b"x").unwrap());
    assert!(garbage.contains("log record 4"), "{garbage}");
}

#[test]
fn damaged_meta_values_are_found() {
    for key in ["store", "state", "applied", "membership", "start"] {
        let message = refused_after(|db| {
            let meta = db.cf_handle("meta").unwrap();
            let mut value = db.get_cf(&meta, key).unwrap().unwrap();
            value[0] ^= 1;
            db.put_cf(&meta, key, value).unwrap();
        });
        assert!(message.contains(key), "{message}");
    }
    for key in ["store", "state"] {
        refused_after(|db| db.delete_cf(&db.cf_handle("meta").unwrap(), key).unwrap());
    }
}

#[test]
fn an_error_that_only_follows_another_threads_failure_has_a_remedy_too() {
    for (cause, remedy) in [
        ("IO error: Writer has previous error.", "the disk is not writable"),
        ("IO error: Seen error. Skip writing buffer.", "the disk is not writable"),
        ("IO error: While appending to file: 000021.log: No space left on device", "the disk is full"),
    ] {
        let error = Error::File { action: "sync", path: "file".into(), source: std::io::Error::other(cause) };
        assert!(error.to_string().starts_with(&format!("file: cannot sync; {remedy}. ")), "{error}");
    }
}

#[test]
fn all_writes_fail_after_a_failed_write() {
    let dir = Dir::formatted();
    let store = dir.open();
    append(&store, 1, 0..=1);
    store.fail_next_writes();
    let message = store.append(&[record_of(1, 2, 10)]).unwrap_err().to_string();
    assert_eq!(
        message,
        "storage is read-only until this node restarts, because an earlier write failed: file: cannot sync; \
         the disk is not writable. Fix the disk and restart the node, or replace the node in the cluster \
         file, or without one with `pi cluster replace-node` \
         (/usr/share/doc/pi-secrets/reference/alarms.md#a-disk-fails): Read-only file system"
    );
    store.save_vote(&Vote::new(1, 1)).unwrap_err();
    store.commit(&Default::default(), log_id(1, 1), &Default::default()).unwrap_err();
    assert_eq!(store.log_bounds().unwrap().last, Some(log_id(1, 1)));
    drop(store);
    assert_eq!(dir.open().log_bounds().unwrap().last, Some(log_id(1, 1)));
}
