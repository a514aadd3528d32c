//! The newest log entries, the log's bounds and the vote, in memory.
//!
//! openraft must be able to read an entry as soon as `append` returns, before it is durable.
//! Replication and apply also read mostly new entries. Old durable entries are evicted.
//!
//! Invariants:
//! - The entries are consecutive and end with `bounds.last`.
//! - Every entry that is not yet durable is here, so all others can be read from the store.
//! - No purged entry is here.
//!
//! A *purge* removes old entries that a snapshot covers, and a *truncation* removes the newest
//! ones, which a leader has overruled. An `end` is an exclusive bound: `end_of` returns the index
//! after a log id, or 0 for `None`.
//!
//! Each change is made here first, and then queued for the log writer. When the writer has stored
//! it, `mark_durable` follows an `append`, and `mark_truncated` follows a `truncate_after`.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use crate::codec::ENTRY_OVERHEAD_BYTES_MAX;
use crate::store::LogBounds;
use crate::types::{Entry, EntryPayload, LogId, Vote, end_of};

/// Maximum number of durable entries kept. Healthy followers lag by fewer.
const KEPT_ENTRIES_MAX: usize = 16_384;
/// Maximum bytes of durable entries kept.
const KEPT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The estimated size of a membership entry. They are rare and small.
const MEMBERSHIP_BYTES: usize = 1024;

pub(super) struct Tail {
    entries: VecDeque<Entry>,
    bytes: usize,
    /// Everything below this index is durable.
    durable_end: u64,
    /// The log's first index: the one after `purged`, or where an empty log began.
    start: u64,
    pub(super) bounds: LogBounds,
    /// The last durable vote.
    pub(super) vote: Option<Vote>,
    /// Counts purges and truncations, so that a reader can detect a concurrent one.
    pub(super) epoch: u64,
}

/// A range of the log, split into a stored part and an in-memory part.
pub(super) struct Segment {
    /// The first part, which the caller reads from the store.
    pub(super) stored: Range<u64>,
    /// The rest, copied from memory.
    pub(super) tail: Vec<Entry>,
    /// The tail's epoch at the time of the lookup.
    pub(super) epoch: u64,
}

impl Tail {
    pub(super) fn new(bounds: LogBounds, vote: Option<Vote>) -> Self {
        let start = end_of(bounds.purged);
        let durable_end = end_of(bounds.last);
        Self { entries: VecDeque::new(), bytes: 0, durable_end, start, bounds, vote, epoch: 0 }
    }

    /// Adds entries, which must follow the last one.
    pub(super) fn append(&mut self, entries: &[Entry]) -> io::Result<()> {
        for entry in entries {
            // An empty log may begin at any index. Later entries must leave no gap.
            if self.bounds.last.is_some() && entry.log_id.index != end_of(self.bounds.last) {
                let reason = format!(
                    "cannot append Raft log entry {}: it does not directly follow the last entry {:?}",
                    entry.log_id, self.bounds.last
                );
                return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
            }
            if self.bounds.last.is_none() {
                // The log begins at this entry, so no earlier one awaits a sync.
                self.durable_end = entry.log_id.index;
                self.start = entry.log_id.index;
            }
            self.bounds.last = Some(entry.log_id);
            self.bytes += entry_bytes(entry);
            self.entries.push_back(entry.clone());
        }
        self.check();
        Ok(())
    }

    /// The first step of a truncation: removes the entries after `last` from memory and from the
    /// bounds, so that no reader looks for them while the store removes them.
    ///
    /// `durable_end` stays until `mark_truncated`. Lowering it here would not last: the writer may
    /// still be storing the removed entries, and would raise it again with `mark_durable`.
    pub(super) fn truncate_after(&mut self, last: Option<LogId>) {
        if end_of(last) >= end_of(self.bounds.last) {
            return;
        }
        let end = end_of(last).max(end_of(self.bounds.purged));
        while let Some(entry) = self.entries.pop_back_if(|entry| entry.log_id.index >= end) {
            self.bytes -= entry_bytes(&entry);
        }
        self.bounds.last = last.max(self.bounds.purged);
        self.epoch += 1;
        self.check();
    }

