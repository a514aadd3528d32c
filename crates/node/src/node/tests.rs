//! Tests that an unreadable state stops the node. The services run without listeners and
//! background tasks, so that only the code under test can find the damage.

use std::path::Path;

use futures::StreamExt;
use pi_proto::secrets::v1::secrets_server::Secrets;
use pi_proto::secrets::v1::{AccessRequest, GetRequest, WatchRequest};
use pi_storage::memory::MemoryStore;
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
    audit.enabled = false
    seal = { provider = "key-file", path = "DIR/keys" }
"#;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The leader of a region of one node, with a state header that does not decode.
async fn corrupt_leader() -> Services {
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
        audit: crate::audit::config::start(&config).unwrap(),
        disk: Arc::new(Disk::new(&config.plain.disk)),
        security: Security::Plaintext,
    };
    let services = services(&config, &replica, &network, &local, &Shutdown::new());
    replica.bootstrap([(node_id, config.member)].into()).await.unwrap();
    let deadline = std::time::Instant::now() + TIMEOUT;
    while !services.core.probe(deadline).await {
        assert!(std::time::Instant::now() < deadline, "no leader was elected");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    let (applied, membership) = store.applied().unwrap();
    let mut next = applied.unwrap();
    next.index += 1;
    let header_key = vec![0x01];
    store.commit(&[(header_key, Some(vec![0xff]))].into(), next, &membership).unwrap();
    assert!(services.core.fatal().wait().now_or_never().is_none());
    services
}

fn request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    let remote = Some("127.0.0.1:3".parse().unwrap());
    request.extensions_mut().insert(pi_net::ConnectInfo { remote, peer: None });
    request.metadata_mut().insert("authorization", "Bearer insecure:acme".parse().unwrap());
    request
}

async fn assert_stops(core: Arc<Core>) {
    let ended = tokio::time::timeout(TIMEOUT, await_fatal(core)).await.expect("the node must stop");
    let cause = ended.unwrap_err().to_string();
    assert!(cause.starts_with("this node must stop: cannot read the node's database"), "{cause}");
}

#[tokio::test]
async fn an_unreadable_state_in_a_handler_stops_the_node() {
    let Services { core, secrets, .. } = corrupt_leader().await;
    let get = GetRequest { region: "eu".into(), name: "db".into(), ..Default::default() };
    assert!(secrets.get(request(get)).await.is_err());
    assert_stops(core).await;

    let Services { core, secrets, .. } = corrupt_leader().await;
    let access = AccessRequest { region: "eu".into(), name: "db".into(), ..Default::default() };
    assert!(secrets.access(request(access)).await.is_err());
    assert_stops(core).await;
}

#[tokio::test]
async fn an_unreadable_state_in_a_running_watch_stops_the_node() {
    let Services { core, secrets, .. } = corrupt_leader().await;
    let watch = WatchRequest { region: "eu".into(), ..Default::default() };
    let mut stream = secrets.watch(request(watch)).await.unwrap().into_inner();
    assert!(stream.next().await.unwrap().is_err());
    assert_stops(core).await;
}

#[tokio::test]
async fn an_unreadable_state_in_the_scheduler_stops_the_node() {
    let Services { core, pods, .. } = corrupt_leader().await;
    tokio::spawn(scheduler::run(pods));
    assert_stops(core).await;
}
