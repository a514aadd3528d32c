//! Shortens a new leader's search for the end of each follower's log.
//!
//! openraft bisects the whole log with probes, and commits nothing meanwhile. But a voter reports
//! the end of its log with its vote, so most probes can be answered here without a round trip. At
//! most two are sent, however long the log is.
//!
//! **Invariant (true answers):** the follower would agree with each answer. Its log was durable
//! before its vote, and no earlier leader can change it after that vote. Answers end when this
//! leader has sent anything that could lengthen it.
//!
//! **Invariant (no authority):** an answer commits no entry, because it names only entries of
//! earlier terms. It confirms no read, because openraft credits a success to a request only if it
//! covers one of its entries, and a conflict only if it is not before the request (P26).

use std::collections::HashMap;

use openraft::raft::{
    AppendEntriesRequest, StreamAppendError, StreamAppendResult, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use pi_raft::types::{LogId, NodeId, TypeConfig, Vote};

use crate::convert::last_log_id;

type Append = AppendEntriesRequest<TypeConfig>;
type Answer = StreamAppendResult<TypeConfig>;

/// The search for each peer, in the last term in which this node was a candidate.
#[derive(Debug, Default)]
pub(crate) struct Searches(Mutex<HashMap<NodeId, Search>>);

#[derive(Debug, Default)]
struct Search {
    term: u64,
    /// The end of the follower's log when it voted, if the leader's log has that entry too.
    end: Option<LogId>,
    /// The highest position that was answered here or sent to the follower.
    reached: Option<LogId>,
}

impl Searches {
    /// Notes the answer of `peer` to this node's request for its vote.
    pub(crate) fn note_vote(
        &self,
        peer: NodeId,
        request: &VoteRequest<TypeConfig>,
        answer: &VoteResponse<TypeConfig>,
    ) {
        // Of two logs that end in the same term, the shorter one is a prefix of the other.
        let ends = answer.last_log_id.zip(request.last_log_id);
        let is_prefix = ends.is_some_and(|(theirs, own)| theirs.leader_id == own.leader_id && theirs <= own);
        if answer.vote_granted && is_prefix {
            self.update(peer, request.vote, |search| search.end = answer.last_log_id);
        }
    }

    /// Notes that `peer` is sent a snapshot that ends at `last`.
    pub(crate) fn note_snapshot(&self, peer: NodeId, vote: Vote, last: Option<LogId>) {
        self.update(peer, vote, |search| search.reach(last));
    }

    /// Answers the first request of an append stream. `None` if it must be sent.
    pub(crate) fn answer(&self, peer: NodeId, request: &Append) -> Option<Answer> {
        self.update(peer, request.vote, |search| search.answer(request))?
    }

    /// Does nothing for a vote of an earlier term.
    fn update<T>(&self, peer: NodeId, vote: Vote, change: impl FnOnce(&mut Search) -> T) -> Option<T> {
        let term = vote.leader_id.term;
        let mut all = self.0.lock();
        let search = all.entry(peer).or_default();
        if search.term < term {
            *search = Search { term, ..Search::default() };
        }
        (search.term == term).then(|| change(search))
    }
}

impl Search {
    fn answer(&mut self, request: &Append) -> Option<Answer> {
        let answer = self.known_answer(request);
        match &answer {
            Some(Ok(matching)) => self.reach(*matching),
            Some(Err(_)) => {}
            None => self.reach(last_log_id(request)),
        }
        answer
    }

    fn known_answer(&self, request: &Append) -> Option<Answer> {
        let end = self.end.filter(|end| self.reached < Some(*end))?;
        // Only a probe skips ahead. Any other request continues at a position that openraft knows.
        let probed =
            request.prev_log_id.filter(|prev| Some(*prev) > self.reached && !request.entries.is_empty())?;
        if probed <= end {
            return Some(Ok(Some(probed)));
        }

        // openraft uses the index. Term 0 orders the conflict before the request.
        let missing = LogId::new(0.into(), end.index + 1);
        (missing < probed).then_some(Err(StreamAppendError::Conflict(missing)))
    }

    fn reach(&mut self, position: Option<LogId>) {
        self.reached = self.reached.max(position);
    }
}

#[cfg(test)]
mod tests;
