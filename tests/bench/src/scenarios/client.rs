//! Calls to a gateway, without retries.
//!
//! This uses h2 directly, because the load program shares its cores with the servers and has to
//! send several times as many requests as they can serve.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use h2::RecvStream;
use h2::client::SendRequest;
use pi_client::Credential;
use pi_dev::Cluster;
use pi_proto::secrets::v1::{AccessRequest, AccessResponse, CreateRequest, CreateResponse};
use pi_proto::{frame, metadata, timeout};
use pi_types::RegionName;
use prost::Message;
use tonic::Status;
use tonic::codegen::http::uri::{Authority, Scheme};
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response, Uri, header};

use super::generate::{Failure, Outcome};
use crate::connect;
use crate::target::REGION;

/// Large enough that flow control never delays an answer.
const CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// The streams that a connection may open before the gateway has announced its limit.
const INITIAL_STREAMS: usize = 100;

/// How to reach a cluster. Unlike a [`Client`], it is not tied to a runtime.
#[derive(Clone)]
pub struct Gateway {
    address: String,
    ca: Option<PathBuf>,
    deadline: Duration,
}

impl Gateway {
    /// Each call will have this `deadline`.
    pub fn of(cluster: &Cluster, deadline: Duration) -> Result<Self> {
        let address = cluster.gateways().pop().context("the cluster has no gateway")?;
        Ok(Self { address, ca: cluster.ca(), deadline })
    }

    /// Opens connections that the current runtime drives.
    pub async fn connect(&self, connections: usize) -> Result<Arc<Client>> {
        let mut senders = Vec::new();
        for _ in 0..connections {
            let stream = connect::stream(&self.address, self.ca.as_deref()).await?;
            let (sender, connection) = h2::client::Builder::new()
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .initial_max_send_streams(INITIAL_STREAMS)
                .handshake(stream)
                .await?;
            tokio::spawn(connection);
            senders.push(sender);
        }
        Ok(Arc::new(Client {
            senders,
            authority: self.address.parse()?,
            region: REGION.parse()?,
            deadline: self.deadline,
            deadline_header: timeout::format(self.deadline).parse()?,
        }))
    }
}

/// Long-lived connections to one gateway.
pub struct Client {
    senders: Vec<SendRequest<Bytes>>,
    authority: Authority,
    region: RegionName,
    deadline: Duration,
    deadline_header: HeaderValue,
}

/// The sender of one call.
#[derive(Clone, Copy)]
pub struct Caller<'a> {
    client: &'a Client,
    sender: &'a SendRequest<Bytes>,
    credential: &'a Credential,
    region: &'a RegionName,
}

impl Client {
    /// Consecutive numbers use the connections in turn.
    pub fn caller<'a>(&'a self, number: u64, credential: &'a Credential) -> Caller<'a> {
        let sender = &self.senders[number as usize % self.senders.len()];
        Caller { client: self, sender, credential, region: &self.region }
    }
}

impl<'a> Caller<'a> {
    /// Calls another region than the one under test.
    pub fn in_region(self, region: &'a RegionName) -> Self {
        Self { region, ..self }
    }

    /// Creates a secret, and returns its revision.
    pub async fn create(self, name: String, payload: Vec<u8>) -> Result<u64, Failure> {
        let request =
            CreateRequest { region: self.region.to_string(), name, payload, ..CreateRequest::default() };
        let answer: CreateResponse = self.call("/pi.secrets.v1.Secrets/Create", &request).await?;
        Ok(answer.secret.unwrap_or_default().revision)
    }

    /// Reads a payload. It is a failure if it differs from `expected`.
    pub async fn access(self, name: String, expected: &[u8]) -> Outcome {
        let request = AccessRequest { region: self.region.to_string(), name, ..AccessRequest::default() };
        let answer: AccessResponse = self.call("/pi.secrets.v1.Secrets/Access", &request).await?;
        expect(answer.payload == expected, "the payload differs from the one that was written")
    }

    pub async fn call<A: Message + Default>(
        self,
        path: &'static str,
        message: &impl Message,
    ) -> Result<A, Failure> {
        let exchange =
            tokio::time::timeout(self.client.deadline, self.exchange(path, frame::encode(message)));
        let answer = exchange.await.map_err(|_| Failure::new("no answer", "the deadline passed"))?;
        let (body, trailers) = answer.map_err(|error| Failure::new("connection error", error))?;

        if trailers.get(Status::GRPC_STATUS).is_none_or(|code| code != "0") {
            return Err(refusal(&trailers));
        }
        let message = frame::message_of(&body).map_err(|error| Failure::new(WRONG_ANSWER, error))?;
        A::decode(message).map_err(|error| Failure::new(WRONG_ANSWER, error))
    }

    /// Opens a stream of answers, without a deadline.
    pub async fn stream(self, path: &'static str, message: &impl Message) -> Result<RecvStream> {
        let (head, incoming) = self.send(path, frame::encode(message), None).await?.into_parts();
        ensure!(!head.headers.contains_key(Status::GRPC_STATUS), "{}", refusal(&head.headers).message);
        Ok(incoming)
    }

    async fn send(
        self,
        path: &'static str,
        body: Bytes,
        deadline: Option<&HeaderValue>,
    ) -> Result<Response<RecvStream>> {
        let authority = self.client.authority.clone();
        let uri = Uri::builder().scheme(Scheme::HTTPS).authority(authority).path_and_query(path);
        // The gateway generates the request id.
        let mut request = Request::post(uri.build()?)
            .header(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
            .header(header::TE, HeaderValue::from_static("trailers"))
            .header(metadata::AUTHORIZATION, self.credential.header(self.region))
            .body(())?;
        if let Some(deadline) = deadline {
            request.headers_mut().insert(timeout::HEADER, deadline.clone());
        }

        let (answer, mut outgoing) = self.sender.clone().ready().await?.send_request(request, false)?;
        outgoing.send_data(body, true)?;
        Ok(answer.await?)
    }

    /// Returns the answer's body, and the headers that contain its status.
    async fn exchange(self, path: &'static str, body: Bytes) -> Result<(Vec<u8>, HeaderMap)> {
        let deadline = Some(&self.client.deadline_header);
        let (head, mut incoming) = self.send(path, body, deadline).await?.into_parts();
        let mut body = Vec::new();
        if head.headers.contains_key(Status::GRPC_STATUS) {
            return Ok((body, head.headers));
        }
        while let Some(data) = incoming.data().await.transpose()? {
            incoming.flow_control().release_capacity(data.len())?;
            body.extend_from_slice(&data);
        }
        Ok((body, incoming.trailers().await?.unwrap_or_default()))
    }
}

/// The reason of a success whose content is wrong.
pub const WRONG_ANSWER: &str = "wrong answer";

/// Fails with `problem` unless an answer is right.
pub fn expect(is_right: bool, problem: &str) -> Outcome {
    if is_right { Ok(()) } else { Err(Failure::new(WRONG_ANSWER, problem)) }
}

fn refusal(trailers: &HeaderMap) -> Failure {
    let Some(status) = Status::from_header_map(trailers) else {
        return Failure::new(WRONG_ANSWER, "the answer has no gRPC status");
    };
    let details = pi_proto::status::decode(&status);
    let reason = details.reason.unwrap_or_else(|| format!("{:?}", details.code));
    Failure { reason, message: details.message }
}
