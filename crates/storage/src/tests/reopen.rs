//! Tests that data survives a clean close, and that an open refuses the wrong directories.

use std::fs;

use pi_raft::store::{LogBounds, Store};
use pi_raft::types::{GroupId, Vote};

use super::fixture::{Dir, expect, marker, try_open};
use crate::conformance::{append, commit, live, pairs, puts, read, send, text};
use crate::error::Error;
use crate::marker::{Expect, Rebootstrap};
use crate::position::log_id;
use crate::rocks::{Options, RocksStore};

/// The compiler's flags decide this, and a later flag can silently override them.
#[test]
#[cfg(target_arch = "x86_64")]
fn an_open_reports_checksums_in_hardware() {
    let dir = Dir::formatted();
    drop(dir.open());
    let log = fs::read_to_string(dir.path().join("db/LOG")).unwrap();
    assert!(log.contains("Fast CRC32 supported: Supported on x86"), "{log}");
}

#[test]
fn log_state_and_vote_survive_a_reopen() {
    let dir = Dir::formatted();
    let store = dir.open();
    append(&store, 1, 0..=9);
    commit(&store, 5, &puts(&["a", "b"], "1"));
    store.purge(log_id(1, 3)).unwrap();
    store.truncate_after(Some(log_id(1, 7))).unwrap();
    store.save_vote(&Vote::new_committed(4, 2)).unwrap();
    let applied = store.applied().unwrap();
    drop(store);
    let store = dir.open();
    assert_eq!(
        store.log_bounds().unwrap(),
        LogBounds { purged: Some(log_id(1, 3)), last: Some(log_id(1, 7)) }
    );
    assert_eq!(read(&store, 4, 8).len(), 4);
    assert_eq!(live(&store), text(&[("a", "1"), ("b", "1")]));
    assert_eq!(store.applied().unwrap(), applied);
    assert_eq!(store.read_vote().unwrap(), Some(Vote::new_committed(4, 2)));
    append(&store, 4, 8..=8);
    drop(store);
    assert_eq!(read(&dir.open(), 4, 9).len(), 5);
}

#[test]
fn the_group_persists_and_an_unfinished_founding_is_refused() {
    let dir = Dir::formatted();
    let ours = GroupId::from_bytes([1; 16]);
    assert!(dir.open().join_group(ours).unwrap());
    assert_eq!(dir.open().group().get(), ours);

    let new = GroupId::from_bytes([2; 16]);
    let begin = || RocksStore::begin_rebootstrap(dir.path(), &expect(), new, Rebootstrap::Recover);
    drop(begin().unwrap());
    let refused = try_open(dir.path()).err().unwrap().to_string();
    assert!(
        refused.contains("`pi-region recover` did not finish") && refused.contains("Run the command again"),
        "{refused}"
    );
    begin().unwrap().finish_rebootstrap().unwrap();
    assert_eq!(dir.open().group().get(), new);
}

#[test]
fn a_restore_takes_a_node_that_never_joined_and_can_be_repeated_until_it_has_finished() {
    let dir = Dir::formatted();
    let begin = |byte| RocksStore::begin_restore(dir.path(), &expect(), GroupId::from_bytes([byte; 16]));
    let running = dir.open();
    assert!(matches!(begin(1), Err(Error::Locked { .. })));
    drop(running);

    let interrupted = begin(1).unwrap();
    assert!(matches!(begin(2), Err(Error::Locked { .. })));
    append(&interrupted, 1, 0..=3);
    drop(interrupted);
    assert!(matches!(try_open(dir.path()), Err(Error::Unfinished { work: "restore", .. })));

    let store = begin(2).unwrap();
    assert_eq!(store.log_bounds().unwrap().last, None);
    store.finish_rebootstrap().unwrap();
    drop(store);
    assert!(matches!(begin(3), Err(Error::HoldsNode { .. })));
    assert_eq!(dir.open().group().get(), GroupId::from_bytes([2; 16]));
}

