//! `pi.raft.v1.Routing/Relay`: a gateway multiplexes many callers' requests over one stream. They
//! reach the same services, under the same limits, as direct requests.
//!
//! Responses that are ready together are sent in one message. That is common, because applying a
//! batch of the log wakes all of its proposers. Only unary methods with small responses are
//! relayed. The node decides that, because the gateway does not know the methods.
//!
//! Requests share their thread with Raft's heartbeats. So a burst is admitted immediately, but is
//! started in batches, between which other tasks run.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures::stream::{FuturesUnordered, Stream};
use http::{Extensions, HeaderMap};
use pi_proto::raft::v1::{RelayAnswer, RelayAnswers, RelayHeader, RelayRequest, RelayRequests};
use pi_proto::unary::Method;
use pi_proto::{frame, timeout};
use pi_runtime::shutdown::Shutdown;
use tokio::task::coop;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status, Streaming};

use super::limit::{Admitted, RequestLimit};

const ANSWERS_PER_MESSAGE_MAX: usize = 128;
/// A message takes no more responses once it has this many body bytes. Most responses have a few
/// hundred bytes, but a pod's manifest can have 128 KiB, and a gateway closes the whole relay if a
/// message exceeds 4 MiB.
const MESSAGE_BYTES_ENOUGH: usize = 1024 * 1024;
/// How many queued requests are started before the running ones are polled again.
const STARTED_TOGETHER: usize = 32;
/// The resolution of a request's timeout. A shorter wait is not deducted from it.
const TIMEOUT_STEP: Duration = Duration::from_millis(1);

type PendingAnswer = Pin<Box<dyn Future<Output = RelayAnswer> + Send>>;
/// Resolves when the node stops.
type Stopping = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Dispatches relayed requests to unary methods, without going through HTTP.
pub(super) struct Dispatcher {
    methods: HashMap<&'static str, Method>,
    limit: RequestLimit,
}

impl Dispatcher {
    /// Leaves out the List methods, whose responses can be large.
    pub(super) fn new(methods: Vec<Method>, limit: RequestLimit) -> Self {
        let small = methods.into_iter().filter(|method| !method.name().starts_with("List"));
        Self { methods: small.map(|method| (method.path, method)).collect(), limit }
    }

    /// Admits a request, and returns its work without starting it. `Err` is an immediate answer.
    /// `extensions` describes the gateway's connection.
    fn admit(&self, request: RelayRequest, extensions: &Extensions) -> Result<PendingAnswer, RelayAnswer> {
        let RelayRequest { id, path, headers, body } = request;
        let refused = move |status| RelayAnswer { id, trailers: trailers(status), ..RelayAnswer::default() };
        let Some(method) = self.methods.get(&*path) else {
            return Err(RelayAnswer { id, not_relayed: true, ..RelayAnswer::default() });
        };
        let mut headers = pi_proto::relay::from_wire(headers).ok_or_else(|| refused(malformed()))?;
        let mut extensions = extensions.clone();
        let admitted = self.limit.begin(method.path, &mut headers, &mut extensions).map_err(refused)?;

        let arrived = Instant::now();
        let request = Request::from_parts(MetadataMap::from_headers(headers), extensions, body);
        let method = method.clone();
        let limit = self.limit.clone();
        Ok(Box::pin(async move {
            let answer = relay(&method, &limit, &admitted, request, arrived.elapsed()).await;
            let answer =
                answer.map_err(|status| limit.translate(method.service(), &status).unwrap_or(status));
            admitted.end(answer.as_ref().err());
            match answer {
                // The same trailer that tonic sends after a success.
                Ok(body) => RelayAnswer { id, body, trailers: vec![ok()], not_relayed: false },
                Err(status) => refused(status),
            }
        }))
    }
}

/// Serves one relayed request, which has `waited` in the queue.
async fn relay(
    method: &Method,
    limit: &RequestLimit,
    admitted: &Admitted,
    mut request: Request<Bytes>,
    waited: Duration,
) -> Result<Bytes, Status> {
    if !deduct_wait(request.metadata_mut().as_mut(), waited) {
        return Err(limit.backlogged(method.path));
    }
    frame::message_of(request.get_ref()).map_err(|_| malformed())?;
    request.get_mut().advance(frame::PREFIX_BYTES);
    admitted.during(method.call(request)).await
}

