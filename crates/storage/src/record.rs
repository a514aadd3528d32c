//! The on-disk format of log records and of meta values, such as the vote and the applied position.
//!
//! A log record's key is its big-endian index. Its value is:
//!
//! | bytes | field |
//! |--:|---|
//! | 1 | format, 1 |
//! | 8 | term |
//! | 4 | the previous record's checksum (the *chain*) |
//! | 4 | CRC-32C of index, format, term, chain and entry |
//! | … | the encoded entry |
//!
//! This detects errors that RocksDB's block checksums cannot: a record under the wrong key, a
//! record from a diverged log, a missing record, and a bit that flipped in memory before the write.
//!
//! A meta value is followed by the CRC-32C of its key and value.

use bytes::{Buf, Bytes};
use pi_raft::store::LogRecord;

use crate::error::{Error, Result};

/// The stored format of a log record.
const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 1 + 8 + 4 + 4;

/// The chain value of the first record of a log that was never purged.
pub(crate) const CHAIN_START: u32 = 0;

pub(crate) fn log_key(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

/// A log record as it was read from disk, with the checksums that link it to its neighbours.
#[derive(Debug)]
pub(crate) struct DecodedRecord {
    pub(crate) record: LogRecord,
    /// The previous record's checksum.
    pub(crate) chain: u32,
    /// This record's checksum.
    pub(crate) crc: u32,
}

/// Overwrites `out` with the encoded record. Returns its checksum, the next record's chain value.
pub(crate) fn encode_log(record: &LogRecord, chain: u32, out: &mut Vec<u8>) -> u32 {
    let crc = checksum(record.index, record.term, chain, &record.bytes);
    out.clear();
    out.push(FORMAT);
    out.extend_from_slice(&record.term.to_be_bytes());
    out.extend_from_slice(&chain.to_be_bytes());
    out.extend_from_slice(&crc.to_be_bytes());
    out.extend_from_slice(&record.bytes);
    crc
}

/// Decodes and verifies a record. Fails if `key` is not that of `index`.
pub(crate) fn decode_log(index: u64, key: &[u8], value: &[u8]) -> Result<DecodedRecord> {
    if key != log_key(index) {
        let key = Bytes::copy_from_slice(key);
        return Err(damaged(
            index,
            &format!("the Raft log record is missing (found unexpected key {key:x})"),
        ));
    }
    let Some((mut header, entry)) = value.split_at_checked(HEADER_BYTES) else {
        return Err(damaged(index, &format!("the record is too short ({} bytes)", value.len())));
    };
    let format = header.get_u8();
    let term = header.get_u64();
    let chain = header.get_u32();
    let crc = header.get_u32();
    if format != FORMAT {
        return Err(damaged(
            index,
            &format!("the record has format {format}, but this release supports format {FORMAT}"),
        ));
    }
    if checksum(index, term, chain, entry) != crc {
        return Err(damaged(index, "checksum mismatch"));
    }
    Ok(DecodedRecord { record: LogRecord { index, term, bytes: Bytes::copy_from_slice(entry) }, chain, crc })
}

/// Checks that `stored` was written after a record with the checksum `before`.
pub(crate) fn check_chain(before: u32, stored: &DecodedRecord) -> Result<()> {
    let why = "broken checksum chain between this Raft log record and the previous one";
    if stored.chain == before { Ok(()) } else { Err(damaged(stored.record.index, why)) }
}

pub(crate) fn damaged(index: u64, why: &str) -> Error {
    Error::corrupt(format!("log record {index}"), why)
}

fn checksum(index: u64, term: u64, chain: u32, entry: &[u8]) -> u32 {
    let mut head = [0; 8 + 1 + 8 + 4];
    head[..8].copy_from_slice(&index.to_be_bytes());
    head[8] = FORMAT;
    head[9..17].copy_from_slice(&term.to_be_bytes());
    head[17..].copy_from_slice(&chain.to_be_bytes());
    crc32c::crc32c_append(crc32c::crc32c(&head), entry)
}

/// Appends the checksum to a meta value.
pub(crate) fn encode_meta(key: &str, value: &[u8]) -> Vec<u8> {
    [value, &meta_checksum(key, value)].concat()
}

/// Checks a stored meta value and removes its checksum.
pub(crate) fn decode_meta<'a>(key: &str, stored: &'a [u8]) -> Result<&'a [u8], &'static str> {
    let (value, crc) =
        stored.split_last_chunk().ok_or("the stored value is too short to contain a checksum")?;
    if meta_checksum(key, value) == *crc { Ok(value) } else { Err("checksum mismatch") }
}

pub(crate) fn decode_u64(value: &[u8]) -> Result<u64, &'static str> {
    value.try_into().map(u64::from_be_bytes).map_err(|_| "the stored value is not a 64-bit number")
}

fn meta_checksum(key: &str, value: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(key.as_bytes()), value).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(index: u64) -> LogRecord {
        LogRecord { index, term: 3, bytes: Bytes::from_static(b"an entry") }
    }

    #[test]
    fn a_log_record_round_trips() {
        let mut out = Vec::new();
        let crc = encode_log(&record(7), 42, &mut out);
        let stored = decode_log(7, &log_key(7), &out).unwrap();
        assert_eq!((stored.record.index, stored.record.term, stored.chain, stored.crc), (7, 3, 42, crc));
        assert_eq!(stored.record.bytes, record(7).bytes);
        check_chain(42, &stored).unwrap();
        assert!(check_chain(43, &stored).is_err());
    }

    #[test]
    fn every_flipped_bit_is_found() {
        let mut out = Vec::new();
        encode_log(&record(7), 42, &mut out);
        for bit in 0..out.len() * 8 {
            let mut flipped = out.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_log(7, &log_key(7), &flipped).is_err(), "bit {bit}");
        }
        for len in 0..out.len() {
            assert!(decode_log(7, &log_key(7), &out[..len]).is_err(), "cut to {len}");
        }
    }

    #[test]
    fn a_record_under_another_key_is_found() {
        let mut out = Vec::new();
        encode_log(&record(7), 42, &mut out);
        assert!(decode_log(8, &log_key(8), &out).is_err());
        assert!(decode_log(7, &log_key(8), &out).is_err());
    }

    #[test]
    fn a_meta_checksum_covers_the_key() {
        let stored = encode_meta("vote", b"x");
        assert_eq!(decode_meta("vote", &stored).unwrap(), b"x");
        assert!(decode_meta("applied", &stored).is_err());
        assert!(decode_meta("vote", &stored[..3]).is_err());
    }
}
