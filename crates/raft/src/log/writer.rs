//! The log writer: the only writer of the log and the vote. It runs operations in queue order.
//!
//! `LogStore` in `log.rs` queues openraft's writes here, so that no sync blocks the async runtime.
//! All entries that queued during the last sync go into one `Store::append` (group commit). The
//! first storage error trips `FatalSignal`, which stops the node, and every later operation fails
//! without writing.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use openraft::storage::IOFlushed;
use tokio::sync::{mpsc, oneshot, watch};

use super::{LogReader, WriterEnded};
use crate::codec;
use crate::fatal::{FatalSignal, chain};
use crate::store::{LogRecord, Store};
use crate::threads::Threads;
use crate::types::{Entry, LogId, TypeConfig, Vote, end_of};

/// When the queue is full, `append` waits, which applies backpressure to openraft.
const QUEUE_OPS_MAX: usize = 1_024;
/// A batch is written as soon as it reaches this size.
const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;

/// One write. `done` and `flushed` are answered when it is durable.
pub(super) enum Op {
    Append { entries: Vec<Entry>, flushed: IOFlushed<TypeConfig> },
    Vote { vote: Vote, done: oneshot::Sender<io::Result<()>> },
    Truncate { last: Option<LogId>, done: oneshot::Sender<io::Result<()>> },
    Purge { upto: LogId },
}

/// Starts the writer, which ends when the returned sender is dropped.
pub(super) fn start(
    log: Arc<LogReader>,
    fatal: FatalSignal,
    threads: Threads,
) -> io::Result<(mpsc::Sender<Op>, WriterEnded)> {
    let (ops, mut queue) = mpsc::channel(QUEUE_OPS_MAX);
    let (_alive, ended) = watch::channel(());
    let mut writer = Writer { log, fatal, records: vec![], bytes: 0, flushed: vec![], failed: None, _alive };
    if threads == Threads::Real {
        std::thread::Builder::new().name("pi-log-writer".into()).spawn(move || {
            while let Some(op) = queue.blocking_recv() {
                writer.batch(op, &mut queue);
            }
        })?;
    } else {
        // A simulation has no threads, so a task runs the batches. Each one takes ownership of the
        // writer and the queue, and returns them.
        tokio::spawn(async move {
            while let Some(op) = queue.recv().await {
                let written = threads.blocking(move || {
                    writer.batch(op, &mut queue);
                    Ok((writer, queue))
                });
                let Ok(returned) = written.await else { return };
                (writer, queue) = returned;
            }
        });
    }
    Ok((ops, WriterEnded(ended)))
}

struct Writer {
    log: Arc<LogReader>,
    fatal: FatalSignal,
    /// Encoded, not yet written.
    records: Vec<LogRecord>,
    bytes: usize,
    /// Callbacks to complete when `records` are durable.
    flushed: Vec<IOFlushed<TypeConfig>>,
    /// The first storage error, with which every later operation fails.
    failed: Option<(io::ErrorKind, String)>,
    /// Dropped last, so that [`WriterEnded`] resolves after the store is released.
    _alive: watch::Sender<()>,
}

impl Writer {
    /// Executes `first` and the operations that are already queued.
    fn batch(&mut self, first: Op, queue: &mut mpsc::Receiver<Op>) {
        self.handle(first);
        // Bounded, so that a steady stream of appends cannot keep postponing the flush.
        for op in (1..QUEUE_OPS_MAX).map_while(|_| queue.try_recv().ok()) {
            self.handle(op);
        }
        self.flush();
        debug_assert!(self.records.is_empty() && self.flushed.is_empty(), "a batch is flushed completely");
    }

    /// Buffers an append, or runs any other operation. That first writes the buffered entries, to
    /// keep the queue's order. Results are noted in `log.tail`, the in-memory end of the log.
    fn handle(&mut self, op: Op) {
        match op {
            Op::Append { entries, flushed } => self.buffer_append(&entries, flushed),
            Op::Vote { vote, done } => {
                self.flush();
                let result = self.attempt("save the vote", |store| store.save_vote(&vote));
                // openraft waits for the answer, unless it is shutting down.
                let _ = done.send(result.map(|()| self.log.tail.lock().vote = Some(vote)));
            }
            Op::Truncate { last, done } => {
                self.flush();
                let result = self.attempt("truncate the log", |store| store.truncate_after(last));
                let _ = done.send(result.map(|()| self.log.tail.lock().mark_truncated(end_of(last))));
            }
            Op::Purge { upto } => {
                self.flush();
                // No caller waits for a purge. A failure has tripped the fatal signal.
                let _ = self.attempt("purge the log", |store| store.purge(upto));
            }
        }
    }

    fn buffer_append(&mut self, entries: &[Entry], flushed: IOFlushed<TypeConfig>) {
        for entry in entries {
            let bytes = codec::encode_entry(entry);
            self.bytes += bytes.len();
            self.records.push(LogRecord { index: entry.log_id.index, term: *entry.log_id.leader_id, bytes });
        }
        self.flushed.push(flushed);
        if self.bytes >= BATCH_BYTES_MAX {
            self.flush();
        }
    }

    /// Makes the collected entries durable and completes their callbacks.
    fn flush(&mut self) {
        self.bytes = 0;
        if self.flushed.is_empty() {
            return;
        }
        let records = std::mem::take(&mut self.records);
        let started = Instant::now();
        let result = match records.last() {
            // The appends had no entries, but their callbacks still need an answer.
            None => self.check_not_failed(),
            Some(last) => self.attempt("append to the log", |store| store.append(&records)).map(|()| {
                self.log.metrics.appends.observe(started.elapsed().as_secs_f64());
                self.log.tail.lock().mark_durable(last.index + 1);
            }),
        };
        for flushed in self.flushed.drain(..) {
            let copy = result.as_ref().copied().map_err(|error| io::Error::new(error.kind(), chain(error)));
            flushed.io_completed(copy);
        }
    }

    /// Runs one store operation, unless an earlier one failed; the first failure trips the fatal
    /// signal.
    fn attempt(
        &mut self,
        what: &str,
        operation: impl FnOnce(&dyn Store) -> io::Result<()>,
    ) -> io::Result<()> {
        self.check_not_failed()?;
        self.log.metrics.writing(|| operation(&*self.log.store)).inspect_err(|error| {
            let reason = format!("cannot {what}: {}", chain(error));
            self.fatal.trip(&reason);
            self.failed = Some((error.kind(), reason));
        })
    }

    fn check_not_failed(&self) -> io::Result<()> {
        self.failed.clone().map_or(Ok(()), |(kind, reason)| Err(io::Error::new(kind, reason)))
    }
}
