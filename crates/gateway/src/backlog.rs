//! Bounds what the gateway holds for clients that do not read.
//!
//! A connection's *backlog* is the data that waits for its client. It costs memory, and fills the
//! receive window of a node's connection, which all tenants share. A stalled stream also counts
//! against its region's limit of streams, even after the node has ended it, so it is charged a
//! minimum number of bytes.
//!
//! When all backlogs together are too large, the client address with the largest total loses its
//! connection with the largest backlog. Ending single streams would not free their send buffers,
//! and could cut a message in two.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use http_body::Frame;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use pi_runtime::shutdown::Shutdown;
use pi_runtime::telemetry::LogThrottle;
use tokio::time::Instant;
use tonic::Status;

use crate::body::Body;
use crate::frames::NodeFrames;
use crate::source::SourceAddress;

/// The data of all backlogs together: about 200 of the longest responses.
pub(crate) const BYTES_MAX: usize = 256 * 1024 * 1024;
/// An estimate for the task and the headers of a waiting response, so that empty ones count too.
const RESPONSE_OVERHEAD_BYTES: usize = 4 * 1024;
/// A stream has stalled once it has waited this long for its client.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// Nothing polls a response whose client does not read, so a timer has to find it.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// What a method answers with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AnswerKind {
    Unary,
    /// Needs one of its region's permits for streams. An unknown method counts as a stream.
    Stream,
}

/// One connection of a client, with its backlog.
pub(crate) struct Client {
    pub(crate) source: SourceAddress,
    /// The address and port, which identify the connection.
    pub(crate) remote: Option<SocketAddr>,
    /// Triggered when the connection must be closed.
    pub(crate) closing: Shutdown,
    unsent_bytes: AtomicUsize,
    streams: Mutex<Vec<Weak<Mutex<NodeStream>>>>,
}

impl Client {
    /// Counts the body's data until it is written to the socket.
    pub(crate) fn track_body(
        self: Arc<Self>,
        body: Body,
    ) -> impl http_body::Body<Data = Unsent, Error = Status> {
        // Only the first frame is charged the overhead: `take` leaves 0 for the others.
        let mut overhead = RESPONSE_OVERHEAD_BYTES;
        body.map_frame(move |frame| {
            frame.map_data(|data| {
                let counted = data.len() + std::mem::take(&mut overhead);
                self.unsent_bytes.fetch_add(counted, Relaxed);
                Unsent { data, counted, client: Arc::clone(&self) }
            })
        })
    }

    /// Counts what a node has sent on this stream until the body takes it.
    pub(crate) fn track_stream(&self, frames: NodeFrames, kind: AnswerKind) -> Arc<Mutex<NodeStream>> {
        let stream = Arc::new(Mutex::new(NodeStream { frames, kind, waits_from: Some(Instant::now()) }));
        self.streams.lock().push(Arc::downgrade(&stream));
        stream
    }

    /// Measures the backlog, and forgets the streams that have ended.
    fn backlog_bytes(&self, stalled_bytes_min: usize) -> usize {
        let mut bytes = self.unsent_bytes.load(Relaxed);
        self.streams.lock().retain(|stream| {
            let Some(stream) = stream.upgrade() else { return false };
            bytes += stream.lock().backlog_bytes(stalled_bytes_min);
            true
        });
        bytes
    }
}

/// Data that belongs to a client's backlog until it is dropped.
pub(crate) struct Unsent {
    data: Bytes,
    counted: usize,
    client: Arc<Client>,
}

impl Buf for Unsent {
    fn remaining(&self) -> usize {
        self.data.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.data.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.data.advance(count);
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.client.unsent_bytes.fetch_sub(self.counted, Relaxed);
    }
}

/// The frames of a node's answer that is passed on piece by piece.
pub(crate) struct NodeStream {
    frames: NodeFrames,
    kind: AnswerKind,
    /// When the stream began to wait for its client. `None` while it waits for the node.
    waits_from: Option<Instant>,
}

impl NodeStream {
    /// Like [`NodeFrames::poll`]. The server calls it whenever the client has room for more.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame<Bytes>, String>> {
        let frame = self.frames.poll(cx);
        self.waits_from = frame.is_ready().then(Instant::now);
        frame
    }

    fn backlog_bytes(&mut self, stalled_bytes_min: usize) -> usize {
        let Some(waits_from) = self.waits_from else { return 0 };
        let is_stalled = self.kind == AnswerKind::Stream && waits_from.elapsed() >= STALLED_AFTER;
        self.frames.unread_bytes().max(if is_stalled { stalled_bytes_min } else { 0 })
    }
}

