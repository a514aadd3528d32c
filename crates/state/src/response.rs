//! What the state machine answers.
//!
//! These types are also stored (a remembered answer, a secret, a change), hence the field numbers: append-only, see
//! `codec.rs`.

use minicbor::{Decode, Encode};
use pi_types::credential::CredentialRecord;
use pi_types::docker_config::Summary;
use pi_types::{Annotations, Labels, Namespace, SecretName, SeedId, Uid};

use crate::pod::{MachineMeta, PodMeta};

/// The answer to one log entry.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Response {
    /// The region's revision after the entry.
    #[n(0)]
    pub revision: u64,
    /// True when this is the stored answer of an earlier entry with the same request id.
    #[cbor(skip)]
    pub replayed: bool,
    /// What happened.
    #[n(1)]
    pub outcome: Outcome,
}

/// What happened.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    /// Not a command: a blank or membership entry.
    #[n(0)]
    Blank,
    /// The secret was created.
    #[n(1)]
    Created {
        /// As it is now.
        #[n(0)]
        secret: SecretMeta,
        /// Secrets of the tenant after it.
        #[n(1)]
        used: u32,
        /// The tenant's quota.
        #[n(2)]
        quota: u32,
    },
    /// The secret was updated, or already was as asked.
    #[n(2)]
    Updated {
        /// As it is now.
        #[n(0)]
        secret: SecretMeta,
        /// False when it already was as asked: no revision moved.
        #[n(1)]
        changed: bool,
    },
    /// The secret was deleted.
    #[n(3)]
    Deleted {
        /// As it was.
        #[n(0)]
        secret: SecretMeta,
        /// Secrets of the tenant after it.
        #[n(1)]
        used: u32,
        /// The tenant's quota.
        #[n(2)]
        quota: u32,
    },
    /// The quota was set.
    #[n(4)]
    QuotaSet {
        /// Secrets of the tenant.
        #[n(0)]
        used: u32,
        /// The tenant's quota.
        #[n(1)]
        quota: u32,
    },
    /// A domain refusal; nothing changed.
    #[n(5)]
    Rejected(#[n(0)] Reject),
    /// The payload was sealed for another uid or generation than the present one. Not stored as the request's answer:
    /// the node re-reads, re-seals and proposes again under the same request id.
    #[n(6)]
    Reseal {
        /// The present uid.
        #[n(0)]
        uid: Uid,
        /// The present generation.
        #[n(1)]
        generation: u64,
    },
    /// A credential was added or changed, or already was as asked.
    #[n(7)]
    CredentialSet {
        /// As it is now.
        #[n(0)]
        #[cbor(with = "crate::keys::credential")]
        credential: CredentialRecord,
        /// False when it already was as asked: no revision moved.
        #[n(1)]
        changed: bool,
    },
    /// A credential was removed.
    #[n(8)]
    CredentialDeleted {
        /// As it was.
        #[n(0)]
        #[cbor(with = "crate::keys::credential")]
        credential: CredentialRecord,
    },
    /// A seed was added, or its wrapped form replaced. This one is active. (Never stored.)
    #[n(9)]
    SeedPut {
        /// The active one.
        #[n(0)]
        active: SeedId,
    },
    /// A seed was removed. (Never stored.)
    #[n(10)]
    SeedRetired,
    /// A payload was sealed anew. (Never stored.)
    #[n(11)]
    Resealed,
    /// A node's audit head moved, or was there already. (Never stored.)
    #[n(12)]
    AuditHeadSet,
    /// The payload was sealed with a seed that is gone, or not encrypted although the region has a seed. Not stored as the
    /// request's answer: the node seals with the active one and proposes again under the same request id.
    #[n(13)]
    SealAgain {
        /// The active one; [`SeedId::NONE`] when there is none.
        #[n(0)]
        active: SeedId,
    },
    /// The pod was created.
    #[n(14)]
    PodCreated {
        /// As it is now.
        #[n(0)]
        pod: PodMeta,
        /// Pods of the tenant after it.
        #[n(1)]
        used: u32,
        /// How many it may have.
        #[n(2)]
        quota: u32,
    },
    /// The pod was deleted.
    #[n(15)]
    PodDeleted {
        /// As it was.
        #[n(0)]
        pod: PodMeta,
        /// Pods of the tenant after it.
        #[n(1)]
        used: u32,
        /// How many it may have.
        #[n(2)]
        quota: u32,
    },
    /// The pod's status was set, or it was placed, or already was so. (Never stored.)
    #[n(16)]
    PodSet {
        /// As it is now.
        #[n(0)]
        pod: PodMeta,
        /// False when it already was so: no revision moved.
        #[n(1)]
        changed: bool,
    },
    /// The machine was added or changed, or already was so. (Never stored.)
    #[n(17)]
    MachineSet {
        /// As it is now.
        #[n(0)]
        machine: MachineMeta,
        /// False when it already was so: no revision moved.
        #[n(1)]
        changed: bool,
    },
    /// The machine was deleted; while it has pods it is there, and they are being released.
    #[n(18)]
    MachineDeleted {
        /// As it was.
        #[n(0)]
        machine: MachineMeta,
    },
    /// An id for a new node was given out.
    #[n(19)]
    NodeReserved {
        /// Never given out or used before.
        #[n(0)]
        node_id: u64,
    },
    /// The log may hold commands up to this format, or already might.
    #[n(20)]
    FormatRaised {
        /// The latest one.
        #[n(0)]
        format: u32,
    },
}

