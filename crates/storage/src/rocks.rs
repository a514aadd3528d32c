//! `pi_raft::store::Store` on RocksDB. Vote, log and state share one database and write-ahead log.
//!
//! This file passes each call to `log.rs` or `state.rs`; `open.rs` formats and opens a directory.
//! `OVERVIEW.md` lists each call's writes and the effect of a crash during it.

mod cleaner;
mod compaction;
mod database;
mod file_check;
mod log;
mod open;
mod options;
mod pinned;
mod read_only;
mod receiver;
mod state;
mod wal;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use pi_raft::store::{LogBounds, LogRecord, ReceivedSnapshot, StateReceiver, StateView, Stats, Store};
use pi_raft::types::{GroupId, JoinedGroup, LogId, StoreId, StoredMembership, Vote};
use pi_state::{Ops, Read};

use crate::error::Result;
use crate::files;
use crate::marker::Marker;
use database::{Database, Family};
use file_check::FileCheck;
use log::Log;
pub use options::Options;
use options::{LOG, META};
use receiver::Receiver;
use state::State;

/// A store on RocksDB. The directory stays locked until it, its readers and its views are dropped.
pub struct RocksStore {
    state: State,
    log: Log,
    database: Arc<Database>,
    /// Notices when another program deletes or replaces a file of the database.
    file_check: Mutex<FileCheck>,
    id: StoreId,
    group: JoinedGroup,
    /// A copy of the marker file, which names the directory's node and Raft group.
    marker: Mutex<Marker>,
    /// Counts snapshot receivers, to name their directories.
    receivers: AtomicU64,
}

impl Store for RocksStore {
    fn id(&self) -> StoreId {
        self.id
    }

    fn group(&self) -> JoinedGroup {
        self.group.clone()
    }

    fn join_group(&self, group: GroupId) -> io::Result<bool> {
        let known = self.group.get();
        if group == GroupId::UNKNOWN || known != GroupId::UNKNOWN {
            return Ok(!group.contradicts(known));
        }
        let mut marker = self.marker.lock();
        if marker.group == GroupId::UNKNOWN {
            marker.group = group;
            self.database.poison_on_error(marker.write(&self.database.layout))?;
        }
        Ok(self.group.set(marker.group) && marker.group == group)
    }

    fn log_bounds(&self) -> io::Result<LogBounds> {
        Ok(self.log.bounds())
    }

    fn append(&self, records: &[LogRecord]) -> io::Result<()> {
        Ok(self.log.append(records)?)
    }

    fn truncate_after(&self, last: Option<LogId>) -> io::Result<()> {
        Ok(self.log.truncate_after(last)?)
    }

    fn purge(&self, upto: LogId) -> io::Result<()> {
        if self.log.bounds().purged.is_none_or(|purged| purged.index < upto.index) {
            self.database.setup.options.purge_limit.check(self.state.position(), upto)?;
        }
        Ok(self.log.purge(upto)?)
    }

    fn read_log(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<LogRecord>> {
        Ok(self.log.read(from, to, bytes_max)?)
    }

    fn save_vote(&self, vote: &Vote) -> io::Result<()> {
        Ok(self.log.save_vote(vote)?)
    }

    fn read_vote(&self) -> io::Result<Option<Vote>> {
        Ok(self.log.vote())
    }

    fn applied(&self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok(self.state.applied())
    }

    fn commit(&self, ops: &Ops, applied: LogId, membership: &StoredMembership) -> io::Result<()> {
        Ok(self.state.commit(ops, applied, membership)?)
    }

    fn reader(&self) -> Arc<dyn Read + Send + Sync> {
        self.database.clone()
    }

    fn snapshot_reader(&self) -> io::Result<Box<dyn Read + Send + Sync>> {
        Ok(Box::new(pinned::pin(&self.database)?))
    }

    fn freeze(&self) -> io::Result<Box<dyn StateView>> {
        Ok(Box::new(self.state.freeze()?))
    }

    fn publish(&self, view: Box<dyn StateView>) -> io::Result<()> {
        Ok(self.state.publish(view)?)
    }

    fn current(&self) -> io::Result<Option<Arc<dyn StateView>>> {
        Ok(self.state.current())
    }

    fn receive(&self) -> io::Result<Box<dyn StateReceiver>> {
        Ok(Box::new(Receiver::new(&self.database, self.receivers.fetch_add(1, Ordering::Relaxed))?))
    }

    fn install(&self, snapshot: ReceivedSnapshot) -> io::Result<()> {
        Ok(self.state.install(snapshot)?)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(files::free_bytes(&self.database.layout.root)?)
    }

    fn check_files(&self) -> io::Result<Option<PathBuf>> {
        Ok(self.file_check.lock().check(&self.database)?)
    }

    fn probe(&self) -> io::Result<()> {
        files::probe(&self.database.layout.lock)
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        Ok(files::reserve_space(&self.database.layout.reserve, bytes)?)
    }

    fn stats(&self) -> io::Result<Stats> {
        let database = &self.database;
        // Use handles and not names. Installing a snapshot drops the state's column family, after
        // which only its handle still works.
        let (log, meta, state) = (database.family(LOG)?, database.family(META)?, database.state_family()?);
        let property = |family: &Family<'_>, name: &str| -> Result<u64> {
            let value = database.db.property_int_value_cf(family, name);
            Ok(value.map_err(database.failed_to("read a database property"))?.unwrap_or(0))
        };
        let sum =
            |name| [&log, &meta, &state].iter().map(|family| property(family, name)).sum::<Result<u64>>();

        Ok(Stats {
            memtable_bytes: sum("rocksdb.cur-size-all-mem-tables")?,
            block_cache_bytes: database.setup.cache.get_usage() as u64,
            table_reader_bytes: sum("rocksdb.estimate-table-readers-mem")?,
            log_file_bytes: property(&log, "rocksdb.total-sst-files-size")?,
            state_file_bytes: property(&state, "rocksdb.total-sst-files-size")?,
            pinned_views: property(&meta, "rocksdb.num-snapshots")?,
        })
    }
}

#[cfg(test)]
impl RocksStore {
    /// How often the write-ahead log was synced since the open.
    pub(crate) fn wal_syncs(&self) -> u64 {
        self.database.setup.db.get_ticker_count(rocksdb::statistics::Ticker::WalFileSynced)
    }

    /// Deletes the log's files up to the index `purged`, as a thread does after a purge.
    pub(crate) fn delete_log_files(&self, purged: u64) -> Result<()> {
        cleaner::delete(&self.database, purged)
    }

    /// Waits until the files of purged records are deleted.
    pub(crate) fn wait_for_cleaner(&self) {
        self.log.wait_for_cleaner();
    }

    /// Writes the log's memtable to a file, and waits for all background work.
    pub(crate) fn settle(&self) {
        self.wait_for_cleaner();
        let (db, log) = (&self.database.db, self.database.family(LOG).expect("an open store has a log"));
        let settled = db.flush_cf(&log).and_then(|()| db.wait_for_compact(&Default::default()));
        settled.expect("a test's disk works");
    }

    /// Makes every later write fail, as a failed sync does.
    pub(crate) fn fail_next_writes(&self) {
        let source = io::Error::other("Read-only file system");
        let error = crate::error::Error::File { action: "sync", path: "file".into(), source };
        let _ = self.database.poison_on_error::<()>(Err(error));
    }
}
