//! Simulates power cuts that keep later pages of the write-ahead log and lose earlier ones.
//!
//! Unsynced pages are replaced by zeros. The store must open with all synced data, and its state
//! must match one complete commit.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use pi_raft::store::Store;
use pi_raft::types::Vote;
use pi_state::Read as _;

use super::fixture::{Dir, expect, try_open};
use crate::conformance::{append, commit, live, puts, read, record_of};
use crate::error::Error;
use crate::memory::MemoryStore;
use crate::position::log_id;
use crate::rocks::{Options, RocksStore};

const SECTOR: usize = 512;
const PAGE: usize = 4_096;
const BLOCK: usize = 32 << 10;
/// Value sizes whose length is a two-byte varint, so that a commit's overhead is constant.
const VALUE_LIMITS: Range<usize> = 128..16_384;

fn wal(dir: &Dir) -> PathBuf {
    dir.files("log").pop().unwrap()
}

fn wal_len(dir: &Dir) -> usize {
    fs::metadata(wal(dir)).unwrap().len() as usize
}

/// Replaces a part of the newest write-ahead log by zeros.
fn lose(dir: &Dir, part: Range<usize>) {
    let mut bytes = fs::read(wal(dir)).unwrap();
    let end = part.end.min(bytes.len());
    bytes[part.start..end].fill(0);
    fs::write(wal(dir), bytes).unwrap();
}

/// The content of every file below a directory.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else if !path.file_name().unwrap().to_string_lossy().starts_with("LOG") {
            // A refused open may only add to RocksDB's info logs, which are skipped here.
            found.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    found
}

/// An open store, and the expectations for it after a power cut.
struct Scenario {
    dir: Dir,
    store: RocksStore,
    /// The length of the write-ahead log at the last sync.
    synced: usize,
    /// Where each commit begins in the write-ahead log.
    begins: BTreeMap<u64, usize>,
    states: States,
}

/// The state after each commit, by its position.
type States = BTreeMap<u64, Vec<(String, String)>>;

/// Makes the next commit and returns its index.
fn write(store: &impl Store, states: &mut States, value_bytes: usize) -> u64 {
    let index = states.len() as u64;
    let key = format!("key-{:03}", index % 7);
    commit(store, index, &puts(&[&key], &"x".repeat(value_bytes)));
    states.insert(index, live(store));
    index
}

/// Opens a directory after a power cut. Checks the vote, the log up to entry 9, and that the state
/// matches a commit. Returns that commit's index.
fn check(crashed: &Dir, states: &States, what: &str) -> u64 {
    let store = try_open(crashed.path()).unwrap_or_else(|error| panic!("{what}: {error}"));
    assert_eq!(store.read_vote().unwrap(), Some(Vote::new(2, 1)), "{what}");
    let last = store.log_bounds().unwrap().last.unwrap();
    assert!(last.index >= 9, "{what}: the log ends at {}", last.index);
    assert_eq!(read(&store, 0, last.index + 1).len() as u64, last.index + 1, "{what}");
    let applied = store.applied().unwrap().0.map_or(0, |applied| applied.index);
    assert!(states[&applied] == live(&store), "{what}: the state is not that of commit {applied}");
    applied
}

impl Scenario {
    /// Ten entries and a vote, synced.
    fn new() -> Self {
        let dir = Dir::formatted();
        let store = dir.open();
        append(&store, 1, 0..=9);
        store.save_vote(&Vote::new(2, 1)).unwrap();
        let synced = wal_len(&dir);
        Scenario { dir, store, synced, begins: BTreeMap::new(), states: [(0, Vec::new())].into() }
    }

    fn commit(&mut self, value_bytes: usize) {
        let begins = wal_len(&self.dir);
        let index = write(&self.store, &mut self.states, value_bytes);
        self.begins.insert(index, begins);
    }

    /// Commits until the write-ahead log ends at a block boundary.
    fn fill_block(&mut self) {
        // The first commit is larger, because it also stores the membership.
        self.commit(1_000);
        let before = wal_len(&self.dir);
        self.commit(1_000);
        let overhead = wal_len(&self.dir) - before - 1_000;
        loop {
            let left = BLOCK - wal_len(&self.dir) % BLOCK;
            if VALUE_LIMITS.contains(&left.saturating_sub(overhead)) {
                self.commit(left - overhead);
                assert_eq!(wal_len(&self.dir) % BLOCK, 0);
                return;
            }
            self.commit(1_000);
        }
    }

