//! openraft's log storage over any [`Store`].
//!
//! Three parts: [`LogStore`] is what openraft writes through, [`LogReader`] what replication and apply read through,
//! and the log writer (`writer.rs`) is the only one that touches the store's log. Between them lies the tail
//! (`tail.rs`): the newest entries and the bounds of the log, in memory.
//!
//! - `append` puts entries into the tail, so that they can be read at once, and queues them; it waits for no disk.
//! - The writer puts everything that queued while the last sync ran into one `Store::append` (group commit), then
//!   reports it flushed.
//! - A vote and a truncation wait for the disk; a purge does not, it only keeps its place in the order.
//! - Reads of fresh entries never reach the store.
//! - The committed position is not written, as openraft would allow: the store's state holds its applied position, and is in the same
//!   write-ahead log. A write of its own would cost each node one more for every batch. Without it, a node whose power was cut shows stale
//!   readers its state without the last batches until it hears a leader, which is what they asked for.

mod tail;
mod writer;

use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use futures::{Stream, StreamExt, TryStreamExt, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use pi_types::limits::APPEND_BYTES_MAX;
use tokio::sync::{mpsc, oneshot, watch};

use self::tail::{Segment, Tail};
use self::writer::Op;
use crate::codec;
use crate::counts::Counts;
use crate::fatal::FatalSignal;
use crate::store::{LogRecord, Store};
use crate::threads::Threads;
use crate::types::{Entry, LogId, TypeConfig, Vote};

/// Entries that one read of the apply stream takes at most.
const STREAM_ENTRIES_MAX: u64 = 256;
/// Bytes after which one read of the apply stream stops.
const STREAM_BYTES_MAX: usize = 1024 * 1024;
/// How often a read starts over because a purge or truncation overtook it. Both are rare and ordered; meeting several
/// in one read means that something else is wrong.
const READ_ATTEMPTS_MAX: usize = 8;

/// What openraft writes the log and the vote through.
pub struct LogStore<S: Store> {
    pub(crate) reader: Arc<LogReader<S>>,
    ops: mpsc::Sender<Op>,
}

/// The stored log and its tail. openraft reads through it, and the log writer shares it.
pub struct LogReader<S: Store> {
    store: Arc<S>,
    tail: Mutex<Tail>,
    /// The node's state machine counts here too.
    pub(crate) counts: Counts,
}

/// Resolves when the log writer has ended and let go of the store.
#[derive(Clone)]
pub struct WriterEnded(watch::Receiver<()>);

impl WriterEnded {
    /// Waits for it.
    pub async fn wait(mut self) {
        // The writer never sends; the channel closes when it ends.
        while self.0.changed().await.is_ok() {}
    }
}

impl<S: Store> LogStore<S> {
    /// Loads the log's bounds and the vote, and starts the log writer.
    pub fn open(store: Arc<S>, fatal: FatalSignal, threads: Threads) -> io::Result<(Self, WriterEnded)> {
        let tail = Mutex::new(Tail::new(store.log_bounds()?, store.read_vote()?));
        let reader = Arc::new(LogReader { store, tail, counts: Counts::default() });
        let (ops, ended) = writer::start(Arc::clone(&reader), fatal, threads)?;
        Ok((Self { reader, ops }, ended))
    }

    async fn send(&self, op: Op) -> io::Result<()> {
        self.ops.send(op).await.map_err(|_| writer_gone())
    }

    async fn durably(&self, op: impl FnOnce(oneshot::Sender<io::Result<()>>) -> Op) -> io::Result<()> {
        let (done, waiting) = oneshot::channel();
        self.send(op(done)).await?;
        waiting.await.map_err(|_| writer_gone())?
    }
}

fn writer_gone() -> io::Error {
    io::Error::other("the log writer has stopped")
}

impl<S: Store> RaftLogStorage<TypeConfig> for LogStore<S> {
    type LogReader = Arc<LogReader<S>>;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let bounds = self.reader.tail.lock().bounds.clone();
        Ok(LogState { last_purged_log_id: bounds.purged, last_log_id: bounds.last })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        Arc::clone(&self.reader)
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.durably(|done| Op::Vote { vote: *vote, done }).await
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
        self.durably(|done| Op::Truncate { last, done }).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        // The bounds move first, so that no reader looks for an entry that is about to go.
        self.reader.tail.lock().purge(upto);
        self.send(Op::Purge { upto }).await
    }
}

impl<S: Store> LogReader<S> {
    /// Reads what the log holds of `start..end`, in order, stopping after the entry that exceeds `bytes_max`.
    ///
    /// Entries may be absent at the front (purged) and at the back (not appended, or truncated), never in between.
    fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        for _ in 0..READ_ATTEMPTS_MAX {
            let segment = self.tail.lock().segment(start, end, bytes_max);
            let epoch = segment.epoch;
            match self.read_segment(segment, bytes_max) {
                // What was to be read has just been purged or truncated: the bounds have moved, look again.
                Err(_) if self.tail.lock().epoch != epoch => {}
                result => return result,
            }
        }
        let reason = format!("the log moved during each of {READ_ATTEMPTS_MAX} reads of {start}..{end}");
        Err(io::Error::other(reason))
    }

    fn read_segment(&self, segment: Segment, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut next = segment.stored.start;
        while next < segment.stored.end && (bytes <= bytes_max || entries.is_empty()) {
            let records = self.store.read_log(next, segment.stored.end, bytes_max.saturating_sub(bytes))?;
            if records.is_empty() {
                let reason = format!("log entry {next} is missing");
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            for record in records {
                bytes += record.bytes.len();
                entries.push(decode_record(&record, next)?);
                next += 1;
            }
        }
        if next == segment.stored.end && (bytes <= bytes_max || entries.is_empty()) {
            entries.extend(segment.tail);
        }
        Ok(entries)
    }
}

/// Decodes a stored record and holds it to its place.
fn decode_record(record: &LogRecord, index: u64) -> io::Result<Entry> {
    let entry = codec::decode_entry(record.bytes.clone())?;
    if record.index != index || entry.log_id.index != index || *entry.log_id.leader_id != record.term {
        let found = entry.log_id;
        let reason = format!("log record {index} claims to be {} and holds {found}", record.index);
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    Ok(entry)
}

impl<S: Store> RaftLogReader<TypeConfig> for Arc<LogReader<S>> {
    async fn entries_stream<R: RangeBounds<u64>>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = io::Result<Entry>> + Send {
        let (mut next, end) = half_open(&range);
        let read_chunk = move || {
            (next < end).then(|| {
                let chunk_end = end.min(next.saturating_add(STREAM_ENTRIES_MAX));
                let chunk = self.read(next, chunk_end, STREAM_BYTES_MAX);
                // An error ends the stream. So does an empty chunk: the log has no more entries.
                next = if let Ok([.., last]) = chunk.as_deref() { last.log_id.index + 1 } else { end };
                chunk.map(|entries| stream::iter(entries).map(Ok))
            })
        };
        stream::iter(std::iter::from_fn(read_chunk)).try_flatten()
    }

    async fn try_get_log_entries<R: RangeBounds<u64>>(&mut self, range: R) -> io::Result<Vec<Entry>> {
        let (start, end) = half_open(&range);
        self.read(start, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.tail.lock().vote)
    }

    /// For replication: an append request must stay within the message limit.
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
