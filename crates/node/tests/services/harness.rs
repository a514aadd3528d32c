//! Starts in-process nodes and builds requests for them.

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use pi_auth::jwt::Signer;
use pi_auth::{AccessKeyId, InsecurePolicy, PublicKey};
use pi_node::config::{Audit, Checked, Config, Limits, OperatorKey, Raft};
use pi_node::node;
use pi_proto::admin::v1::admin_client::AdminClient;
use pi_proto::admin::v1::credentials_client::CredentialsClient;
use pi_proto::admin::v1::keys_client::KeysClient;
use pi_proto::admin::v1::members_client::MembersClient;
use pi_proto::admin::v1::{BootstrapRequest, Member, SetQuotaRequest};
use pi_proto::raft::v1::GetMembersRequest;
use pi_proto::raft::v1::routing_client::RoutingClient;
use pi_proto::regions::v1::regions_client::RegionsClient;
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_proto::secrets::v1::{CreateRequest, CreateResponse, Secret};
use pi_proto::status::{Details, decode};
use pi_raft::StoreId;
use pi_runtime::shutdown::Shutdown;
use pi_seal::kms::key_file::create_key_file;
use pi_storage::memory::MemoryStore;
use pi_types::docker_config::{self, Credential};
use tokio::task::JoinHandle;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use uuid::Uuid;

/// The region of every test.
pub const REGION: &str = "us-central1";
/// Ends a test whose event never comes. It outlasts a request that waits for its whole deadline.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// A running node and a connection to it.
pub struct Harness {
    pub channel: Channel,
    pub shutdown: Shutdown,
    pub member: Member,
    pub dir: tempfile::TempDir,
    config: Config,
    pub store: Arc<MemoryStore>,
    task: JoinHandle<anyhow::Result<()>>,
}

/// The holder of a credential, who can sign requests.
pub struct Holder {
    pub id: AccessKeyId,
    pub public_key: PublicKey,
    pub signer: Signer,
}

impl Holder {
    /// Generates keys that no region knows yet.
    pub fn new() -> Self {
        let (id, secret) = pi_auth::credential::generate().unwrap();
        Self { id, public_key: secret.public_key(), signer: Signer::new(id, &secret) }
    }

    /// The credential as the first operator of a node's configuration.
    pub fn key(&self) -> OperatorKey {
        OperatorKey { access_key_id: self.id.to_string(), public_key: self.public_key.to_string() }
    }

    /// A request with a token for the region of the tests.
    pub fn sign<T>(&self, message: T) -> Request<T> {
        self.sign_for(&format!("pi/{REGION}"), message)
    }

    /// A request with a token for `audience`, which is `cluster/region`.
    pub fn sign_for<T>(&self, audience: &str, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let now_ms = pi_runtime::time::now_ms();
        let value = self.signer.authorization(&audience.parse().unwrap(), now_ms);
        let value = value.to_str().unwrap().parse().unwrap();
        request.metadata_mut().insert("authorization", value);
        request
    }
}

impl Harness {
    /// Starts and bootstraps a single-node region.
    pub async fn start() -> Self {
        Self::start_with(Limits::default()).await
    }

    /// Starts a single-node region with these limits.
    pub async fn start_with(limits: Limits) -> Self {
        Self::pristine(limits).await.formed().await
    }

