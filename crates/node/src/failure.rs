//! The ways in which a request can fail on a node. [`crate::status`] maps them to gRPC statuses.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use pi_auth::jwt;
use pi_health::disk::Full;
use pi_health::plan::Refusal;
use pi_proto::problem::{self, Kind, Problem};
use pi_proto::reason;
use pi_raft::{NodeId, ProposeError, ReadError};
use pi_runtime::rate::Exceeded;
use pi_seal::OpenError;
use pi_state::{Fatal, Reject};
use pi_types::authorize::{Action, Caller};
use pi_types::credential::NodeName;
use pi_types::docker_config::ImageName;
use pi_types::{Invalid, Namespace, PodName, SecretName};

use crate::sealing;

/// Why a request failed.
///
/// A handler that knows the caller's error returns its [`Kind`], which converts to
/// [`Self::Problem`]. The other variants exist because the node acts on them, takes their details
/// from [`RequestInfo`], or withholds their cause from the caller.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// An error that the caller gets exactly as the handler built it.
    #[error("{}", reason_of(.0))]
    Problem(Box<Kind>),
    /// The credential is missing or malformed.
    #[error("unauthenticated")]
    Unauthenticated(#[from] pi_auth::Error),
    /// A signed token failed verification.
    #[error("unauthenticated")]
    Token(#[from] jwt::Error),
    /// The caller lacks the permission.
    #[error("permission denied")]
    Denied {
        /// The authenticated caller.
        caller: Box<Caller>,
        /// The denied action.
        action: Action,
    },
    /// The caller's credential is limited to other namespaces.
    #[error("permission denied")]
    OutOfScope {
        /// The authenticated caller.
        caller: Box<Caller>,
        /// The request's namespace.
        namespace: Namespace,
    },
    /// All invalid fields of the request.
    #[error("invalid request")]
    Invalid(Vec<Violation>),
    /// A refusal by the state machine, or a read's equivalent of one, such as "not found".
    #[error("rejected")]
    Rejected(Reject),
    /// None of the searched secrets has a registry login for the image.
    #[error("no registry login matches the image")]
    NoCredentialForImage {
        /// The requested image.
        image: ImageName,
        /// The searched namespaces, at least one.
        namespaces: Vec<Namespace>,
        /// The request's namespaces that the credential does not cover.
        skipped: Vec<Namespace>,
        /// The secrets that the request names.
        secrets: Vec<SecretName>,
    },
    /// The command was not proposed, or its outcome is unknown.
    #[error("Raft did not confirm the write")]
    Propose(#[from] ProposeError),
    /// A linearizable read failed.
    #[error("linearizable read failed")]
    Read(#[from] ReadError),
    /// Concurrent changes of the payload invalidated every attempt to update it.
    #[error("the update kept conflicting with concurrent writes")]
    Contended,
    /// A membership change or a leader transfer was refused.
    #[error("membership change refused: {0}")]
    Members(#[from] Refusal),
    /// The region lacks disk space, so the change was not proposed.
    #[error("disks are full")]
    StorageFull(Arc<Full>),
    /// The stored payload cannot be decrypted.
    #[error("cannot decrypt the payload")]
    DoesNotOpen(#[source] OpenError),
    /// The node cannot encrypt or decrypt payloads at the moment.
    #[error("encryption is unavailable: {cause}")]
    SealUnavailable {
        /// For operators only, because it may name the node's files.
        cause: String,
    },
    /// The audit record cannot be written, so the payload is withheld.
    #[error("audit trail unavailable")]
    AuditUnavailable {
        /// Logged, but not sent to the caller.
        cause: String,
    },
    /// The state is unreadable or inconsistent. The node stops.
    #[error("cannot read the node's database")]
    Fatal(#[from] Fatal),
    /// The node could not read its log position and its state consistently.
    #[error("cannot read the node's status")]
    Status(#[source] std::io::Error),
    /// The state machine's response does not match the command.
    #[error("unexpected result from the state machine")]
    UnexpectedOutcome,
}

impl From<Kind> for Failure {
    fn from(kind: Kind) -> Self {
        Self::Problem(Box::new(kind))
    }
}

impl From<Exceeded> for Failure {
    fn from(exceeded: Exceeded) -> Self {
        let wait_ns = exceeded.retry_after.as_nanos() as u64;
        Kind::RateLimited(problem::Rate { source: None, per_s: exceeded.per_s, wait_ns }).into()
    }
}

/// The reason that the caller gets, such as `WATCH_TOO_OLD`. It names the failure in logs.
fn reason_of(kind: &Kind) -> String {
    Problem::from(kind.clone()).into_details().reason.unwrap_or_default()
}

/// An invalid field of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The field's path in the request.
    pub field: String,
    /// Why the field is invalid. Never quotes a payload.
    pub description: String,
    /// [`reason::INVALID_ARGUMENT`], [`reason::PAYLOAD_TOO_LARGE`] or [`reason::ISSUER_MISMATCH`].
    pub reason: &'static str,
}

impl Violation {
    /// A violation with the reason [`reason::INVALID_ARGUMENT`].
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
    /// A failure with a single violation.
    pub fn invalid(field: impl Into<String>, description: impl Into<String>) -> Self {
        Self::Invalid(vec![Violation::new(field, description)])
    }

    /// Whether the refusal depends on this node's record of the credential, which may be stale.
    pub(crate) fn is_by_credential(&self) -> bool {
        match self {
            Self::Token(error) => error.depends_on_record(),
            Self::Denied { .. } | Self::OutOfScope { .. } => true,
            _ => false,
        }
    }

    /// Whether the failure needs an operator's attention.
    pub(crate) fn is_alarming(&self) -> bool {
        matches!(self, Self::Fatal(_) | Self::DoesNotOpen(_) | Self::UnexpectedOutcome)
    }
}

/// The context of a request for errors and audit records. It is filled in as handling proceeds.
#[derive(Clone, Debug, Default)]
pub struct RequestInfo {
    /// The node's region.
    pub region: String,
    /// The caller's tenant.
    pub tenant: Option<String>,
    /// The job or pod that the caller's token names, if it is an OIDC token.
    pub workload: Option<Arc<BTreeMap<String, String>>>,
    /// The request's id.
    pub request_id: Option<String>,
    /// The secret that the request names.
    pub secret: Option<(Namespace, SecretName)>,
    /// The pod that the request names.
    pub pod: Option<(Namespace, PodName)>,
    /// The machine that the request names.
    pub machine: Option<NodeName>,
    /// The leader that the node knew when the request arrived.
    pub leader: Option<NodeId>,
    /// The caller's IP address.
    pub peer: Option<IpAddr>,
    /// The address of the gateway's client. It is only for the audit record.
    pub client: Option<IpAddr>,
    /// The access key of the caller's credential, once the token is verified.
    pub access_key: Option<pi_auth::AccessKeyId>,
    /// Whether the audit record marks the request as a dry run.
    pub is_dry_run: bool,
    /// The skew between the clocks of the region's nodes, if it exceeds the limit.
    pub clocks_differ_by: Option<Duration>,
    /// The region's time when the request arrived, in milliseconds since 1970.
    pub time_ms: Option<i64>,
    /// Whether the deadline has passed.
    pub late: Lateness,
}

/// Whether the deadline had passed when the request failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lateness {
    /// There was time left.
    #[default]
    InTime,
    /// The deadline had passed.
    Late,
}
