//! Wraps the open RocksDB: column families, meta values, writes and syncs, and live state reads.
//!
//! Every write to a formatted store must use [`Database::write`], which records how much was
//! synced. After a power cut, `wal.rs` uses that to detect synced data that the disk has lost.

use std::fmt::Display;
use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{RecursiveRwLock, RecursiveRwLockReadGuard};
use pi_state::{Fatal, Read, Visit};
use rocksdb::{BoundColumnFamily, DBRawIteratorWithThreadMode, ReadOptions, WriteBatch};
use uuid::Uuid;

use super::options::{META, Setup, state_name};
use super::wal::put_synced;
use crate::error::{Error, Result};
use crate::files::Layout;
use crate::record::{decode_meta, decode_u64, encode_meta};

/// Each installed snapshot gets a new, numbered column family: a *state*. This is the first number.
pub(super) const FIRST_STATE: u64 = 1;

/// RocksDB in the mode that can add and drop column families while it is shared.
pub(super) type Db = rocksdb::DBWithThreadMode<rocksdb::MultiThreaded>;
/// A column family's handle. It stays readable even after RocksDB drops the family.
pub(super) type Family<'a> = Arc<BoundColumnFamily<'a>>;
type Decode<T, E> = fn(&[u8]) -> Result<T, E>;

/// Whether a write waits for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Durability {
    /// The write survives a power cut once the call returns.
    Synced,
    /// The write becomes durable with the next sync of the shared write-ahead log.
    Buffered,
}

/// The keys of the meta column family. Stored on disk: never change one.
pub(crate) mod key {
    pub(crate) const STORE: &str = "store";
    pub(crate) const VOTE: &str = "vote";
    /// The key of the last purged position, and of the checksum that the next record chains from.
    pub(crate) const PURGED: &str = "purged";
    /// The first index of a log that was never purged.
    pub(crate) const START: &str = "start";
    /// The number of the current state.
    pub(crate) const STATE: &str = "state";
    pub(crate) const APPLIED: &str = "applied";
    pub(crate) const MEMBERSHIP: &str = "membership";
}

/// An open database, shared by the store, its readers and its views. Dropping the last of them
/// closes it and unlocks the directory.
pub(super) struct Database {
    pub(super) db: Db,
    pub(super) setup: Setup,
    pub(super) layout: Layout,
    /// The number of the current state. Write-locked during a switch, so that no view combines the
    /// old column family with the new meta values.
    state: RecursiveRwLock<u64>,
    /// The error of the first failed write, with its cause. All later writes are refused.
    poisoned: OnceLock<String>,
    /// The highest RocksDB sequence number that is known to be durable.
    synced: AtomicU64,
    /// Dropped last, so that the directory stays locked until the database is closed.
    _lock: Option<File>,
}

impl Database {
    pub(super) fn new(db: Db, setup: Setup, layout: &Layout, lock: Option<File>) -> Self {
        let state = RecursiveRwLock::new(FIRST_STATE);
        let poisoned = OnceLock::new();
        // RocksDB flushes the replayed data when it opens, so everything is durable.
        let synced = AtomicU64::new(db.latest_sequence_number());
        Database { db, setup, layout: layout.clone(), state, poisoned, synced, _lock: lock }
    }

    /// Checks that an existing database belongs to `store`, and finds its current state.
    pub(super) fn load(self, store: Uuid) -> Result<Self> {
        let found = self.meta(key::STORE, |value| Ok::<_, Error>(Uuid::from_slice(value)))?;
        let found = found.ok_or_else(|| damaged(key::STORE, "the record is missing"))?;
        if found != Ok(store) {
            let found = found.map_or_else(|error| error.to_string(), |found| found.to_string());
            return Err(Error::Mixed { path: self.layout.db.clone(), found, expected: store.to_string() });
        }
        let state = self.meta(key::STATE, decode_u64)?;
        *self.state.write() = state.ok_or_else(|| damaged(key::STATE, "the record is missing"))?;
        self.state_family()?;
        Ok(self)
    }

    /// A function for `map_err` that adds the action and this database's path to a RocksDB error.
    pub(super) fn failed_to(&self, action: &'static str) -> impl Fn(rocksdb::Error) -> Error + Copy {
        failed_to(action, &self.layout.db)
    }

