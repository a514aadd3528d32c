//! Multiplexes small requests over one stream to a node (`pi.raft.v1.Routing/Relay`).
//!
//! An HTTP/2 stream costs both sides more than a small request does, so queued requests are batched
//! into one message, and so are responses. No request is delayed to fill a batch. The saving is
//! stated in `docs/adr/0025-the-gateway-relays-small-requests.md`.
//!
//! The node decides which paths it relays. Other requests, and all requests while the relay is not
//! open, get their own stream in `node.rs`.
//!
//! **Invariant:** a request that fails with [`SendError::NotSent`] was never handed to HTTP/2.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;

use anyhow::{Context, bail};
use bytes::{Buf, Bytes, BytesMut};
use h2::client::SendRequest;
use http::uri::PathAndQuery;
use http::{HeaderMap, Request};
use parking_lot::Mutex;
use pi_proto::frame;
use pi_proto::raft::v1::{RelayAnswer, RelayAnswers, RelayRequest, RelayRequests};
use pi_proto::relay::{from_wire, to_wire};
use pi_types::limits::CLIENT_MESSAGE_BYTES_MAX;
use prost::Message as _;
use tokio::sync::{Notify, oneshot};

use crate::body::grpc_response;
use crate::frames::{NodeAnswer, NodeFrames, SendError};

pub(crate) const PATH: PathAndQuery = PathAndQuery::from_static("/pi.raft.v1.Routing/Relay");
/// Maximum size of a relayed body. A larger one would delay the requests behind it.
const BODY_BYTES_MAX: usize = 8 * 1024;
/// Maximum size of a relayed request's path and headers. A typical one uses a quarter of this.
const HEAD_BYTES_MAX: usize = 2 * 1024;
/// Maximum total size of the bodies in a batch. A single body must always fit.
const BODIES_BYTES_MAX: usize = 8 * BODY_BYTES_MAX;
/// Maximum number of requests in a batch.
const REQUESTS_MAX: usize = 64;
/// Maximum size of a batch of responses. A node ends a batch after the response that reaches 1 MiB.
const ANSWERS_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum size of `State::not_relayed`. Further paths are offered to the node every time.
const PATHS_MAX: usize = 256;

// An oversized batch would end the relay and fail every request on it. The 32 KiB are a margin for
// the protobuf encoding.
const _: () =
    assert!(BODIES_BYTES_MAX + REQUESTS_MAX * HEAD_BYTES_MAX + 32 * 1024 < CLIENT_MESSAGE_BYTES_MAX);

type Outcome = Result<RelayAnswer, SendError>;

/// The relay over one connection.
#[derive(Default)]
pub(crate) struct Relay {
    state: Mutex<State>,
    wake: Notify,
}

#[derive(Default)]
struct State {
    /// The node has reported that it is ready, and the stream has not ended.
    open: bool,
    next_id: u64,
    queue: Vec<(RelayRequest, oneshot::Sender<Outcome>)>,
    /// The requests in flight, by id.
    sent: HashMap<u64, oneshot::Sender<Outcome>>,
    /// The paths that the node has declined to relay. Their requests get their own stream.
    not_relayed: HashSet<PathAndQuery>,
}

impl Relay {
    /// Sends a request and waits for its response. `None` means that the request was not executed
    /// and needs its own stream.
    pub(crate) async fn send(
        &self,
        path: &PathAndQuery,
        headers: &HeaderMap,
        body: &Bytes,
    ) -> Option<NodeAnswer> {
        let header_bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        if body.len() > BODY_BYTES_MAX || path.as_str().len() + header_bytes > HEAD_BYTES_MAX {
            return None;
        }
        let answer = {
            let mut state = self.state.lock();
            if !state.open || state.not_relayed.contains(path) {
                return None;
            }
            state.next_id += 1;
            let (sender, answer) = oneshot::channel();
            let path = path.as_str().to_owned();
            let headers = to_wire(headers);
            let request = RelayRequest { id: state.next_id, path, headers, body: body.clone() };
            state.queue.push((request, sender));
            answer
        };
        self.wake.notify_one();
        let outcome = answer.await.unwrap_or_else(|_| {
            Err(SendError::Broken(
                "the gateway's stream to the node closed before the response arrived".to_owned(),
            ))
        });
        if !outcome.as_ref().is_ok_and(|answer| answer.not_relayed) {
            return Some(outcome.and_then(read));
        }
        let mut state = self.state.lock();
        if state.not_relayed.len() < PATHS_MAX {
            state.not_relayed.insert(path.clone());
        }
        None
    }

