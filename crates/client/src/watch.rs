//! A stream of changes that reconnects and resumes after the last answer that it returned.
//!
//! [`Link`] reports whether it is connected, because a quiet stream looks like a broken one. When
//! the history is gone (`WATCH_TOO_OLD`), the caller must read the whole state again.

use std::sync::Arc;
use std::time::Duration;

use pi_auth::jwt::Audience;
use pi_runtime::backoff::{Backoff, Delays};
use rand::rngs::SmallRng;
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::attempt::{Attempts, Failed, Operation, Undecided};
use crate::connection::Connection;
use crate::{ANSWER_BYTES_MAX, CallOptions, Client, Error, nodes, pods, secrets};
use crate::{NodesClient, PodsClient, SecretsClient};

type Opened<Answer> = Result<Response<Streaming<Answer>>, Status>;

/// A request that is answered by a stream of changes.
pub trait Watched: Clone + Send + Sync + 'static {
    /// One change, or the mark that the present state is complete.
    type Answer: Send + 'static;

    /// Makes the request resume after this answer.
    fn advance(&mut self, _answer: &Self::Answer) {}
    /// Sends the request.
    fn open(channel: Channel, request: Request<Self>) -> impl Future<Output = Opened<Self::Answer>> + Send;
}

impl Watched for secrets::WatchRequest {
    type Answer = secrets::WatchResponse;

    fn advance(&mut self, answer: &Self::Answer) {
        if !answer.resume_token.is_empty() {
            self.resume_token.clone_from(&answer.resume_token);
        }
    }

    async fn open(channel: Channel, request: Request<Self>) -> Opened<Self::Answer> {
        SecretsClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX).watch(request).await
    }
}

impl Watched for pods::WatchRequest {
    type Answer = pods::WatchResponse;

    fn advance(&mut self, answer: &Self::Answer) {
        if !answer.resume_token.is_empty() {
            self.resume_token.clone_from(&answer.resume_token);
        }
    }

    async fn open(channel: Channel, request: Request<Self>) -> Opened<Self::Answer> {
        PodsClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX).watch(request).await
    }
}

/// Not resumed: each stream starts with [`nodes::Begin`] and sends the present state.
impl Watched for nodes::WatchRequest {
    type Answer = nodes::WatchResponse;

    async fn open(channel: Channel, request: Request<Self>) -> Opened<Self::Answer> {
        NodesClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX).watch(request).await
    }
}

/// Whether a watch is connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Link {
    /// Changes arrive as they happen.
    Up,
    /// Disconnected, for this cause. The watch reconnects only during [`Watch::next`].
    Down(String),
}

/// See [`Client::watch`].
pub struct Watch<R: Watched = secrets::WatchRequest> {
    client: Client,
    request: R,
    audience: Option<Audience>,
    /// How long connecting may take, retries included.
    deadline: Duration,
    attempts: Attempts,
    delays: Delays<SmallRng>,
    stream: Option<(Streaming<R::Answer>, Arc<Connection>)>,
    link: watch::Sender<Link>,
    was_refused: bool,
}

impl Client {
    /// Watches secrets: the present state, then every change. The deadline bounds each
    /// reconnection with its retries, not the stream.
    pub fn watch(&self, mut request: secrets::WatchRequest, options: CallOptions) -> Result<Watch, Error> {
        let region = self.fill_region(&mut request.region, &options)?;
        Watch::new(self, "watch secrets", region, request, &options)
    }

    /// Watches pods, as [`Client::watch`] does secrets.
    pub fn watch_pods(
        &self,
        mut request: pods::WatchRequest,
        options: CallOptions,
    ) -> Result<Watch<pods::WatchRequest>, Error> {
        let region = self.fill_region(&mut request.region, &options)?;
        Watch::new(self, "watch pods", region, request, &options)
    }

    /// Kubelets: watches the pods bound to a machine and the secrets they name.
    pub fn watch_machine(
        &self,
        mut request: nodes::WatchRequest,
        options: CallOptions,
    ) -> Result<Watch<nodes::WatchRequest>, Error> {
        let region = self.fill_region(&mut request.region, &options)?;
        Watch::new(self, "watch the pods of a machine", region, request, &options)
    }
}

