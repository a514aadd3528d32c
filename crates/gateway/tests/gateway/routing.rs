//! Tests the gateway with real clients, and fake nodes that fail on demand.
//!
//! On a `Fake` node, `script` queues one reaction for each of the next requests, and `seen` lists
//! the requests that it got. `Gateway::raw` is a client that never retries, so any retry is the
//! gateway's. `ignore_pauses` keeps a stall of the test machine from using up a short timeout.

use std::time::Duration;

use pi_client::{CallOptions, Error};
use pi_proto::raw::Raw;
use pi_proto::reason;
use pi_proto::regions::v1::ListRegionsRequest;
use pi_proto::regions::v1::regions_client::RegionsClient;
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_proto::secrets::v1::{CreateRequest, GetRequest, WatchRequest};
use pi_proto::status::decode;
use pi_test_support::node::{Act, Fake};
use pi_test_support::proxy::closed_address;
use pi_test_support::{HANG_GUARD, ignore_pauses};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::support::{Gateway, LONG_DEADLINE, assert_refused, create, reason_of, three};

/// Exceeds `HANG_GUARD`, so a request that ends within the guard did not wait for it.
const LONG_RETRIES: (&str, &str) = ("nodes.unavailable_after_ms", "60000");

#[tokio::test]
async fn a_request_goes_to_the_leader_of_the_region_that_it_names() {
    let (eu, us) = (three("eu").await, three("us").await);
    let contacts = |nodes: &[Fake; 3]| vec![nodes[2].address];
    let gateway = Gateway::start(&[("eu", contacts(&eu)), ("us", contacts(&us))], &[]).await;
    gateway.until_available("eu").await;
    gateway.until_available("us").await;
    let mut raw = gateway.raw().await;
    for region in ["us", "eu", "us"] {
        let answer = raw.create(create(region, "a")).await.unwrap().into_inner();
        assert_eq!(answer.secret.unwrap().region, region);
    }
    let counts = |nodes: &[Fake; 3]| nodes.iter().map(|node| node.seen().len()).collect::<Vec<_>>();
    assert_eq!((counts(&eu), counts(&us)), (vec![1, 0, 0], vec![2, 0, 0]));
}

/// Calls any method with an already encoded message.
async fn call_raw(channel: Channel, path: &'static str, message: Vec<u8>) -> Result<Vec<u8>, Status> {
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.unwrap();
    let path = http::uri::PathAndQuery::from_static(path);
    Ok(grpc.unary(Request::new(message.into()), path, Raw).await?.into_inner().into())
}

#[tokio::test]
async fn the_last_field_1_counts_and_public_packages_only_are_forwarded() {
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::for_nodes(&[&node]).await;
    let channel = gateway.channel().await;
    let twice = [b"\x0a\x02us".to_vec(), b"\x0a\x02eu".to_vec()].concat();
    call_raw(channel.clone(), "/pi.secrets.v1.Secrets/Create", twice).await.unwrap();
    assert_eq!(node.seen()[0].region, "eu");

    let eu = || b"\x0a\x02eu".to_vec();
    // An unknown method of a public package is forwarded, so this error is the node's.
    let unknown = call_raw(channel.clone(), "/pi.pods.v1.Pods/Anything", eu()).await.unwrap_err();
    assert_eq!((unknown.code(), unknown.message()), (Code::Unimplemented, ""));
    for path in
        ["/pi.raft.v1.Routing/GetMembers", "/pi.secrets.v2.Secrets/Create", "/pi.secrets.v1", "/x.Y/Z"]
    {
        let refused = call_raw(channel.clone(), path, eu()).await.unwrap_err();
        assert_eq!(refused.code(), Code::Unimplemented);
        assert_eq!(reason_of(&refused).as_deref(), Some(reason::UNKNOWN_METHOD), "{path}: {refused}");
    }
    for malformed in [b"\x0a\x05eu".to_vec(), b"\x08\x01".to_vec(), b"\x0a\x02\xff\xff".to_vec()] {
        let refused =
            call_raw(channel.clone(), "/pi.secrets.v1.Secrets/Create", malformed).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
    }
    assert_eq!(node.seen().len(), 1);
}

