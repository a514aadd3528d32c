//! The history of a run: one record per call, stored as JSON lines and checked by [`crate::check`].
//!
//! A secret contains the ids of the operations that wrote it: in the `creator` label, the `writer`
//! annotation and the payload. A read therefore identifies the write that it saw, even if the
//! writer never learned the outcome.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Identifies an operation. All calls of one operation share a request id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OpId(pub u64);

/// Index of a secret name. [`crate::secrets::place`] maps it to a namespace and a name.
pub type Name = u8;

/// One tenant in one region. Each is checked separately, because they share no secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Place {
    /// Index into the regions of [`Line::Run`].
    pub region: u8,
    /// The tenant's number.
    pub tenant: u32,
}

/// A secret as a response showed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenSecret {
    /// The secret's name.
    pub name: Name,
    /// The secret's uid.
    pub uid: String,
    /// The revision of the last change.
    pub revision: u64,
    /// The payload's version.
    pub generation: u64,
    /// The operation that created the secret.
    pub creator: OpId,
    /// The operation that last changed the secret.
    pub writer: OpId,
}

/// A precondition. It also names the matching operation, since the model has no uids or revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Expect {
    /// The secret must not have been recreated.
    Uid {
        /// The expected uid.
        uid: String,
        /// The operation that created the secret.
        creator: OpId,
    },
    /// The secret must not have changed.
    Revision {
        /// The expected revision.
        revision: u64,
        /// The operation that last changed the secret.
        writer: OpId,
    },
}

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Creates a secret.
    Create {
        /// The secret's name.
        name: Name,
    },
    /// Changes the annotation and optionally the payload.
    Update {
        /// The secret's name.
        name: Name,
        /// Whether the payload is replaced.
        payload: bool,
        /// The precondition.
        expect: Option<Expect>,
    },
    /// Deletes a secret.
    Delete {
        /// The secret's name.
        name: Name,
        /// The precondition.
        expect: Option<Expect>,
    },
    /// Reads metadata.
    Get {
        /// The secret's name.
        name: Name,
    },
    /// Reads the payload.
    Access {
        /// The secret's name.
        name: Name,
    },
    /// Lists all secrets.
    List,
    /// Reads the number of secrets.
    Count,
}

impl Request {
    /// Whether the request is a mutation.
    #[must_use]
    pub fn mutates(&self) -> bool {
        matches!(self, Self::Create { .. } | Self::Update { .. } | Self::Delete { .. })
    }
}

/// The reason for a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The name is taken.
    Exists,
    /// There is no such secret.
    NotFound,
    /// The tenant's quota is exhausted.
    Quota,
    /// The precondition does not hold.
    Precondition,
}

/// A definite response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    /// Response to a create.
    Created {
        /// The new secret.
        secret: SeenSecret,
        /// The number of secrets afterwards.
        used: u32,
        /// The tenant's quota.
        quota: u32,
    },
    /// Response to an update.
    Updated {
        /// The updated secret.
        secret: SeenSecret,
    },
    /// Response to a delete.
    Deleted {
        /// The secret before its deletion.
        secret: SeenSecret,
        /// The region's revision of the deletion.
        revision: u64,
        /// The number of secrets afterwards.
        used: u32,
    },
    /// Response to a get.
    Found {
        /// The secret's metadata.
        secret: SeenSecret,
        /// The region's revision that the answer reflects.
        revision: u64,
    },
    /// Response to an access.
    Opened {
        /// The secret's metadata.
        secret: SeenSecret,
        /// The operation that wrote the payload.
        payload: OpId,
        /// The region's revision that the answer reflects.
        revision: u64,
    },
    /// Response to a list.
    Listed {
        /// All of the tenant's secrets.
        secrets: Vec<SeenSecret>,
        /// The region's revision that the answer reflects.
        revision: u64,
    },
    /// Response to a count.
    Counted {
        /// The number of secrets.
        used: u32,
        /// The region's revision that the answer reflects.
        revision: u64,
    },
    /// The request was refused and changed nothing.
    Refused(Refusal),
    /// A response that a correct region never gives.
    Strange(String),
}

impl Response {
    /// The revision of a change that was acknowledged.
    #[must_use]
    pub fn changed_at(&self) -> Option<u64> {
        match self {
            Self::Created { secret, .. } | Self::Updated { secret } => Some(secret.revision),
            Self::Deleted { revision, .. } => Some(*revision),
            _ => None,
        }
    }

