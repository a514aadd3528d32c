//! A Raft group in one process, with in-memory stores and a network that tests can partition.

pub mod net;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use pi_raft::{Member, NodeId, Options, Replica, Threads, Timing};
use pi_state::{Caller, Command, CommandKind, NewCredential, Response, SealedPayload, WrappedSeed};
use pi_storage::memory::MemoryStore;
use pi_types::credential::{AccessKeyId, Grant, PublicKey};
use pi_types::{RequestId, SeedId, TenantId, Uid};
use tokio::time::Instant;

use net::Router;

pub type TestStore = pi_test_support::store::TestStore<MemoryStore>;

/// Long enough for any step on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

pub fn options() -> Options {
    // Without `pi-transport`, only openraft starts elections. Its timeouts derive from
    // `patience_ms`, so a low value keeps failovers short.
    let timing = Timing { patience_ms: 200, ..Timing::default() };
    Options { timing, ..Options::default() }
}

/// Timeouts so long that the leader stays, even on a slow machine. For tests that need no election.
pub fn steady() -> Options {
    let timing = Timing { election_min_ms: 60_000, election_max_ms: 90_000, ..Timing::default() };
    Options { timing, ..options() }
}

/// All work runs on the test's thread. For tests of elections, which pause the clock.
pub fn inline() -> Options {
    Options { threads: Threads::Inline, ..options() }
}

pub struct Cluster {
    pub router: Arc<Router>,
    pub stores: BTreeMap<NodeId, Arc<TestStore>>,
    pub nodes: BTreeMap<NodeId, Replica>,
    pub options: Options,
}

impl Cluster {
    /// Three running nodes that have not been bootstrapped.
    pub async fn start(options: Options) -> Self {
        let stores = (1..=3).map(|id| (id, Arc::new(TestStore::default()))).collect();
        let mut cluster = Self { router: Arc::default(), stores, nodes: BTreeMap::new(), options };
        for id in 1..=3 {
            cluster.start_node(id).await;
        }
        cluster
    }

    /// Three nodes with a leader.
    pub async fn formed(options: Options) -> Self {
        let cluster = Self::start(options).await;
        cluster.nodes[&1].bootstrap(members()).await.unwrap();
        cluster.leader().await;
        cluster
    }

    pub async fn start_node(&mut self, id: NodeId) {
        let (cluster, region) = ("test".parse().unwrap(), "here".parse().unwrap());
        let store = Arc::clone(&self.stores[&id]);
        let network = net::Factory { from: id, router: Arc::clone(&self.router) };
        let replica =
            Replica::start(cluster, region, id, store, network, self.options.clone()).await.unwrap();
        self.router.join(id, replica.raft().clone());
        self.nodes.insert(id, replica);
    }

    pub async fn stop_node(&mut self, id: NodeId) {
        self.router.leave(id);
        self.nodes.remove(&id).unwrap().shutdown().await;
    }

    /// Waits until a restarted node has applied all that it may have applied before.
    pub async fn recovered(&self, id: NodeId) {
        self.nodes[&id].raft().wait_for_recovery(Some(TIMEOUT)).await.unwrap();
    }

    /// Waits until a node confirms by a linearizable read that it leads.
    pub async fn leader(&self) -> NodeId {
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            for (id, node) in &self.nodes {
                let soon = Instant::now() + Duration::from_millis(500);
                if node.members().leader == Some(*id) && node.read(soon).await.is_ok() {
                    return *id;
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("no leader: {:?}", self.nodes.values().map(|node| node.members()).collect::<Vec<_>>());
    }

    /// Proposes on the current leader, and retries until there is a response.
    pub async fn write(&self, command: &Command) -> Response {
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            let leader = self.leader().await;
            let soon = Instant::now() + Duration::from_secs(2);
            if let Ok(response) = self.nodes[&leader].propose(command.clone(), soon).await {
                return response;
            }
        }
        panic!("the write did not succeed in time");
    }

    pub async fn eventually(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !holds(self) {
            assert!(Instant::now() < deadline, "timed out waiting until {what}: {:?}", self.statuses());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub fn statuses(&self) -> BTreeMap<NodeId, pi_raft::Status> {
        self.nodes.iter().map(|(id, node)| (*id, node.status().unwrap())).collect()
    }
}

pub fn members() -> BTreeMap<NodeId, Member> {
    (1..=3)
        .map(|id| {
            (
                id,
                Member {
                    raft_address: format!("n{id}:1"),
                    client_address: format!("n{id}:2"),
                    ..Member::default()
                },
            )
        })
        .collect()
}

pub fn soon() -> Instant {
    Instant::now() + TIMEOUT
}

pub fn tenant(name: &str) -> TenantId {
    name.parse().unwrap()
}

fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

/// A unique UUIDv7.
pub fn request_id() -> RequestId {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let mut bytes = [0; 16];
    bytes[..6].copy_from_slice(&now_ms().to_be_bytes()[2..]);
    bytes[8..].copy_from_slice(&NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes());
    bytes[6] = 0x70;
    bytes[8] |= 0x80;
    RequestId::from_bytes(&bytes).unwrap()
}

pub fn create(owner: &str, name: &str) -> Command {
    let request_id = request_id();
    let payload = SealedPayload {
        sealed: vec![7; 256],
        plaintext_bytes: 200,
        uid: Uid::from_bytes(*request_id.as_bytes()),
        generation: 1,
        seed_id: SeedId::NONE,
        summary: None,
    };
    let kind = CommandKind::CreateSecret {
        namespace: Default::default(),
        name: name.parse().unwrap(),
        labels: Default::default(),
        annotations: Default::default(),
        payload,
    };
    command(owner, request_id, kind)
}

pub fn set_quota(owner: &str, secrets_max: u32) -> Command {
    command(owner, request_id(), CommandKind::SetQuota { secrets_max: Some(secrets_max), pods_max: None })
}

/// The access key of the credential that [`put_credential`] adds.
pub fn access_key() -> AccessKeyId {
    AccessKeyId::from_random([7; 20])
}

pub fn put_credential() -> Command {
    region_command(CommandKind::PutCredential(NewCredential {
        access_key_id: access_key(),
        public_key: PublicKey::from_bytes([1; 32]),
        principal: "olga".parse().unwrap(),
        grant: Grant::Operator,
    }))
}

pub fn disable_credential() -> Command {
    region_command(CommandKind::SetCredentialDisabled {
        access_key_id: access_key(),
        disabled: true,
        keep_an_operator: false,
        signed: None,
    })
}

pub fn put_seed() -> Command {
    region_command(CommandKind::PutSeed {
        seed_id: SeedId::from_bytes([1; 16]),
        wrapped: WrappedSeed(vec![1]),
        expect_active: SeedId::NONE,
    })
}

fn region_command(kind: CommandKind) -> Command {
    Command { tenant: None, ..command("acme", request_id(), kind) }
}

fn command(owner: &str, request_id: RequestId, kind: CommandKind) -> Command {
    Command {
        time_ms: now_ms(),
        tenant: Some(tenant(owner)),
        principal: "tester".parse().unwrap(),
        caller: Caller::Insecure,
        request_id,
        kind,
    }
}
