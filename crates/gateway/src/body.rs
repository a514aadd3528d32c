//! The response body for clients: a node's frames, or the gateway's own answer.
//!
//! **Invariant:** a client never sees the *markers*: the trailers `pi-not-proposed` and
//! `pi-leader`, by which a node lets the gateway retry elsewhere.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Response};
use http_body::Frame;
use http_body_util::BodyExt as _;
use tonic::Status;

use crate::headers::{APPLICATION_GRPC, take_markers};

/// A response body. A unary answer fits into `ready` and needs no allocation.
#[derive(Default)]
pub(crate) struct Body {
    /// Frames that have already arrived. They are sent first.
    pub(crate) ready: [Option<Frame<Bytes>>; 2],
    pub(crate) rest: tonic::body::Body,
}

impl Body {
    /// The caller must have applied [`take_markers`] to a node's `trailers`.
    pub(crate) fn complete(data: Option<Frame<Bytes>>, trailers: Frame<Bytes>) -> Self {
        Self { ready: [data, Some(trailers)], ..Self::default() }
    }

    /// Keeps `permit` until the last frame has been taken from `rest`.
    pub(crate) fn holding(self, permit: impl Send + 'static) -> Self {
        let rest = self.rest.map_frame(move |frame| {
            // This makes the closure own the permit, which is then dropped with `rest`.
            let _held = &permit;
            frame
        });
        // This drops the permit immediately if `rest` is empty.
        Self { ready: self.ready, rest: tonic::body::Body::new(rest) }
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if let Some(frame) = this.ready.iter_mut().find_map(Option::take) {
            return Poll::Ready(Some(Ok(frame)));
        }
        let mut frame = ready!(Pin::new(&mut this.rest).poll_frame(cx)?);
        if let Some(trailers) = frame.as_mut().and_then(Frame::trailers_mut) {
            take_markers(trailers);
            this.rest = tonic::body::Body::empty();
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.ready.iter().all(Option::is_none) && self.rest.is_end_stream()
    }
}

pub(crate) fn grpc_response<B>(body: B) -> Response<B> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, APPLICATION_GRPC);
    response
}

/// An answer that consists of a status only.
pub(crate) fn status_response(status: &Status) -> Response<Body> {
    trailers_only(status_trailers(status))
}

/// A status in a single HEADERS frame. gRPC libraries apply their retry policy only to this form.
pub(crate) fn trailers_only(trailers: HeaderMap) -> Response<Body> {
    let mut response = Response::new(Body::default());
    *response.headers_mut() = trailers;
    response.headers_mut().insert(CONTENT_TYPE, APPLICATION_GRPC);
    response
}

/// A status after response headers. No gRPC library or proxy retries a call that got headers.
pub(crate) fn headers_then_trailers(mut trailers: HeaderMap) -> Response<Body> {
    // If the node sent its status in a single HEADERS frame, `trailers` also has these two response
    // headers, which do not belong in trailers.
    trailers.remove(CONTENT_TYPE);
    trailers.remove(CONTENT_LENGTH);
    grpc_response(Body::complete(None, Frame::trailers(trailers)))
}

/// A status that is encoded once, because an overloaded gateway sends it very often.
pub(crate) struct Refusal(HeaderMap);

impl Refusal {
    pub(crate) fn new(status: &Status) -> Self {
        Self(status_response(status).into_parts().0.headers)
    }

    pub(crate) fn response(&self) -> Response<Body> {
        let mut response = Response::new(Body::default());
        response.headers_mut().clone_from(&self.0);
        response
    }
}

pub(crate) fn status_trailers(status: &Status) -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(4);
    if status.add_header(&mut headers).is_err() {
        // Cannot happen, because messages are percent-encoded. A bare code is still an answer.
        headers.insert(Status::GRPC_STATUS, HeaderValue::from(status.code() as i32));
    }
    headers
}
