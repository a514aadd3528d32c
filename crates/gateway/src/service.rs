//! Admits a client's request: its package, its size, its deadline, its region, and the limits.
//!
//! Health, reflection and ListRegions are answered here. `forward/` passes on everything else.
//!
//! **Invariant:** only field 1 of a forwarded request is decoded, so a new RPC needs no change.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Response, StatusCode};
use http_body::Frame;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use pi_net::monitor::count::Requests;
use pi_net::trace::Traces;
use pi_proto::fields::region_of;
use pi_proto::frame;
use pi_proto::metadata::REQUEST_ID;
use pi_proto::methods::unknown_method;
use pi_proto::regions::v1 as regions;
use pi_runtime::permits::{Permit, Permits};
use pi_runtime::shutdown::Shutdown;
use pi_types::limits::CLIENT_MESSAGE_BYTES_MAX;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};
use tonic::service::Routes;
use tonic::{Code, Status};
use tower::ServiceExt;

use crate::backlog::{AnswerKind, Client, Clients};
use crate::body::{Body, grpc_response, status_response, status_trailers};
use crate::config::Config;
use crate::forward::{Call, forward};
use crate::headers::{self, AUTHORIZATION, GRPC_TIMEOUT};
use crate::region::Region;
use crate::regions::Regions;
use crate::source::{SourceAddress, Sources};
use crate::{local, refusal};

const LIST_REGIONS: &str = "/pi.regions.v1.Regions/ListRegions";
/// The gateway answers up to this much before a client's deadline, because its error is more
/// precise than the client's own timeout.
const DEADLINE_LEAD: Duration = Duration::from_millis(100);

/// Boxed, because it passes through several futures, and each would reserve room for it twice.
type Request = Box<http::Request<Incoming>>;
type Answer = Result<Response<Body>, Status>;

/// The state that all requests share.
pub(crate) struct Gateway {
    pub(crate) config: Arc<Config>,
    pub(crate) regions: Arc<Regions>,
    /// Empty in plaintext.
    pub(crate) cluster: String,
    pub(crate) requests: Semaphore,
    pub(crate) large_requests: Semaphore,
    pub(crate) sources: Sources,
    pub(crate) clients: Arc<Clients>,
    /// Health and reflection.
    pub(crate) local: Routes,
    pub(crate) health: Arc<local::Health>,
    pub(crate) counts: Arc<Requests>,
    pub(crate) traces: Option<Traces>,
    /// Stops accepting requests, and ends streams.
    pub(crate) draining: Shutdown,
}

/// What a large request holds.
struct LargePermits<'a> {
    until_answered: SemaphorePermit<'a>,
    _until_complete: Permit<SourceAddress>,
}

/// Keeps a client that never finishes its requests from taking all of a limit.
fn admit_incomplete(
    permits: &Permits<SourceAddress>,
    what: &str,
    source: SourceAddress,
) -> Result<Permit<SourceAddress>, Status> {
    let too_many = || refusal::gateway_overloaded(&format!("incomplete {what} from {source}"), permits.max());
    permits.take(source).ok_or_else(too_many)
}

impl Gateway {
    pub(crate) async fn answer(&self, request: Request, client: &Client) -> Answer {
        let source = client.source;
        if !is_grpc(&request) || !is_forwarded(request.uri().path()) {
            self.limit_public(source)?;
            // Boxed, because it is rare and would enlarge every request's future.
            return Box::pin(self.answer_here(request, source)).await;
        }
        let has_credential = request.headers().contains_key(AUTHORIZATION);
        if !has_credential {
            self.limit_public(source)?;
        }
        let answer = self.forward(request, client).await;
        // No node has checked the credential of a request that the gateway refuses as invalid.
        if let Err(refused) = &answer
            && matches!(refused.code(), Code::InvalidArgument | Code::Unimplemented)
            && has_credential
        {
            self.limit_public(source)?;
        }
        answer
    }

    /// Counts an answer that needs no credential against the source's rate.
    fn limit_public(&self, source: SourceAddress) -> Result<(), Status> {
        self.sources.public_answer(source).map_err(|exceeded| refusal::rate_limited(source, exceeded))
    }

