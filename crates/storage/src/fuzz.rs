//! Exposes the private record decoder to `tests/fuzz`. Not for other use.

use bytes::Bytes;
use pi_raft::store::LogRecord;

use crate::error::Result;
use crate::record::{CHAIN_START, decode_log, encode_log, log_key};

/// Encodes a log record as it is stored.
#[must_use]
pub fn log_record(index: u64, term: u64, entry: &'static [u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_log(&LogRecord { index, term, bytes: Bytes::from_static(entry) }, CHAIN_START, &mut bytes);
    bytes
}

/// Decodes a stored log record. Fails if it is corrupt.
pub fn read_log_record(index: u64, bytes: &[u8]) -> Result<()> {
    decode_log(index, &log_key(index), bytes).map(drop)
}
