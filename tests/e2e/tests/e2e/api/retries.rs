//! A mutation that is retried under its request id takes effect exactly once.

use std::time::Duration;

use pi_client::{CallOptions, Client, Error, new_request_id, reason, secrets};
use pi_dev::Role;
use pi_e2e::{Load, TestCluster, US, one_node, one_region, payload, raise_quota, request, tenant};
use pi_types::RequestId;
use tokio::task::JoinSet;

fn create(name: &str) -> secrets::CreateRequest {
    request::create(name, payload("x"))
}

fn with_id(request_id: RequestId) -> CallOptions {
    CallOptions { request_id: Some(request_id), ..CallOptions::default() }
}

/// A client that connects directly to a node, so that no gateway retries for it.
async fn direct(cluster: &TestCluster, node: u64, tenant: &str) -> Client {
    let address = cluster.process(Role::Region, US, node).address.clone();
    cluster.client_through(vec![address], tenant, US).await.unwrap()
}

async fn all(client: &Client) -> Vec<secrets::Secret> {
    let request = secrets::ListRequest { page_size: 500, ..secrets::ListRequest::default() };
    client.list(request, CallOptions::default()).await.unwrap().secrets
}

/// The caller cancels its requests at varying points, then retries them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_after_a_lost_response_gets_the_first_response() {
    let cluster = TestCluster::start("retry", one_node).await.unwrap();
    let tenant = tenant("retry");
    raise_quota(&cluster, US, &tenant).await.unwrap();
    let through_gateway = cluster.client(&tenant, US).await.unwrap();
    let to_leader = direct(&cluster, 1, &tenant).await;
    all(&to_leader).await;

    // The timeouts grow until a call succeeds, so they cover a whole call on any machine.
    let mut patience = Duration::ZERO;
    let mut ids = Vec::new();
    for number in 0..60_u64 {
        let id = new_request_id();
        let name = format!("s-{number}");
        // Dropping the call resets its stream, which cancels the node's handler.
        let ended = tokio::time::timeout(patience, to_leader.create(create(&name), with_id(id))).await;
        patience = if ended.is_ok() { patience / 2 } else { patience * 5 / 4 + Duration::from_micros(150) };
        ids.push((name, id));
    }
    let before = all(&through_gateway).await;
    println!("{} of {} happened although the caller had gone away", before.len(), ids.len());

    for (name, id) in &ids {
        let retried = through_gateway.create(create(name), with_id(*id)).await.unwrap().secret.unwrap();
        if let Some(first) = before.iter().find(|secret| secret.name == *name) {
            assert_eq!(retried, *first, "a retry gets the first response");
        }
        let again = through_gateway.create(create(name), with_id(*id)).await.unwrap().secret.unwrap();
        assert_eq!(again, retried);
    }
    let after = all(&through_gateway).await;
    assert_eq!(after.len(), ids.len());
    assert!(!before.is_empty(), "no call reached the log before its caller went away: nothing was tested");

    // Reusing an id for a different request is refused.
    let error = through_gateway.create(create("other"), with_id(ids[0].1)).await.unwrap_err();
    assert_eq!(error.reason(), Some(reason::REQUEST_REUSED), "{error}");
    // A retried delete returns the first response, not "not found".
    let id = new_request_id();
    let request = request::delete("s-0");
    let first = through_gateway.delete(request.clone(), with_id(id)).await.unwrap();
    assert_eq!(through_gateway.delete(request, with_id(id)).await.unwrap(), first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn creates_retried_after_a_leader_crash_take_effect_once() {
    let mut cluster = TestCluster::start("unknown", one_region).await.unwrap();
    let tenant = tenant("unknown");
    raise_quota(&cluster, US, &tenant).await.unwrap();
    let through_gateway = cluster.client(&tenant, US).await.unwrap();
    let leader = cluster.await_leader(US).await.unwrap();
    let to_leader = direct(&cluster, leader, &tenant).await;
    let load = Load::light(&cluster, US).await.unwrap();
    load.progress(20).await.unwrap();

    let mut creating = JoinSet::new();
    for number in 0..48_u64 {
        let (client, id, name) = (to_leader.clone(), new_request_id(), format!("s-{number}"));
        creating.spawn(async move {
            tokio::time::sleep(Duration::from_millis(number)).await;
            let options = CallOptions { deadline: Some(Duration::from_millis(1_500)), ..with_id(id) };
            let outcome = client.create(create(&name), options).await;
            (name, id, outcome)
        });
    }
    tokio::time::sleep(Duration::from_millis(24)).await;
    cluster.kill(Role::Region, US, leader).await.unwrap();
    let outcomes = creating.join_all().await;
    cluster.await_leader(US).await.unwrap();
    let before = all(&through_gateway).await;

    let (mut acknowledged, mut unknown, mut happened) = (0, 0, 0);
    for (name, id, outcome) in outcomes {
        let first = before.iter().find(|secret| secret.name == name);
        match &outcome {
            Ok(answer) => {
                acknowledged += 1;
                assert_eq!(answer.secret.as_ref(), first, "{name} was acknowledged");
            }
            Err(Error::Unknown { request_id, .. }) => {
                assert_eq!(*request_id, id, "the error names the id to repeat under");
                unknown += 1;
                happened += usize::from(first.is_some());
            }
            // `Unavailable` guarantees that nothing changed.
            Err(Error::Unavailable { .. }) => assert_eq!(first, None, "{name} was reported as not done"),
            Err(error) => panic!("{name}: {error}"),
        }
        let retried = through_gateway.create(create(&name), with_id(id)).await.unwrap().secret.unwrap();
        if let Some(first) = first {
            assert_eq!(retried, *first, "{name} happened before its repetition");
        }
    }
    println!("{acknowledged} acknowledged, {unknown} unknown, of which {happened} had happened");
    let after = all(&through_gateway).await;
    let mut revisions: Vec<u64> = after.iter().map(|secret| secret.revision).collect();
    revisions.sort_unstable();
    revisions.dedup();
    assert_eq!((after.len(), revisions.len()), (48, 48));
    load.stop().await.unwrap().verify().await.unwrap();
}