    /// Zeroes ranges in a copy of the write-ahead log, checks it and returns the applied index.
    fn lose(&self, lost: &[Range<usize>]) -> u64 {
        let crashed = self.dir.copy();
        lost.iter().for_each(|part| lose(&crashed, part.clone()));
        check(&crashed, &self.states, &format!("synced up to {}, lost {lost:?}", self.synced))
    }

    fn lose_one(&self, lost: Range<usize>) -> u64 {
        self.lose(&[lost])
    }

    /// The unsynced part of the write-ahead log, split into pages.
    fn pages(&self) -> Vec<Range<usize>> {
        let end = wal_len(&self.dir);
        let first = self.synced..self.synced.next_multiple_of(PAGE).min(end);
        let others = (first.end..end).step_by(PAGE).map(|page| page..(page + PAGE).min(end));
        std::iter::once(first).chain(others).filter(|page| !page.is_empty()).collect()
    }
}

/// Without the repair, RocksDB would silently skip the lost commit and replay the next block.
#[test]
fn replay_stops_at_a_hole_that_ends_at_a_block_boundary() {
    let mut scenario = Scenario::new();
    scenario.fill_block();
    let (lost, begins) = scenario.begins.pop_last().unwrap();
    let block_end = wal_len(&scenario.dir);
    scenario.commit(1_000);
    scenario.commit(1_000);
    assert_eq!(scenario.lose_one(begins..block_end), lost - 1);
}

#[test]
fn a_store_opens_after_a_record_lost_its_first_fragment() {
    let mut scenario = Scenario::new();
    scenario.fill_block();
    let end = wal_len(&scenario.dir);
    // The third of these commits crosses a block boundary.
    scenario.commit(16_000);
    scenario.commit(15_000);
    let crossing = wal_len(&scenario.dir);
    scenario.commit(5_000);
    assert!(crossing < end + BLOCK && wal_len(&scenario.dir) > end + BLOCK);
    assert_eq!(scenario.lose_one(crossing..end + BLOCK), scenario.states.len() as u64 - 2);
}

#[test]
fn losing_any_unsynced_pages_leaves_a_complete_commit() {
    for sizes in [&[100, 100, 9_000, 100, 3_000][..], &[5_000, 200, 200, 200, 200, 8_000]] {
        let mut scenario = Scenario::new();
        sizes.iter().for_each(|size| scenario.commit(*size));
        let pages = scenario.pages();
        assert!((4..=6).contains(&pages.len()), "{pages:?}");
        let mut found = std::collections::BTreeSet::new();
        for lost in 0..1_u32 << pages.len() {
            let lost = pages.iter().enumerate().filter(|(at, _)| lost & 1 << at != 0);
            let lost: Vec<Range<usize>> = lost.map(|(_, page)| page.clone()).collect();
            found.insert(scenario.lose(&lost));
        }
        assert!(found.len() > 2 && found.contains(&0), "{found:?}");
        assert_eq!(scenario.lose(&[]), sizes.len() as u64);
    }
}

#[test]
fn lost_sectors_around_the_end_of_a_block_are_holes() {
    let mut scenario = Scenario::new();
    scenario.fill_block();
    let block_end = wal_len(&scenario.dir);
    // After the boundary come a small record and one that crosses into the following block.
    scenario.commit(300);
    scenario.commit(40_000);
    scenario.commit(300);
    let sectors = (block_end - 4 * SECTOR..block_end + 4 * SECTOR).step_by(SECTOR);
    let next_block = (block_end + BLOCK - 2 * SECTOR..block_end + BLOCK + 2 * SECTOR).step_by(SECTOR);
    for sector in sectors.chain(next_block) {
        let found = scenario.lose_one(sector..sector + SECTOR);
        assert!(found < scenario.states.len() as u64 - 1, "sector {sector}");
    }
}