/// Shortens a request's timeout by its time in the queue. Returns false if that took more than half
/// of the timeout: an overloaded node would otherwise work only on requests that expire.
fn deduct_wait(headers: &mut HeaderMap, waited: Duration) -> bool {
    if waited < TIMEOUT_STEP {
        return true;
    }
    let Some(header) = headers.get_mut(timeout::HEADER) else { return true };
    // The handler refuses an invalid timeout.
    let Some(total) = timeout::parse(header.as_bytes()) else { return true };
    if waited > total / 2 {
        return false;
    }
    *header = timeout::format(total - waited).parse().expect("digits and a unit are a valid header");
    true
}

fn malformed() -> Status {
    Status::internal("the gateway forwarded a malformed request")
}

fn ok() -> RelayHeader {
    RelayHeader { name: Status::GRPC_STATUS.as_str().to_owned(), value: Bytes::from_static(b"0") }
}

fn trailers(status: Status) -> Vec<RelayHeader> {
    let mut headers: HeaderMap = status.into_http::<Body>().into_parts().0.headers;
    // The gateway sets the content type.
    headers.remove(http::header::CONTENT_TYPE);
    pi_proto::relay::to_wire(&headers)
}

/// The response stream of one relay.
pub(super) struct Relaying {
    target: Arc<Dispatcher>,
    extensions: Extensions,
    /// `None` once no more requests are taken.
    incoming: Option<Streaming<RelayRequests>>,
    /// Admitted, but not started. `limits.requests_max` bounds it.
    queued: VecDeque<PendingAnswer>,
    running: FuturesUnordered<PendingAnswer>,
    stopping: Stopping,
    /// Whether the first, empty message was sent.
    greeted: bool,
}

impl Relaying {
    /// Takes requests until the gateway ends the stream or the node stops, then answers the rest.
    pub(super) fn new(
        target: Arc<Dispatcher>,
        request: Request<Streaming<RelayRequests>>,
        shutdown: &Shutdown,
    ) -> Self {
        let (_, extensions, incoming) = request.into_parts();
        let running = FuturesUnordered::new();
        let stopping = Box::pin(shutdown.requested());
        let queued = VecDeque::new();
        Self { target, extensions, incoming: Some(incoming), queued, running, stopping, greeted: false }
    }

    fn take_requests(&mut self, cx: &mut Context<'_>) {
        if self.incoming.is_some() && self.stopping.as_mut().poll(cx).is_ready() {
            self.incoming = None;
        }
        while let Some(incoming) = &mut self.incoming {
            match Pin::new(incoming).poll_next(cx) {
                Poll::Ready(Some(Ok(message))) => {
                    for request in message.requests {
                        match self.target.admit(request, &self.extensions) {
                            Ok(work) => self.queued.push_back(work),
                            Err(answer) => self.running.push(Box::pin(std::future::ready(answer))),
                        }
                    }
                }
                // If the connection broke, the running requests are dropped with this stream.
                // `Call::carry_out` audits the changes that were in flight.
                Poll::Ready(Some(Err(_)) | None) => self.incoming = None,
                Poll::Pending => return,
            }
        }
    }

    /// Starts some queued requests, and returns whether it started any. Each costs a unit of the
    /// task's budget. When that is spent, Tokio runs timers, sockets and the other tasks, and then
    /// wakes this one.
    fn start_requests(&mut self, cx: &mut Context<'_>) -> bool {
        let running = self.running.len();
        for _ in 0..self.queued.len().min(STARTED_TOGETHER) {
            let Poll::Ready(budget) = coop::poll_proceed(cx) else { break };
            budget.made_progress();
            self.running.extend(self.queued.pop_front());
        }
        self.running.len() > running
    }
}

