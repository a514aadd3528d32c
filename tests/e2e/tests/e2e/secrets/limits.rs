//! The secret quota under concurrent creates and quota changes.

use std::collections::BTreeMap;

use anyhow::Result;
use pi_client::{Client, Error, admin, reason, secrets};
use pi_dev::Cluster;
use pi_e2e::request::{patient, store};
use pi_e2e::{TestCluster, US, await_equal_replicas, one_region, payload, request, shared, tenant};
use tokio::task::JoinSet;
use tonic::Code;

async fn client(cluster: &Cluster, endpoint: &str, tenant: &str) -> Client {
    cluster.client_through(vec![endpoint.to_owned()], tenant, US).await.unwrap()
}

/// Runs `count` concurrent creates, spread over `clients`, and counts the outcomes.
async fn create_concurrently(clients: &[Client], count: usize) -> BTreeMap<String, usize> {
    let mut creating = JoinSet::new();
    for (number, client) in clients.iter().cycle().take(count).enumerate() {
        let client = client.clone();
        creating.spawn(async move {
            client.create(request::create(&format!("s-{number}"), payload("x")), patient()).await
        });
    }
    let mut outcomes = BTreeMap::new();
    for outcome in creating.join_all().await {
        let outcome = match outcome {
            Ok(_) => "created".to_owned(),
            Err(error) => {
                if let Error::Refused(details) = &error {
                    assert_eq!(details.code, Code::ResourceExhausted, "{error}");
                    assert_eq!(details.quotas[0].limit, 8, "{error}");
                }
                error.reason().map_or_else(|| error.to_string(), str::to_owned)
            }
        };
        *outcomes.entry(outcome).or_default() += 1;
    }
    outcomes
}

async fn count(client: &Client) -> Result<usize> {
    Ok(client.list(secrets::ListRequest::default(), patient()).await?.secrets.len())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exactly_8_of_64_concurrent_creates_succeed_through_one_or_two_gateways() {
    let cluster = TestCluster::start("concurrent-creates", |spec| {
        one_region(spec);
        spec.gateways = 2;
    });
    let cluster = cluster.await.unwrap();
    let expected = BTreeMap::from([("created".to_owned(), 8), (reason::QUOTA_EXCEEDED.to_owned(), 56)]);
    for gateways in [1, 2] {
        let tenant = tenant("quota");
        let mut clients = Vec::new();
        for gateway in &cluster.gateways()[..gateways] {
            clients.push(client(&cluster, gateway, &tenant).await);
        }
        assert_eq!(create_concurrently(&clients, 64).await, expected, "{gateways} gateways");
        for client in &clients {
            assert_eq!(count(client).await.unwrap(), 8);
        }
        await_equal_replicas(&cluster, US).await.unwrap();
    }
}

#[tokio::test]
async fn an_operator_changes_a_quota_and_lowering_it_deletes_nothing() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("quota");
    let client = cluster.client(&tenant, US).await.unwrap();
    let operator = cluster.operator(US).unwrap();
    let set = async |secrets_max: u32| {
        let request = admin::SetQuotaRequest {
            tenant: tenant.clone(),
            secrets_max: Some(secrets_max),
            ..admin::SetQuotaRequest::default()
        };
        operator.set_quota(request, patient()).await.unwrap()
    };
    set(10).await;
    for number in 0..10 {
        store(&client, &format!("s-{number}"), payload("x")).await;
    }
    let lowered = set(3).await;
    assert_eq!((lowered.secrets_used, lowered.secrets_max), (10, 3));
    assert_eq!(count(&client).await.unwrap(), 10);
    let error = client.create(request::create("one-more", payload("x")), patient()).await.unwrap_err();
    assert_eq!(error.reason(), Some(reason::QUOTA_EXCEEDED), "{error}");
    // The quota does not apply to updates.
    let update = request::update("s-0", payload("y"));
    assert!(client.update(update, patient()).await.unwrap().changed);
}
