//! Tests of an unreadable state, cancelled handlers and bursts. The services run without listeners
//! and background tasks, so that a test decides what runs, and when a handler is dropped.

use std::future::poll_fn;
use std::path::Path;
use std::task::Poll;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pi_proto::admin::v1::SetQuotaRequest;
use pi_proto::admin::v1::admin_server::Admin as _;
use pi_proto::secrets::v1::secrets_server::Secrets;
use pi_proto::secrets::v1::{
    AccessRequest, CreateRequest, GetRequest, ListRequest, UpdateRequest, WatchRequest,
};
use pi_storage::memory::MemoryStore;
use pi_types::authorize::Action;
use tonic::Request;

use super::*;

const CONFIG: &str = r#"
    cluster = "pi"
    region = "eu"
    node_id = 1
    data_dir = "DIR"
    client_listen = "127.0.0.1:1"
    raft_listen = "127.0.0.1:2"
    insecure_plaintext = true
    insecure_tokens = "loopback-only"
    audit = { names = "clear", segment_bytes = 1048576 }
    seal = { provider = "key-file", path = "DIR/keys" }
"#;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The leader of a region of one node.
struct Leader {
    services: Services,
    local: Local,
    config: Checked,
    network: Network,
    _dir: tempfile::TempDir,
}

async fn leader() -> Leader {
    let dir = tempfile::tempdir().unwrap();
    pi_seal::kms::key_file::create_key_file(&dir.path().join("keys")).unwrap();
    let text = CONFIG.replace("DIR", dir.path().to_str().unwrap());
    let file = Some((Path::new("node.toml"), text.as_str()));
    let config = pi_runtime::config::from_sources::<Config>(file, "", std::iter::empty(), &[]);
    let config = config.unwrap().check().unwrap();

    let store = Arc::new(MemoryStore::new());
    let Identity { cluster, region, node_id } = config.identity.clone();
    let peer = pi_transport::Identity { cluster, region, node_id, store: store.id(), group: store.group() };
    let network = Network::new(peer, Security::Plaintext, config.threads);
    let replica = start_replica(&config, store.clone(), network.clone()).await.unwrap();
    let local = Local {
        sealing: Arc::new(Sealing::new(Monitor::new(config.seal.open().unwrap(), config.seal.windows()))),
        audit: crate::audit::start(&config).unwrap(),
        disk: Arc::new(Disk::new(&config.plain.disk)),
        security: Security::Plaintext,
    };
    let services = services(&config, &replica, &network, &local, &Shutdown::new());
    let member = pi_raft::Member { log_format: pi_raft::codec::command_format(), ..config.member.clone() };
    replica.bootstrap([(node_id, member)].into()).await.unwrap();
    let deadline = std::time::Instant::now() + TIMEOUT;
    while !services.core.probe(deadline).await {
        assert!(std::time::Instant::now() < deadline, "no leader was elected");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Leader { services, local, config, network, _dir: dir }
}

const HEADER_KEY: &[u8] = &[0x01];
const MACHINE_KEY: &[u8] = &[0x15, b'm'];

/// A leader whose state has a value at `key` that does not decode.
async fn corrupt_leader(key: &[u8]) -> Services {
    let Leader { services, .. } = leader().await;
    let store = services.core.replica().store();
    let (applied, membership) = store.applied().unwrap();
    let mut next = applied.unwrap();
    next.index += 1;
    store.commit(&[(key.to_vec(), Some(vec![0xff]))].into(), next, &membership).unwrap();
    assert!(services.core.fatal().wait().now_or_never().is_none());
    services
}

fn request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    let remote = Some("127.0.0.1:3".parse().unwrap());
    request.extensions_mut().insert(pi_net::ConnectInfo { remote, peer: None });
    request.metadata_mut().insert("authorization", "Bearer insecure:acme".parse().unwrap());
    request.set_timeout(TIMEOUT);
    request
}

async fn assert_stops(core: Arc<Core>) {
    let ended = tokio::time::timeout(TIMEOUT, await_fatal(core)).await.expect("the node must stop");
    let cause = ended.unwrap_err().to_string();
    assert!(cause.starts_with("this node must stop: cannot read the node's database"), "{cause}");
}