    /// Starts a region whose audit trail is unwritable, because a file blocks its directory.
    pub async fn start_without_trail() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("data")).unwrap();
        std::fs::write(dir.path().join("data/audit"), "in the way").unwrap();
        Self::pristine_in(dir, 1, Limits::default(), audit()).await.formed().await
    }

    async fn formed(self) -> Self {
        let request = BootstrapRequest { region: REGION.into(), members: vec![self.member.clone()] };
        self.admin().bootstrap(operator(request)).await.expect("bootstrap");
        self.wait_until_serving().await;
        self
    }

    /// A node that belongs to no group yet.
    pub async fn pristine(limits: Limits) -> Self {
        Self::pristine_node(1, limits).await
    }

    /// A node with this id that belongs to no group yet.
    pub async fn pristine_node(id: u64, limits: Limits) -> Self {
        Self::pristine_in(tempfile::tempdir().unwrap(), id, limits, audit()).await
    }

    /// A node with a long election timeout, so that a busy machine causes no leader change.
    pub async fn pristine_steady(id: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let raft = Raft { election_min_ms: 2_000, election_max_ms: 4_000, ..Raft::default() };
        let config = Config { raft, ..config(dir.path(), id, Limits::default()) };
        Self::run(dir, config, new_store()).await
    }

    /// A node with this clock, election timeout and first operator.
    pub async fn pristine_with_clock(
        id: u64,
        clock: fn() -> i64,
        election_min_ms: u64,
        operator: &Holder,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let raft = Raft { election_min_ms, election_max_ms: 2 * election_min_ms, ..Raft::default() };
        let config =
            Config { raft, operator: Some(operator.key()), ..config(dir.path(), id, Limits::default()) };
        Self::run_with_clock(dir, config, new_store(), clock).await
    }

    /// A node whose audit head is anchored each second.
    pub async fn pristine_anchored(id: u64) -> Self {
        let audit = Audit { anchor_every_s: 1, ..audit() };
        Self::pristine_in(tempfile::tempdir().unwrap(), id, Limits::default(), audit).await
    }

    async fn pristine_in(dir: tempfile::TempDir, id: u64, limits: Limits, audit: Audit) -> Self {
        let config = Config { audit, ..config(dir.path(), id, limits) };
        Self::run(dir, config, new_store()).await
    }

    /// Starts a region that accepts only signed tokens, and returns it with its first operator.
    pub async fn secure(limits: Limits) -> (Self, Holder) {
        let operator = Holder::new();
        let pristine = Self::pristine(limits).await;
        let Self { dir, config, shutdown, task, .. } = pristine;
        shutdown.trigger();
        task.await.unwrap().unwrap();
        let config =
            Config { insecure_tokens: InsecurePolicy::Refuse, operator: Some(operator.key()), ..config };
        let this = Self::run(dir, config, new_store()).await;
        let request = BootstrapRequest { region: REGION.into(), members: vec![this.member.clone()] };
        this.admin().bootstrap(operator.sign(request)).await.expect("bootstrap");
        (this, operator)
    }

    /// Restarts the node with its store.
    pub async fn restart(self) -> Self {
        self.restart_after(|_, _| {}).await
    }

    /// Restarts the node, and lets `change` edit its configuration or store while it is down.
    pub async fn restart_after(mut self, change: impl FnOnce(&mut Config, &MemoryStore)) -> Self {
        self.shutdown.trigger();
        self.task.await.unwrap().unwrap();
        change(&mut self.config, &self.store);
        Self::run(self.dir, self.config, self.store).await
    }

    /// Starts a region with this KMS configuration.
    pub async fn start_sealing_by(seal: pi_seal::Config) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = Config { seal: Some(seal), ..config(dir.path(), 1, Limits::default()) };
        Self::run(dir, config, new_store()).await.formed().await
    }

    async fn run(dir: tempfile::TempDir, config: Config, store: Arc<MemoryStore>) -> Self {
        Self::run_with_clock(dir, config, store, pi_runtime::time::now_ms).await
    }

    async fn run_with_clock(
        dir: tempfile::TempDir,
        config: Config,
        store: Arc<MemoryStore>,
        clock: fn() -> i64,
    ) -> Self {
        let checked = Checked { clock, ..config.clone().check().unwrap() };
        let (task, shutdown) = run_checked(checked, Arc::clone(&store));
        let client = config.client_listen.clone();
        let endpoint = Endpoint::from_shared(format!("http://{client}")).unwrap();
        let channel = retry("connect", || endpoint.connect()).await;
        let member =
            Member { id: config.node_id, raft_address: config.raft_listen.clone(), client_address: client };
        Self { channel, shutdown, member, dir, config, store, task }
    }

    async fn wait_until_serving(&self) {
        retry("lead", || async {
            let request = tenant("waiting", list_request());
            self.secrets().list(request).await
        })
        .await;
    }

    pub fn secrets(&self) -> SecretsClient<Channel> {
        SecretsClient::new(self.channel.clone())
    }

    pub fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(self.channel.clone())
    }

    pub fn keys(&self) -> KeysClient<Channel> {
        KeysClient::new(self.channel.clone())
    }

    pub fn members(&self) -> MembersClient<Channel> {
        MembersClient::new(self.channel.clone())
    }

    pub fn credentials(&self) -> CredentialsClient<Channel> {
        CredentialsClient::new(self.channel.clone())
    }

    pub fn regions(&self) -> RegionsClient<Channel> {
        RegionsClient::new(self.channel.clone())
    }

    /// Creates a secret of tenant acme.
    pub async fn create(&self, name: &str) -> Result<CreateResponse, Status> {
        let response = self.secrets().create(tenant("acme", create_request(name))).await?;
        Ok(response.into_inner())
    }

    /// Creates a secret of tenant acme with labels.
    pub async fn create_labelled(&self, name: &str, labels: &[(&str, &str)]) -> Secret {
        let mut request = create_request(name);
        request.labels = map(labels);
        let response = self.secrets().create(tenant("acme", request)).await.expect("create");
        response.into_inner().secret.unwrap()
    }

    /// Stops the node and returns its result.
    pub async fn stop(self) -> anyhow::Result<()> {
        self.shutdown.trigger();
        self.task.await.expect("the node's task does not panic")
    }
}