#[tokio::test]
async fn metadata_is_filtered_and_a_missing_request_id_is_added() {
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::for_nodes(&[&node]).await;
    let mut raw = gateway.raw().await;
    let mut request = Request::new(create("eu", "a"));
    for (key, value) in [
        ("authorization", "Bearer x"),
        ("traceparent", "00-1-2-01"),
        ("tracestate", "a=1"),
        ("x-evil", "1"),
        ("pi-leader", "9"),
        ("pi-audited-address", "192.0.2.1"),
    ] {
        request.metadata_mut().insert(key, value.parse().unwrap());
    }
    request.set_timeout(Duration::from_secs(5));
    raw.create(request).await.unwrap();
    let mut request = Request::new(create("eu", "b"));
    request.metadata_mut().insert("pi-request-id", "0190163d-8694-739b-aea5-966c26f8ad91".parse().unwrap());
    raw.create(request).await.unwrap();

    let [first, second] = &node.seen()[..] else { panic!("two calls") };
    let mut keys: Vec<_> = first.metadata.keys().map(String::as_str).collect();
    keys.retain(|key| !matches!(*key, "content-type" | "te"));
    assert_eq!(
        keys,
        ["authorization", "grpc-timeout", "pi-audited-address", "pi-request-id", "traceparent", "tracestate"]
    );
    assert_eq!(first.metadata["pi-audited-address"], "127.0.0.1", "no client chooses its address");
    assert!(first.request_id().parse::<pi_types::RequestId>().is_ok(), "{first:?}");
    assert_eq!(second.request_id(), "0190163d-8694-739b-aea5-966c26f8ad91");
    assert!(!second.metadata.contains_key("grpc-timeout"), "the client set none");
}

#[tokio::test]
async fn a_leader_hint_is_followed_and_never_shown() {
    let nodes = three("eu").await;
    let gateway = Gateway::for_nodes(&[&nodes[0]]).await;
    nodes[0].script([Act::NotLeader(Some(2))]);
    let mut raw = gateway.raw().await;
    let answer = raw.create(create("eu", "a")).await.unwrap();
    assert!(answer.metadata().get("pi-leader").is_none());
    assert_eq!((nodes[0].seen().len(), nodes[1].seen().len()), (1, 1));
    assert_eq!(nodes[0].seen()[0].request_id(), nodes[1].seen()[0].request_id());
}

#[tokio::test]
async fn no_leader_is_retried_and_then_returned_without_markers() {
    ignore_pauses();
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::with(&[&node], &[LONG_DEADLINE]).await;
    let mut raw = gateway.raw().await;
    node.script([Act::NotLeader(None), Act::NotLeader(None)]);
    raw.create(create("eu", "a")).await.unwrap();
    assert_eq!(node.seen().len(), 3);

    node.script(std::iter::repeat_n(Act::NotLeader(Some(1)), 1_000));
    let error = timeout(HANG_GUARD, raw.create(create("eu", "b"))).await.unwrap().unwrap_err();
    assert_refused(&error, Code::Unavailable, reason::NO_LEADER);
    let shown = decode(&error);
    assert!(!shown.not_proposed && shown.leader.is_none() && shown.retry_after.is_some(), "{shown:?}");
}

#[tokio::test]
async fn a_broken_connection_is_repeated_under_the_same_request_id() {
    ignore_pauses();
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::for_nodes(&[&node]).await;
    node.script([Act::ApplyThenCut, Act::Cut]);
    gateway.raw().await.create(create("eu", "a")).await.unwrap();
    let seen = node.seen();
    assert_eq!(seen.len(), 3, "{seen:?}");
    assert_eq!(node.applied(), [seen[2].request_id()], "done exactly once");
}

