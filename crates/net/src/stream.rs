//! An established connection with buffered writes, and its peer's address and identity.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use pi_auth::tls::PeerIdentity;
use pi_runtime::permits::Permit;
use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};
use tokio_rustls::TlsStream;
use tokio_util::either::Either;
use tonic::transport::server::Connected;

use crate::socket::Io;

/// The remote side of a connection. tonic adds it to the extensions of every request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectInfo {
    /// The remote address; `None` if the connection was already broken.
    pub remote: Option<SocketAddr>,
    /// The verified identity, if the remote side presented a peer's certificate.
    pub peer: Option<Arc<PeerIdentity>>,
}

/// The size of two HTTP/2 frames.
const WRITE_BUFFER_BYTES: usize = 32 * 1024;

/// A connection after its handshake. Writes are sent on flush, or when the buffer is full.
///
/// It deliberately does not support vectored writes. With them, h2 would write each payload of 256
/// bytes or more separately, at one TLS record and system call each. Without them, h2 copies
/// payloads of up to 1,024 bytes and writes them together.
#[derive(Debug)]
pub struct Stream {
    bytes: BufWriter<Either<Box<TlsStream<Io>>, Io>>,
    info: ConnectInfo,
    /// Counts this connection against the limit for its address until it is dropped.
    _permit: Option<Permit<IpAddr>>,
}

impl Stream {
    pub(crate) fn tls(stream: TlsStream<Io>, remote: Option<SocketAddr>) -> Self {
        let peer = PeerIdentity::from_connection(stream.get_ref().1).map(Arc::new);
        let bytes = BufWriter::with_capacity(WRITE_BUFFER_BYTES, Either::Left(Box::new(stream)));
        Self { bytes, info: ConnectInfo { remote, peer }, _permit: None }
    }

    /// Fails with the text `refusal` unless the other side is on loopback, whatever is configured.
    pub(crate) fn plain(io: Io, remote: SocketAddr, refusal: &str) -> io::Result<Self> {
        if !remote.ip().to_canonical().is_loopback() {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, refusal));
        }
        let bytes = BufWriter::with_capacity(WRITE_BUFFER_BYTES, Either::Right(io));
        Ok(Self { bytes, info: ConnectInfo { remote: Some(remote), peer: None }, _permit: None })
    }

    /// Keeps `permit` until the connection ends.
    pub(crate) fn holding(self, permit: Permit<IpAddr>) -> Self {
        Self { _permit: Some(permit), ..self }
    }

    /// The remote side's address and identity.
    pub const fn info(&self) -> &ConnectInfo {
        &self.info
    }

    #[cfg(test)]
    pub(crate) fn is_tls(&self) -> bool {
        matches!(self.bytes.get_ref(), Either::Left(_))
    }
}

impl Connected for Stream {
    type ConnectInfo = ConnectInfo;

    fn connect_info(&self) -> ConnectInfo {
        self.info.clone()
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().bytes).poll_read(cx, buf)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.bytes).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_shutdown(cx)
    }
}
