//! The gateway's own errors.
//!
//! Responsible for code, reason and wording where the gateway itself answers. Nodes' errors pass through unchanged.

use std::time::Duration;

use pi_proto::frame;
use pi_proto::reason;
use pi_proto::status::{StatusBuilder, status};
use pi_runtime::rate::Exceeded;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::source::Source;

/// When to try an unavailable region again: about one election.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// When to try an overloaded one again.
const RETRY_AFTER_OVERLOAD: Duration = Duration::from_millis(100);

pub(crate) fn compressed(error: &frame::Error) -> Status {
    let text = format!("{error}; accepted encodings: identity");
    let mut refused = status(Code::Unimplemented, reason::INVALID_ARGUMENT, text, &[]).build();
    refused.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("identity"));
    refused
}

pub(crate) fn invalid(field: &str, description: &str) -> Status {
    status(Code::InvalidArgument, reason::INVALID_ARGUMENT, format!("{field}: {description}"), &[])
        .field_violation(field, description)
        .build()
}

pub(crate) fn too_large(limit: usize) -> Status {
    let text = format!("the request has more than {limit} bytes, the limit of one message");
    status(Code::InvalidArgument, reason::PAYLOAD_TOO_LARGE, text, &[("limit_bytes", limit.to_string())])
        .field_violation("request", format!("at most {limit} bytes"))
        .build()
}

/// `region` is `None` when field 1 is absent or empty.
pub(crate) fn unknown_region(region: Option<&str>, known: &str) -> Status {
    match region {
        None => {
            let description = format!("is required in field 1 of every request; regions here: {known}");
            status(Code::InvalidArgument, reason::INVALID_ARGUMENT, format!("region: {description}"), &[])
                .field_violation("region", description)
                .build()
        }
        Some(region) => {
            let region: String = region.chars().take(100).collect();
            // Within the text, so that clients, which show both, say it once.
            let description = format!("unknown region \"{region}\"");
            let text = format!("{description}; regions here: {known}");
            status(Code::InvalidArgument, reason::UNKNOWN_REGION, text, &[("regions", known.to_owned())])
                .field_violation("region", description)
                .build()
        }
    }
}

pub(crate) fn overloaded(region: &str, what: &str, limit: usize) -> Status {
    let text =
        format!("region {region}: {limit} {what} are open at this gateway, which is its limit; try again");
    in_region(Code::Unavailable, reason::OVERLOADED, text, region).retry_after(RETRY_AFTER_OVERLOAD).build()
}

/// The gateway as a whole has no room.
pub(crate) fn gateway_overloaded(what: &str, limit: usize) -> Status {
    let text = format!("{limit} {what} are open at this gateway, which is its limit; try again");
    status(Code::Unavailable, reason::OVERLOADED, text, &[]).retry_after(RETRY_AFTER_OVERLOAD).build()
}

/// One source asks too often for what needs no credential.
pub(crate) fn rate_limited(source: Source, exceeded: Exceeded) -> Status {
    let Exceeded { per_s, retry_after } = exceeded;
    let text = format!(
        "{source} asks this gateway more than {per_s} times a second for what needs no credential, its limit; nothing \
         was changed, wait {} ms and try again",
        retry_after.as_millis().max(1)
    );
    status(Code::ResourceExhausted, reason::RATE_LIMITED, text, &[]).retry_after(retry_after).build()
}

/// One source has too many answers of health and reflection open.
pub(crate) fn too_many_streams(source: Source, limit: usize) -> Status {
    let text = format!(
        "{source} has {limit} streams of health and reflection open at this gateway, its limit; end some and try again"
    );
    status(Code::ResourceExhausted, reason::OVERLOADED, text, &[]).retry_after(RETRY_AFTER_OVERLOAD).build()
}

/// The region's nodes name a leader, and it does not answer.
pub(crate) fn no_leader(region: &str) -> Status {
    let text = format!(
        "region {region} has no leader that answers: another one is being elected, or too few of its nodes are there; \
         nothing changed, try again"
    );
    in_region(Code::Unavailable, reason::NO_LEADER, text, region).retry_after(RETRY_AFTER).build()
}

/// Nothing of the request can have reached the region's log.
pub(crate) fn unavailable(region: &str, cause: &str) -> Status {
    let text = format!("region {region} is unavailable: {cause}; nothing changed, try again");
    in_region(Code::Unavailable, reason::REGION_UNAVAILABLE, text, region).retry_after(RETRY_AFTER).build()
}

/// The same, when the client's deadline came first.
pub(crate) fn deadline(region: &str, cause: &str) -> Status {
    let text =
        format!("region {region} did not answer within the deadline: {cause}; nothing changed, try again");
    in_region(Code::DeadlineExceeded, reason::REGION_UNAVAILABLE, text, region)
        .retry_after(RETRY_AFTER)
        .build()
}

/// The deadline came before the whole request did; no region has seen any of it.
pub(crate) fn not_arrived() -> Status {
    let text = "the request did not arrive within its deadline; nothing changed, try again";
    status(Code::DeadlineExceeded, reason::REGION_UNAVAILABLE, text, &[]).retry_after(RETRY_AFTER).build()
}

/// The request was sent and no answer came.
pub(crate) fn outcome_unknown(code: Code, region: &str, request_id: &str, cause: &str) -> Status {
    let text = format!(
        "region {region}: {cause}; a change may or may not have happened: retry with the same pi-request-id \
         {request_id} within 10 minutes"
    );
    let metadata = [("region", region.to_owned()), ("request_id", request_id.to_owned())];
    status(code, reason::OUTCOME_UNKNOWN, text, &metadata).retry_after(RETRY_AFTER).build()
}

/// The answer began and did not end; whether a unary one or a stream was cut off is not known. What `only_reads` has no
/// outcome that could be unknown.
pub(crate) fn broken_off(cause: &str, only_reads: bool) -> Status {
    let (reason, advice) = if only_reads {
        (reason::REGION_UNAVAILABLE, "ask again; a watch goes on behind its last resume token")
    } else {
        (reason::OUTCOME_UNKNOWN, "a change may have happened: retry with the same pi-request-id")
    };
    let text = format!("the answer broke off: {cause}; {advice}");
    // At once: whoever watches should miss as little as can be.
    status(Code::Unavailable, reason, text, &[]).retry_after(Duration::ZERO).build()
}

fn in_region(code: Code, reason: &'static str, text: String, region: &str) -> StatusBuilder {
    status(code, reason, text, &[("region", region.to_owned())])
}
