//! Tests retries, request ids and errors against a fake node with scripted failures.

use std::time::Duration;

use pi_client::{CallOptions, Client, Error, Link, explain};
use pi_proto::problem::{Kind, Problem};
use pi_proto::reason;
use pi_proto::secrets::v1::{AccessImageRequest, CreateRequest, GetRequest, WatchRequest};
use pi_proto::status::Details;
use pi_test_support::ignore_pauses;
use pi_test_support::node::{Act, Fake};
use pi_test_support::proxy::closed_address;
use tokio::io::AsyncWriteExt as _;
use tonic::Code;

use crate::support::{DEADLINE, client_of, named, signing_client, within};

#[tokio::test]
async fn calls_carry_metadata_and_only_mutations_a_request_id() {
    let node = Fake::start(1, "eu").await;
    let client = client_of(&[node.address]);
    client.create(named("a"), CallOptions::default()).await.unwrap();
    client
        .get(GetRequest { name: "a".to_owned(), ..GetRequest::default() }, CallOptions::default())
        .await
        .unwrap();
    let [create, get] = &node.seen()[..] else { panic!("two calls") };
    assert_eq!((create.region.as_str(), create.name.as_str()), ("eu", "a"));
    assert_eq!(create.metadata["authorization"], "Bearer insecure:acme");
    assert!(create.metadata.contains_key("grpc-timeout"));
    assert!(create.request_id().parse::<pi_types::RequestId>().is_ok(), "{create:?}");
    assert_eq!(get.request_id(), "");
}

#[tokio::test]
async fn region_precedence_is_request_then_options_then_client() {
    let node = Fake::start(1, "eu").await;
    let client = client_of(&[node.address]);
    let options = CallOptions { region: Some("options".parse().unwrap()), ..CallOptions::default() };
    client.create(named("a"), options.clone()).await.unwrap();
    client.create(CreateRequest { region: "request".to_owned(), ..named("b") }, options).await.unwrap();
    let regions: Vec<_> = node.seen().into_iter().map(|seen| seen.region).collect();
    assert_eq!(regions, ["options", "request"]);

    let without_region = Client::builder().endpoints(vec![node.address.to_string()]).insecure_plaintext();
    let without_region = without_region.connect_lazy().unwrap();
    let error = without_region.create(named("a"), CallOptions::default()).await.unwrap_err();
    assert!(matches!(error, Error::Invalid { .. }) && error.to_string().contains("no region"), "{error}");
}

#[tokio::test]
async fn retries_of_a_mutation_share_one_request_id() {
    let node = Fake::start(1, "eu").await;
    node.script([Act::NotLeader(None), Act::ApplyThenCut, Act::Cut]);
    client_of(&[node.address]).create(named("a"), CallOptions::default()).await.unwrap();
    let seen = node.seen();
    assert_eq!(seen.len(), 4, "{seen:?}");
    assert!(seen.iter().all(|call| call.request_id() == seen[0].request_id()), "{seen:?}");
    assert_eq!(node.applied(), [seen[0].request_id()], "done exactly once");
}

#[tokio::test]
async fn access_image_is_retried_like_any_read() {
    let node = Fake::start(1, "eu").await;
    node.script([Act::NotLeader(None), Act::Cut]);
    let request = AccessImageRequest { image: "127.0.0.1:5000/app".to_owned(), ..Default::default() };
    client_of(&[node.address]).access_image(request, CallOptions::default()).await.unwrap();
    let seen = node.seen();
    assert_eq!(seen.len(), 3, "{seen:?}");
    assert!(
        seen.iter().all(|call| call.method == "access_image" && call.request_id().is_empty()),
        "{seen:?}"
    );
}

#[tokio::test]
async fn a_refusal_is_not_retried_and_keeps_its_details() {
    let node = Fake::start(1, "eu").await;
    node.script([Act::Refuse(Code::AlreadyExists, reason::SECRET_EXISTS)]);
    let error = client_of(&[node.address]).create(named("a"), CallOptions::default()).await.unwrap_err();
    assert_eq!((error.code(), error.reason()), (Code::AlreadyExists, Some(reason::SECRET_EXISTS)));
    assert!(!error.retryable() && error.to_string() == "refused by the fake", "{error}");
    assert_eq!(node.seen().len(), 1);
}

#[tokio::test]
async fn a_rate_limited_call_is_retried() {
    let node = Fake::start(1, "eu").await;
    node.script([Act::Refuse(Code::ResourceExhausted, reason::RATE_LIMITED)]);
    client_of(&[node.address]).create(named("a"), CallOptions::default()).await.unwrap();
    assert_eq!(node.seen().len(), 2);
}

