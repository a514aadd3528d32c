//! Opens a store on a file system that is really full, with and without reserved space.

use pi_raft::store::Store;
use pi_test_support::tmpfs::Tmpfs;

use super::fixture::{marker, open_database, try_open};
use crate::conformance::{append, commit, puts, read, record_of};
use crate::error::Error;
use crate::files::free_bytes;
use crate::position::log_id;
use crate::rocks::RocksStore;

const MIB: u64 = 1 << 20;

#[test]
fn the_reserve_lets_a_store_open_on_a_full_disk_without_data_loss() {
    let Some(disk) = Tmpfs::of(96) else {
        pi_test_report::skip("mounting a small disk needs root");
        return;
    };
    RocksStore::format(disk.path(), &marker()).unwrap();
    let open = || try_open(disk.path());
    let store = open().unwrap();
    let reserved = || disk.path().join("reserve").metadata().map_or(0, |reserve| reserve.len());
    let before = free_bytes(disk.path()).unwrap();
    store.reserve(48 * MIB).unwrap();
    assert_eq!(before - free_bytes(disk.path()).unwrap(), 48 * MIB);
    store.reserve(32 * MIB).unwrap();
    assert_eq!((before - free_bytes(disk.path()).unwrap(), reserved()), (32 * MIB, 32 * MIB));
    store.reserve(1 << 40).unwrap_err();
    let taken = before - free_bytes(disk.path()).unwrap();
    assert_eq!((taken, reserved()), (32 * MIB, 32 * MIB), "a reserve that cannot grow stays as it is");
    append(&store, 1, 0..=999);
    disk.leave_free(0);
    append(&store, 1, 1_000..=1_099);
    drop(store);

    let store = open().expect("the open releases the reserve");
    assert_eq!(reserved(), 0);
    assert_eq!(store.log_bounds().unwrap().last.map(|last| last.index), Some(1_099));
    assert_eq!(store.read_log(0, 1_100, usize::MAX).unwrap().len(), 1_100);
    drop(store);

    // Without a reserve, the open reports the full disk, and succeeds once there is space.
    disk.leave_free(0);
    let refused = open().err().expect("there is no room to open").to_string();
    assert!(refused.contains("the disk is full. Free up disk space"), "{refused}");
    std::fs::remove_file(disk.path().join("filler")).unwrap();
    assert_eq!(open().unwrap().log_bounds().unwrap().last.map(|last| last.index), Some(1_099));
}

#[test]
fn a_lost_write_ahead_log_on_a_full_disk_is_reported_until_there_is_space_to_save_it() {
    let Some(disk) = Tmpfs::of(96) else {
        pi_test_report::skip("mounting a small disk needs root");
        return;
    };
    RocksStore::format(disk.path(), &marker()).unwrap();
    let store = try_open(disk.path()).unwrap();
    append(&store, 1, 0..=9);

    let mut files = crate::files::list(&disk.path().join("db")).unwrap();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    std::fs::remove_file(&files[0]).unwrap();
    disk.leave_free(0);
    assert_eq!(store.check_files().unwrap().as_ref(), Some(&files[0]));

    std::fs::remove_file(disk.path().join("filler")).unwrap();
    assert_eq!(store.check_files().unwrap(), None);
    drop(store);
    assert_eq!(read(&try_open(disk.path()).unwrap(), 0, 10).len(), 10);
}

#[test]
fn a_log_of_an_earlier_release_is_rewritten_only_if_the_space_suffices() {
    let Some(disk) = Tmpfs::of(128) else {
        pi_test_report::skip("mounting a small disk needs root");
        return;
    };
    RocksStore::format(disk.path(), &marker()).unwrap();
    let open = || try_open(disk.path());

    // The log keeps 30 of its 40 MiB.
    let store = open().unwrap();
    let records: Vec<_> = (0..640).map(|index| record_of(1, index, 64 << 10)).collect();
    store.append(&records).unwrap();
    store.settle();
    commit(&store, 639, &puts(&["a"], "1"));
    store.purge(log_id(1, 159)).unwrap();
    drop(store);

    // 0.1.0 and 0.2.0 leave the purge in a newer file, which overlaps those with the records.
    let mut universal = rocksdb::Options::default();
    universal.set_compaction_style(rocksdb::DBCompactionStyle::Universal);
    universal.set_disable_auto_compactions(true);
    drop(open_database(disk.path(), universal));

    disk.leave_free(10 * MIB);
    let Err(Error::NoSpaceToRewrite { needed_mib, free_mib, .. }) = open() else {
        panic!("the store must refuse to open");
    };
    assert!((30..=36).contains(&needed_mib) && free_mib <= 10, "{needed_mib} needed, {free_mib} free");

    // The named space suffices, even if the node takes all that is left right after the open.
    disk.leave_free((needed_mib + 10 - free_mib) * MIB);
    let store = open().unwrap();
    disk.leave_free(8 * MIB);
    append(&store, 1, 640..=640);
    store.settle();
    assert_eq!(read(&store, 160, 641), (160..641).map(|index| (1, index)).collect::<Vec<_>>());
}
