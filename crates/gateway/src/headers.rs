//! Which headers go from a client to a node, and which of a node's never reach a client.
//!
//! `service.rs` copies only known headers of a request, and measures them, because large requests
//! have an additional concurrency limit. In the other direction, a node adds *markers* to a
//! refusal: trailers that let the gateway retry, and name the leader. The gateway removes them.

use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderName, HeaderValue};
use pi_proto::metadata::{self, AUDITED_ADDRESS, CLIENT_ADDRESS, LEADER, NOT_PROPOSED, NOT_PROPOSED_YES};

pub(crate) const GRPC_TIMEOUT: HeaderName = HeaderName::from_static(pi_proto::timeout::HEADER);
pub(crate) const AUTHORIZATION: HeaderName = HeaderName::from_static(metadata::AUTHORIZATION);
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static(metadata::REQUEST_ID);
pub(crate) const HELD: HeaderName = HeaderName::from_static(metadata::HELD);
pub(crate) const APPLICATION_GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// Headers or a body beyond this size make a request a large one.
pub(crate) const SMALL_BYTES_MAX: usize = 16 * 1024;
/// If a long token makes a request large, all its other headers together may have this size.
const BESIDE_TOKEN_BYTES_MAX: usize = 4 * 1024;

/// The size of a request, which decides the limits that it counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Size {
    Small,
    /// It has a long body or a long token, such as an OIDC issuer's with many groups.
    Large,
}

/// Classifies the result of [`for_node`]. The error is the rule that the headers break.
///
/// Only a JWT may make them large. All clients share the connections to a node, and the node closes
/// one if a request's headers take too many frames. HPACK (HTTP/2's header compression) does not
/// enlarge a JWT's characters, but expands other bytes to up to 30 bits each.
pub(crate) fn size(headers: &HeaderMap) -> Result<Size, String> {
    let bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    if bytes <= SMALL_BYTES_MAX {
        return Ok(Size::Small);
    }

    let token = headers.get(AUTHORIZATION).map(HeaderValue::as_bytes).unwrap_or_default();
    let is_jwt = token.iter().all(|byte| byte.is_ascii_alphanumeric() || b" .-_".contains(byte));
    if is_jwt && bytes - token.len() <= BESIDE_TOKEN_BYTES_MAX {
        return Ok(Size::Large);
    }
    Err(format!(
        "has {bytes} bytes, but must have at most {SMALL_BYTES_MAX}, or at most {BESIDE_TOKEN_BYTES_MAX} \
         beside a JWT"
    ))
}

/// Adds the headers that gRPC requires of an HTTP/2 stream. A request that is sent within the
/// shared stream of `relay.rs` does not need them.
pub(crate) fn for_stream(mut headers: HeaderMap) -> HeaderMap {
    headers.insert(CONTENT_TYPE, APPLICATION_GRPC);
    headers.insert(TE, HeaderValue::from_static("trailers"));
    headers
}

/// The headers for the node: the client's `request_id` or a new one, and a few other headers of the
/// client. Attempts add `grpc-timeout` and [`HELD`].
pub(crate) fn for_node(mut client: HeaderMap, request_id: Option<HeaderValue>) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(5);
    if let Some(mut authorization) = client.remove(AUTHORIZATION) {
        authorization.set_sensitive(true);
        headers.insert(AUTHORIZATION, authorization);
    }
    headers.insert(REQUEST_ID, request_id.unwrap_or_else(new_request_id));
    // `server.rs` puts the client's IP address into these headers.
    for name in [CLIENT_ADDRESS, AUDITED_ADDRESS] {
        if let Some(address) = client.remove(name) {
            headers.insert(name, address);
        }
    }
    for name in pi_net::trace::HEADERS {
        for value in client.get_all(name) {
            headers.append(name, value.clone());
        }
    }
    headers
}

/// A UUIDv7 from the thread's generator, which needs no lock.
fn new_request_id() -> HeaderValue {
    let now_ms = pi_runtime::time::now_ms().unsigned_abs();
    let id = uuid::Builder::from_unix_timestamp_millis(now_ms, &rand::random()).into_uuid();
    HeaderValue::from_str(id.hyphenated().encode_lower(&mut uuid::Uuid::encode_buffer()))
        .expect("a hyphenated UUID is visible ASCII")
}

/// A node's assurance that it did not propose a request to Raft.
pub(crate) struct NotProposed {
    /// The leader's node id, if the node knows it.
    pub(crate) leader: Option<u64>,
}

/// Removes the trailers that are meant for gateways, and returns what they report.
pub(crate) fn take_markers(trailers: &mut HeaderMap) -> Option<NotProposed> {
    let leader = trailers.remove(LEADER).and_then(|id| id.to_str().ok()?.parse().ok());
    (trailers.remove(NOT_PROPOSED)? == NOT_PROPOSED_YES).then_some(NotProposed { leader })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_jwt_may_make_headers_large() {
        let size_with = |token: &[u8], trace_bytes: usize| {
            let mut client = HeaderMap::new();
            client.insert(AUTHORIZATION, HeaderValue::from_bytes(token).unwrap());
            client.insert("tracestate", "x".repeat(trace_bytes).parse().unwrap());
            client.insert("cookie", "x".repeat(20_000).parse().unwrap());
            size(&for_node(client, None)).ok()
        };
        let jwt = format!("Bearer {}", "eyJ-_.".repeat(5_000));

        assert_eq!(size_with(&[0xff; 8_000], 8_000), Some(Size::Small));
        assert_eq!(size_with(jwt.as_bytes(), 512), Some(Size::Large));
        assert_eq!(size_with(jwt.as_bytes(), 8_000), None);
        assert_eq!(size_with(&[0xff; 30_000], 0), None);
        assert_eq!(size_with(b"Bearer x", 30_000), None);
    }
}
