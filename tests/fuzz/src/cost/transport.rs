//! The cases for what every request has: a token, and a protobuf message.

use pi_auth::oidc::TOKEN_BYTES_MAX;
use pi_proto::secrets::v1::CreateRequest;
use pi_types::limits::CLIENT_MESSAGE_BYTES_MAX;
use prost::Message as _;

use super::{Case, Work};
use crate::targets::oidc::signed_token;

/// The claims that fill a token, after base64 and beside its header and signature.
const CLAIMS_BYTES_MAX: usize = (TOKEN_BYTES_MAX - 128) / 4 * 3;

/// The template of a token's claims, with these beside the subject and the times.
macro_rules! claims {
    ($claims:literal) => {
        concat!(r#"{"sub":"spiffe://example.org/web","iat":1795521600,"exp":1795522200,"#, $claims, "}")
    };
}

pub(super) static CASES: [Case; 2] = [
    Case {
        name: "token",
        limits: &[CLAIMS_BYTES_MAX],
        prepare: |fields| {
            let verify = signed_token(fields[0].as_bytes());
            Box::new(move || verify().is_ok())
        },
        templates: &[
            claims!(r#""aud":"api://web","groups":[<"example-company/team-#",>7]"#),
            claims!(r#""aud":[<"pi/A:",>"api://web"],"groups":7"#),
            claims!(r#""aud":"api://web","groups":[<0.1,>7]"#),
            claims!(r##""aud":"api://web",<"#":0,>"groups":7"##),
        ],
        words: &[b"[]", b"{}", b"\"\":", b"0,", b"e-300", b"\"#\":0,", b"pi/", b":"],
    },
    Case {
        name: "protobuf",
        limits: &[CLIENT_MESSAGE_BYTES_MAX],
        prepare: protobuf,
        // Field 5 has the labels. A message may repeat the key of a map.
        templates: &["<\x2a\x1d\x0a\x16app.kubernetes.io/name\x12\x03web>", "<\x2a\x06\x0a\x01a\x12\x01b>"],
        words: &[b"\x2a\x00", b"\x0a\x00", b"\x7b\x7c", b"\x78\x00"],
    },
];

fn protobuf(fields: Vec<String>) -> Work {
    Box::new(move || CreateRequest::decode(fields[0].as_bytes()).is_ok())
}
