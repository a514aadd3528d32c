//! Passes a node's answer on to the client, from its first message.
//!
//! The gateway does not know which methods stream. An answer whose trailers have not arrived yet
//! counts against the region's limit of streams. At that limit it is refused only once a second
//! message begins, because a unary answer may report a change that has happened.
//!
//! Every answer ends with trailers, also when the node's connection breaks, the node hangs or the
//! gateway stops.

use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, FutureExt, OptionFuture};
use http::Response;
use http::response::Parts;
use http_body::Frame;
use http_body_util::StreamBody;
use pi_runtime::shutdown::Shutdown;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use super::call::Call;
use crate::body::{Body, status_response, status_trailers};
use crate::frames::NodeFrames;
use crate::headers::take_markers;
use crate::node::Node;
use crate::refusal;

/// How long an answer is buffered. A node sends a unary answer's trailers with its message, and an
/// idle stream should not count as a pending request for long.
const TRAILERS_WAIT: Duration = Duration::from_secs(2);
/// The longest answer that is buffered: one receive window, which holds a full page of a list.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;
const BACKUP: &str = "/pi.admin.v1.Admin/Backup";

/// How an answer gets to the client.
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one, and is never stored")]
pub(super) enum Delivery<'a> {
    /// The answer is complete, or is streamed.
    Ready(Response<Body>),
    /// The answer must be buffered first. That is rare, so the future is boxed to keep every
    /// request's future small.
    Buffering(BoxFuture<'a, Response<Body>>),
}

/// Passes on an answer whose `first` frame has data.
pub(super) fn pass_on<'a>(
    call: &'a Call<'_>,
    node: &Node,
    head: Parts,
    first: Frame<Bytes>,
    mut frames: NodeFrames,
) -> Delivery<'a> {
    // A unary answer's trailers have usually arrived with its message.
    let ready = match next_frame(call, &mut frames).now_or_never() {
        Some(trailers) if trailers.is_trailers() => return Delivery::Ready(unary(head, first, trailers)),
        second => [Some(first), second],
    };

    // The answer may be a stream. Without a free permit, it passes only if it proves to be unary.
    match call.region.streams.clone().try_acquire_owned() {
        Ok(permit) => {
            let rest = stream(call, node, frames, permit);
            Delivery::Ready(Response::from_parts(head, Body { ready, rest }))
        }
        Err(_) => Delivery::Buffering(buffer(call, head, ready, frames).boxed()),
    }
}

fn unary(head: Parts, message: Frame<Bytes>, mut trailers: Frame<Bytes>) -> Response<Body> {
    trailers.trailers_mut().and_then(take_markers);
    Response::from_parts(head, Body::complete(Some(message), trailers))
}

/// Reads from the node only as fast as the client does, so flow control works end to end.
fn stream(
    call: &Call<'_>,
    node: &Node,
    frames: NodeFrames,
    permit: OwnedSemaphorePermit,
) -> tonic::body::Body {
    let frames = call.client.track_stream(frames);
    let only_reads = call.only_reads();
    let shutdown = call.shutdown.clone();
    // A watch resumes at the new leader. A backup cannot, and stays valid when its node is deposed.
    let deposed = (only_reads && call.path != BACKUP).then(|| Arc::clone(&node.deposed));
    // Allocated only once the stream is idle.
    let mut ending = None;
    tonic::body::Body::new(StreamBody::new(futures::stream::poll_fn(move |cx| {
        let _held_while_the_stream_lasts = &permit;
        let frame = match frames.lock().poll(cx) {
            Poll::Ready(frame) => frame.unwrap_or_else(|cause| broken_off(&cause, only_reads)),
            Poll::Pending => {
                let ending =
                    ending.get_or_insert_with(|| until_ended(shutdown.clone(), deposed.clone()).boxed());
                broken_off(ready!(ending.poll_unpin(cx)), only_reads)
            }
        };
        Poll::Ready(Some(Ok::<_, Status>(frame)))
    })))
}

/// Waits until the gateway must end a stream, and returns the cause.
async fn until_ended(shutdown: Shutdown, deposed: Option<Arc<Notify>>) -> &'static str {
    tokio::select! {
        biased;
        () = shutdown.requested() => "the gateway is shutting down",
        Some(()) = OptionFuture::from(deposed.as_deref().map(Notify::notified)) => {
            "the previous leader stopped responding; another node is now the leader"
        }
    }
}

/// Receives until the trailers or a second message arrive. A message may take several frames.
async fn buffer(
    call: &Call<'_>,
    head: Parts,
    ready: [Option<Frame<Bytes>>; 2],
    mut frames: NodeFrames,
) -> Response<Body> {
    let region = call.region;
    let until = call.deadline.min(Instant::now() + TRAILERS_WAIT);
    let mut received = BytesMut::new();
    received.extend(ready.into_iter().filter_map(|frame| frame?.into_data().ok()));

    loop {
        let end = pi_proto::frame::first_message_end(&received);
        if end.is_some_and(|end| received.len() > end) {
            // Nothing is lost, because the client has seen nothing of the stream yet.
            let limit = region.config.limits.streams_per_region_max;
            return status_response(&refusal::overloaded(region.name(), "streams", limit));
        }
        if end.is_some_and(|end| end > ANSWER_BYTES_MAX) {
            return call.lost(Code::Unavailable, "the node's response is too large to buffer");
        }
        match timeout_at(until, next_frame(call, &mut frames)).await.map(Frame::into_data) {
            Ok(Ok(data)) => received.extend_from_slice(&data),
            Ok(Err(trailers)) => return unary(head, Frame::data(received.freeze()), trailers),
            Err(_) => return call.lost(Code::Unavailable, "the node's response was incomplete"),
        }
    }
}

async fn next_frame(call: &Call<'_>, frames: &mut NodeFrames) -> Frame<Bytes> {
    frames.next().await.unwrap_or_else(|cause| broken_off(&cause, call.only_reads()))
}

/// Replaces the trailers that the node did not send.
fn broken_off(cause: &str, only_reads: bool) -> Frame<Bytes> {
    Frame::trailers(status_trailers(&refusal::broken_off(cause, only_reads)))
}
