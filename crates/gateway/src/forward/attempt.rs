//! One attempt: sends a request to one node and classifies the beginning of its answer.
//!
//! The class determines what `forward.rs` does next. It depends on whether another attempt could
//! succeed, and on whether a refusal also proves that earlier, unanswered attempts changed nothing.

use std::time::Duration;

use http::{HeaderMap, Response, StatusCode};
use pi_proto::problem::Kind;
use pi_proto::reason;
use pi_proto::status::{decode, reason_of};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use super::answer::pass_on;
use super::call::Call;
use super::leader_change::waits_for_old_leader;
use crate::body::{Body, headers_then_trailers, trailers_only};
use crate::frames::SendError;
use crate::headers::{NotProposed, take_markers};
use crate::node::Node;

/// After this time without an answer, a request also watches for a change of the leader.
const SLOW_AFTER: Duration = Duration::from_millis(50);
/// How long a node may still answer after another one leads. After a transfer it usually does.
const LAST_ANSWER_WAIT: Duration = Duration::from_millis(25);
/// Maximum size of an error that is sent in a single HEADERS frame. A larger error is sent as
/// trailers, because nginx by default returns status 502 for over 4 KiB of response headers.
///
/// A gRPC library does not retry an error in trailers. That does no harm here: only errors about a
/// request's content are so large, and a retry would fail in the same way.
const TRAILERS_ONLY_BYTES_MAX: usize = 4_000;

/// How an attempt ended, unless it failed with a `SendError`.
pub(super) enum Attempt {
    /// A success, or a refusal that also holds for all earlier attempts. The client gets it
    /// unchanged.
    Answered(Response<Body>),
    /// Any error that fits no other variant, such as a disabled credential or a full disk. The
    /// gateway does not retry it. It proves nothing about an earlier attempt, which may have
    /// succeeded before the credential was disabled. So if an earlier attempt of a change got no
    /// answer, the client gets OUTCOME_UNKNOWN instead.
    NotAdmitted(Code, Response<Body>),
    /// The node marked its refusal with the trailer `pi-not-proposed`: it did not propose the
    /// request to Raft, for example because it is a follower or is overloaded. Unlike after
    /// `NotAdmitted`, the gateway may retry. `leader` is the node that it named as the leader.
    NotProposed { leader: Option<u64>, overloaded: bool, answer: Response<Body> },
    /// The node refused to bootstrap the region, because it cannot reach all members. This is not
    /// retried: another node would try to reach the same members, which takes seconds if a firewall
    /// drops the packets.
    MembersAbsent(Response<Body>),
    /// The deadline passed, and the node may have the request.
    Late,
}

/// Sends the request to `node`. Stops waiting when another node leads or the region is unreachable.
pub(super) async fn attempt(call: &Call<'_>, node: &Node) -> Result<Attempt, SendError> {
    let mut answering = std::pin::pin!(send(call, node));
    if let Ok(result) = timeout_at(call.deadline.min(Instant::now() + SLOW_AFTER), &mut answering).await {
        return result;
    }

    // Boxed, because it is rare and would enlarge every request's future.
    let abandoning = Box::pin(timeout_at(call.deadline, until_abandoned(call, node)));
    tokio::select! {
        biased;
        result = answering => result,
        abandoned = abandoning => match abandoned {
            // The node may have received the request, and may have executed it.
            Ok(cause) if call.progress.is_at_node() => Err(SendError::Broken(cause)),
            // A request that still waits for a connection has changed nothing.
            Ok(cause) => Err(SendError::NotSent(cause)),
            Err(_) if call.progress.is_at_node() => Ok(Attempt::Late),
            Err(_) => Err(SendError::NotSent(format!("{}: no connection before the deadline", node.address))),
        },
    }
}

/// Resolves with the cause when the request should leave `node`, which may hang.
async fn until_abandoned(call: &Call<'_>, node: &Node) -> String {
    if waits_for_old_leader(call.path.path()) {
        return std::future::pending().await;
    }

    loop {
        call.region.until_should_leave(Some(node.id)).await;
        tokio::time::sleep(LAST_ANSWER_WAIT).await;

        let route = call.region.route();
        if !route.state.is_reachable() {
            return route.unreachable_cause();
        }
        if route.should_leave(Some(node.id)) {
            return format!("node {} lost leadership before it responded", node.address);
        }
    }
}

async fn send(call: &Call<'_>, node: &Node) -> Result<Attempt, SendError> {
    let on_connected = || call.progress.mark_sent();
    let (head, mut frames) =
        node.send(&call.path, &call.headers, &call.body, on_connected).await?.into_parts();
    if head.status != StatusCode::OK {
        return Err(SendError::Broken(format!("{}: HTTP status {}", node.address, head.status)));
    }

    // An answer without a message has its status either in the headers or in the first frame.
    if head.headers.contains_key(Status::GRPC_STATUS) {
        return Ok(classify(call, head.headers));
    }
    let message = match frames.next().await.map_err(SendError::Broken)?.into_trailers() {
        Ok(trailers) => return Ok(classify(call, trailers)),
        Err(message) => message,
    };

    // The node has begun to send a message, which goes to the client.
    Ok(Attempt::Answered(Response::from_parts(head, pass_on(call, node, message, frames))))
}

/// Classifies an answer without a message, and builds the client's response from its trailers.
fn classify(call: &Call<'_>, mut trailers: HeaderMap) -> Attempt {
    let not_proposed = take_markers(&mut trailers);
    let status = Status::from_header_map(&trailers);
    let reason = status.as_ref().and_then(reason_of);
    let reason = reason.as_deref();

    if reason == Some(reason::NOT_BOOTSTRAPPED)
        && let Some(Kind::MembersAbsent(_)) = status.as_ref().and_then(|status| decode(status).problem?.kind)
    {
        return Attempt::MembersAbsent(trailers_only(trailers));
    }
    if let Some(NotProposed { leader }) = not_proposed {
        let overloaded = reason == Some(reason::OVERLOADED);
        return Attempt::NotProposed { leader, overloaded, answer: trailers_only(trailers) };
    }

    let answer = response(call, reason, trailers);
    let code = status.as_ref().map_or(Code::Unknown, Status::code);
    // A refusal *settles* the earlier attempts if it is their result too. Examples are invalid
    // content, which all attempts share, and a refusal that the state machine gave after looking up
    // the request id: it would have repeated the answer of an earlier success.
    let is_final = code == Code::Ok || reason::settles_earlier_attempts(reason);
    if is_final { Attempt::Answered(answer) } else { Attempt::NotAdmitted(code, answer) }
}

/// Chooses the form of a response without a message. A client's gRPC library may retry a
/// `trailers_only` error by itself, but never a `headers_then_trailers` one. `maybe_executed`
/// chooses the latter if such a retry could apply a change twice.
fn response(call: &Call<'_>, reason: Option<&str>, trailers: HeaderMap) -> Response<Body> {
    let bytes: usize = trailers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    match reason {
        _ if bytes > TRAILERS_ONLY_BYTES_MAX => headers_then_trailers(trailers),
        // REGION_UNAVAILABLE normally means that nothing was changed. But a node also returns it
        // after a change, if the state machine's response does not match the command.
        None | Some(reason::OUTCOME_UNKNOWN | reason::REGION_UNAVAILABLE) => call.maybe_executed(trailers),
        Some(_) => trailers_only(trailers),
    }
}