impl Outcome {
    /// Whether a retry must get this very answer. Not when the request is to come again in another form.
    pub(crate) fn is_final(&self) -> bool {
        !matches!(self, Self::Reseal { .. } | Self::SealAgain { .. })
    }
}

/// A domain refusal.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Reject {
    /// The name is taken in this namespace.
    #[n(0)]
    AlreadyExists,
    /// There is no such secret.
    #[n(1)]
    NotFound,
    /// The tenant has as many secrets as it may.
    #[n(2)]
    QuotaExceeded {
        /// Secrets of the tenant.
        #[n(0)]
        used: u32,
        /// The tenant's quota.
        #[n(1)]
        quota: u32,
    },
    /// The payload is larger than the limit.
    #[n(3)]
    PayloadTooLarge {
        /// Its size.
        #[n(0)]
        bytes: u32,
    },
    /// `expect_uid` or `expect_revision` does not hold.
    #[n(4)]
    PreconditionFailed {
        /// The present uid.
        #[n(0)]
        uid: Uid,
        /// The present revision of the secret.
        #[n(1)]
        revision: u64,
    },
    /// The request id's time is too far behind the log's. Whether it ran is no longer known.
    #[n(5)]
    RequestTooOld {
        /// How old, in milliseconds.
        #[n(0)]
        age_ms: i64,
    },
    /// The request id's time is too far ahead of the log's.
    #[n(6)]
    RequestFromFuture {
        /// How far ahead, in milliseconds.
        #[n(0)]
        ahead_ms: i64,
    },
    /// The request id was used for another method or name.
    #[n(7)]
    RequestReused,
    /// The tenant's table of remembered requests is full.
    #[n(8)]
    RequestTableFull,
    /// A bound that the node should have checked does not hold.
    #[n(9)]
    Invalid {
        /// The field.
        #[n(0)]
        field: String,
        /// What is wrong with it.
        #[n(1)]
        reason: String,
    },
    /// The caller's credential is not there (any more). Like the next two, this changes nothing at all and is not stored
    /// as the request's answer.
    #[n(10)]
    CallerUnknown,
    /// The caller's credential is disabled.
    #[n(11)]
    CallerDisabled,
    /// The caller's credential does not allow this.
    #[n(12)]
    NotPermitted,
    /// The access key is taken by a credential with other content.
    #[n(13)]
    CredentialExists,
    /// There is no such credential.
    #[n(14)]
    CredentialNotFound,
    /// The access key was an operator's and was deleted; it never comes back.
    #[n(15)]
    CredentialWasDeleted,
    /// The region has as many credentials as it may.
    #[n(16)]
    CredentialsFull {
        /// The limit.
        #[n(0)]
        limit: u32,
    },
    /// The tenant has as many credentials as it may.
    #[n(17)]
    TenantCredentialsFull {
        /// The limit.
        #[n(0)]
        limit: u32,
    },
    /// The region has as many seeds as it may.
    #[n(18)]
    SeedsFull {
        /// The limit.
        #[n(0)]
        limit: u32,
    },
    /// There is no such seed.
    #[n(19)]
    SeedNotFound,
    /// Another seed is active than expected.
    #[n(20)]
    SeedMoved {
        /// The active one; [`SeedId::NONE`] when there is none.
        #[n(0)]
        active: SeedId,
    },
    /// The seed cannot be retired: payloads are sealed with it, or the next ones will be.
    #[n(21)]
    SeedInUse {
        /// Payloads that are.
        #[n(0)]
        payloads: u64,
        /// Whether it is the active one.
        #[n(1)]
        active: bool,
    },
    /// The payload is not the expected one any more; nothing to do.
    #[n(22)]
    ResealMissed,
    /// The node's audit head is further on, or at this sequence with another hash.
    #[n(23)]
    AuditHeadNotAhead {
        /// Where it is.
        #[n(0)]
        sequence: u64,
    },
    /// The region keeps as many audit heads as it may.
    #[n(24)]
    AuditHeadsFull {
        /// The limit.
        #[n(0)]
        limit: u32,
    },
    /// The pod's name is taken in this namespace.
    #[n(25)]
    PodExists,
    /// There is no such pod, or it is another life of it.
    #[n(26)]
    PodNotFound,
    /// The tenant has as many pods as it may.
    #[n(27)]
    PodQuotaExceeded {
        /// Pods of the tenant.
        #[n(0)]
        used: u32,
        /// How many it may have.
        #[n(1)]
        quota: u32,
    },
    /// The pod, or the machine, is not as it was when its place was decided; nothing to do.
    #[n(28)]
    NotPlaced,
    /// The region has as many machines as it may.
    #[n(29)]
    MachinesFull {
        /// The limit.
        #[n(0)]
        limit: u32,
    },
    /// Another kubelet acts for the machine.
    #[n(30)]
    MachineTaken,
    /// There is no such machine.
    #[n(31)]
    MachineNotFound,
    /// The request id's time is too far behind the log's, and no request of this id ever ran.
    #[n(32)]
    RequestLate {
        /// How old, in milliseconds.
        #[n(0)]
        age_ms: i64,
    },
}

/// A secret without its payload.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct SecretMeta {
    /// Where.
    #[n(0)]
    pub namespace: Namespace,
    /// Its name.
    #[n(1)]
    pub name: SecretName,
    /// Fixed from create to delete.
    #[n(2)]
    pub uid: Uid,
    /// Labels.
    #[n(3)]
    pub labels: Labels,
    /// Annotations.
    #[n(4)]
    pub annotations: Annotations,
    /// The region's revision at its last change.
    #[n(5)]
    pub revision: u64,
    /// +1 only when the payload changes.
    #[n(6)]
    pub generation: u64,
    /// The log's time at creation, milliseconds since the Unix epoch.
    #[n(7)]
    pub create_time_ms: i64,
    /// The log's time at the last change.
    #[n(8)]
    pub update_time_ms: i64,
    /// Size of the plaintext in bytes.
    #[n(9)]
    pub payload_bytes: u32,
    /// What the payload tells of itself; `None` for one stored before regions kept it.
    #[n(10)]
    pub summary: Option<Summary>,
}
