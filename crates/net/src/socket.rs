//! TCP sockets and listeners that a simulation can replace.
//!
//! They use the kernel unless [`simulate`] has installed another network. That lets `tests/sim` run
//! unmodified nodes, gateways and clients in one process.
//!
//! **Invariant:** the remote address of an IPv4 peer is an IPv4 address, on every listener.

use std::fmt::{self, Debug};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::OnceLock;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use pi_runtime::platform;
use socket2::SockRef;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream, ToSocketAddrs, lookup_host};
use tokio_util::either::Either;
use tonic::transport::server::TcpIncoming;

use crate::dns::{self, Fallback};

/// How many connections may wait for `accept`. Each image pull opens one. The kernel drops further
/// ones, and clients retry only after a second. `net.core.somaxconn` caps the number.
const BACKLOG: u32 = 4_096;

/// One way to a server: an IP address of its name, or of its proxy's name. `None` in a simulated
/// network, which resolves names itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route(pub Option<SocketAddr>);

/// A simulated network.
pub trait Network: Send + Sync {
    /// Connects to `host:port`.
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Socket>>;
    /// Listens on an address.
    fn bind(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Accept>>>;
}

/// A listener of a [`Network`].
pub trait Accept: Send + Sync {
    /// Returns the next connection and its remote address.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Socket, SocketAddr)>>;
    /// The bound address.
    fn local_addr(&self) -> SocketAddr;
}

/// The byte stream of a simulated connection.
pub trait Bytes: AsyncRead + AsyncWrite + Send + Sync + Unpin + Debug {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin + Debug> Bytes for T {}

static SIMULATED: OnceLock<Box<dyn Network>> = OnceLock::new();

/// Makes all later sockets of this process use `network`. Only the first call has an effect.
pub fn simulate(network: Box<dyn Network>) {
    _ = SIMULATED.set(network);
}

/// The addresses of `host:port`, at least one.
pub(crate) async fn resolve(address: &str) -> io::Result<Vec<Route>> {
    if SIMULATED.get().is_some() {
        return Ok(vec![Route(None)]);
    }

    let mut routes = Vec::new();
    for ip in dns::resolve(address, Fallback::LastAddresses).await? {
        if !routes.contains(&Route(Some(ip))) {
            routes.push(Route(Some(ip)));
        }
    }
    if routes.is_empty() {
        Err(io::Error::other("the host name does not resolve to any address"))
    } else {
        Ok(routes)
    }
}

/// Listens on a socket of the kernel. `[::]` means all addresses of both families, or those of IPv4
/// on a host without IPv6.
pub(crate) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    listen_with(if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }, address)
}

/// `created` is the result of creating a socket of the address's family.
fn listen_with(created: io::Result<TcpSocket>, address: SocketAddr) -> io::Result<TcpListener> {
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        match &created {
            // The default depends on `net.ipv6.bindv6only`.
            Ok(socket) => SockRef::from(socket).set_only_v6(false)?,
            Err(error) => {
                tracing::info!(%address, %error, "IPv6 is not available: the listener uses only IPv4");
                return listen((Ipv4Addr::UNSPECIFIED, address.port()).into());
            }
        }
    }

    let socket = created?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Returns the next connection and its [`canonical`] remote address.
pub(crate) async fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    listener.accept().await.map(|(socket, remote)| (socket, canonical(remote)))
}

/// Converts `::ffff:192.0.2.1`, as a listener on `[::]` sees an IPv4 client, to `192.0.2.1`.
fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// A TCP connection before its handshake.
#[derive(Debug)]
pub enum Socket {
    /// A real connection.
    Kernel(TcpStream),
    /// A simulated connection and its remote address.
    Simulated(BufReader<Box<dyn Bytes>>, SocketAddr),
}

/// The byte stream of a [`Socket`].
pub(crate) type Io = Either<TcpStream, BufReader<Box<dyn Bytes>>>;

/// A TCP listener.
pub enum Listener {
    /// A real listener.
    Kernel(TcpListener),
    /// A simulated listener.
    Simulated(Box<dyn Accept>),
}

impl Socket {
    /// Wraps a connection of a [`Network`].
    pub fn simulated(bytes: Box<dyn Bytes>, remote: SocketAddr) -> Self {
        Self::Simulated(BufReader::new(bytes), remote)
    }