#[tokio::test]
async fn an_unreadable_state_in_a_handler_stops_the_node() {
    let Services { core, secrets, .. } = corrupt_leader(HEADER_KEY).await;
    let get = GetRequest { region: "eu".into(), name: "db".into(), ..Default::default() };
    assert!(secrets.get(request(get)).await.is_err());
    assert_stops(core).await;

    let Services { core, secrets, .. } = corrupt_leader(HEADER_KEY).await;
    let access = AccessRequest { region: "eu".into(), name: "db".into(), ..Default::default() };
    assert!(secrets.access(request(access)).await.is_err());
    assert_stops(core).await;
}

#[tokio::test]
async fn an_unreadable_state_in_a_running_watch_stops_the_node() {
    let Services { core, secrets, .. } = corrupt_leader(HEADER_KEY).await;
    let watch = WatchRequest { region: "eu".into(), ..Default::default() };
    let mut stream = secrets.watch(request(watch)).await.unwrap().into_inner();
    assert!(stream.next().await.unwrap().is_err());
    assert_stops(core).await;
}

#[tokio::test]
async fn an_unreadable_state_in_the_scheduler_stops_the_node() {
    let Services { core, pods, .. } = corrupt_leader(MACHINE_KEY).await;
    tokio::spawn(duty::run(core.clone(), scheduler::Scheduler::new(pods)));
    assert_stops(core).await;
}

fn create_request(name: &str) -> Request<CreateRequest> {
    let payload = br#"{"auths":{"registry.test":{"username":"bob","password":"pw"}}}"#.to_vec();
    request(CreateRequest { region: "eu".into(), name: name.into(), payload, ..Default::default() })
}

/// Runs `work`, and drops it when it waits for the `wait`th time.
async fn cancel_at<T>(mut wait: usize, mut work: BoxFuture<'_, T>) -> Option<T> {
    poll_fn(|cx| {
        wait -= 1;
        match work.poll_unpin(cx) {
            Poll::Pending if wait == 0 => Poll::Ready(None),
            poll => poll.map(Some),
        }
    })
    .await
}

impl Leader {
    /// Lets the tenant create secrets.
    async fn prepare(&self) {
        let Services { core, keys, .. } = &self.services;
        tokio::spawn(keeper::run(keys.clone()));
        tokio::spawn(duty::run(core.clone(), keeper::Wrapper::new(keys.clone())));
        tokio::spawn(keeper::poll(keys.clone()));
        tokio::spawn(clock::run(core.clone(), self.network.clone()));

        let mut quota = request(SetQuotaRequest {
            region: "eu".into(),
            tenant: "acme".into(),
            secrets_max: Some(1_000),
            ..Default::default()
        });
        quota.metadata_mut().insert("authorization", "Bearer insecure-operator:root".parse().unwrap());
        self.services.operations.set_quota(quota).await.unwrap();

        let deadline = std::time::Instant::now() + TIMEOUT;
        while !self.local.sealing.can_seal() {
            assert!(std::time::Instant::now() < deadline, "the region got no seed");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.services.secrets.create(create_request("first")).await.unwrap();
    }

    /// Closes the trail, and returns its text.
    async fn final_trail(&self) -> String {
        self.local.audit.stop().await;
        let Config { audit, data_dir, .. } = &self.config.plain;
        let segments = pi_audit::files::segments(&audit.dir(data_dir)).unwrap();
        segments.iter().map(|segment| std::fs::read_to_string(&segment.path).unwrap()).collect()
    }
}

#[tokio::test]
async fn a_create_has_one_audit_record_wherever_it_is_cancelled() {
    let leader = leader().await;
    leader.prepare().await;
    let secrets = &leader.services.secrets;

    let mut names = Vec::new();
    for wait in 1.. {
        names.push(format!("cancelled-{wait}"));
        if let Some(answer) = cancel_at(wait, secrets.create(create_request(&names[wait - 1]))).await {
            answer.unwrap();
            break;
        }
    }

    assert!(names.len() > 1, "no create was cancelled");
    let trail = leader.final_trail().await;
    for name in names {
        assert_eq!(trail.matches(&format!("\"{name}\"")).count(), 1, "{name}");
    }
}

#[tokio::test]
async fn a_trail_that_closes_waits_for_the_record_of_a_change_in_progress() {
    let leader = leader().await;
    leader.prepare().await;
    let mut create = leader.services.secrets.create(create_request("last"));
    assert!(futures::poll!(&mut create).is_pending());

    let (trail, ()) = futures::join!(leader.final_trail(), async { drop(create) });
    assert!(trail.contains("\"last\""), "{trail}");
}

#[tokio::test]
async fn a_request_passes_most_of_another_tenants_burst() {
    const BURST: usize = 1_000;
    let leader = leader().await;
    let list = async |tenant: &'static str| {
        let mut list = request(ListRequest { region: "eu".into(), ..Default::default() });
        list.metadata_mut().insert("authorization", format!("Bearer insecure:{tenant}").parse().unwrap());
        leader.services.secrets.list(list).await.unwrap();
        tenant
    };

