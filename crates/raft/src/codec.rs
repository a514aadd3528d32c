//! Converts log entries, votes and snapshot metadata to and from `pi.raft.v1`. The disk and the
//! wire use the same bytes. Commands are converted in `codec/command.rs`.
//!
//! Decoding never panics, because the bytes come from a disk or a peer. It checks only the form;
//! the state machine decides what a command may do.
//!
//! An entry or command of a newer format fails with [`Error::Format`] and stops the node, which
//! cannot know how its peers applied it. So every node must be upgraded before a format is used.

mod command;

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use pi_proto::raft::v1::{self as pb, entry::Payload};
use prost::Message;

use crate::types::{
    EncodedCommand, Entry, EntryPayload, LogId, Member, Membership, SnapshotMeta, StoreId, StoredMembership,
    Vote,
};

pub(crate) use command::BASE_FORMAT;
pub use command::{command_format, decode::decode_command, encode::encode_command};

type Result<T, E = Error> = std::result::Result<T, E>;

/// The format of entries and snapshot manifests that this build writes and reads.
pub const FORMAT: u32 = 1;
/// The most bytes that an entry adds to its payload: tags, lengths, format and log id.
pub(crate) const ENTRY_OVERHEAD_BYTES_MAX: usize = 64;

/// A decoding error. Never contains a payload.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Not a protobuf message of the expected type.
    #[error("invalid {0}")]
    Malformed(&'static str, #[source] prost::DecodeError),
    /// A format that this build does not read.
    #[error("{what} has format version {found}, but this release supports version {read}; upgrade this node")]
    Format {
        /// The kind of message.
        what: &'static str,
        /// The message's format.
        found: u32,
        /// The latest format that this build reads.
        read: u32,
    },
    /// A message lacks a required field.
    #[error("{0} is missing the field {1}")]
    Missing(&'static str, &'static str),
    /// A message has a value that no encoder writes.
    #[error("{0}: {1}")]
    Value(&'static str, String),
}

impl From<Error> for std::io::Error {
    fn from(error: Error) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

fn decode<M: Message + Default>(what: &'static str, bytes: impl Buf) -> Result<M> {
    M::decode(bytes).map_err(|source| Error::Malformed(what, source))
}

fn invalid(what: &'static str, reason: impl ToString) -> Error {
    Error::Value(what, reason.to_string())
}

fn check_format(what: &'static str, found: u32) -> Result<()> {
    if found == FORMAT { Ok(()) } else { Err(Error::Format { what, found, read: FORMAT }) }
}

fn exactly<const N: usize>(what: &'static str, bytes: &[u8]) -> Result<[u8; N]> {
    bytes.try_into().map_err(|_| invalid(what, format!("found {} bytes, expected {N}", bytes.len())))
}

// === Log positions and votes ===

/// Converts a log id to its wire message.
pub fn log_id_to_proto(log_id: &LogId) -> pb::LogId {
    pb::LogId { term: *log_id.leader_id, index: log_id.index }
}

/// Converts a wire message to a log id.
pub fn log_id_from_proto(log_id: &pb::LogId) -> LogId {
    LogId::new(log_id.term.into(), log_id.index)
}

/// Converts a vote to its wire message.
pub fn vote_to_proto(vote: &Vote) -> pb::Vote {
    pb::Vote { term: vote.leader_id.term, node_id: vote.leader_id.voted_for, committed: vote.committed }
}

/// Converts a wire message to a vote.
pub fn vote_from_proto(vote: &pb::Vote) -> Vote {
    Vote { committed: vote.committed, ..Vote::new(vote.term, vote.node_id) }
}

/// Encodes a vote for the disk.
pub fn encode_vote(vote: &Vote) -> Bytes {
    vote_to_proto(vote).encode_to_vec().into()
}

/// Decodes a stored vote.
pub fn decode_vote(bytes: &[u8]) -> Result<Vote> {
    Ok(vote_from_proto(&decode("vote", bytes)?))
}

/// Encodes a log id for the disk.
pub fn encode_log_id(log_id: &LogId) -> Bytes {
    log_id_to_proto(log_id).encode_to_vec().into()
}

/// Decodes a stored log id.
pub fn decode_log_id(bytes: &[u8]) -> Result<LogId> {
    Ok(log_id_from_proto(&decode("log id", bytes)?))
}

// === Membership ===

fn membership_to_proto(membership: &Membership) -> pb::Membership {
    let configs = membership.get_joint_config().iter();
    let configs = configs.map(|voters| pb::VoterSet { node_ids: voters.iter().copied().collect() });
    let nodes = membership.nodes().map(|(&id, member)| {
        let Member { raft_address, client_address, store, log_format } = member.clone();
        pb::Node { id, raft_address, client_address, store: store.to_wire(), log_format }
    });
    pb::Membership { configs: configs.collect(), nodes: nodes.collect() }
}

/// Refuses a voter without an address, an empty voter set and a node named twice.
fn membership_from_proto(membership: &pb::Membership) -> Result<Membership> {
    if membership.configs.iter().any(|voters| voters.node_ids.is_empty()) {
        return Err(invalid("membership", "a set of voters is empty"));
    }

    let configs = membership.configs.iter().map(|voters| voters.node_ids.iter().copied().collect());
    let mut nodes = BTreeMap::new();
    for pb::Node { id, raft_address, client_address, store, log_format } in membership.nodes.clone() {
        let Some(store) = StoreId::from_wire(&store) else {
            return Err(invalid(
                "membership",
                format!("the data directory id of node {id} has an invalid length: {} bytes", store.len()),
            ));
        };
        if nodes.insert(id, Member { raft_address, client_address, store, log_format }).is_some() {
            return Err(invalid("membership", format!("node {id} is listed twice")));
        }
    }
    Membership::new(configs.collect(), nodes).map_err(|error| invalid("membership", error))
}

fn stored_membership_to_proto(stored: &StoredMembership) -> pb::StoredMembership {
    pb::StoredMembership {
        log_id: stored.log_id().as_ref().map(log_id_to_proto),
        membership: Some(membership_to_proto(stored.membership())),
    }
}

fn stored_membership_from_proto(stored: &pb::StoredMembership) -> Result<StoredMembership> {
    let membership = stored.membership.as_ref().ok_or(Error::Missing("stored membership", "membership"))?;
    let log_id = stored.log_id.as_ref().map(log_id_from_proto);
    Ok(StoredMembership::new(log_id, membership_from_proto(membership)?))
}

/// Encodes a membership and its log id for the disk.
pub fn encode_stored_membership(stored: &StoredMembership) -> Bytes {
    stored_membership_to_proto(stored).encode_to_vec().into()
}

/// Decodes a stored membership.
pub fn decode_stored_membership(bytes: &[u8]) -> Result<StoredMembership> {
    stored_membership_from_proto(&decode("stored membership", bytes)?)
}

// === Snapshot metadata ===

/// Describes a snapshot: openraft's metadata, its origin, and totals to verify it by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotManifest {
    /// The cluster that the snapshot was taken in.
    pub cluster: String,
    /// The region that the snapshot was taken in.
    pub region: String,
    /// The applied position and the membership.
    pub meta: SnapshotMeta,
    /// An opaque name for one transfer or directory.
    pub snapshot_id: String,
    /// The number of key-value pairs.
    pub keys: u64,
    /// The digest of all pairs.
    pub digest: [u8; 16],
}

/// Converts a manifest to its wire message.
pub fn snapshot_to_proto(manifest: &SnapshotManifest) -> pb::SnapshotMeta {
    pb::SnapshotMeta {
        format: FORMAT,
        cluster: manifest.cluster.clone(),
        region: manifest.region.clone(),
        last_applied: manifest.meta.last_log_id.as_ref().map(log_id_to_proto),
        membership: Some(stored_membership_to_proto(&manifest.meta.last_membership)),
        snapshot_id: manifest.snapshot_id.clone(),
        keys: manifest.keys,
        digest: Bytes::copy_from_slice(&manifest.digest),
    }
}

/// Converts a wire message to a manifest.
pub fn snapshot_from_proto(snapshot: &pb::SnapshotMeta) -> Result<SnapshotManifest> {
    const WHAT: &str = "snapshot manifest";
    check_format(WHAT, snapshot.format)?;
    let membership = snapshot.membership.as_ref().ok_or(Error::Missing(WHAT, "membership"))?;
    Ok(SnapshotManifest {
        cluster: snapshot.cluster.clone(),
        region: snapshot.region.clone(),
        meta: SnapshotMeta {
            last_log_id: snapshot.last_applied.as_ref().map(log_id_from_proto),
            last_membership: stored_membership_from_proto(membership)?,
        },
        snapshot_id: snapshot.snapshot_id.clone(),
        keys: snapshot.keys,
        digest: exactly("snapshot digest", &snapshot.digest)?,
    })
}

// === Entries ===

/// Encodes an entry for the disk and the wire.
pub fn encode_entry(entry: &Entry) -> Bytes {
    let payload = match &entry.payload {
        EntryPayload::Blank => Payload::Blank(pb::Blank {}),
        EntryPayload::Normal(command) => Payload::Command(command.bytes.clone()),
        EntryPayload::Membership(membership) => Payload::Membership(membership_to_proto(membership)),
    };
    let log_id = Some(log_id_to_proto(&entry.log_id));
    pb::Entry { format: FORMAT, log_id, payload: Some(payload) }.encode_to_vec().into()
}

/// Decodes an entry, but not its command. If the input is [`Bytes`], the command is not copied.
pub fn decode_entry(bytes: impl Buf) -> Result<Entry> {
    const WHAT: &str = "log entry";
    let entry: pb::Entry = decode(WHAT, bytes)?;
    check_format(WHAT, entry.format)?;
    let log_id = entry.log_id.as_ref().ok_or(Error::Missing(WHAT, "log_id"))?;
    let payload = match entry.payload.ok_or(Error::Missing(WHAT, "payload"))? {
        Payload::Blank(pb::Blank {}) => EntryPayload::Blank,
        Payload::Command(command) => EntryPayload::Normal(EncodedCommand::new(command)),
        Payload::Membership(membership) => EntryPayload::Membership(membership_from_proto(&membership)?),
    };
    Ok(Entry { log_id: log_id_from_proto(log_id), payload })
}

#[cfg(test)]
mod tests;