    /// Connects to `host:port`. A name is looked up only if it has never had addresses.
    pub async fn connect(address: &str) -> io::Result<Self> {
        match SIMULATED.get() {
            None => TcpStream::connect(&*dns::last_known(address).await?).await.map(Self::Kernel),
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

    /// Makes the kernel accept only a little more data than it can send. By default it queues
    /// megabytes, and on a slow link a keepalive ping would expire behind them. Needs Linux.
    pub(crate) fn keep_queue_short(&self) -> io::Result<()> {
        if let Self::Kernel(socket) = self {
            const UNSENT_BYTES_MAX: u32 = 32 * 1024;
            platform::limit_unsent_bytes(socket, UNSENT_BYTES_MAX)?;
        }
        Ok(())
    }

    /// Makes the connection fail if the peer takes none of the waiting data for `timeout`. Needs
    /// Linux.
    pub fn set_stall_timeout(&self, timeout: Duration) -> io::Result<()> {
        if let Self::Kernel(socket) = self {
            platform::set_stall_timeout(socket, timeout)?;
        }
        Ok(())
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Kernel(socket) => socket.peer_addr().map(canonical),
            Self::Simulated(_, remote) => Ok(*remote),
        }
    }

    /// Waits for the first byte without consuming it. Returns `false` if the peer closes first.
    pub async fn wait_for_data(&mut self) -> io::Result<bool> {
        self.peek(&mut [0]).await.map(|bytes| bytes > 0)
    }

    /// Waits for data, and copies it without consuming it. Returns 0 if the peer closes first.
    pub async fn peek(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Kernel(socket) => socket.peek(buffer).await,
            Self::Simulated(bytes, _) => io::Read::read(&mut bytes.fill_buf().await?, buffer),
        }
    }

    /// Fills `buffer` with bytes that precede the handshake.
    pub async fn read_exact(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Kernel(socket) => socket.read_exact(buffer).await,
            Self::Simulated(bytes, _) => bytes.read_exact(buffer).await,
        }
    }
}

impl From<TcpStream> for Socket {
    fn from(socket: TcpStream) -> Self {
        Self::Kernel(socket)
    }
}

impl Listener {
    /// Listens on an address.
    pub async fn bind(address: impl ToSocketAddrs) -> io::Result<Self> {
        let address = lookup_host(address).await?.next().ok_or(io::ErrorKind::InvalidInput)?;
        if let Some(network) = SIMULATED.get() {
            return network.bind(address).await.map(Self::Simulated);
        }

        listen(address).map(Self::Kernel)
    }

    /// The bound address, with the actual port if 0 was requested.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Kernel(listener) => listener.local_addr(),
            Self::Simulated(listener) => Ok(listener.local_addr()),
        }
    }

    /// Returns the next connection and its remote address.
    pub async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        match self {
            Self::Kernel(listener) => accept(listener).await.map(|(socket, remote)| (socket.into(), remote)),
            Self::Simulated(listener) => listener.accept().await,
        }
    }

    /// Yields accepted connections. `keepalive` is the idle time before TCP keepalive probes.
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

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;
    use crate::Acceptor;

    async fn assert_accepts(listener: &Listener, host: &str) {
        let client = TcpStream::connect((host, listener.local_addr().unwrap().port())).await.unwrap();
        let (socket, remote) = listener.accept().await.unwrap();
        assert_eq!(remote, client.local_addr().unwrap());

        let stream = Acceptor { tls: None }.accept(socket).await.unwrap();
        assert_eq!(stream.info().remote, Some(remote));
    }

    #[tokio::test]
    async fn the_ipv6_wildcard_accepts_both_families_and_reports_each_clients_own_address() {
        // New sockets have this option if `net.ipv6.bindv6only` is 1.
        let created = TcpSocket::new_v6().inspect(|socket| SockRef::from(socket).set_only_v6(true).unwrap());
        let listener = Listener::from(listen_with(created, "[::]:0".parse().unwrap()).unwrap());

        assert_accepts(&listener, "127.0.0.1").await;
        if TcpListener::bind("[::1]:0").await.is_ok() {
            assert_accepts(&listener, "::1").await;
        }
    }

    #[tokio::test]
    async fn without_ipv6_only_the_wildcard_falls_back_to_ipv4() {
        // A bound socket keeps the port from other tests, and allows a listener.
        let reserved = TcpSocket::new_v4().unwrap();
        reserved.set_reuseaddr(true).unwrap();
        reserved.bind("0.0.0.0:0".parse().unwrap()).unwrap();
        let expected = reserved.local_addr().unwrap();
        let without_ipv6 =
            |ip: Ipv6Addr| listen_with(Err(io::ErrorKind::Unsupported.into()), (ip, expected.port()).into());

        assert_eq!(without_ipv6(Ipv6Addr::LOCALHOST).unwrap_err().kind(), io::ErrorKind::Unsupported);
        let listener = Listener::from(without_ipv6(Ipv6Addr::UNSPECIFIED).unwrap());
        assert_eq!(listener.local_addr().unwrap(), expected);
        assert_accepts(&listener, "127.0.0.1").await;
    }

    #[tokio::test]
    async fn little_data_waits_for_a_stopped_client_and_its_connection_fails() {
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpSocket::new_v4().unwrap();
        client.set_recv_buffer_size(16 * 1024).unwrap();
        let _stopped = client.connect(listener.local_addr().unwrap()).await.unwrap();

        let (socket, _) = listener.accept().await.unwrap();
        socket.set_stall_timeout(Duration::from_millis(200)).unwrap();
        let mut stream = Acceptor { tls: None }.accept(socket).await.unwrap();

        let written = stream.write_all(&vec![0; 256 * 1024]).await;
        assert_eq!(written.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