    async fn answer_here(&self, request: Request, source: SourceAddress) -> Answer {
        if !is_grpc(&request) {
            let refused = refusal::invalid(
                "content-type",
                "expected a POST request with content type application/grpc",
            );
            let mut response = status_response(&refused);
            // As gRPC requires: other HTTP clients would take a gRPC error's 200 for success.
            *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
            return Ok(response);
        }
        let path = request.uri().path();
        if path == LIST_REGIONS {
            return Ok(self.list_regions());
        }
        if !local::PACKAGES.iter().any(|package| path.starts_with(package)) {
            return Err(unknown_method(path));
        }
        let streams = &self.sources.local_streams;
        let place = streams.take(source).ok_or_else(|| refusal::too_many_streams(source, streams.max()))?;
        self.health.update().await;
        let Ok(response) = self.local.clone().oneshot(*request).await;
        Ok(response.map(|rest| Body { rest, ..Body::default() }.holding(place)))
    }

    async fn forward(&self, request: Request, client: &Client) -> Answer {
        let Config { limits, nodes, .. } = &*self.config;
        let too_many = |_| refusal::gateway_overloaded("requests", limits.requests_max);
        let _permit = self.requests.try_acquire().map_err(too_many)?;
        let (http::request::Parts { uri, headers, .. }, body) = request.into_parts();
        let timeout = headers.get(GRPC_TIMEOUT).map(parse_timeout).transpose()?;
        let timeout = timeout.map(|timeout| timeout - (timeout / 10).min(DEADLINE_LEAD));
        // Only our own wait is bounded. A stream may last as long as its client wants.
        let wait = timeout.unwrap_or(Duration::from_millis(limits.deadline_default_ms));
        let now = Instant::now();
        let deadline = now + wait.min(Duration::from_millis(limits.deadline_max_ms));
        let headers = headers::for_node(headers);
        let size = headers::size(&headers).map_err(|rule| refusal::invalid("metadata", &rule))?;
        let body = timeout_at(deadline, self.read_body(body, size, client.source)).await;
        let (body, large_permit) = body.map_err(|_| refusal::not_arrived())??;
        let region = self.region(&body)?;
        let mut call = Call {
            client,
            region: &region,
            path: uri.into_parts().path_and_query.ok_or_else(|| unknown_method(""))?,
            headers,
            body,
            deadline,
            client_deadline: timeout.and_then(|timeout| now.checked_add(timeout)),
            shutdown: &self.draining,
        };
        let name = call.region.name();
        let begin = |traces: &Traces| traces.begin(call.path.path(), name, REQUEST_ID, &mut call.headers);
        let traced = self.traces.as_ref().map(begin);
        let running = region.counts.get_or_init(|| self.counts.with_value(name)).begin(name);
        // A queued request keeps its permit, so a flood must leave large ones to others too.
        let large_spare =
            large_permit.as_ref().map_or(usize::MAX, |_| self.large_requests.available_permits());
        let retry_for = Duration::from_millis(nodes.unavailable_after_ms);
        let answer = admit_and_forward(&call, large_spare, retry_for).await;
        let code = code_of(&answer);
        running.end(code);
        if let Some(traced) = traced {
            traced.end(code);
        }
        Ok(answer)
    }

