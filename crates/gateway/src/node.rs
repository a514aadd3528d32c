//! A pool of HTTP/2 connections to one node. They are opened on demand, checked with pings, and
//! replaced when they break. `forward/` chooses the node and retries.
//!
//! This uses h2 directly. A tonic channel costs a hop to its worker task, a spawned task and
//! several allocations per request. It also reports a broken connection as any of four codes, while
//! retries must distinguish *not sent* from *sent but unanswered*.
//!
//! **Invariant:** [`SendError::NotSent`] means that the node cannot have seen the request.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::client::SendRequest;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, Request, Uri, Version};
use parking_lot::Mutex;
use pi_net::{Connector, Refused};
use pi_proto::frame;
use prost::Message;
use tokio::sync::Notify;

use crate::config::Nodes;
use crate::frames::{NodeAnswer, NodeFrames, SendError};
use crate::headers;
use crate::relay::{self, Relay};

/// The receive window. A full page of a list must fit into it, because a node holds only a few
/// unsent pages. A client that does not read could otherwise block every list of that node.
const STREAM_WINDOW_BYTES: u32 = 2 * pi_types::limits::LIST_PAGE_BYTES_MAX as u32;
/// All tenants share this window, so the answers that some do not read must not fill it.
const CONNECTION_WINDOW_BYTES: u32 = 2 * crate::backlog::BYTES_MAX as u32;
/// The limit on an answer's headers: far more than a working node sends.
const ANSWER_HEADER_BYTES_MAX: u32 = 64 * 1024;
/// How many cancelled streams h2 remembers. They are cheap, and a late response on a forgotten
/// stream looks like a protocol error.
const CANCELLED_MAX: usize = 1_024;
/// For this long after a failed connect, other requests fail with the same error without trying.
const FAILURE_SHARED: Duration = Duration::from_millis(50);

/// The id of a *contact*: a configured address whose node is unknown. The ids of nodes start at 1.
pub(crate) const CONTACT_ID: u64 = 0;

/// A node's client listener.
pub(crate) struct Node {
    /// The member's id, or [`CONTACT_ID`].
    pub(crate) id: u64,
    pub(crate) address: String,
    /// Notified by `view.rs` while the node hangs and another one leads. The watches that wait for
    /// this node then end, so that their clients resume at the new leader.
    pub(crate) deposed: Arc<Notify>,
    authority: Authority,
    connector: Connector,
    config: Nodes,
    links: Box<[Arc<Link>]>,
    /// Counts requests, to use `links` round-robin.
    turn: AtomicUsize,
    /// Why TLS refused the last connection. The server runs then, but is not the expected one.
    pub(crate) refusal: Mutex<Option<String>>,
}

/// Holds at most one connection, made when it is first needed.
#[derive(Default)]
struct Link {
    open: Mutex<Option<Arc<Connection>>>,
    /// Locked while connecting, so that one request connects and the others wait for it.
    last_failure: tokio::sync::Mutex<Option<(Instant, String)>>,
}

struct Connection {
    sender: SendRequest<Bytes>,
    relay: Arc<Relay>,
    relay_task: tokio::task::AbortHandle,
}

impl Drop for Connection {
    /// Ends the relay's stream, so that h2 closes the connection after its other streams have
    /// ended. No request is waiting for the relay, because each one holds the `Connection`.
    fn drop(&mut self) {
        self.relay_task.abort();
    }
}

impl Node {
    /// `connector` must accept no other node. `None` if the address is not `host:port`.
    pub(crate) fn new(id: u64, address: &str, connector: Connector, config: &Nodes) -> Option<Arc<Self>> {
        // A contact is only polled, or serves requests until the members are known.
        let connections = if id == 0 { 1 } else { config.connections };
        Some(Arc::new(Self {
            id,
            address: address.to_owned(),
            deposed: Arc::default(),
            authority: address.parse().ok()?,
            connector,
            config: config.clone(),
            links: (0..connections).map(|_| Arc::default()).collect(),
            turn: AtomicUsize::new(0),
            refusal: Mutex::default(),
        }))
    }

    /// Sends a complete gRPC body over the next connection, and waits for the answer's head.
    ///
    /// The node cannot have seen the request before `on_connected` is called.
    pub(crate) fn send(
        &self,
        path: &PathAndQuery,
        headers: &HeaderMap,
        body: &Bytes,
        on_connected: impl FnOnce(),
    ) -> impl Future<Output = NodeAnswer> {
        let link = &self.links[self.turn.fetch_add(1, Ordering::Relaxed) % self.links.len()];
        self.send_over(link, path, headers, body, on_connected)
    }

    /// Makes a call of the gateway itself. `None` for any error, or a response above `bytes_max`.
    ///
    /// It always uses the same connection. If that one breaks, every poll fails, and not only some.
    pub(crate) async fn call<T: Message + Default>(
        &self,
        path: &PathAndQuery,
        request: &impl Message,
        bytes_max: usize,
    ) -> Option<T> {
        let (headers, body) = (HeaderMap::new(), frame::encode(request));
        let mut frames = self.send_over(&self.links[0], path, &headers, &body, || {}).await.ok()?.into_body();

        let mut received = Vec::new();
        while let Ok(data) = frames.next().await.ok()?.into_data() {
            received.extend_from_slice(&data);
            if received.len() > bytes_max {
                return None;
            }
        }
        T::decode(frame::message_of(&received).ok()?).ok()
    }

