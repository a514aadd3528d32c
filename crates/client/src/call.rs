//! One unary call: region, metadata, deadline, and the loop of attempts.
//!
//! A mutation carries a request id by which the region recognizes a retry, so it is as safe to
//! retry as a read.

use std::time::Duration;

use pi_auth::AccessKeyId;
use pi_auth::jwt::Audience;
use pi_proto::metadata;
use pi_proto::reason::settles_earlier_attempts;
use pi_runtime::backoff::Backoff;
use pi_types::RequestId;
use pi_types::limits::CLIENT_MESSAGE_BYTES_MAX;
use prost::Message;
use tokio::time::Instant;
use tonic::codegen::http::HeaderMap;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::attempt::{Attempts, Failed, Operation, Undecided, neutral_cause};
use crate::error::message;
use crate::{CallOptions, Client, Credential, Error};

impl Client {
    /// A new id for one mutation. Ids contain a time, corrected by any known skew to the region.
    pub fn new_request_id(&self, region: &str) -> RequestId {
        self.inner.clocks.new_request_id(region)
    }

    /// Signs the field `revocation` of a request that disables `key`. Send the same bytes to every
    /// region. Their time is corrected by any known skew to `region`. `None` without a secret key.
    pub fn sign_revocation(&self, region: &str, key: AccessKeyId, force: bool) -> Option<Vec<u8>> {
        let Credential::Signer { signer, cluster } = self.credential.as_deref()? else { return None };
        Some(signer.revoke(cluster, key, self.new_request_id(region).time_ms(), force).to_bytes())
    }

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
        let mutates = operation.mutates();
        let mut request_id =
            mutates.then(|| options.request_id.unwrap_or_else(|| self.new_request_id(&attempts.region)));
        let mut may_replace_id = options.request_id.is_none();
        let mut delays = Backoff::default().iter(pi_runtime::random::generator());
        while Instant::now() < deadline {
            let holder = match self.with_issued_token(audience.as_ref(), deadline).await {
                Ok(holder) => holder,
                Err(failure) if attempts.may_have_happened => {
                    attempts.reported = Undecided::because(failure.to_string());
                    break;
                }
                Err(failure) => return Err(self.without_token(attempts, failure)),
            };
            let send = |channel| {
                let prepared = holder.prepare(request.clone(), audience.as_ref());
                send(channel, with_call_metadata(prepared, request_id, deadline))
            };
            let sent = Instant::now();
            let failure = match self.attempt(&mut attempts, audience.as_ref(), deadline, send).await {
                Ok((answer, _)) => return Ok(answer),
                Err(Failed::Undecided(failure)) => failure,
                Err(Failed::Refused(refusal)) => {
                    let clocks = &self.inner.clocks;
                    let is_corrected = request_id
                        .is_some_and(|id| clocks.learn_from_request(&attempts.region, id, &refusal));
                    // This refusal does not show that an earlier attempt changed nothing.
                    if attempts.may_have_happened && !settles_earlier_attempts(refusal.reason.as_deref()) {
                        let neutral_cause = neutral_cause(&refusal);
                        attempts.reported =
                            Undecided { neutral_cause, ..Undecided::because(message(&refusal)) };
                        break;
                    }
                    // If only the id's time was refused, retry once with a corrected id.
                    if !(is_corrected && std::mem::take(&mut may_replace_id)) {
                        return Err(holder.refused(refusal));
                    }
                    request_id = Some(self.new_request_id(&attempts.region));
                    continue;
                }
            };

            let delay = delays.next_delay().max(failure.retry_after);
            tracing::debug!(operation = operation.title(), cause = %failure.cause, ?delay, "request attempt failed");

            // Probes of members take seconds if a firewall drops them. If the deadline ended a
            // retry, its unknown outcome would hide which members are unreachable.
            let lacks_time = failure.lacks_members && Instant::now() + delay + 2 * sent.elapsed() > deadline;
            attempts.record(failure);
            if lacks_time || attempts.is_permanent(self) || !attempts.pause(self, delay, deadline).await {
                break;
            }
        }
        Err(match request_id {
            Some(request_id) if attempts.may_have_happened => {
                let Undecided { cause, neutral_cause, .. } = attempts.reported;
                let cause = neutral_cause.map_or(cause, str::to_owned);
                Error::Unknown { request_id, operation: operation.title(), region: attempts.region, cause }
            }
            _ => attempts.unavailable(self).into(),
        })
    }

    /// Fills a request's region if it is empty, and returns it.
    pub(crate) fn fill_region(&self, field: &mut String, options: &CallOptions) -> Result<String, Error> {
        if field.is_empty() {
            let region = options.region.as_ref().or(self.inner.region.as_ref());
            *field = region.ok_or_else(|| Error::invalid("no region specified"))?.to_string();
        }
        Ok(field.clone())
    }

    pub(crate) fn deadline(&self, options: &CallOptions) -> Duration {
        options.deadline.unwrap_or(self.inner.deadline)
    }

    /// The cluster and region that a call's tokens must name. `None` if the call needs no audience.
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

fn with_call_metadata<T>(mut request: Request<T>, id: Option<RequestId>, deadline: Instant) -> Request<T> {
    if let Some(id) = id {
        let value = id.to_string().try_into().expect("a hyphenated UUID is ASCII");
        request.metadata_mut().insert(metadata::REQUEST_ID, value);
    }
    request.set_timeout(deadline.saturating_duration_since(Instant::now()));
    request
}

fn check_size(request: &impl Message) -> Result<(), Error> {
    let (bytes, limit) = (request.encoded_len(), CLIENT_MESSAGE_BYTES_MAX);
    if bytes > limit {
        return Err(Error::invalid(format!("the request is too large: {bytes} bytes (limit {limit})")));
    }
    Ok(())
}
