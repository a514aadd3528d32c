//! Admits a client's request: its protobuf package, its size, its deadline, its region, and the
//! limits.
//!
//! `server.rs` calls `Gateway::answer` for each request. Health, reflection and ListRegions are
//! answered here. `forward/` passes on everything else.
//!
//! A request is *large* if its headers or its body exceed 16 KiB. Large requests have an additional
//! limit. Limits are shared fairly: a client gets another permit only while it holds no more than
//! are *spare* (free), so one client takes at most about half of a limit.
//!
//! **Invariant:** only protobuf field 1 (the region) is decoded, so a new RPC needs no change here.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::FutureExt as _;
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
use pi_runtime::shutdown::Shutdown;
use pi_types::limits::CLIENT_MESSAGE_BYTES_MAX;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};
use tonic::service::Routes;
use tonic::{Code, Status};
use tower::ServiceExt;

use crate::backlog::{AnswerKind, Client, Clients};
use crate::balancers::Balancers;
use crate::body::{Body, grpc_response, status_response, status_trailers};
use crate::cancel::Progress;
use crate::config::Config;
use crate::fair_share::SharePermit;
use crate::forward::{Call, forward};
use crate::headers::{self, AUTHORIZATION, GRPC_TIMEOUT, SMALL_BYTES_MAX, Size};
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
/// A response for the client, or an error of the gateway itself that is not encoded yet.
type ResponseResult = Result<Response<Body>, Status>;

/// The state that all requests share.
pub(crate) struct Gateway {
    pub(crate) config: Arc<Config>,
    pub(crate) regions: Arc<Regions>,
    /// The cluster's name from the gateway's certificate. Empty in plaintext.
    pub(crate) cluster: String,
    pub(crate) requests: Semaphore,
    pub(crate) large_requests: Semaphore,
    pub(crate) sources: Sources,
    pub(crate) balancers: Arc<Balancers>,
    pub(crate) clients: Arc<Clients>,
    /// Health and reflection.
    pub(crate) local: Routes,
    pub(crate) counts: Arc<Requests>,
    pub(crate) traces: Option<Traces>,
    /// Stops accepting requests, and ends streams.
    pub(crate) draining: Shutdown,
}

/// A request's complete body.
struct Received<'a> {
    body: Bytes,
    size: Size,
    _large_permit: Option<SemaphorePermit<'a>>,
}

impl Gateway {
    /// Answers one request. `progress` records whether a node has it and whether the client has
    /// cancelled it, so that a cancelled request keeps its permits until that attempt ends.
    pub(crate) async fn answer(
        &self,
        request: Request,
        client: &Client,
        progress: &Progress,
    ) -> ResponseResult {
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
        let answer = self.forward(request, client, progress).await;
        // `Err` is the gateway's own refusal, so no node has checked this invalid request's
        // credential. Count it as unauthenticated, or any `authorization` header would avoid that
        // rate limit. A request without the header was already counted above.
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

    async fn answer_here(&self, request: Request, source: SourceAddress) -> ResponseResult {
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
        let permit =
            self.sources.local_stream(source).map_err(|limit| refusal::too_many_streams(source, limit))?;
        let Ok(response) = self.local.clone().oneshot(*request).await;
        Ok(response.map(|rest| Body { rest, ..Body::default() }.holding(permit)))
    }

    async fn forward(&self, request: Request, client: &Client, progress: &Progress) -> ResponseResult {
        let limits = &self.config.limits;
        let too_many = |_| refusal::gateway_overloaded("requests", limits.requests_max);
        let _permit = self.requests.try_acquire().map_err(too_many)?;

        let (http::request::Parts { uri, mut headers, .. }, body) = request.into_parts();
        let timeout = headers.get(GRPC_TIMEOUT).map(parse_timeout).transpose()?;
        let timeout = timeout.map(|timeout| timeout - (timeout / 10).min(DEADLINE_LEAD));
        // `deadline` bounds the gateway's wait for the first message, and the settings cap it. The
        // node gets `client_deadline`, without that cap, so a stream may last as long as its client
        // wants.
        let wait = timeout.unwrap_or(Duration::from_millis(limits.deadline_default_ms));
        let now = Instant::now();
        let deadline = now + wait.min(Duration::from_millis(limits.deadline_max_ms));

        // `for_node` generates a request id if the client sent none. That client's retry would get
        // another id and could run twice, so `Call::maybe_executed` must know who chose the id.
        let request_id = headers.remove(headers::REQUEST_ID);
        let has_clients_id = request_id.is_some();
        let headers = headers::for_node(headers, request_id);
        let size = headers::size(&headers).map_err(|rule| refusal::invalid("metadata", &rule))?;
        let received = timeout_at(deadline, self.receive(body, size, client.source)).await;
        let Received { body, size, _large_permit } = received.map_err(|_| refusal::not_arrived())??;

        let region = self.region(&body)?;
        let mut call = Call {
            client,
            progress,
            region: &region,
            path: uri.into_parts().path_and_query.ok_or_else(|| unknown_method(""))?,
            headers,
            has_clients_id,
            body,
            deadline,
            client_deadline: timeout.and_then(|timeout| now.checked_add(timeout)),
            shutdown: &self.draining,
        };

        let name = call.region.name();
        let begin = |traces: &Traces| traces.begin(call.path.path(), name, REQUEST_ID, &mut call.headers);
        let traced = self.traces.as_ref().map(begin);
        let running = region.counts.get_or_init(|| self.counts.with_value(name)).begin(name);
        let answer = self.admit_and_forward(&mut call, size).await;

        let code = if progress.is_cancelled() { Code::Cancelled } else { code_of(&answer) };
        running.end(code);
        if let Some(traced) = traced {
            traced.end(code);
        }
        Ok(answer)
    }

    /// Forwards a request within the limits of its region, its token and its connection.
    async fn admit_and_forward(&self, call: &mut Call<'_>, size: Size) -> Response<Body> {
        let region = call.region;
        let Ok(_permit) = region.requests.try_acquire() else { return region.region_full.response() };
        let spare = || region.requests.available_permits().min(self.spare(size));

        let token = call.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes).unwrap_or_default();
        // A token has one limit on concurrent reads and another on concurrent changes, so that its
        // reads do not queue behind changes that wait for a slow disk.
        let token = (token, call.only_reads());
        // Queues the request if its auth token already has many at the nodes. `None` is a refusal.
        let Some(token_permit) = region.token_limits.acquire(token, spare(), call.deadline).await else {
            // Without a leader the token's requests pile up, so report the missing leader instead.
            if region.is_leaderless() {
                return status_response(&refusal::no_leader(region.name()));
            }
            return region.token_full.response();
        };

        // A client that signs a new token for each request never reaches a token's limit. So each
        // connection also gets only a fair share of the region's limit.
        let Ok(connection_permit) = region.connection_shares.take((call.client.remote, size), spare()) else {
            return match size {
                Size::Small => region.region_full.response(),
                Size::Large => status_response(&self.too_many_large()),
            };
        };

        let streams = region.streams_of(call.path.path());
        let stream = (call.answer_kind() == AnswerKind::Stream).then(|| Arc::clone(&streams.permits));
        let Ok(stream) = stream.map(Semaphore::try_acquire_owned).transpose() else {
            return streams.full.response();
        };

        let mut answer = forward(call, Duration::from_millis(self.config.nodes.unavailable_after_ms)).await;
        if let Some(permit) = stream {
            answer = answer.map(|body| body.holding(permit));
        }
        drop(connection_permit);
        // The token's limit adapts to the outcome and the latency of this request.
        token_permit.end(code_of(&answer)).await;
        answer
    }

