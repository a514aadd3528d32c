//! The high-water file: a record of the acknowledged vote and log end, kept outside RocksDB.
//!
//! If RocksDB silently dropped synced records, the node could vote twice or forget acknowledged
//! entries, and the region could lose data. So `open` refuses a database that is behind this file.
//!
//! **Detected:** every lost vote, because the file is synced before a vote is acknowledged. Also
//! any loss of entries up to the recorded position. That position lags by at most [`LAG_ENTRIES`]
//! entries or the appends of [`LAG_TIME`], and not at all after a clean close.
//!
//! **Not detected:** the loss of only the appends within that lag, which `rocks/wal/` detects if a
//! later write survived. Nor a whole data directory that was restored from an older copy.
//!
//! **Cost:** a `pwrite` and an `fdatasync` (about 0.15 ms) per vote, truncation or expired lag.
//! That is below 0.1 % of the syncs under load.
//!
//! The file is never ahead of the database: it is raised after a sync and lowered before a
//! truncation. Two checksummed slots are written alternately, so a torn write leaves one intact.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut};
use pi_raft::types::{LogId, Vote};
use uuid::Uuid;

use crate::error::{Error, Result};
use crate::files::{Layout, at, sync_dir};
use crate::position::{log_id, show, term};

/// An append updates the file once this many entries are unrecorded.
pub(crate) const LAG_ENTRIES: u64 = 4_096;
/// An append updates the file if the last update is at least this old.
pub(crate) const LAG_TIME: Duration = Duration::from_millis(1_000);

/// Each slot has its own page, so that writing one cannot tear the other.
const SLOT_STRIDE: u64 = 4_096;
const SLOT_BYTES: usize = 80;
const MAGIC: &[u8; 8] = b"PIHIGH01";

/// The vote and the last log entry that this node has acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Watermark {
    pub(crate) vote: Option<Vote>,
    pub(crate) last: Option<LogId>,
}

struct Slot {
    store: Uuid,
    /// Counts the writes to both slots, so the newer slot has the higher number.
    sequence: u64,
    mark: Watermark,
}

#[derive(Debug)]
pub(crate) struct HighWater {
    file: File,
    path: PathBuf,
    store: Uuid,
    sequence: u64,
    recorded: Watermark,
    /// The log's acknowledged end, at or ahead of `recorded.last`.
    log_end: Option<LogId>,
    entries_since: u64,
    written_at: Instant,
}

impl HighWater {
    /// Creates the file of a new store.
    pub(crate) fn create(layout: &Layout, store: Uuid) -> Result<()> {
        let path = &layout.high_water;
        let file = OpenOptions::new().write(true).create_new(true).open(path).map_err(at("create", path))?;
        for sequence in [0, 1] {
            let slot = encode(store, sequence, &Watermark::default());
            file.write_all_at(&slot, sequence * SLOT_STRIDE).map_err(at("write", path))?;
        }
        file.set_len(2 * SLOT_STRIDE).and_then(|()| file.sync_all()).map_err(at("sync", path))?;
        sync_dir(&layout.root)
    }

    /// Opens the file of an existing store.
    pub(crate) fn open(layout: &Layout, store: Uuid) -> Result<Self> {
        let path = layout.high_water.clone();
        let file = OpenOptions::new().read(true).write(true).open(&path).map_err(at("open", &path))?;

        // A crash can damage the slot that was being written, so use the newest valid one.
        let mut newest: Option<Slot> = None;
        for slot in [0, 1] {
            let mut bytes = [0; SLOT_BYTES];
            file.read_exact_at(&mut bytes, slot * SLOT_STRIDE).map_err(at("read", &path))?;
            if let Some(found) = decode(&bytes)
                && newest.as_ref().is_none_or(|newest| newest.sequence < found.sequence)
            {
                newest = Some(found);
            }
        }
        let torn = || {
            Error::corrupt(
                path.display(),
                "the file stores its data twice, and both copies have a wrong checksum",
            )
        };
        let Slot { store: found, sequence, mark: recorded } = newest.ok_or_else(torn)?;
        if found != store {
            return Err(Error::Mixed { path, found: found.to_string(), expected: store.to_string() });
        }

        let log_end = recorded.last;
        let written_at = Instant::now();
        Ok(HighWater { file, path, store, sequence, recorded, log_end, entries_since: 0, written_at })
    }

