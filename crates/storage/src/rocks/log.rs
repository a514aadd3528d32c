//! The log and the vote on RocksDB.
//!
//! One thread writes at a time, under the `writer` lock; any thread may read. Reads, purges and
//! truncations take the `removal` lock, so a reader never mistakes a removed record for a hole.
//! Appends do not need it, because they only add records that no reader may ask for yet.

use std::ops::ControlFlow;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use pi_raft::codec;
use pi_raft::store::{LogBounds, LogRecord};
use pi_raft::types::{LogId, Vote};
use rocksdb::{ReadOptions, WriteBatch};

use super::cleaner::Cleaner;
use super::database::{Database, Durability, key};
use super::options::LOG;
use crate::error::Result;
use crate::failpoint;
use crate::high_water::{HighWater, Watermark};
use crate::position::{check_follows, check_range, check_vote, log_id, not_in_log, term};
use crate::record::{
    CHAIN_START, DecodedRecord, check_chain, damaged, decode_log, decode_u64, encode_log, log_key,
};

pub(super) struct Log {
    writer: Mutex<Writer>,
    removal: RwLock<()>,
    bounds: Mutex<Bounds>,
    /// Dropped last: the directory stays locked until the high-water file is closed.
    database: Arc<Database>,
}

/// State that only the writing thread uses.
struct Writer {
    /// The checksum of the last record. The next one stores it, so that the records form a chain.
    chain: u32,
    vote: Option<Vote>,
    high_water: HighWater,
    cleaner: Cleaner,
    scratch: Vec<u8>,
}

/// Where the log begins and ends. `first` is `purged + 1` when anything was purged.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Bounds {
    purged: Option<LogId>,
    first: u64,
    last: Option<LogId>,
}

impl Log {
    /// Verifies the whole log. Refuses a gap, a broken checksum chain, and a log or vote that is
    /// behind the high-water file, which records outside RocksDB what this node has acknowledged.
    pub(super) fn open(database: Arc<Database>, mut high_water: HighWater) -> Result<Self> {
        let vote = database.meta(key::VOTE, codec::decode_vote)?;
        let (purged, mut chain) = read_purged(&database)?;
        let first = match &purged {
            Some(purged) => purged.index + 1,
            None => database.meta(key::START, decode_u64)?.unwrap_or(0),
        };

        // Verify the whole log, so that damage stops the node before it votes.
        let mut last = purged;
        let recorded = high_water.recorded();
        // The recorded entry must be in the log with its term, unless its index was purged.
        let mut log_reaches = recorded.last.map(|mark| mark.index) <= purged.map(|purged| purged.index);
        scan(&database, first, None, &mut |stored| {
            check_chain(chain, &stored)?;
            check_follows(last, std::slice::from_ref(&stored.record))?;
            chain = stored.crc;
            last = Some(log_id(stored.record.term, stored.record.index));
            log_reaches |= last == recorded.last;
            Ok(ControlFlow::Continue(()))
        })?;

        // A log or vote below the high-water mark means that acknowledged data is lost.
        let vote_reaches = recorded.vote.is_none_or(|mark| vote.is_some_and(|vote| vote >= mark));
        if !log_reaches || !vote_reaches {
            return Err(high_water.below(Watermark { vote, last }));
        }

        super::compaction::start(&database, first)?;
        high_water.set_log_end(last);
        let writer = Writer { chain, vote, high_water, cleaner: Cleaner::default(), scratch: Vec::new() };
        let bounds = Bounds { purged, first, last };
        Ok(Log { writer: Mutex::new(writer), removal: RwLock::new(()), bounds: Mutex::new(bounds), database })
    }

    pub(super) fn bounds(&self) -> LogBounds {
        let bounds = self.bounds.lock();
        LogBounds { purged: bounds.purged, last: bounds.last }
    }

