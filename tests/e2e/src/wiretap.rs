//! A TCP proxy that records all traffic to and from a test cluster's nodes.
//!
//! The proxy listens on the nodes' advertised ports, and the nodes listen [`Spec::behind`] ports
//! higher. Each direction of a connection is one buffer, so a secret that spans packets is found.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use pi_dev::Spec;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Offset from a node's advertised ports to its real ones.
const PORT_OFFSET: u16 = 150;

/// The two parties of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// A gateway (or `pi-dev`, which has a gateway's certificate) and a node.
    Gateway,
    /// Two nodes.
    Peers,
}

/// The recorded traffic in one direction of one connection.
pub struct Traffic {
    /// The parties.
    pub link: Link,
    /// The port and direction, for failure messages.
    pub name: String,
    /// The recorded bytes.
    pub bytes: Vec<u8>,
}

type Kept = Arc<Mutex<Vec<Arc<Mutex<Traffic>>>>>;

/// The proxy. Dropping it closes all its connections.
pub struct Wiretap {
    kept: Kept,
    _listeners: JoinSet<()>,
}

impl Wiretap {
    /// Starts the proxy and changes `spec` to put the nodes behind it. Requires a tokio runtime.
    ///
    /// # Errors
    /// A port of `spec` is in use.
    pub fn install(spec: &mut Spec) -> Result<Self> {
        spec.behind = PORT_OFFSET;
        let (kept, mut listeners) = (Kept::default(), JoinSet::new());
        for region in 0..spec.regions.len() {
            for node in 1..=spec.nodes {
                let (client, raft) = spec.node_ports(region, node);
                for (link, port) in [(Link::Gateway, client), (Link::Peers, raft)] {
                    let listener = std::net::TcpListener::bind(("127.0.0.1", port))
                        .with_context(|| format!("port {port}"))?;
                    listener.set_nonblocking(true)?;
                    let listener = TcpListener::from_std(listener)?;
                    let node = SocketAddr::from(([127, 0, 0, 1], port + PORT_OFFSET));
                    listeners.spawn(listen(listener, node, link, Arc::clone(&kept)));
                }
            }
        }
        Ok(Self { kept, _listeners: listeners })
    }

    /// A copy of the traffic so far.
    #[must_use]
    pub fn passed(&self) -> Vec<Traffic> {
        let kept = self.kept.lock();
        let copy = |passed: &Arc<Mutex<Traffic>>| {
            let Traffic { link, name, bytes } = &*passed.lock();
            Traffic { link: *link, name: name.clone(), bytes: bytes.clone() }
        };
        kept.iter().map(copy).collect()
    }
}

async fn listen(listener: TcpListener, node: SocketAddr, link: Link, kept: Kept) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                if let Ok((near, _)) = accepted {
                    connections.spawn(pass(near, node, link, Arc::clone(&kept)));
                }
            }
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
        }
    }
}

async fn pass(near: TcpStream, node: SocketAddr, link: Link, kept: Kept) {
    // If the node is down, the dialer sees its connection close.
    let Ok(far) = TcpStream::connect(node).await else { return };
    if near.set_nodelay(true).and_then(|()| far.set_nodelay(true)).is_err() {
        return;
    }
    let keep = |way: &str| {
        let name = format!("{link:?} {way} {node}");
        let passed = Arc::new(Mutex::new(Traffic { link, name, bytes: Vec::new() }));
        kept.lock().push(Arc::clone(&passed));
        passed
    };
    let (there, back) = (keep("to"), keep("from"));
    let ((near_read, near_write), (far_read, far_write)) = (near.into_split(), far.into_split());
    // Each direction forwards EOF, so that a process notices when its peer is killed.
    tokio::join!(copy(near_read, far_write, &there), copy(far_read, near_write, &back));
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, kept: &Mutex<Traffic>) {
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        kept.lock().bytes.extend_from_slice(&buffer[..read]);
        if to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
    let _ = to.shutdown().await;
}
