//! Runs nodes in one process, over real sockets and TLS.
//!
//! Each ordered pair of nodes has its own [`Link`], so a test can cut one direction or both.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};

use openraft::RaftNetworkFactory;
use pi_auth::pki::{self, Ca, Validity};
use pi_net::{Listener, Paths, Security};
use pi_raft::store::Store as _;
use pi_raft::types::{Member, NodeId, TypeConfig};
use pi_raft::{FatalSignal, JoinedGroup, Options, Replica, StoreId, Threads};
use pi_runtime::shutdown::Shutdown;
use pi_state::{Caller, Command, CommandKind};
use pi_transport::{Identity, LocalNode, Network, Operations, ReportedHead, listen, serve};
use pi_types::{PrincipalName, RequestId, TenantId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::disk::SlowStore;
use crate::operations::FakeHandler;

/// How a link treats its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Forwards bytes.
    Open,
    /// Closes existing and new connections, like a dead process.
    Broken,
    /// Keeps connections open but forwards nothing, like a partition.
    Stalled,
    /// Forwards bytes after this time, plus up to a third of it as jitter.
    Delayed(Duration),
}

/// A TCP proxy from one node to another.
pub struct Link {
    pub address: String,
    state: watch::Sender<State>,
}

impl Link {
    pub async fn to(target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let state = watch::Sender::new(State::Open);
        let states = state.subscribe();
        tokio::spawn(async move {
            while let Ok((inside, _)) = listener.accept().await {
                if *states.borrow() == State::Broken {
                    continue;
                }
                let (states, target) = (states.clone(), target.clone());
                tokio::spawn(async move {
                    if let Ok(outside) = TcpStream::connect(target).await {
                        let _ = inside.set_nodelay(true);
                        let _ = outside.set_nodelay(true);
                        let (from_in, to_in) = inside.into_split();
                        let (from_out, to_out) = outside.into_split();
                        tokio::select! {
                            () = pump(from_in, to_out, states.clone()) => {}
                            () = pump(from_out, to_in, states) => {}
                        }
                    }
                });
            }
        });
        Self { address, state }
    }

    pub fn set(&self, state: State) {
        self.state.send_replace(state);
    }
}

