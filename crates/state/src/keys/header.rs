//! The header: the one record that every transaction writes.

use minicbor::{Decode, Encode};

use super::HEADER;
use crate::codec;
use crate::forgotten::Forgotten;
use crate::store::{Fatal, Read};

/// The only key of its kind.
pub(crate) const KEY: &[u8] = &[0x01];

/// What holds for the whole state.
///
/// - `revision` never decreases.
/// - `revision >= revision_base`: a restore moves both to the new base at once, so that a list after it gives a
///   revision to watch from.
/// - `digest` covers every key of the state machine but the header's own.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Header {
    /// `revision_base` + the log index of the last entry that changed something a user sees; 0 before the first.
    #[n(0)]
    pub revision: u64,
    /// Added to log indexes to make revisions; moves up when the region is restored into a new group.
    #[n(1)]
    pub revision_base: u64,
    /// The time by which requests are judged, milliseconds since the Unix epoch: see [`crate::apply::requests`].
    #[n(2)]
    pub log_time_ms: i64,
    /// The digest of the state; it finds divergence, not tampering.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub digest: [u8; 16],
    /// The latest format of commands that the log may hold: every node reads it since an upgrade was ended. 0 before the first.
    #[cbor(n(5), with = "codec::optional", has_nil)]
    pub log_format: u32,
    /// No remembered request has an id below this one. Where eviction starts to look, so that it neither looks when
    /// nothing can be old nor wades through what it deleted before.
    #[cbor(n(4), with = "minicbor::bytes")]
    pub(crate) requests_from: [u8; 16],
    /// When the requests were made that are remembered no longer. Kept from log format 6 on.
    #[cbor(n(6), with = "codec::optional", has_nil)]
    pub(crate) forgotten: Forgotten,
}

impl Default for Header {
    fn default() -> Self {
        Header {
            revision: 0,
            revision_base: 0,
            log_time_ms: 0,
            digest: [0; 16],
            log_format: 0,
            requests_from: [u8::MAX; 16],
            forgotten: Forgotten::default(),
        }
    }
}

impl Header {
    /// Reads the header. An empty state has the default one.
    pub fn read(state: &dyn Read) -> Result<Header, Fatal> {
        state.get(KEY)?.map_or_else(|| Ok(Header::default()), |value| HEADER.decode(KEY, &value))
    }
}
