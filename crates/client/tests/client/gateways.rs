//! Tests which of several gateways a client uses, and which part its errors blame.

use std::time::Duration;

use pi_auth::Token;
use pi_client::settings::{Options, Side};
use pi_client::{CallOptions, Client, ConfigFile, Credential, Error, Proxy, explain};
use pi_proto::problem::{Kind, Problem};
use pi_proto::secrets::v1::{GetRequest, WatchRequest};
use pi_test_support::ignore_pauses;
use pi_test_support::node::{Act, Fake};
use pi_test_support::proxy::closed_address;

use crate::support::{DEADLINE, client_of, named, within};

fn down() -> Act {
    Act::Fail(Problem::in_region("eu", Kind::RegionUnreachable("x".into())).into_details().build())
}

async fn three() -> ([Fake; 3], Client) {
    let fakes = [Fake::start(1, "eu").await, Fake::start(2, "eu").await, Fake::start(3, "eu").await];
    let client = client_of(&fakes.each_ref().map(|fake| fake.address));
    (fakes, client)
}

#[tokio::test]
async fn a_client_passes_two_frozen_gateways_and_stays_with_the_third() {
    ignore_pauses();
    let ([a, b, c], client) = three().await;
    a.freeze(true);
    b.freeze(true);
    client.describe_cluster(CallOptions::default()).await.expect_err("a fake lists no regions");

    let client = client.with_credential(Credential::Token(Token::new("insecure:x".to_owned()).unwrap()));
    a.freeze(false);
    b.freeze(false);
    for name in ["a", "b", "c"] {
        client.create(named(name), CallOptions::default()).await.unwrap();
    }
    assert_eq!([a, b, c].map(|fake| fake.seen().len()), [0, 0, 3]);
}

#[tokio::test]
async fn a_mutation_and_a_watch_leave_a_gateway_that_freezes() {
    let ([a, b, c], client) = three().await;
    a.script([Act::Stream(vec![1]), Act::Hang]);
    let mut watch = client.watch(WatchRequest::default(), CallOptions::default()).unwrap();
    watch.next().await.unwrap().unwrap();

    b.freeze(true);
    let freeze = async {
        while a.seen().len() < 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        a.freeze(true);
    };
    // The deadline is shorter than the keepalive.
    let (created, ()) = tokio::join!(client.create(named("a"), within(9_000)), freeze);
    created.unwrap();
    assert_eq!(c.applied(), [a.seen()[1].request_id()]);

    c.script([Act::Stream(vec![2])]);
    let resumed = tokio::time::timeout(Duration::from_secs(5), watch.next()).await;
    assert_eq!(resumed.unwrap().unwrap().unwrap().revision, 2);
}

#[tokio::test]
async fn a_slow_region_gets_a_request_only_once() {
    ignore_pauses();
    let ([a, b, c], client) = three().await;
    a.script([Act::Slow(Duration::from_millis(1_200))]);
    client.create(named("a"), CallOptions::default()).await.unwrap();
    assert_eq!([a, b, c].map(|fake| fake.seen().len()), [1, 0, 0]);
}

#[tokio::test]
async fn a_gateway_that_reaches_no_node_is_left_without_its_retry_delay() {
    ignore_pauses();
    let ([a, b, c], client) = three().await;
    let details = Problem::in_region("eu", Kind::RegionUnreachable("x".into())).into_details();
    a.script([Act::Fail(details.retry_after(2 * DEADLINE).build())]);
    b.freeze(true);
    client.create(named("a"), CallOptions::default()).await.unwrap();
    assert_eq!(c.applied(), [a.seen()[0].request_id()]);
}

#[tokio::test]
async fn a_client_with_another_region_gives_up_after_it_has_asked_each_gateway_once() {
    ignore_pauses();
    let (near, far) = (Fake::start(1, "eu").await, Fake::start(2, "eu").await);
    near.script(vec![down(); 10]);
    let client = client_of(&[near.address, far.address]).without_waiting_for_regions();
    client.create(named("a"), CallOptions::default()).await.unwrap();
    assert_eq!([near.seen().len(), far.seen().len()], [1, 1]);

    // A frozen gateway does not keep the client from giving up.
    far.freeze(true);
    let error = client.create(named("b"), within(600_000)).await.unwrap_err();
    assert!(!matches!(error, Error::Refused(_)) && near.seen().len() == 2, "{error}");
}

#[tokio::test]
async fn an_error_blames_the_region_if_any_gateway_answers() {
    ignore_pauses();
    let unreachable = Kind::RegionUnreachable("x".into());
    let unconfirmed = Kind::LeadershipUnconfirmed(());
    for (first, second, expected) in [
        (&unreachable, &unreachable, "region eu is down"),
        (&Kind::NoLeader(()), &unreachable, "region eu has had no leader"),
        (&unconfirmed, &unconfirmed, "the leader of region eu could not"),
    ] {
        // The last retry delay ends the call. A second round asks the gateways in reverse order.
        for delays in [&[DEADLINE][..], &[Duration::from_millis(200), DEADLINE]] {
            let (b, c) = (Fake::start(1, "eu").await, Fake::start(2, "eu").await);
            for (gateway, kind) in [(&b, first), (&c, second)] {
                let details = Problem::in_region("eu", kind.clone()).into_details();
                let fail = |delay: &Duration| Act::Fail(details.clone().retry_after(*delay).build());
                gateway.script(delays.iter().chain(&[DEADLINE]).map(fail));
            }

            let client = client_of(&[closed_address(), b.address, c.address]);
            let error = client.get(GetRequest::default(), CallOptions::default()).await.unwrap_err();
            let text = explain::text(&error, None);
            assert!(text.starts_with(expected), "{delays:?}: {text}");
        }
    }
}

#[tokio::test]
async fn a_proxy_comes_from_its_own_variable_or_from_the_cluster_entry() {
    let file = "kind: Config\nclusters:\n- name: c\n  cluster:\n    server: g.test:1\n    \
                insecure-plaintext: true\n    requires: [proxy-url]\n    proxy-url: ftp://bob:hunter2@p.test\n";
    let file = ConfigFile::parse(file).unwrap();
    file.check_all_supported().unwrap();
    assert!(file.ignored().is_empty() && file.config.to_yaml().unwrap().contains("proxy-url"));
    assert!(!file.config.redacted().to_yaml().unwrap().contains("hunter2"));

    let client = |variable: &str| {
        let var = |name: &str| (name == variable).then(|| "bob:hunter2@p.test:3128".to_owned());
        let settings = file.settings(&Options::default(), &var, Side::Tenant).unwrap();
        assert!(!format!("{settings:?}").contains("hunter2"));
        settings.client().map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(client("PI_PROXY"), Ok(()));
    let error = client("HTTPS_PROXY").unwrap_err();
    assert!(error.contains("proxy-url: invalid scheme") && !error.contains("hunter2"), "{error}");

    // Plaintext must not leave this machine, so it ignores the proxy.
    let node = Fake::start(1, "eu").await;
    let proxy: Proxy = closed_address().to_string().parse().unwrap();
    let builder = Client::builder().endpoints(vec![node.address.to_string()]).proxy(proxy);
    let client = builder.region("eu".parse().unwrap()).insecure_plaintext().connect_lazy().unwrap();
    client.get(GetRequest::default(), CallOptions::default()).await.unwrap();
}