#[tokio::test]
async fn a_nodes_refusal_passes_unchanged_and_is_not_repeated() {
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::for_nodes(&[&node]).await;
    node.script([Act::Refuse(Code::ResourceExhausted, reason::QUOTA_EXCEEDED)]);
    let error = gateway.raw().await.create(create("eu", "a")).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::ResourceExhausted, "refused by the fake"));
    assert_eq!(reason_of(&error).as_deref(), Some(reason::QUOTA_EXCEEDED));
    assert_eq!(node.seen().len(), 1);
}

#[tokio::test]
async fn a_dead_region_answers_unavailable_fast_and_the_other_is_not_slowed() {
    let us = Fake::start(1, "us").await;
    let dead = vec![closed_address(), closed_address(), closed_address()];
    // The test sends a burst of 250 requests without a credential from one address.
    let unlimited = ("limits.public_per_address_per_s", "0");
    let regions = [("eu", dead), ("us", vec![us.address])];
    let call_dead = |raw: &SecretsClient<Channel>| {
        let call =
            |mut raw: SecretsClient<_>| async move { raw.create(create("eu", "a")).await.unwrap_err() };
        JoinSet::from_iter(std::iter::repeat_n(raw.clone(), 200).map(call))
    };

    // The other region answers while all requests to the dead one are still being retried.
    let settings = [unlimited, LONG_DEADLINE, LONG_RETRIES, ("nodes.silent_after_ms", "60000")];
    let mut raw = Gateway::start(&regions, &settings).await.raw().await;
    let mut pending = call_dead(&raw);
    for turn in 0..50 {
        raw.create(create("us", &turn.to_string())).await.unwrap();
    }
    assert!(pending.try_join_next().is_none());
    drop(pending);

    // Once the region is known to be dead, pending requests end and new ones are not retried.
    let raw = Gateway::start(&regions, &[unlimited, LONG_DEADLINE, LONG_RETRIES]).await.raw().await;
    for _ in ["pending", "new"] {
        for error in timeout(HANG_GUARD, call_dead(&raw).join_all()).await.unwrap() {
            assert_refused(&error, Code::Unavailable, reason::REGION_UNAVAILABLE);
            assert!(error.message().contains("nodes is reachable (the gateway tried 127."), "{error}");
            assert!(decode(&error).retry_after.is_some());
        }
    }
}

#[tokio::test]
async fn a_region_is_served_without_any_wait_while_others_are_dead_or_hang() {
    let (us, hung) = (Fake::start(1, "us").await, Fake::start(1, "hung").await);
    let regions = [("us", vec![us.address]), ("hung", vec![hung.address]), ("dead", vec![closed_address()])];
    let gateway = Gateway::start(&regions, &[("limits.public_per_address_per_s", "0")]).await;
    gateway.until_available("hung").await;
    let mut raw = gateway.raw().await;
    hung.freeze(true);

    for when in ["before the gateway notices the faults", "afterwards"] {
        gateway.until_available("us").await;
        // Tokio does not advance a paused clock while a blocking task runs. So the clock moves only
        // if a request for `us` waits for a timer, and thereby outlasts this task.
        tokio::time::pause();
        let (release, released) = std::sync::mpsc::sync_channel::<()>(1);
        tokio::task::spawn_blocking(move || released.recv_timeout(HANG_GUARD));
        let started = Instant::now();

        let mut failing = JoinSet::new();
        for region in ["hung", "dead"].repeat(32) {
            let mut raw = raw.clone();
            let get = GetRequest { region: region.to_owned(), ..GetRequest::default() };
            failing.spawn(async move { raw.get(get).await.unwrap_err() });
        }
        for turn in 0..60 {
            raw.create(create("us", &turn.to_string())).await.unwrap();
        }
        assert_eq!(started.elapsed(), Duration::ZERO, "{when}");

        tokio::time::resume();
        drop(release);
        failing.join_all().await;
    }
}

