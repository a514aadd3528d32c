//! Lets a command's handler return early with `?`, for refusals as well as for fatal errors.

use pi_types::Invalid;

use crate::{Fatal, Outcome, Reject};

/// The result of a command's handler.
pub(crate) type Handled = Result<Outcome, Stop>;

/// Why a handler returned early.
pub(crate) enum Stop {
    /// Becomes the command's answer. Nothing is rolled back, so refuse before the first write.
    Refused(Reject),
    /// Stops the node.
    Fatal(Fatal),
}

impl Stop {
    pub(crate) fn into_outcome(self) -> Result<Outcome, Fatal> {
        match self {
            Self::Refused(reject) => Ok(Outcome::Rejected(reject)),
            Self::Fatal(fatal) => Err(fatal),
        }
    }
}

impl From<Reject> for Stop {
    fn from(reject: Reject) -> Self {
        Self::Refused(reject)
    }
}

impl From<Invalid> for Stop {
    fn from(Invalid { field, reason }: Invalid) -> Self {
        Self::Refused(Reject::Invalid { field, reason })
    }
}

impl From<Fatal> for Stop {
    fn from(fatal: Fatal) -> Self {
        Self::Fatal(fatal)
    }
}

/// Refuses the command unless the condition holds.
pub(crate) fn require(condition: bool, otherwise: Reject) -> Result<(), Stop> {
    if condition { Ok(()) } else { Err(otherwise.into()) }
}

/// Refuses a value that the proposing node should have validated.
pub(crate) fn invalid<T>(field: &str, reason: impl Into<String>) -> Result<T, Stop> {
    Err(Invalid::new(field, reason).into())
}
