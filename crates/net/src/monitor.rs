//! The HTTP listener for `/livez`, `/readyz` and `/metrics`.
//!
//! A process supplies the content by implementing [`Monitored`]. [`count`] has shared metrics.
//!
//! - **Invariant:** this listener changes nothing. It is on loopback, or uses TLS, or the operator
//!   has set `monitor.insecure_plaintext`.
//! - **Invariant:** over TLS, a client without a scraper's certificate or a token learns only
//!   whether the process is alive and ready, which is what a Kubernetes probe needs.
//! - **Invariant:** checks and label values come from code or configuration, never from a request.
//!   Responses therefore contain no secret or tenant name, and the number of time series is
//!   bounded.

mod config;
pub mod count;
mod guard;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::convert::Infallible;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use http::header::{ALLOW, CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use pi_runtime::shutdown::Shutdown;
use prometheus_client::encoding::text::{encode, encode_registry};
use prometheus_client::registry::Registry;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};

pub use config::{Address, Config, address};
use guard::Guard;
pub use guard::check_token_file;

use crate::listen::or_pause;

/// Starts the log line with the URL of the metrics. `pi-dev` reads the port from it.
pub const MONITORING_ON: &str = "monitoring on";

/// The key of the address in every server's configuration.
const KEY: &str = "monitor_listen";
/// Maximum number of open connections. A further one closes an old one, see [`make_room`].
const CONNECTIONS_MAX: usize = 64;
/// Maximum size of a request's line and headers.
const HEAD_BYTES_MAX: usize = 32 * 1024;
/// Maximum lifetime of a connection. Each serves one request, from memory.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(10);
/// The content type of [`encode_registry`]'s output.
const OPEN_METRICS: HeaderValue =
    HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// A process's metrics and readiness checks.
pub trait Monitored: Send + Sync + 'static {
    /// The metrics that are updated as events happen.
    fn counted(&self) -> &Registry;

    /// Collects the metrics that are computed at each scrape. An error is logged.
    fn measure(&self) -> Result<Registry, String> {
        Ok(Registry::default())
    }

    /// Evaluates the readiness checks.
    fn checks(&self) -> Vec<Check>;
}

/// One line of `/readyz?verbose`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// The check's name, from code or configuration.
    pub name: String,
    /// The check's result.
    pub result: CheckResult,
}