#[test]
fn a_log_that_lost_pages_and_its_end_opens() {
    let mut scenario = Scenario::new();
    [100, 9_000, 100, 100].iter().for_each(|size| scenario.commit(*size));
    let pages = scenario.pages();
    for len in (scenario.synced..=wal_len(&scenario.dir)).step_by(701) {
        for page in &pages {
            let crashed = scenario.dir.copy();
            lose(&crashed, page.clone());
            fs::File::options().write(true).open(wal(&crashed)).unwrap().set_len(len as u64).unwrap();
            check(&crashed, &scenario.states, &format!("lost {page:?} and cut to {len}"));
        }
    }
}

/// Entries that were being appended were never acknowledged, so they may or may not survive.
#[test]
fn a_hole_before_an_unfinished_append_is_truncated() {
    let mut scenario = Scenario::new();
    scenario.commit(6_000);
    let before = wal_len(&scenario.dir);
    scenario.store.append(&[record_of(2, 10, 6_000), record_of(2, 11, 6_000)]).unwrap();
    for page in scenario.pages() {
        scenario.lose_one(page);
    }
    assert_eq!(scenario.lose_one(scenario.synced..before), 0);
    assert_eq!(scenario.lose_one(before..wal_len(&scenario.dir)), 1);
}

/// Asserts that the open fails, names the remedy and changes no file.
fn refused(crashed: &Dir, what: &str) -> Error {
    let before = files(crashed.path());
    let error = try_open(crashed.path()).err().unwrap_or_else(|| panic!("{what}: it opened"));
    assert!(error.to_string().contains("pi cluster replace-node"), "{what}: {error}");
    assert!(files(crashed.path()) == before, "{what}: a refused open changed something");
    error
}

#[test]
fn a_hole_in_synced_data_is_refused_without_changes() {
    let scenario = Scenario::new();
    let mut ends = vec![wal_len(&scenario.dir)];
    for index in 10..30 {
        scenario.store.append(&[record_of(2, index, 1_000)]).unwrap();
        ends.push(wal_len(&scenario.dir));
    }
    // Only the last append may have been unsynced. Its mark proves that the others were synced.
    for pair in ends[..ends.len() - 1].windows(2) {
        let crashed = scenario.dir.copy();
        lose(&crashed, pair[0]..pair[1]);
        refused(&crashed, &format!("lost {pair:?}"));
    }
    let crashed = scenario.dir.copy();
    lose(&crashed, ends[ends.len() - 2]..usize::MAX);
    assert_eq!(try_open(crashed.path()).unwrap().log_bounds().unwrap().last, Some(log_id(2, 28)));
}

/// Commits are not synced, but each records how far the log was synced before it.
#[test]
fn a_later_commit_proves_that_a_lost_append_was_synced() {
    let mut scenario = Scenario::new();
    let before = wal_len(&scenario.dir);
    scenario.store.append(&[record_of(2, 10, 6_000)]).unwrap();
    let after = wal_len(&scenario.dir);
    scenario.commit(100);
    let crashed = scenario.dir.copy();
    lose(&crashed, before..after);
    refused(&crashed, "a synced append");
}

/// RocksDB starts a new log file whenever a memtable is full.
#[test]
fn a_hole_in_an_older_log_that_was_synced_is_refused() {
    let dir = Dir::formatted();
    let small = Options { state_memtable_bytes: 64 << 10, ..Options::default() };
    let store = dir.open_with(&small);
    append(&store, 1, 0..=9);
    for index in 1.. {
        commit(&store, index, &puts(&["a", "b"], &"x".repeat(5_000)));
        if dir.files("log").len() > 2 && dir.files("sst").len() > 2 {
            break;
        }
        assert!(index < 1_000, "RocksDB never started a new log");
    }
    append(&store, 1, 10..=10);
    let image = dir.copy();
    drop(store);
    assert_eq!(image.copy().open().log_bounds().unwrap().last, Some(log_id(1, 10)));
    let oldest = image.files("log").remove(0);
    let len = fs::metadata(&oldest).unwrap().len() as usize;
    for page in [0, len / PAGE / 2, len / PAGE - 1] {
        let crashed = image.copy();
        let path = crashed.files("log").remove(0);
        let mut bytes = fs::read(&path).unwrap();
        bytes[page * PAGE..(page + 1) * PAGE].fill(0);
        fs::write(&path, bytes).unwrap();
        refused(&crashed, &format!("lost page {page} of {}", path.display()));
    }
    let crashed = image.copy();
    fs::File::options()
        .write(true)
        .open(crashed.files("log").remove(0))
        .unwrap()
        .set_len(len as u64 / 2)
        .unwrap();
    refused(&crashed, "an older log was cut");
}