#[test]
fn a_restore_refuses_the_data_of_a_member_even_without_a_group_id_or_during_a_recovery() {
    let group = GroupId::from_bytes([1; 16]);
    let is_refused = |dir: &Dir| {
        matches!(RocksStore::begin_restore(dir.path(), &expect(), group), Err(Error::HoldsNode { .. }))
    };

    let with_log = Dir::formatted();
    append(&with_log.open(), 1, 0..=3);
    assert!(is_refused(&with_log));
    assert_eq!(read(&with_log.open(), 0, 4).len(), 4);

    drop(RocksStore::begin_rebootstrap(with_log.path(), &expect(), group, Rebootstrap::Recover).unwrap());
    assert!(is_refused(&with_log));

    let with_state = Dir::formatted();
    commit(&with_state.open(), 5, &puts(&["a"], "1"));
    assert!(is_refused(&with_state));
    assert_eq!(live(&with_state.open()), text(&[("a", "1")]));
}

#[test]
fn a_log_with_a_nonzero_first_index_survives_a_reopen() {
    let dir = Dir::formatted();
    let store = dir.open();
    append(&store, 1, 4..=6);
    drop(store);
    let store = dir.open();
    assert_eq!(read(&store, 4, 7).len(), 3);
    commit(&store, 20, &Default::default());
    store.purge(log_id(1, 20)).unwrap();
    drop(store);
    let store = dir.open();
    append(&store, 2, 21..=22);
    drop(store);
    assert_eq!(read(&dir.open(), 21, 23), [(2, 21), (2, 22)]);
}

#[test]
fn after_a_restart_the_state_is_the_current_snapshot() {
    let dir = Dir::formatted();
    let store = dir.open();
    append(&store, 1, 0..=5);
    commit(&store, 3, &puts(&["a"], "1"));
    store.publish(store.freeze().unwrap()).unwrap();
    store.purge(log_id(1, 3)).unwrap();
    commit(&store, 4, &puts(&["a"], "2"));
    drop(store);
    let store = dir.open();
    let current = store.current().unwrap().unwrap();
    assert_eq!(current.meta().last_log_id, Some(log_id(1, 4)));
    commit(&store, 5, &puts(&["a"], "3"));
    assert_eq!(pairs(&*current), text(&[("a", "2")]));
}

#[test]
fn only_the_installed_state_survives_a_reopen() {
    let source = Dir::formatted();
    let sender = source.open();
    commit(&sender, 9, &puts(&["b", "c"], "x"));
    let dir = Dir::formatted();
    let store = dir.open();
    append(&store, 1, 0..=2);
    commit(&store, 1, &puts(&["a"], "1"));
    let small = send(&*sender.freeze().unwrap(), &store).unwrap();
    store.install(small).unwrap();
    drop(store);
    let store = dir.open();
    assert_eq!(live(&store), text(&[("b", "x"), ("c", "x")]));
    assert_eq!(store.applied().unwrap(), sender.applied().unwrap());
    assert_eq!(read(&store, 0, 3).len(), 3);
    drop(store);
    let names = rocksdb::DB::list_cf(&rocksdb::Options::default(), dir.path().join("db")).unwrap();
    assert_eq!(names, ["default", "log", "meta", "state-2"]);
}

/// The state also fills several memtables of the default size.
#[test]
#[ignore = "slow"]
fn a_large_snapshot_is_split_into_several_files() {
    let (source, target) = (Dir::formatted(), Dir::formatted());
    let sender = source.open();
    let store = target.open();
    let value = "x".repeat(512 << 10);
    for index in 1..=Options::default().snapshot_file_bytes as u64 / value.len() as u64 + 8 {
        commit(&sender, index, &puts(&[&format!("{index:05}")], &value));
    }
    let received = send(&*sender.freeze().unwrap(), &store).unwrap();
    let files = fs::read_dir(received.dir.as_ref().unwrap()).unwrap().count();
    assert_eq!(files, 2);
    store.install(received).unwrap();
    assert_eq!(store.freeze().unwrap().totals().unwrap(), sender.freeze().unwrap().totals().unwrap());
}