    pub(super) fn append(&self, records: &[LogRecord]) -> Result<()> {
        let mut writer = self.writer.lock();
        let bounds = *self.bounds.lock();
        check_follows(bounds.last, records)?;
        let (Some(first), Some(last)) = (records.first(), records.last()) else {
            return self.database.sync();
        };

        let family = self.database.family(LOG)?;
        let mut batch = WriteBatch::default();
        if bounds.last.is_none() {
            self.database.put_meta(&mut batch, key::START, Some(&first.index.to_be_bytes()))?;
        }
        let mut chain = writer.chain;
        for record in records {
            chain = encode_log(record, chain, &mut writer.scratch);
            batch.put_cf(&family, log_key(record.index), &writer.scratch);
        }

        failpoint::reach("append.before");
        self.database.write("append to the log", batch, Durability::Synced)?;
        failpoint::reach("append.synced");

        // Readers see the records only after they are synced.
        writer.chain = chain;
        let end = log_id(last.term, last.index);
        self.database.poison_on_error(writer.high_water.appended(end, records.len() as u64))?;
        let first = if bounds.last.is_none() { first.index } else { bounds.first };
        *self.bounds.lock() = Bounds { first, last: Some(end), ..bounds };
        Ok(())
    }

    pub(super) fn truncate_after(&self, keep: Option<LogId>) -> Result<()> {
        let mut writer = self.writer.lock();
        let bounds = *self.bounds.lock();
        let Some(last) = bounds.last else { return Ok(()) };
        if keep.is_some_and(|keep| keep.index > last.index) {
            return Ok(());
        }

        // Find the first record to remove, and the checksum that the next append continues from.
        let (from, chain, kept) = match keep.filter(|keep| Some(*keep) != bounds.purged) {
            Some(keep) => {
                let crc = self.checksum_at(bounds, keep)?.ok_or_else(|| not_in_log(keep, bounds.last))?;
                (keep.index + 1, crc, Some(keep))
            }
            None => (bounds.first, read_purged(&self.database)?.1, bounds.purged),
        };
        if from > last.index {
            return Ok(());
        }

        let mut batch = WriteBatch::default();
        batch.delete_range_cf(&self.database.family(LOG)?, log_key(from), log_key(last.index + 1));
        // Lower the high-water file first, because it must never be ahead of the database.
        self.database.poison_on_error(writer.high_water.lower(kept))?;
        let _removal = self.removal.write();
        failpoint::reach("truncate.before");
        self.database.write("truncate the log", batch, Durability::Synced)?;
        failpoint::reach("truncate.synced");

        writer.chain = chain;
        *self.bounds.lock() = Bounds { last: kept, ..bounds };
        Ok(())
    }

    /// Removes the records up to and including `upto`. If the log has another term at that index,
    /// it has diverged from the state and is removed entirely.
    pub(super) fn purge(&self, upto: LogId) -> Result<()> {
        let mut writer = self.writer.lock();
        let bounds = *self.bounds.lock();
        if bounds.purged.is_some_and(|purged| upto.index <= purged.index) {
            return Ok(());
        }
        let chain = self.checksum_at(bounds, upto)?;
        let (last, purge_end) = match (chain, &bounds.last) {
            (Some(_), last) => (*last, upto.index + 1),
            (None, None) => (Some(upto), upto.index + 1),
            (None, Some(last)) => (Some(upto), last.index.max(upto.index) + 1),
        };
        let next_chain = chain.unwrap_or_else(|| initial_chain(upto));

        let mut batch = WriteBatch::default();
        if bounds.last != bounds.purged {
            batch.delete_range_cf(&self.database.family(LOG)?, log_key(bounds.first), log_key(purge_end));
        }
        self.database.put_meta(&mut batch, key::PURGED, Some(&encode_purged(&upto, next_chain)))?;
        if chain.is_none() && bounds.last.is_some_and(|last| last.index > upto.index) {
            self.database.poison_on_error(writer.high_water.lower(bounds.purged))?;
        }
        // A lost purge is simply repeated, so it needs no sync. But if it moves the log's end, the
        // high-water file may record that end at any time, so it must be durable first.
        let durability = if last == bounds.last { Durability::Buffered } else { Durability::Synced };
        let removal = self.removal.write();
        failpoint::reach("purge.before");
        self.database.write("purge the log", batch, durability)?;
        failpoint::reach("purge.written");
        if chain.is_none() {
            writer.chain = next_chain;
        }
        writer.high_water.set_log_end(last);
        *self.bounds.lock() = Bounds { purged: Some(upto), first: upto.index + 1, last };
        drop(removal);

        writer.cleaner.start(&self.database, upto.index)
    }

