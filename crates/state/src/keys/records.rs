//! The small record types of the tables in `keys.rs`, which shows the key of each. Records that
//! need more code have their own modules. [`crate::codec`] has the rules for changing a record.

use std::borrow::Cow;

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use pi_types::pod::Event;
use pi_types::{Namespace, PodName, SecretName, SeedId, Uid};

use crate::{SecretMeta, Version, WrappedSeed};

/// The record of an index whose keys hold all information. It has zero bytes.
pub(crate) struct Empty;

impl<C> Encode<C> for Empty {
    fn encode<W: encode::Write>(&self, _: &mut Encoder<W>, _: &mut C) -> Result<(), encode::Error<W::Error>> {
        Ok(())
    }
}

impl<C> Decode<'_, C> for Empty {
    fn decode(_: &mut Decoder<'_>, _: &mut C) -> Result<Self, decode::Error> {
        Ok(Self)
    }
}

/// A credential's latest signed revocation.
#[derive(Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Revoked {
    /// Carried revocations up to this time change nothing.
    #[n(0)]
    pub time_ms: i64,
    /// The revocation's bytes. Empty once it is withdrawn.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub signed: Vec<u8>,
}

impl Revoked {
    pub(crate) const fn withdrawn(time_ms: i64) -> Self {
        Self { time_ms, signed: Vec::new() }
    }
}

/// What happened to a secret or a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum ChangeKind {
    /// It was created.
    #[n(1)]
    Created,
    /// Its content, labels, annotations or status changed.
    #[n(2)]
    Updated,
    /// It was deleted.
    #[n(3)]
    Deleted,
}

/// One change of a secret or a pod, stored for watches.
#[derive(Debug, PartialEq, Encode, Decode)]
pub(crate) struct FeedEntry<'a, T: Clone> {
    #[n(0)]
    pub kind: ChangeKind,
    /// The secret or pod after the change, or before its deletion.
    #[n(1)]
    pub meta: Cow<'a, T>,
}

/// The random value from which payload keys derive, *wrapped* (encrypted) by a KMS.
#[derive(Debug, PartialEq, Encode, Decode)]
pub(crate) struct StoredSeed {
    #[n(0)]
    pub wrapped: WrappedSeed,
    #[n(1)]
    pub created_ms: i64,
}

/// An entry of the index `VERSIONS_BY_AGE`: the secret that an earlier payload belonged to, and
/// when the payload was replaced or deleted.
#[derive(Debug, PartialEq, Encode, Decode)]
pub(crate) struct IndexedVersion {
    #[n(0)]
    pub name: SecretName,
    #[n(1)]
    pub uid: Uid,
    #[n(2)]
    pub generation: u64,
    #[n(3)]
    pub end_ms: i64,
}

impl IndexedVersion {
    pub(crate) fn of(version: &Version) -> Self {
        let SecretMeta { ref name, uid, generation, .. } = version.secret;
        Self { name: name.clone(), uid, generation, end_ms: version.end_ms }
    }
}

/// How many earlier payloads a namespace has. When a tenant has too many, the namespace with the
/// largest share loses its oldest.
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
pub(crate) struct Share {
    /// The number of earlier payloads; at least 1.
    #[n(0)]
    pub versions: u32,
    /// The revision at which the search for the namespace's oldest earlier payload starts. No entry
    /// of the namespace in `VERSIONS_BY_AGE` has a lower one. Starting here skips the keys that
    /// earlier evictions have deleted, which the store would otherwise step over one by one.
    #[n(1)]
    pub from: u64,
    /// The revision at which the namespace last gained an earlier payload. Of two namespaces with
    /// equally many earlier payloads, the one with the lower `last` loses a payload first.
    #[n(2)]
    pub last: u64,
}

/// A tenant may have only a limited number of answers stored for retries. Beyond that limit, each
/// credential has a small *reserve* of requests per ten minutes. This record counts their use.
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
pub(crate) struct Reserve {
    /// The start of the ten minutes: the region's time at the first such request.
    #[n(0)]
    pub since_ms: i64,
    #[n(1)]
    pub used: u32,
}

/// The number of payloads that are encrypted with an encryption seed.
#[derive(Debug, PartialEq, Encode, Decode)]
pub(crate) struct SeedUses(#[n(0)] pub u64);

/// The last record of a node's audit log that the region knows of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct AuditHead {
    /// The node. It is stored in the key only.
    #[cbor(skip)]
    pub node_id: u64,
    /// The record's sequence number.
    #[n(0)]
    pub sequence: u64,
    /// The record's hash, which covers all earlier records.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub hash: [u8; 32],
    /// The log's time when the head was stored, in milliseconds since 1970.
    #[n(2)]
    pub time_ms: i64,
}

/// The region's credential count and active encryption seed. The default value is not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Encode, Decode)]
pub(crate) struct Security {
    /// The number of credentials, including deleted operators.
    #[n(0)]
    pub credentials: u32,
    /// [`SeedId::NONE`] while the region has no seed.
    #[n(1)]
    pub active_seed: SeedId,
}

#[derive(Debug, PartialEq, Encode, Decode)]
pub(crate) struct Manifest<'a> {
    /// The pod that it belongs to.
    #[n(0)]
    pub uid: Uid,
    #[n(1)]
    pub json: Cow<'a, str>,
}

/// A pod's last events, oldest first.
#[derive(Debug, Default, PartialEq, Encode, Decode)]
pub(crate) struct Events(#[n(0)] pub Vec<Event>);

/// The namespace and name of a bound pod.
#[derive(Debug, PartialEq, Encode, Decode)]
pub(crate) struct Binding(#[n(0)] pub Namespace, #[n(1)] pub PodName);

/// The ids that the region has given to its nodes. An id is never reused: a second node with an
/// old id could form a majority that lacks an acknowledged write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct NodeIds {
    /// The greatest id ever reserved or used; 0 in a region whose members never changed.
    #[n(0)]
    pub highest: u64,
    /// Ids that are reserved and not used yet, ascending. No other id may join the region.
    #[n(1)]
    pub reserved: Vec<u64>,
}
