//! A TCP proxy that breaks, stalls, delays or records connections, and a port that refuses them.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// TCP's minimum retransmission timeout.
const RETRANSMISSION: Duration = Duration::from_millis(200);
/// Maximum number of chunks that are under way in one direction of a connection.
const IN_FLIGHT_MAX: usize = 256;

/// An address that refuses connections. It stays reserved until the process exits.
pub fn closed_address() -> SocketAddr {
    // On macOS, a connection to a bound port hangs. So the port is released there.
    if cfg!(target_os = "macos") {
        return std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    }

    let socket = Box::leak(Box::new(TcpSocket::new_v4().unwrap()));
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket.local_addr().unwrap()
}

/// How a [`Link`] treats its connections.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum State {
    /// Forwards bytes.
    #[default]
    Open,
    /// Closes existing and new connections, like a dead process.
    Broken,
    /// Holds back all data and the end of the stream until the state changes, like a partition.
    Stalled,
    /// Forwards each chunk after a latency.
    Slow {
        /// Minimum latency.
        delay: Duration,
        /// Maximum random latency that is added to `delay`.
        jitter: Duration,
        /// Probability that a chunk is also delayed by a retransmission.
        loss: f64,
    },
}

/// Controls the connections that use it, in one direction or both. Clones share their state.
#[derive(Clone, Default)]
pub struct Link {
    state: watch::Sender<State>,
    cuts: watch::Sender<()>,
    recorded: Option<Arc<Mutex<Vec<u8>>>>,
}

impl Link {
    /// A link that keeps all bytes that it forwards.
    pub fn recording() -> Self {
        Self { recorded: Some(Arc::default()), ..Self::default() }
    }

    /// The bytes so far, if the link is [recording](Self::recording).
    pub fn recorded(&self) -> Vec<u8> {
        self.recorded.as_ref().expect("the link records").lock().clone()
    }

    /// Changes the state immediately, also for open connections.
    pub fn set(&self, state: State) {
        self.state.send_replace(state);
    }

    /// Closes the open connections, and keeps the state for new ones.
    pub fn cut(&self) {
        self.cuts.send_replace(());
    }

    /// Returns when the link is cut or broken.
    async fn closed(&self) {
        let (mut cuts, mut state) = (self.cuts.subscribe(), self.state.subscribe());
        tokio::select! {
            _ = cuts.changed() => {}
            _ = state.wait_for(|state| *state == State::Broken) => {}
        }
    }

    /// Waits while the link is stalled.
    async fn passable(&self) {
        _ = self.state.subscribe().wait_for(|state| *state != State::Stalled).await;
    }

    /// When to deliver a chunk that has just arrived; `None` for immediately.
    fn due(&self) -> Option<Instant> {
        let State::Slow { delay, jitter, loss } = *self.state.borrow() else { return None };
        let mut rng = rand::rng();
        let retransmission = if rng.random_bool(loss) { RETRANSMISSION } else { Duration::ZERO };
        Some(Instant::now() + delay + jitter.mul_f64(rng.random()) + retransmission)
    }

    /// Delivers each chunk when it is due. Reading continues meanwhile, so delays do not add up.
    async fn forward(&self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let (sender, mut in_flight) = mpsc::channel(IN_FLIGHT_MAX);

        // An empty chunk is the end of the stream.
        let read = async move {
            let mut buffer = vec![0; 64 * 1024];
            loop {
                self.passable().await;
                let count = from.read(&mut buffer).await.unwrap_or(0);
                if let Some(recorded) = &self.recorded {
                    recorded.lock().extend_from_slice(&buffer[..count]);
                }
                if sender.send((self.due(), buffer[..count].to_vec())).await.is_err() || count == 0 {
                    return std::future::pending().await;
                }
            }
        };

        // Dropping `to` forwards the end, so that a process notices when its peer is killed.
        let write = async move {
            while let Some((due, chunk)) = in_flight.recv().await {
                if let Some(due) = due {
                    tokio::time::sleep_until(due).await;
                }
                self.passable().await;
                if chunk.is_empty() || to.write_all(&chunk).await.is_err() {
                    break;
                }
            }
        };

        tokio::select! {
            () = read => {}
            () = write => {}
        }
    }
}

/// The links of one connection.
#[derive(Clone, Default)]
pub struct Route {
    /// From the client to the server.
    pub there: Link,
    /// From the server to the client.
    pub back: Link,
}

impl Route {
    async fn pass(self, client: TcpStream, server: SocketAddr) {
        let forward = async {
            self.there.passable().await;
            // If the server is down, the client sees its connection close.
            let server = TcpStream::connect(server).await?;
            client.set_nodelay(true)?;
            server.set_nodelay(true)?;

            let (from_client, to_client) = client.into_split();
            let (from_server, to_server) = server.into_split();
            tokio::join!(
                self.there.forward(from_client, to_server),
                self.back.forward(from_server, to_client)
            );
            io::Result::Ok(())
        };

        tokio::select! {
            biased;
            () = self.there.closed() => {}
            () = self.back.closed() => {}
            _ = forward => {}
        }
    }
}

/// A listening proxy. Dropping it closes all its connections.
pub struct Proxy {
    /// The address that clients dial.
    pub address: SocketAddr,
    _accepts: JoinSet<()>,
}

impl Proxy {
    /// Starts a proxy on a free port, and returns it with the link of both directions.
    pub fn to(server: SocketAddr) -> (Self, Link) {
        let link = Link::default();
        let route = Route { there: link.clone(), back: link.clone() };
        let proxy =
            Self::start(([127, 0, 0, 1], 0).into(), server, move |_| std::future::ready(route.clone()));
        (proxy.unwrap(), link)
    }

    /// Starts a proxy at `address`. `route` chooses the links of a connection, given its source.
    pub fn start<F: Future<Output = Route> + Send + 'static>(
        address: SocketAddr,
        server: SocketAddr,
        route: impl Fn(SocketAddr) -> F + Send + 'static,
    ) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let (address, listener) = (listener.local_addr()?, TcpListener::from_std(listener)?);

        let mut accepts = JoinSet::new();
        accepts.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let Ok((client, source)) = listener.accept().await else { continue };
                let route = route(source);
                connections.spawn(async move { route.await.pass(client, server).await });
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { address, _accepts: accepts })
    }
}