    pub(super) fn family(&self, name: &str) -> Result<Family<'_>> {
        self.db.cf_handle(name).ok_or_else(|| {
            Error::corrupt(self.layout.db.display(), format!("the RocksDB column family {name} is missing"))
        })
    }

    /// The current state's column family. Holds no lock, so a scan's callback may start a read.
    pub(super) fn state_family(&self) -> Result<Family<'_>> {
        let number = self.state_number();
        self.family(&state_name(*number))
    }

    /// The number of the current state. No other state becomes current while the guard lives.
    pub(super) fn state_number(&self) -> RecursiveRwLockReadGuard<'_, u64> {
        self.state.read()
    }

    /// Durably writes the batch that makes state `number` current. The lock keeps readers from
    /// taking a view (a consistent picture of the state) during the write.
    pub(super) fn switch_state(&self, number: u64, batch: WriteBatch) -> Result<()> {
        let mut state = self.state.write();
        self.write("switch to the data of the received snapshot", batch, Durability::Synced)?;
        *state = number;
        Ok(())
    }

    /// Writes a batch. After a failure all writes are refused: the disk's content is unknown, and a
    /// later successful sync would prove nothing about the failed one.
    pub(super) fn write(&self, action: &'static str, mut batch: WriteBatch, mode: Durability) -> Result<()> {
        self.check_not_poisoned()?;
        put_synced(&mut batch, self.synced.load(Ordering::Acquire));
        // Sync separately. With `set_sync`, RocksDB syncs inside its writer queue, so the state's
        // unsynced batches would wait for every fsync of the log.
        self.poison_on_error(self.db.write(batch).map_err(self.failed_to(action)))?;
        match mode {
            Durability::Synced => self.sync(),
            Durability::Buffered => Ok(()),
        }
    }

    /// Makes everything written so far durable.
    pub(super) fn sync(&self) -> Result<()> {
        self.check_not_poisoned()?;
        // Read before the sync, which may not cover concurrent writes.
        let written = self.db.latest_sequence_number();
        self.poison_on_error(self.db.flush_wal(true).map_err(self.failed_to("sync the write-ahead log")))?;
        self.synced.fetch_max(written, Ordering::AcqRel);
        Ok(())
    }

    /// Makes all later writes fail if `result` is an error.
    pub(super) fn poison_on_error<T>(&self, result: Result<T>) -> Result<T> {
        result.inspect_err(|error| _ = self.poisoned.set(error.with_cause()))
    }

    fn check_not_poisoned(&self) -> Result<()> {
        match self.poisoned.get() {
            Some(first) => Err(Error::Poisoned { first: first.clone() }),
            None => Ok(()),
        }
    }

    /// Reads the newest meta value, checks its checksum and decodes it.
    pub(super) fn meta<T, E: Display>(&self, key: &str, decode: Decode<T, E>) -> Result<Option<T>> {
        self.meta_at(&ReadOptions::default(), key, decode)
    }

    /// Reads, checks and decodes a meta value of the RocksDB snapshot that `options` names.
    pub(super) fn meta_at<T, E: Display>(
        &self,
        options: &ReadOptions,
        key: &str,
        decode: Decode<T, E>,
    ) -> Result<Option<T>> {
        let stored = self.db.get_pinned_cf_opt(&self.family(META)?, key, options);
        let Some(stored) = stored.map_err(self.failed_to("read a metadata record"))? else { return Ok(None) };
        let value = decode_meta(key, &stored).map_err(|why| damaged(key, why))?;
        decode(value).map(Some).map_err(|why| damaged(key, why))
    }

    /// Puts a meta value into a batch; `None` deletes it.
    pub(super) fn put_meta(&self, batch: &mut WriteBatch, key: &str, value: Option<&[u8]>) -> Result<()> {
        let family = self.family(META)?;
        match value {
            Some(value) => batch.put_cf(&family, key, encode_meta(key, value)),
            None => batch.delete_cf(&family, key),
        }
        Ok(())
    }
}

/// Reads the newest state.
impl Read for Database {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
        let state = self.state_family().map_err(fatal)?;
        Ok(self.db.get_pinned_cf(&state, key).map_err(fatal)?.map(|value| value.to_vec()))
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), Fatal> {
        let state = self.state_family().map_err(fatal)?;
        scan(|options| self.db.raw_iterator_cf_opt(&state, options), from, to, visit)
    }
}

/// Visits `from <= key < to` of an iterator.
pub(super) fn scan<'a>(
    iterator: impl FnOnce(ReadOptions) -> DBRawIteratorWithThreadMode<'a, Db>,
    from: &[u8],
    to: &[u8],
    visit: &mut Visit<'_>,
) -> Result<(), Fatal> {
    if from >= to {
        return Ok(());
    }
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound(to);
    let mut pairs = iterator(options);
    pairs.seek(from);
    while let Some((key, value)) = pairs.item() {
        if visit(key, value)?.is_break() {
            return Ok(());
        }
        pairs.next();
    }
    // An iterator also ends at a read error.
    pairs.status().map_err(fatal)
}

pub(super) fn fatal(error: impl std::error::Error + Send + Sync + 'static) -> Fatal {
    Fatal::Storage(Box::new(error))
}

/// A function for `map_err` that adds the action and the path to a RocksDB error.
pub(super) fn failed_to(action: &'static str, path: &Path) -> impl Fn(rocksdb::Error) -> Error + Copy {
    move |source| Error::Rocks { action, path: path.to_owned(), source }
}

fn damaged(key: &str, why: impl Display) -> Error {
    Error::corrupt(format!("metadata record {key}"), why)
}