#[test]
fn the_directory_is_locked_until_the_last_reader_is_dropped() {
    let dir = Dir::formatted();
    let store = dir.open();
    let open_without_waiting = || RocksStore::open(dir.path(), &expect(), Options::default());
    let message = open_without_waiting().err().unwrap();
    assert!(matches!(&message, Error::Locked { .. }), "{message}");
    let reader = store.reader();
    drop(store);
    assert!(matches!(open_without_waiting(), Err(Error::Locked { .. })));
    assert_eq!(reader.get(b"a").unwrap(), None);
    drop(reader);
    dir.open();
}

#[test]
fn foreign_wiped_and_nonempty_directories_are_refused() {
    let dir = Dir::formatted();
    let other = Expect { node_id: 4, ..expect() };
    let refused = RocksStore::open(dir.path(), &other, Options::default()).err().unwrap();
    assert!(matches!(refused, Error::ForeignMarker { .. }));
    assert!(matches!(RocksStore::format(dir.path(), &marker()), Err(Error::HoldsNode { .. })));
    let wiped = tempfile::tempdir().unwrap();
    assert!(matches!(try_open(wiped.path()), Err(Error::NoMarker { .. })));
    assert_eq!(fs::read_dir(wiped.path()).unwrap().count(), 0, "a refused directory is left as it was");
    fs::write(wiped.path().join("precious"), "").unwrap();
    let refused = RocksStore::format(wiped.path(), &marker()).err().unwrap().to_string();
    assert!(refused.contains("precious"), "{refused}");
    assert_eq!(fs::read_dir(wiped.path()).unwrap().count(), 1);
}

#[test]
fn a_missing_or_foreign_database_is_refused() {
    let (dir, other) = (Dir::formatted(), Dir::formatted());
    let db = dir.path().join("db");
    fs::remove_dir_all(&db).unwrap();
    assert!(matches!(try_open(dir.path()), Err(Error::Rocks { .. })));
    assert!(!db.join("CURRENT").exists(), "an open never makes a database");
    let _ = fs::remove_dir_all(&db);
    fs::rename(other.path().join("db"), &db).unwrap();
    assert!(matches!(try_open(dir.path()), Err(Error::Mixed { .. })));
}

#[test]
fn a_rolled_back_database_is_refused() {
    let dir = Dir::formatted();
    let store = dir.open();
    store.save_vote(&Vote::new(3, 1)).unwrap();
    append(&store, 3, 0..=9);
    drop(store);
    let old = dir.copy();
    let store = dir.open();
    store.save_vote(&Vote::new(4, 2)).unwrap();
    drop(store);
    roll_back_database(&old, &dir);
    let refused = try_open(dir.path()).err().unwrap();
    assert!(matches!(&refused, Error::BelowHighWater { .. }), "{refused}");
    let message = refused.to_string();
    assert!(message.contains("high-water") && message.contains("replace-node"), "{message}");

    let dir = old.copy();
    let store = dir.open();
    append(&store, 3, 10..=12);
    drop(store);
    roll_back_database(&old, &dir);
    assert!(matches!(try_open(dir.path()), Err(Error::BelowHighWater { .. })));
}

/// Replaces only the `db` subdirectory by an older copy.
fn roll_back_database(old: &Dir, dir: &Dir) {
    let copy = old.copy();
    fs::remove_dir_all(dir.path().join("db")).unwrap();
    fs::rename(copy.path().join("db"), dir.path().join("db")).unwrap();
}

