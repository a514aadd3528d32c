//! The sending half of a pipelined append stream.
//!
//! openraft provides a stream of requests and expects results in the same order. [`Pipeline`] sends
//! ahead within the limits of a [`Window`], matches answers to requests, and times out if an answer
//! is overdue.
//!
//! - The input is polled here, never by tonic. On a dead connection tonic's body task can outlive
//!   the call by seconds.
//! - A request above [`APPEND_BYTES_MAX`] is split into pieces with one result each. openraft
//!   accepts that, because results acknowledge positions and not requests.

use std::collections::VecDeque;
use std::time::Duration;

use futures::future::OptionFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use openraft::network::RPCTypes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use pi_proto::raft::v1 as pb;
use pi_raft::codec::{encode_entry, log_id_from_proto, log_id_to_proto, vote_from_proto, vote_to_proto};
use pi_raft::types::{LogId, TypeConfig};
use pi_types::limits::{APPEND_BYTES_MAX, CLIENT_MESSAGE_BYTES_MAX, PEER_MESSAGE_BYTES_MAX};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::channel::Lease;
use crate::convert;
use crate::error::{CallError, Error};
use crate::frames::CHUNK_BYTES_MAX;
use crate::peer::Peer;

/// Maximum unanswered requests per stream: enough to keep a follower's disk busy for a round trip.
const IN_FLIGHT_MAX: usize = 16;
/// Maximum bytes of unanswered entries per stream. Bounds memory on both sides.
const IN_FLIGHT_BYTES_MAX: usize = 4 * APPEND_BYTES_MAX;
/// Maximum entries per request. Bounds the total size of their tags and lengths.
const ENTRIES_PER_REQUEST_MAX: usize = 65_536;
/// Everything in a request but the entries: identity, votes, positions, tags and lengths.
const OVERHEAD_BYTES_MAX: usize = 1024 * 1024;
/// The largest entry that can be sent.
const ENTRY_BYTES_MAX: usize = PEER_MESSAGE_BYTES_MAX - OVERHEAD_BYTES_MAX;

// A message that is too large for the peer would be retried forever.
const _: () = {
    assert!(APPEND_BYTES_MAX + OVERHEAD_BYTES_MAX <= PEER_MESSAGE_BYTES_MAX);
    assert!(2 * CLIENT_MESSAGE_BYTES_MAX <= APPEND_BYTES_MAX);
    assert!(CHUNK_BYTES_MAX + OVERHEAD_BYTES_MAX <= PEER_MESSAGE_BYTES_MAX);
    // An entry costs a tag of 1 byte and a length of at most 5.
    assert!(ENTRIES_PER_REQUEST_MAX * 8 < OVERHEAD_BYTES_MAX);
};

/// How long a *commit-only* request, which only raises the commit index, waits for entries to join.
/// This delays only stale reads. Sending it immediately would wake both nodes just when the leader
/// is answering a client.
const COMMIT_DELAY: Duration = Duration::from_millis(10);

/// The log positions that a request covers. Without entries, `last` equals `prev`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) prev: Option<LogId>,
    pub(crate) last: Option<LogId>,
}

/// One wire request: the whole or a part of a request from openraft.
#[derive(Debug)]
pub(crate) struct Piece {
    pub(crate) request: pb::AppendRequest,
    pub(crate) range: Range,
    pub(crate) bytes: usize,
}

/// Splits a request into one or more pieces with at most [`APPEND_BYTES_MAX`] bytes of entries. A
/// larger entry gets its own piece. The pieces' `peer` field is not set.
pub(crate) fn split(request: &AppendEntriesRequest<TypeConfig>) -> Result<VecDeque<Piece>, Error> {
    let piece = |prev: Option<LogId>| Piece {
        request: pb::AppendRequest {
            peer: None,
            vote: Some(vote_to_proto(&request.vote)),
            prev_log_id: prev.as_ref().map(log_id_to_proto),
            entries: Vec::new(),
            leader_commit: request.leader_commit.as_ref().map(log_id_to_proto),
        },
        range: Range { prev, last: prev },
        bytes: 0,
    };
    let mut pieces = VecDeque::new();
    let mut current = piece(request.prev_log_id);
    for entry in &request.entries {
        let encoded = encode_entry(entry);
        if encoded.len() > ENTRY_BYTES_MAX {
            let index = entry.log_id.index;
            let bytes = encoded.len();
            return Err(Error::EntryTooLarge { index, bytes, max: ENTRY_BYTES_MAX });
        }
        let full = current.bytes + encoded.len() > APPEND_BYTES_MAX
            || current.request.entries.len() == ENTRIES_PER_REQUEST_MAX;
        if full && !current.request.entries.is_empty() {
            let next = piece(current.range.last);
            pieces.push_back(std::mem::replace(&mut current, next));
        }
        current.bytes += encoded.len();
        current.range.last = Some(entry.log_id);
        current.request.entries.push(encoded);
    }
    pieces.push_back(current);
    Ok(pieces)
}

