//! What can be asked of the state machine.

use minicbor::{Decode, Encode};
use pi_types::credential::{AccessKeyId, Grant, NodeName, PublicKey, Roles};
use pi_types::docker_config::Summary;
use pi_types::{
    Annotations, Labels, Namespace, PodName, PrincipalName, RequestId, SecretName, SeedId, TenantId, Uid,
};

use crate::pod::{NewKubelet, NewPod, Placement, PodReport};

/// From this log format on, the log's time follows clocks that are set back (`crate::apply::requests`).
pub const CLOCKS_MAY_GO_BACK: u32 = 6;

/// From this log format on, secrets keep a summary of their payload, and credentials may have the role `pull`. An older node
/// would write secrets without the first, and could not read the second.
pub const SUMMARIES_AND_PULLERS: u32 = 7;

/// One proposal. Everything that is not a function of the state was stamped by the proposer.
#[derive(Clone, Debug)]
pub struct Command {
    /// The proposer's clock, milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// Whose secrets it changes, or, for an operator's command, whose quota; `None` for what is the region's: credentials
    /// (also those of tenants), seeds, audit heads.
    pub tenant: Option<TenantId>,
    /// Who asked.
    pub principal: PrincipalName,
    /// What entitles them to it.
    pub caller: Caller,
    /// Names the mutation; see idempotency in `OVERVIEW.md`.
    pub request_id: RequestId,
    /// The change itself.
    pub kind: CommandKind,
}

impl Command {
    /// The key under which the answer is remembered.
    pub(crate) fn request_key(&self) -> (RequestId, Option<&TenantId>, &PrincipalName) {
        (self.request_id, self.tenant.as_ref(), &self.principal)
    }
}

/// What entitles whoever asked; apply decides by it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A credential of the region. What it may do now, its record says.
    Credential(AccessKeyId),
    /// Nothing that is kept here: a token that only claims, which the node's configuration accepts. The node decided.
    Insecure,
    /// The region's own node: its first operator, seeds, sealing anew, audit heads, where pods run, and nothing else.
    Node,
}

/// The change itself.
#[derive(Clone, Debug)]
pub enum CommandKind {
    /// Creates a secret; its uid is `payload.uid`, `payload.generation` is 1.
    CreateSecret {
        /// Where.
        namespace: Namespace,
        /// Its name.
        name: SecretName,
        /// Labels.
        labels: Labels,
        /// Annotations.
        annotations: Annotations,
        /// The sealed payload.
        payload: SealedPayload,
    },
    /// Replaces what is `Some`.
    UpdateSecret {
        /// Where.
        namespace: Namespace,
        /// Its name.
        name: SecretName,
        /// Sealed for the present uid and the present generation + 1.
        payload: Option<SealedPayload>,
        /// Without a `payload`: the payload asked for equals that of this uid and generation, so it need not travel.
        /// Where another is there now, the answer is `Outcome::Reseal`.
        equal_to: Option<(Uid, u64)>,
        /// New labels.
        labels: Option<Labels>,
        /// New annotations.
        annotations: Option<Annotations>,
        /// Only if the uid is this.
        expect_uid: Option<Uid>,
        /// Only if the revision is this.
        expect_revision: Option<u64>,
    },
    /// Deletes a secret.
    DeleteSecret {
        /// Where.
        namespace: Namespace,
        /// Its name.
        name: SecretName,
        /// Only if the uid is this.
        expect_uid: Option<Uid>,
        /// Only if the revision is this.
        expect_revision: Option<u64>,
    },
    /// Sets what is `Some` of the quotas of `Command::tenant`.
    SetQuota {
        /// How many secrets the tenant may have.
        secrets_max: Option<u32>,
        /// How many pods.
        pods_max: Option<u32>,
    },
    /// Adds a credential, enabled. One that is there already with the same content is left as it is.
    PutCredential(NewCredential),
    /// Disables a credential, or enables it again.
    SetCredentialDisabled {
        /// Which one.
        access_key_id: AccessKeyId,
        /// Whether it is refused from now on.
        disabled: bool,
    },
    /// Replaces the roles of a tenant's credential.
    SetCredentialRoles {
        /// Which one.
        access_key_id: AccessKeyId,
        /// All of them.
        roles: Roles,
    },
    /// Removes a credential.
    DeleteCredential {
        /// Which one.
        access_key_id: AccessKeyId,
    },
    /// Adds a seed, which becomes the active one; or replaces the wrapped form of one that is there, which stays as
    /// active as it is.
    PutSeed {
        /// The seed's id; not [`SeedId::NONE`].
        seed_id: SeedId,
        /// The seed, wrapped by a KMS.
        wrapped: WrappedSeed,
        /// A new seed is added only if this one is active: of two nodes that draw a region's first seed, one succeeds.
        /// [`SeedId::NONE`]: only if there is none.
        expect_active: SeedId,
    },
    /// Removes a seed that no payload is sealed with.
    RetireSeed {
        /// Which one.
        seed_id: SeedId,
    },
    /// Replaces a payload by the same one sealed anew: no change that a user sees, so no revision, time or event.
    Reseal {
        /// Where.
        namespace: Namespace,
        /// Its name.
        name: SecretName,
        /// Only if the payload is sealed with this seed now, and is that of `payload`'s uid and generation.
        expect_seed: SeedId,
        /// The same plaintext, sealed with another seed.
        payload: SealedPayload,
    },
    /// Notes how far a node's audit log has come.
    AuditHead {
        /// The node.
        node_id: u64,
        /// Of the last record.
        sequence: u64,
        /// Of the last record, over all before it.
        hash: [u8; 32],
    },
    /// Creates a pod. Whether the secrets that it names exist is not looked at.
    CreatePod(Box<NewPod>),
    /// Deletes a pod.
    DeletePod {
        /// Where.
        namespace: Namespace,
        /// Its name.
        name: PodName,
        /// Only if the uid is this.
        expect_uid: Option<Uid>,
    },
    /// A kubelet says what became of a pod that is bound to its machine.
    SetPodStatus {
        /// Where.
        namespace: Namespace,
        /// Its name.
        name: PodName,
        /// Which life of it.
        uid: Uid,
        /// What the kubelet says.
        report: Box<PodReport>,
    },
    /// The region's leader says where a pod shall run, or why nowhere.
    PlacePod {
        /// Where.
        namespace: Namespace,
        /// Its name.
        name: PodName,
        /// Which life of it.
        uid: Uid,
        /// What was decided.
        placement: Placement,
    },
    /// A kubelet announces its machine.
    RegisterMachine {
        /// The machine.
        node_name: NodeName,
        /// What pods choose by.
        labels: Labels,
        /// How many pods it has room for.
        pods_max: u32,
        /// Which kubelet; `None`: of a version that did not say. That one takes nobody's place.
        kubelet: Option<NewKubelet>,
    },
    /// Deletes a machine. Its pods are released one by one ([`Placement::Released`]); it goes with the last.
    DeleteMachine {
        /// The machine.
        node_name: NodeName,
    },
    /// Gives out the id of a node that is to be added to the region.
    ReserveNode {
        /// The greatest id that the proposer knows of a node; the new one is greater.
        above: u64,
    },
    /// Lets the log hold commands of later formats from now on: all nodes read them.
    RaiseFormat {
        /// The latest one.
        format: u32,
    },
}

