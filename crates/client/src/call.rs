//! One unary call: region, metadata, deadline, and the loop of attempts.
//!
//! A mutation carries a request id by which the region recognizes a retry, so it is as safe to
//! retry as a read.

use std::time::{Duration, Instant};

use pi_auth::jwt::Audience;
use pi_proto::metadata;
use pi_proto::reason::settles_earlier_attempts;
use pi_runtime::backoff::Backoff;
use pi_types::RequestId;
use pi_types::limits::CLIENT_MESSAGE_BYTES_MAX;
use pi_types::planted::Bug;
use prost::Message;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tonic::codegen::http::HeaderMap;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use uuid::{NoContext, Timestamp, Uuid};

use crate::attempt::{Attempts, Operation, Undecided, neutral_cause};
use crate::error::message;
use crate::{CallOptions, Client, Error};

/// A fresh id for one mutation, for callers that want to know it before the call.
pub fn new_request_id() -> RequestId {
    // Not `now_v7`, which is monotonic: after a fast clock is corrected, its ids would stay in the
    // future, and regions would refuse them.
    let id = Uuid::new_v7(Timestamp::now(NoContext));
    RequestId::from_bytes(id.as_bytes()).expect("`new_v7` returns a UUIDv7")
}

impl Client {
    /// Retries a call until it is answered or refused, or its deadline passes.
    pub(crate) async fn call<Req, Res, Fut>(
        &self,
        operation: Operation,
        region: String,
        request: Req,
        options: CallOptions,
        send: impl Fn(Channel, Request<Req>) -> Fut,
    ) -> Result<Res, Error>
    where
        Req: Message + Clone,
        Fut: Future<Output = Result<Response<Res>, Status>>,
    {
        let audience = self.audience(&region)?;
        check_size(&request)?;
        let mut attempts = Attempts::new(operation, region);
        let deadline = attempts.started + self.deadline(&options);
        let mutates = matches!(operation, Operation::Mutation(_));
        let request_id = mutates.then(|| options.request_id.unwrap_or_else(new_request_id));
        let mut may_have_happened = false;
        let mut last = Undecided::because("the deadline had passed before the first attempt");
        let mut delays = Backoff::default().iter(SmallRng::from_os_rng());
        while let Some(remaining) = deadline.checked_duration_since(Instant::now()).filter(|it| !it.is_zero())
        {
            attempts.count += 1;
            let request_id = request_id.filter(|_| !Bug::RetriesWithoutId.is_planted());
            let mut prepared = self.prepare(request.clone(), audience.as_ref());
            if let Some(id) = request_id {
                let value = id.to_string().try_into().expect("a hyphenated UUID is ASCII");
                prepared.metadata_mut().insert(metadata::REQUEST_ID, value);
            }
            prepared.set_timeout(remaining);
            let (endpoint, channel) = self.next_channel();
            last = match tokio::time::timeout(remaining, send(channel, prepared)).await {
                Ok(Ok(answer)) => return Ok(answer.into_inner()),
                Ok(Err(status)) => match self.classify(&status) {
                    Ok(undecided) => undecided,
                    Err(refusal)
                        if may_have_happened && !settles_earlier_attempts(refusal.reason.as_deref()) =>
                    {
                        (last.cause, last.neutral_cause) = (message(&refusal), neutral_cause(&refusal));
                        break;
                    }
                    Err(refusal) => return Err(Error::Refused(refusal)),
                },
                Err(_) => {
                    let cause = format!("no answer within {:.1} s", attempts.started.elapsed().as_secs_f64());
                    Undecided { may_have_happened: true, ..Undecided::because(cause) }
                }
            };
            may_have_happened |= mutates && last.may_have_happened;
            attempts.tls_refused.extend(last.tls_refused.then_some(endpoint));
            let delay = delays.next_delay().max(last.retry_after);
            if attempts.is_permanent(self) || Instant::now() + delay >= deadline {
                break;
            }
            tracing::debug!(operation = operation.title(), cause = %last.cause, ?delay, "trying again");
            tokio::time::sleep(delay).await;
        }
        Err(match request_id {
            Some(request_id) if may_have_happened => {
                let cause = last.neutral_cause.map_or(last.cause, str::to_owned);
                Error::Unknown { request_id, operation: operation.title(), region: attempts.region, cause }
            }
            _ => attempts.unavailable(self, last).into(),
        })
    }

    /// Fills a request's region if it is empty, and returns it.
    pub(crate) fn fill_region(&self, field: &mut String, options: &CallOptions) -> Result<String, Error> {
        if field.is_empty() {
            let region = options.region.as_ref().or(self.inner.region.as_ref());
            *field = region.ok_or_else(|| Error::invalid("no region is named"))?.to_string();
        }
        Ok(field.clone())
    }

    pub(crate) fn deadline(&self, options: &CallOptions) -> Duration {
        options.deadline.unwrap_or(self.inner.deadline)
    }

    /// The audience to sign a call's tokens for; see [`crate::Credential`].
    pub(crate) fn audience(&self, region: &str) -> Result<Option<Audience>, Error> {
        self.credential.as_ref().map_or(Ok(None), |credential| credential.audience(region))
    }

    /// Adds the token to a message. Sets no `grpc-timeout`, which would limit a stream's life.
    pub(crate) fn prepare<T>(&self, message: T, audience: Option<&Audience>) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(value) = self.credential.as_ref().and_then(|it| it.authorization(audience)) {
            // Through a header map, so that the value is not copied and stays marked sensitive.
            let mut headers = HeaderMap::new();
            headers.insert(metadata::AUTHORIZATION, value);
            *request.metadata_mut() = MetadataMap::from_headers(headers);
        }
        request
    }
}

fn check_size(request: &impl Message) -> Result<(), Error> {
    let (bytes, limit) = (request.encoded_len(), CLIENT_MESSAGE_BYTES_MAX);
    if bytes > limit {
        return Err(Error::invalid(format!("the request has {bytes} bytes, at most {limit} are accepted")));
    }
    Ok(())
}
