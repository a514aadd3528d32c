//! What every request passes, whoever brings it: whether there is room, what it counts as, and that each error is one of ours.

use std::convert::Infallible;
use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{HeaderMap, Request, Response};
use pi_net::monitor::count::Running;
use pi_net::trace::{Traced, Traces};
use pi_proto::metadata::REQUEST_ID;
use pi_proto::status::unknown_method;
use pi_raft::NodeId;
use pi_types::limits::CLIENT_MESSAGE_BYTES_MAX;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::{Code, Status};
use tower::Service;

use crate::config::Limits;
use crate::metrics::Metrics;
use crate::status;

/// How many requests are worked on at once, and what the rest is told. A watch counts until its stream begins; its
/// stream has bounds of its own. All are counted, whoever brings them.
#[derive(Clone)]
pub struct Bound {
    region: Arc<str>,
    requests_max: usize,
    /// `None`: as many as come.
    permits: Option<Arc<Semaphore>>,
    /// Who leads, as far as this node knows.
    leader: CurrentLeader,
    metrics: Arc<Metrics>,
    /// `None`: nobody collects traces.
    traces: Option<Traces>,
}

type CurrentLeader = Arc<dyn Fn() -> Option<NodeId> + Send + Sync>;

/// A request that was let in. Until it ends, it takes one of the places.
pub struct Admitted {
    metrics: Arc<Metrics>,
    running: Running,
    traced: Option<Traced>,
    _place: Option<OwnedSemaphorePermit>,
}

impl Bound {
    /// `limits.requests_max` requests at once.
    pub fn new(
        region: &str,
        limits: &Limits,
        leader: CurrentLeader,
        metrics: Arc<Metrics>,
        traces: Option<Traces>,
    ) -> Self {
        let requests_max = limits.requests_max;
        let permits = Some(Arc::new(Semaphore::new(requests_max)));
        Self { region: region.into(), requests_max, permits, leader, metrics, traces }
    }

    /// The same without the bound: errors are translated, nothing is refused. What gateways ask for themselves is not traced.
    pub fn without_limit(&self) -> Self {
        Self { permits: None, traces: None, ..self.clone() }
    }

    /// Wraps a service: at most `requests_max` requests, shared with all others of this bound.
    pub fn around<T>(&self, service: T) -> Bounded<T> {
        Bounded { bound: self.clone(), service }
    }

    /// Lets a request in, if there is room.
    /// Counts a refusal in the metrics.
    pub fn begin(&self, path: &str, headers: &mut HeaderMap) -> Result<Admitted, Status> {
        let running = self.metrics.begin(path);
        let Ok(place) = self.permits.clone().map(Semaphore::try_acquire_owned).transpose() else {
            let status = status::overloaded(&self.region, self.requests_max, (self.leader)());
            self.metrics.end(running, Some(&status));
            return Err(status);
        };
        let begin = |traces: &Traces| traces.begin(path, &self.region, REQUEST_ID, headers);
        let traced = self.traces.as_ref().map(begin);
        Ok(Admitted { metrics: Arc::clone(&self.metrics), running, traced, _place: place })
    }

    /// What to answer in place of a refusal that is not ours. tonic refuses by itself, and without details, what does not decode,
    /// as OUT_OF_RANGE (too large) or INTERNAL (not protobuf), and methods that `service` does not have. All are the caller's
    /// mistake, and callers of ours expect an `ErrorInfo` on every error.
    pub fn translate(&self, service: &str, status: &Status) -> Option<Status> {
        if !status.details().is_empty() {
            return None;
        }
        let text = match status.code() {
            Code::OutOfRange => {
                format!(
                    "the request is too large: the limit is {CLIENT_MESSAGE_BYTES_MAX} bytes as one message"
                )
            }
            Code::Internal => "the request is not a valid protobuf message of this method".to_owned(),
            // With a message, it is about the request's encoding.
            Code::Unimplemented if status.message().is_empty() => return Some(unknown_method(service)),
            Code::Unimplemented => status.message().to_owned(),
            _ => return None,
        };
        Some(status::unreadable_message(&self.region, text))
    }
}

impl Admitted {
    /// Does the work.
    pub async fn during<F: Future>(&self, work: F) -> F::Output {
        match &self.traced {
            Some(traced) => traced.during(work).await,
            None => work.await,
        }
    }

    /// The request is answered, or refused with this. Of a stream that began well, the status comes later, as a trailer.
    pub fn end(self, refused: Option<&Status>) {
        let code = self.metrics.end(self.running, refused);
        if let Some(traced) = self.traced {
            traced.end(code);
        }
    }
}

/// A service behind a [`Bound`]: what is too much is refused at once, and errors of the gRPC layer become ours.
#[derive(Clone)]
pub struct Bounded<T> {
    bound: Bound,
    service: T,
}

impl<T: NamedService> NamedService for Bounded<T> {
    const NAME: &'static str = T::NAME;
}

impl<T> Service<Request<Body>> for Bounded<T>
where
    T: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + NamedService,
    T::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (mut head, body) = request.into_parts();
        let admitted = match self.bound.begin(head.uri.path(), &mut head.headers) {
            Ok(admitted) => admitted,
            Err(status) => return Box::pin(ready(Ok(status.into_http()))),
        };
        let answer = self.service.call(Request::from_parts(head, body));
        let bound = self.bound.clone();
        Box::pin(async move {
            let response = admitted.during(answer).await?;
            let headers = response.headers();
            let refused =
                headers.contains_key(Status::GRPC_STATUS).then(|| Status::from_header_map(headers)).flatten();
            let ours = refused.as_ref().and_then(|status| bound.translate(T::NAME, status));
            admitted.end(ours.as_ref().or(refused.as_ref()));
            Ok(ours.map_or(response, Status::into_http))
        })
    }
}
