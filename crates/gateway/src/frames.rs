//! The result of sending a request to a node: response frames, or a failure that distinguishes "not
//! sent" from "sent but unanswered".

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;

pub(crate) type NodeAnswer = Result<http::Response<NodeFrames>, SendError>;

/// Why a request has no answer.
#[derive(Debug)]
pub(crate) enum SendError {
    /// The node cannot have received the request.
    NotSent(String),
    /// The node may have executed the request.
    Broken(String),
}

/// The frames of one answer.
pub(crate) enum NodeFrames {
    Stream(h2::RecvStream),
    /// A whole answer from a stream that requests share: data (empty for an error) and trailers.
    Relayed(Bytes, Option<HeaderMap>),
}

impl NodeFrames {
    /// The next data, or the trailers, which are last. The error is why the answer broke off.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame<Bytes>, String>> {
        let trailers = match self {
            Self::Relayed(data, trailers) if data.is_empty() => trailers.take(),
            Self::Relayed(data, _) => return Poll::Ready(Ok(Frame::data(std::mem::take(data)))),
            Self::Stream(stream) => {
                while let Some(data) = ready!(stream.poll_data(cx)) {
                    let data = data.map_err(|error| error.to_string())?;
                    // Fails only for a stream that has ended, whose window no longer matters.
                    _ = stream.flow_control().release_capacity(data.len());
                    if !data.is_empty() {
                        return Poll::Ready(Ok(Frame::data(data)));
                    }
                }
                ready!(stream.poll_trailers(cx)).map_err(|error| error.to_string())?
            }
        };
        Poll::Ready(
            trailers.map(Frame::trailers).ok_or_else(|| "the response ended without a gRPC status".into()),
        )
    }

    /// How much of the connection's receive window this answer occupies.
    pub(crate) fn unread_bytes(&mut self) -> usize {
        match self {
            Self::Stream(stream) => stream.flow_control().used_capacity(),
            Self::Relayed(..) => 0,
        }
    }

    pub(crate) async fn next(&mut self) -> Result<Frame<Bytes>, String> {
        std::future::poll_fn(|cx| self.poll(cx)).await
    }
}
