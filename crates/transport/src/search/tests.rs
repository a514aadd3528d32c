//! Tests which probes are answered without the follower.

use pi_raft::types::{Entry, EntryPayload};

use super::*;

const PEER: NodeId = 2;
/// The leader's term. Its log ends with entry 1,000 of term 3.
const TERM: u64 = 4;

fn entry(index: u64) -> LogId {
    LogId::new(3.into(), index)
}

fn probe(after: u64) -> Append {
    let blank = |index| Entry { log_id: entry(index), payload: EntryPayload::Blank };
    Append {
        vote: Vote::new_committed(TERM, 1),
        prev_log_id: Some(entry(after)),
        entries: (after + 1..=after + 8).map(blank).collect(),
        leader_commit: None,
    }
}

/// Notes the vote of a peer whose log ends at `end`.
fn vote(searches: &Searches, term: u64, end: LogId, is_granted: bool) {
    let request = VoteRequest::new(Vote::new(term, 1), Some(entry(1_000)));
    searches.note_vote(PEER, &request, &VoteResponse::new(request.vote, Some(end), is_granted));
}

fn voted_at(index: u64) -> Searches {
    let searches = Searches::default();
    vote(&searches, TERM, entry(index), true);
    searches
}

#[test]
fn a_probe_within_the_voters_log_is_answered_once_and_without_its_entries() {
    let searches = voted_at(600);
    assert_eq!(searches.answer(PEER, &probe(500)), Some(Ok(Some(entry(500)))));
    assert_eq!(searches.answer(PEER, &probe(500)), None, "openraft would repeat it forever");
    assert_eq!(searches.answer(PEER, &Append { entries: Vec::new(), ..probe(550) }), None);
    assert_eq!(searches.answer(PEER + 1, &probe(580)), None);
}

#[test]
fn a_probe_beyond_the_voters_log_conflicts_at_its_end() {
    for after in [601, 602, 900] {
        let answer = voted_at(600).answer(PEER, &probe(after));
        let Some(Err(StreamAppendError::Conflict(conflict))) = answer else { panic!("{answer:?}") };
        assert_eq!(conflict.index, 601);
        assert!(conflict < entry(after));
    }
}

#[test]
fn only_a_granted_vote_of_this_term_with_a_prefix_of_the_log_counts() {
    let diverged = LogId::new(2.into(), 600);
    for (term, end, is_granted) in [
        (TERM, entry(600), false),
        (TERM - 1, entry(600), true),
        (TERM + 1, entry(600), true),
        (TERM, diverged, true),
        (TERM, entry(1_001), true),
    ] {
        let searches = Searches::default();
        vote(&searches, term, end, is_granted);
        assert_eq!(searches.answer(PEER, &probe(500)), None, "{term} {end} {is_granted}");
    }
}

#[test]
fn no_probe_is_answered_once_the_voters_log_may_have_grown() {
    let snapshot = voted_at(600);
    snapshot.note_snapshot(PEER, Vote::new_committed(TERM, 1), Some(entry(700)));

    // A stream may begin without entries, and its later requests are not seen here.
    let stream = voted_at(600);
    assert_eq!(stream.answer(PEER, &Append { entries: Vec::new(), ..probe(600) }), None);

    let late_vote = Searches::default();
    assert_eq!(late_vote.answer(PEER, &probe(599)), None);
    vote(&late_vote, TERM, entry(600), true);

    for searches in [snapshot, stream, late_vote] {
        assert_eq!(searches.answer(PEER, &probe(800)), None);
    }
}
