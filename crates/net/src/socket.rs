//! Sockets: what every listener accepts and every connection begins with.
//!
//! They are the kernel's, unless the process has been given another network first ([`simulate`]): then a whole region, its
//! gateways and its clients run over that one, and nobody above notices (`tests/sim`).

use std::fmt::{self, Debug};
use std::io;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio::net::{TcpListener, TcpStream, ToSocketAddrs, lookup_host};
use tokio_util::either::Either;
use tonic::transport::server::TcpIncoming;

/// A network that takes the kernel's place.
pub trait Network: Send + Sync {
    /// Connects to `host:port`.
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Socket>>;
    /// Takes an address to listen on.
    fn bind(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Accept>>>;
}

/// A listener of a [`Network`].
pub trait Accept: Send + Sync {
    /// The next connection and where it comes from.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Socket, SocketAddr)>>;
    /// The address that was taken.
    fn local_addr(&self) -> SocketAddr;
}

/// The bytes of a connection of a [`Network`].
pub trait Bytes: AsyncRead + AsyncWrite + Send + Sync + Unpin + Debug {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin + Debug> Bytes for T {}

static SIMULATED: OnceLock<Box<dyn Network>> = OnceLock::new();

/// Has every later connection and listener of this process made by `network`. For simulations; the first call counts.
pub fn simulate(network: Box<dyn Network>) {
    _ = SIMULATED.set(network);
}

/// A TCP connection before its handshake.
#[derive(Debug)]
pub enum Socket {
    /// The kernel's.
    Kernel(TcpStream),
    /// Another network's, and the other side's address.
    Simulated(BufReader<Box<dyn Bytes>>, SocketAddr),
}

/// The bytes of a [`Socket`].
pub(crate) type Io = Either<TcpStream, BufReader<Box<dyn Bytes>>>;

/// Where connections arrive.
pub enum Listener {
    /// The kernel's.
    Kernel(TcpListener),
    /// Another network's.
    Simulated(Box<dyn Accept>),
}

impl Socket {
    /// One of a [`Network`].
    pub fn simulated(bytes: Box<dyn Bytes>, remote: SocketAddr) -> Self {
        Self::Simulated(BufReader::new(bytes), remote)
    }

    /// Connects to `host:port`.
    pub async fn connect(address: &str) -> io::Result<Self> {
        match SIMULATED.get() {
            None => TcpStream::connect(address).await.map(Self::Kernel),
            Some(network) => network.connect(address).await,
        }
    }

    /// Prepares the socket for reading and writing. Writes are sent without delay.
    pub(crate) fn into_io(self) -> io::Result<Io> {
        match self {
            Self::Kernel(socket) => socket.set_nodelay(true).map(|()| Either::Left(socket)),
            Self::Simulated(bytes, _) => Ok(Either::Right(bytes)),
        }
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Kernel(socket) => socket.peer_addr(),
            Self::Simulated(_, remote) => Ok(*remote),
        }
    }

    /// Waits until the other side has sent something, and leaves it there to be read. `false`: it has gone without.
    pub async fn has_begun(&mut self) -> io::Result<bool> {
        match self {
            Self::Kernel(socket) => socket.peek(&mut [0]).await.map(|bytes| bytes > 0),
            Self::Simulated(bytes, _) => bytes.fill_buf().await.map(|sent| !sent.is_empty()),
        }
    }
}

impl From<TcpStream> for Socket {
    fn from(socket: TcpStream) -> Self {
        Self::Kernel(socket)
    }
}

impl Listener {
    /// Takes an address.
    pub async fn bind(address: impl ToSocketAddrs) -> io::Result<Self> {
        let Some(network) = SIMULATED.get() else {
            return TcpListener::bind(address).await.map(Self::Kernel);
        };
        let address = lookup_host(address).await?.next().ok_or(io::ErrorKind::InvalidInput)?;
        network.bind(address).await.map(Self::Simulated)
    }

    /// The address, with the port that the system chose where none was named.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Kernel(listener) => listener.local_addr(),
            Self::Simulated(listener) => Ok(listener.local_addr()),
        }
    }

    /// The next connection and where it comes from.
    pub async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        match self {
            Self::Kernel(listener) => listener.accept().await.map(|(socket, remote)| (socket.into(), remote)),
            Self::Simulated(listener) => listener.accept().await,
        }
    }

    /// All connections that arrive. The kernel asks one that is silent for `keepalive` for a sign of life.
    pub(crate) fn incoming(self, keepalive: Option<Duration>) -> BoxStream<'static, io::Result<Socket>> {
        match self {
            Self::Kernel(listener) => {
                TcpIncoming::from(listener).with_keepalive(keepalive).map_ok(Socket::Kernel).boxed()
            }
            Self::Simulated(listener) => futures::stream::unfold(listener, |listener| async move {
                let accepted = listener.accept().await;
                Some((accepted.map(|(socket, _)| socket), listener))
            })
            .boxed(),
        }
    }
}

impl Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Listener").field(&self.local_addr()).finish()
    }
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Self::Kernel(listener)
    }
}
