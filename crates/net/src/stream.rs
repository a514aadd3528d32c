//! A connection's bytes, and what is known of its other side.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use pi_auth::tls::PeerIdentity;
use pi_runtime::places::Place;
use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};
use tokio_rustls::TlsStream;
use tokio_util::either::Either;
use tonic::transport::server::Connected;

use crate::socket::Io;

/// The other side of a connection. In the extensions of every request that tonic serves on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectInfo {
    /// Its address; `None` when the system does not tell, as for a connection that is already broken.
    pub remote: Option<SocketAddr>,
    /// Who it is by its certificate, which was verified; `None` when it showed none of a peer.
    pub peer: Option<Arc<PeerIdentity>>,
}

/// Bytes written that gather before they become a record and a system call: two of HTTP/2's frames.
const WRITE_BUFFER_BYTES: usize = 32 * 1024;

/// A connection, its handshake done. What is written leaves when it is flushed, or when [`WRITE_BUFFER_BYTES`] are full.
///
/// It takes no vectored writes, and says so: h2 would then write each answer of 256 bytes or more by itself, one record and one
/// system call each, where it copies up to 1,024 bytes otherwise and writes what is ready together.
#[derive(Debug)]
pub struct Stream {
    bytes: BufWriter<Either<Box<TlsStream<Io>>, Io>>,
    info: ConnectInfo,
    /// Among the connections of its address, where those are counted.
    _place: Option<Place<IpAddr>>,
}

impl Stream {
    pub(crate) fn tls(stream: TlsStream<Io>, remote: Option<SocketAddr>) -> Self {
        let peer = PeerIdentity::of_connection(stream.get_ref().1).map(Arc::new);
        let bytes = BufWriter::with_capacity(WRITE_BUFFER_BYTES, Either::Left(Box::new(stream)));
        Self { bytes, info: ConnectInfo { remote, peer }, _place: None }
    }

    /// Fails with the text `refusal` unless the other side is on loopback, whatever is configured.
    pub(crate) fn plain(io: Io, remote: SocketAddr, refusal: &str) -> io::Result<Self> {
        if !remote.ip().to_canonical().is_loopback() {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, refusal));
        }
        let bytes = BufWriter::with_capacity(WRITE_BUFFER_BYTES, Either::Right(io));
        Ok(Self { bytes, info: ConnectInfo { remote: Some(remote), peer: None }, _place: None })
    }

    /// Keeps `place` until the connection ends.
    pub(crate) fn holding(self, place: Place<IpAddr>) -> Self {
        Self { _place: Some(place), ..self }
    }

    /// The other side.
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