/// The requests that are sent but not yet answered.
#[derive(Debug, Default)]
struct Window {
    sent: VecDeque<InFlight>,
    bytes: usize,
}

#[derive(Debug)]
struct InFlight {
    range: Range,
    bytes: usize,
}

impl Window {
    /// An empty window accepts a request of any size.
    fn has_room(&self, bytes: usize) -> bool {
        let is_within_limits = self.sent.len() < IN_FLIGHT_MAX && self.bytes + bytes <= IN_FLIGHT_BYTES_MAX;
        self.sent.is_empty() || is_within_limits
    }

    fn push(&mut self, range: Range, bytes: usize) {
        self.bytes += bytes;
        self.sent.push_back(InFlight { range, bytes });
    }

    fn pop(&mut self) -> Option<InFlight> {
        let sent = self.sent.pop_front()?;
        self.bytes -= sent.bytes;
        Some(sent)
    }
}

/// Whether the stream continues after a result.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    Continue,
    End,
}

type Answered = (AppendResult<TypeConfig>, Flow);

/// Converts the answer to the request for `range`. Fails if it is impossible for that request.
pub(crate) fn read_answer(answer: pb::AppendResponse, range: Range) -> Result<Answered, &'static str> {
    use pb::append_response::Result as Wire;
    let matching = match answer.result.ok_or("the AppendEntries response has no result field")? {
        Wire::Success(success) => success.matching.as_ref().map(log_id_from_proto),
        Wire::PartialSuccess(matching) => Some(log_id_from_proto(&matching)),
        Wire::Conflict(conflict) => {
            // Nothing conflicts with the beginning of the log.
            let prev = range.prev.ok_or(
                "the peer reported a Raft log conflict at an invalid position (before the first entry)",
            )?;
            let hint = conflict.log.and_then(|log| convert::hint_from_proto(&log, prev));
            return Ok((Err(AppendError::Conflict { log_id: prev, hint }), Flow::End));
        }
        Wire::HigherVote(vote) => {
            return Ok((Err(AppendError::HigherVote(vote_from_proto(&vote))), Flow::End));
        }
    };
    if matching > range.last {
        return Err("the peer acknowledged more Raft log entries than were sent");
    }
    // After a partial success, later requests would leave a gap. openraft restarts at `matching`.
    let flow = if matching == range.last { Flow::Continue } else { Flow::End };
    Ok((Ok(matching), flow))
}

/// Results in the order of their requests. They end after the first error, conflict, higher vote or
/// partial success.
pub(crate) type Results<'a> = BoxStream<'a, Result<AppendResult<TypeConfig>, CallError>>;

/// Opens a pipelined stream.
pub(crate) async fn open(
    peer: &Peer,
    mut input: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    answer_timeout: Duration,
) -> Result<Results<'_>, CallError> {
    // The first piece travels with the call, which saves a round trip on each new stream.
    let Some(first) = input.next().await else { return Ok(stream::empty().boxed()) };
    // A follower that has lost acknowledged entries gets no more.
    peer.channels.reverted.check(peer.id, &first.vote)?;

    let mut ready = split(&first)?;
    let Piece { request, range, bytes } = ready.pop_front().expect("a request has at least one piece");
    let (outgoing, requests) = mpsc::channel(IN_FLIGHT_MAX);
    _ = outgoing.try_send(pb::AppendRequest { peer: Some(peer.header()), ..request });

    let lease = peer.lease()?;
    let opened = peer
        .within(&lease, answer_timeout, lease.client().append_stream(ReceiverStream::new(requests)))
        .await;
    let incoming = opened.map_err(|failure| peer.error(RPCTypes::AppendEntries, failure))?;

    let mut pipeline = Pipeline {
        peer,
        lease,
        input: Some(input),
        ready,
        held: None,
        sent_to: range.last,
        window: Window::default(),
        outgoing: Some(outgoing),
        incoming: incoming.into_inner(),
        answer_timeout,
        deadline: Instant::now() + answer_timeout,
    };
    pipeline.window.push(range, bytes);

    // Boxed, because the state is moved for every result.
    let results = stream::try_unfold(Some(Box::new(pipeline)), |state| async move {
        let Some(mut pipeline) = state else { return Ok(None) };
        let answered = pipeline.next().await?;
        Ok(answered.map(|(result, flow)| (result, (flow == Flow::Continue).then_some(pipeline))))
    });
    Ok(results.boxed())
}