    pub(crate) fn recorded(&self) -> Watermark {
        self.recorded
    }

    /// The error for a database that is behind the recorded mark.
    pub(crate) fn below(&self, found: Watermark) -> Error {
        let describe = |mark: Watermark| {
            let vote = mark.vote.map_or_else(|| "none".to_owned(), |vote| vote.to_string());
            format!("Raft vote {vote} and last log entry {}", show(mark.last))
        };
        let recorded = describe(self.recorded);
        let found = describe(found);
        Error::BelowHighWater { path: self.path.clone(), recorded, found }
    }

    /// Notes the log's end after an open or a purge. It must not be before the recorded position.
    /// It must be durable in the database, because a close will record it.
    pub(crate) fn set_log_end(&mut self, last: Option<LogId>) {
        self.log_end = last;
    }

    /// Records a vote that the database holds durably.
    pub(crate) fn vote(&mut self, vote: Vote) -> Result<()> {
        self.write(Watermark { vote: Some(vote), last: self.log_end })
    }

    /// Notes a durable append of `entries` entries up to `last`. Writes the file if it lags too
    /// far.
    pub(crate) fn appended(&mut self, last: LogId, entries: u64) -> Result<()> {
        self.log_end = Some(last);
        self.entries_since += entries;
        if self.entries_since >= LAG_ENTRIES || self.written_at.elapsed() >= LAG_TIME {
            self.write(Watermark { last: Some(last), ..self.recorded })?;
        }
        Ok(())
    }

    /// Durably lowers the recorded position. Call it before removing the entries after `last`.
    pub(crate) fn lower(&mut self, last: Option<LogId>) -> Result<()> {
        self.log_end = last;
        if last.map(|last| last.index) < self.recorded.last.map(|last| last.index) {
            self.write(Watermark { last, ..self.recorded })?;
        }
        Ok(())
    }

    fn write(&mut self, mark: Watermark) -> Result<()> {
        self.sequence += 1;
        let slot = encode(self.store, self.sequence, &mark);
        let offset = (self.sequence % 2) * SLOT_STRIDE;
        self.file.write_all_at(&slot, offset).map_err(at("write", &self.path))?;
        self.file.sync_data().map_err(at("sync", &self.path))?;
        self.recorded = mark;
        self.entries_since = 0;
        self.written_at = Instant::now();
        Ok(())
    }
}

impl Drop for HighWater {
    fn drop(&mut self) {
        // An orderly close records the log's end. If that fails, the file lags, which is allowed.
        if self.recorded.last != self.log_end
            && let Err(error) = self.write(Watermark { last: self.log_end, ..self.recorded })
        {
            tracing::warn!(
                %error,
                "cannot save the last Raft log position, which is used to detect data loss at startup"
            );
        }
    }
}

fn encode(store: Uuid, sequence: u64, mark: &Watermark) -> Vec<u8> {
    let mut slot = MAGIC.to_vec();
    slot.put_u64(sequence);
    slot.put_u128(store.as_u128());
    let vote = mark.vote.map_or((0, 0, 0), |vote| {
        (1 + u8::from(vote.committed), vote.leader_id.term, vote.leader_id.voted_for)
    });
    let last = mark.last.map_or((0, 0, 0), |last| (1, term(last), last.index));
    for (kind, first, second) in [vote, last] {
        slot.put_u8(kind);
        slot.put_u64(first);
        slot.put_u64(second);
    }
    slot.resize(SLOT_BYTES - 4, 0);
    slot.put_u32(crc32c::crc32c(&slot));
    slot
}

