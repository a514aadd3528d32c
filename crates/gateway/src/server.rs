//! Accepts, limits and drains client connections. Their requests are handled in `service.rs`.
//!
//! This uses hyper without tonic, because forwarding bytes needs neither a router nor codecs.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use pi_net::{Acceptor, Listener, Socket, Stream};
use pi_proto::metadata::{AUDITED_ADDRESS, CLIENT_ADDRESS};
use pi_runtime::permits::Permit;
use pi_runtime::shutdown::Shutdown;
use tokio::task::JoinSet;
use tonic::Status;

use crate::balancers::HeaderError;
use crate::body::status_response;
use crate::cancel::Cancellable;
use crate::config::Limits;
use crate::read_budget::ReadBudget;
use crate::service::Gateway;
use crate::source::{ConnectionPermits, SourceAddress, TooMany};
use crate::{refusal, repeated};

const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);
/// The lifetime of a connection that is open only to report why it is refused.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(3);
/// HTTP/2 pings detect a client that disappeared without closing its connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);
/// A ping waits behind about 128 KiB of a long response, which take 16 s at 64 kbit/s.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(30);
/// A stream's window fits the largest request, and a connection's fits several.
const STREAM_WINDOW_BYTES: u32 = 512 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Buffer per stream for a slow client. When it is full, backpressure reaches the node.
const SEND_BUFFER_BYTES: usize = 256 * 1024;
/// Maximum number of streams that were reset before being accepted. Defends against reset floods.
const PENDING_RESETS_MAX: usize = 32;
/// Pause after a failed accept, for example when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A connection before its handshake.
struct Accepted {
    socket: Socket,
    caller: Caller,
    acceptor: Acceptor,
    gateway: Arc<Gateway>,
}

/// The client of a connection.
#[derive(Clone, Copy)]
struct Caller {
    address: SocketAddr,
    /// Whether the connection comes from a load balancer.
    is_forwarded: bool,
}

/// Serves until shutdown, then until the open requests have ended or the drain time is over.
pub(crate) async fn serve(
    listener: Listener,
    acceptor: Acceptor,
    gateway: Arc<Gateway>,
) -> anyhow::Result<()> {
    let mut connections = JoinSet::new();
    loop {
        let (socket, remote) = tokio::select! {
            () = gateway.draining.requested() => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            accepted = listener.accept() => match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            },
        };
        let caller = Caller { address: remote, is_forwarded: gateway.balancers.contains(remote.ip()) };
        let accepted = Accepted { socket, caller, acceptor: acceptor.clone(), gateway: Arc::clone(&gateway) };
        if caller.is_forwarded {
            match gateway.sources.unassigned_connection() {
                Ok(of_all) => _ = connections.spawn(forwarded(accepted, of_all)),
                // The client gets no error, because the gateway would have to wait for the header.
                Err(why) => gateway.sources.log_refusal(remote, why),
            }
        } else {
            match gateway.sources.connection(caller.source()) {
                Ok(held) => _ = connections.spawn(connection(accepted, held)),
                Err(why) => {
                    if let Some(refusing) = refuse_for_limit(accepted, why) {
                        connections.spawn(refusing);
                    }
                }
            }
        }
    }
    drop(listener);
    let drain = Duration::from_millis(gateway.config.limits.drain_ms);
    let drained = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(drain, drained).await.is_err() {
        tracing::warn!(
            connections = connections.len(),
            ?drain,
            "closing connections that still have open requests"
        );
    }
    Ok(())
}

fn builder(limits: &Limits) -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams_per_connection_max)
        .max_header_list_size(limits.header_bytes_max)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .auto_date_header(false);
    builder
}

impl Caller {
    fn source(self) -> SourceAddress {
        SourceAddress::of(self.address.ip())
    }

    fn address_header(self) -> HeaderValue {
        self.address.ip().to_string().parse().expect("an IP address is ASCII")
    }

    /// The [`CLIENT_ADDRESS`] header for a client on another machine. Nodes may accept unsigned
    /// tokens from loopback, and without the header every client of a local gateway would look
    /// local.
    fn outside_address(self) -> Option<HeaderValue> {
        if !self.address.ip().is_loopback() {
            return Some(self.address_header());
        }
        // A loopback address that a balancer reports is no proof of a client on this machine.
        self.is_forwarded.then(|| HeaderValue::from_static("unknown"))
    }
}

/// Reads the PROXY header of a load balancer's connection, and then admits the caller that it
/// names. Until then, only `of_all` counts the connection.
async fn forwarded(mut accepted: Accepted, of_all: Permit<()>) {
    let (gateway, balancer) = (Arc::clone(&accepted.gateway), accepted.caller.address);
    let header = gateway.balancers.read_caller(&mut accepted.socket, balancer);
    match gateway.draining.run(header).await {
        Some(Ok(address)) => accepted.caller.address = address,
        Some(Err(HeaderError::Missing)) => {
            drop(of_all);
            if let Some(held) = gateway.sources.explanation() {
                refuse(accepted, refusal::no_proxy_header(balancer.ip()), held).await;
            }
            return;
        }
        Some(Err(_)) | None => return,
    }

    match gateway.sources.assign(of_all, accepted.caller.source()) {
        Ok(held) => connection(accepted, held).await,
        Err(why) => {
            if let Some(refusing) = refuse_for_limit(accepted, why) {
                refusing.await;
            }
        }
    }
}

