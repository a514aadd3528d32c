//! openraft's log storage over any [`Store`].
//!
//! openraft writes through [`LogStore`] and reads through [`LogReader`]. Both use the tail
//! (`log/tail.rs`), which keeps the newest entries in memory. Only the log writer (`log/writer.rs`)
//! writes to the store's log.
//!
//! - `append` adds entries to the tail, where they are readable immediately, and queues them.
//! - The writer stores all queued entries with one sync (group commit) and reports them flushed.
//! - Votes and truncations wait for the disk. A purge is only queued in order.
//!
//! The commit index is not saved, which avoids one write per batch; the applied position is stored
//! with the state. A power cut can lose the state's last batches, which are not synced. The node
//! applies them again only when a leader reports them as committed. Until then,
//! `Replica::read_stale` may show an older state than before the power cut.

mod tail;
mod writer;

use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use pi_types::limits::APPEND_BYTES_MAX;
use tokio::sync::{mpsc, oneshot, watch};

use self::tail::{Segment, Tail};
use self::writer::Op;
use crate::codec;
use crate::election::{Event, SharedElectionMachine};
use crate::fatal::FatalSignal;
use crate::metrics::ReplicaMetrics;
use crate::store::{LogRecord, Store};
use crate::threads::Threads;
use crate::types::{Entry, LogId, TypeConfig, Vote};

/// Maximum attempts of a read that races with a purge or truncation. Both are rare, so reaching
/// this limit indicates a bug.
const READ_ATTEMPTS_MAX: usize = 8;

/// openraft's handle for writing the log and the vote.
pub struct LogStore {
    pub(crate) reader: Arc<LogReader>,
    /// Learns of each vote before it is saved. `None` if the log is opened without running Raft.
    pub(crate) election: Option<Arc<SharedElectionMachine>>,
    ops: mpsc::Sender<Op>,
}

/// The stored log and its tail. openraft reads through it, and the log writer shares it.
pub struct LogReader {
    store: Arc<dyn Store>,
    tail: Mutex<Tail>,
    /// Shared with the node's state machine.
    pub(crate) metrics: ReplicaMetrics,
}

/// Resolves when the log writer has ended and released the store.
#[derive(Clone)]
pub struct WriterEnded(watch::Receiver<()>);

impl WriterEnded {
    /// Waits until the writer has ended.
    pub async fn wait(mut self) {
        // The writer never sends; the channel closes when it ends.
        while self.0.changed().await.is_ok() {}
    }
}

impl LogStore {
    /// Loads the log's bounds and the vote, and starts the log writer.
    pub fn open(
        store: Arc<dyn Store>,
        fatal: FatalSignal,
        threads: Threads,
    ) -> io::Result<(Self, WriterEnded)> {
        let vote = store.read_vote()?;
        let tail = Mutex::new(Tail::new(store.log_bounds()?, vote));
        let reader = Arc::new(LogReader { store, tail, metrics: ReplicaMetrics::default() });
        let (ops, ended) = writer::start(Arc::clone(&reader), fatal, threads)?;
        Ok((Self { reader, election: None, ops }, ended))
    }

    fn report(&self, event: Event) {
        if let Some(election) = &self.election {
            election.step(event);
        }
    }

    async fn send(&self, op: Op) -> io::Result<()> {
        self.ops.send(op).await.map_err(|_| writer_gone())
    }

    async fn send_and_wait(&self, op: impl FnOnce(oneshot::Sender<io::Result<()>>) -> Op) -> io::Result<()> {
        let (done, waiting) = oneshot::channel();
        self.send(op(done)).await?;
        waiting.await.map_err(|_| writer_gone())?
    }
}

fn writer_gone() -> io::Error {
    io::Error::other("the Raft log writer has stopped")
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Arc<LogReader>;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let bounds = self.reader.tail.lock().bounds.clone();
        Ok(LogState { last_purged_log_id: bounds.purged, last_log_id: bounds.last })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        Arc::clone(&self.reader)
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.report(Event::SavingVote(*vote));
        self.send_and_wait(|done| Op::Vote { vote: *vote, done }).await?;
        self.report(Event::SavedVote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry>,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        self.reader.tail.lock().append(&entries)?;
        self.send(Op::Append { entries, flushed: callback }).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.reader.tail.lock().truncate_after(last);
        self.send_and_wait(|done| Op::Truncate { last, done }).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        // Move the bounds first, so that no reader looks for an entry that is being removed.
        self.reader.tail.lock().purge(upto);
        self.send(Op::Purge { upto }).await
    }
}

impl LogReader {
    /// Reads `start..end` in order, and stops after the entry that exceeds `bytes_max`. The stored
    /// and the in-memory part are limited separately, so a read of both can return twice as much.
    ///
    /// The result may lack entries at the front (purged) and at the back (truncated or not yet
    /// appended), but has no gap.
    fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        for _ in 0..READ_ATTEMPTS_MAX {
            let segment = self.tail.lock().segment(start, end, bytes_max);
            // The epoch counts purges and truncations.
            let epoch = segment.epoch;
            match self.read_segment(segment, bytes_max) {
                // A concurrent purge or truncation removed the entries. Retry with the new bounds.
                Err(_) if self.tail.lock().epoch != epoch => {}
                result => return result,
            }
        }
        let reason = format!(
            "cannot read Raft log entries {start}..{end}: the log kept changing (tried {READ_ATTEMPTS_MAX} \
             times)"
        );
        Err(io::Error::other(reason))
    }

    /// Reads the older part of a range from the store (`segment.stored`), and appends the newer
    /// part, which was copied from memory (`segment.tail`).
    fn read_segment(&self, segment: Segment, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut next = segment.stored.start;
        while next < segment.stored.end && (bytes <= bytes_max || entries.is_empty()) {
            let records = self.store.read_log(next, segment.stored.end, bytes_max.saturating_sub(bytes))?;
            if records.is_empty() {
                let reason = format!("Raft log entry {next} is missing");
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            for record in records {
                bytes += record.bytes.len();
                entries.push(decode_record(&record, next)?);
                next += 1;
            }
        }
        // The newer part may follow only if the older one is complete and within the size limit.
        if next == segment.stored.end && (bytes <= bytes_max || entries.is_empty()) {
            entries.extend(segment.tail);
        }
        Ok(entries)
    }
}

/// Decodes a stored record and checks its index and term.
fn decode_record(record: &LogRecord, index: u64) -> io::Result<Entry> {
    let entry = codec::decode_entry(record.bytes.clone())?;
    if record.index != index || entry.log_id.index != index || *entry.log_id.leader_id != record.term {
        let found = entry.log_id;
        let reason = format!(
            "the Raft log is corrupt: entry {index} has the wrong index or term (found index {}, entry id \
             {found})",
            record.index
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    Ok(entry)
}

impl RaftLogReader<TypeConfig> for Arc<LogReader> {
    async fn try_get_log_entries<R: RangeBounds<u64>>(&mut self, range: R) -> io::Result<Vec<Entry>> {
        let (start, end) = half_open(&range);
        self.read(start, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.tail.lock().vote)
    }

    /// For replication. If the result exceeds `APPEND_BYTES_MAX`, the transport splits it.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, APPEND_BYTES_MAX)
    }
}

fn half_open(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}
