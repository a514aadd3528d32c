//! Proxies between a cluster's nodes, which can stall or slow each direction of a link.
//!
//! The dialing node is identified through `/proc`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Result;
use parking_lot::Mutex;
use pi_dev::Spec;
use pi_e2e::{Listener, put_behind_proxies};
use pi_test_support::proxy::{Link, Proxy, Route, State};

/// Maximum number of nodes per region, including joining ones.
const NODES_MAX: u64 = 8;

/// The address of all nodes.
pub const HOME: &str = "127.0.0.1";
/// The address of a node that has moved. The proxy listens there too.
pub const OTHER_HOME: &str = "127.0.0.2";

/// A node's advertised port; 0 for any other process.
pub type PeerPort = u16;

/// The links by `(sender, receiver)`.
#[derive(Clone, Default)]
struct Links(Arc<Mutex<BTreeMap<(PeerPort, PeerPort), Link>>>);

impl Links {
    fn between(&self, sender: PeerPort, receiver: PeerPort) -> Link {
        self.0.lock().entry((sender, receiver)).or_default().clone()
    }

    async fn route(self, listener: Listener, port: u16, source: SocketAddr) -> Route {
        let dialer = match listener {
            Listener::Peers => dialing_node(source.port(), port).await.unwrap_or(0),
            Listener::Gateways => 0,
        };
        Route { there: self.between(dialer, port), back: self.between(port, dialer) }
    }
}

/// The proxies of a cluster. Dropping them closes all their connections.
pub struct Network {
    links: Links,
    _proxies: Vec<Proxy>,
}

impl Network {
    /// Starts the proxies and changes `spec` to put the nodes behind them.
    ///
    /// # Errors
    /// A port of `spec` is in use.
    pub fn install(spec: &mut Spec) -> Result<Self> {
        let links = Links::default();
        let shared = links.clone();
        let route = move |listener, port, source| shared.clone().route(listener, port, source);
        Ok(Self { links, _proxies: put_behind_proxies(spec, &[HOME, OTHER_HOME], NODES_MAX, route)? })
    }

    /// Sets the state of each link `(sender, receiver)` immediately, also for open connections.
    pub fn set(&self, links: impl IntoIterator<Item = (PeerPort, PeerPort)>, state: State) {
        for (sender, receiver) in links {
            self.links.between(sender, receiver).set(state);
        }
    }

    /// Opens all links.
    pub fn heal(&self) {
        self.links.0.lock().values().for_each(|link| link.set(State::Open));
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
