//! Incoming connections: concurrent handshakes, with a timeout and a limit per address.

use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use parking_lot::Mutex;
use pi_runtime::permits::Permits;
use pi_runtime::telemetry::LogThrottle;
use tokio_rustls::{TlsAcceptor, TlsStream};

use crate::connect::cause;
use crate::{Listener, Socket, Stream};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent handshakes. Further connections wait in the kernel's queue.
const HANDSHAKES_MAX: usize = 1_024;
/// Maximum number of connections from one address, including handshakes. A peer needs only a few,
/// and one unauthenticated client must not occupy all handshakes with idle connections.
pub(crate) const CONNECTIONS_PER_ADDRESS_MAX: usize = 128;
/// Pause after `accept` fails, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The server's side of handshakes. Cheap to clone.
#[derive(Clone)]
pub struct Acceptor {
    pub(crate) tls: Option<TlsAcceptor>,
}

impl Acceptor {
    /// Does the handshake, within five seconds. Refuses unexpected clients, and plaintext from
    /// another machine.
    pub async fn accept(&self, socket: Socket) -> io::Result<Stream> {
        // Some sandboxes lack the option, which matters only on slow links.
        _ = socket.keep_queue_short();
        let (remote, io) = (socket.peer_addr(), socket.into_io()?);
        let Some(tls) = &self.tls else {
            return Stream::plain(io, remote?, "plaintext connections are allowed only from this machine");
        };
        let Ok(accepted) = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(io)).await else {
            let text = format!("the TLS handshake timed out after {HANDSHAKE_TIMEOUT:?}");
            return Err(io::Error::new(io::ErrorKind::TimedOut, text));
        };
        Ok(Stream::tls(TlsStream::Server(accepted.map_err(explain)?), remote.ok()))
    }
}

/// How the kernel detects a dead or hung client.
#[derive(Clone, Copy, Debug)]
pub struct Keepalive {
    /// The idle time before TCP keepalive probes.
    pub idle: Duration,
    /// How long the client may take none of the waiting data. HTTP/2's pings cannot close such a
    /// connection, because they wait behind that data.
    pub stall_timeout: Duration,
}

/// Yields a listener's connections after their handshakes, for a tonic server. `name` identifies
/// the listener in logs.
pub fn incoming(
    listener: Listener,
    keepalive: Option<Keepalive>,
    acceptor: Acceptor,
    name: &'static str,
) -> impl futures::Stream<Item = Result<Stream, Infallible>> + Send {
    let refused = Arc::new(RefusalLog::default());
    let permits = Permits::new(CONNECTIONS_PER_ADDRESS_MAX);
    listener
        .incoming(keepalive.map(|it| it.idle))
        .filter_map(move |socket| or_pause(name, socket))
        .map(move |socket| {
            let (acceptor, refused) = (acceptor.clone(), refused.clone());
            if let Some(Keepalive { stall_timeout, .. }) = keepalive {
                // Fails only for a socket that is already closed.
                _ = socket.set_stall_timeout(stall_timeout);
            }

            let remote = socket.peer_addr().ok();
            // Checked before the costly handshake. A socket without an address is already closed.
            let permit = remote.map(|remote| permits.take(remote.ip()));
            async move {
                let accepted = match permit? {
                    Some(permit) => acceptor.accept(socket).await.map(|stream| stream.holding(permit)),
                    None => {
                        let max = CONNECTIONS_PER_ADDRESS_MAX;
                        let text =
                            format!("the client has reached the limit of {max} connections per address");
                        Err(io::Error::new(io::ErrorKind::QuotaExceeded, text))
                    }
                };
                accepted.map_err(|error| refused.log(name, remote, &error)).ok()
            }
        })
        .buffer_unordered(HANDSHAKES_MAX)
        .filter_map(|accepted| ready(accepted.map(Ok)))
}

/// Logs a failure to accept and pauses, so that the caller's loop does not spin.
pub(crate) async fn or_pause<T>(listener: &str, accepted: io::Result<T>) -> Option<T> {
    if let Err(error) = &accepted {
        tracing::warn!(listener, %error, "cannot accept a connection");
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
    accepted.ok()
}

/// Adds the likely misconfiguration to a handshake error.
pub(crate) fn explain(error: io::Error) -> io::Error {
    match cause(&error) {
        Some(rustls::Error::InvalidMessage(_)) => {
            io::Error::new(error.kind(), format!("the client does not use TLS ({error})"))
        }
        _ => error,
    }
}

/// Logs the connections that one listener refuses. Throttled, because refused clients retry.
#[derive(Default)]
pub(crate) struct RefusalLog(Mutex<LogThrottle>);

impl RefusalLog {
    pub(crate) fn log(&self, listener: &str, remote: Option<SocketAddr>, error: &io::Error) {
        // TCP health probes disconnect immediately, and should not cause warnings.
        if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) {
            tracing::debug!(listener, ?remote, %error, "a client disconnected during the TLS handshake");
        } else if let Some(others) = self.0.lock().allow() {
            tracing::warn!(listener, ?remote, %error, others, "refused a connection");
        }
    }
}
