//! Tests the limits of one record and one line, and what `verify` makes of a segment's end.

use pi_audit::chain::{BadLine, Link};
use pi_audit::files::segment_path;
use pi_audit::{Anchor, Event, Fault, Hash, Head, Report, verify};
use serde_json::json;

use crate::harness::body;

#[test]
fn a_record_is_shortened_only_above_8_kib() {
    let with_principal = |bytes| Event { principal: Some(&"x".repeat(bytes)), ..Event::default() }.body();
    let room = 8 * 1024 - with_principal(0).as_bytes().len();
    assert_eq!(with_principal(room).as_bytes().len(), 8 * 1024);
    assert!(with_principal(room + 1).as_bytes().len() < 1_000);
}

#[test]
fn a_line_with_its_newline_may_have_16_kib() {
    let line = |padding| {
        let (mut head, mut line) = (Head::GENESIS, Vec::new());
        head.append(json!({ "a": "x".repeat(padding) }).to_string().as_bytes(), &mut line);
        line
    };
    let read = |bytes: usize| Link::read(line(bytes - line(0).len()).trim_ascii_end()).err();
    assert_eq!([16_384, 16_385].map(read), [None, Some(BadLine::Malformed)]);
}

#[test]
fn a_hash_has_one_spelling() {
    assert_eq!(Hash::from_hex(&[b'a'; 64]), Some(Hash([0xaa; 32])));
    assert_eq!([Hash::from_hex(&[b'A'; 64]), Hash::from_hex(&[b'a'; 63])], [None, None]);
}

/// Verifies segments that have one record each, followed by this many bytes without a newline.
fn verify_with_tails(tails: &[usize], anchors: &[Anchor]) -> Result<Report, Fault> {
    let (dir, mut head) = (tempfile::tempdir().unwrap(), Head::GENESIS);
    for tail in tails {
        let mut bytes = Vec::new();
        head.append(body(1).as_bytes(), &mut bytes);
        bytes.extend(vec![b'x'; *tail]);
        std::fs::write(segment_path(dir.path(), head.sequence), bytes).unwrap();
    }
    verify(dir.path(), anchors).map_err(|mut damage| damage.faults.remove(0).fault)
}

#[test]
fn only_the_last_segment_may_end_within_a_line() {
    assert_eq!(verify_with_tails(&[0, 16_383], &[]).unwrap().torn_bytes, 16_383);
    for tails in [[0, 16_384], [1, 0]] {
        assert!(matches!(verify_with_tails(&tails, &[]), Err(Fault::Line(BadLine::Malformed))), "{tails:?}");
    }
}

#[test]
fn an_anchor_counts_only_for_its_own_node_or_for_an_empty_trail() {
    let anchor = |node| [Anchor { node, head: Head { sequence: 9, hash: Hash::default() }, time_ms: 0 }];
    assert_eq!(verify_with_tails(&[0], &anchor(2)).unwrap().unanchored(), 1);
    assert!(matches!(verify_with_tails(&[0], &anchor(1)), Err(Fault::End(1, _))));
    assert!(matches!(verify_with_tails(&[], &anchor(2)), Err(Fault::End(0, _))));
}

#[test]
fn a_failed_check_against_an_anchor_is_reported_to_the_auditor() {
    let (dir, detail) = (tempfile::tempdir().unwrap(), json!({ "sequence": 7 }));
    let event = Event { action: "audit_differs_from_anchor", detail: Some(&detail), ..Event::default() };
    let (mut head, mut bytes) = (Head::GENESIS, Vec::new());
    head.append(event.body().as_bytes(), &mut bytes);
    std::fs::write(segment_path(dir.path(), 1), bytes).unwrap();

    let notes = verify(dir.path(), &[]).unwrap().notes;
    assert!(notes[0].ends_with("record 7 was missing or modified"), "{notes:?}");
}
