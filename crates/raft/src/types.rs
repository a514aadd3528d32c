//! The one place that says which openraft types we use.
//!
//! Leader ids are standard Raft's (one leader per term), node ids are `u64`, commands are bytes.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

pub use crate::proposal::EncodedCommand;
use crate::proposal::Responder;

/// openraft's type configuration of a region's group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

// By hand: openraft's macro takes no generic `Responder`.
impl openraft::RaftTypeConfig for TypeConfig {
    type D = EncodedCommand;
    type R = pi_state::Response;
    type NodeId = u64;
    type Node = Member;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Payload = openraft::EntryPayload<EncodedCommand, u64, Member>;
    type Entry = openraft::Entry<<Self::LeaderId as openraft::vote::RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = openraft::impls::TokioRuntime;
    type Responder<T: openraft::OptionalSend + 'static> = Responder<T>;
    type Batch<T: openraft::OptionalSend + 'static> = openraft::impls::InlineBatch<T>;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// Where a node of the group is reached.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// `host:port` of the Raft listener.
    pub raft_address: String,
    /// `host:port` of the listener for clients and gateways.
    pub client_address: String,
    /// The store it had when it became a member.
    pub store: StoreId,
    /// Of the region's first members alone: the latest format of commands that all of them read; else 0.
    pub log_format: u32,
}

/// An id of 16 bytes that is drawn once and means nothing else.
macro_rules! random_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name([u8; 16]);

        impl $name {
            /// Not known; nothing is concluded from it.
            pub const UNKNOWN: Self = Self([0; 16]);

            /// From its bytes, those of a UUID.
            pub const fn from_bytes(bytes: [u8; 16]) -> Self {
                Self(bytes)
            }

            /// Its bytes.
            pub const fn to_bytes(self) -> [u8; 16] {
                self.0
            }

            /// From the wire: 16 bytes, or none when it is not known.
            pub fn from_wire(bytes: &[u8]) -> Option<Self> {
                if bytes.is_empty() { Some(Self::UNKNOWN) } else { bytes.try_into().ok().map(Self) }
            }

            /// To the wire.
            pub fn to_wire(self) -> Bytes {
                if self == Self::UNKNOWN { Bytes::new() } else { Bytes::copy_from_slice(&self.0) }
            }

            /// True when both are known and differ.
            pub fn contradicts(self, other: Self) -> bool {
                self != other && self != Self::UNKNOWN && other != Self::UNKNOWN
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                if *self == Self::UNKNOWN {
                    return f.write_str("unknown");
                }
                // As a UUID, like in the marker file.
                write!(f, "{}", pi_types::Uid::from_bytes(self.0))
            }
        }
    };
}

random_id! {
    /// Tells the life of one data directory from every other: drawn when the directory was formatted.
    ///
    /// A member that comes back with another one has lost what it acknowledged and voted; counting it would let a majority
    /// form that knows nothing of an acknowledged write (pitfall P4).
    StoreId
}

random_id! {
    /// Tells one life of a region's group from every other: a region that is restored from a backup, or goes on after its majority
    /// was lost, begins a new one, and nodes of the former one have no part in it. The later one is the greater: it begins with its time
    /// (UUIDv7), the first one with zeros.
    GroupId
}

impl GroupId {
    /// That of a group which these members found. A function of their stores, so that two nodes that are told to found it at once,
    /// or one that is told twice, found the same.
    pub fn of<'a>(members: impl IntoIterator<Item = &'a Member>) -> Self {
        let mut id = [0; 16];
        for member in members {
            id.iter_mut().zip(member.store.0).for_each(|(id, store)| *id ^= store);
        }
        id[..6].fill(0);
        Self(id)
    }
}

/// Which group a store belongs to, shared with whoever speaks for the node. It is learnt once, and then never another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Joined(Arc<OnceLock<GroupId>>);

impl Joined {
    /// The group, [`GroupId::UNKNOWN`] before the store has joined one.
    pub fn get(&self) -> GroupId {
        self.0.get().copied().unwrap_or(GroupId::UNKNOWN)
    }

    /// Learns the group. `false`: it is another one.
    #[must_use]
    pub fn learn(&self, group: GroupId) -> bool {
        group == GroupId::UNKNOWN || *self.0.get_or_init(|| group) == group
    }
}

impl From<GroupId> for Joined {
    fn from(group: GroupId) -> Self {
        if group == GroupId::UNKNOWN { Self::default() } else { Self(Arc::new(group.into())) }
    }
}

/// A node's id: allocated once per region, never reused.
pub type NodeId = u64;
/// A log position.
pub type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// A vote.
pub type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
/// A log entry.
pub type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
/// A log entry's payload.
pub type EntryPayload = openraft::type_config::alias::PayloadOf<TypeConfig>;
/// Voters, during a change two sets of them, and learners.
pub type Membership = openraft::Membership<NodeId, Member>;
/// A membership with the log id that set it.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// A snapshot's metadata.
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;

/// The index after a position.
pub(crate) fn end_of(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index.saturating_add(1))
}