impl CommandKind {
    /// Whether it raises the log's format to one with [`CLOCKS_MAY_GO_BACK`].
    pub(crate) const fn lets_clocks_go_back(&self) -> bool {
        matches!(self, Self::RaiseFormat { format } if *format >= CLOCKS_MAY_GO_BACK)
    }

    /// Whether it is about the region itself: such a command names no tenant, every other one does.
    pub const fn is_regions(&self) -> bool {
        match self {
            Self::PutCredential(_)
            | Self::SetCredentialDisabled { .. }
            | Self::SetCredentialRoles { .. }
            | Self::DeleteCredential { .. }
            | Self::PutSeed { .. }
            | Self::RetireSeed { .. }
            | Self::AuditHead { .. }
            | Self::RegisterMachine { .. }
            | Self::DeleteMachine { .. }
            | Self::ReserveNode { .. }
            | Self::RaiseFormat { .. } => true,
            Self::CreateSecret { .. }
            | Self::UpdateSecret { .. }
            | Self::DeleteSecret { .. }
            | Self::SetQuota { .. }
            | Self::Reseal { .. }
            | Self::CreatePod(_)
            | Self::DeletePod { .. }
            | Self::SetPodStatus { .. }
            | Self::PlacePod { .. } => false,
        }
    }
}

/// A wrapped seed: opaque here, and printed as its size.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct WrappedSeed(#[cbor(n(0), with = "minicbor::bytes")] pub Vec<u8>);

impl std::fmt::Debug for WrappedSeed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "[{} bytes]", self.0.len())
    }
}

/// A credential to be added. `created_ms` and `disabled` are the state machine's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewCredential {
    /// Names it.
    pub access_key_id: AccessKeyId,
    /// Proves it.
    pub public_key: PublicKey,
    /// Who its holder is.
    pub principal: PrincipalName,
    /// What it is for. A kubelet's region is the proposer's to check; the state does not know its own.
    pub grant: Grant,
}

/// A payload as it is stored: sealed by the proposer for exactly this uid and generation.
#[derive(Clone)]
pub struct SealedPayload {
    /// The sealed bytes.
    pub sealed: Vec<u8>,
    /// Size of the plaintext in bytes.
    pub plaintext_bytes: u32,
    /// The secret's uid.
    pub uid: Uid,
    /// The secret's generation.
    pub generation: u64,
    /// The seed it was sealed with; [`SeedId::NONE`] when it is not encrypted.
    pub seed_id: SeedId,
    /// For the secret's metadata; `None` before log format [`SUMMARIES_AND_PULLERS`], and in a reseal, which changes none.
    pub summary: Option<Summary>,
}

impl std::fmt::Debug for SealedPayload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SealedPayload")
            .field("sealed", &format_args!("[{} bytes]", self.sealed.len()))
            .field("plaintext_bytes", &self.plaintext_bytes)
            .field("uid", &self.uid)
            .field("generation", &self.generation)
            .field("seed_id", &self.seed_id)
            .field("summary", &self.summary)
            .finish()
    }
}