    pub(super) fn read(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<LogRecord>> {
        if from >= to {
            return Ok(Vec::new());
        }

        let _removal = self.removal.read();
        let bounds = *self.bounds.lock();
        check_range(bounds.first, bounds.last, from, to)?;

        // The first record is returned even if it exceeds `bytes_max`, so that the reader advances.
        let mut records: Vec<LogRecord> = Vec::new();
        let mut bytes = 0;
        let mut chain = None;
        scan(&self.database, from, Some(to), &mut |stored| {
            if let Some(chain) = chain {
                check_chain(chain, &stored)?;
            }
            chain = Some(stored.crc);
            bytes += stored.record.bytes.len();
            if !records.is_empty() && bytes > bytes_max {
                return Ok(ControlFlow::Break(()));
            }
            records.push(stored.record);
            Ok(ControlFlow::Continue(()))
        })?;

        if bytes <= bytes_max && records.len() as u64 != to - from {
            return Err(damaged(from + records.len() as u64, "the record is missing"));
        }
        Ok(records)
    }

    pub(super) fn vote(&self) -> Option<Vote> {
        self.writer.lock().vote
    }

    pub(super) fn save_vote(&self, vote: &Vote) -> Result<()> {
        let mut writer = self.writer.lock();
        check_vote(writer.vote, vote)?;
        if writer.vote == Some(*vote) {
            return Ok(());
        }
        let mut batch = WriteBatch::default();
        self.database.put_meta(&mut batch, key::VOTE, Some(&codec::encode_vote(vote)))?;
        failpoint::reach("vote.before");
        self.database.write("save the vote", batch, Durability::Synced)?;
        failpoint::reach("vote.synced");
        self.database.poison_on_error(writer.high_water.vote(*vote))?;
        failpoint::reach("vote.recorded");
        writer.vote = Some(*vote);
        Ok(())
    }

    #[cfg(test)]
    pub(super) fn wait_for_cleaner(&self) {
        self.writer.lock().cleaner.wait();
    }

    /// The checksum of the record at `id`; `None` if the log lacks that index or has another term.
    fn checksum_at(&self, bounds: Bounds, id: LogId) -> Result<Option<u32>> {
        if bounds.last.is_none_or(|last| !(bounds.first..=last.index).contains(&id.index)) {
            return Ok(None);
        }
        let key = log_key(id.index);
        let value = self.database.db.get_pinned_cf(&self.database.family(LOG)?, key);
        let value = value.map_err(self.database.failed_to("read the log"))?;
        let stored =
            decode_log(id.index, &key, &value.ok_or_else(|| damaged(id.index, "the record is missing"))?)?;
        Ok((stored.record.term == term(id)).then_some(stored.crc))
    }
}

/// Visits records starting at `from`, and checks that they are consecutive. The caller must check
/// whether they reached `to`.
fn scan(
    database: &Database,
    from: u64,
    to: Option<u64>,
    visit: &mut dyn FnMut(DecodedRecord) -> Result<ControlFlow<()>>,
) -> Result<()> {
    let mut options = ReadOptions::default();
    // Only an open or a lagging follower reads the stored log, and only once.
    options.fill_cache(false);
    if let Some(to) = to {
        options.set_iterate_upper_bound(log_key(to));
    }

    let mut records = database.db.raw_iterator_cf_opt(&database.family(LOG)?, options);
    if to.is_some() {
        records.seek(log_key(from));
    } else {
        // At open, also detect stray records before the first index.
        records.seek_to_first();
    }

    let mut index = from;
    while let Some((key, value)) = records.item() {
        if visit(decode_log(index, key, value)?)?.is_break() {
            return Ok(());
        }
        index += 1;
        records.next();
    }
    records.status().map_err(database.failed_to("read the log"))
}

/// The chain value after a position that this log never held. It only has to be deterministic.
fn initial_chain(upto: LogId) -> u32 {
    crc32c::crc32c(&[term(upto).to_be_bytes(), upto.index.to_be_bytes()].concat())
}

fn encode_purged(upto: &LogId, chain: u32) -> Vec<u8> {
    [&chain.to_be_bytes()[..], &codec::encode_log_id(upto)].concat()
}

/// The last purged position, and the chain value of the record after it.
fn read_purged(database: &Database) -> Result<(Option<LogId>, u32)> {
    let purged = database.meta(key::PURGED, |value| -> Result<_, String> {
        let (chain, id) = value
            .split_first_chunk()
            .ok_or("the stored id of the last purged Raft log entry is truncated")?;
        Ok((Some(codec::decode_log_id(id).map_err(|error| error.to_string())?), u32::from_be_bytes(*chain)))
    });
    Ok(purged?.unwrap_or((None, CHAIN_START)))
}