#[test]
fn truncations_and_purges_pass_the_high_water_check() {
    let dir = Dir::formatted();
    let store = dir.open();
    append(&store, 1, 0..=5_000);
    store.truncate_after(Some(log_id(1, 10))).unwrap();
    drop(store);
    let store = dir.open();
    append(&store, 2, 11..=5_000);
    store.commit(&Default::default(), log_id(3, 50), &Default::default()).unwrap();
    store.purge(log_id(3, 50)).unwrap();
    drop(store);
    let store = dir.open();
    assert_eq!(store.log_bounds().unwrap().last, Some(log_id(3, 50)));
    append(&store, 3, 51..=52);
    store.truncate_after(None).unwrap();
    drop(store);
    assert_eq!(dir.open().log_bounds().unwrap().last, Some(log_id(3, 50)));
}

#[test]
fn only_durable_operations_sync() {
    let dir = Dir::formatted();
    let store = dir.open();
    let syncs = |work: &dyn Fn()| {
        let before = store.wal_syncs();
        work();
        store.wal_syncs() - before
    };
    assert_eq!(syncs(&|| append(&store, 1, 0..=9)), 1, "append");
    assert_eq!(syncs(&|| store.save_vote(&Vote::new(1, 1)).unwrap()), 1, "vote");
    assert_eq!(syncs(&|| store.truncate_after(Some(log_id(1, 8))).unwrap()), 1, "truncate");
    assert_eq!(syncs(&|| commit(&store, 5, &puts(&["a"], "1"))), 0, "commit");
    assert_eq!(syncs(&|| store.purge(log_id(1, 3)).unwrap()), 0, "purge");
    assert_eq!(syncs(&|| store.publish(store.freeze().unwrap()).unwrap()), 1, "publish");
    assert!(
        syncs(&|| store.install(send(&*store.freeze().unwrap(), &store).unwrap()).unwrap()) >= 1,
        "install"
    );
}

#[test]
fn stats_report_pinned_views_and_memtable_size() {
    let dir = Dir::formatted();
    let store = dir.open();
    let before = store.stats().unwrap();
    commit(&store, 1, &puts(&["a"], &"x".repeat(100_000)));
    let view = store.freeze().unwrap();
    let during = store.stats().unwrap();
    assert_eq!(during.pinned_views, before.pinned_views + 1);
    assert!(during.memtable_bytes >= before.memtable_bytes + 100_000, "{before:?} {during:?}");
    drop(view);
    assert_eq!(store.stats().unwrap().pinned_views, before.pinned_views);
}

fn shell(dir: &Dir, line: &str) {
    let status = std::process::Command::new("sh").args(["-c", line]).current_dir(dir.path()).status();
    assert!(status.unwrap().success(), "{line}");
}

#[test]
fn a_deleted_or_rotated_write_ahead_log_is_saved_from_memory() {
    for change in
        ["rm db/*.log", "truncate -s 0 db/*.log", "for f in db/*.log; do mv $f $f.1; touch $f; done"]
    {
        let dir = Dir::formatted();
        let store = dir.open();
        append(&store, 1, 0..=9);
        commit(&store, 5, &puts(&["a"], "1"));
        assert_eq!(store.check_files().unwrap(), None);

        shell(&dir, change);
        store.save_vote(&Vote::new_committed(4, 2)).unwrap();
        assert_eq!(store.check_files().unwrap(), None, "{change}");
        append(&store, 4, 10..=10);
        drop(store);

        let store = dir.open();
        assert_eq!(read(&store, 0, 11).len(), 11, "{change}");
        assert_eq!(live(&store), text(&[("a", "1")]));
        assert_eq!(store.read_vote().unwrap(), Some(Vote::new_committed(4, 2)));
    }
}

#[test]
fn an_unreadable_write_ahead_log_is_saved_from_memory() {
    // Root can read a file of any mode, but not a directory.
    for replace in ["install -m 0 /dev/null", "mkdir"] {
        let dir = Dir::formatted();
        let store = dir.open();
        append(&store, 1, 0..=9);

        let log = format!("db/{}", dir.files("log")[0].file_name().unwrap().display());
        shell(&dir, &format!("rm {log} && {replace} {log}"));
        assert_eq!(store.check_files().unwrap(), None, "{replace}");
        drop(store);

        shell(&dir, &format!("[ ! -d {log} ] || rmdir {log}"));
        assert_eq!(read(&dir.open(), 0, 10).len(), 10, "{replace}");
    }
}