#[tokio::test]
async fn an_unanswered_mutation_is_unknown_and_names_its_id() {
    let node = Fake::start(1, "eu").await;
    node.script([Act::Hang]);
    let client = client_of(&[node.address]);
    // The fake never answers, so only the call's own deadline can end it before the guard.
    let call = tokio::time::timeout(DEADLINE / 2, client.create(named("a"), within(2_000)));
    let error = call.await.expect("the deadline ends the call").unwrap_err();
    let Error::Unknown { request_id, .. } = &error else { panic!("{error}") };
    assert_eq!(node.seen()[0].request_id(), request_id.to_string());
    assert!(error.to_string().contains(&request_id.to_string()), "{error}");
    // A retry with the id from the error completes the mutation.
    let again = CallOptions { request_id: Some(*request_id), ..CallOptions::default() };
    client.create(named("a"), again).await.unwrap();
    assert_eq!(node.applied(), [request_id.to_string()]);
}

/// The error of a create whose attempts get these statuses. The last one allows no further retry.
async fn create_failing_with(first: Kind, last: Details) -> Error {
    let node = Fake::start(1, "eu").await;
    let first = Problem::from(first).into_details().retry_after(Duration::ZERO);
    node.script([Act::Fail(first.build()), Act::Fail(last.retry_after(DEADLINE).build())]);
    client_of(&[node.address]).create(named("a"), CallOptions::default()).await.unwrap_err()
}

#[tokio::test]
async fn an_unknown_outcome_does_not_claim_that_nothing_changed() {
    let down = Problem::in_region("eu", Kind::RegionUnreachable("x".into())).into_details();
    assert_eq!(down.message, "region eu is unavailable: x; nothing changed, try again");
    let error = create_failing_with(Kind::CommitNotSeen(()), down).await;
    assert!(
        error.to_string().contains("unknown: region eu is unavailable: x. The change may or may not"),
        "{error}"
    );

    for kind in [
        Kind::RegionUnreachable("x".into()),
        Kind::RegionTimedOut("x".into()),
        Kind::RequestIncomplete(()),
        Kind::LeaderUnreachable(()),
        Kind::NoLeader(()),
        Kind::TooManyProposals(()),
        Kind::TooLateToPropose(()),
        Kind::SecretContended(Default::default()),
        Kind::RateLimited(Default::default()),
        Kind::SealUnavailable(()),
        Kind::StorageFull(Default::default()),
        Kind::RequestLate(Default::default()),
    ] {
        let typed = Problem::in_region("eu", kind).into_details();
        assert!(typed.message.to_lowercase().contains("nothing"), "{typed:?}");
        let of_older_server = Details { problem: None, ..typed.clone() };
        for last in [typed, of_older_server] {
            let error = create_failing_with(Kind::CommitNotSeen(()), last).await;
            let texts = format!("{error}\n{}", explain::text(&error, None)).to_lowercase();
            assert!(matches!(error, Error::Unknown { .. }) && !texts.contains("nothing"), "{texts}");
        }
    }
}

#[tokio::test]
async fn an_unknown_outcome_that_a_server_reports_stays_unknown() {
    let typed = Problem::in_region("eu", Kind::ChangeUnanswered("x".into())).into_details();
    for code in [Code::Unavailable, Code::DeadlineExceeded] {
        // The error adds its own advice, so it takes only the cause from a typed problem.
        for (problem, expected) in [(typed.problem.clone(), "x"), (None, typed.message.as_str())] {
            let error =
                create_failing_with(Kind::NoLeader(()), Details { code, problem, ..typed.clone() }).await;
            assert!(matches!(&error, Error::Unknown { cause, .. } if cause == expected), "{error}");
        }
    }
}

#[tokio::test]
async fn a_refusal_before_the_id_lookup_leaves_a_mutation_unknown() {
    let node = Fake::start(1, "eu").await;
    let client = client_of(&[node.address]);
    for (name, code, reason) in [
        ("a", Code::PermissionDenied, reason::PERMISSION_DENIED),
        ("b", Code::InvalidArgument, reason::UNKNOWN_REGION),
        ("c", Code::InvalidArgument, reason::WRONG_REGION),
        ("d", Code::Unimplemented, reason::UNKNOWN_METHOD),
        ("e", Code::FailedPrecondition, reason::UPGRADE_NOT_FINAL),
        ("f", Code::DataLoss, reason::PAYLOAD_UNREADABLE),
        ("g", Code::FailedPrecondition, "REASON_OF_A_LATER_VERSION"),
    ] {
        node.script([Act::ApplyThenCut, Act::Refuse(code, reason), Act::Cut, Act::Refuse(code, reason)]);
        let mutation = client.create(named(name), CallOptions::default()).await;
        assert!(matches!(mutation, Err(Error::Unknown { .. })), "{reason}: {mutation:?}");
        let read = client.get(GetRequest::default(), CallOptions::default()).await;
        assert!(matches!(read, Err(Error::Refused(_))), "{reason}: {read:?}");
    }
}