    /// Removes the entries up to and including `upto`, which may be beyond the last entry.
    pub(super) fn purge(&mut self, upto: LogId) {
        if end_of(Some(upto)) <= end_of(self.bounds.purged) {
            return;
        }
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.log_id.index <= upto.index) {
            self.bytes -= entry_bytes(&entry);
        }
        self.bounds.purged = Some(upto);
        self.start = end_of(Some(upto));
        if end_of(self.bounds.last) <= end_of(Some(upto)) {
            self.bounds.last = Some(upto);
        }
        self.durable_end = self.durable_end.max(end_of(Some(upto)));
        self.epoch += 1;
        self.check();
    }

    /// Notes that all entries below `end` are durable, and evicts the oldest if there are too many.
    pub(super) fn mark_durable(&mut self, end: u64) {
        self.durable_end = self.durable_end.max(end);
        while (self.entries.len() > KEPT_ENTRIES_MAX || self.bytes > KEPT_BYTES_MAX)
            && let Some(entry) = self.entries.pop_front_if(|entry| entry.log_id.index < self.durable_end)
        {
            self.bytes -= entry_bytes(&entry);
        }
    }

    /// The second step of a truncation, after `truncate_after`: the store has removed all entries
    /// from `end` on. Lowers `durable_end`, or their replacements would count as durable and could
    /// be evicted too early. Nothing is appended between the two steps, because
    /// `LogStore::truncate_after` waits for this one.
    pub(super) fn mark_truncated(&mut self, end: u64) {
        self.durable_end = self.durable_end.min(end.max(end_of(self.bounds.purged)));
    }

    /// Locates `start..end`. The in-memory part stops after the entry that exceeds `bytes_max`.
    pub(super) fn segment(&self, start: u64, end: u64, bytes_max: usize) -> Segment {
        let start = start.max(self.start);
        let end = end.min(end_of(self.bounds.last)).max(start);
        let memory_start = self.entries.front().map_or(end, |entry| entry.log_id.index);
        let stored = start..memory_start.clamp(start, end);
        let mut tail = Vec::new();
        if stored.end < end {
            // Cannot underflow: `stored.end < end` implies `memory_start <= stored.end`.
            let skip = (stored.end - memory_start) as usize;
            let count = (end - stored.end) as usize;
            let mut bytes = 0;
            for entry in self.entries.iter().skip(skip).take(count) {
                bytes += entry_bytes(entry);
                tail.push(entry.clone());
                if bytes > bytes_max {
                    break;
                }
            }
        }
        Segment { stored, tail, epoch: self.epoch }
    }

    /// Asserts the module's invariants.
    fn check(&self) {
        if let (Some(first), Some(last)) = (self.entries.front(), self.entries.back()) {
            assert_eq!(Some(last.log_id), self.bounds.last, "the in-memory tail ends at the last log entry");
            let span = last.log_id.index - first.log_id.index + 1;
            assert_eq!(span, self.entries.len() as u64, "the in-memory tail of the log has no gaps");
            assert!(
                first.log_id.index >= end_of(self.bounds.purged),
                "the in-memory tail contains no purged entries"
            );
            assert!(first.log_id.index <= self.durable_end, "every unsynced entry is in the in-memory tail");
        }
    }
}

fn entry_bytes(entry: &Entry) -> usize {
    let payload = match &entry.payload {
        EntryPayload::Blank => 0,
        EntryPayload::Normal(command) => command.bytes.len(),
        EntryPayload::Membership(_) => MEMBERSHIP_BYTES,
    };
    payload + ENTRY_OVERHEAD_BYTES_MAX
}

#[cfg(test)]
mod tests;
