//! The way in: handshakes of accepted connections, many at a time, none for ever.

use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use parking_lot::Mutex;
use pi_runtime::places::Places;
use tokio_rustls::{TlsAcceptor, TlsStream};

use crate::connect::cause;
use crate::{Listener, Socket, Stream};

/// Longest a client may take for its part of a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Handshakes under way at once on a listener for peers; further connections wait in the kernel's queue.
const HANDSHAKES_MAX: usize = 1_024;
/// Connections of one address to such a listener, handshakes among them: a peer has a handful, and one address that is silent on
/// many, before anybody knows it, keeps no other one waiting.
pub(crate) const CONNECTIONS_PER_ADDRESS_MAX: usize = 128;
/// After a failure to accept, such as no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Refused connections are told at most this often: whoever is refused tries again.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// The server's side of handshakes. Cheap to clone.
#[derive(Clone)]
pub struct Acceptor {
    tls: Option<TlsAcceptor>,
}

impl Acceptor {
    pub(crate) const fn new(tls: Option<TlsAcceptor>) -> Self {
        Self { tls }
    }

    /// Takes a socket through its handshake, within five seconds.
    /// Refuses a client that is not an expected one, and plaintext from another machine.
    pub async fn accept(&self, socket: Socket) -> io::Result<Stream> {
        socket.set_nodelay()?;
        let Some(tls) = &self.tls else {
            // The configuration allows no other listener; deny all the same.
            if !socket.peer_addr()?.ip().to_canonical().is_loopback() {
                return Err(io::Error::new(
                    io::ErrorKind::PermissionDenied,
                    "plaintext from another machine",
                ));
            }
            return Ok(Stream::plain(socket));
        };
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(socket)).await {
            Ok(Ok(stream)) => Ok(Stream::tls(TlsStream::Server(stream))),
            Ok(Err(error)) => Err(explain(error)),
            Err(_) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("the handshake did not end within {HANDSHAKE_TIMEOUT:?}"),
            )),
        }
    }
}

/// What arrives, as connections whose handshake is done, for `tonic`'s servers. The kernel asks one that is silent for `keepalive`
/// for a sign of life. `name` is the listener's in the log of who is refused there.
pub fn incoming(
    listener: Listener,
    keepalive: Option<Duration>,
    acceptor: Acceptor,
    name: &'static str,
) -> impl futures::Stream<Item = Result<Stream, Infallible>> + Send {
    let refused = Arc::new(Refused::new(name));
    let places = Places::new(CONNECTIONS_PER_ADDRESS_MAX);
    listener
        .incoming(keepalive)
        .filter_map(move |socket| async move {
            match socket {
                Ok(socket) => Some(socket),
                Err(error) => {
                    tracing::warn!(listener = name, %error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    None
                }
            }
        })
        .map(move |socket| {
            let (acceptor, refused) = (acceptor.clone(), refused.clone());
            let remote = socket.peer_addr().ok();
            // Before the handshake costs anything. Who left already has no address, and no handshake.
            let place = remote.map(|remote| places.take(remote.ip().to_canonical()));
            async move {
                let accepted = match place? {
                    Some(place) => acceptor.accept(socket).await.map(|stream| stream.holding(place)),
                    None => Err(io::Error::new(
                        io::ErrorKind::QuotaExceeded,
                        format!(
                            "it has {CONNECTIONS_PER_ADDRESS_MAX} connections here, the limit for one address"
                        ),
                    )),
                };
                accepted.map_err(|error| refused.tell(remote, &error)).ok()
            }
        })
        .buffer_unordered(HANDSHAKES_MAX)
        .filter_map(|accepted| ready(accepted.map(Ok)))
}

/// Adds what the likely mistake is where the cause alone does not say it.
pub(crate) fn explain(error: io::Error) -> io::Error {
    match cause(&error) {
        Some(rustls::Error::InvalidMessage(_)) => {
            io::Error::new(error.kind(), format!("the client speaks no TLS ({error})"))
        }
        _ => error,
    }
}

/// Tells who is refused, and does not fill the log with it.
pub(crate) struct Refused {
    listener: &'static str,
    state: Mutex<(Option<Instant>, u64)>,
}

impl Refused {
    pub(crate) const fn new(listener: &'static str) -> Self {
        Self { listener, state: Mutex::new((None, 0)) }
    }

    pub(crate) fn tell(&self, remote: Option<SocketAddr>, error: &io::Error) {
        let listener = self.listener;
        // Probes connect and leave; that is no refusal.
        if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) {
            tracing::debug!(listener, ?remote, %error, "a client left during the handshake");
            return;
        }
        let mut state = self.state.lock();
        let (told, untold) = &mut *state;
        if told.is_some_and(|at| at.elapsed() < TELL_EVERY) {
            *untold += 1;
            return;
        }
        let others = std::mem::take(untold);
        *told = Some(Instant::now());
        tracing::warn!(listener, ?remote, %error, others, "refused a connection");
    }
}