/// RocksDB may start a new log file at any time. The old one can then lose its end and look intact.
#[test]
fn replay_stops_at_an_older_log_that_lost_its_end() {
    let mut scenario = Scenario::new();
    [300, 5_000, 300, 300].iter().for_each(|size| scenario.commit(*size));
    // Within the first block, records can be moved to another file without being re-encoded.
    let bytes = fs::read(wal(&scenario.dir)).unwrap();
    assert!(bytes.len() < BLOCK);
    for (next, begins) in scenario.begins.clone() {
        let split = scenario.dir.copy();
        let older = wal(&split);
        fs::write(&older, &bytes[..begins]).unwrap();
        fs::write(older.with_file_name("000100.log"), &bytes[begins..]).unwrap();
        assert_eq!(check(&split.copy(), &scenario.states, "two logs"), 4);
        for (lost, begins) in scenario.begins.range(..next) {
            let cut = split.copy();
            fs::write(cut.files("log").remove(0), &bytes[..*begins]).unwrap();
            assert_eq!(check(&cut, &scenario.states, "an older log without its end"), lost - 1);
        }
    }
}

#[test]
fn read_only_replays_up_to_the_hole_without_changes() {
    let mut scenario = Scenario::new();
    scenario.fill_block();
    let (lost, begins) = scenario.begins.pop_last().unwrap();
    let block_end = wal_len(&scenario.dir);
    scenario.commit(1_000);
    scenario.commit(9_000);
    let crashed = scenario.dir.copy();
    lose(&crashed, begins..block_end);
    let before = files(crashed.path());
    let state = RocksStore::read_only(crashed.path(), &expect()).unwrap();
    let expected = &scenario.states[&(lost - 1)];
    for key in 0..7 {
        let key = format!("key-{key:03}");
        let value = expected.iter().find(|(found, _)| *found == key).map(|(_, value)| value.as_bytes());
        assert_eq!(state.get(key.as_bytes()).unwrap().as_deref(), value, "{key}");
    }
    assert!(files(crashed.path()) == before, "something was written");
}

/// Batches of this older build have no synced mark.
#[test]
fn data_of_a_released_build_opens_after_losing_unsynced_pages() {
    const SYNCED: usize = 465;
    let released = Dir::copy_of(
        &Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("tests/released/457dba7"),
    );
    let (memory, mut states) = (MemoryStore::new(), States::from([(0, Vec::new())]));
    [100, 5_000, 100].iter().for_each(|size| _ = write(&memory, &mut states, *size));
    assert_eq!(check(&released.copy(), &states, "whole"), 3);
    let len = wal_len(&released);
    for from in std::iter::once(SYNCED).chain((SECTOR..len).step_by(SECTOR)) {
        for to in [(from + 1).next_multiple_of(SECTOR), (from + 1).next_multiple_of(PAGE), len] {
            let crashed = released.copy();
            lose(&crashed, from..to);
            assert!(check(&crashed, &states, &format!("lost {from}..{to}")) < 3);
        }
    }
}

/// A flushed log is deleted only a little later, and may never have been fully synced.
#[test]
fn a_hole_in_a_flushed_log_is_ignored() {
    let mut scenario = Scenario::new();
    [300, 9_000, 300].iter().for_each(|size| scenario.commit(*size));
    let old = wal(&scenario.dir);
    let dir = scenario.dir.copy();
    let store = dir.open();
    assert_ne!(wal(&dir).file_name(), old.file_name());
    append(&store, 2, 10..=12);
    let crashed = dir.copy();
    drop(store);
    fs::copy(&old, crashed.path().join("db").join(old.file_name().unwrap())).unwrap();
    assert_eq!(check(&crashed.copy(), &scenario.states, "without a hole"), 3);
    let path = crashed.files("log").remove(0);
    let mut bytes = fs::read(&path).unwrap();
    bytes[PAGE..2 * PAGE].fill(0);
    fs::write(&path, bytes).unwrap();
    assert_eq!(check(&crashed.copy(), &scenario.states, "with a hole"), 3);
    assert_eq!(crashed.open().log_bounds().unwrap().last, Some(log_id(2, 12)));
}
