//! Tests the splitting of requests, the window's limits and the conversion of answers.

use pi_raft::types::{EncodedCommand, Entry, EntryPayload, Vote};
use proptest::prelude::*;

use super::*;

fn log_id(index: u64) -> LogId {
    LogId::new(1.into(), index)
}

fn request(sizes: &[usize]) -> AppendEntriesRequest<TypeConfig> {
    let entries = sizes.iter().enumerate().map(|(offset, size)| Entry {
        log_id: log_id(11 + offset as u64),
        payload: EntryPayload::Normal(EncodedCommand::new(vec![7; *size].into())),
    });
    AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: Some(log_id(10)),
        entries: entries.collect(),
        leader_commit: Some(log_id(9)),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// No entry is lost or reordered, and every piece passes the size limit and the receiver's
    /// checks.
    #[test]
    fn splitting_preserves_the_request(sizes in proptest::collection::vec(0usize..2_000_000, 0..12)) {
        let request = request(&sizes);
        let mut entries = Vec::new();
        let mut prev = request.prev_log_id;
        for mut piece in split(&request).unwrap() {
            prop_assert_eq!(piece.range.prev, prev);
            prop_assert!(piece.bytes <= APPEND_BYTES_MAX || piece.request.entries.len() == 1);
            piece.request.peer = None;
            let arrived = convert::append_from_proto(piece.request, 1).unwrap();
            prop_assert_eq!(arrived.prev_log_id, prev);
            prev = piece.range.last;
            entries.extend(arrived.entries);
        }
        prop_assert_eq!(prev, Some(log_id(10 + sizes.len() as u64)));
        prop_assert_eq!(entries, request.entries);
    }
}

#[test]
fn a_large_entry_is_sent_alone_and_an_oversized_one_is_refused() {
    let pieces = split(&request(&[10, APPEND_BYTES_MAX + 1, 10])).unwrap();
    assert_eq!(pieces.iter().map(|piece| piece.request.entries.len()).collect::<Vec<_>>(), [1, 1, 1]);
    let error = split(&request(&[10, ENTRY_BYTES_MAX])).unwrap_err().to_string();
    assert!(error.contains("index 12"), "{error}");
}

#[test]
fn a_request_without_entries_is_one_piece() {
    let pieces = split(&request(&[])).unwrap();
    assert_eq!(pieces.len(), 1);
    assert_eq!(pieces[0].range, Range { prev: Some(log_id(10)), last: Some(log_id(10)) });
}

#[test]
fn the_window_is_bounded_by_count_and_by_bytes() {
    let range = Range { prev: None, last: None };
    let mut window = Window::default();
    for _ in 0..IN_FLIGHT_MAX {
        assert!(window.has_room(1));
        window.push(range.clone(), 1);
    }
    assert!(!window.has_room(1));
    window.pop();
    assert!(window.has_room(1));
    assert!(!window.has_room(IN_FLIGHT_BYTES_MAX));
    while window.pop().is_some() {}
    assert_eq!(window.bytes, 0);
    assert!(window.has_room(usize::MAX), "something must always be sendable");
}

fn answer(result: pb::append_response::Result) -> pb::AppendResponse {
    pb::AppendResponse { result: Some(result) }
}

#[test]
fn answers_convert_to_openraft_results() {
    use pb::append_response::{Conflict, Result as Wire, Success};
    let range = || Range { prev: Some(log_id(10)), last: Some(log_id(12)) };
    let success = |index| answer(Wire::Success(Success { matching: Some(log_id_to_proto(&log_id(index))) }));
    assert_eq!(read_answer(success(12), range()), Ok((Ok(Some(log_id(12))), Flow::Continue)));
    assert_eq!(read_answer(success(11), range()), Ok((Ok(Some(log_id(11))), Flow::End)));
    assert!(read_answer(success(13), range()).is_err());
    let partial = answer(Wire::PartialSuccess(log_id_to_proto(&log_id(11))));
    assert_eq!(read_answer(partial, range()), Ok((Ok(Some(log_id(11))), Flow::End)));
    let conflict = || answer(Wire::Conflict(Conflict { log: None }));
    assert_eq!(
        read_answer(conflict(), range()),
        Ok((Err(AppendError::Conflict { log_id: log_id(10), hint: None }), Flow::End))
    );
    assert!(read_answer(conflict(), Range { prev: None, last: None }).is_err());
    assert!(read_answer(pb::AppendResponse { result: None }, range()).is_err());
    let higher = answer(Wire::HigherVote(pb::Vote { term: 9, node_id: 3, committed: false }));
    let expected = Err(AppendError::HigherVote(Vote::new(9, 3)));
    assert_eq!(read_answer(higher, range()), Ok((expected, Flow::End)));
}

#[test]
fn an_impossible_outline_of_a_followers_log_is_ignored() {
    let hint = |indexes: &[u64]| {
        let ids = indexes.iter().map(|&index| log_id_to_proto(&log_id(index))).collect();
        convert::hint_from_proto(&pb::append_response::LogOutline { ids }, log_id(10))
    };

    assert_eq!(hint(&[3, 9]).unwrap().log_ids, [log_id(3), log_id(9)]);
    for impossible in [[9, 3], [3, 10], [3, u64::MAX]] {
        assert_eq!(hint(&impossible), None, "{impossible:?}");
    }
}
