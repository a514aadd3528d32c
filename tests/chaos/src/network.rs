//! A TCP proxy between a cluster's nodes that can cut or slow each direction of a link.
//!
//! The proxy listens on the nodes' advertised ports, and the nodes listen [`Spec::behind`] ports
//! higher. A cut link holds back all data, including the end of the stream, and delivers it after
//! healing, as TCP retransmission would. The dialing node is identified through `/proc`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use pi_dev::Spec;
use rand::Rng;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Offset from a node's advertised ports to its real ones.
const PORT_OFFSET: u16 = 150;
/// Maximum number of nodes per region, including joining ones.
const NODES_MAX: u64 = 8;
/// TCP's minimum retransmission timeout.
const RETRANSMISSION: Duration = Duration::from_millis(200);

/// Maximum number of chunks that are under way in one direction of a connection.
const IN_FLIGHT_MAX: usize = 256;

/// The address of all nodes.
pub const HOME: &str = "127.0.0.1";
/// The address of a node that has moved. The proxy listens there too.
pub const OTHER_HOME: &str = "127.0.0.2";

/// A node's advertised port; 0 for any other process.
pub type PeerPort = u16;

/// The current network faults, by `(sender, receiver)`.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// Blocked links.
    pub cut: BTreeSet<(PeerPort, PeerPort)>,
    /// Slow links.
    pub slow: BTreeMap<(PeerPort, PeerPort), Slow>,
}

/// Parameters of a slow link.
#[derive(Clone, Copy, Debug)]
pub struct Slow {
    /// Minimum latency.
    pub delay: Duration,
    /// Maximum random latency that is added to `delay`.
    pub jitter: Duration,
    /// Probability that a chunk is delayed by a retransmission.
    pub loss: f64,
}

/// The proxy. Dropping it closes all its connections.
pub struct Network {
    rules: watch::Sender<Rules>,
    _listeners: JoinSet<()>,
}

impl Network {
    /// Starts the proxy and changes `spec` to put the nodes behind it. Requires a tokio runtime.
    ///
    /// # Errors
    /// A port of `spec` is in use.
    pub fn install(spec: &mut Spec) -> Result<Self> {
        spec.behind = PORT_OFFSET;
        let (rules, mut listeners) = (watch::Sender::new(Rules::default()), JoinSet::new());
        for region in 0..spec.regions.len() {
            for node in 1..=NODES_MAX {
                let (client, raft) = spec.node_ports(region, node);
                for (host, port) in [(HOME, client), (HOME, raft), (OTHER_HOME, client), (OTHER_HOME, raft)] {
                    let listener =
                        std::net::TcpListener::bind((host, port)).with_context(|| format!("port {port}"))?;
                    listener.set_nonblocking(true)?;
                    let proxy =
                        ProxyPort { host, port, is_for_peers: port == raft, rules: rules.subscribe() };
                    listeners.spawn(listen(TcpListener::from_std(listener)?, proxy));
                }
            }
        }
        Ok(Self { rules, _listeners: listeners })
    }

    /// Replaces the rules immediately, also for open connections.
    pub fn rule(&self, rules: Rules) {
        self.rules.send_replace(rules);
    }

    /// Removes all rules.
    pub fn heal(&self) {
        self.rule(Rules::default());
    }
}

/// An advertised port that the proxy listens on.
#[derive(Clone)]
struct ProxyPort {
    host: &'static str,
    port: u16,
    is_for_peers: bool,
    rules: watch::Receiver<Rules>,
}

async fn listen(listener: TcpListener, proxy: ProxyPort) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                if let Ok((near, from)) = accepted {
                    connections.spawn(pass(near, from.port(), proxy.clone()));
                }
            }
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
        }
    }
}

async fn pass(near: TcpStream, from: u16, proxy: ProxyPort) {
    let dialler = if proxy.is_for_peers { dialing_node(from, proxy.port).await.unwrap_or(0) } else { 0 };
    let (mut there, mut back) = (Direction::new(dialler, &proxy), Direction::new(proxy.port, &proxy));
    (there.to, back.to) = (proxy.port, dialler);
    there.open().await;
    // If the node is down, the dialer sees its connection close.
    let Ok(far) = TcpStream::connect((proxy.host, proxy.port + PORT_OFFSET)).await else {
        return;
    };
    if near.set_nodelay(true).and_then(|()| far.set_nodelay(true)).is_err() {
        return;
    }
    let ((near_read, near_write), (far_read, far_write)) = (near.into_split(), far.into_split());
    tokio::join!(there.forward(near_read, far_write), back.forward(far_read, near_write));
}

