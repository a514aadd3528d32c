//! Outgoing connections: TCP, the TLS handshake, and explanations of common failures.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use pi_auth::tls::{self, Material, ServerAuth, peer_server_name};
use pi_runtime::causes;
use rustls::pki_types::ServerName;
use tokio_rustls::{TlsConnector, TlsStream};
use tower::Service;

use crate::{Socket, Stream};

/// Opens connections to one kind of server, directly or for a tonic channel. Cheap to clone. It has
/// no timeout, so the caller's deadline must cover the handshake.
#[derive(Clone)]
pub struct Connector {
    tls: Option<(TlsConnector, Arc<Material>)>,
    /// Whether the server is verified by the dialled name instead of its peer identity.
    by_name: bool,
    reloads: bool,
}

impl Connector {
    pub(crate) fn new(material: Option<&Arc<Material>>, servers: ServerAuth) -> Result<Self, tls::Error> {
        let by_name = servers == ServerAuth::Name;
        let config = material.map(|material| tls::client_config(material, servers)).transpose()?;
        Ok(Self { tls: config.map(TlsConnector::from).zip(material.cloned()), by_name, reloads: false })
    }

    /// Reloads certificates before each connection, for processes without
    /// [`crate::reload::follow`].
    #[must_use]
    pub fn reloading(self) -> Self {
        Self { reloads: true, ..self }
    }

    /// Whether its connections are encrypted.
    pub const fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Connects to `host:port`.
    /// Fails if the server is not the expected one, or if plaintext would leave loopback.
    pub async fn connect(&self, address: &str) -> io::Result<Stream> {
        let socket = Socket::connect(address).await.map_err(connect_error)?;
        let (remote, io) = (socket.peer_addr(), socket.into_io()?);
        let Some((tls, material)) = &self.tls else {
            let refusal = "is not on this machine, and plaintext does not leave it: configure TLS";
            return Stream::plain(io, remote?, &format!("{address} {refusal}"));
        };
        if self.reloads {
            // Invalid files are ignored, and the loaded ones stay in use until they expire.
            _ = material.poll();
        }
        let name = if self.by_name { server_name(address)? } else { peer_server_name() };
        let stream = tls.connect(name, io).await.map_err(explain)?;
        Ok(Stream::tls(TlsStream::Client(stream), remote.ok()))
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
            let authority = uri.authority().ok_or_else(|| invalid(format!("{uri} names no host")))?;
            connector.connect(authority.as_str()).await.map(TokioIo::new)
        })
    }
}

/// The host of `host:port` as a TLS server name.
fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = host(address);
    ServerName::try_from(host.to_owned())
        .map_err(|_| invalid(format!("{host:?} is neither a DNS name nor an IP address")))
}

/// Strips the port and IPv6 brackets.
fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host)
}

/// Whether `host:port` names a loopback address or `localhost`. Does not resolve names.
pub fn is_loopback_host(address: &str) -> bool {
    let host = host(address);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

fn invalid(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, text)
}

/// Formats a connect error for users: lowercase, and without the redundant `(os error N)`.
fn connect_error(error: io::Error) -> io::Error {
    let text = error.to_string();
    io::Error::new(error.kind(), text.split(" (os error").next().unwrap_or(&text).to_lowercase())
}

/// A handshake failed because of a wrong certificate, CA, address or protocol. Retrying does not
/// help until the configuration changes.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Refused(String);

impl Refused {
    /// Whether a `Refused` is among the causes of `error`.
    pub fn is_cause(error: &(dyn std::error::Error + 'static)) -> bool {
        causes::chain(error)
            .filter_map(|error| error.downcast_ref::<io::Error>()?.get_ref())
            .any(|inner| inner.is::<Self>())
    }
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
    /// Finds a mismatch among the causes of a failed request. `plaintext` describes the client.
    pub fn of(error: &(dyn std::error::Error + 'static), plaintext: bool) -> Option<Self> {
        let mut chain = causes::chain(error);
        if plaintext {
            // HTTP/2 reads the first bytes of the alert as the length of a frame.
            let reason = chain.find_map(|cause| cause.downcast_ref::<h2::Error>()?.reason());
            return (reason == Some(h2::Reason::FRAME_SIZE_ERROR)).then_some(Self::ExpectsTls);
        }
        // h2 keeps only the text of an IO error, so the alert cannot be found by its type.
        let alert = rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired).to_string();
        chain.any(|cause| cause.to_string() == alert).then_some(Self::CertificateRequired)
    }
}

/// Adds the likely misconfiguration to a handshake error.
fn explain(error: io::Error) -> io::Error {
    let Some(cause) = cause(&error) else {
        return io::Error::new(error.kind(), format!("TLS connect error: {error}"));
    };
    let hint = match cause {
        rustls::Error::InvalidMessage(_) => " (does it speak plaintext?)",
        rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer) => {
            " (its certificate comes from no authority that is trusted here: name the authority's file)"
        }
        rustls::Error::InvalidCertificate(rustls::CertificateError::Other(_)) => {
            " (the address leads to another server: correct it)"
        }
        _ => "",
    };
    io::Error::new(error.kind(), Refused(format!("TLS connect error: {error}{hint}")))
}

/// Extracts the rustls error that `tokio_rustls` wraps in an IO error.
pub(crate) fn cause(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}
