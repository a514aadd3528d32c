//! The errors that the gateway itself returns; those of nodes pass through unchanged. Codes,
//! reasons and texts are in [`pi_proto::problem`].

use std::net::IpAddr;

use pi_proto::metadata::REQUEST_ID;
use pi_proto::problem::{Capacity, ConnectionLimit, Kind, Problem, Rate, Regions, Streams, Violation};
use pi_proto::status::Details;
use pi_proto::{frame, reason};
use pi_runtime::rate::Exceeded;
use pi_types::terminal::escaped;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::source::{SourceAddress, TooMany};

pub(crate) fn compressed(error: &frame::Error) -> Status {
    let mut refused = Status::from(Kind::Compressed(error.to_string()));
    refused.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("identity"));
    refused
}

pub(crate) fn invalid(field: &str, description: &str) -> Status {
    Kind::InvalidEnvelope(Violation { field: field.to_owned(), description: description.to_owned() }).into()
}

pub(crate) fn too_large(limit: usize) -> Status {
    Kind::MessageTooLarge(limit as u64).into()
}

/// `region` is `None` when field 1 is absent or empty.
pub(crate) fn unknown_region(region: Option<&str>, known: &str) -> Status {
    // The caller may print the error, so its control characters are escaped.
    let shown = |region: &str| escaped(&String::from_iter(region.chars().take(100))).into_owned();
    match region.map(shown) {
        None => invalid(
            "region",
            &format!("every request must name a region (protobuf field 1); available regions: {known}"),
        ),
        Some(requested) => Kind::UnknownRegion(Regions { requested, known: known.to_owned() }).into(),
    }
}

pub(crate) fn overloaded(region: &str, resource: &str, limit: usize) -> Status {
    in_region(region, Kind::GatewayFull(Capacity { resource: resource.to_owned(), limit: limit as u64 }))
}

/// A limit for all regions together is reached.
pub(crate) fn gateway_overloaded(resource: &str, limit: usize) -> Status {
    overloaded("", resource, limit)
}

/// One client address sends too many requests that need no credential.
pub(crate) fn rate_limited(source: SourceAddress, exceeded: Exceeded) -> Status {
    let wait_ns = exceeded.retry_after.as_nanos() as u64;
    Kind::RateLimited(Rate { source: Some(source.to_string()), per_s: exceeded.per_s, wait_ns }).into()
}

/// One client address has too many health and reflection streams open.
pub(crate) fn too_many_streams(source: SourceAddress, limit: usize) -> Status {
    Kind::SourceStreamsFull(Streams { source: source.to_string(), limit: limit as u64 }).into()
}

/// A connection exceeds a limit.
pub(crate) fn too_many_connections(source: SourceAddress, TooMany { setting, limit }: TooMany) -> Status {
    let setting = format!("limits.{setting}");
    Kind::ConnectionLimit(ConnectionLimit { source: source.to_string(), setting, limit: limit as u64 }).into()
}

/// A connection from a load balancer's address begins with something else than a PROXY header.
pub(crate) fn no_proxy_header(address: IpAddr) -> Status {
    Kind::ProxyHeaderMissing(address.to_string()).into()
}

/// The region's nodes name no leader, or one that does not answer.
pub(crate) fn no_leader(region: &str) -> Status {
    in_region(region, Kind::LeaderUnreachable(()))
}

/// The deadline passed before the whole request arrived. No region has seen any of it.
pub(crate) fn not_arrived() -> Status {
    Kind::RequestIncomplete(()).into()
}

/// A change was sent and no answer came.
pub(crate) fn outcome_unknown(code: Code, region: &str, request_id: &str, cause: &str) -> Status {
    let mut problem = Problem::in_region(region, Kind::ChangeUnanswered(cause.to_owned()));
    problem.request_id = Some(request_id.to_owned());
    Details { code, ..problem.into_details() }.build()
}

/// Turns the refusal of a change into OUTCOME_UNKNOWN, because the request was an automatic retry
/// by the client's gRPC library (`repeated.rs`). The status code stays, because the library decides
/// by it whether to retry again. The text and the structured `problem` are dropped, because they
/// may claim that nothing changed.
pub(crate) fn retry_refused(refused: Details) -> Status {
    let message = format!(
        "a retry was refused with {}, but an earlier attempt may have applied the change. Retry with the \
         same {REQUEST_ID} within 10 minutes. Without an id, check the object's state first",
        refused.reason.as_deref().unwrap_or_default()
    );
    Details { reason: Some(reason::OUTCOME_UNKNOWN.to_owned()), message, problem: None, ..refused }.build()
}

/// A unary answer or a stream began and did not end. Only a change can have an unknown outcome.
pub(crate) fn broken_off(cause: &str, only_reads: bool) -> Status {
    let kind = if only_reads { Kind::ReadBrokenOff } else { Kind::ChangeBrokenOff };
    kind(cause.to_owned()).into()
}

pub(crate) fn in_region(region: &str, kind: Kind) -> Status {
    Problem::in_region(region, kind).into_details().build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_region_is_quoted_without_control_characters() {
        let status = unknown_region(Some("a\u{1b}[2J\nb"), "eu");
        assert!(status.message().contains(r#"unknown region "a^[[2J\nb";"#), "{status}");
    }
}