#[tokio::test]
async fn a_request_moves_from_a_hung_leader_to_the_new_one() {
    let nodes = three("eu").await;
    let all: Vec<&Fake> = nodes.iter().collect();
    let gateway = Gateway::for_nodes(&all).await;
    nodes[0].script([Act::Hang]);
    let mut raw = gateway.raw().await;
    let call = tokio::spawn(async move { raw.create(create("eu", "a")).await });
    while nodes[0].seen().is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    nodes.iter().for_each(|node| node.lead(&all, 2));
    timeout(HANG_GUARD, call).await.unwrap().unwrap().unwrap();
    assert_eq!(nodes[0].seen()[0].request_id(), nodes[1].seen()[0].request_id());
}

#[tokio::test]
async fn membership_is_followed_without_a_restart() {
    let first = Fake::start(1, "eu").await;
    let gateway = Gateway::for_nodes(&[&first]).await;
    let second = Fake::start(7, "eu").await;
    let both = [&first, &second];
    both.iter().for_each(|node| node.lead(&both, 7));
    let client = gateway.client();
    for turn in 0..1_500 {
        client.create(create("eu", &turn.to_string()), CallOptions::default()).await.unwrap();
        if !second.seen().is_empty() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("the new leader was never asked");
}

#[tokio::test]
async fn a_contact_of_another_region_is_ignored() {
    let (eu, us) = (Fake::start(1, "eu").await, Fake::start(1, "us").await);
    let gateway = Gateway::start(&[("eu", vec![us.address, eu.address])], &[]).await;
    gateway.until_available("eu").await;
    gateway.client().create(create("eu", "a"), CallOptions::default()).await.unwrap();
    assert_eq!((eu.seen().len(), us.seen().len()), (1, 0));
}

#[tokio::test]
async fn an_interrupted_stream_ends_with_an_error() {
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::for_nodes(&[&node]).await;
    node.script([Act::NotLeader(None), Act::StreamThenCut(vec![1, 2, 3])]);
    let request = WatchRequest { region: "eu".to_owned(), ..WatchRequest::default() };
    let mut stream = gateway.raw().await.watch(request).await.unwrap().into_inner();
    for revision in 1..=3 {
        assert_eq!(stream.message().await.unwrap().unwrap().revision, revision);
    }
    let error = stream.message().await.unwrap_err();
    assert_refused(&error, Code::Unavailable, reason::REGION_UNAVAILABLE);
    assert_eq!(node.seen().len(), 2, "a stream is not repeated after its first message");
}

#[tokio::test]
async fn a_stream_outlives_every_deadline() {
    ignore_pauses();
    let node = Fake::start(1, "eu").await;
    let settings = [("limits.deadline_default_ms", "200"), ("limits.deadline_max_ms", "200")];
    let gateway = Gateway::with(&[&node], &settings).await;
    node.script([Act::Stream(vec![1])]);
    let request = WatchRequest { region: "eu".to_owned(), ..WatchRequest::default() };
    let mut stream = gateway.raw().await.watch(request).await.unwrap().into_inner();
    stream.message().await.unwrap().unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(600), stream.message()).await.is_err(), "still open");
}

#[tokio::test]
async fn a_watch_of_the_client_resumes_through_the_gateway() {
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::for_nodes(&[&node]).await;
    node.script([Act::StreamThenCut(vec![1, 2]), Act::Stream(vec![3])]);
    let mut watch = gateway.client().watch(WatchRequest::default(), CallOptions::default()).unwrap();
    for revision in 1..=3 {
        assert_eq!(watch.next().await.unwrap().unwrap().revision, revision);
    }
    assert_eq!(node.seen()[1].resume_token, "2");
}

#[tokio::test]
async fn oversized_requests_are_refused_before_they_reach_a_node() {
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::for_nodes(&[&node]).await;
    for bytes in [256 * 1024, 1024 * 1024] {
        let request = CreateRequest { payload: vec![0; bytes], ..create("eu", "a") };
        let error = gateway.raw().await.create(request).await.unwrap_err();
        assert_refused(&error, Code::InvalidArgument, reason::PAYLOAD_TOO_LARGE);
    }
    assert!(node.seen().is_empty());
    // A request just under the limit is forwarded.
    let request = CreateRequest { payload: vec![0; 256 * 1024 - 20], ..create("eu", "a") };
    gateway.raw().await.create(request).await.unwrap();
}

