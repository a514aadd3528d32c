//! Tests how a gateway carries revocations between regions, and holds a region that may lack some.
//! The simulation's scenario `returned-region` measures the times.

use pi_proto::metadata::HELD;
use pi_test_support::node::Fake;
use pi_test_support::{ignore_pauses, until};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::support::{Gateway, LONG_DEADLINE, QUICK_SILENCE, get, with_token};

/// The leaders of `eu`, to which the tests' requests go, and of `us`, which has these revocations.
async fn regions(revoked: &[&str]) -> (Fake, Fake) {
    ignore_pauses();
    let (eu, us) = (Fake::start(1, "eu").await, Fake::start(1, "us").await);
    eu.revoke(&[]);
    us.revoke(revoked);
    (eu, us)
}

async fn gateway(eu: &Fake, us: &Fake) -> Gateway {
    let settings = [LONG_DEADLINE, QUICK_SILENCE, ("nodes.unavailable_after_ms", "30000")];
    Gateway::start(&[("eu", vec![eu.address]), ("us", vec![us.address])], &settings).await
}

async fn is_ready(gateway: &Gateway) -> bool {
    let answer = HealthClient::new(gateway.channel().await).check(HealthCheckRequest::default()).await;
    answer.unwrap().into_inner().status() == ServingStatus::Serving
}

fn has(node: &Fake, word: &str) -> bool {
    node.carried(|it| it.list.contains(word))
}

fn was_held(node: &Fake) -> bool {
    node.seen().last().is_some_and(|seen| seen.metadata.contains_key(HELD))
}

/// Waits for a delivery with exactly these revocations.
async fn until_offered(node: &Fake, words: &[&str]) {
    let is_last = async || node.carried(|it| it.deliveries.last().is_some_and(|last| last == words));
    until(&format!("{words:?} are offered"), is_last).await;
}

/// Takes the leader of `eu` away until the gateway holds the region.
async fn lose_leader(eu: &Fake, gateway: &Gateway) {
    eu.lead(&[eu], 0);
    let mut raw = gateway.raw().await;
    let is_held = async || {
        tokio::select! {
            _ = raw.get(get()) => false,
            () = until("an attempt is held", async || was_held(eu)) => true,
        }
    };
    until("the region is held", is_held).await;
}

#[tokio::test]
async fn a_starting_gateway_is_not_ready_and_serves_nothing_before_it_has_delivered() {
    let (eu, us) = regions(&["new-a"]).await;
    eu.carried(|it| it.fails = true);
    let gateway = gateway(&eu, &us).await;

    let mut raw = gateway.raw().await;
    let served = async {
        raw.get(get()).await.unwrap();
        assert!(has(&eu, "new-a"));
    };
    let repair = async {
        until("the request is held", async || was_held(&eu)).await;
        until_offered(&eu, &["new-a"]).await;
        assert!(!is_ready(&gateway).await);
        eu.carried(|it| it.fails = false);
    };
    tokio::join!(served, repair);
    until("the gateway is ready", async || is_ready(&gateway).await).await;
}

#[tokio::test]
async fn a_returning_region_gets_what_is_in_force_now_and_the_gateway_stays_ready() {
    let (eu, us) = regions(&[]).await;
    let gateway = gateway(&eu, &us).await;
    until("the gateway is ready", async || is_ready(&gateway).await).await;

    lose_leader(&eu, &gateway).await;
    assert!(is_ready(&gateway).await);
    us.revoke(&["new-withdrawn"]);
    until("the gateway reads the list", async || us.carried(|it| !it.sent.is_empty())).await;

    // No poll shows this change.
    us.carried(|it| it.list = ["new-latest".to_owned()].into());
    eu.lead(&[&eu], 1);
    gateway.raw().await.get(get()).await.unwrap();
    assert!(has(&eu, "new-latest") && !has(&eu, "new-withdrawn"));
}

#[tokio::test]
async fn a_region_that_returns_while_the_other_is_down_gets_its_last_known_list() {
    let (eu, us) = regions(&[]).await;
    let gateway = gateway(&eu, &us).await;
    until("the gateway is ready", async || is_ready(&gateway).await).await;

    // Both regions' tasks read it. A second change shows that they have stored the first.
    lose_leader(&eu, &gateway).await;
    for (list, sent) in [(&["new-a"][..], 2), (&["new-a", "other"], 4)] {
        us.revoke(list);
        until("the gateway reads the list", async || us.carried(|it| it.sent.len() >= sent)).await;
    }

    us.freeze(true);
    eu.lead(&[&eu], 1);
    gateway.raw().await.get(get()).await.unwrap();
    assert!(has(&eu, "new-a"));
}

#[tokio::test]
async fn a_gateway_that_starts_while_a_region_is_down_serves_the_other() {
    let (eu, us) = regions(&["new-a"]).await;
    us.freeze(true);
    let gateway = gateway(&eu, &us).await;
    gateway.raw().await.get(get()).await.unwrap();
    until("the gateway is ready", async || is_ready(&gateway).await).await;

    us.freeze(false);
    until("the revocation arrives", async || has(&eu, "new-a")).await;
}

#[tokio::test]
async fn only_changes_and_outstanding_revocations_are_sent_again() {
    let (eu, us) = regions(&["absent", "new-a", "refused"]).await;
    let gateway = gateway(&eu, &us).await;
    until("the gateway is ready", async || is_ready(&gateway).await).await;
    assert_eq!(eu.carried(|it| it.deliveries[0].clone()), ["absent", "new-a", "refused"]);
    us.carried(|it| it.sent.clear());

    us.revoke(&["absent", "new-a", "new-b", "refused"]);
    until("the revocation arrives", async || has(&eu, "new-b")).await;
    assert!(eu.carried(|it| it.deliveries.contains(&vec!["new-b".to_owned(), "refused".to_owned()])));
    us.revoke(&["absent", "new-a", "new-b"]);
    until_offered(&eu, &[]).await;

    // The region may have gained the credential that it lacked.
    eu.carried(|it| it.version += 1);
    until_offered(&eu, &["absent"]).await;
    assert!(us.carried(|it| it.sent.iter().all(|word| word == "new-b")));
}

#[tokio::test]
async fn a_gateway_with_one_region_holds_nothing_and_a_client_cannot_set_the_mark() {
    let (eu, _) = regions(&[]).await;
    let gateway = Gateway::with(&[&eu], &[]).await;

    let mut request = with_token(get(), "Bearer insecure:acme");
    request.metadata_mut().insert(HELD, "1".parse().unwrap());
    gateway.raw().await.get(request).await.unwrap();
    assert_eq!((eu.seen().len(), eu.carried(|it| it.deliveries.len())), (1, 0));
}
