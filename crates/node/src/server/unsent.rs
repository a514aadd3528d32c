//! Bounds the data of answers that is encoded, but not yet written to a gateway's socket.
//!
//! HTTP/2 queues a body's data, hundreds of KiB for each stream, and then drops the body. So
//! whatever must last until the data is written is tied to the data itself.

use std::sync::Arc;

use bytes::Bytes;
use http::Response;
use http_body_util::{BodyExt as _, StreamBody};
use tokio::sync::Mutex;
use tonic::body::Body;

use crate::core::Unsent;

/// Keeps the permit of a large answer, if it has one, until the answer is written or abandoned.
pub(super) fn keep_permit(mut response: Response<Body>) -> Response<Body> {
    let Some(permit) = response.extensions_mut().remove::<Unsent>() else { return response };
    let guard = move |data| guarded(data, permit.clone());
    response.map(|body| Body::new(body.map_frame(move |frame| frame.map_data(&guard))))
}

/// Encodes a stream's next messages only after the previous ones were written. A node has thousands
/// of watches, which cannot take turns at a few permits, because any of them may stall.
pub(super) fn one_chunk_at_a_time(body: Body) -> Body {
    let writing = Arc::new(Mutex::new(()));
    let frames = futures::stream::unfold(body, move |mut body| {
        let previous_written = Arc::clone(&writing).lock_owned();
        async move {
            let guard = previous_written.await;
            let frame = body.frame().await?;
            Some((frame.map(|frame| frame.map_data(|data| guarded(data, guard))), body))
        }
    });
    Body::new(StreamBody::new(frames))
}

/// The same data, which keeps `guard` for as long as any part of it exists.
fn guarded(data: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Guarded<T> {
        data: Bytes,
        _guard: T,
    }

    impl<T> AsRef<[u8]> for Guarded<T> {
        fn as_ref(&self) -> &[u8] {
            &self.data
        }
    }

    Bytes::from_owner(Guarded { data, _guard: guard })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use http_body_util::Full;

    use super::*;

    #[tokio::test]
    async fn a_stream_continues_only_after_its_last_chunk_is_dropped() {
        let mut body = one_chunk_at_a_time(Body::new(Full::new(Bytes::from_static(b"chunk"))));
        let chunk = body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!(chunk, "chunk");
        assert!(body.frame().now_or_never().is_none());

        drop(chunk);
        assert!(body.frame().await.is_none());
    }
}
