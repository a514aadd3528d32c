//! The storage contract of one node: synchronous, and independent of openraft's traits.
//!
//! [`crate::log::LogStore`] and [`crate::machine::Machine`] adapt any [`Store`] to openraft.
//! `pi-storage` implements it on RocksDB and in memory, and tests both against these rules:
//!
//! 1. A method marked *durable* returns `Ok` only when its write and all earlier ones would survive
//!    a power cut.
//! 2. Writes take effect in call order. A crash leaves a prefix that includes every durable write.
//! 3. The log has no gap between `purged + 1` and `last`, and an entry's index equals its key. A
//!    read that finds a violation fails instead of returning fewer entries.
//! 4. Every error is fatal, except [`TotalsMismatch`] and where a method says so: the caller stops
//!    the process. A failed sync is never retried.
//! 5. One thread at a time writes the log, and another one the state. Any thread may read.
//!
//! The *state* is the state machine's key-value pairs, and the *applied position* is the last log
//! entry that they reflect. A node takes a snapshot with `freeze` and `publish`, and gets it from
//! `current` to send it. The peer stages it with `receive`, and switches to it with `install`.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use crate::types::{GroupId, JoinedGroup, LogId, SnapshotMeta, StoreId, StoredMembership, Vote};

/// One encoded log entry (`pi.raft.v1.Entry`) and its index.
#[derive(Clone, Debug)]
pub struct LogRecord {
    /// The entry's index, the same as inside `bytes`.
    pub index: u64,
    /// The entry's term, the same as inside `bytes`.
    pub term: u64,
    /// The encoded entry, as it is also sent to peers.
    pub bytes: Bytes,
}

/// The two ends of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogBounds {
    /// The last purged position, if any was purged.
    pub purged: Option<LogId>,
    /// The last position. Equals `purged` if the log is empty.
    pub last: Option<LogId>,
}

/// An immutable view of the state, for a snapshot. Dropping it releases the pinned data.
pub trait StateView: Send + Sync + 'static {
    /// The applied position and membership. Must come from the view, never from the live state.
    fn meta(&self) -> &SnapshotMeta;
    /// The number of key-value pairs and their digest in key order, which
    /// [`StateReceiver::finish`] checks. This is not the digest that the state keeps in its header
    /// record: that one covers all pairs but the header, and this one covers the header too.
    fn totals(&self) -> io::Result<(u64, [u8; 16])>;
    /// Calls `visit(key, value)` for every pair in key order.
    #[expect(
        clippy::type_complexity,
        reason = "an alias would name a lifetime that every implementation must repeat"
    )]
    fn visit(&self, visit: &mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>) -> io::Result<()>;
}

/// Stages a snapshot's pairs. They are not visible before [`Store::install`].
pub trait StateReceiver: Send + 'static {
    /// Takes the next pair; keys must ascend.
    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()>;
    /// Makes the staged pairs durable. Fails with [`TotalsMismatch`] if they do not match the
    /// sender's `keys` and `digest`.
    fn finish(
        self: Box<Self>,
        meta: SnapshotMeta,
        keys: u64,
        digest: [u8; 16],
    ) -> io::Result<ReceivedSnapshot>;
}

/// A received snapshot does not match the sender's totals. The fault lies with the sender or the
/// network, so this error is not fatal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TotalsMismatch {
    /// The number of keys differs.
    #[error("the snapshot should have {announced} keys, but {received} were received")]
    Keys {
        /// The sender's count.
        announced: u64,
        /// The receiver's count.
        received: u64,
    },
    /// The digest of the pairs differs.
    #[error("the digest of the received snapshot does not match the sender's digest")]
    Digest,
}

impl TotalsMismatch {
    /// Extracts this error from one that [`StateReceiver::finish`] returned.
    pub fn of(error: &io::Error) -> Option<Self> {
        error.get_ref().and_then(|inner| inner.downcast_ref()).copied()
    }
}

impl From<TotalsMismatch> for io::Error {
    fn from(mismatch: TotalsMismatch) -> Self {
        Self::new(io::ErrorKind::InvalidData, mismatch)
    }
}

/// A verified, staged snapshot that is ready to install. Dropping it removes its files.
#[derive(Debug)]
pub struct ReceivedSnapshot {
    /// The applied position and the membership.
    pub meta: SnapshotMeta,
    /// The staging directory; `None` for the in-memory store.
    pub dir: Option<PathBuf>,
    /// The pairs, for the in-memory store.
    pub pairs: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Drop for ReceivedSnapshot {
    fn drop(&mut self) {
        if let Some(dir) = &self.dir
            && let Err(error) = std::fs::remove_dir_all(dir)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, dir = %dir.display(), "cannot delete a received snapshot; it will be deleted at the next start");
        }
    }
}

