//! The errors of a call, worded for logs. [`crate::explain`] adds advice for interactive users.

use std::time::Duration;

use pi_net::Mismatch;
use pi_proto::problem::Kind;
use pi_proto::reason;
use pi_proto::status::Details;
use pi_types::RequestId;
use tonic::Code;

use crate::operation::Operation;

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The service refused the request, and nothing changed. A retry gets the same answer.
    #[error("{}", refused(.0))]
    Refused(Box<Details>),
    /// The mutation may or may not have happened.
    #[error(
        "{operation}{}: the outcome is unknown: {cause}. The change may or may not have been applied. Retry \
         within 10 minutes with the same request id: {request_id}",
        in_region(.region)
    )]
    Unknown {
        /// A retry with this id applies the mutation at most once.
        request_id: RequestId,
        /// The call's title, such as "create secret".
        operation: &'static str,
        /// Empty if the call has no region.
        region: String,
        /// Why the last attempt failed.
        cause: String,
    },
    /// No server could handle the request before the deadline. Nothing changed.
    #[error("{0}")]
    Unavailable(Box<Unavailable>),
    /// The request or the client's setup is invalid. Nothing was sent.
    #[error("{reason}")]
    Invalid {
        /// The invalid value and the expected form.
        reason: String,
    },
}

/// The details of [`Error::Unavailable`].
#[derive(Debug, thiserror::Error)]
#[error(
    "{}{}: unavailable: {cause} (tried for {:.1} s; attempts: {attempts}). Nothing changed",
    .operation.title(), in_region(.region), .elapsed.as_secs_f64()
)]
pub struct Unavailable {
    /// Why the last attempt failed, or an earlier one if its answer explains more.
    pub cause: String,
    /// The servers' addresses, if none of them gave a connection.
    pub unreached: Option<String>,
    /// How many attempts were made.
    pub attempts: u32,
    pub(crate) elapsed: Duration,
    pub(crate) operation: Operation,
    pub(crate) region: String,
    pub(crate) reason: Option<String>,
    /// Set if the client and the server disagree on TLS.
    pub(crate) mismatch: Option<Mismatch>,
    /// The gateway reaches no node of the region.
    pub(crate) is_region_down: bool,
    /// The service or command that issues the caller's tokens has failed, not a gateway or region.
    pub(crate) lacks_token: bool,
    /// The proxy that connections go through, without its login.
    pub(crate) proxy: Option<String>,
    /// Why the name of a gateway, or of the proxy, has no current addresses.
    pub(crate) dns_problem: Option<String>,
    /// Every endpoint disagrees on TLS, so no retry helps.
    pub(crate) permanent: bool,
}

impl From<Unavailable> for Error {
    fn from(unavailable: Unavailable) -> Self {
        Self::Unavailable(Box::new(unavailable))
    }
}

impl Error {
    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid { reason: reason.into() }
    }

    /// The details of a refusal.
    pub fn details(&self) -> Option<&Details> {
        match self {
            Self::Refused(details) => Some(details),
            Self::Unknown { .. } | Self::Unavailable { .. } | Self::Invalid { .. } => None,
        }
    }

    /// One of `pi_proto::reason`, when the service gave one.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::Refused(details) => details.reason.as_deref(),
            Self::Unavailable(unavailable) => unavailable.reason.as_deref(),
            Self::Unknown { .. } | Self::Invalid { .. } => None,
        }
    }

    /// The closest gRPC code.
    pub fn code(&self) -> Code {
        match self {
            Self::Refused(details) => details.code,
            Self::Unknown { .. } => Code::DeadlineExceeded,
            Self::Unavailable { .. } => Code::Unavailable,
            Self::Invalid { .. } => Code::InvalidArgument,
        }
    }

    /// Whether the region refused the time in the request's id, and would accept an id of
    /// [`crate::Client::new_request_id`]. If no earlier call has used the refused id, it is safe to
    /// repeat the mutation with a new one. The client does so itself for ids that it has chosen.
    pub fn needs_new_request_id(&self) -> bool {
        self.details().and_then(crate::clock::request_ahead_ms).is_some()
    }

    /// Whether the call is unavailable because the service or command that issues the caller's
    /// tokens has failed. Such an error shows nothing about the region.
    pub fn lacks_token(&self) -> bool {
        matches!(self, Self::Unavailable(unavailable) if unavailable.lacks_token)
    }

    /// Whether the call was refused because the credential does not cover its namespace.
    pub fn is_out_of_scope(&self) -> bool {
        let kind = self.details().and_then(|details| details.problem.as_ref()?.kind.as_ref());
        matches!(kind, Some(Kind::OutOfScope(_)))
    }

    /// Whether a retry may succeed. After [`Error::Unknown`] it must use the same request id.
    pub fn retryable(&self) -> bool {
        match self {
            Self::Unknown { .. } => true,
            Self::Unavailable(unavailable) => !unavailable.permanent,
            Self::Refused(_) | Self::Invalid { .. } => false,
        }
    }
}

