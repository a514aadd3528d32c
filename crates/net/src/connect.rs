//! Outgoing connections: TCP, the TLS handshake, and explanations of common failures.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use pi_auth::tls::{self, Material, PeerIdentity, ServerAuth, peer_server_name};
use pi_runtime::host::{without_brackets, without_port};
use pi_runtime::proxy::Proxy;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsConnector, TlsStream};
use tower::Service;

use crate::race::{HEAD_START, race};
use crate::{Refused, Route, Socket, Stream, dns, socket, tunnel};

/// Opens connections to one kind of server, directly or for a tonic channel. Cheap to clone. It has
/// no timeout, so the caller's deadline must cover the handshake.
#[derive(Clone)]
pub struct Connector {
    tls: Option<(TlsConnector, Arc<Material>)>,
    /// Whether the server is verified by the dialled name instead of its peer identity.
    by_name: bool,
    reloads: bool,
    proxy: Option<Arc<Proxy>>,
}

impl Connector {
    pub(crate) fn new(material: Option<&Arc<Material>>, servers: ServerAuth) -> Result<Self, tls::Error> {
        let by_name = servers == ServerAuth::Name;
        let config = material.map(|material| tls::client_config(material, servers)).transpose()?;
        let tls = config.map(TlsConnector::from).zip(material.cloned());
        Ok(Self { tls, by_name, reloads: false, proxy: None })
    }

    /// Reloads certificates before each connection, for processes without
    /// [`crate::reload::follow`].
    #[must_use]
    pub fn reloading(self) -> Self {
        Self { reloads: true, ..self }
    }

    /// Connects through an HTTP proxy. Plaintext ignores it, because it must stay on this machine.
    #[must_use]
    pub fn through(self, proxy: Option<Proxy>) -> Self {
        let proxy = if self.is_tls() { proxy.map(Arc::new) } else { None };
        Self { proxy, ..self }
    }

    /// The proxy that its connections go through.
    pub fn proxy(&self) -> Option<&Proxy> {
        self.proxy.as_deref()
    }

    /// Whether its connections are encrypted.
    pub const fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Connects to `host:port`. The addresses of a name [`race`] until one completes the handshake.
    /// Fails if the server is not the expected one, or if plaintext would leave loopback.
    pub async fn connect(&self, address: &str) -> io::Result<Stream> {
        let mut candidates = Vec::new();
        for route in self.routes(address).await? {
            candidates.push(self.connect_by(route, address));
        }

        race(candidates, HEAD_START).await.map_err(|errors| {
            // An error of a server that answered explains more than an address without a listener.
            let telling = errors.into_iter().max_by_key(|error| Refused::is_cause(error));
            telling.expect("`routes` returns at least one route")
        })
    }

    /// The ways to `host:port`, at least one, in the order that the system prefers.
    pub async fn routes(&self, address: &str) -> io::Result<Vec<Route>> {
        let routes = socket::resolve(&self.first_hop(address)).await;
        routes.map_err(|error| self.naming_proxy(error.kind(), error.to_string()))
    }

    /// The `host:port` that is dialled to reach `address`: that of the proxy, if there is one.
    pub fn first_hop(&self, address: &str) -> String {
        self.proxy().map_or_else(|| address.to_owned(), Proxy::address)
    }

    /// Connects to `host:port` by one of its [routes](Self::routes).
    pub async fn connect_by(&self, route: Route, address: &str) -> io::Result<Stream> {
        // After a failed DNS lookup the IP may be stale. So drop `Refused`, which stops retries.
        self.open(route, address).await.map_err(|error| match dns::problem(&self.first_hop(address)) {
            Some(problem) => io::Error::new(error.kind(), format!("{problem}. At its last address: {error}")),
            None => error,
        })
    }

