//! The state machine's responses.
//!
//! Most answers are stored ("remembered") by request id for retries, so field and variant numbers
//! must never change (`codec.rs`). They need not be consecutive: a new variant takes a number above
//! the highest.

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
    /// The result of applying the entry.
    #[n(1)]
    pub outcome: Outcome,
}

/// The result of applying the entry.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    /// The entry was blank or a membership change.
    #[n(0)]
    Blank,
    /// The secret was created.
    #[n(1)]
    Created {
        /// The new secret.
        #[n(0)]
        secret: SecretMeta,
        /// The tenant's number of secrets after the entry.
        #[n(1)]
        used: u32,
        /// The tenant's quota.
        #[n(2)]
        quota: u32,
    },
    /// The secret has the requested content.
    #[n(2)]
    Updated {
        /// The secret after the update.
        #[n(0)]
        secret: SecretMeta,
        /// False if nothing differed, in which case the revision is unchanged.
        #[n(1)]
        changed: bool,
    },
    /// The secret was deleted.
    #[n(3)]
    Deleted {
        /// The secret before its deletion.
        #[n(0)]
        secret: SecretMeta,
        /// The tenant's number of secrets after the entry.
        #[n(1)]
        used: u32,
        /// The tenant's quota.
        #[n(2)]
        quota: u32,
    },
    /// The quota was set.
    #[n(4)]
    QuotaSet {
        /// The tenant's number of secrets after the entry.
        #[n(0)]
        used: u32,
        /// The tenant's quota.
        #[n(1)]
        quota: u32,
    },
    /// The command was refused.
    #[n(5)]
    Rejected(#[n(0)] Reject),
    /// The secret changed after the proposer read it, so the payload was sealed for an outdated uid
    /// or generation. This answer is not remembered: the node seals the payload again and proposes
    /// with the same request id. It is unrelated to the command `Reseal`, whose answer is
    /// `Resealed`.
    #[n(6)]
    Reseal {
        /// The current uid.
        #[n(0)]
        uid: Uid,
        /// The current generation.
        #[n(1)]
        generation: u64,
    },
    /// The credential exists with the requested content.
    #[n(7)]
    CredentialSet {
        /// The credential after the command.
        #[n(0)]
        #[cbor(with = "crate::keys::credential")]
        credential: CredentialRecord,
        /// False if nothing differed, in which case the revision is unchanged.
        #[n(1)]
        changed: bool,
    },
    /// A credential was removed.
    #[n(8)]
    CredentialDeleted {
        /// The credential before its deletion.
        #[n(0)]
        #[cbor(with = "crate::keys::credential")]
        credential: CredentialRecord,
    },
    /// A seed was added, or encrypted with another KMS key. Never stored.
    #[n(9)]
    SeedPut {
        /// The active seed.
        #[n(0)]
        active: SeedId,
    },
    /// A seed was removed. Never stored.
    #[n(10)]
    SeedRetired,
    /// A payload was resealed. Never stored.
    #[n(11)]
    Resealed,
    /// The head (last record) of the node's audit log has the requested value. Never stored.
    #[n(12)]
    AuditHeadSet,
    /// The payload's seed does not exist, or the payload is unencrypted although the region has a
    /// seed. This answer is not remembered: the node seals with the active seed and proposes again
    /// with the same request id.
    #[n(13)]
    SealAgain {
        /// The active seed, or [`SeedId::NONE`].
        #[n(0)]
        active: SeedId,
    },
    /// The pod was created.
    #[n(14)]
    PodCreated {
        /// The new pod.
        #[n(0)]
        pod: PodMeta,
        /// The tenant's number of pods after the entry.
        #[n(1)]
        used: u32,
        /// The tenant's quota of pods.
        #[n(2)]
        quota: u32,
    },
    /// The pod was deleted.
    #[n(15)]
    PodDeleted {
        /// The pod before its deletion.
        #[n(0)]
        pod: PodMeta,
        /// The tenant's number of pods after the entry.
        #[n(1)]
        used: u32,
        /// The tenant's quota of pods.
        #[n(2)]
        quota: u32,
    },
    /// A status report or placement was accepted. Never stored.
    #[n(16)]
    PodSet {
        /// The pod after the command.
        #[n(0)]
        pod: PodMeta,
        /// False if nothing differed, in which case the revision is unchanged.
        #[n(1)]
        changed: bool,
    },
    /// The machine is registered. Never stored.
    #[n(17)]
    MachineSet {
        /// The machine after the command.
        #[n(0)]
        machine: MachineMeta,
        /// False if nothing differed, in which case the revision is unchanged.
        #[n(1)]
        changed: bool,
    },
    /// The machine is marked as deleted. It remains until its pods are released.
    #[n(18)]
    MachineDeleted {
        /// The machine before the command.
        #[n(0)]
        machine: MachineMeta,
    },
    /// An id was reserved for a new node.
    #[n(19)]
    NodeReserved {
        /// An id that was never reserved or used before.
        #[n(0)]
        node_id: u64,
    },
    /// The log format (the region's feature level) is at least the requested one.
    #[n(20)]
    FormatRaised {
        /// The current log format.
        #[n(0)]
        format: u32,
    },
    /// The secret has the requested earlier payload.
    #[n(33)]
    RolledBack {
        /// The secret after the command.
        #[n(0)]
        secret: SecretMeta,
        /// The revision that first stored the payload.
        #[n(1)]
        source: u64,
        /// What the command changed.
        #[n(2)]
        how: Return,
    },
    /// The earlier payload no longer exists. Never stored.
    #[n(34)]
    VersionDropped,
    /// History is on or off, as requested.
    #[n(35)]
    HistorySet,
    /// The backup is recorded, or a later one already was.
    #[n(36)]
    BackupReported,
}

