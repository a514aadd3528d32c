//! Writes and reads gRPC statuses with their details.
//!
//! Every error of ours carries an `ErrorInfo` and, where they apply, a [`Problem`], `QuotaFailure`,
//! `BadRequest` and `RetryInfo`. [`crate::problem`] decides their content.
//!
//! **Invariant:** a status without our `ErrorInfo` comes from the transport, not from our servers.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use prost::Message;
use prost_types::Any;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, QuotaViolation, RpcStatusExt, StatusExt};

use crate::errors::{Problem, Violation};
use crate::{metadata, reason};

const PROBLEM_TYPE_URL: &str = "type.googleapis.com/pi.errors.v1.Problem";
/// A larger problem is not sent: a status travels in headers, which some clients limit to 8 KiB.
const PROBLEM_BYTES_MAX: usize = 1024;

/// The content of a status.
#[derive(Clone, Debug, PartialEq)]
pub struct Details {
    /// The gRPC code.
    pub code: Code,
    /// One of [`crate::reason`]. `None` if the status comes from the transport or a proxy.
    pub reason: Option<String>,
    /// The server's text.
    pub message: String,
    /// `None` if the server sent none, or one of a kind that this version does not know.
    pub problem: Option<Problem>,
    /// `ErrorInfo.metadata`.
    pub metadata: BTreeMap<String, String>,
    /// Quotas that were reached.
    pub quotas: Vec<Quota>,
    /// Invalid fields.
    pub violations: Vec<Violation>,
    /// How long to wait before a retry.
    pub retry_after: Option<Duration>,
    /// True if the request certainly never reached the log. A gateway strips this.
    pub not_proposed: bool,
    /// The leader's node id, as far as the node knows. A gateway strips this.
    pub leader: Option<u64>,
}

/// The fields of `QuotaFailure` that we use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    /// For example `tenant:acme region:us-central1`.
    pub subject: String,
    /// What is counted, for example `secrets`.
    pub metric: String,
    /// The highest count allowed.
    pub limit: u64,
    /// A text to show.
    pub description: String,
}

/// Starts a status without a [`Problem`]. Errors for users start at [`Problem::into_details`].
pub fn status(code: Code, reason: &str, message: impl Into<String>, metadata: &[(&str, String)]) -> Details {
    Details {
        code,
        reason: Some(reason.to_owned()),
        message: message.into(),
        problem: None,
        metadata: metadata.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect(),
        quotas: Vec::new(),
        violations: Vec::new(),
        retry_after: None,
        not_proposed: false,
        leader: None,
    }
}

impl Details {
    /// Adds a quota that was reached.
    pub fn quota(mut self, quota: Quota) -> Self {
        self.quotas.push(quota);
        self
    }

    /// Sets how long to wait before a retry.
    pub fn retry_after(self, delay: Duration) -> Self {
        Self { retry_after: Some(delay), ..self }
    }

    /// Marks that the request never reached the log, so that a gateway may send it to `leader`.
    pub fn not_proposed(self, leader: Option<u64>) -> Self {
        Self { not_proposed: true, leader, ..self }
    }

    /// Encodes the status.
    pub fn build(self) -> Status {
        let mut details = ErrorDetails::new();
        if let Some(reason) = self.reason {
            details.set_error_info(reason, reason::DOMAIN, HashMap::from_iter(self.metadata));
        }
        if !self.quotas.is_empty() {
            let quotas = self.quotas.into_iter().map(|quota| QuotaViolation {
                quota_metric: quota.metric,
                quota_value: i64::try_from(quota.limit).unwrap_or(i64::MAX),
                ..QuotaViolation::new(quota.subject, quota.description)
            });
            details.set_quota_failure(quotas.collect::<Vec<_>>());
        }
        for violation in self.violations {
            details.add_bad_request_violation(violation.field, violation.description);
        }
        if self.retry_after.is_some() {
            details.set_retry_info(self.retry_after);
        }

        let mut bytes = Status::with_error_details(self.code, &self.message, details).details().to_vec();
        if let Some(problem) = self.problem.filter(|problem| problem.encoded_len() <= PROBLEM_BYTES_MAX) {
            // tonic writes only the standard details. Protobuf merges concatenated messages.
            let details = vec![Any { type_url: PROBLEM_TYPE_URL.to_owned(), value: problem.encode_to_vec() }];
            bytes.extend(tonic_types::Status { details, ..Default::default() }.encode_to_vec());
        }

        // The markers for gateways are headers, so that a gateway need not decode the details.
        let mut status = Status::with_details(self.code, self.message, bytes.into());
        let headers = status.metadata_mut();
        if self.not_proposed {
            headers.insert(metadata::NOT_PROPOSED, MetadataValue::from_static(metadata::NOT_PROPOSED_YES));
        }
        if let Some(leader) = self.leader {
            headers.insert(metadata::LEADER, leader.into());
        }
        status
    }
}

