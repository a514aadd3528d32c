//! Converts openraft's requests and responses to and from `pi.raft.v1`.
//!
//! Incoming requests are checked against openraft's assumptions, because a failed assertion there
//! would stop the node. A vote must be the sender's own. It must be committed (openraft's mark of a
//! won election) for a leader, and not for a candidate. Entries must follow `prev_log_id` without a
//! gap, and their terms must neither decrease nor exceed the vote's.

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use pi_proto::raft::v1 as pb;
use pi_proto::raft::v1::append_response::{Conflict, LogOutline, Result as Wire, Success};
use pi_proto::raft::v1::transfer_leader_response::{LogNotFlushed, Refusal, VoteChanged};
use pi_raft::codec::{decode_entry, log_id_from_proto, log_id_to_proto, vote_from_proto, vote_to_proto};
use pi_raft::types::{Entry, LogId, NodeId, TypeConfig, Vote};

use crate::error::Error;

fn optional_log_id(log_id: Option<&pb::LogId>) -> Option<LogId> {
    log_id.map(log_id_from_proto)
}

fn term(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| *log_id.leader_id)
}

/// Converts a leader's vote, which must be committed and the sender's own.
pub(crate) fn leader_vote(what: &'static str, vote: Option<&pb::Vote>, from: NodeId) -> Result<Vote, Error> {
    let vote = own_vote(what, vote, from)?;
    if !vote.committed {
        return Err(Error::malformed(
            what,
            "only the Raft leader may send this request, but the sender has not been elected",
        ));
    }
    Ok(vote)
}

fn own_vote(what: &'static str, vote: Option<&pb::Vote>, from: NodeId) -> Result<Vote, Error> {
    let vote = vote.ok_or_else(|| Error::malformed(what, "the vote field is missing"))?;
    if vote.node_id != from {
        let reason = format!(
            "wrong node id in the vote field: expected the sender, node {from}, but found node {}",
            vote.node_id
        );
        return Err(Error::malformed(what, reason));
    }
    Ok(vote_from_proto(vote))
}