impl Stream for Relaying {
    type Item = Result<RelayAnswers, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // An empty message goes first. The gateway relays nothing until it arrives, because a node
        // without this method, or one that refuses the stream, would fail every request on it.
        if !std::mem::replace(&mut self.greeted, true) {
            return Poll::Ready(Some(Ok(RelayAnswers::default())));
        }
        self.take_requests(cx);
        let mut answers = Vec::new();
        let mut bytes = 0;
        while answers.len() < ANSWERS_PER_MESSAGE_MAX && bytes < MESSAGE_BYTES_ENOUGH {
            match Pin::new(&mut self.running).poll_next(cx) {
                Poll::Ready(Some(answer)) => {
                    bytes += answer.body.len();
                    answers.push(answer);
                }
                // Requests that can finish come before new ones.
                Poll::Ready(None) | Poll::Pending if self.start_requests(cx) => {}
                Poll::Ready(None)
                    if answers.is_empty() && self.incoming.is_none() && self.queued.is_empty() =>
                {
                    return Poll::Ready(None);
                }
                Poll::Ready(None) | Poll::Pending => break,
            }
        }
        if answers.is_empty() { Poll::Pending } else { Poll::Ready(Some(Ok(RelayAnswers { answers }))) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::StreamExt as _;
    use pi_proto::regions::v1::regions_server::Regions;
    use pi_proto::regions::v1::{
        GetRegionRequest, GetRegionResponse, ListRegionsRequest, ListRegionsResponse,
    };
    use pi_proto::status::decode;
    use pi_proto::{reason, unary};
    use pi_types::limits::POD_MANIFEST_BYTES_MAX;
    use prost::Message as _;
    use tonic::{Code, Response};

    use super::*;
    use crate::config::{Identity, Limits};
    use crate::metrics::Metrics;

    /// Echoes the request's region and its header `x`.
    struct Echo;

    #[tonic::async_trait]
    impl Regions for Echo {
        async fn get_region(
            &self,
            request: Request<GetRegionRequest>,
        ) -> Result<Response<GetRegionResponse>, Status> {
            let sent = request.metadata().get("x").map_or("", |value| value.to_str().unwrap());
            let (region, cluster) = (request.get_ref().region.clone(), sent.to_owned());
            Ok(Response::new(GetRegionResponse { region, cluster, ..GetRegionResponse::default() }))
        }

        async fn list_regions(
            &self,
            _: Request<ListRegionsRequest>,
        ) -> Result<Response<ListRegionsResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }
    }

    fn target(requests_max: usize) -> Dispatcher {
        let identity =
            Identity { cluster: "pi".parse().unwrap(), region: "eu-west1".parse().unwrap(), node_id: 1 };
        let metrics = Arc::new(Metrics::new(&identity, &pi_raft::ReplicaMetrics::default()));
        let limits = Limits { requests_max, ..Limits::default() };
        let limit = RequestLimit::new("eu-west1", &limits, Arc::new(|| Some(1)), metrics, None);
        Dispatcher::new(unary::regions(&Arc::new(Echo)), limit)
    }

    async fn ask(target: &Dispatcher, path: &str, body: Bytes) -> RelayAnswer {
        let headers = vec![RelayHeader { name: "x".to_owned(), value: "sent along".into() }];
        let request = RelayRequest { id: 7, path: path.to_owned(), headers, body };
        match target.admit(request, &Extensions::new()) {
            Ok(work) => work.await,
            Err(answer) => answer,
        }
    }

    fn refusal(answer: RelayAnswer) -> Status {
        Status::from_header_map(&pi_proto::relay::from_wire(answer.trailers).unwrap()).unwrap()
    }

    const GET: &str = "/pi.regions.v1.Regions/GetRegion";

    #[tokio::test]
    async fn unary_methods_with_small_answers_are_relayed_and_no_others() {
        let body =
            frame::encode(&GetRegionRequest { region: "eu".to_owned(), ..GetRegionRequest::default() });
        let answer = ask(&target(1), GET, body.clone()).await;
        assert_eq!((answer.id, answer.not_relayed, &answer.trailers), (7, false, &vec![ok()]));
        let read = GetRegionResponse::decode(frame::message_of(&answer.body).unwrap()).unwrap();
        assert_eq!((&*read.region, &*read.cluster), ("eu", "sent along"));
        for path in ["/pi.regions.v1.Regions/ListRegions", "/pi.raft.v1.Routing/Relay", "/x", ""] {
            assert!(ask(&target(1), path, body.clone()).await.not_relayed, "{path}");
        }
    }