    /// Runs the relay until its stream ends, then closes it and fails the pending requests.
    pub(crate) async fn run(self: Arc<Self>, sender: SendRequest<Bytes>, request: Request<()>) {
        let Err(cause) = self.relay(sender, request).await;
        tracing::debug!(cause = cause.to_string(), "relay stream closed");
        let State { queue, sent, .. } = std::mem::take(&mut *self.state.lock());
        for (_, waiting) in queue {
            _ = waiting.send(Err(SendError::NotSent(cause.to_string())));
        }
        for waiting in sent.into_values() {
            _ = waiting.send(Err(SendError::Broken(cause.to_string())));
        }
    }

    async fn relay(&self, sender: SendRequest<Bytes>, request: Request<()>) -> anyhow::Result<Infallible> {
        let mut sender = sender.ready().await?;
        let (answer, mut outgoing) = sender.send_request(request, false)?;
        let mut incoming = answer.await?.into_body();
        let mut received = BytesMut::new();
        loop {
            tokio::select! {
                data = incoming.data() => {
                    let data = data.context("the node closed the stream")??;
                    // Fails only for an ended stream, whose window does not matter.
                    let _ = incoming.flow_control().release_capacity(data.len());
                    received.extend_from_slice(&data);
                    while let Some(message) = next_message(&mut received)? {
                        self.answered(message)?;
                    }
                }
                () = self.wake.notified() => {
                    while let Some(message) = self.next_requests() {
                        outgoing.send_data(message, false)?;
                    }
                }
            }
        }
    }

    /// Encodes the next batch from the queue. Its requests count as sent from here on.
    fn next_requests(&self) -> Option<Bytes> {
        let state = &mut *self.state.lock();
        let mut bytes = 0;
        let fitting = state.queue.iter().take(REQUESTS_MAX).take_while(|(request, _)| {
            bytes += request.body.len();
            bytes <= BODIES_BYTES_MAX
        });
        let count = fitting.count();
        if count == 0 {
            return None;
        }
        let mut requests = Vec::with_capacity(count);
        for (request, waiting) in state.queue.drain(..count) {
            // Skip a request whose caller has already given up.
            if !waiting.is_closed() {
                state.sent.insert(request.id, waiting);
                requests.push(request);
            }
        }
        Some(frame::encode(&RelayRequests { requests }))
    }

    /// Passes each response in a batch from the node to the request that waits for it.
    fn answered(&self, message: Bytes) -> anyhow::Result<()> {
        let message =
            RelayAnswers::decode(message).context("cannot decode a batch of responses from the node")?;
        let mut state = self.state.lock();
        // The node's first message is empty and signals that it is ready.
        state.open = true;
        for answer in message.answers {
            if let Some(waiting) = state.sent.remove(&answer.id) {
                let _ = waiting.send(Ok(answer));
            }
        }
        Ok(())
    }
}

/// Removes the first message from `received`, if it is complete.
fn next_message(received: &mut BytesMut) -> anyhow::Result<Option<Bytes>> {
    match frame::first_message_end(received) {
        Some(end) if end > ANSWERS_BYTES_MAX => bail!("the node sent an oversized message of {end} bytes"),
        Some(end) if end <= received.len() => {
            let mut message = received.split_to(end).freeze();
            message.advance(frame::PREFIX_BYTES);
            Ok(Some(message))
        }
        Some(_) | None => Ok(None),
    }
}

/// Converts a relayed answer to an ordinary response.
fn read(answer: RelayAnswer) -> NodeAnswer {
    let trailers = from_wire(answer.trailers)
        .ok_or_else(|| SendError::Broken("the node's response has malformed gRPC trailers".to_owned()))?;

    // Without a copy, a client that does not read would keep the whole batch in memory.
    let body = Bytes::copy_from_slice(&answer.body);
    Ok(grpc_response(NodeFrames::Relayed(body, Some(trailers))))
}

#[cfg(test)]
mod tests {
    use pi_proto::raft::v1::RelayHeader;

    use super::*;

    fn body(bytes: usize) -> Bytes {
        vec![7; bytes].into()
    }

    fn open() -> Arc<Relay> {
        let relay = Arc::new(Relay::default());
        relay.answered(RelayAnswers::default().encode_to_vec().into()).unwrap();
        relay
    }

    fn requests(message: Bytes) -> Vec<RelayRequest> {
        RelayRequests::decode(frame::message_of(&message).unwrap()).unwrap().requests
    }

    fn path() -> PathAndQuery {
        PathAndQuery::from_static("/pi.x.v1.X/Do")
    }