/// The result of a readiness check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckResult {
    /// The check passed.
    Passed,
    /// A problem that sending requests elsewhere would not solve. The process stays ready.
    Warning(&'static str),
    /// A problem that makes the process not ready.
    Unready(&'static str),
}

impl Check {
    /// A check whose result is `problem`, or that has passed if there is none.
    pub fn new(name: impl Into<String>, problem: Option<CheckResult>) -> Self {
        Self { name: name.into(), result: problem.unwrap_or(CheckResult::Passed) }
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.result {
            CheckResult::Passed => write!(f, "[+] {}: ok", self.name),
            CheckResult::Warning(why) => write!(f, "[!] {}: {why}", self.name),
            CheckResult::Unready(why) => write!(f, "[-] {}: {why}", self.name),
        }
    }
}

/// A bound address, with its certificates and tokens.
pub struct Listener {
    socket: TcpListener,
    /// `None` for plain HTTP.
    guard: Option<Arc<Guard>>,
}

/// Binds the listener. Separate from [`serve`], so that a port conflict fails startup early. Logs
/// the address, because the configured port may be 0.
pub async fn bind(address: Option<Address>) -> io::Result<Option<Listener>> {
    let Some(Address { socket: address, tls }) = address else { return Ok(None) };
    let guard = tls.map(Guard::load).transpose().map_err(io::Error::other)?.map(Arc::new);
    let socket = crate::socket::listen(address).map_err(|error| {
        let why = "another process may be using the port. Choose another port, or \"\" to disable monitoring";
        io::Error::new(error.kind(), format!("cannot listen on {KEY} {address} ({error}): {why}"))
    })?;
    if guard.is_none() && !address.ip().to_canonical().is_loopback() {
        tracing::warn!(
            "monitor.insecure_plaintext = true: any client that can connect to {address} can read the \
             metrics"
        );
    }
    let scheme = if guard.is_some() { "https" } else { "http" };
    tracing::info!("{MONITORING_ON} {scheme}://{}/metrics", socket.local_addr()?);
    Ok(Some(Listener { socket, guard }))
}

/// Serves until `stop` is requested. Without a listener, it only waits for `stop`.
pub async fn serve(
    listener: Option<Listener>,
    process: Arc<dyn Monitored>,
    stop: Shutdown,
) -> io::Result<()> {
    match &listener {
        Some(listener @ Listener { guard: Some(guard), .. }) => {
            stop.run(join(guard.follow(), accept(listener, process))).await;
        }
        Some(listener) => _ = stop.run(accept(listener, process)).await,
        None => stop.requested().await,
    }
    Ok(())
}

async fn accept(listener: &Listener, process: Arc<dyn Monitored>) {
    let mut tasks = JoinSet::new();
    let mut open = Vec::new();
    loop {
        let accepted = tokio::select! {
            Some(_) = tasks.join_next(), if !tasks.is_empty() => continue,
            // Above the limit, a task was aborted and is about to close its socket.
            accepted = crate::socket::accept(&listener.socket), if tasks.len() <= CONNECTIONS_MAX => accepted,
        };
        let Some((stream, remote)) = or_pause(KEY, accepted).await else { continue };
        make_room(&mut open);
        let served = connection(stream, remote, listener.guard.clone(), Arc::clone(&process));
        open.push((remote.ip(), tasks.spawn(tokio::time::timeout(CONNECTION_TIME_MAX, served))));
    }
}

/// At the limit, closes the oldest connection of the address that has the most. If new connections
/// waited instead, idle clients could make probes fail. `open` is sorted oldest first.
fn make_room(open: &mut Vec<(IpAddr, AbortHandle)>) {
    open.retain(|(_, task)| !task.is_finished());
    if open.len() < CONNECTIONS_MAX {
        return;
    }
    let mut counts = HashMap::<IpAddr, usize>::new();
    for (address, _) in open.iter() {
        *counts.entry(*address).or_default() += 1;
    }
    let most = counts.values().max();
    if let Some(oldest) = open.iter().position(|(address, _)| counts.get(address) == most) {
        open.remove(oldest).1.abort();
    }
}

async fn connection(
    stream: TcpStream,
    remote: SocketAddr,
    guard: Option<Arc<Guard>>,
    process: Arc<dyn Monitored>,
) {
    let Some(guard) = guard else { return respond(stream, process, |_| true).await };
    let Some(stream) = guard.handshake(stream, remote).await else { return };
    // The handshake accepts only a scraper's certificate.
    let is_scraper = stream.get_ref().1.peer_certificates().is_some_and(|chain| !chain.is_empty());
    respond(stream, process, move |headers| is_scraper || guard.has_token(headers)).await;
}

async fn respond(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    process: Arc<dyn Monitored>,
    authorized: impl Fn(&HeaderMap) -> bool,
) {
    let service = service_fn(move |request: Request<Incoming>| {
        let answer = answer(&request, &*process, authorized(request.headers()));
        std::future::ready(Ok::<_, Infallible>(answer))
    });
    let mut http = http1::Builder::new();
    http.keep_alive(false).max_buf_size(HEAD_BYTES_MAX);
    // A client that disconnects or sends no HTTP is not worth a log line.
    let _ = http.serve_connection(TokioIo::new(stream), service).await;
}

fn answer<B>(request: &Request<B>, process: &dyn Monitored, authorized: bool) -> Response<Full<Bytes>> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut refused = text(StatusCode::METHOD_NOT_ALLOWED, "method not allowed: use GET or HEAD\n");
        refused.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return refused;
    }
    match request.uri().path() {
        // Being able to respond is the only liveness check.
        "/livez" => text(StatusCode::OK, "ok\n"),
        "/readyz" => {
            let mut parameters = request.uri().query().unwrap_or_default().split('&');
            readiness(&process.checks(), parameters.any(|name| name.starts_with("verbose")), authorized)
        }
        "/metrics" if !authorized => {
            let why = "unauthorized: /metrics requires a client certificate (monitor.ca) or a valid \
                       bearer token (monitor.token_file). See \
                       /usr/share/doc/pi-secrets/operating/observing.md\n";
            let mut refused = text(StatusCode::UNAUTHORIZED, why);
            refused.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            refused
        }
        "/metrics" => match metrics(process) {
            Ok(body) => {
                let mut answer = text(StatusCode::OK, body);
                answer.headers_mut().insert(CONTENT_TYPE, OPEN_METRICS);
                answer
            }
            Err(error) => {
                tracing::warn!(error, "cannot collect metrics");
                text(StatusCode::INTERNAL_SERVER_ERROR, "cannot collect metrics; see the log\n")
            }
        },
        _ => text(StatusCode::NOT_FOUND, "not found: use /livez, /readyz?verbose or /metrics\n"),
    }
}

fn readiness(checks: &[Check], verbose: bool, authorized: bool) -> Response<Full<Bytes>> {
    let ready = !checks.iter().any(|check| matches!(check.result, CheckResult::Unready(_)));
    let mut body = String::new();
    if authorized && (verbose || !ready) {
        body.extend(checks.iter().map(|check| format!("{check}\n")));
    }
    let (status, verdict) =
        if ready { (StatusCode::OK, "ready\n") } else { (StatusCode::SERVICE_UNAVAILABLE, "not ready\n") };
    text(status, body + verdict)
}

fn metrics(process: &dyn Monitored) -> Result<String, String> {
    let now = process.measure()?;
    let mut body = String::new();
    encode_registry(&mut body, process.counted())
        .and_then(|()| encode(&mut body, &now))
        .map_err(|error| error.to_string())?;
    Ok(body)
}

fn text(status: StatusCode, text: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(text.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, TEXT);
    response
}
