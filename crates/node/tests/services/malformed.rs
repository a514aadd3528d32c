//! Every RPC refuses malformed and oversized messages with our error details, and the node
//! survives.

use bytes::Bytes;
use pi_types::limits::{REVOCATION_BYTES_MAX, REVOCATIONS_OFFERED_MAX};
use prost::Message as _;
use tonic::Code;

use crate::harness::*;

/// The paths of all methods on the client listener that take a single request message.
fn methods() -> Vec<String> {
    let set = prost_types::FileDescriptorSet::decode(pi_proto::FILE_DESCRIPTOR_SET).unwrap();
    let mut methods = Vec::new();
    for file in &set.file {
        for service in file.service.iter().filter(|service| service.name() != "Raft") {
            let taking_one = service.method.iter().filter(|method| !method.client_streaming());
            methods.extend(
                taking_one.map(|method| format!("/{}.{}/{}", file.package(), service.name(), method.name())),
            );
        }
    }
    methods
}

#[tokio::test]
async fn every_rpc_refuses_malformed_and_oversized_messages() {
    let node = Harness::start().await;
    // A valid message: an unknown field of this length.
    let message_of = |length: usize| {
        let mut bytes = vec![0xfa, 0x3f];
        prost::encode_length_delimiter(length, &mut bytes).unwrap();
        bytes.resize(bytes.len() + length, b'x');
        Bytes::from(bytes)
    };
    let truncated = Bytes::from_static(b"\x0a\xff\x01abc");
    let not_utf8 = Bytes::from_static(b"\x0a\x02\xff\xfe");
    let not_protobuf = Bytes::from_static(&[0xff; 64]);
    let methods = methods();
    assert!(methods.len() > 25, "{methods:?}");
    for method in &methods {
        let takes_lists = method.starts_with("/pi.raft.v1.Revocations/");
        let oversized =
            message_of(if takes_lists { REVOCATIONS_OFFERED_MAX * REVOCATION_BYTES_MAX } else { 300_000 });
        for (what, bytes) in [
            ("oversized", &oversized),
            ("truncated", &truncated),
            ("not UTF-8", &not_utf8),
            ("not protobuf", &not_protobuf),
        ] {
            let takes_no_fields = method.ends_with("ListRegions") && matches!(what, "not UTF-8");
            if takes_no_fields {
                continue;
            }
            let details = refusal(call_raw(&node, method, tenant("acme", bytes.clone())).await);
            assert_eq!(details.code, Code::InvalidArgument, "{method}, {what}: {}", details.message);
            assert_eq!(details.reason.as_deref(), Some("INVALID_ARGUMENT"), "{method}, {what}");
        }
    }
    assert!(node.create("db").await.is_ok(), "the node still serves");
}

#[tokio::test]
async fn unknown_methods_and_huge_metadata_fail_only_their_request() {
    let node = Harness::start().await;
    for path in
        ["/pi.secrets.v1.Secrets/Nonsense", "/pi.nonsense.v1.Nonsense/Get", "/pi.raft.v1.Routing/Nonsense"]
    {
        let details = refusal(call_raw(&node, path, tenant("acme", Bytes::new())).await);
        assert_eq!(
            (details.code, details.reason.as_deref()),
            (Code::Unimplemented, Some("UNKNOWN_METHOD")),
            "{path}"
        );
    }
    let mut request = tenant("acme", list_request());
    request.metadata_mut().insert("x-huge", "x".repeat(64 * 1024).parse().unwrap());
    assert!(node.secrets().list(request).await.is_err());
    assert!(node.create("db").await.is_ok(), "the node still serves");
}