    #[tokio::test]
    async fn a_relayed_request_is_refused_like_any_other() {
        let reason = |status: &Status| decode(status).reason;
        let garbage = refusal(ask(&target(1), GET, Bytes::from_static(&[0, 0, 0, 0, 1, 0xff])).await);
        assert_eq!(garbage.code(), Code::InvalidArgument);
        assert_eq!(reason(&garbage).as_deref(), Some(reason::INVALID_ARGUMENT));
        let none = refusal(ask(&target(1), GET, Bytes::new()).await);
        assert_eq!(reason(&none).as_deref(), Some(reason::INVALID_ARGUMENT));
        let busy = refusal(ask(&target(0), GET, frame::encode(&GetRegionRequest::default())).await);
        assert_eq!(reason(&busy).as_deref(), Some(reason::OVERLOADED));
    }

    /// A relay that takes no further requests.
    fn relaying(queued: impl IntoIterator<Item = PendingAnswer>) -> Relaying {
        Relaying {
            target: Arc::new(target(1)),
            extensions: Extensions::new(),
            incoming: None,
            queued: queued.into_iter().collect(),
            running: FuturesUnordered::new(),
            stopping: Box::pin(std::future::pending()),
            greeted: true,
        }
    }

    /// Otherwise a burst would delay Raft's heartbeats, and followers would start an election.
    #[tokio::test]
    async fn other_tasks_run_while_a_burst_is_started() {
        const BURST: usize = 4_000;
        let started = Arc::new(AtomicUsize::new(0));
        let request = |_| -> PendingAnswer {
            let started = Arc::clone(&started);
            Box::pin(async move {
                started.fetch_add(1, Ordering::Relaxed);
                std::future::pending().await
            })
        };
        tokio::spawn(relaying((0..BURST).map(request)).collect::<Vec<_>>());

        let mut before = 0;
        for _ in 0..BURST {
            tokio::task::yield_now().await;
            let now = started.load(Ordering::Relaxed);
            assert!(now - before <= 256, "{} requests were started in one poll", now - before);
            before = now;
        }
        assert_eq!(before, BURST);
    }

    #[tokio::test]
    async fn queued_requests_are_answered_before_the_relay_ends() {
        let ready =
            |id| -> PendingAnswer { Box::pin(async move { RelayAnswer { id, ..RelayAnswer::default() } }) };
        let messages: Vec<_> = relaying((0..1_000).map(ready)).map(Result::unwrap).collect().await;
        assert_eq!(messages.iter().map(|message| message.answers.len()).sum::<usize>(), 1_000);
    }

    #[tokio::test]
    async fn a_request_that_waited_for_half_of_its_timeout_is_refused() {
        let headers = vec![RelayHeader { name: timeout::HEADER.to_owned(), value: "10m".into() }];
        let body = frame::encode(&GetRegionRequest::default());
        let request = RelayRequest { id: 7, path: GET.to_owned(), headers, body };
        let work = target(1).admit(request, &Extensions::new()).unwrap();
        tokio::time::sleep(Duration::from_millis(6)).await;

        let refused = decode(&refusal(work.await));
        assert_eq!(refused.reason.as_deref(), Some(reason::OVERLOADED));
        assert_eq!((refused.not_proposed, refused.leader), (true, Some(1)));
    }

    #[test]
    fn the_time_in_the_queue_is_deducted_from_the_timeout() {
        let mut headers = HeaderMap::new();
        assert!(deduct_wait(&mut headers, Duration::from_secs(9)), "the request has no timeout");
        headers.insert(timeout::HEADER, "1S".parse().unwrap());
        assert!(deduct_wait(&mut headers, Duration::from_millis(300)));
        assert_eq!(headers[timeout::HEADER], "700m");
    }

    /// In one message, 128 responses with a pod manifest each would be 16 MiB.
    #[tokio::test]
    async fn large_responses_are_split_across_relay_messages() {
        let ready = |id| -> PendingAnswer {
            let body = Bytes::from(vec![0; POD_MANIFEST_BYTES_MAX]);
            Box::pin(std::future::ready(RelayAnswer { id, body, ..RelayAnswer::default() }))
        };
        let relaying = Relaying { running: (0..128).map(ready).collect(), ..relaying([]) };
        let messages: Vec<_> = relaying.map(Result::unwrap).collect().await;
        let largest = messages.iter().map(RelayAnswers::encoded_len).max().unwrap();
        assert!(largest < 2 * 1024 * 1024, "{largest} bytes");
        assert_eq!(messages.iter().map(|message| message.answers.len()).sum::<usize>(), 128);
    }
}