/// One direction of one connection.
struct Direction {
    from: PeerPort,
    to: PeerPort,
    rules: watch::Receiver<Rules>,
}

impl Direction {
    fn new(from: PeerPort, proxy: &ProxyPort) -> Self {
        Self { from, to: 0, rules: proxy.rules.clone() }
    }

    /// Waits while the link is cut.
    async fn open(&mut self) {
        let link = (self.from, self.to);
        // An error means that the `Network` was dropped, which also aborts this task.
        let _ = self.rules.wait_for(|rules| !rules.cut.contains(&link)).await;
    }

    /// Delivers each chunk when it is due. Reading continues meanwhile, so delays do not add up.
    async fn forward(mut self, mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
        let (sender, mut in_flight) = mpsc::channel(IN_FLIGHT_MAX);
        let (rules, link) = (self.rules.clone(), (self.from, self.to));

        // An empty chunk is the end of the stream.
        let read = async move {
            let mut buffer = vec![0; 64 * 1024];
            loop {
                let read = from.read(&mut buffer).await.unwrap_or(0);
                let due = rules.borrow().slow.get(&link).map(|slow| Instant::now() + slow.draw());
                if sender.send((due, buffer[..read].to_vec())).await.is_err() || read == 0 {
                    return std::future::pending().await;
                }
            }
        };

        let write = async {
            while let Some((due, chunk)) = in_flight.recv().await {
                if let Some(due) = due {
                    tokio::time::sleep_until(due).await;
                }
                self.open().await;
                if chunk.is_empty() || to.write_all(&chunk).await.is_err() {
                    break;
                }
            }
            let _ = to.shutdown().await;
        };
        tokio::select! {
            () = read => {}
            () = write => {}
        }
    }
}

impl Slow {
    /// The latency of one chunk.
    fn draw(&self) -> Duration {
        let mut rng = rand::rng();
        let retransmission = if rng.random_bool(self.loss) { RETRANSMISSION } else { Duration::ZERO };
        self.delay + self.jitter.mul_f64(rng.random()) + retransmission
    }
}

/// Finds the node that owns the loopback connection from port `from` to port `to`.
async fn dialing_node(from: u16, to: u16) -> Option<PeerPort> {
    tokio::task::spawn_blocking(move || {
        let link = format!("socket:[{}]", inode(from, to)?);
        let processes = std::fs::read_dir("/proc").ok()?.filter_map(Result::ok).map(|entry| entry.path());
        let is_node = |path: &std::path::PathBuf| {
            std::fs::read_to_string(path.join("comm")).is_ok_and(|name| name.trim() == "pi-region")
        };
        let holds = |path: &std::path::PathBuf| {
            let files = std::fs::read_dir(path.join("fd")).into_iter().flatten().filter_map(Result::ok);
            files.filter_map(|file| std::fs::read_link(file.path()).ok()).any(|file| *file == *link)
        };
        let process = processes.filter(is_node).find(holds)?;
        let arguments = std::fs::read_to_string(process.join("cmdline")).ok()?;
        let config = arguments.split('\0').skip_while(|argument| *argument != "--config").nth(1)?;
        let config = std::fs::read_to_string(config).ok()?;
        let address = config.lines().find_map(|line| line.strip_prefix("raft_address = "))?;
        address.trim_matches('"').parse::<SocketAddr>().ok().map(|address| address.port())
    })
    .await
    .ok()?
}

/// The socket inode of a loopback connection (proc_net_tcp(5)).
fn inode(from: u16, to: u16) -> Option<u64> {
    let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
    let (local, remote) = (format!("0100007F:{from:04X}"), format!("0100007F:{to:04X}"));
    table.lines().find_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let found = fields.next()? == local && fields.next()? == remote;
        if found { fields.nth(6)?.parse().ok() } else { None }
    })
}