/// Starts a region of three nodes with a stable leader.
pub async fn three_steady() -> Vec<Harness> {
    let mut nodes = Vec::new();
    for id in 1..=3 {
        nodes.push(Harness::pristine_steady(id).await);
    }
    formed(nodes).await
}

/// Bootstraps a region of three nodes, and waits until each knows the membership.
pub async fn formed(nodes: Vec<Harness>) -> Vec<Harness> {
    let members = nodes.iter().map(|node| node.member.clone()).collect();
    let mut request = operator(BootstrapRequest { region: REGION.into(), members });
    request.set_timeout(PATIENCE);
    nodes[0].admin().bootstrap(request).await.unwrap();
    for node in &nodes {
        retry("learn its membership", || async {
            let request = GetMembersRequest { region: REGION.into(), ..Default::default() };
            let members = RoutingClient::new(node.channel.clone()).get_members(request).await;
            let known = members.map_or(0, |members| members.into_inner().nodes.len());
            if known == 3 { Ok(()) } else { Err(known) }
        })
        .await;
    }
    nodes
}

/// An empty store with a unique id, like a new disk.
fn new_store() -> Arc<MemoryStore> {
    Arc::new(MemoryStore::with_id(StoreId::from_bytes(Uuid::new_v4().into_bytes())))
}

/// A node's configuration: in plaintext, on free ports, with its files in `dir`.
pub fn config(dir: &Path, id: u64, limits: Limits) -> Config {
    Config {
        backup: Default::default(),
        traces: Default::default(),
        cluster: "pi".parse().unwrap(),
        region: REGION.parse().unwrap(),
        node_id: id,
        data_dir: dir.join("data"),
        client_listen: free_address(),
        raft_listen: free_address(),
        monitor_listen: String::new(),
        monitor: Default::default(),
        client_address: None,
        raft_address: None,
        insecure_plaintext: true,
        tls: None,
        worker_threads: None,
        insecure_tokens: InsecurePolicy::LoopbackOnly,
        operator: None,
        issuers: Vec::new(),
        seal: Some(seal()),
        reflection: true,
        raft: Raft::default(),
        limits,
        disk: Default::default(),
        audit: audit(),
        log: Default::default(),
    }
}

/// Runs a node with its log and state in memory.
pub fn run(config: Config, store: Arc<MemoryStore>) -> (JoinHandle<anyhow::Result<()>>, Shutdown) {
    run_checked(config.check().unwrap(), store)
}