    /// How many further requests of this size the limits for all regions allow.
    fn spare(&self, size: Size) -> usize {
        let of_any_size = self.requests.available_permits();
        match size {
            Size::Small => of_any_size,
            Size::Large => of_any_size.min(self.large_requests.available_permits()),
        }
    }

    fn too_many_large(&self) -> Status {
        refusal::gateway_overloaded("large requests", self.config.limits.large_requests_max)
    }

    /// Keeps a client that never finishes its requests from taking all of a limit.
    fn admit_incomplete(
        &self,
        source: SourceAddress,
        size: Size,
    ) -> Result<SharePermit<'_, (SourceAddress, Size)>, Status> {
        let what = if size == Size::Large { "large requests" } else { "requests" };
        let too_many = |held| refusal::gateway_overloaded(&format!("incomplete {what} from {source}"), held);
        self.sources.incomplete.take((source, size), self.spare(size)).map_err(too_many)
    }

    /// Reads the body of a request whose headers have `size`. A body of one frame is not copied.
    async fn receive(
        &self,
        mut body: Incoming,
        mut size: Size,
        source: SourceAddress,
    ) -> Result<Received<'_>, Status> {
        let admit_large = || self.large_requests.try_acquire().map_err(|_| self.too_many_large());
        let mut large_permit = (size == Size::Large).then(admit_large).transpose()?;
        let mut incomplete_permit = None;

        let (mut first, mut all) = (Bytes::new(), BytesMut::new());
        loop {
            // A request counts as incomplete from the first time that the gateway must wait for a
            // frame of its body. Most requests arrive whole, and need no permit for that.
            let frame = if let Some(arrived) = body.frame().now_or_never() {
                arrived
            } else {
                if incomplete_permit.is_none() {
                    incomplete_permit = Some(self.admit_incomplete(source, size)?);
                }
                body.frame().await
            };

            let interrupted = |error| Status::cancelled(format!("the request was interrupted: {error}"));
            let Some(frame) = frame.transpose().map_err(interrupted)? else { break };
            // Clients end a request that fitted into one frame with an empty one.
            let Some(data) = frame.into_data().ok().filter(|data| !data.is_empty()) else { continue };

            let length = first.len() + all.len() + data.len();
            if length > frame::PREFIX_BYTES + CLIENT_MESSAGE_BYTES_MAX {
                return Err(refusal::too_large(CLIENT_MESSAGE_BYTES_MAX));
            }
            if length > SMALL_BYTES_MAX && size == Size::Small {
                large_permit = Some(admit_large()?);
                // Release the permit for a small incomplete request. The next wait takes a large
                // one.
                (size, incomplete_permit) = (Size::Large, None);
            }

            // Keep the first frame in `first`, without a copy. A second one moves both to `all`.
            if length == data.len() {
                first = data;
            } else {
                all.extend_from_slice(&std::mem::take(&mut first));
                all.extend_from_slice(&data);
            }
        }

        let body = if all.is_empty() { first } else { all.freeze() };
        Ok(Received { body, size, _large_permit: large_permit })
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
            available: region.route().leader.is_available(),
        });
        let data = Frame::data(frame::encode(&regions::ListRegionsResponse {
            regions: regions.collect(),
            cluster: self.cluster.clone(),
            gateway_version: env!("CARGO_PKG_VERSION").to_owned(),
        }));
        grpc_response(Body::complete(Some(data), Frame::trailers(status_trailers(&Status::ok("")))))
    }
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