/// A store's memory and disk usage, for metrics. Unknown values are 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Memory of memtables, in bytes.
    pub memtable_bytes: u64,
    /// Memory of the block cache, in bytes.
    pub block_cache_bytes: u64,
    /// Memory of open files' indexes and filters outside the cache, in bytes.
    pub table_reader_bytes: u64,
    /// Size of the log's files in bytes, excluding the write-ahead log.
    pub log_file_bytes: u64,
    /// Size of the state's files in bytes, excluding the write-ahead log.
    pub state_file_bytes: u64,
    /// The number of pinned views: the current snapshot, outgoing snapshots and running reads.
    pub pinned_views: u64,
}

/// One node's storage: vote, log, replicated state and snapshots.
pub trait Store: Send + Sync + 'static {
    /// The random id chosen when the data directory was *formatted* (initialized empty). A member
    /// that returns with another id has lost its log and its vote, and must not count towards a
    /// majority. The in-memory store may return [`StoreId::UNKNOWN`].
    fn id(&self) -> StoreId;
    /// A handle to the store's group id. It also reflects a later [`Store::join_group`].
    fn group(&self) -> JoinedGroup;
    /// *Durable.* Joins `group` permanently. Returns `false` if the store has another group.
    /// [`GroupId::UNKNOWN`] changes nothing and returns `true`.
    fn join_group(&self, group: GroupId) -> io::Result<bool>;

    // The log.

    /// The log's current bounds.
    fn log_bounds(&self) -> io::Result<LogBounds>;
    /// *Durable.* Appends records whose indexes follow the last one without a gap.
    fn append(&self, records: &[LogRecord]) -> io::Result<()>;
    /// *Durable.* Removes every record after `last`, or all records for `None`.
    fn truncate_after(&self, last: Option<LogId>) -> io::Result<()>;
    /// Removes the records up to and including `upto`, and saves that position. Refuses to purge
    /// beyond the applied position.
    fn purge(&self, upto: LogId) -> io::Result<()>;
    /// Reads the records `from..to`. Stops early only to stay within `bytes_max`, and never before
    /// the first record.
    fn read_log(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<LogRecord>>;
    /// *Durable.* Saves the vote; a vote below the saved one is an error.
    fn save_vote(&self, vote: &Vote) -> io::Result<()>;
    /// The saved vote.
    fn read_vote(&self) -> io::Result<Option<Vote>>;

    // The state.

    /// The applied position and the membership. Never older than what a reader has already seen.
    fn applied(&self) -> io::Result<(Option<LogId>, StoredMembership)>;
    /// Writes a batch of state changes together with the applied position and membership,
    /// atomically. Visible to readers when it returns; durable no later than the next durable log
    /// write.
    fn commit(&self, ops: &pi_state::Ops, applied: LogId, membership: &StoredMembership) -> io::Result<()>;
    /// A reader of the live state. Each read sees the latest committed batch.
    fn reader(&self) -> Arc<dyn pi_state::Read + Send + Sync>;
    /// A reader of the current state that later commits do not affect.
    fn snapshot_reader(&self) -> io::Result<Box<dyn pi_state::Read + Send + Sync>>;

    // Snapshots.

    /// Returns a view of the current state that later commits do not affect. It must show no
    /// partial `commit`, although a backup calls this at any time. It must return within 50 ms,
    /// because the node applies no entries meanwhile.
    fn freeze(&self) -> io::Result<Box<dyn StateView>>;
    /// *Durable.* Makes a frozen view this node's current snapshot, unless that one is newer.
    fn publish(&self, view: Box<dyn StateView>) -> io::Result<()>;
    /// The current snapshot, if there is one.
    fn current(&self) -> io::Result<Option<Arc<dyn StateView>>>;
    /// Starts staging a received snapshot.
    fn receive(&self) -> io::Result<Box<dyn StateReceiver>>;
    /// *Durable.* Atomically replaces the state, the applied position and the membership by a
    /// received snapshot. Does not change the log.
    fn install(&self, snapshot: ReceivedSnapshot) -> io::Result<()>;

    // Health.

    /// Free bytes on the store's file system; `u64::MAX` in memory.
    fn free_bytes(&self) -> io::Result<u64>;

    /// Returns a file that another program has deleted or replaced, and that the next start needs.
    /// An error is not fatal.
    fn check_files(&self) -> io::Result<Option<PathBuf>> {
        Ok(None)
    }

    /// Writes to the store's disk and syncs, so that the caller can time the disk of an idle node.
    /// It changes no data, and any thread may call it. An error is not fatal.
    fn probe(&self) -> io::Result<()> {
        Ok(())
    }

    /// Sets the amount of preallocated disk space. The next open releases it, so that a node can
    /// restart on a full disk. Has no effect in memory, or on a file system that cannot
    /// preallocate.
    fn reserve(&self, _bytes: u64) -> io::Result<()> {
        Ok(())
    }

    /// The store's memory and disk usage; all 0 for the in-memory store.
    fn stats(&self) -> io::Result<Stats> {
        Ok(Stats::default())
    }
}
