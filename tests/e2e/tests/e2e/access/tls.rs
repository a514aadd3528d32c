//! TLS between real processes: the certificates that each listener accepts, rotation under load,
//! and plaintext mode.

use std::path::{Path, PathBuf};
use std::time::Duration;

use pi_dev::{Cluster, Role};
use pi_e2e::process::log_of;
use pi_e2e::{
    Exit, Load, Pi, TestCluster, US, await_caught_up, await_equal_replicas, connector, one_node, one_region,
    replace_certificates, shared, tenant,
};
use pi_net::{Pair, Paths, Security, ServerAuth};
use pi_test_support::certificates::Authority;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Whether the server accepts this certificate, in which case it sends HTTP/2 SETTINGS immediately.
async fn is_accepted(pair: Option<Pair>, trusted: &Path, address: &str) -> bool {
    let security = Security::load(Paths { ca: Some(trusted.to_owned()), pair }).unwrap();
    let connect = async {
        let mut stream = security.connector(ServerAuth::Name).unwrap().connect(address).await?;
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await?;
        stream.flush().await?;
        // The header of the first frame; type 4 is SETTINGS.
        let mut head = [0; 9];
        stream.read_exact(&mut head).await?;
        std::io::Result::Ok(head[3] == 4)
    };
    tokio::time::timeout(Duration::from_secs(20), connect).await.expect("the handshake ends").unwrap_or(false)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_listener_accepts_only_its_own_kind_of_certificate() {
    let cluster = shared().await.unwrap();
    let (ours, foreign) = (Authority::open(&cluster.spec().dir.join("pki")), Authority::of("pi-dev"));
    let (node, gateway) = ("pi://pi-dev/region/us-central1/node/2", "pi://pi-dev/gateway/gateway-1");
    let bearers = [
        ("a node", Some(ours.pair(node, &["127.0.0.1"]))),
        ("a gateway", Some(ours.pair(gateway, &["127.0.0.1"]))),
        ("a node of another region", Some(ours.pair("pi://pi-dev/region/eu-west1/node/2", &["127.0.0.1"]))),
        ("a node by another authority", Some(foreign.pair(node, &["127.0.0.1"]))),
        ("a gateway by another authority", Some(foreign.pair(gateway, &["127.0.0.1"]))),
        ("no certificate", None),
    ];
    // Every client trusts the cluster, so that only the server can refuse.
    let both = foreign.dir().join("both.crt");
    let pem = |path: &Path| std::fs::read_to_string(path).unwrap();
    let trusted = format!("{}{}", pem(&cluster.ca().unwrap()), pem(foreign.ca.certificate_path()));
    std::fs::write(&both, trusted).unwrap();

    let process = cluster.process(Role::Region, US, 1);
    let listeners = [
        ("raft_listen", process.raft_address.clone(), vec!["a node"]),
        ("client_listen", process.address.clone(), vec!["a gateway"]),
    ];
    println!("{:<32} raft_listen  client_listen", "");
    for (bearer, pair) in bearers {
        let mut row = format!("{bearer:<32}");
        for (listener, address, welcome) in &listeners {
            let accepted = is_accepted(pair.clone(), &both, address).await;
            assert_eq!(accepted, welcome.contains(&bearer), "{bearer} at {listener}");
            row.push_str(if accepted { " let in     " } else { " refused    " });
        }
        println!("{row}");
    }
    // No listener accepts plaintext HTTP/2.
    for address in [&process.raft_address, &process.address, &cluster.gateways()[0]] {
        let plain = Security::Plaintext.connector(ServerAuth::Name).unwrap();
        let mut stream = plain.connect(address).await.unwrap();
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
        let mut received = Vec::new();
        let closed = tokio::time::timeout(Duration::from_secs(20), stream.read_to_end(&mut received)).await;
        closed.expect("it is closed").ok();
        assert!(received.len() < 16, "{address} answers plaintext: {received:?}");
    }
}

#[tokio::test]
async fn pi_explains_why_it_does_not_trust_a_server() {
    let cluster = shared().await.unwrap();
    let foreign = Authority::of("pi-dev");
    let pi = Pi::of(&cluster, &tenant("trust")).await.unwrap();
    let other = format!("--certificate-authority={}", foreign.ca.certificate_path().display());
    let ran = pi.ends(&["get", "secrets", &other], Exit::Error).await;
    assert!(ran.err.contains("is signed by an unknown CA"), "{}", ran.err);
    pi.ok(&["get", "secrets"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotating_certificates_and_the_authority_fails_no_request() {
    let mut cluster = TestCluster::start("certificates", one_region).await.unwrap();
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();
    let old = std::fs::read(cluster.ca().unwrap()).unwrap();
    replace_certificates(&cluster).await.unwrap();

    // Servers present the new certificates, so a client that trusts only the old authority fails.
    let previous = cluster.dir().join("old.crt");
    std::fs::write(&previous, &old).unwrap();
    for address in cluster.gateways().iter().chain([&cluster.process(Role::Region, US, 1).address]) {
        connector(&cluster).unwrap().connect(address).await.unwrap();
        assert!(!is_accepted(None, &previous, address).await, "{address} still shows an old certificate");
    }
    load.progress(20).await.unwrap();
    let history = load.stop().await.unwrap();
    history.verify().await.unwrap();
    println!("{history}");
    assert_eq!(history.failed(), 0, "a connection broke");

    // A restart makes the node reconnect with only the new authority.
    let leader = cluster.await_leader(US).await.unwrap();
    cluster.stop(Role::Region, US, leader).await.unwrap();
    cluster.start(Role::Region, US, leader).unwrap();
    await_caught_up(&cluster, US, leader).await.unwrap();
    cluster.ready().await.unwrap();
    await_equal_replicas(&cluster, US).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plaintext_cluster_works_and_logs_a_warning() {
    let shape = |spec: &mut pi_dev::Spec| {
        one_node(spec);
        spec.insecure_plaintext = true;
    };
    let cluster = TestCluster::start("plaintext", shape).await.unwrap();
    assert_eq!(cluster.ca(), None::<PathBuf>);
    let pi = Pi::of(&cluster, &tenant("plaintext")).await.unwrap();
    pi.ok(&["secret", "create", "a", "--docker-username=bob", "--docker-password=pw"]).await;
    for process in cluster.processes() {
        let log = log_of(process);
        assert!(log.contains("insecure_plaintext = true"), "{}: {log}", process.name());
    }
    // An existing cluster cannot switch between plaintext and TLS.
    let spec = pi_dev::Spec { insecure_plaintext: false, ..cluster.spec().clone() };
    let error = Cluster::up(spec, &mut |_| {}).await.err().unwrap().to_string();
    assert!(error.contains("plaintext") && error.contains("--dir"), "{error}");
}