/// The [`Details::reason`] alone. It is much cheaper than [`decode`], so it suits every refusal.
pub fn reason_of(status: &Status) -> Option<String> {
    let info = status.get_details_error_info()?;
    (info.domain == reason::DOMAIN).then_some(info.reason)
}

/// Reads a status of any origin. Details that cannot be decoded count as absent.
pub fn decode(status: &Status) -> Details {
    let all = tonic_types::Status::decode(status.details()).unwrap_or_default();
    let problem = all.details.iter().find(|any| any.type_url == PROBLEM_TYPE_URL);
    let details = all.get_error_details();
    let info = details.error_info().filter(|info| info.domain == reason::DOMAIN);

    let quotas =
        details.quota_failure().into_iter().flat_map(|failure| failure.violations.clone()).map(|quota| {
            Quota {
                subject: quota.subject,
                metric: quota.quota_metric,
                limit: u64::try_from(quota.quota_value).unwrap_or(0),
                description: quota.description,
            }
        });
    let violations = details.bad_request().into_iter().flat_map(|request| request.field_violations.clone());

    let header = |name| status.metadata().get(name).and_then(|value| value.to_str().ok());
    Details {
        code: status.code(),
        reason: info.map(|info| info.reason.clone()),
        message: status.message().to_owned(),
        problem: problem
            .and_then(|any| Problem::decode(&*any.value).ok())
            .filter(|problem| problem.kind.is_some()),
        metadata: info.map(|info| info.metadata.clone().into_iter().collect()).unwrap_or_default(),
        quotas: quotas.collect(),
        violations: violations
            .map(|violation| Violation { field: violation.field, description: violation.description })
            .collect(),
        retry_after: details.retry_info().and_then(|info| info.retry_delay),
        not_proposed: header(metadata::NOT_PROPOSED) == Some(metadata::NOT_PROPOSED_YES),
        leader: header(metadata::LEADER).and_then(|id| id.parse().ok()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_details_round_trip() {
        let quota = Quota {
            subject: "tenant:acme region:eu".to_owned(),
            metric: "secrets".to_owned(),
            limit: 8,
            description: "8 of 8 used".to_owned(),
        };
        let built =
            status(Code::ResourceExhausted, reason::QUOTA_EXCEEDED, "full", &[("used", "8".to_owned())])
                .quota(quota.clone())
                .retry_after(Duration::from_millis(250))
                .not_proposed(Some(3));
        let violations = vec![Violation { field: "name".into(), description: "taken".into() }; 2];
        let details = decode(&Details { violations, ..built }.build());
        assert_eq!(details.code, Code::ResourceExhausted);
        assert_eq!(details.reason.as_deref(), Some(reason::QUOTA_EXCEEDED));
        assert_eq!(details.message, "full");
        assert_eq!(details.metadata["used"], "8");
        assert_eq!(details.quotas, [quota]);
        assert_eq!(details.violations.len(), 2);
        assert_eq!(details.retry_after, Some(Duration::from_millis(250)));
        assert!(details.not_proposed);
        assert_eq!(details.leader, Some(3));
    }

    #[test]
    fn a_foreign_status_has_no_reason() {
        let foreign = decode(&Status::internal("h2 protocol error"));
        assert_eq!((foreign.reason, foreign.not_proposed, foreign.leader), (None, false, None));
        let other = ErrorDetails::with_error_info("QUOTA_EXCEEDED", "example.com", HashMap::new());
        assert_eq!(decode(&Status::with_error_details(Code::Internal, "", other)).reason, None);
        let garbage = Status::with_details(Code::Internal, "", b"\xff\xff\xff".to_vec().into());
        assert_eq!(decode(&garbage).reason, None);
    }
}