fn run_checked(config: Checked, store: Arc<MemoryStore>) -> (JoinHandle<anyhow::Result<()>>, Shutdown) {
    let shutdown = Shutdown::new();
    let task = tokio::spawn(node::run(config, store, shutdown.clone()));
    (task, shutdown)
}

/// Uses small segments, because each one is preallocated.
fn audit() -> Audit {
    Audit { segment_bytes: 1024 * 1024, ..Default::default() }
}

/// One key file for all nodes of this process, because a region's nodes need the same keys.
fn seal() -> pi_seal::Config {
    static KEYS: LazyLock<(tempfile::TempDir, PathBuf)> = LazyLock::new(|| {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("seal-keys");
        create_key_file(&path).unwrap();
        (dir, path)
    });
    pi_seal::Config::key_file(&KEYS.1)
}

pub fn free_address() -> String {
    pi_dev::reserve_address().unwrap()
}

pub async fn retry<T, E: std::fmt::Debug, F: Future<Output = Result<T, E>>>(
    what: &str,
    mut attempt: impl FnMut() -> F,
) -> T {
    for _ in 0..1_200 {
        if let Ok(value) = attempt().await {
            return value;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("the node did not {what} within 60 s: {:?}", attempt().await.err());
}

/// Fails if `work` takes more than `ticks` sleeps of 10 ms. The nodes run on the test's runtime, so
/// a busy machine delays the ticks as it delays the nodes.
pub async fn within_ticks<T>(ticks: u32, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    for _ in 0..ticks {
        if let Ok(value) = tokio::time::timeout(Duration::from_millis(10), &mut work).await {
            return value;
        }
    }
    panic!("not done after {ticks} ticks");
}

/// A request with a tenant's unsigned token.
pub fn tenant<T>(name: &str, message: T) -> Request<T> {
    with_token(&format!("Bearer insecure:{name}"), message)
}

/// A request with an operator's unsigned token.
pub fn operator<T>(message: T) -> Request<T> {
    with_token("Bearer insecure-operator:root", message)
}

pub fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", token.parse().unwrap());
    request
}

/// Sets the request id.
pub fn with_id<T>(id: &str, mut request: Request<T>) -> Request<T> {
    request.metadata_mut().insert("pi-request-id", id.parse().unwrap());
    request
}

pub fn new_id() -> String {
    Uuid::now_v7().to_string()
}

/// A payload with one credential, as kubectl writes it.
pub fn payload(password: &str) -> Vec<u8> {
    let credential = Credential {
        server: "https://index.docker.io/v1/".into(),
        username: "bob".into(),
        password: password.to_owned().into(),
        email: None,
    };
    docker_config::write(&credential).to_vec()
}

/// A valid payload of exactly this size.
pub fn payload_of(bytes: usize) -> Vec<u8> {
    let mut payload = payload("pw");
    assert!(payload.len() <= bytes);
    payload.resize(bytes, b' ');
    payload
}

pub fn create_request(name: &str) -> CreateRequest {
    CreateRequest {
        region: REGION.into(),
        name: name.into(),
        payload: payload("pw"),
        ..CreateRequest::default()
    }
}

/// Sets the secret quota of tenant acme.
pub fn quota_request(secrets_max: u32) -> SetQuotaRequest {
    let (region, tenant) = (REGION.into(), "acme".into());
    SetQuotaRequest { region, tenant, secrets_max: Some(secrets_max), pods_max: None }
}

/// Reads a watch to its end, which must be an error.
pub async fn final_status<T>(stream: &mut tonic::Streaming<T>) -> Status {
    loop {
        match stream.message().await {
            Ok(message) => assert!(message.is_some(), "the watch ended without an error"),
            Err(status) => return status,
        }
    }
}

pub fn list_request() -> pi_proto::secrets::v1::ListRequest {
    pi_proto::secrets::v1::ListRequest { region: REGION.into(), ..Default::default() }
}

pub fn map(pairs: &[(&str, &str)]) -> std::collections::BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// Decodes the error. Panics if the call succeeded.
pub fn refusal<T>(result: Result<T, Status>) -> Details {
    decode(&result.err().expect("a refusal"))
}