#[tokio::test]
async fn a_server_that_answers_plaintext_with_a_tls_alert_is_not_retried() {
    const TLS_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 50];
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = client_of(&[listener.local_addr().unwrap()]);
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            _ = socket.readable().await;
            _ = socket.write_all(&TLS_ALERT).await;
            _ = tokio::io::copy(&mut socket, &mut tokio::io::sink()).await;
        }
    });
    let error = client.get(GetRequest::default(), CallOptions::default()).await.unwrap_err();
    let text = explain::text(&error, None);
    assert!(text.contains("expects TLS: remove --insecure-plaintext") && !error.retryable(), "{text}");
}

#[tokio::test]
async fn a_read_that_was_not_answered_is_unavailable_not_unknown() {
    let node = Fake::start(1, "eu").await;
    node.script([Act::Hang]);
    let error = client_of(&[node.address]).get(GetRequest::default(), within(200)).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error}");
}

#[tokio::test]
async fn only_a_client_with_another_region_gives_up_on_a_down_one() {
    let node = Fake::start(1, "eu").await;
    let client = client_of(&[node.address]);
    let down = || Act::Refuse(Code::Unavailable, reason::REGION_UNAVAILABLE);

    node.script([down(), down()]);
    let error = client.without_waiting_for_regions().create(named("a"), within(60_000)).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable(_)), "{error}");

    node.script([down(), down(), down()]);
    client.create(named("a"), CallOptions::default()).await.unwrap();
}

#[tokio::test]
async fn a_refused_connection_is_unavailable_not_unknown() {
    let client = client_of(&[closed_address()]);
    let error = client.create(named("a"), within(2_000)).await.unwrap_err();
    let Error::Unavailable(ended) = &error else { panic!("{error}") };
    assert!(ended.attempts > 1 && ended.cause.contains("refused"), "{error}");
    assert!(ended.unreached.is_some() && error.retryable(), "{error}");
}

#[tokio::test]
async fn another_gateway_is_tried_when_one_is_down() {
    let node = Fake::start(1, "eu").await;
    let client = client_of(&[closed_address(), node.address]);
    for turn in 0..4 {
        client.create(named(&turn.to_string()), CallOptions::default()).await.unwrap();
    }
    assert_eq!(node.seen().len(), 4);
}

#[tokio::test]
async fn a_foreign_error_is_retried_only_with_a_transport_code() {
    let node = Fake::start(1, "eu").await;
    node.script([Act::Foreign(Code::Internal), Act::Foreign(Code::Unimplemented)]);
    let error =
        client_of(&[node.address]).get(GetRequest::default(), CallOptions::default()).await.unwrap_err();
    assert_eq!((error.code(), node.seen().len()), (Code::Unimplemented, 2));
}

#[tokio::test]
async fn a_request_that_is_too_large_is_not_sent() {
    let node = Fake::start(1, "eu").await;
    let request = CreateRequest { payload: vec![0; 256 * 1024], ..named("a") };
    let error = client_of(&[node.address]).create(request, CallOptions::default()).await.unwrap_err();
    assert!(matches!(error, Error::Invalid { .. }) && error.to_string().contains("262144"), "{error}");
    assert!(node.seen().is_empty());
}

#[tokio::test]
async fn a_watch_resumes_after_the_last_answer_and_reports_lost_history() {
    let node = Fake::start(1, "eu").await;
    node.script([
        Act::StreamThenCut(vec![3, 4]),
        Act::NotLeader(None),
        Act::Stream(vec![5]),
        Act::Refuse(Code::OutOfRange, reason::WATCH_TOO_OLD),
    ]);
    let mut watch =
        client_of(&[node.address]).watch(WatchRequest::default(), CallOptions::default()).unwrap();
    for revision in [3, 4, 5] {
        assert_eq!(watch.next().await.unwrap().unwrap().revision, revision);
    }
    assert_eq!(watch.resume_token(), "5");
    node.cut();
    let error = watch.next().await.unwrap().unwrap_err();
    assert_eq!((error.code(), error.reason()), (Code::OutOfRange, Some(reason::WATCH_TOO_OLD)));
    assert!(watch.next().await.is_none());
    let tokens: Vec<_> = node.seen().into_iter().map(|seen| seen.resume_token).collect();
    assert_eq!(tokens, ["", "4", "4", "5"]);
}