/// How a rollback returned a secret to a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Return {
    /// The secret already had the requested payload, so nothing changed.
    #[n(1)]
    Unchanged,
    /// The secret got a new generation.
    #[n(2)]
    Updated,
    /// The secret was deleted, and is created again.
    #[n(3)]
    Restored,
}

impl Outcome {
    /// Whether retries must get this answer. False if the node will reseal and propose again.
    pub(crate) fn is_final(&self) -> bool {
        !matches!(self, Self::Reseal { .. } | Self::SealAgain { .. })
    }
}

/// Why a command was refused.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Reject {
    /// The name is taken in this namespace.
    #[n(0)]
    AlreadyExists,
    /// There is no such secret.
    #[n(1)]
    NotFound,
    /// The tenant has reached its quota of secrets.
    #[n(2)]
    QuotaExceeded {
        /// The tenant's number of secrets after the entry.
        #[n(0)]
        used: u32,
        /// The tenant's quota.
        #[n(1)]
        quota: u32,
    },
    /// The payload is larger than the limit.
    #[n(3)]
    PayloadTooLarge {
        /// The plaintext's size.
        #[n(0)]
        bytes: u32,
    },
    /// `expect_uid` or `expect_revision` does not hold.
    #[n(4)]
    PreconditionFailed {
        /// The current uid.
        #[n(0)]
        uid: Uid,
        /// The current revision of the secret or pod.
        #[n(1)]
        revision: u64,
    },
    /// The request's answer may have been evicted, so it is unknown whether the request ran.
    #[n(5)]
    RequestTooOld {
        /// The request id's age in milliseconds.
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
    /// A value is invalid. The proposer should have refused it.
    #[n(9)]
    Invalid {
        /// The field.
        #[n(0)]
        field: String,
        /// The rule that the value breaks.
        #[n(1)]
        reason: String,
    },
    /// The caller's credential does not exist. This answer is not remembered.
    #[n(10)]
    CallerUnknown,
    /// The caller's credential is disabled. This answer is not remembered.
    #[n(11)]
    CallerDisabled,
    /// The caller lacks the permission. This answer is not remembered.
    #[n(12)]
    NotPermitted,
    /// The access key is taken by a credential with other content.
    #[n(13)]
    CredentialExists,
    /// There is no such credential.
    #[n(14)]
    CredentialNotFound,
    /// The access key belonged to a deleted operator, and can never be reused.
    #[n(15)]
    CredentialWasDeleted,
    /// The region has reached its limit of credentials.
    #[n(16)]
    CredentialsFull {
        /// The limit.
        #[n(0)]
        limit: u32,
    },
    /// The tenant has reached its limit of credentials.
    #[n(17)]
    TenantCredentialsFull {
        /// The limit.
        #[n(0)]
        limit: u32,
    },
    /// The region has reached its limit of seeds.
    #[n(18)]
    SeedsFull {
        /// The limit.
        #[n(0)]
        limit: u32,
    },
    /// There is no such seed.
    #[n(19)]
    SeedNotFound,
    /// The active seed is not the expected one.
    #[n(20)]
    SeedMoved {
        /// The active seed, or [`SeedId::NONE`].
        #[n(0)]
        active: SeedId,
    },
    /// The seed cannot be retired, because it is active or payloads use it.
    #[n(21)]
    SeedInUse {
        /// The number of payloads that use the seed.
        #[n(0)]
        payloads: u64,
        /// Whether the seed is active.
        #[n(1)]
        active: bool,
    },
    /// The payload changed or was deleted after the reseal read it. No retry is needed.
    #[n(22)]
    ResealMissed,
    /// The stored audit head is newer, or has the same sequence number and another hash.
    #[n(23)]
    AuditHeadNotAhead {
        /// The stored sequence number.
        #[n(0)]
        sequence: u64,
    },
    /// The region has reached its limit of audit heads.
    #[n(24)]
    AuditHeadsFull {
        /// The limit.
        #[n(0)]
        limit: u32,
    },
    /// The pod's name is taken in this namespace.
    #[n(25)]
    PodExists,
    /// The pod does not exist, or has another uid.
    #[n(26)]
    PodNotFound,
    /// The tenant has reached its quota of pods.
    #[n(27)]
    PodQuotaExceeded {
        /// The tenant's number of pods after the entry.
        #[n(0)]
        used: u32,
        /// The tenant's quota of pods.
        #[n(1)]
        quota: u32,
    },
    /// The pod or machine changed after the scheduler decided. No retry is needed.
    #[n(28)]
    NotPlaced,
    /// The region has reached its limit of machines.
    #[n(29)]
    MachinesFull {
        /// The limit.
        #[n(0)]
        limit: u32,
    },
    /// Another kubelet is active on the machine.
    #[n(30)]
    MachineTaken,
    /// There is no such machine.
    #[n(31)]
    MachineNotFound,
    /// The request id is too old, and the request certainly never ran.
    #[n(32)]
    RequestLate {
        /// The request id's age in milliseconds.
        #[n(0)]
        age_ms: i64,
    },
    /// The credential belongs to the last enabled operator.
    #[n(33)]
    LastOperator {
        /// The credential's access key.
        #[n(0)]
        access_key: String,
    },
    /// The caller's credential has expired. This answer is not remembered.
    #[n(37)]
    CallerExpired {
        /// Milliseconds since the expiry.
        #[n(0)]
        ago_ms: i64,
    },
    /// A tenant's user asked for a credential with more rights or a longer life than its own.
    #[n(38)]
    BeyondOwnRights {
        /// What exceeds the caller's rights.
        #[n(0)]
        cause: String,
    },
    /// The region does not keep the earlier payload.
    #[n(46)]
    VersionNotFound {
        /// The requested revision; `None` for the last earlier payload.
        #[n(0)]
        revision: Option<u64>,
    },
    /// The region keeps no earlier payloads.
    #[n(47)]
    HistoryOff,
}

/// A secret without its payload.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct SecretMeta {
    /// The secret's namespace.
    #[n(0)]
    pub namespace: Namespace,
    /// The secret's name.
    #[n(1)]
    pub name: SecretName,
    /// The uid, fixed from create to delete.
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
    /// The payload's version, counted from 1.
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
    /// The payload's registries and expiry time; `None` if it was stored below log format 7.
    #[n(10)]
    pub summary: Option<Summary>,
}
