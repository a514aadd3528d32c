//! One attempt: sends a request to one node and classifies the beginning of its answer.

use std::time::Duration;

use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body::Frame;
use pi_proto::reason;
use pi_proto::status::reason_of;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use super::answer::pass_on;
use super::call::Call;
use crate::body::Body;
use crate::frames::SendError;
use crate::headers::{GRPC_TIMEOUT, NotProposed, take_markers};
use crate::node::Node;

/// How often a waiting request checks for a new leader or an unreachable region.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Forming a region changes its group and leader while the request runs, and a retry would be
/// refused.
const BOOTSTRAP: &str = "/pi.admin.v1.Admin/Bootstrap";

pub(super) enum Attempt {
    /// A success, or a refusal that is final.
    Answered(Response<Body>),
    /// A refusal of this attempt alone. An earlier attempt may have succeeded, for example before
    /// the credential was disabled or the disk became full.
    NotAdmitted(Code, Response<Body>),
    /// The node did not propose the request to Raft, so this attempt changed nothing.
    NotProposed { leader: Option<u64>, overloaded: bool, answer: Response<Body> },
    /// The deadline passed.
    Late,
}

/// Stops waiting for `node` when another node leads or the region is unreachable.
pub(super) async fn attempt(call: &Call<'_>, node: &Node) -> Result<Attempt, SendError> {
    // A request that is abandoned while it waits for a connection has changed nothing.
    let abandon = |cause| {
        if call.progress.is_at_node() { SendError::Broken(cause) } else { SendError::NotSent(cause) }
    };

    let mut answering = std::pin::pin!(send(call, node));
    loop {
        match timeout_at(call.deadline.min(Instant::now() + CHECK_INTERVAL), &mut answering).await {
            Ok(result) => return result,
            Err(_) if Instant::now() >= call.deadline => return Ok(Attempt::Late),
            Err(_) => {}
        }

        if call.path == BOOTSTRAP {
            continue;
        }

        // A node that hangs would otherwise use up the whole deadline. A redirect is not enough
        // evidence: without a majority, the nodes keep naming their last leader.
        if call.region.leader.is_other_than(node.id) {
            return Err(abandon(format!("node {} lost leadership before it responded", node.address)));
        }
        if !call.region.reachable() {
            return Err(abandon(call.region.unreachable_cause()));
        }
        call.region.leader.refresh.notify_one();
    }
}

async fn send(call: &Call<'_>, node: &Node) -> Result<Attempt, SendError> {
    let mut headers = call.headers.clone();
    if let Some(deadline) = call.client_deadline
        && let Ok(remaining) = HeaderValue::try_from(pi_proto::timeout::format(deadline - Instant::now()))
    {
        headers.insert(GRPC_TIMEOUT, remaining);
    }

    let on_connected = || call.progress.mark_sent();
    let (mut head, mut frames) = node.send(&call.path, headers, &call.body, on_connected).await?.into_parts();
    if head.status != StatusCode::OK {
        return Err(SendError::Broken(format!("{}: HTTP status {}", node.address, head.status)));
    }

    // An answer without a message has its status either in the headers or in the first frame.
    if head.headers.contains_key(Status::GRPC_STATUS) {
        return Ok(Trailers::take(&mut head.headers).classify(Response::from_parts(head, Body::default())));
    }
    let message = match frames.next().await.map_err(SendError::Broken)?.into_trailers() {
        Ok(mut trailers) => {
            let ending = Trailers::take(&mut trailers);
            let body = Body::complete(None, Frame::trailers(trailers));
            return Ok(ending.classify(Response::from_parts(head, body)));
        }
        Err(message) => message,
    };

    // The node has begun to send a message, which goes to the client.
    Ok(Attempt::Answered(Response::from_parts(head, pass_on(call, node, message, frames))))
}

/// The trailers of an answer without a message.
struct Trailers {
    not_proposed: Option<NotProposed>,
    status: Option<Status>,
}

impl Trailers {
    fn take(trailers: &mut HeaderMap) -> Self {
        Self { not_proposed: take_markers(trailers), status: Status::from_header_map(trailers) }
    }

    fn classify(self, answer: Response<Body>) -> Attempt {
        let reason = || self.status.as_ref().and_then(reason_of);
        if let Some(NotProposed { leader }) = self.not_proposed {
            let overloaded = reason().as_deref() == Some(reason::OVERLOADED);
            return Attempt::NotProposed { leader, overloaded, answer };
        }

        let code = self.status.as_ref().map_or(Code::Unknown, Status::code);
        let is_final = code == Code::Ok || reason::settles_earlier_attempts(reason().as_deref());
        if is_final { Attempt::Answered(answer) } else { Attempt::NotAdmitted(code, answer) }
    }
}