#[tokio::test]
async fn a_watch_reports_a_timeout_and_can_continue() {
    ignore_pauses();
    let node = Fake::start(1, "eu").await;
    node.script([Act::Stream(vec![1]), Act::Hang, Act::Stream(vec![2])]);
    let mut watch = client_of(&[node.address]).watch(WatchRequest::default(), within(2_000)).unwrap();
    assert_eq!(watch.next().await.unwrap().unwrap().revision, 1);
    node.cut();
    assert!(matches!(watch.next().await, Some(Err(Error::Unavailable { .. }))));
    assert_eq!(watch.next().await.unwrap().unwrap().revision, 2);
}

#[tokio::test]
async fn a_waiting_watch_reports_disconnects_and_reconnects() {
    let node = Fake::start(1, "eu").await;
    let no_leader = || Act::NotLeader(None);
    node.script([Act::Stream(vec![1]), no_leader(), no_leader(), no_leader(), Act::Stream(vec![2])]);
    let mut watch =
        client_of(&[node.address]).watch(WatchRequest::default(), CallOptions::default()).unwrap();
    let mut link = watch.link();
    assert!(matches!(&*link.borrow(), Link::Down(_)), "not connected yet");
    watch.next().await.unwrap().unwrap();
    assert_eq!(*link.borrow(), Link::Up);
    let waiting = tokio::spawn(async move { watch.next().await.unwrap().unwrap().revision });
    node.cut();
    link.wait_for(|link| *link == Link::Down("not the leader".to_owned())).await.unwrap();
    link.wait_for(|link| *link == Link::Up).await.unwrap();
    assert_eq!(waiting.await.unwrap(), 2);
}

#[tokio::test]
async fn tokens_are_signed_per_region_and_reused() {
    let node = Fake::start(1, "eu").await;
    let (client, accepts) = signing_client(node.address);
    for region in ["eu", "us", "eu"] {
        let request = CreateRequest { region: region.to_owned(), ..named("a") };
        client.create(request, CallOptions::default()).await.unwrap();
    }
    let sent: Vec<_> = node.seen().into_iter().map(|seen| seen.metadata["authorization"].clone()).collect();
    assert!(accepts("eu", &sent[0]) && accepts("us", &sent[1]));
    assert!(!accepts("us", &sent[0]) && !accepts("eu", &sent[1]));
    assert_eq!(sent[0], sent[2], "signed once");
}

#[tokio::test]
async fn a_watch_is_signed_for_its_region() {
    let node = Fake::start(1, "eu").await;
    let (client, accepts) = signing_client(node.address);
    node.script([Act::Stream(vec![1])]);
    let request = WatchRequest { region: "eu".to_owned(), ..WatchRequest::default() };
    client.watch(request, CallOptions::default()).unwrap().next().await.unwrap().unwrap();
    assert!(accepts("eu", &node.seen()[0].metadata["authorization"]));
}

#[tokio::test]
async fn an_invalid_region_is_refused_before_sending() {
    let node = Fake::start(1, "eu").await;
    let (client, _) = signing_client(node.address);
    let request = CreateRequest { region: "A_B".to_owned(), ..named("a") };
    let error = client.create(request, CallOptions::default()).await.unwrap_err();
    assert!(matches!(error, Error::Invalid { .. }) && error.to_string().contains("A_B"), "{error}");
    assert!(node.seen().is_empty());
}

#[tokio::test]
async fn a_token_that_was_not_accepted_is_not_sent_again() {
    let node = Fake::start(1, "eu").await;
    let (client, _) = signing_client(node.address);
    node.script([Act::Refuse(Code::Unauthenticated, reason::UNAUTHENTICATED)]);
    let request = || CreateRequest { region: "eu".to_owned(), ..named("a") };
    client.create(request(), CallOptions::default()).await.unwrap_err();
    // Token times are whole seconds, so signing again within a second gives an identical token.
    tokio::time::sleep(Duration::from_millis(1_000)).await;
    client.create(request(), CallOptions::default()).await.unwrap();
    let sent: Vec<_> = node.seen().into_iter().map(|seen| seen.metadata["authorization"].clone()).collect();
    assert_ne!(sent[0], sent[1]);
}