/// All open connections of clients.
#[derive(Default)]
pub(crate) struct Clients(Mutex<Vec<Weak<Client>>>);

impl Clients {
    pub(crate) fn add(&self, source: SourceAddress, remote: Option<SocketAddr>) -> Arc<Client> {
        let (unsent_bytes, streams) = Default::default();
        let client = Arc::new(Client { source, remote, closing: Shutdown::new(), unsent_bytes, streams });
        self.0.lock().push(Arc::downgrade(&client));
        client
    }

    /// Keeps the backlogs within [`BYTES_MAX`] until shutdown. `streams_max` is a region's limit.
    pub(crate) async fn limit_backlogs(
        self: Arc<Self>,
        streams_max: usize,
        shutdown: Shutdown,
    ) -> anyhow::Result<()> {
        // Each stalled stream counts as at least this many bytes. The amount is chosen so that the
        // total exceeds `BYTES_MAX` once more than half of `streams_max` streams have stalled.
        // Connections are then closed before stalled streams use up a region's limit.
        let stalled_bytes_min = BYTES_MAX / (streams_max.div_ceil(2) + 1) + 1;

        let mut throttle = LogThrottle::default();
        while shutdown.sleep(CHECK_EVERY).await {
            let clients = self.open();
            let backlogs: Vec<_> = clients
                .iter()
                .map(|client| (client.source, client.backlog_bytes(stalled_bytes_min)))
                .collect();

            for at in excess(backlogs.iter().copied(), BYTES_MAX) {
                clients[at].closing.trigger();
                // At most one log line per second. `others` counts those that were skipped.
                if let Some(others) = throttle.allow() {
                    let (source, bytes) = backlogs[at];
                    tracing::warn!(%source, bytes, others, "closed a connection: too many unread responses");
                }
            }
        }
        Ok(())
    }

    /// Returns the connections that stay open, and forgets those that have ended.
    fn open(&self) -> Vec<Arc<Client>> {
        let mut all = self.0.lock();
        all.retain(|client| client.strong_count() > 0);
        all.iter().filter_map(Weak::upgrade).filter(|client| !client.closing.is_requested()).collect()
    }
}

/// The positions of the connections to close, so that the others hold at most `max` together.
fn excess(held: impl Iterator<Item = (SourceAddress, usize)>, max: usize) -> Vec<usize> {
    let mut held: Vec<_> = held.enumerate().filter(|(_, (_, amount))| *amount > 0).collect();
    held.sort_by_key(|(_, (_, amount))| *amount);

    // A connection's rank is its backlog plus the smaller backlogs from the same address. So the
    // highest rank always belongs to the largest connection of the address that holds the most,
    // even after some connections were removed. For example, address A has the backlogs 3, 4 and 5,
    // with the ranks 3, 7 and 12. Address B has one of 6. So A loses its 5 and its 4 before B loses
    // its connection.
    let mut by_address = BTreeMap::<SourceAddress, usize>::new();
    let mut ranked = Vec::new();
    for (at, (source, amount)) in held {
        let rank = by_address.entry(source).or_default();
        *rank += amount;
        ranked.push((*rank, at, amount));
    }
    ranked.sort_unstable();

    let mut total: usize = by_address.values().sum();
    let mut closed = Vec::new();
    while total > max
        && let Some((_, at, amount)) = ranked.pop()
    {
        total -= amount;
        closed.push(at);
    }
    closed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_connection_of_the_largest_address_is_closed_first() {
        let [many, one] = [1, 2].map(|last| SourceAddress::V4([192, 0, 2, last].into()));
        let held = [(many, 3), (one, 6), (many, 5), (many, 4), (many, 0)];

        assert!(excess(held.into_iter(), 18).is_empty());
        assert_eq!(excess(held.into_iter(), 17), [2]);
        assert_eq!(excess(held.into_iter(), 9), [2, 3]);
        assert_eq!(excess(held.into_iter(), 0), [2, 3, 1, 0]);
    }

    #[tokio::test]
    async fn a_short_response_counts_until_the_server_drops_its_data() {
        let client = Clients::default().add(SourceAddress::V6([0; 4]), None);
        let body = Body::complete(Some(Frame::data("four".into())), Frame::trailers(Default::default()));

        let data = Box::pin(Arc::clone(&client).track_body(body)).frame().await;
        assert_eq!(client.backlog_bytes(0), 4 + RESPONSE_OVERHEAD_BYTES);

        drop(data);
        assert_eq!(client.backlog_bytes(0), 0);
    }
}
