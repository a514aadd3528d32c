//! A region's open streams, and the bound on those whose clients do not read.
//!
//! A stream is *stalled* while it waits for its client. It keeps its permit, also after the node has
//! ended it. Its unread data fills the receive window of the node's connection, which all tenants
//! share. So stalled streams may have half of the permits and half of that window. Beyond that,
//! those that have waited longest are ended.

use std::cmp::Reverse;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::Frame;
use parking_lot::Mutex;
use pi_runtime::shutdown::Shutdown;
use pi_runtime::telemetry::LogThrottle;
use pi_types::RegionName;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::frames::NodeFrames;
use crate::node::CONNECTION_WINDOW_BYTES;

const UNREAD_BYTES_MAX: usize = CONNECTION_WINDOW_BYTES as usize / 2;
/// Nothing polls a stalled stream, so a timer has to find it.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The streams of one region.
pub(crate) struct Streams {
    region: RegionName,
    max: usize,
    permits: Arc<Semaphore>,
    /// The streams that may be ended. Each check removes the closed ones.
    tracked: Mutex<Vec<Weak<Slot>>>,
    added: Notify,
}

/// Empty once the gateway has ended the stream.
type Slot = Mutex<Option<Open>>;

struct Open {
    frames: NodeFrames,
    /// `None` while the stream waits for its node.
    stalled_at: Option<Instant>,
    _permit: OwnedSemaphorePermit,
}

/// The frames of an answer that counts as a stream.
pub(crate) struct Stream(Arc<Slot>);

impl Stream {
    pub(crate) fn new(frames: NodeFrames, permit: OwnedSemaphorePermit) -> Self {
        Self(Arc::new(Mutex::new(Some(Open { frames, stalled_at: Some(Instant::now()), _permit: permit }))))
    }

    /// Like [`NodeFrames::poll`]. The server calls it whenever the client has room for more.
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<Result<Frame<Bytes>, String>> {
        let Some(open) = &mut *self.0.lock() else {
            return Poll::Ready(Err("the client did not read the response fast enough".to_owned()));
        };

        let frame = open.frames.poll(cx);
        open.stalled_at = frame.is_ready().then(Instant::now);
        frame
    }
}

impl Streams {
    pub(crate) fn new(region: RegionName, max: usize) -> Self {
        let permits = Arc::new(Semaphore::new(max));
        Self { region, max, permits, tracked: Mutex::default(), added: Notify::new() }
    }

    /// The number of open streams.
    pub(crate) fn count(&self) -> usize {
        self.max - self.permits.available_permits()
    }

    /// `None` at the limit.
    pub(crate) fn permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.permits).try_acquire_owned().ok()
    }

    /// Lets [`Self::limit_stalled`] end the stream.
    pub(crate) fn track(&self, stream: &Stream) {
        self.tracked.lock().push(Arc::downgrade(&stream.0));
        self.added.notify_one();
    }

    /// Keeps the stalled streams within their bounds until shutdown.
    pub(crate) async fn limit_stalled(self: Arc<Self>, shutdown: Shutdown) -> anyhow::Result<()> {
        let mut throttle = LogThrottle::default();
        while shutdown.run(self.next_check()).await.is_some() {
            let streams = self.end_excess();
            if streams > 0
                && let Some(others) = throttle.allow()
            {
                tracing::warn!(region = %self.region, streams, others, "ended streams whose clients do not read");
            }
        }
        Ok(())
    }

    async fn next_check(&self) {
        if self.tracked.lock().is_empty() {
            self.added.notified().await;
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }

    /// Returns the number of streams that it ended.
    fn end_excess(&self) -> usize {
        let (mut streams_left, mut bytes_left) = (self.max.div_ceil(2), UNREAD_BYTES_MAX);
        let mut ended = 0;
        for (_, slot) in self.stalled_newest_first() {
            // The client may have caught up. Then nothing would wake the stream to report its end.
            let mut slot = slot.lock();
            let Some(Open { frames, stalled_at: Some(_), .. }) = &mut *slot else { continue };

            let unread = frames.unread_bytes();
            if streams_left > 0 && unread <= bytes_left {
                streams_left -= 1;
                bytes_left -= unread;
            } else {
                *slot = None;
                ended += 1;
            }
        }
        ended
    }

    fn stalled_newest_first(&self) -> Vec<(Instant, Arc<Slot>)> {
        let mut stalled = Vec::new();
        self.tracked.lock().retain(|slot| {
            let Some(slot) = slot.upgrade() else { return false };
            let Some(open) = &*slot.lock() else { return false };
            stalled.extend(open.stalled_at.map(|at| (at, Arc::clone(&slot))));
            true
        });

        stalled.sort_by_key(|(at, _)| Reverse(*at));
        stalled
    }
}