/// A store with three write-ahead logs. The state has unflushed changes in each.
fn store_with_three_logs(dir: &Dir) -> RocksStore {
    let store = dir.open();
    for (index, key) in (0..).zip(["a", "b", "c"]) {
        store.settle();
        append(&store, 1, index..=index);
        commit(&store, index, &puts(&[key], "1"));
    }
    assert_eq!(dir.files("log").len(), 3);
    store
}

#[test]
fn each_write_ahead_log_that_the_next_start_needs_is_saved() {
    // The log's position, the damage, and whether a check has seen the log before.
    for (position, change, was_seen) in [
        (0, "rm", true),
        (0, "truncate -s 0", true),
        (1, "truncate -s -20", true),
        (2, "truncate -s -20", true),
        (1, "rm", false),
        (2, "rm", false),
        (2, "truncate -s 0", false),
    ] {
        let dir = Dir::formatted();
        let store = store_with_three_logs(&dir);
        if was_seen {
            assert_eq!(store.check_files().unwrap(), None);
        }

        shell(&dir, &format!("{change} db/{}", dir.files("log")[position].file_name().unwrap().display()));
        append(&store, 1, 3..=3);
        assert_eq!(store.check_files().unwrap(), None, "{change} {position}");
        drop(store);

        let store = dir.open();
        assert_eq!((read(&store, 0, 4).len(), live(&store).len()), (4, 3), "{change} {position}");
    }
}

#[test]
fn an_empty_write_ahead_log_is_replaced_before_the_next_write() {
    let dir = Dir::formatted();
    let store = dir.open();
    for _ in 0..2 {
        shell(&dir, "rm db/*.log");
        assert_eq!(store.check_files().unwrap(), None);
    }

    append(&store, 1, 0..=0);
    drop(store);
    assert_eq!(read(&dir.open(), 0, 1).len(), 1);
}

#[test]
fn a_lost_write_ahead_log_is_reported_while_it_cannot_be_saved() {
    let dir = Dir::formatted();
    let store = store_with_three_logs(&dir);
    let oldest = dir.files("log").remove(0);

    store.fail_next_writes();
    fs::remove_file(&oldest).unwrap();
    for _ in 0..2 {
        assert_eq!(store.check_files().unwrap().as_ref(), Some(&oldest));
    }
}

#[test]
fn a_write_ahead_log_that_rocksdb_deletes_is_no_loss() {
    let dir = Dir::formatted();
    let store = dir.open();
    append(&store, 1, 0..=0);
    drop(store);

    let store = dir.open();
    let first = dir.files("log").pop().unwrap();
    append(&store, 1, 1..=1);
    store.settle();
    assert!(!first.exists());

    // A repair would fail, and so be reported.
    store.fail_next_writes();
    assert_eq!(store.check_files().unwrap(), None);
}

#[test]
fn a_file_that_the_next_start_would_lack_is_reported() {
    for (change, lost) in [
        ("rm db/*.sst", ".sst"),
        ("rm db/MANIFEST-*", "MANIFEST-*"),
        ("rm db/CURRENT", "CURRENT"),
        ("rm marker.json", "marker.json"),
        ("rm -r *", "db"),
        ("mv db original && cp -a original db", "db"),
    ] {
        let dir = Dir::formatted();
        let store = dir.open();
        append(&store, 1, 0..=9);
        store.settle();
        assert_eq!(store.check_files().unwrap(), None);

        shell(&dir, change);
        let found = store.check_files().unwrap().unwrap_or_default();
        assert!(found.to_string_lossy().ends_with(lost), "{change}: {found:?}");
    }
}
