//! Reads a write batch's sequence numbers and its *synced mark* from the write-ahead log.
//!
//! Every batch of this store records the highest sequence number that was synced when it was
//! written. After a power cut, this mark shows whether a hole is in synced data ([`super`]). The
//! mark takes 4 to 7 bytes. It is RocksDB *log data*, which has no sequence number and is ignored
//! by replay, also in older builds.

use rocksdb::WriteBatch;

use super::decode::Decoder;

/// RocksDB's tags for the operations that this store writes.
mod tag {
    pub(super) const LOG_DATA: u8 = 0x03;
    pub(super) const DELETE: u8 = 0x04;
    pub(super) const PUT: u8 = 0x05;
    pub(super) const DELETE_RANGE: u8 = 0x0e;
}

/// Adds the synced mark to a batch.
pub(crate) fn put_synced(batch: &mut WriteBatch, synced: u64) {
    // Omit trailing zeros, because a batch that ends in zeros could look like an unwritten sector.
    let bytes = synced.to_le_bytes();
    let len = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    batch.put_log_data(&bytes[..len]);
}

/// A batch in the write-ahead log. RocksDB may have merged several of ours into it.
pub(super) struct Batch<'a> {
    /// The sequence number of its first change.
    pub(super) first: u64,
    changes: u64,
    operations: &'a [u8],
}

impl<'a> Batch<'a> {
    /// `None` if the record is shorter than a batch's header.
    pub(super) fn read(record: &'a [u8]) -> Option<Self> {
        let (first, rest) = record.split_first_chunk()?;
        let (changes, operations) = rest.split_first_chunk()?;
        let first = u64::from_le_bytes(*first);
        let changes = u64::from(u32::from_le_bytes(*changes));
        Some(Batch { first, changes, operations })
    }

    /// The sequence number that the next batch begins with.
    pub(super) fn next(&self) -> u64 {
        self.first.saturating_add(self.changes)
    }

    /// The batch's highest synced mark.
    /// Stored data: the batches of 0.1.0 have none.
    pub(super) fn synced(&self) -> Option<u64> {
        let mut operations = Decoder(self.operations);
        let mut synced = None;
        while let Some(tag) = operations.byte() {
            if tag == tag::LOG_DATA {
                let mut bytes = [0; 8];
                let found = operations.bytes()?;
                bytes.get_mut(..found.len())?.copy_from_slice(found);
                synced = synced.max(Some(u64::from_le_bytes(bytes)));
                continue;
            }
            let _family = operations.number()?;
            operations.bytes()?;
            match tag {
                tag::DELETE => {}
                tag::PUT | tag::DELETE_RANGE => drop(operations.bytes()?),
                _ => return synced,
            }
        }
        synced
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_synced_mark_round_trips() {
        for synced in [0, 1, 255, 256, 65_536, 1_234_567, u64::MAX] {
            let mut batch = WriteBatch::default();
            put_synced(&mut batch, synced);
            assert_eq!(Batch::read(batch.data()).unwrap().synced(), Some(synced));
            assert!(synced == 0 || batch.data().last() != Some(&0));
        }
        assert_eq!(Batch::read(WriteBatch::default().data()).unwrap().synced(), None);
        assert!(Batch::read(&[1; 11]).is_none());
    }
}
