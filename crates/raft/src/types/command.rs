//! A command as openraft holds it. `proposal.rs` encodes and decodes it.

use std::fmt;
use std::sync::Weak;

use bytes::Bytes;
use pi_state::Command;

/// A command in the log. A follower stores it without decoding it.
#[derive(Clone)]
pub struct EncodedCommand {
    /// A `pi.raft.v1.Command`.
    pub(crate) bytes: Bytes,
    /// Saves the leader from decoding `bytes` again when it applies them. The pending proposal owns
    /// the value, so an entry that stays in memory afterwards keeps only its bytes.
    pub(crate) decoded: Weak<Decoded>,
}

/// A decoded command. A `Weak` keeps its `Arc`'s allocation even after the value is dropped. With
/// the box, that allocation holds only a pointer instead of a whole `Command`.
pub(crate) struct Decoded(pub(crate) Box<Command>);

impl EncodedCommand {
    /// Wraps bytes from the disk or from a peer.
    pub fn new(bytes: Bytes) -> Self {
        Self { bytes, decoded: Weak::new() }
    }
}

impl PartialEq for EncodedCommand {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl fmt::Debug for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Never the content: even an encrypted payload must not reach a log line.
        write!(f, "EncodedCommand({} bytes)", self.bytes.len())
    }
}

impl fmt::Display for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