/// Moves bytes one way until either end closes or the link breaks.
async fn pump(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    mut states: watch::Receiver<State>,
) {
    let (sender, mut in_flight) = mpsc::channel::<(Instant, Vec<u8>)>(64);
    let receive = async move {
        let mut buffer = vec![0; 64 * 1024];
        for chunk in 0_u32.. {
            let (state, count) = loop {
                let state = *states.borrow_and_update();
                if state == State::Broken {
                    return;
                }
                tokio::select! {
                    changed = states.changed() => if changed.is_err() { return },
                    read = from.read(&mut buffer), if state != State::Stalled => break (state, read.unwrap_or(0)),
                }
            };
            let delay = match state {
                State::Delayed(delay) => delay + delay * (chunk * 7 % 11) / 30,
                _ => Duration::ZERO,
            };
            if count == 0 || sender.send((Instant::now() + delay, buffer[..count].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let deliver = async move {
        while let Some((due, bytes)) = in_flight.recv().await {
            if due > Instant::now() {
                tokio::time::sleep_until(due).await;
            }
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(receive, deliver);
}

/// The node's network, with every peer's address replaced by the link that leads there.
pub struct ProxiedNetwork {
    network: Network,
    addresses: BTreeMap<NodeId, String>,
}

impl ProxiedNetwork {
    fn member(&self, target: NodeId) -> Member {
        Member { raft_address: self.addresses[&target].clone(), ..Member::default() }
    }
}

impl RaftNetworkFactory<TypeConfig> for ProxiedNetwork {
    type Network = <Network as RaftNetworkFactory<TypeConfig>>::Network;

    async fn new_client(&mut self, target: NodeId, _: &Member) -> Self::Network {
        let member = self.member(target);
        self.network.new_client(target, &member).await
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, _: &Member) -> Self::Network {
        let member = self.member(target);
        self.network.new_heartbeat_client(target, &member).await
    }

    async fn new_snapshot_client(&mut self, target: NodeId, _: &Member) -> Self::Network {
        let member = self.member(target);
        self.network.new_snapshot_client(target, &member).await
    }
}

/// A certificate authority that is kept in memory.
pub struct Authority {
    ca: Ca,
    pem: String,
}

impl Authority {
    pub fn of(cluster: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca = pki::create_ca(dir.path(), &cluster.parse().unwrap(), SystemTime::now()).unwrap();
        let pem = std::fs::read_to_string(ca.certificate_path()).unwrap();
        Self { ca, pem }
    }

    /// TLS settings with a certificate for `uri`.
    pub fn security(&self, uri: &str) -> Security {
        self.security_until(uri, SystemTime::now() + Duration::from_secs(86_400))
    }

    /// TLS settings with a certificate for `uri` that expires at `not_after`.
    pub fn security_until(&self, uri: &str, not_after: SystemTime) -> Security {
        let dir = tempfile::tempdir().unwrap();
        let not_before = SystemTime::now() - Duration::from_secs(60);
        let validity = Validity { not_before, not_after };
        let issued = pki::issue(&self.ca, &uri.parse().unwrap(), &[], validity).unwrap();
        let pair = issued.write(dir.path(), "peer").unwrap();
        let ca = dir.path().join("ca.crt");
        std::fs::write(&ca, &self.pem).unwrap();
        Security::load(Paths { ca: Some(ca), pair: Some(pair) }).unwrap()
    }
}

/// The test cluster's certificate authority.
pub static AUTHORITY: LazyLock<Authority> = LazyLock::new(|| Authority::of("test"));

/// The TLS settings of a node of the test region.
pub fn security(node_id: NodeId) -> Security {
    AUTHORITY.security(&format!("pi://test/region/here/node/{node_id}"))
}

pub fn identity(node_id: NodeId) -> Identity {
    Identity {
        cluster: "test".parse().unwrap(),
        region: "here".parse().unwrap(),
        node_id,
        store: StoreId::UNKNOWN,
        group: JoinedGroup::default(),
    }
}

pub struct Node {
    pub replica: Replica,
    pub disk: Arc<SlowStore>,
    pub address: String,
    pub fatal: FatalSignal,
    pub handler: Arc<FakeHandler>,
    pub reported_heads: mpsc::Receiver<ReportedHead>,
    shutdown: Shutdown,
    server: JoinHandle<()>,
}

impl Node {
    /// Starts a new node that reaches its peers through `addresses`.
    pub async fn start(
        node_id: NodeId,
        listener: Listener,
        addresses: BTreeMap<NodeId, String>,
        options: Options,
    ) -> Self {
        Self::start_as(node_id, security(node_id), listener, addresses, options).await
    }

    /// Starts a new node with the given certificates, or in plaintext.
    pub async fn start_as(
        node_id: NodeId,
        security: Security,
        listener: Listener,
        addresses: BTreeMap<NodeId, String>,
        options: Options,
    ) -> Self {
        let store = Arc::new(SlowStore::default());
        let id = Identity { group: store.group(), ..identity(node_id) };
        let address = listener.local_addr().unwrap().to_string();
        let direct = Network::new(id.clone(), security.clone(), Threads::Real);
        // A group on a single thread may have a paused clock. It gets no standby heartbeats,
        // because their thread would pass the system's time to the elections.
        let is_single_thread = Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread;
        let threads = if is_single_thread && !addresses.is_empty() { Threads::Inline } else { Threads::Real };
        let network = ProxiedNetwork { network: direct.clone(), addresses };
        let (cluster, region) = (id.cluster.clone(), id.region.clone());
        let replica =
            Replica::start(cluster, region, node_id, store.clone(), network, options).await.unwrap();
        let fatal = FatalSignal::default();
        let (raft, elections, disk) =
            (replica.raft().clone(), replica.elections().clone(), Arc::clone(&store));
        let node = LocalNode { identity: id, raft, elections, store, fatal: fatal.clone(), threads };
        let handler = Arc::new(FakeHandler::default());
        let (audit_heads, reported_heads) = mpsc::channel(1);
        let operations = Operations { handler: handler.clone(), network: direct, audit_heads };
        let shutdown = Shutdown::new();
        let served = serve(listener, security, node, operations, shutdown.requested());
        let server = tokio::spawn(async { served.await.unwrap() });
        Self { replica, disk, address, fatal, handler, reported_heads, shutdown, server }
    }

    /// One node that belongs to no group.
    pub async fn alone(node_id: NodeId) -> Self {
        Self::start_with(node_id, security(node_id)).await
    }

    /// One node that belongs to no group, with the given certificates or in plaintext.
    pub async fn start_with(node_id: NodeId, security: Security) -> Self {
        let listener = listen("127.0.0.1:0").await.unwrap();
        Self::start_as(node_id, security, listener, BTreeMap::new(), Options::default()).await
    }

    pub async fn stop(mut self) {
        self.close().await;
        self.replica.shutdown().await;
    }

    /// Stops the node's listener. The node still calls its peers.
    pub async fn close(&mut self) {
        self.shutdown.trigger();
        if !self.server.is_finished() {
            (&mut self.server).await.unwrap();
        }
    }
}

/// Three nodes that form a group.
pub struct Group {
    pub nodes: BTreeMap<NodeId, Node>,
    links: BTreeMap<(NodeId, NodeId), Link>,
}

impl Group {
    pub async fn start(options: Options) -> Self {
        Self::start_with(options, &Handle::current()).await
    }

    /// Runs node 1, which forms the group and leads it, on `first`.
    pub async fn start_with(options: Options, first: &Handle) -> Self {
        let ids = [1, 2, 3];
        let mut listeners = BTreeMap::new();
        for id in ids {
            listeners.insert(id, listen("127.0.0.1:0").await.unwrap());
        }
        let addresses: BTreeMap<NodeId, String> = listeners
            .iter()
            .map(|(id, listener)| (*id, listener.local_addr().unwrap().to_string()))
            .collect();
        let mut links = BTreeMap::new();
        for from in ids {
            for to in ids.into_iter().filter(|to| *to != from) {
                links.insert((from, to), Link::to(addresses[&to].clone()).await);
            }
        }
        let mut nodes = BTreeMap::new();
        for (id, listener) in listeners {
            let via = links
                .iter()
                .filter(|((from, _), _)| *from == id)
                .map(|((_, to), link)| (*to, link.address.clone()));
            let runtime = if id == 1 { first.clone() } else { Handle::current() };
            let started = runtime.spawn(Node::start(id, listener, via.collect(), options.clone()));
            nodes.insert(id, started.await.unwrap());
        }
        let members = addresses
            .into_iter()
            .map(|(id, raft_address)| (id, Member { raft_address, ..Member::default() }));
        nodes[&1].replica.bootstrap(members.collect()).await.unwrap();
        Self { nodes, links }
    }

    /// Sets every link from and to `node`.
    pub fn isolate(&self, node: NodeId, state: State) {
        for ((from, to), link) in &self.links {
            if *from == node || *to == node {
                link.set(state);
            }
        }
    }

    pub fn link(&self, from: NodeId, to: NodeId) -> &Link {
        &self.links[&(from, to)]
    }

    /// Waits until a node other than `except` considers itself the leader.
    pub async fn leader(&self, except: Option<NodeId>) -> NodeId {
        let mut found = None;
        eventually("a leader", || {
            found = self.nodes.iter().find_map(|(id, node)| {
                let status = node.replica.status().unwrap();
                (status.role.as_str() == "leader" && Some(*id) != except).then_some(*id)
            });
            found.is_some()
        })
        .await;
        found.unwrap()
    }

    /// Proposes on the current leader until it succeeds. The request id makes retries safe.
    pub async fn write(&self, number: u64, except: Option<NodeId>) {
        let command = set_quota(number);
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            let leader = self.leader(except).await;
            let tried =
                self.nodes[&leader].replica.propose(command.clone(), Instant::now() + Duration::from_secs(2));
            match tried.await {
                Ok(_) => return,
                Err(error) => assert!(Instant::now() < deadline, "no write succeeds: {error}"),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until both nodes have the same applied index and digest.
    pub async fn same_state(&self, node: NodeId, other: NodeId) {
        let status = |id: NodeId| self.nodes[&id].replica.status().unwrap();
        eventually("the same state", || {
            let (node, other) = (status(node), status(other));
            node.applied_index == other.applied_index && node.state_digest == other.state_digest
        })
        .await;
    }

    pub async fn stop(self) {
        for node in self.nodes.into_values() {
            assert_eq!(node.fatal.tripped(), None);
            node.stop().await;
        }
    }
}

/// A command that changes the state: the quota of tenant `number % 50`.
pub fn set_quota(number: u64) -> Command {
    let time_ms = 1_760_000_000_000 + i64::try_from(number).unwrap();
    let mut id = [0; 16];
    id[..6].copy_from_slice(&time_ms.to_be_bytes()[2..]);
    id[8..].copy_from_slice(&number.to_be_bytes());
    id[6] = 0x70;
    id[8] = 0x80;
    Command {
        time_ms,
        tenant: Some(format!("tenant-{}", number % 50).parse::<TenantId>().unwrap()),
        principal: "operator".parse::<PrincipalName>().unwrap(),
        caller: Caller::Insecure,
        request_id: RequestId::from_bytes(&id).unwrap(),
        kind: CommandKind::SetQuota {
            secrets_max: Some(10 + u32::try_from(number % 1000).unwrap()),
            pods_max: None,
        },
    }
}

/// Waits up to 20 s for a condition.
pub async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// An address that refuses connections. No other test gets it while the socket exists.
pub fn closed_port() -> (tokio::net::TcpSocket, String) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}