    let lists: FuturesUnordered<_> = std::iter::repeat_n("acme", BURST).chain(["zeta"]).map(&list).collect();
    let answered: Vec<_> = tokio::task::unconstrained(lists.collect()).await;
    let position = answered.iter().position(|tenant| *tenant == "zeta").unwrap();
    assert!(position < BURST / 4, "{position} requests of the burst were answered first");
}

#[tokio::test]
async fn readers_share_a_view_only_until_the_state_changes() {
    let leader = leader().await;
    leader.prepare().await;
    let Services { core, secrets, .. } = &leader.services;
    let held = core.replica().read_stale();
    assert!(Arc::ptr_eq(&held, &core.replica().read_stale()));

    secrets.create(create_request("db")).await.unwrap();
    let access = AccessRequest { region: "eu".into(), name: "db".into(), ..Default::default() };
    secrets.access(request(access)).await.unwrap();
    assert!(!Arc::ptr_eq(&held, &core.replica().read_stale()));
}

fn update_request(password: u64) -> Request<UpdateRequest> {
    let login = serde_json::json!({ "username": "bob", "password": password.to_string() });
    let payload = Some(serde_json::json!({ "auths": { "registry.test": login } }).to_string().into_bytes());
    request(UpdateRequest { region: "eu".into(), name: "first".into(), payload, ..Default::default() })
}

#[tokio::test]
async fn a_contended_update_proposes_again_only_with_a_permit() {
    const UPDATES: u64 = 8;
    let leader = leader().await;
    leader.prepare().await;
    let Services { core, secrets, .. } = &leader.services;
    let (call, _) = core.admit(update_request(0), Action::UpdateSecret).await.unwrap();
    let permits: Vec<_> =
        std::iter::from_fn(|| core.wait_for_large_permit(&call).now_or_never()?.ok()).collect();
    assert_eq!(permits.len(), 43, "a caller gets a third of the permits");

    // Without the bound, one update would finish in each round of the log.
    let mut updates = futures::future::join_all((0..UPDATES).map(|it| secrets.update(update_request(it))));
    for round in 0..8 * UPDATES {
        assert!(futures::poll!(&mut updates).is_pending(), "all updates finished without a permit");
        secrets.create(create_request(&format!("round-{round}"))).await.unwrap();
    }

    drop(permits);
    for answer in updates.await {
        assert!(answer.unwrap().into_inner().changed);
    }
}

fn assert_overloaded(refusal: &tonic::Status) {
    let reason = pi_proto::status::reason_of(refusal);
    assert_eq!(reason.as_deref(), Some(pi_proto::reason::OVERLOADED), "{refusal}");
}

#[tokio::test]
async fn a_node_takes_its_default_number_of_requests() {
    let leader = leader().await;
    leader.prepare().await;
    let create = |name: &str| leader.services.secrets.create(create_request(name));

    let mut open: Vec<_> = (0..leader.config.plain.limits.requests_max).map(|_| create("open")).collect();
    assert!(open.iter_mut().all(|it| it.now_or_never().is_none()));
    assert_overloaded(&create("last").await.unwrap_err());

    drop(open);
    create("last").await.unwrap();
}