    /// Spawns a request and returns the trailers of its response.
    fn spawn_request(
        relay: &Arc<Relay>,
        bytes: usize,
    ) -> tokio::task::JoinHandle<Option<Result<HeaderMap, SendError>>> {
        let relay = Arc::clone(relay);
        tokio::spawn(async move {
            let answer = relay.send(&path(), &HeaderMap::new(), &body(bytes)).await?;
            Some(match answer {
                Ok(answer) => Ok(answer.into_body().next().await.unwrap().into_trailers().unwrap()),
                Err(failure) => Err(failure),
            })
        })
    }

    /// Waits until `count` requests are queued.
    async fn waiting(relay: &Relay, count: usize) {
        while relay.state.lock().queue.len() < count {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn queued_requests_are_batched_and_responses_matched_by_id() {
        let relay = open();
        let pending: Vec<_> = (0..70).map(|at| spawn_request(&relay, 10 + at)).collect();
        waiting(&relay, 70).await;
        let first = requests(relay.next_requests().unwrap());
        assert_eq!(first.len(), REQUESTS_MAX);
        let second = requests(relay.next_requests().unwrap());
        assert_eq!(second.len(), 70 - REQUESTS_MAX);
        assert!(relay.next_requests().is_none());
        // Answer in reverse order. The size in the trailers identifies the request.
        let answers = first.iter().chain(&second).rev().map(|request| RelayAnswer {
            id: request.id,
            trailers: vec![RelayHeader {
                name: "size".to_owned(),
                value: request.body.len().to_string().into(),
            }],
            ..RelayAnswer::default()
        });
        let answers = RelayAnswers { answers: answers.collect() };
        relay.answered(answers.encode_to_vec().into()).unwrap();
        for (at, pending) in pending.into_iter().enumerate() {
            let trailers = pending.await.unwrap().unwrap().unwrap();
            assert_eq!(trailers["size"], (10 + at).to_string());
        }
    }

    #[tokio::test]
    async fn batches_and_relayed_bodies_are_limited_in_size() {
        let relay = open();
        let pending: Vec<_> = (0..10).map(|_| spawn_request(&relay, BODY_BYTES_MAX)).collect();
        waiting(&relay, 10).await;
        assert_eq!(requests(relay.next_requests().unwrap()).len(), BODIES_BYTES_MAX / BODY_BYTES_MAX);
        assert_eq!(requests(relay.next_requests().unwrap()).len(), 2);
        assert!(relay.send(&path(), &HeaderMap::new(), &body(BODY_BYTES_MAX + 1)).await.is_none());
        drop(pending);
    }

    #[tokio::test]
    async fn nothing_is_relayed_before_ready_or_for_a_declined_path() {
        let relay = Arc::new(Relay::default());
        assert!(relay.send(&path(), &HeaderMap::new(), &body(1)).await.is_none());
        let relay = open();
        let pending = spawn_request(&relay, 1);
        waiting(&relay, 1).await;
        let id = requests(relay.next_requests().unwrap())[0].id;
        let answer = RelayAnswer { id, not_relayed: true, ..RelayAnswer::default() };
        relay.answered(RelayAnswers { answers: vec![answer] }.encode_to_vec().into()).unwrap();
        assert!(pending.await.unwrap().is_none());
        // The path is remembered, so the node gets no second request.
        assert!(relay.send(&path(), &HeaderMap::new(), &body(1)).await.is_none());
        assert!(relay.next_requests().is_none());
    }

    /// Otherwise a few such requests would make an oversized batch, which ends the relay.
    #[tokio::test]
    async fn requests_with_long_headers_or_paths_are_not_relayed() {
        let relay = open();
        let mut headers = HeaderMap::new();
        headers.insert("authorization", "x".repeat(HEAD_BYTES_MAX).parse().unwrap());
        assert!(relay.send(&path(), &headers, &body(1)).await.is_none());
        let long: PathAndQuery = format!("/pi.x.v1.X/{}", "x".repeat(HEAD_BYTES_MAX)).parse().unwrap();
        assert!(relay.send(&long, &HeaderMap::new(), &body(1)).await.is_none());
        assert!(relay.next_requests().is_none());
    }

    #[test]
    fn messages_are_reassembled_from_fragments() {
        let message =
            frame::encode(&RelayAnswers { answers: vec![RelayAnswer { id: 1, ..RelayAnswer::default() }] });
        let mut received = BytesMut::new();
        for (at, byte) in message.iter().enumerate() {
            assert_eq!(next_message(&mut received).unwrap(), None, "{at}");
            received.extend_from_slice(&[*byte]);
        }
        received.extend_from_slice(&message);
        assert!(next_message(&mut received).unwrap().is_some());
        assert!(next_message(&mut received).unwrap().is_some());
        assert!(received.is_empty());
        received.extend_from_slice(&[0, 0xff, 0xff, 0xff, 0xff]);
        assert!(next_message(&mut received).is_err());
    }
}