fn decode(slot: &[u8; SLOT_BYTES]) -> Option<Slot> {
    let (body, crc) = slot.split_at(SLOT_BYTES - 4);
    if crc32c::crc32c(body).to_be_bytes() != *crc {
        return None;
    }
    let mut body = body.strip_prefix(MAGIC)?;
    let sequence = body.get_u64();
    let store = Uuid::from_u128(body.get_u128());
    let vote = match (body.get_u8(), body.get_u64(), body.get_u64()) {
        (0, ..) => None,
        (1, term, node) => Some(Vote::new(term, node)),
        (2, term, node) => Some(Vote::new_committed(term, node)),
        _ => return None,
    };
    let last = match (body.get_u8(), body.get_u64(), body.get_u64()) {
        (0, ..) => None,
        (1, term, index) => Some(log_id(term, index)),
        _ => return None,
    };
    Some(Slot { store, sequence, mark: Watermark { vote, last } })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fresh() -> (tempfile::TempDir, Layout, Uuid) {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::of(dir.path());
        let store = Uuid::from_u128(7);
        HighWater::create(&layout, store).unwrap();
        (dir, layout, store)
    }

    #[test]
    fn votes_are_recorded_immediately_and_appends_within_the_lag() {
        let (_dir, layout, store) = fresh();
        let mut file = HighWater::open(&layout, store).unwrap();
        file.vote(Vote::new_committed(3, 2)).unwrap();
        file.appended(log_id(3, 9), 9).unwrap();
        let read = HighWater::open(&layout, store).unwrap();
        assert_eq!(read.recorded(), Watermark { vote: Some(Vote::new_committed(3, 2)), last: None });
        file.appended(log_id(3, 9 + LAG_ENTRIES), LAG_ENTRIES).unwrap();
        let read = HighWater::open(&layout, store).unwrap();
        assert_eq!(read.recorded().last, Some(log_id(3, 9 + LAG_ENTRIES)));
    }

    #[test]
    fn an_orderly_close_records_the_end_of_the_log() {
        let (_dir, layout, store) = fresh();
        let mut file = HighWater::open(&layout, store).unwrap();
        file.appended(log_id(1, 5), 5).unwrap();
        drop(file);
        assert_eq!(HighWater::open(&layout, store).unwrap().recorded().last, Some(log_id(1, 5)));
    }

    #[test]
    fn lowering_is_durable_before_it_returns() {
        let (_dir, layout, store) = fresh();
        let mut file = HighWater::open(&layout, store).unwrap();
        file.appended(log_id(1, LAG_ENTRIES), LAG_ENTRIES).unwrap();
        file.lower(Some(log_id(1, 5))).unwrap();
        assert_eq!(HighWater::open(&layout, store).unwrap().recorded().last, Some(log_id(1, 5)));
        file.lower(None).unwrap();
        assert_eq!(HighWater::open(&layout, store).unwrap().recorded().last, None);
    }

    #[test]
    fn one_torn_slot_is_tolerated_but_two_are_an_error() {
        let (_dir, layout, store) = fresh();
        let mut file = HighWater::open(&layout, store).unwrap();
        file.vote(Vote::new(1, 1)).unwrap();
        file.vote(Vote::new(2, 1)).unwrap();
        let newest = (file.sequence % 2) * SLOT_STRIDE;
        file.file.write_all_at(&[0xff; 3], newest + 30).unwrap();
        assert_eq!(HighWater::open(&layout, store).unwrap().recorded().vote, Some(Vote::new(1, 1)));
        file.file.write_all_at(&[0xff; 3], SLOT_STRIDE - newest + 30).unwrap();
        assert!(matches!(HighWater::open(&layout, store), Err(Error::Corrupt { .. })));
    }

    #[test]
    fn another_stores_file_is_refused() {
        let (_dir, layout, _) = fresh();
        assert!(matches!(HighWater::open(&layout, Uuid::from_u128(8)), Err(Error::Mixed { .. })));
    }
}