struct Pipeline<'a, S> {
    peer: &'a Peer,
    lease: Lease,
    /// `None` once openraft's stream has ended.
    input: Option<S>,
    /// Pieces that wait for room in the window.
    ready: VecDeque<Piece>,
    /// A commit-only request, and the time at which it is sent unless a newer one replaces it.
    held: Option<(Piece, Instant)>,
    /// The last log position that was sent.
    sent_to: Option<LogId>,
    window: Window,
    /// `None` once everything is sent. Its capacity is the window's, so it always has room.
    outgoing: Option<mpsc::Sender<pb::AppendRequest>>,
    incoming: Streaming<pb::AppendResponse>,
    answer_timeout: Duration,
    /// The deadline for the next answer. Meaningless while nothing is in flight.
    deadline: Instant,
}

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> Pipeline<'_, S> {
    /// `None` when the input has ended and everything is answered.
    async fn next(&mut self) -> Result<Option<Answered>, CallError> {
        loop {
            self.send_ready();
            if self.input.is_none() && self.ready.is_empty() {
                self.outgoing = None;
                if self.window.sent.is_empty() {
                    return Ok(None);
                }
            }
            let input = if self.ready.is_empty() { self.input.as_mut().map(StreamExt::next) } else { None };
            // `select!` also creates the futures of disabled branches, so this needs a fallback.
            let release_at = self.held.as_ref().map_or(self.deadline, |(_, until)| *until);
            tokio::select! {
                biased;
                answer = self.incoming.message() => return self.on_answer(answer).map(Some),
                Some(request) = OptionFuture::from(input) => match request {
                    Some(request) => self.take(split(&request)?),
                    None => {
                        self.input = None;
                        self.release();
                    }
                },
                () = sleep_until(release_at), if self.held.is_some() => self.release(),
                () = sleep_until(self.deadline), if !self.window.sent.is_empty() => {
                    let stalled = self.peer.timed_out(&self.lease, self.answer_timeout);
                    return Err(self.peer.error(RPCTypes::AppendEntries, stalled));
                }
            }
        }
    }

    /// Queues a request's pieces, or holds a commit-only request. Drops the previously held one.
    fn take(&mut self, mut pieces: VecDeque<Piece>) {
        let held = self.held.take();
        let only_commit =
            |piece: &Piece| piece.request.entries.is_empty() && piece.range.last == self.sent_to;
        if pieces.front().is_some_and(only_commit) {
            let until = held.map_or_else(|| Instant::now() + COMMIT_DELAY, |(_, until)| until);
            self.held = pieces.pop_front().map(|piece| (piece, until));
        } else {
            self.ready = pieces;
        }
    }

    /// Queues the held request.
    fn release(&mut self) {
        self.ready.extend(self.held.take().map(|(piece, _)| piece));
    }

    fn send_ready(&mut self) {
        while let Some(outgoing) = &self.outgoing
            && let Some(piece) = self.ready.pop_front_if(|piece| self.window.has_room(piece.bytes))
        {
            if self.window.sent.is_empty() {
                self.deadline = Instant::now() + self.answer_timeout;
            }
            self.sent_to = piece.range.last;
            self.window.push(piece.range, piece.bytes);
            if outgoing.try_send(piece.request).is_err() {
                // tonic dropped the body because the connection broke. The response stream will
                // report the error, or else the timeout will fire.
                self.outgoing = None;
            }
        }
    }

    fn on_answer(
        &mut self,
        answer: Result<Option<pb::AppendResponse>, Status>,
    ) -> Result<Answered, CallError> {
        let peer = self.peer;
        let answer = answer
            .and_then(|answer| {
                answer.ok_or_else(|| Status::aborted("the peer closed the Raft replication stream"))
            })
            .map_err(|status| peer.error(RPCTypes::AppendEntries, peer.failed(&self.lease, status)))?;
        peer.channels.succeeded(&self.lease);
        self.deadline = Instant::now() + self.answer_timeout;
        let sent = self
            .window
            .pop()
            .ok_or_else(|| peer.bad_answer("unexpected AppendEntries response: no request is pending"))?;
        read_answer(answer, sent.range).map_err(|what| peer.bad_answer(what))
    }
}

#[cfg(test)]
mod tests;
