//! `pi secret audit` after a leak, and the records that it depends on.

use pi_client::secrets::AccessRequest;
use pi_e2e::generated::GATEWAY;
use pi_e2e::raw::{Call, Connection};
use pi_e2e::{EU, Exit, Generated, Pi, US, assert_has, audit_rows, eventually, shared, tenant};
use prost::Message as _;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;

/// How a search begins its claim to be complete.
const SEARCHED: &str = "searched the audit trails";
const LOGIN: [&str; 3] =
    ["--docker-server=registry.example.com", "--docker-username=bob", "--docker-password=pw"];

/// Starts a forwarder through which the gateway sees a client at a machine's address. Returns the
/// option that connects to it.
async fn connect_from(cluster: &Generated, machine: u8, tasks: &mut JoinSet<()>) -> String {
    let listener = TcpListener::bind((cluster.host(GATEWAY), 0)).await.unwrap();
    let option = format!("--server={}", listener.local_addr().unwrap());
    let source = format!("{}:0", cluster.host(machine)).parse().unwrap();
    let gateway = format!("{}:7100", cluster.host(GATEWAY)).parse().unwrap();

    tasks.spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(source).unwrap();
            let mut server = socket.connect(gateway).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    option
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admin_sees_both_addresses_of_a_key_and_the_deleter_after_all_nodes_restart() {
    let mut cluster = Generated::formed().await.unwrap();
    let operator = cluster.operator();
    let admin = operator.create_credential("alice", "acme", "admin", &cluster.path("alice.yaml")).await;
    let builds = operator.create_credential("builds", "acme", "access", &cluster.path("builds.yaml")).await;
    let erin = operator.create_credential("erin", "acme", "write", &cluster.path("erin.yaml")).await;
    admin.ok(&[&["secret", "create", "regcred"], &LOGIN[..]].concat()).await;

    // Each machine reads from another leader.
    let mut forwarders = JoinSet::new();
    for (leader, machine) in [(1, 21), (2, 22)] {
        operator.transfer_leader(leader).await;
        let server = connect_from(&cluster, machine, &mut forwarders).await;
        builds.ok(&["secret", "get", "regcred", "--reveal", &server]).await;
    }
    [1, 2, 3].into_iter().for_each(|machine| cluster.stop(machine));
    for machine in [1, 2, 3] {
        cluster.start(machine).await.unwrap();
    }
    operator.transfer_leader(3).await;
    erin.ok(&["secret", "delete", "regcred"]).await;

    let search = ["secret", "audit", "regcred", "--since=1d"];
    let has_deletion = || async {
        let result =
            serde_json::from_str(&admin.run(&[&search[..], &["-o=json"]].concat()).await.ok()?.out).ok()?;
        audit_rows(&result, &["action", "credential", "outcome"])
            .contains(&"delete_secret erin OK".into())
            .then_some(result)
    };
    let found = audit_rows(
        &eventually("the deletion is on record", has_deletion).await.unwrap(),
        &["credential", "address"],
    );
    for machine in [21, 22] {
        assert!(found.contains(&format!("builds {}", cluster.host(machine))), "{found:#?}");
    }
    assert_has(&admin.ok(&search).await.err, &[&format!("{SEARCHED} of all nodes from 20")]);
    assert_has(&erin.ends(&search, Exit::Error).await.err, &["cannot search the audit trail", "\"audit\""]);

    // Without node 1, the command prints the rest, and claims no time.
    cluster.stop(1);
    let partial = admin.ends(&search, Exit::Partial).await;
    assert_has(&partial.out, &["erin", &cluster.host(22)]);
    assert_has(&partial.err, &["records of node 1 may be missing, because it did not respond"]);
    assert!(!partial.err.contains(SEARCHED), "{partial:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_cannot_choose_its_address_and_other_regions_record_no_update() {
    let (cluster, owner) = (shared().await.unwrap(), tenant("search"));
    let pi = Pi::of(&cluster, &owner).await.unwrap();
    // Without `-r`, these commands look for the secret in the other region.
    pi.ok(&[&["secret", "create", "db"], &LOGIN[..]].concat()).await;
    pi.ok(&["secret", "delete", "db"]).await;

    let keys = cluster.tenant_keys(&owner).await.unwrap();
    let token = keys.credential().header(&EU.parse().unwrap());
    let request = AccessRequest { region: EU.into(), name: "db".into(), ..Default::default() };
    let call = Call::new("/pi.secrets.v1.Secrets/Access", &owner, &request.encode_to_vec())
        .header("authorization", String::from_utf8_lossy(token.as_bytes()))
        .header(pi_proto::metadata::AUDITED_ADDRESS, "192.0.2.1")
        .header(pi_proto::metadata::CLIENT_ADDRESS, "192.0.2.2");
    Connection::open(&cluster, &cluster.gateways()[0]).await.unwrap().call(&call).await;

    let in_region = async |region: &str, count: usize| {
        let search = || async {
            let result = pi.json(&["secret", "audit", "db", "-r", region]).await;
            Some(audit_rows(&result, &["action", "address", "accessKey"])).filter(|rows| rows.len() >= count)
        };
        eventually("the records are written", search).await.unwrap()
    };
    let row = |action| format!("{action} 127.0.0.1 {}", keys.access_key_id);
    assert_eq!(in_region(US, 2).await, ["create_secret", "delete_secret"].map(row));
    assert_eq!(in_region(EU, 1).await, ["access_secret"].map(row));
}
