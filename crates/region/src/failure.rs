//! Every way a request can end without an answer, as values.
//!
//! What a failure looks like on the wire (code, reason, text) is decided in one place: [`crate::status`].

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use pi_auth::jwt;
use pi_proto::reason;
use pi_raft::{NodeId, ProposeError, ReadError};
use pi_runtime::rate::Exceeded;
use pi_seal::OpenError;
use pi_state::{Fatal, KubeletMeta, Reject};
use pi_types::authorize::{Action, Caller};
use pi_types::credential::{AccessKeyId, NodeName};
use pi_types::docker_config::ImageName;
use pi_types::{Invalid, Namespace, PodName, SecretName};

use crate::disk::Full;
use crate::operations::members::plan::Refusal;
use crate::sealing;

/// Why a request has no answer.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The request names a region that is not this node's.
    #[error("wrong region")]
    WrongRegion {
        /// What the request names.
        asked: String,
    },
    /// No or a bad credential.
    #[error("unauthenticated")]
    Unauthenticated(#[from] pi_auth::Error),
    /// A token that is not accepted.
    #[error("unauthenticated")]
    Token(#[from] jwt::Error),
    /// The credential asks more often than it may.
    #[error("rate limited")]
    RateLimited {
        /// The limit, in requests a second.
        per_s: u32,
        /// When it may again.
        retry_after: Duration,
    },
    /// The caller may not do this.
    #[error("permission denied")]
    Denied {
        /// Who asked.
        caller: Box<Caller>,
        /// For what.
        action: Action,
    },
    /// Fields that do not hold what they must, all of them.
    #[error("invalid request")]
    Invalid(Vec<Violation>),
    /// The state machine's refusal, or the same decided on a read.
    #[error("rejected")]
    Rejected(Reject),
    /// None of the secrets that were looked in has a credential for the image.
    #[error("no credential for the image")]
    NoCredentialForImage {
        /// The image.
        image: ImageName,
        /// Where.
        namespace: Namespace,
        /// The secrets that the request names.
        secrets: Vec<SecretName>,
    },
    /// Several credentials fit the image equally well, and differ.
    #[error("several credentials for the image")]
    SeveralCredentialsForImage {
        /// The image.
        image: ImageName,
        /// Where.
        namespace: Namespace,
        /// The secrets that have them, each once; it may be one.
        secrets: Vec<SecretName>,
    },
    /// Nothing was decided: the proposal did not come through, or nobody knows.
    #[error("not proposed, or outcome unknown")]
    Propose(#[from] ProposeError),
    /// A linearizable read could not be had.
    #[error("not readable")]
    Read(#[from] ReadError),
    /// The payload changed under an update each time it was prepared, until the deadline.
    #[error("update did not settle")]
    Unsettled,
    /// The region's group was not formed yet, as far as this node knows.
    #[error("not bootstrapped")]
    NotBootstrapped,
    /// The region's group was formed before.
    #[error("already bootstrapped")]
    AlreadyBootstrapped,
    /// First members that do not say who they are, each with its cause; nothing was formed.
    #[error("first members are absent")]
    MembersAbsent(Vec<String>),
    /// First members that are not at the addresses given for clients, each with its cause; nothing was formed.
    #[error("clients would not reach all first members")]
    ClientsUnserved(Vec<String>),
    /// A step of a change of members, or of who leads, that is not taken.
    #[error("not done to the members: {0}")]
    Members(#[from] Refusal),
    /// The credential that was to be disabled or deleted is that of the last enabled operator.
    #[error("last operator")]
    LastOperator(AccessKeyId),
    /// The feed no longer holds what follows the resume token.
    #[error("watch too old")]
    WatchTooOld {
        /// The revision the watch asked to continue behind.
        revision: u64,
        /// The oldest revision it could continue behind.
        oldest: u64,
    },
    /// The tenant has as many watches on this node as it may.
    #[error("too many watches of the tenant")]
    TenantWatches {
        /// The bound.
        limit: usize,
    },
    /// The node has as many watches as it may.
    #[error("too many watches")]
    NodeWatches {
        /// The bound.
        limit: usize,
    },
    /// The watcher did not read for too long while it was sent the present state.
    #[error("slow watcher")]
    SlowWatcher,
    /// The watch ran until its own deadline.
    #[error("watch deadline")]
    WatchDeadline,
    /// The machine has not registered.
    #[error("machine not registered")]
    NoMachine,
    /// Another kubelet acts for the machine.
    #[error("machine taken")]
    MachineTaken(Box<MachineTaken>),
    /// The machine's kubelet lives, or may.
    #[error("machine alive")]
    MachineAlive {
        /// For how long it was not heard of.
        silent: Duration,
        /// After how long it is taken for lost.
        grace: Duration,
    },
    /// Whoever asked for a backup took nothing of it for too long.
    #[error("a backup was given up")]
    BackupGivenUp,
    /// The node sends or takes a backup already.
    #[error("a backup is under way")]
    BackupUnderWay,
    /// The region's disks have no room for it. Not proposed.
    #[error("disks are full")]
    StorageFull(Arc<Full>),
    /// The node is stopping.
    #[error("shutting down")]
    ShuttingDown,
    /// The stored payload does not open.
    #[error("payload does not open")]
    DoesNotOpen(#[source] OpenError),
    /// Payloads are not sealed or opened on this node at present.
    #[error("sealing unavailable: {cause}")]
    SealUnavailable {
        /// Why.
        cause: String,
    },
    /// That the payload leaves cannot be put on record, so it does not.
    #[error("audit trail unavailable")]
    AuditUnavailable {
        /// Why; for the log.
        cause: String,
    },
    /// The state cannot be read or contradicts itself; the node stops.
    #[error("state unreadable")]
    Fatal(#[from] Fatal),
    /// The node's own position and state could not be read together.
    #[error("status unreadable")]
    Status(#[source] std::io::Error),
    /// The state machine gave an answer that does not belong to the command.
    #[error("unexpected outcome")]
    UnexpectedOutcome,
}

impl From<Exceeded> for Failure {
    fn from(exceeded: Exceeded) -> Self {
        Self::RateLimited { per_s: exceeded.per_s, retry_after: exceeded.retry_after }
    }
}

/// The kubelet that acts for a machine, as another one is told of it.
#[derive(Clone, Debug)]
pub struct MachineTaken {
    /// It, as the log has it.
    pub kubelet: KubeletMeta,
    /// For how long it has acted for the machine.
    pub acts_for: Duration,
    /// For how long the leader has not heard of it.
    pub silent: Duration,
    /// After how long without a word another one may take its place.
    pub grace: Duration,
}

/// One field that does not hold what it must.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The field's path in the request.
    pub field: String,
    /// What is wrong; never shows a payload.
    pub description: String,
    /// [`reason::INVALID_ARGUMENT`], or a more telling one.
    pub reason: &'static str,
}

impl Violation {
    /// An ordinary violation.
    pub fn new(field: impl Into<String>, description: impl Into<String>) -> Self {
        Self { field: field.into(), description: description.into(), reason: reason::INVALID_ARGUMENT }
    }
}

impl From<sealing::Error> for Failure {
    fn from(error: sealing::Error) -> Self {
        match error {
            sealing::Error::Unavailable(cause) => Self::SealUnavailable { cause },
            sealing::Error::DoesNotOpen(error) => Self::DoesNotOpen(error),
        }
    }
}

impl From<Invalid> for Violation {
    fn from(invalid: Invalid) -> Self {
        Self::new(invalid.field, invalid.reason)
    }
}

impl Failure {
    /// One violation as a failure.
    pub fn invalid(field: impl Into<String>, description: impl Into<String>) -> Self {
        Self::Invalid(vec![Violation::new(field, description)])
    }

    /// True for a refusal that depends on what this node knows of the caller's credential, which may be out of date.
    pub fn is_by_credential(&self) -> bool {
        match self {
            Self::Token(error) => error.is_by_record(),
            Self::Denied { .. } => true,
            _ => false,
        }
    }

    /// True for what an operator must look at; everything else is between the caller and the answer.
    pub fn is_alarming(&self) -> bool {
        matches!(self, Self::Fatal(_) | Self::DoesNotOpen(_) | Self::UnexpectedOutcome)
    }
}

/// What a request is about, for error texts. Filled in as far as the request got.
#[derive(Clone, Debug, Default)]
pub struct RequestInfo {
    /// The node's region.
    pub region: String,
    /// The caller's tenant.
    pub tenant: Option<String>,
    /// The request's id.
    pub request_id: Option<String>,
    /// The secret it names.
    pub secret: Option<(Namespace, SecretName)>,
    /// The pod it names.
    pub pod: Option<(Namespace, PodName)>,
    /// The machine it names.
    pub machine: Option<NodeName>,
    /// Who leads, as far as the node knew when the request came.
    pub leader: Option<NodeId>,
    /// Where the connection comes from.
    pub peer: Option<IpAddr>,
    /// By how much the clocks of the region's nodes differ, if that is more than they may.
    pub clocks_differ_by: Option<Duration>,
    /// True once the deadline passed.
    pub late: Lateness,
}

/// Whether the deadline had passed when the failure was met.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lateness {
    /// There was time left.
    #[default]
    InTime,
    /// The deadline had passed.
    Late,
}
