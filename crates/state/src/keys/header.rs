//! The header: the one record that describes the whole state, with its revision, time and checksum.
//! Every transaction that changes the state rewrites it.

use minicbor::{Decode, Encode};

use super::HEADER;
use crate::codec;
use crate::forgotten::Forgotten;
use crate::store::{Fatal, Read};

pub(crate) const KEY: &[u8] = &[0x01];

/// Metadata of the whole state.
///
/// - `revision` never decreases.
/// - `revision >= revision_base`. A restore raises both together, so that a list after it returns a
///   revision that can be watched.
/// - `digest` covers every pair except the header.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Header {
    /// `revision_base` + the log index of the last entry that changed something a user sees; 0
    /// before the first.
    #[n(0)]
    pub revision: u64,
    /// Added to log indexes to make revisions; moves up when the region is restored into a new
    /// group.
    #[n(1)]
    pub revision_base: u64,
    /// The region's time, in milliseconds since the Unix epoch, taken from accepted commands. A
    /// request id that is too far from it is refused (`apply/requests.rs`).
    #[n(2)]
    pub log_time_ms: i64,
    /// The checksum of the state; it finds divergence, not tampering.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub digest: [u8; 16],
    /// The newest command format allowed in the log, which every node supports; 0 if never set.
    #[cbor(n(5), with = "codec::optional", has_nil)]
    pub log_format: u32,
    /// A lower bound of the request ids whose answers are stored for retries. It lets eviction skip
    /// its scan when nothing has expired, and avoid RocksDB's tombstones of earlier evictions.
    #[cbor(n(4), with = "minicbor::bytes")]
    pub(crate) requests_from: [u8; 16],
    /// The time spans of the request ids whose answers were evicted. A new request from such a span
    /// is refused, because it may have run before. Tracked from log format 6 on.
    #[cbor(n(6), with = "codec::optional", has_nil)]
    pub(crate) forgotten: Forgotten,
    /// Whether updates and deletes keep the old payload. Never set below log format 8.
    #[cbor(n(7), with = "codec::optional", has_nil)]
    pub keeps_history: bool,
    /// The revision at which history was last turned off; 0 if never. Payloads that were replaced
    /// or deleted before it stay unusable, even if history is on again.
    #[cbor(n(8), with = "codec::optional", has_nil)]
    pub history_cleared: u64,
    /// The time of the data in the last backup that was reported to this Raft group, in
    /// milliseconds since the Unix epoch; 0 if none was. Never set below log format 11.
    #[cbor(n(9), with = "codec::optional", has_nil)]
    pub reported_backup_ms: i64,
}

impl Default for Header {
    fn default() -> Self {
        Header {
            revision: 0,
            revision_base: 0,
            log_time_ms: 0,
            digest: [0; 16],
            log_format: 0,
            // Above every request id, because no answer is stored yet.
            requests_from: [u8::MAX; 16],
            forgotten: Forgotten::default(),
            keeps_history: false,
            history_cleared: 0,
            reported_backup_ms: 0,
        }
    }
}

impl Header {
    /// Whether history was turned off after the change at `revision`.
    pub const fn cleared_history_after(&self, revision: u64) -> bool {
        revision < self.history_cleared
    }

    /// Reads the header. An empty state has the default one.
    pub fn read(state: &dyn Read) -> Result<Header, Fatal> {
        state.get(KEY)?.map_or_else(|| Ok(Header::default()), |value| HEADER.decode(KEY, &value))
    }
}
