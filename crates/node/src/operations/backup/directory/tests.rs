//! Tests which files of a shared directory a node takes for its own.

use pi_raft::store::Store as _;
use pi_storage::memory::MemoryStore;

use super::super::file::{Confirmation, Origin, write};
use super::*;

/// 2026-12-17T09:30:00Z.
const TIME_MS: i64 = 1_797_499_800_000;

/// Node 1 of region eu-west1 of cluster pi, in the Raft group `group`.
fn directory(path: &Path, group: u8) -> Directory {
    let identity =
        Identity { cluster: "pi".parse().unwrap(), region: "eu-west1".parse().unwrap(), node_id: 1 };
    Directory { path: path.to_owned(), identity, group: GroupId::from_bytes([group; 16]) }
}

fn write_at(path: PathBuf, node: &Directory, time_ms: i64, confirmation: Confirmation) -> PathBuf {
    let origin = Origin { identity: &node.identity, group: node.group, time_ms, confirmation };
    write(&*MemoryStore::new().freeze().unwrap(), &origin, &mut File::create(&path).unwrap()).unwrap();
    path
}

fn take(node: &Directory, second: i64) -> PathBuf {
    let time_ms = TIME_MS + 1_000 * second;
    write_at(node.finished(time_ms), node, time_ms, Confirmation::Confirmed)
}

/// Writes a backup with the name and the header of release 0.6.2.
fn take_as_earlier_release(node: &Directory, second: i64) -> PathBuf {
    let path = node.path.join(format!("eu-west1-node1-20261217T0930{second:02}.000Z.pibackup"));
    write_at(path, node, TIME_MS + 1_000 * second, Confirmation::Unknown)
}

fn last_second(node: &Directory) -> Option<i64> {
    node.last(TIME_MS + 60_000, None).unwrap().map(|last| (last.about.time_ms - TIME_MS) / 1_000)
}

#[test]
fn two_installations_with_the_same_names_never_write_the_same_file() {
    let [own, other] = [0xab, 0xcd].map(|group| directory(Path::new("/share"), group));

    let name = "/share/eu-west1-node1-20261217T093000.123Z-abababababab.pibackup";
    assert_eq!(own.finished(TIME_MS + 123), Path::new(name));
    assert_ne!(own.finished(TIME_MS), other.finished(TIME_MS));
    assert_ne!(own.unfinished(), other.unfinished());
}

/// The other group is another installation, or this region before a restore.
#[test]
fn a_node_counts_and_deletes_only_the_backups_of_its_own_raft_group() {
    let share = tempfile::tempdir().unwrap();
    let [own, other] = [1, 2].map(|group| directory(share.path(), group));
    let others = [take_as_earlier_release(&other, 0), take_as_earlier_release(&other, 8), take(&other, 9)];
    assert_eq!(last_second(&own), None);
    assert!(own.surplus(1).unwrap().is_empty());

    let oldest = take_as_earlier_release(&own, 1);
    assert_eq!(last_second(&own), Some(1));
    let [older, newest] = [2, 3].map(|second| take(&own, second));
    assert_eq!((last_second(&own), last_second(&other)), (Some(3), Some(9)));

    assert!(own.surplus(4).unwrap().is_empty());
    assert_eq!(own.surplus(3).unwrap(), std::slice::from_ref(&oldest));
    assert_eq!(own.surplus(1).unwrap(), [newest, older, oldest]);
    assert!(other.surplus(1).unwrap().iter().rev().eq(&others));
}

#[test]
fn a_file_of_unknown_origin_is_kept_and_does_not_count() {
    let share = tempfile::tempdir().unwrap();
    let own = directory(share.path(), 1);

    fs::write(take(&own, 1), "").unwrap();
    fs::write(take_as_earlier_release(&own, 2), "pibackup of a later format").unwrap();
    fs::create_dir(own.finished(TIME_MS + 3_000)).unwrap();
    fs::rename(take(&directory(share.path(), 2), 4), own.finished(TIME_MS + 4_000)).unwrap();
    for name in [
        "eu-west1-node1-unfinished",
        "eu-west1-node1-yesterday.pibackup",
        "eu-west1-node1-20261217T093000.000Z-keep.pibackup",
        "eu-west1-node12-20261217T093000.000Z.pibackup",
    ] {
        fs::rename(take(&own, 5), share.path().join(name)).unwrap();
    }

    assert_eq!(last_second(&own), None);
    assert!(own.surplus(1).unwrap().is_empty());
}

#[test]
fn a_known_backup_stays_the_last_one_if_it_is_encrypted_in_place_but_not_if_it_is_deleted() {
    let share = tempfile::tempdir().unwrap();
    let own = directory(share.path(), 1);
    let [older, newest] = [1, 2].map(|second| take(&own, second));
    let known = own.last(TIME_MS + 60_000, None).unwrap();
    let last_path = || own.last(TIME_MS + 60_000, known.as_ref()).unwrap().unwrap().path;

    fs::write(&newest, "encrypted").unwrap();
    assert_eq!(last_path(), newest);

    fs::remove_file(&newest).unwrap();
    assert_eq!(last_path(), older);
}

#[test]
fn a_backup_with_a_date_in_the_future_is_not_the_last_one() {
    let share = tempfile::tempdir().unwrap();
    let own = directory(share.path(), 1);
    take(&own, 1);
    take(&own, 61);

    assert_eq!(last_second(&own), Some(1));
}