/// `None` if the client sends nothing or fails the handshake.
async fn handshake(Accepted { mut socket, caller, acceptor, gateway }: Accepted) -> Option<Stream> {
    let Ok(Ok(true)) = tokio::time::timeout(FIRST_BYTE_TIMEOUT, socket.wait_for_data()).await else {
        return None;
    };
    if !caller.is_forwarded && gateway.balancers.refuses_header(&mut socket, caller.address).await {
        return None;
    }
    acceptor
        .accept(socket)
        .await
        .inspect_err(|error| tracing::debug!(%error, "refused a client connection"))
        .ok()
}

/// Logs that a connection exceeds a limit, and returns the work of reporting that to the client.
/// Only a limited number of refused clients get an error. The others are just closed.
fn refuse_for_limit(accepted: Accepted, why: TooMany) -> Option<impl Future<Output = ()>> {
    accepted.gateway.sources.log_refusal(accepted.caller.address, why);
    let held = accepted.gateway.sources.explanation()?;
    let status = refusal::too_many_connections(accepted.caller.source(), why);
    Some(refuse(accepted, status, held))
}

/// Answers the first requests of a connection with `status`, and closes it.
async fn refuse(accepted: Accepted, status: Status, _held: Permit<()>) {
    let refusing = async move {
        let builder = builder(&accepted.gateway.config.limits);
        let Some(stream) = handshake(accepted).await else { return };
        // `Shutdown` is used here as a plain signal: the first request triggers it. `answered.run`
        // then returns `None`, and the connection is closed gracefully.
        let answered = Shutdown::new();
        let on_request = answered.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            on_request.trigger();
            let answer = status_response(&status);
            let answer =
                if repeated::is_retried_change(&request) { repeated::correct(answer) } else { answer };
            std::future::ready(Ok::<_, Infallible>(answer))
        });

        let connection = builder.serve_connection(TokioIo::new(stream), service);
        let mut connection = std::pin::pin!(connection);
        if answered.run(connection.as_mut()).await.is_none() {
            connection.as_mut().graceful_shutdown();
            _ = connection.await;
        }
    };
    _ = tokio::time::timeout(REFUSAL_TIMEOUT, refusing).await;
}

/// Serves one admitted connection. `_held` counts it against the limits until it ends.
async fn connection(accepted: Accepted, _held: ConnectionPermits) {
    // Needed because after an unanswered ping, hyper would wait forever to write its GOAWAY.
    if let Err(error) = accepted.socket.set_stall_timeout(KEEPALIVE_TIMEOUT) {
        tracing::debug!(%error, "cannot set a timeout on a client connection");
    }

    let (gateway, caller) = (Arc::clone(&accepted.gateway), accepted.caller);
    let Some(Some(stream)) = gateway.draining.run(handshake(accepted)).await else { return };
    let (audited, outside) = (caller.address_header(), caller.outside_address());
    let (builder, draining) = (builder(&gateway.config.limits), gateway.draining.clone());
    let client = gateway.clients.add(caller.source(), stream.info().remote);
    // `backlog.rs` triggers this to drop a connection that has too many unread responses.
    let closing = client.closing.clone();
    let service = service_fn(move |mut request: Request<Incoming>| {
        // Nodes write this address into their audit records. `insert` replaces any value that the
        // client has sent, so a client cannot forge it.
        request.headers_mut().insert(AUDITED_ADDRESS, audited.clone());
        if let Some(address) = &outside {
            request.headers_mut().insert(CLIENT_ADDRESS, address.clone());
        }
        let (gateway, client, request) = (Arc::clone(&gateway), Arc::clone(&client), Box::new(request));
        // If the client cancels while a node has the request, `Cancellable` lets the attempt finish
        // in the background, so that it still counts against the limits.
        Cancellable::new(|progress| async move {
            // If the client's gRPC library is retrying a change, an earlier attempt may have
            // applied it. `correct` then turns a refusal that leaves this open into
            // OUTCOME_UNKNOWN.
            let is_repeated = repeated::is_retried_change(&request);
            let answer = gateway.answer(request, &client, &progress).await;
            let answer = answer.unwrap_or_else(|status| status_response(&status));
            let answer = if is_repeated { repeated::correct(answer) } else { answer };
            Ok::<_, Infallible>(answer.map(|body| client.track_body(body)))
        })
    });

    // The budget makes a busy connection yield to the others after a fixed number of bytes.
    let budget = ReadBudget::default();
    let stream = TokioIo::new(budget.limit(stream));
    let mut connection = std::pin::pin!(builder.serve_connection(stream, service));
    let serving = async {
        match draining.run(budget.serve(connection.as_mut())).await {
            Some(result) => result,
            None => {
                // Sends GOAWAY and lets the open requests finish.
                connection.as_mut().graceful_shutdown();
                budget.serve(connection).await
            }
        }
    };
    if let Some(Err(error)) = closing.run(serving).await {
        tracing::debug!(%error, "client connection closed");
    }
}