    fn admit_large(&self, source: SourceAddress) -> Result<LargePermits<'_>, Status> {
        let too_many =
            |_| refusal::gateway_overloaded("large requests", self.config.limits.large_requests_max);
        Ok(LargePermits {
            until_answered: self.large_requests.try_acquire().map_err(too_many)?,
            _until_complete: admit_incomplete(&self.sources.incomplete_large, "large requests", source)?,
        })
    }

    /// A body of one frame is not copied. A longer one needs a permit of `large_requests`, and so
    /// do large headers.
    async fn read_body(
        &self,
        mut body: Incoming,
        headers: headers::Size,
        source: SourceAddress,
    ) -> Result<(Bytes, Option<SemaphorePermit<'_>>), Status> {
        let _until_complete = admit_incomplete(&self.sources.incomplete, "requests", source)?;
        let mut large = (headers == headers::Size::Large).then(|| self.admit_large(source)).transpose()?;

        let (mut first, mut all) = (Bytes::new(), BytesMut::new());
        while let Some(frame) = body.frame().await {
            let frame =
                frame.map_err(|error| Status::cancelled(format!("the request was interrupted: {error}")))?;
            // Clients end a request that fitted into one frame with an empty one.
            let Some(data) = frame.into_data().ok().filter(|data| !data.is_empty()) else { continue };
            if first.len() + all.len() + data.len() > frame::PREFIX_BYTES + CLIENT_MESSAGE_BYTES_MAX {
                return Err(refusal::too_large(CLIENT_MESSAGE_BYTES_MAX));
            }
            if first.is_empty() && all.is_empty() {
                first = data;
                continue;
            }
            if large.is_none() {
                large = Some(self.admit_large(source)?);
            }
            all.extend_from_slice(&std::mem::take(&mut first));
            all.extend_from_slice(&data);
        }
        Ok((if all.is_empty() { first } else { all.freeze() }, large.map(|large| large.until_answered)))
    }

    /// The region that a request's field 1 names.
    fn region(&self, body: &[u8]) -> Result<Arc<Region>, Status> {
        let message = frame::message_of(body).map_err(|error| match error {
            frame::Error::Compressed => refusal::compressed(&error),
            frame::Error::NotOneMessage => refusal::invalid("request", &error.to_string()),
        })?;
        let named = region_of(message).map_err(|error| refusal::invalid("request", &error.to_string()))?;
        let named = named.filter(|name| !name.is_empty());
        let regions = self.regions.load();
        let known = || regions.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        named
            .and_then(|name| regions.get(name).cloned())
            .ok_or_else(|| refusal::unknown_region(named, &known()))
    }

    fn list_regions(&self) -> Response<Body> {
        let served = self.regions.load();
        let regions = served.iter().map(|(name, region)| regions::Region {
            name: name.clone(),
            available: region.leader.is_available(),
        });
        let data = Frame::data(frame::encode(&regions::ListRegionsResponse {
            regions: regions.collect(),
            cluster: self.cluster.clone(),
            gateway_version: env!("CARGO_PKG_VERSION").to_owned(),
        }));
        grpc_response(Body::complete(Some(data), Frame::trailers(status_trailers(&Status::ok("")))))
    }
}

/// Forwards a request within the limits of its region, its token and its connection. The token
/// cannot queue more than `spare_max` requests.
async fn admit_and_forward(call: &Call<'_>, spare_max: usize, retry_for: Duration) -> Response<Body> {
    let region = call.region;
    let Ok(_permit) = region.requests.try_acquire() else { return region.region_full.response() };

    let token = call.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes).unwrap_or_default();
    let spare = spare_max.min(region.requests.available_permits());
    let Some(admitted) = region.callers.admit((token, call.only_reads()), spare, call.deadline).await else {
        // Without a leader, a queue is a symptom and not the cause.
        if region.is_leaderless() {
            return status_response(&refusal::no_leader(region.name()));
        }
        return region.caller_full.response();
    };

    // A flood with a new token for each request passes the windows, and would fill the region.
    let Some(sent) = region.callers.count(call.client.remote, region.requests.available_permits()) else {
        return region.region_full.response();
    };

    let stream = (call.answer_kind() == AnswerKind::Stream).then(|| Arc::clone(&region.streams));
    let Ok(stream) = stream.map(Semaphore::try_acquire_owned).transpose() else {
        return region.streams_full.response();
    };

    let mut answer = forward(call, retry_for).await;
    if let Some(permit) = stream {
        answer = answer.map(|body| body.holding(permit));
    }
    drop(sent);
    admitted.end(code_of(&answer)).await;
    answer
}

fn is_grpc(request: &Request) -> bool {
    let content_type = request.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    // "application/grpc+proto" and parameters are fine; "application/grpc-web" is another protocol.
    let suffix = content_type.strip_prefix(b"application/grpc");
    request.method() == Method::POST && matches!(suffix, Some([] | [b'+' | b';', ..]))
}

/// Whether the regions answer `/package.Service/Method`.
fn is_forwarded(path: &str) -> bool {
    let package = || Some(path.strip_prefix('/')?.split_once('/')?.0.rsplit_once('.')?.0);
    path != LIST_REGIONS && package().is_some_and(pi_proto::methods::is_public)
}

fn parse_timeout(value: &HeaderValue) -> Result<Duration, Status> {
    pi_proto::timeout::parse(value.as_bytes()).ok_or_else(|| {
        refusal::invalid("grpc-timeout", "expected up to 8 digits followed by a unit (H, M, S, m, u or n)")
    })
}

/// The code for metrics and traces. A stream that has begun counts as a success.
fn code_of(answer: &Response<Body>) -> Code {
    let trailers = answer.body().ready.iter().flatten().find_map(Frame::trailers_ref);
    let code = trailers.unwrap_or(answer.headers()).get(Status::GRPC_STATUS);
    code.map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()))
}
