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
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Offset from a node's advertised ports to its real ones.
const PORT_OFFSET: u16 = 150;
/// Maximum number of nodes per region, including joining ones.
const NODES_MAX: u64 = 8;
/// TCP's minimum retransmission timeout.
const RETRANSMISSION: Duration = Duration::from_millis(200);

/// A node's advertised Raft port; 0 for any other process.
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
    /// There are no free ports.
    pub fn install(spec: &mut Spec) -> Result<Self> {
        spec.behind = PORT_OFFSET;
        spec.choose_base_port()?;
        let (rules, mut listeners) = (watch::Sender::new(Rules::default()), JoinSet::new());
        for region in 0..spec.regions.len() {
            for node in 1..=NODES_MAX {
                let (client, raft) = spec.node_ports(region, node);
                for (port, is_for_peers) in [(client, false), (raft, true)] {
                    let listener = std::net::TcpListener::bind(("127.0.0.1", port))
                        .with_context(|| format!("port {port}"))?;
                    listener.set_nonblocking(true)?;
                    let proxy = ProxyPort { port, is_for_peers, rules: rules.subscribe() };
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
    let Ok(far) = TcpStream::connect(SocketAddr::from(([127, 0, 0, 1], proxy.port + PORT_OFFSET))).await
    else {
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

    async fn forward(mut self, mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let read = from.read(&mut buffer).await.unwrap_or(0);
            let slow = self.rules.borrow().slow.get(&(self.from, self.to)).copied();
            if let Some(slow) = slow {
                let lost = rand::rng().random_bool(slow.loss);
                tokio::time::sleep(slow.delay + if lost { RETRANSMISSION } else { Duration::ZERO }).await;
            }
            self.open().await;
            if read == 0 {
                let _ = to.shutdown().await;
                return;
            }
            if to.write_all(&buffer[..read]).await.is_err() {
                return;
            }
        }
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
