//! Runs nodes in one process, over real sockets and TLS.
//!
//! Each ordered pair of nodes has its own [`Link`], so a test can cut one direction or both.

pub mod calls;
mod handler;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use openraft::RaftNetworkFactory;
use pi_net::{Listener, Security};
use pi_raft::store::Store as _;
use pi_raft::types::{Member, NodeId, TypeConfig};
use pi_raft::{FatalSignal, JoinedGroup, Options, Replica, StoreId, Threads};
use pi_runtime::shutdown::Shutdown;
use pi_state::{Caller, Command, CommandKind};
use pi_storage::memory::MemoryStore;
use pi_test_support::certificates::Authority;
use pi_test_support::proxy::{Link, Proxy, State};
use pi_test_support::store::TestStore;
use pi_test_support::until;
use pi_transport::{Identity, LocalNode, Network, Operations, ReportedHead, listen, serve};
use pi_types::{PrincipalName, RequestId, TenantId};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::calls::member;
use self::handler::FakeHandler;

/// The node's network, with every peer's address replaced by the link that leads there.
pub struct ProxiedNetwork {
    network: Network,
    addresses: BTreeMap<NodeId, String>,
}

impl RaftNetworkFactory<TypeConfig> for ProxiedNetwork {
    type Network = <Network as RaftNetworkFactory<TypeConfig>>::Network;

    async fn new_client(&mut self, target: NodeId, _: &Member) -> Self::Network {
        self.network.new_client(target, &member(&self.addresses[&target])).await
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, _: &Member) -> Self::Network {
        self.network.new_heartbeat_client(target, &member(&self.addresses[&target])).await
    }

    async fn new_snapshot_client(&mut self, target: NodeId, _: &Member) -> Self::Network {
        self.network.new_snapshot_client(target, &member(&self.addresses[&target])).await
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
    pub disk: Arc<TestStore<MemoryStore>>,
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
        security: Security,
        listener: Listener,
        addresses: BTreeMap<NodeId, String>,
        options: Options,
    ) -> Self {
        let store = Arc::new(TestStore::<MemoryStore>::default());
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
        Self::start(node_id, security, listener, BTreeMap::new(), Options::default()).await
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
    links: BTreeMap<(NodeId, NodeId), (Proxy, Link)>,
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
                links.insert((from, to), Proxy::to(addresses[&to].parse().unwrap()));
            }
        }
        let mut nodes = BTreeMap::new();
        for (id, listener) in listeners {
            let via = links
                .iter()
                .filter(|((from, _), _)| *from == id)
                .map(|((_, to), (proxy, _))| (*to, proxy.address.to_string()));
            let runtime = if id == 1 { first.clone() } else { Handle::current() };
            let started =
                runtime.spawn(Node::start(id, security(id), listener, via.collect(), options.clone()));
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
        for ((from, to), (_, link)) in &self.links {
            if *from == node || *to == node {
                link.set(state);
            }
        }
    }

    pub fn link(&self, from: NodeId, to: NodeId) -> &Link {
        &self.links[&(from, to)].1
    }

    /// Waits until a node other than `except` considers itself the leader.
    pub async fn leader(&self, except: Option<NodeId>) -> NodeId {
        let mut found = None;
        until("a leader", async || {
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
        until("the same state", async || {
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
