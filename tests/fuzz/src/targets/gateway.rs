//! Fuzz targets for the gateway's parsers: the gRPC frame, the timeout, and field 1, which is
//! compared with prost's result.

use pi_proto::fields::region_of;
use pi_proto::frame;
use pi_proto::secrets::v1::{CreateRequest, ListRequest};
use prost::Message as _;

use crate::target::{Outcome, Target};

pub(super) const TARGETS: [Target; 2] = [
    Target {
        name: "gateway_frame",
        run: gateway_frame,
        words: &[b"\0\0\0\0\x05", b"99999999H"],
        seeds: frames,
    },
    Target {
        name: "field_one",
        run: field_one,
        words: &[b"\x0a\x01a", b"\x0b", b"\x0c", b"\x1b\x1c"],
        seeds: messages,
    },
];

fn messages() -> Vec<Vec<u8>> {
    let create = CreateRequest {
        region: "us-central1".into(),
        name: "db".into(),
        payload: b"{}".to_vec(),
        labels: [("a".to_owned(), "b".to_owned())].into(),
        ..Default::default()
    };
    vec![
        create.encode_to_vec(),
        ListRequest { region: "a".into(), page_size: 3, ..Default::default() }.encode_to_vec(),
    ]
}

fn frames() -> Vec<Vec<u8>> {
    vec![b"\0\0\0\0\x02\x0a\0".to_vec(), b"5S".to_vec()]
}

fn gateway_frame(input: &[u8]) -> Outcome {
    _ = pi_proto::timeout::parse(input);

    let end = frame::first_message_end(input);
    let message = frame::message_of(input)?;
    assert_eq!(end, Some(input.len()), "a body of one message ends with it");
    assert_eq!(message.len() + frame::PREFIX_BYTES, input.len());
    Ok(())
}

fn field_one(input: &[u8]) -> Outcome {
    let scanned = region_of(input);
    if let Ok(message) = CreateRequest::decode(input) {
        let region = scanned.expect("what prost accepts, the scan accepts");
        assert_eq!(region.unwrap_or_default(), message.region, "both read the same region");
    }
    scanned?;
    Ok(())
}