    async fn open(&self, route: Route, address: &str) -> io::Result<Stream> {
        let socket = match route.0 {
            Some(ip) => tokio::net::TcpStream::connect(ip).await.map(Socket::from),
            None => Socket::connect(address).await,
        };
        let socket = socket.map_err(|error| self.connect_error(&error))?;
        let (remote, mut io) = (socket.peer_addr(), socket.into_io()?);
        if let Some(proxy) = self.proxy() {
            tunnel::open(&mut io, proxy, address).await?;
        }

        let Some((tls, material)) = &self.tls else {
            let refusal = format!("cannot use plaintext: {address} is not on this machine. Configure TLS");
            return Stream::plain(io, remote?, &refusal);
        };
        if self.reloads {
            // Invalid files are ignored, and the loaded ones stay in use until they expire.
            _ = material.poll();
        }
        let name = if self.by_name { server_name(address)? } else { peer_server_name() };
        let stream = tls.connect(name, io).await.map_err(|error| explain(error, material))?;
        Ok(Stream::tls(TlsStream::Client(stream), remote.ok()))
    }

    /// Whether the server at the other end of `io` shows a certificate of an unknown CA, or of a
    /// node outside `region`. `name` is a DNS name of every node. Any other failure proves nothing.
    pub async fn is_foreign(
        &self,
        io: impl AsyncRead + AsyncWrite + Unpin,
        name: &str,
        region: &str,
    ) -> bool {
        let (Some((tls, _)), Ok(name)) = (&self.tls, server_name(name)) else { return false };
        match tls.connect(name, io).await {
            Ok(stream) => matches!(
                PeerIdentity::from_connection(stream.get_ref().1),
                Some(PeerIdentity::Node { region: found, .. }) if found.as_str() != region
            ),
            Err(error) => cause(&error) == Some(&rustls::CertificateError::UnknownIssuer.into()),
        }
    }

    /// Formats a connect error for users: lowercase, and without the redundant `(os error N)`.
    fn connect_error(&self, error: &io::Error) -> io::Error {
        self.naming_proxy(error.kind(), pi_runtime::causes::without_os_code(error).to_lowercase())
    }

    fn naming_proxy(&self, kind: io::ErrorKind, cause: String) -> io::Error {
        match self.proxy() {
            Some(proxy) => io::Error::new(kind, format!("proxy {proxy}: {cause}")),
            None => io::Error::new(kind, cause),
        }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<TokioIo<Stream>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let authority = uri.authority().ok_or_else(|| invalid(format!("{uri} has no host")))?;
            connector.connect(authority.as_str()).await.map(TokioIo::new)
        })
    }
}

/// The host of `host:port` as a TLS server name.
fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = without_brackets(without_port(address));
    ServerName::try_from(host.to_owned())
        .map_err(|_| invalid(format!("{host:?} is neither a DNS name nor an IP address")))
}

fn invalid(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, text)
}

/// A disagreement about TLS that shows only at the first request, after connecting has succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// The server answered plaintext with a TLS alert.
    ExpectsTls,
    /// The server accepts only clients with a certificate.
    CertificateRequired,
}

impl Mismatch {
    /// Finds a mismatch in the error of a read from a TLS connection.
    pub fn of(error: &io::Error) -> Option<Self> {
        let alert = rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired);
        (cause(error) == Some(&alert)).then_some(Self::CertificateRequired)
    }
}

/// Adds the likely misconfiguration to a handshake error.
fn explain(error: io::Error, material: &Material) -> io::Error {
    let Some(cause) = cause(&error) else {
        let is_closed = matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset);
        let hint = if is_closed { " (the server may have reached its connection limit)" } else { "" };
        return io::Error::new(error.kind(), format!("TLS connect error: {error}{hint}"));
    };
    if let Some(text) = material.explain(cause) {
        return io::Error::new(error.kind(), Refused(format!("TLS connect error: {text}")));
    }
    let hint = match cause {
        rustls::Error::InvalidMessage(_) => " (the server may not use TLS)",
        rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer) => {
            " (the server's certificate is signed by an unknown CA: check the CA file)"
        }
        rustls::Error::InvalidCertificate(rustls::CertificateError::Other(_)) => {
            " (the certificate is for a different server: check the address)"
        }
        _ => "",
    };
    io::Error::new(error.kind(), Refused(format!("TLS connect error: {error}{hint}")))
}

/// Extracts the rustls error that `tokio_rustls` wraps in an IO error.
pub(crate) fn cause(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}