#[tokio::test]
async fn an_unknown_or_missing_region_is_refused_with_the_known_ones() {
    let gateway =
        Gateway::start(&[("eu", vec![closed_address()]), ("us", vec![closed_address()])], &[]).await;
    let mut raw = gateway.raw().await;
    let error = raw.create(create("mars", "a")).await.unwrap_err();
    assert_refused(&error, Code::InvalidArgument, reason::UNKNOWN_REGION);
    assert!(error.message().contains("\"mars\"; available regions: eu, us"), "{error}");
    let error = raw.create(create("", "a")).await.unwrap_err();
    assert_refused(&error, Code::InvalidArgument, reason::INVALID_ARGUMENT);
    assert!(error.message().contains("region: every request must name a region"), "{error}");
}

#[tokio::test]
async fn a_write_that_exceeds_its_deadline_has_an_unknown_outcome() {
    ignore_pauses();
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::with(&[&node], &[("limits.deadline_default_ms", "300")]).await;
    node.script([Act::Hang]);
    let started = Instant::now();
    let error = gateway.raw().await.create(create("eu", "a")).await.unwrap_err();
    // Without the setting it would take 10 s.
    assert!((300..10_000).contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
    assert_refused(&error, Code::DeadlineExceeded, reason::OUTCOME_UNKNOWN);
    assert_eq!(decode(&error).metadata["request_id"], node.seen()[0].request_id());
}

#[tokio::test]
async fn too_many_requests_to_one_region_are_shed_and_the_other_is_served() {
    let (eu, us) = (Fake::start(1, "eu").await, Fake::start(1, "us").await);
    let regions = [("eu", vec![eu.address]), ("us", vec![us.address])];
    let gateway = Gateway::start(&regions, &[("limits.requests_per_region_max", "4")]).await;
    gateway.until_available("eu").await;
    gateway.until_available("us").await;
    eu.script(std::iter::repeat_n(Act::Hang, 4));
    for _ in 0..4 {
        let mut raw = gateway.raw().await;
        tokio::spawn(async move { raw.create(create("eu", "a")).await });
    }
    while eu.seen().len() < 4 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let mut raw = gateway.raw().await;
    let error = raw.create(create("eu", "a")).await.unwrap_err();
    assert_refused(&error, Code::Unavailable, reason::OVERLOADED);
    raw.create(create("us", "a")).await.unwrap();
}

#[tokio::test]
async fn large_requests_have_a_separate_limit() {
    let node = Fake::start(1, "eu").await;
    let gateway =
        Gateway::with(&[&node], &[("limits.large_requests_max", "1"), LONG_DEADLINE, LONG_RETRIES]).await;
    node.script([Act::Hang]);
    let large = || CreateRequest { payload: vec![0; 64 * 1024], ..create("eu", "large") };
    let mut raw = gateway.raw().await;
    let mut first = raw.clone();
    let held = tokio::spawn(async move { first.create(large()).await });
    while node.seen().is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let error = raw.create(large()).await.unwrap_err();
    assert_refused(&error, Code::Unavailable, reason::OVERLOADED);
    let mut long_token = Request::new(create("eu", "small"));
    long_token.metadata_mut().insert("authorization", "x".repeat(32 * 1024).parse().unwrap());
    assert_refused(&raw.create(long_token).await.unwrap_err(), Code::Unavailable, reason::OVERLOADED);
    raw.create(create("eu", "small")).await.unwrap();

    node.cut();
    held.await.unwrap().unwrap();
    raw.create(large()).await.expect("the permit is released");
}

#[tokio::test]
async fn the_node_gets_a_shorter_deadline_than_the_client_set() {
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::for_nodes(&[&node]).await;
    let mut request = Request::new(create("eu", "a"));
    request.set_timeout(Duration::from_secs(20));
    gateway.raw().await.create(request).await.unwrap();
    // Check the timeout that the node gets, which avoids a race between two timers.
    let left = node.seen()[0].metadata["grpc-timeout"].clone();
    let left: u64 = left.strip_suffix('m').unwrap().parse().unwrap();
    assert!((15_000..=19_900).contains(&left), "{left}");
}

#[tokio::test]
async fn too_many_streams_are_shed() {
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::with(&[&node], &[("limits.streams_per_region_max", "1")]).await;
    node.script(std::iter::repeat_n(Act::Stream(vec![1]), 3));
    let request = || WatchRequest { region: "eu".to_owned(), ..WatchRequest::default() };
    let mut raw = gateway.raw().await;
    let first = raw.watch(request()).await.unwrap();
    let error = raw.watch(request()).await.unwrap_err();
    assert_refused(&error, Code::Unavailable, reason::OVERLOADED);
    raw.create(create("eu", "unary calls need no place among streams")).await.unwrap();
    drop(first);
    let freed = async {
        while raw.watch(request()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(HANG_GUARD, freed).await.expect("the permit is released");
}

#[tokio::test]
async fn list_regions_reports_availability_without_a_credential() {
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::start(&[("us", vec![closed_address()]), ("eu", vec![node.address])], &[]).await;
    gateway.until_available("eu").await;
    let mut regions = RegionsClient::new(gateway.channel().await);
    let answer = regions.list_regions(ListRegionsRequest {}).await.unwrap().into_inner();
    let known: Vec<_> =
        answer.regions.iter().map(|region| (region.name.as_str(), region.available)).collect();
    assert_eq!(known, [("eu", true), ("us", false)]);
}

#[tokio::test]
async fn shutdown_reports_not_serving_ends_streams_and_drains_requests() {
    ignore_pauses();
    let node = Fake::start(1, "eu").await;
    let gateway = Gateway::for_nodes(&[&node]).await;
    let mut health = HealthClient::new(gateway.channel().await);
    let mut watch = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(watch.message().await.unwrap().unwrap().status(), ServingStatus::Serving);
    node.script([Act::Stream(vec![1]), Act::Slow(Duration::from_millis(500))]);
    let request = WatchRequest { region: "eu".to_owned(), ..WatchRequest::default() };
    let mut raw = gateway.raw().await;
    let mut stream = raw.watch(request).await.unwrap().into_inner();
    stream.message().await.unwrap().unwrap();
    let slow = tokio::spawn(async move { raw.create(create("eu", "slow")).await });
    while node.seen().len() < 2 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    gateway.shutdown.trigger();
    assert_eq!(watch.message().await.unwrap().unwrap().status(), ServingStatus::NotServing);
    drop(watch);
    let ended = stream.message().await.unwrap_err();
    assert!(ended.message().contains("shutting down"), "{ended}");
    slow.await.unwrap().unwrap();
    timeout(HANG_GUARD, gateway.running).await.unwrap().unwrap().unwrap();
    assert!(tokio::net::TcpStream::connect(gateway.address).await.is_err());
}

#[tokio::test]
async fn reflection_describes_the_details_of_errors() {
    let gateway = Gateway::start(&[("eu", vec![closed_address()])], &[]).await;
    // ServerReflectionRequest{file_containing_symbol: "google.rpc.ErrorInfo"}.
    let path = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let answer = call_raw(gateway.channel().await, path, b"\x22\x14google.rpc.ErrorInfo".to_vec()).await;
    assert!(String::from_utf8_lossy(&answer.unwrap()).contains("error_details.proto"));
}

#[tokio::test]
async fn reflection_can_be_turned_off() {
    for (setting, expected) in [("on", true), ("off", false)] {
        let settings = [("reflection", setting)];
        let gateway = Gateway::start(&[("eu", vec![closed_address()])], &settings).await;
        // ServerReflectionRequest{list_services: ""}.
        let path = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
        let answer = call_raw(gateway.channel().await, path, b"\x3a\x00".to_vec()).await;
        assert_eq!(
            answer.is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains("pi.secrets.v1")),
            expected
        );
    }
}

#[tokio::test]
async fn the_clients_error_for_a_dead_region_says_that_nothing_changed() {
    let gateway = Gateway::start(&[("eu", vec![closed_address()])], &[]).await;
    // A client that retries until its deadline may miss the last answer: an unknown outcome.
    let client = gateway.client().without_waiting_for_regions();
    let options = CallOptions { deadline: Some(HANG_GUARD), ..CallOptions::default() };
    let error = client.create(create("eu", "a"), options).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error}");
    assert!(error.to_string().ends_with("Nothing changed"), "{error}");
    let options = CallOptions { deadline: Some(Duration::from_secs(1)), ..CallOptions::default() };
    let read = gateway.client().get(GetRequest::default(), options).await;
    assert!(matches!(read, Err(Error::Unavailable { .. })));
}

#[tokio::test]
async fn a_hung_region_fails_fast_until_a_node_recovers() {
    let nodes = three("eu").await;
    let gateway = Gateway::with(&nodes.each_ref(), &[LONG_DEADLINE, LONG_RETRIES]).await;
    let mut raw = gateway.raw().await;
    nodes.iter().for_each(|node| node.freeze(true));
    let get = GetRequest { region: "eu".to_owned(), ..GetRequest::default() };
    let error = timeout(HANG_GUARD, raw.get(get)).await.unwrap().unwrap_err();
    assert_refused(&error, Code::Unavailable, reason::REGION_UNAVAILABLE);
    // The request is not sent; otherwise its outcome would be unknown.
    for _ in 0..100 {
        let error = timeout(HANG_GUARD, raw.create(create("eu", "a"))).await.unwrap().unwrap_err();
        assert_refused(&error, Code::Unavailable, reason::REGION_UNAVAILABLE);
    }

    nodes[0].freeze(false);
    for _ in 0..600 {
        if raw.create(create("eu", "b")).await.is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("the region is not served again");
}

/// Repeats a request until it is rate-limited, at most 20 times.
async fn refused<F: Future<Output = Result<(), Status>>>(what: &str, mut call: impl FnMut() -> F) -> Status {
    for _ in 0..20 {
        if let Err(error) = call().await
            && reason_of(&error).as_deref() == Some(reason::RATE_LIMITED)
        {
            return error;
        }
    }
    panic!("{what} is never refused");
}

#[tokio::test]
async fn only_unauthenticated_work_is_rate_limited_per_address() {
    let node = Fake::start(1, "eu").await;
    let settings = [("limits.public_per_address_per_s", "1"), ("limits.public_per_address_burst", "5")];
    let gateway = Gateway::with(&[&node], &settings).await;
    let channel = gateway.channel_from("127.0.0.2").await;
    let with_credential = |region: &str| {
        let mut request = Request::new(create(region, "a"));
        request.metadata_mut().insert("authorization", "Bearer x".parse().unwrap());
        request
    };
    let errors = [
        refused("ListRegions", || async {
            RegionsClient::new(channel.clone()).list_regions(ListRegionsRequest {}).await.map(drop)
        })
        .await,
        refused("health", || async {
            HealthClient::new(channel.clone()).check(HealthCheckRequest::default()).await.map(drop)
        })
        .await,
        refused("a method that is not there", || async {
            call_raw(channel.clone(), "/pi.raft.v1.Routing/GetMembers", Vec::new()).await.map(drop)
        })
        .await,
        refused("an unknown region", || async {
            SecretsClient::new(channel.clone()).create(with_credential("mars")).await.map(drop)
        })
        .await,
        refused("a request without a credential", || async {
            SecretsClient::new(channel.clone()).create(create("eu", "a")).await.map(drop)
        })
        .await,
    ];
    for error in errors {
        assert_eq!(error.code(), Code::ResourceExhausted, "{error}");
        let wait = decode(&error).retry_after.expect("a retry delay");
        assert!(!wait.is_zero() && wait <= Duration::from_secs(1), "{wait:?}");
        let text = error.message();
        assert!(
            text.contains("address 127.0.0.2 sent") && text.contains("more than 1 requests per second"),
            "{text}"
        );
    }
    let before = node.seen().len();
    for _ in 0..20 {
        SecretsClient::new(channel.clone()).create(with_credential("eu")).await.unwrap();
    }
    assert_eq!(node.seen().len() - before, 20, "requests with a credential are forwarded");
    let mut regions = RegionsClient::new(gateway.channel_from("127.0.0.3").await);
    regions.list_regions(ListRegionsRequest {}).await.expect("another address has its own rate");
}

#[tokio::test]
async fn connections_are_limited_per_address() {
    let settings = [("limits.connections_per_address_max", "2")];
    let gateway = Gateway::start(&[("eu", vec![closed_address()])], &settings).await;
    let call = async |address: &str| {
        let endpoint = Channel::from_shared(format!("http://{}", gateway.address)).unwrap();
        let endpoint = endpoint.local_address(Some(address.parse().unwrap()));
        let channel = endpoint.connect().await.map_err(|error| Status::from_error(error.into()))?;
        let mut regions = RegionsClient::new(channel);
        regions.list_regions(ListRegionsRequest {}).await.map(|_| regions)
    };
    let first = call("127.0.0.2").await.expect("the first");
    let _second = call("127.0.0.2").await.expect("the second");
    let refused = call("127.0.0.2").await.expect_err("a third connection is refused");
    assert_refused(&refused, Code::Unavailable, reason::OVERLOADED);
    assert!(
        refused.message().contains("limit of 2 connections (limits.connections_per_address_max)"),
        "{refused}"
    );
    call("127.0.0.3").await.expect("of another address");
    drop(first);
    let freed = async {
        while call("127.0.0.2").await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(HANG_GUARD, freed).await.expect("the permit is released");
}

#[tokio::test]
async fn streams_of_health_are_bounded_for_each_address() {
    let gateway = Gateway::start(&[("eu", vec![closed_address()])], &[]).await;
    let mut health = HealthClient::new(gateway.channel_from("127.0.0.2").await);
    let mut open = Vec::new();
    let error = loop {
        match health.watch(HealthCheckRequest::default()).await {
            Ok(stream) => open.push(stream),
            Err(error) => break error,
        }
        assert!(open.len() < 200, "streams are not limited");
    };
    assert_eq!(open.len(), 64);
    assert_refused(&error, Code::ResourceExhausted, reason::OVERLOADED);
    let mut elsewhere = HealthClient::new(gateway.channel_from("127.0.0.3").await);
    elsewhere.check(HealthCheckRequest::default()).await.expect("another address has its own limit");
    open.clear();
    let freed = async {
        while health.check(HealthCheckRequest::default()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(HANG_GUARD, freed).await.expect("the permits are released");
}

#[tokio::test]
async fn streams_of_health_are_unbounded_where_the_limits_per_address_are_off() {
    let settings = [("limits.connections_per_address_max", "0")];
    let gateway = Gateway::start(&[("eu", vec![closed_address()])], &settings).await;
    let mut open = Vec::new();
    for _ in 0..100 {
        let mut health = HealthClient::new(gateway.channel().await);
        open.push(health.watch(HealthCheckRequest::default()).await.unwrap());
    }
    HealthClient::new(gateway.channel().await).check(HealthCheckRequest::default()).await.unwrap();
    drop(open);
}

#[tokio::test]
async fn the_health_watch_of_an_unknown_service_reports_that_and_stays_open_until_shutdown() {
    let gateway = Gateway::start(&[("eu", vec![closed_address()])], &[]).await;
    let mut health = HealthClient::new(gateway.channel().await);
    let request = HealthCheckRequest { service: "pi.later.v1.Later".to_owned() };
    assert_eq!(health.check(request.clone()).await.unwrap_err().code(), Code::NotFound);

    let mut watch = health.watch(request).await.unwrap().into_inner();
    assert_eq!(watch.message().await.unwrap().unwrap().status(), ServingStatus::ServiceUnknown);
    timeout(Duration::from_millis(200), watch.message()).await.expect_err("the call stays open");

    gateway.shutdown.trigger();
    assert!(timeout(HANG_GUARD, watch.message()).await.unwrap().unwrap().is_none());
}