pub(crate) fn append_from_proto(
    request: pb::AppendRequest,
    from: NodeId,
) -> Result<AppendEntriesRequest<TypeConfig>, Error> {
    const WHAT: &str = "append";
    let vote = leader_vote(WHAT, request.vote.as_ref(), from)?;
    let prev_log_id = optional_log_id(request.prev_log_id.as_ref());
    let entries = request.entries.into_iter().map(decode_entry).collect::<Result<Vec<Entry>, _>>()?;

    let mut last = prev_log_id;
    for entry in &entries {
        if Some(entry.log_id.index) != last.map_or(Some(0), |last| last.index.checked_add(1)) {
            return Err(Error::malformed(WHAT, "the Raft log entries are not consecutive after prev_log_id"));
        }
        if term(Some(entry.log_id)) < term(last) {
            return Err(Error::malformed(
                WHAT,
                "a log entry's Raft term must not be lower than the previous entry's",
            ));
        }
        last = Some(entry.log_id);
    }
    if term(last) > vote.leader_id.term {
        return Err(Error::malformed(WHAT, "a log entry's Raft term must not exceed the leader's term"));
    }
    let leader_commit = optional_log_id(request.leader_commit.as_ref());
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

pub(crate) fn append_result_to_proto(result: &AppendResult<TypeConfig>) -> pb::AppendResponse {
    let result = match result {
        Ok(matching) => Wire::Success(Success { matching: matching.as_ref().map(log_id_to_proto) }),
        Err(AppendError::Conflict { hint, .. }) => {
            Wire::Conflict(Conflict { log: hint.as_ref().map(hint_to_proto) })
        }
        Err(AppendError::HigherVote(vote)) => Wire::HigherVote(vote_to_proto(vote)),
    };
    pb::AppendResponse { result: Some(result) }
}

fn hint_to_proto(hint: &ConflictHint<TypeConfig>) -> LogOutline {
    LogOutline { ids: hint.log_ids.iter().map(log_id_to_proto).collect() }
}

/// Converts a follower's outline of its log. `None` unless it ascends and ends before `conflict`.
pub(crate) fn hint_from_proto(log: &LogOutline, conflict: LogId) -> Option<ConflictHint<TypeConfig>> {
    let ids: Vec<LogId> = log.ids.iter().map(log_id_from_proto).collect();
    let indexes = ids.iter().chain([&conflict]).map(|id| id.index);
    indexes.is_sorted_by(|earlier, later| earlier < later).then(|| ConflictHint::new(ids))
}

pub(crate) fn vote_request_to_proto(request: &VoteRequest<TypeConfig>, peer: pb::Peer) -> pb::VoteRequest {
    pb::VoteRequest {
        peer: Some(peer),
        vote: Some(vote_to_proto(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_to_proto),
        leader_transfer: request.leadership_transfer_from.is_some(),
    }
}

pub(crate) fn vote_request_from_proto(
    request: &pb::VoteRequest,
    from: NodeId,
) -> Result<VoteRequest<TypeConfig>, Error> {
    const WHAT: &str = "vote request";
    let vote = own_vote(WHAT, request.vote.as_ref(), from)?;
    if vote.committed {
        return Err(Error::malformed(
            WHAT,
            "the Raft vote in a vote request must not be marked as committed",
        ));
    }
    let last_log_id = optional_log_id(request.last_log_id.as_ref());
    if term(last_log_id) > vote.leader_id.term {
        return Err(Error::malformed(
            WHAT,
            "the Raft term of last_log_id must not exceed the candidate's term",
        ));
    }
    Ok(VoteRequest::new(vote, last_log_id))
}

pub(crate) fn vote_response_to_proto(response: &VoteResponse<TypeConfig>) -> pb::VoteResponse {
    pb::VoteResponse {
        vote: Some(vote_to_proto(&response.vote)),
        granted: response.vote_granted,
        last_log_id: response.last_log_id.as_ref().map(log_id_to_proto),
    }
}

/// `None` if the response lacks a vote.
pub(crate) fn vote_response_from_proto(response: &pb::VoteResponse) -> Option<VoteResponse<TypeConfig>> {
    let vote = vote_from_proto(response.vote.as_ref()?);
    Some(VoteResponse::new(vote, optional_log_id(response.last_log_id.as_ref()), response.granted))
}

pub(crate) fn transfer_to_proto(
    request: &TransferLeaderRequest<TypeConfig>,
    peer: pb::Peer,
) -> pb::TransferLeaderRequest {
    pb::TransferLeaderRequest {
        peer: Some(peer),
        from_leader: Some(vote_to_proto(request.from_leader())),
        to_node_id: *request.to_node_id(),
        last_log_id: request.last_log_id().map(log_id_to_proto),
    }
}

pub(crate) fn transfer_from_proto(
    request: &pb::TransferLeaderRequest,
    from: NodeId,
) -> Result<TransferLeaderRequest<TypeConfig>, Error> {
    let vote = leader_vote("leader transfer", request.from_leader.as_ref(), from)?;
    Ok(TransferLeaderRequest::new(vote, request.to_node_id, optional_log_id(request.last_log_id.as_ref())))
}

pub(crate) fn transfer_response_to_proto(
    response: TransferLeaderResponse<TypeConfig>,
) -> pb::TransferLeaderResponse {
    let refusal = response.err().map(|error| match error {
        TransferLeaderError::VoteChanged { expected, actual } => Refusal::VoteChanged(VoteChanged {
            expected: Some(vote_to_proto(&expected)),
            actual: Some(vote_to_proto(&actual)),
        }),
        TransferLeaderError::LogNotFlushed { expected, actual } => Refusal::LogNotFlushed(LogNotFlushed {
            expected: expected.as_ref().map(log_id_to_proto),
            actual: actual.as_ref().map(log_id_to_proto),
        }),
    });
    pb::TransferLeaderResponse { refusal }
}

/// `None` if a refusal lacks its votes.
pub(crate) fn transfer_response_from_proto(
    response: &pb::TransferLeaderResponse,
) -> Option<TransferLeaderResponse<TypeConfig>> {
    Some(match &response.refusal {
        None => Ok(()),
        Some(Refusal::VoteChanged(changed)) => Err(TransferLeaderError::VoteChanged {
            expected: vote_from_proto(changed.expected.as_ref()?),
            actual: vote_from_proto(changed.actual.as_ref()?),
        }),
        Some(Refusal::LogNotFlushed(behind)) => Err(TransferLeaderError::LogNotFlushed {
            expected: optional_log_id(behind.expected.as_ref()),
            actual: optional_log_id(behind.actual.as_ref()),
        }),
    })
}