    /// The revision that a read reflects.
    #[must_use]
    pub fn read_at(&self) -> Option<u64> {
        match self {
            Self::Found { revision, .. }
            | Self::Opened { revision, .. }
            | Self::Listed { revision, .. }
            | Self::Counted { revision, .. } => Some(*revision),
            _ => None,
        }
    }
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallResult {
    /// The region responded.
    Answered(Response),
    /// No response, and the service guarantees that nothing changed. The checkers verify this.
    Unavailable,
    /// The request may or may not have been applied.
    Unknown,
    /// Refused because of clock skew; no attempt was applied.
    Untimely,
    /// The request is too old: the region has forgotten whether it ran, and will not run it.
    Forgotten,
}

/// One attempt at an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// The operation.
    pub id: OpId,
    /// The region and tenant.
    pub place: Place,
    /// The number of the tenant's client.
    pub process: u16,
    /// The request.
    pub ask: Request,
    /// Start, in microseconds since the run began.
    pub invoked_us: u64,
    /// End, in microseconds since the run began.
    pub returned_us: u64,
    /// The result.
    pub end: CallResult,
}

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A secret was created.
    Created,
    /// A secret was updated.
    Updated,
    /// A secret was deleted.
    Deleted,
}

/// One change, as a watch reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The revision of the change.
    pub revision: u64,
    /// The kind of change.
    pub kind: Kind,
    /// The secret after the change, or before it for a deletion.
    pub secret: SeenSecret,
}

/// All changes of a tenant, read through a watch after its clients finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Feed {
    /// The region and tenant.
    pub place: Place,
    /// The changes in revision order.
    pub changes: Vec<Change>,
}

/// An injected fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The name of the fault's kind.
    pub fault: String,
    /// Details for the report.
    pub what: String,
    /// Start, in microseconds since the run began.
    pub from_us: u64,
    /// End, in microseconds since the run began.
    pub to_us: u64,
}

/// A line of a history's file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Line {
    /// The header line.
    Run {
        /// The seed of all random choices.
        seed: u64,
        /// The regions' names, by number.
        regions: Vec<String>,
    },
    /// A call.
    Call(Call),
    /// A tenant's history.
    Feed(Feed),
    /// A fault.
    Fault(Fault),
}

/// The outcome of an operation over all its calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The first response.
    Answered(Response),
    /// The operation was never applied.
    Nothing,
    /// Unknown; the operation may still be applied.
    Open,
}

/// All calls of one request id, taken together.
#[derive(Clone, Debug)]
pub struct Operation {
    /// The operation's id.
    pub id: OpId,
    /// The region and tenant.
    pub place: Place,
    /// The request.
    pub ask: Request,
    /// Start of the first call.
    pub invoked_us: u64,
    /// Time of the first response; `u64::MAX` if there was none.
    pub returned_us: u64,
    /// The combined outcome.
    pub outcome: Outcome,
}

/// Two different answers to one request id.
#[derive(Clone, Debug)]
pub struct TwoAnswers {
    /// The operation.
    pub operation: Operation,
    /// The other answer.
    pub other: Response,
}

/// Groups calls into operations, sorted by id. Also returns conflicting responses.
#[must_use]
pub fn operations(calls: &[Call]) -> (Vec<Operation>, Vec<TwoAnswers>) {
    let mut all: BTreeMap<OpId, Operation> = BTreeMap::new();
    let mut differ = Vec::new();
    for call in calls {
        let operation = all.entry(call.id).or_insert_with(|| Operation {
            id: call.id,
            place: call.place,
            ask: call.ask.clone(),
            invoked_us: call.invoked_us,
            returned_us: u64::MAX,
            outcome: Outcome::Nothing,
        });
        operation.invoked_us = operation.invoked_us.min(call.invoked_us);
        match (&call.end, &operation.outcome) {
            (CallResult::Answered(other), Outcome::Answered(response)) => {
                if response != other {
                    differ.push(TwoAnswers { operation: operation.clone(), other: other.clone() });
                }
                operation.returned_us = operation.returned_us.min(call.returned_us);
            }
            (CallResult::Answered(response), _) => {
                operation.outcome = Outcome::Answered(response.clone());
                operation.returned_us = call.returned_us;
            }
            (CallResult::Unknown | CallResult::Forgotten, Outcome::Nothing) => {
                operation.outcome = Outcome::Open
            }
            (_, _) => {}
        }
    }
    (all.into_values().collect(), differ)
}