    /// Uses the [`Relay`], one stream that carries many small requests, if possible. The slow paths
    /// are boxed to keep every request's future small.
    async fn send_over(
        &self,
        link: &Arc<Link>,
        path: &PathAndQuery,
        headers: &HeaderMap,
        body: &Bytes,
        on_connected: impl FnOnce(),
    ) -> NodeAnswer {
        let open = link.open.lock().clone();
        let connection = match open {
            Some(connection) => connection,
            None => Box::pin(self.connect_once(link)).await.map_err(SendError::NotSent)?,
        };

        on_connected();
        // `None` means that the relay did not carry the request, which then gets its own stream.
        if let Some(answer) = connection.relay.send(path, headers, body).await {
            return answer;
        }
        let head = || self.head(path.clone(), headers.clone()).map_err(not_sent);
        Box::pin(connection.send_alone(head()?, body)).await
    }

    /// Opens the connections that are missing, concurrently. Returns whether all are open.
    pub(crate) async fn connect_all(&self) -> bool {
        let mut connecting = Vec::new();
        for link in self.links.iter().filter(|link| link.open.lock().is_none()) {
            connecting.push(self.connect_once(link));
        }
        futures::future::join_all(connecting).await.iter().all(Result::is_ok)
    }

    fn head(&self, path: PathAndQuery, headers: HeaderMap) -> http::Result<Request<()>> {
        let uri = Uri::builder().scheme(Scheme::HTTP).authority(self.authority.clone()).path_and_query(path);
        let mut request = Request::post(uri.build()?).version(Version::HTTP_2).body(())?;
        *request.headers_mut() = headers::for_stream(headers);
        Ok(request)
    }

    /// Connects, unless a concurrent request has just connected or failed to.
    async fn connect_once(&self, link: &Arc<Link>) -> Result<Arc<Connection>, String> {
        let mut last_failure = link.last_failure.lock().await;
        if let Some(connection) = link.open.lock().clone() {
            return Ok(connection);
        }
        if let Some((_, cause)) = last_failure.as_ref().filter(|(at, _)| at.elapsed() < FAILURE_SHARED) {
            return Err(cause.clone());
        }
        let limit = Duration::from_millis(self.config.connect_timeout_ms);
        let connected = tokio::time::timeout(limit, self.connect(link)).await;
        let error = connected.as_ref().ok().and_then(|result| result.as_ref().err());
        *self.refusal.lock() =
            error.filter(|error| Refused::is_cause(error.as_ref())).map(ToString::to_string);

        let cause = match connected {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(error)) => format!("{}: {error}", self.address),
            Err(_) => format!("{}: no connection within {limit:?}", self.address),
        };
        *last_failure = Some((Instant::now(), cause.clone()));
        Err(cause)
    }

    /// Puts a new connection into `link`. The connection's driver task removes it when it ends.
    async fn connect(&self, link: &Arc<Link>) -> anyhow::Result<Arc<Connection>> {
        let stream = self.connector.connect(&self.address).await?;
        let (sender, mut driver) = h2::client::Builder::new()
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_header_list_size(ANSWER_HEADER_BYTES_MAX)
            .enable_push(false)
            .max_concurrent_reset_streams(CANCELLED_MAX)
            .handshake::<_, Bytes>(stream)
            .await?;

        let ping_timeout =
            until_ping_timeout(driver.ping_pong(), Duration::from_millis(self.config.keepalive_ms));
        let relay = Arc::new(Relay::default());
        let relaying = Arc::clone(&relay).run(sender.clone(), self.head(relay::PATH, HeaderMap::new())?);
        let relay_task = tokio::spawn(relaying).abort_handle();
        let connection = Arc::new(Connection { sender, relay, relay_task });
        *link.open.lock() = Some(Arc::clone(&connection));

        // A strong reference would keep the connection open after the `Node` is dropped.
        let link = Arc::downgrade(link);
        let node = self.address.clone();
        tokio::spawn(async move {
            // Dropping the driver ends every request on the connection with an error.
            let cause = tokio::select! {
                ended = driver => ended.err().map_or_else(|| "closed".to_owned(), |error| error.to_string()),
                () = ping_timeout => "no response to a keepalive ping".to_owned(),
            };
            tracing::debug!(node, cause, "connection to a node closed");
            if let Some(link) = link.upgrade() {
                *link.open.lock() = None;
            }
        });
        Ok(connection)
    }
}

impl Connection {
    /// Sends a request on a stream of its own.
    async fn send_alone(&self, head: Request<()>, body: &Bytes) -> NodeAnswer {
        // Waits while the node's limit of concurrent streams is reached.
        let mut sender = self.sender.clone().ready().await.map_err(not_sent)?;
        let (answer, mut stream) = sender.send_request(head, false).map_err(not_sent)?;
        let broken = |error: h2::Error| match error.reason() {
            // The one reset that promises that nothing was processed (RFC 9113, section 8.7).
            Some(h2::Reason::REFUSED_STREAM) => not_sent(error),
            _ => SendError::Broken(error.to_string()),
        };
        // A request has at most 256 KiB, so h2 may buffer it and send it as the window allows.
        stream.send_data(body.clone(), true).map_err(broken)?;
        Ok(answer.await.map_err(broken)?.map(NodeFrames::Stream))
    }
}

fn not_sent(error: impl ToString) -> SendError {
    SendError::NotSent(error.to_string())
}

/// Resolves when a ping remains unanswered.
async fn until_ping_timeout(pings: Option<h2::PingPong>, keepalive: Duration) {
    let Some(mut pings) = pings else { return std::future::pending().await };
    loop {
        tokio::time::sleep(keepalive).await;
        match tokio::time::timeout(keepalive, pings.ping(h2::Ping::opaque())).await {
            Ok(Ok(_)) => {}
            // The connection has ended, and its driver reports the cause.
            Ok(Err(_)) => return std::future::pending().await,
            Err(_) => return,
        }
    }
}