impl Watch {
    /// The token of the last answer that had one.
    pub fn resume_token(&self) -> &str {
        &self.request.resume_token
    }
}

impl<R: Watched> Watch<R> {
    fn new(
        client: &Client,
        title: &'static str,
        region: String,
        request: R,
        options: &CallOptions,
    ) -> Result<Self, Error> {
        Ok(Self {
            client: client.clone(),
            request,
            audience: client.audience(&region)?,
            deadline: client.deadline(options),
            attempts: Attempts::new(Operation::Read(title), region),
            delays: Backoff::default().iter(pi_runtime::random::generator()),
            stream: None,
            link: watch::Sender::new(Link::Down("not connected yet".to_owned())),
            was_refused: false,
        })
    }

    /// Reports each loss and recovery of the stream, also while [`Watch::next`] waits.
    pub fn link(&self) -> watch::Receiver<Link> {
        self.link.subscribe()
    }

    /// The next answer. If the stream broke before the first answer with a resume token, the
    /// present state starts over.
    ///
    /// After [`Error::Refused`] it returns `None`. After [`Error::Unavailable`] it tries again.
    pub async fn next(&mut self) -> Option<Result<R::Answer, Error>> {
        if self.was_refused {
            return None;
        }
        let next = self.receive().await;
        self.was_refused = matches!(next, Err(Error::Refused(_)));
        Some(next)
    }

    async fn receive(&mut self) -> Result<R::Answer, Error> {
        self.attempts.restart();
        loop {
            let Some((stream, connection)) = &mut self.stream else {
                self.connect().await?;
                continue;
            };
            let failed = tokio::select! {
                biased;
                message = stream.message() => match message {
                    Ok(Some(answer)) => {
                        self.delays.reset();
                        self.request.advance(&answer);
                        return Ok(answer);
                    }
                    // A node that is stopping ends its streams without an error.
                    Ok(None) => Ok(Undecided::because("the stream ended")),
                    Err(status) => match self.client.classify(&status, None) {
                        // A region ends a stream when its OIDC token expires. Retry with a new one.
                        Err(refusal) if refusal.code == Code::Unauthenticated && self.client.token_source().is_some() => {
                            Ok(Undecided::because(refusal.message))
                        }
                        classified => classified,
                    },
                },
                // Another call has found out that the gateway hangs.
                () = connection.abandoned.requested() => Ok(self.client.abandoned(connection)),
            };
            self.stream = None;
            // The time during which the stream worked does not count against the deadline.
            self.attempts.restart();
            self.back_off(failed.map_err(Error::Refused)?).await?;
        }
    }

    /// Makes one attempt to open the stream, and backs off if it fails.
    async fn connect(&mut self) -> Result<(), Error> {
        let client = &self.client;
        let request = &self.request;
        let audience = self.audience.as_ref();
        let deadline = self.attempts.started + self.deadline;
        let holder = match client.with_issued_token(audience, deadline).await {
            Ok(holder) => holder,
            Err(failure) => return self.back_off(Undecided::because(failure.to_string())).await,
        };

        let open = |channel| R::open(channel, holder.prepare(request.clone(), audience));
        match client.attempt(&mut self.attempts, audience, deadline, open).await {
            Ok(stream) => {
                self.stream = Some(stream);
                self.link.send_replace(Link::Up);
                Ok(())
            }
            Err(Failed::Refused(refusal)) => Err(holder.refused(refusal)),
            Err(Failed::Undecided(failed)) => self.back_off(failed).await,
        }
    }

    /// Waits before the next attempt, or gives up.
    async fn back_off(&mut self, failed: Undecided) -> Result<(), Error> {
        self.link.send_replace(Link::Down(failed.cause.clone()));
        let delay = self.delays.next_delay().max(failed.retry_after);
        self.attempts.record(failed);

        if self.attempts.is_permanent(&self.client) {
            // Wait anyway, so that a caller that calls `next` again does not spin.
            tokio::time::sleep(delay).await;
        } else if self.attempts.pause(&self.client, delay, self.attempts.started + self.deadline).await {
            return Ok(());
        }
        Err(self.attempts.unavailable(&self.client).into())
    }
}
