//! Keeps a client from concluding that nothing changed when its gRPC library has retried a change
//! automatically, and the retry is refused. `forward.rs` handles the gateway's own retries.
//!
//! A library returns only the error of its last attempt, although an earlier one may have applied
//! the change. The gateway cannot know how the earlier ones ended, because another gateway may have
//! served them. So `server.rs` passes the answer to such a retry through `correct`, which reports
//! the outcome as unknown.

use http::{HeaderName, Request, Response};
use http_body::Frame;
use pi_proto::status::{Details, decode};
use pi_proto::{methods, reason};
use tonic::{Code, Status};

use crate::body::{Body, status_trailers};
use crate::refusal;

/// The number of earlier attempts, which a library adds to each retry (gRFC A6).
const PREVIOUS_ATTEMPTS: HeaderName = HeaderName::from_static("grpc-previous-rpc-attempts");

/// Whether a request is a library's retry of a change.
pub(crate) fn is_retried_change<B>(request: &Request<B>) -> bool {
    let is_retry = request.headers().get(PREVIOUS_ATTEMPTS).is_some_and(|count| count != "0");
    let path = request.uri().path();
    is_retry && !methods::only_reads(path) && !methods::may_stream(path)
}

/// Replaces a refusal that covers only this attempt by OUTCOME_UNKNOWN. The status stays where it
/// was, in the headers or in the trailers, because a library retries only a status in the headers.
pub(crate) fn correct(answer: Response<Body>) -> Response<Body> {
    let (mut head, mut body) = answer.into_parts();
    let trailers = body.ready.iter_mut().flatten().find_map(Frame::trailers_mut);
    let trailers = trailers.unwrap_or(&mut head.headers);

    let details = Status::from_header_map(trailers).map(|status| decode(&status));
    if let Some(refused) = details.filter(covers_one_attempt) {
        trailers.extend(status_trailers(&refusal::retry_refused(refused)));
    }
    Response::from_parts(head, body)
}

/// Whether this is a refusal that leaves open what the earlier attempts did.
fn covers_one_attempt(status: &Details) -> bool {
    match status.reason.as_deref() {
        // A status without a reason is a success, or already means an unknown outcome.
        None | Some(reason::OUTCOME_UNKNOWN) => false,
        // Some reasons also settle the earlier attempts, for example invalid content, which all
        // attempts share. A status with the code UNAVAILABLE is never taken to settle them.
        other => status.code == Code::Unavailable || !reason::settles_earlier_attempts(other),
    }
}
