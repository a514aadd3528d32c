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
use tonic::transport::server::Connected;

use crate::Socket;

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
    bytes: Bytes,
    info: ConnectInfo,
    /// Among the connections of its address, where those are counted.
    _place: Option<Place<IpAddr>>,
}

#[derive(Debug)]
enum Bytes {
    Tls(Box<BufWriter<TlsStream<Socket>>>),
    Plain(BufWriter<Socket>),
}

impl Stream {
    pub(crate) fn tls(stream: TlsStream<Socket>) -> Self {
        let (socket, state) = stream.get_ref();
        let peer = PeerIdentity::of_connection(state).map(Arc::new);
        let info = ConnectInfo { remote: socket.peer_addr().ok(), peer };
        Self {
            bytes: Bytes::Tls(Box::new(BufWriter::with_capacity(WRITE_BUFFER_BYTES, stream))),
            info,
            _place: None,
        }
    }

    pub(crate) fn plain(socket: Socket) -> Self {
        let info = ConnectInfo { remote: socket.peer_addr().ok(), peer: None };
        let socket = BufWriter::with_capacity(WRITE_BUFFER_BYTES, socket);
        Self { bytes: Bytes::Plain(socket), info, _place: None }
    }

    /// The same, with a place that it gives back when it ends.
    pub(crate) fn holding(self, place: Place<IpAddr>) -> Self {
        Self { _place: Some(place), ..self }
    }

    /// The other side.
    pub const fn info(&self) -> &ConnectInfo {
        &self.info
    }

    /// Whether the connection is encrypted.
    pub const fn is_tls(&self) -> bool {
        matches!(self.bytes, Bytes::Tls(_))
    }
}

impl Connected for Stream {
    type ConnectInfo = ConnectInfo;

    fn connect_info(&self) -> ConnectInfo {
        self.info.clone()
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.bytes {
            Bytes::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
            Bytes::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.bytes {
            Bytes::Tls(stream) => Pin::new(stream).poll_write(cx, buf),
            Bytes::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.bytes {
            Bytes::Tls(stream) => Pin::new(stream).poll_flush(cx),
            Bytes::Plain(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.bytes {
            Bytes::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            Bytes::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
