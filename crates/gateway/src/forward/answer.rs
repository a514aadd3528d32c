//! Passes a node's answer on to the client, once `attempt.rs` has received its first data. From
//! then on the request cannot be retried.
//!
//! A short answer is passed on whole. A stream or a long answer is read from the node only as fast
//! as the client reads, so flow control works end to end.
//!
//! Every answer ends with trailers, also when the node's connection breaks, the node hangs or the
//! gateway stops.

use std::sync::Arc;
use std::task::{Poll, ready};

use bytes::Bytes;
use futures::future::{FutureExt, OptionFuture};
use http_body::Frame;
use http_body_util::StreamBody;
use pi_runtime::shutdown::Shutdown;
use tokio::sync::Notify;
use tokio::time::sleep_until;
use tonic::Status;

use super::call::Call;
use super::leader_change::streams_from_old_leader;
use crate::backlog::AnswerKind;
use crate::body::{Body, status_trailers};
use crate::frames::NodeFrames;
use crate::headers::take_markers;
use crate::node::Node;
use crate::refusal;

/// The body of an answer whose `first` frame has data.
pub(super) fn pass_on(call: &Call<'_>, node: &Node, first: Frame<Bytes>, mut frames: NodeFrames) -> Body {
    // A unary answer's trailers have usually arrived with its message.
    let second = frames.next().now_or_never();
    match second.map(|frame| frame.unwrap_or_else(|cause| broken_off(&cause, call.only_reads()))) {
        Some(mut trailers) if trailers.is_trailers() => {
            // Remove the trailers that are meant only for the gateway, such as `pi-leader`.
            trailers.trailers_mut().and_then(take_markers);
            Body::complete(Some(first), trailers)
        }
        second => Body { ready: [Some(first), second], rest: rest(call, node, frames) },
    }
}

/// The frames that the gateway has not read yet.
fn rest(call: &Call<'_>, node: &Node, frames: NodeFrames) -> tonic::body::Body {
    // Count what the client leaves unread, so that `backlog.rs` can limit it.
    let frames = call.client.track_stream(frames, call.answer_kind());
    let only_reads = call.only_reads();
    let mut ending = Box::pin(until_ended(call, node));

    tonic::body::Body::new(StreamBody::new(futures::stream::poll_fn(move |cx| {
        let frame = match frames.lock().poll(cx) {
            Poll::Ready(frame) => frame.unwrap_or_else(|cause| broken_off(&cause, only_reads)),
            Poll::Pending => broken_off(ready!(ending.poll_unpin(cx)), only_reads),
        };
        Poll::Ready(Some(Ok::<_, Status>(frame)))
    })))
}

/// Resolves with the cause when the gateway must stop waiting for the rest of an answer.
fn until_ended(call: &Call<'_>, node: &Node) -> impl Future<Output = &'static str> + use<> {
    let is_stream = call.answer_kind() == AnswerKind::Stream;
    // Shutdown ends only streams. A unary answer may still finish.
    let shutdown = is_stream.then(|| call.shutdown.clone());
    // End a read when its node is deposed (it hangs while another node leads), so that a watch
    // resumes at the new leader.
    let follows_leader = call.only_reads() && !streams_from_old_leader(call.path.path());
    let deposed = follows_leader.then(|| Arc::clone(&node.deposed));
    // The deadline still applies to a unary change, whose answer is short. The answer to a read may
    // be long and moves at the client's pace, so a deadline would cut off a slow client.
    let deadline = (!is_stream && !call.only_reads()).then_some(call.deadline);

    async move {
        tokio::select! {
            biased;
            Some(()) = OptionFuture::from(shutdown.as_ref().map(Shutdown::requested)) => {
                "the gateway is shutting down"
            }
            Some(()) = OptionFuture::from(deposed.as_deref().map(Notify::notified)) => {
                "the previous leader stopped responding; another node is now the leader"
            }
            Some(()) = OptionFuture::from(deadline.map(sleep_until)) => "the node's response was incomplete",
        }
    }
}

/// Replaces the trailers that the node did not send.
fn broken_off(cause: &str, only_reads: bool) -> Frame<Bytes> {
    Frame::trailers(status_trailers(&refusal::broken_off(cause, only_reads)))
}
