//! Converts gRPC metadata for `pi.raft.v1.Routing/Relay`, the stream over which a gateway sends
//! many callers' small requests to a node.

use bytes::Bytes;
use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue};

use crate::metadata::AUTHORIZATION;
use crate::raft::v1::RelayHeader;

/// Encodes headers in the map's order.
pub fn to_wire(headers: &HeaderMap) -> Vec<RelayHeader> {
    let wire = |(name, value): (&HeaderName, &HeaderValue)| RelayHeader {
        name: name.as_str().to_owned(),
        value: Bytes::copy_from_slice(value.as_bytes()),
    };
    headers.iter().map(wire).collect()
}

/// Decodes headers, or returns `None` if one is invalid in HTTP. Marks the token as sensitive.
pub fn from_wire(wire: Vec<RelayHeader>) -> Option<HeaderMap> {
    let mut headers = HeaderMap::with_capacity(wire.len());
    for RelayHeader { name, value } in wire {
        let name = HeaderName::try_from(name).ok()?;
        let mut value = HeaderValue::from_maybe_shared(value).ok()?;
        value.set_sensitive(name == AUTHORIZATION);
        headers.append(name, value);
    }
    Some(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_round_trip_and_debug_hides_the_token() {
        let mut headers = HeaderMap::new();
        headers.append("authorization", HeaderValue::from_static("Bearer not-a-real-token"));
        headers.append("x", HeaderValue::from_static("1"));
        headers.append("x", HeaderValue::from_static("2"));
        let read = from_wire(to_wire(&headers)).unwrap();
        assert_eq!(read, headers);
        assert!(!format!("{read:?}").contains("not-a-real-token"));
    }

    #[test]
    fn invalid_headers_are_refused() {
        let header =
            |name: &str, value: &'static [u8]| RelayHeader { name: name.into(), value: value.into() };
        assert!(from_wire(vec![header("a b", b"1")]).is_none());
        assert!(from_wire(vec![header("a", b"1\r\n")]).is_none());
    }
}
