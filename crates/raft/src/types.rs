//! The choice of openraft's types, and the ids of nodes, stores and groups.
//!
//! Leader ids are standard Raft's (one leader per term), node ids are `u64`, commands are bytes.

mod command;
mod responder;

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

pub(crate) use self::command::Decoded;
pub use self::command::EncodedCommand;
pub(crate) use self::responder::{Permits, Responder};

/// openraft's type configuration of a region's group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

// Written out, because openraft's macro does not accept a generic `Responder`.
impl openraft::RaftTypeConfig for TypeConfig {
    type D = EncodedCommand;
    type R = pi_state::Response;
    type NodeId = u64;
    type Node = Member;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, Member>;
    type Payload = openraft::EntryPayload<EncodedCommand, Membership>;
    type Entry = openraft::Entry<<Self::LeaderId as openraft::vote::RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = openraft::impls::TokioRuntime;
    type Responder<T: openraft::OptionalSend + 'static> = Responder<T>;
    type Batch<T: openraft::OptionalSend + 'static> = openraft::impls::InlineBatch<T>;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// A node's record in the membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// `host:port` of the Raft listener.
    pub raft_address: String,
    /// `host:port` of the listener for clients and gateways.
    pub client_address: String,
    /// The id of the store (data directory) that the node joined with.
    pub store: StoreId,
    /// For the members that formed the region, the latest command format that all of them read. The
    /// new region's log starts with that format. 0 for members that joined later.
    pub log_format: u32,
}

/// Defines an opaque id of 16 bytes.
macro_rules! random_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name([u8; 16]);

        impl $name {
            /// The unknown id, which contradicts no other.
            pub const UNKNOWN: Self = Self([0; 16]);

            /// Creates an id from the bytes of a UUID.
            pub const fn from_bytes(bytes: [u8; 16]) -> Self {
                Self(bytes)
            }

            /// The id's bytes.
            pub const fn to_bytes(self) -> [u8; 16] {
                self.0
            }

            /// Parses 16 bytes, or an empty slice as [`Self::UNKNOWN`].
            pub fn from_wire(bytes: &[u8]) -> Option<Self> {
                if bytes.is_empty() { Some(Self::UNKNOWN) } else { bytes.try_into().ok().map(Self) }
            }

            /// The id's 16 bytes, or no bytes for [`Self::UNKNOWN`].
            pub fn to_wire(self) -> Bytes {
                if self == Self::UNKNOWN { Bytes::new() } else { Bytes::copy_from_slice(&self.0) }
            }

            /// Whether both ids are known and differ.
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
                // As a UUID, like in the data directory's `marker.json`.
                write!(f, "{}", pi_types::Uid::from_bytes(self.0))
            }
        }
    };
}

random_id! {
    /// Identifies a data directory. Chosen randomly when the directory is formatted.
    ///
    /// A member that returns with another id has lost its log and its vote. Counting it could form
    /// a majority that lacks an acknowledged write.
    StoreId
}

random_id! {
    /// Identifies one incarnation of a region's group. A restore or a recovery starts a new one,
    /// which excludes the former nodes.
    ///
    /// A later group has a greater id, because it starts with a timestamp (UUIDv7). In the id of a
    /// region's first group, that timestamp is zero.
    GroupId
}

impl GroupId {
    /// The id of a region's first group. It depends only on the members' store ids, so concurrent
    /// or repeated bootstraps agree on it.
    pub fn of<'a>(members: impl IntoIterator<Item = &'a Member>) -> Self {
        let mut id = [0; 16];
        for member in members {
            id.iter_mut().zip(member.store.0).for_each(|(id, store)| *id ^= store);
        }
        // Zero the 48 bits of a UUIDv7's timestamp, so that every later group has a greater id.
        id[..6].fill(0);
        Self(id)
    }
}

/// A store's group id, shared with the transport. It is set at most once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinedGroup(Arc<OnceLock<GroupId>>);

impl JoinedGroup {
    /// The group, [`GroupId::UNKNOWN`] before the store has joined one.
    pub fn get(&self) -> GroupId {
        self.0.get().copied().unwrap_or(GroupId::UNKNOWN)
    }

    /// Sets the group. Returns `false` if another one is already set.
    #[must_use]
    pub fn set(&self, group: GroupId) -> bool {
        group == GroupId::UNKNOWN || *self.0.get_or_init(|| group) == group
    }
}

impl From<GroupId> for JoinedGroup {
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
/// The learners and the voters, of which a joint configuration has two sets.
pub type Membership = openraft::Membership<NodeId, Member>;
/// A membership with the log id that set it.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// A snapshot's metadata.
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;

/// The index after `log_id`, or 0 for `None`. In this crate, an `end` is such an exclusive bound.
pub(crate) fn end_of(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index.saturating_add(1))
}
