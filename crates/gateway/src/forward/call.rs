//! The data that all attempts to forward one request share, and the errors with which `forward.rs`
//! gives up.
//!
//! The errors distinguish two cases. After `unavailable` and `timed_out`, nothing has changed.
//! `unanswered` is for a request that a node may have executed.

use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Response};
use pi_proto::problem::Kind;
use pi_runtime::shutdown::Shutdown;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::backlog::{AnswerKind, Client};
use crate::body::{Body, headers_then_trailers, status_trailers, trailers_only};
use crate::cancel::Progress;
use crate::headers::{GRPC_TIMEOUT, HELD, REQUEST_ID};
use crate::refusal;
use crate::region::Region;
use crate::route::State;

/// A client's request that has arrived whole. `service.rs` builds it, and `forward.rs` sends it.
pub(crate) struct Call<'a> {
    pub(crate) client: &'a Client,
    /// Whether a node has the request now, and whether the client has cancelled it.
    pub(crate) progress: &'a Progress,
    pub(crate) region: &'a Region,
    pub(crate) path: PathAndQuery,
    /// The headers to send to the node.
    pub(crate) headers: HeaderMap,
    /// Whether the client sent the request id, so that its own retry has the same one.
    pub(crate) has_clients_id: bool,
    /// A complete gRPC body.
    pub(crate) body: Bytes,
    /// When the gateway stops waiting for the first message.
    pub(crate) deadline: Instant,
    /// The deadline that the node gets, if the client set one. It may be later than `deadline`.
    pub(crate) client_deadline: Option<Instant>,
    /// The gateway's shutdown, which ends the answer if it is a stream.
    pub(crate) shutdown: &'a Shutdown,
}

impl Call<'_> {
    /// Whether its `.proto` file marks the method as changing nothing.
    pub(crate) fn only_reads(&self) -> bool {
        pi_proto::methods::only_reads(self.path.path())
    }

    pub(crate) fn answer_kind(&self) -> AnswerKind {
        if pi_proto::methods::may_stream(self.path.path()) { AnswerKind::Stream } else { AnswerKind::Unary }
    }

    /// Sets `grpc-timeout` to the time that is left for the next attempt.
    pub(super) fn update_timeout(&mut self) {
        if let Some(deadline) = self.client_deadline
            && let Ok(left) = HeaderValue::try_from(pi_proto::timeout::format(deadline - Instant::now()))
        {
            self.headers.insert(GRPC_TIMEOUT, left);
        }
    }

    /// Marks the next attempt while the region is held (`hold.rs`).
    pub(super) fn update_hold(&mut self) {
        if self.region.hold.is_active() {
            self.headers.insert(HELD, HeaderValue::from_static("1"));
        } else {
            self.headers.remove(HELD);
        }
    }

    /// The answer when a node may have executed the request. A read never has an unknown outcome.
    pub(super) fn unanswered(&self, code: Code, cause: &str) -> Response<Body> {
        let region = self.region;
        let id = self.headers.get(REQUEST_ID).and_then(|id| id.to_str().ok()).unwrap_or_default();
        let status = match (self.only_reads(), code) {
            (false, _) => refusal::outcome_unknown(code, region.name(), id, cause),
            (true, Code::DeadlineExceeded) => {
                self.timed_out("the gateway sent the request to a node and got no response")
            }
            // The nodes answer the gateway's polls, so do not report the region as unavailable.
            (true, _) if region.route().state == State::Open => refusal::broken_off(cause, true),
            (true, _) => self.unavailable(cause),
        };
        self.maybe_executed(status_trailers(&status))
    }

    /// Builds the error response for a request that may have been executed.
    ///
    /// A client's gRPC library may retry an error that comes in a single HEADERS frame, but never
    /// one that follows response headers. A change without the client's own request id gets the
    /// second form, because the gateway would give its retry a new id, and the region would apply
    /// the change twice.
    pub(super) fn maybe_executed(&self, trailers: HeaderMap) -> Response<Body> {
        if self.has_clients_id || self.only_reads() {
            trailers_only(trailers)
        } else {
            headers_then_trailers(trailers)
        }
    }

    /// No node served the request, and it cannot have reached the log.
    pub(super) fn unavailable(&self, cause: &str) -> Status {
        let kind = match self.region.route().state {
            // Only nodes of another Raft group answer, such as the one from before a restore.
            State::Ignored => Kind::GroupIgnored(()),
            State::Leaderless => Kind::LeaderUnreachable(()),
            State::Open | State::Unreachable => Kind::RegionUnreachable(cause.to_owned()),
        };
        refusal::in_region(self.region.name(), kind)
    }

    /// The client's deadline passed, and the request cannot have reached the log.
    pub(super) fn timed_out(&self, cause: &str) -> Status {
        if self.region.is_leaderless() {
            return refusal::no_leader(self.region.name());
        }
        refusal::in_region(self.region.name(), Kind::RegionTimedOut(cause.to_owned()))
    }
}