pub(crate) fn in_region(region: &str) -> String {
    if region.is_empty() { String::new() } else { format!(" in region {region}") }
}

/// Composes the text from the typed problem. Uses the server's text if there is none.
pub(crate) fn message(details: &Details) -> String {
    details.problem.as_ref().map_or_else(|| details.message.clone(), ToString::to_string)
}

fn refused(details: &Details) -> String {
    let mut text = match (details.reason.as_deref(), message(details)) {
        (_, text) if text.is_empty() => format!("refused with {:?}", details.code),
        (None, text) => format!("{:?}: {text}", details.code),
        (Some(reason::WRONG_REGION), text) => text,
        // The texts of all other reasons already name their invalid fields and quotas.
        (Some(_), text) => return text,
    };
    for violation in &details.violations {
        text += &format!("; {violation}");
    }
    for quota in &details.quotas {
        text += &format!("; limit {} {} for {}", quota.limit, quota.metric, quota.subject);
    }
    text
}

#[cfg(test)]
mod tests {
    use pi_proto::problem::{self, Kind, Problem, Violation};
    use pi_proto::status::decode;

    use super::*;

    fn received(details: Details) -> Error {
        Error::Refused(Box::new(decode(&details.build())))
    }

    fn quota() -> Details {
        let kind = Kind::SecretQuota(problem::Quota { tenant: "acme".into(), used: 8, quota: 8 });
        Details { message: "no more secrets".into(), ..Problem::in_region("eu", kind).into_details() }
    }

    #[test]
    fn a_refusal_is_worded_from_its_typed_problem() {
        let error = received(quota());
        assert!(error.to_string().starts_with("quota reached: tenant acme has 8 of 8 secrets"), "{error}");
        assert!(error.to_string().ends_with("`pi secret list -A -r eu`"), "{error}");
        assert_eq!((error.code(), error.reason()), (Code::ResourceExhausted, Some("QUOTA_EXCEEDED")));
    }

    #[test]
    fn the_text_of_an_older_or_newer_server_is_shown_as_it_is() {
        for problem in [None, Some(Problem::default())] {
            assert_eq!(received(Details { problem, ..quota() }).to_string(), "no more secrets");
        }
    }

    #[test]
    fn violations_and_quotas_are_shown_once() {
        let violation = Violation { field: "name".into(), description: "must be lower case".into() };
        let ours = Problem::from(Kind::InvalidEnvelope(violation)).into_details();
        assert_eq!(received(ours.clone()).to_string(), "name: must be lower case");
        let foreign = |details| received(Details { reason: None, problem: None, ..details }).to_string();
        let bad = foreign(Details { message: "bad request".into(), ..ours });
        assert!(bad.ends_with("bad request; name: must be lower case"), "{bad}");
        assert!(foreign(quota()).ends_with("no more secrets; limit 8 secrets for tenant:acme region:eu"));
    }
}
