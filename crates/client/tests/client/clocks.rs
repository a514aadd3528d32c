//! Tests how a client reacts when a region, or a gateway that lies, reports another time.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pi_client::{CallOptions, Error};
use pi_proto::problem::{Kind, Problem, Skew, TokenTime};
use pi_proto::reason;
use pi_proto::secrets::v1::CreateRequest;
use pi_runtime::time::now_ms;
use pi_test_support::node::{Act, Fake, Seen};
use pi_types::RequestId;

use crate::support::{client_of, named, signing_client};

fn refusal(kind: Kind) -> Act {
    Act::Fail(Problem::in_region("eu", kind).into_details().build())
}

/// Refuses a token, and reports a time that is this far from the real one.
fn region_ahead_by(seconds: i64) -> Act {
    let region_time_ms = Some(now_ms() + seconds * 1_000);
    refusal(Kind::TokenTime(TokenTime { region_time_ms, stamp: Some("s".into()), ..TokenTime::default() }))
}

fn skew(skew_ms: i64) -> Skew {
    Skew { skew_ms, ..Skew::default() }
}

fn create() -> CreateRequest {
    CreateRequest { region: "eu".to_owned(), ..named("a") }
}

/// How many whole minutes the token is dated back, and whether it has a stamp.
fn token(seen: &Seen) -> (i64, bool) {
    let claims = seen.metadata["authorization"].split('.').nth(1).unwrap();
    let claims = String::from_utf8(URL_SAFE_NO_PAD.decode(claims).unwrap()).unwrap();
    let issued_s: i64 = claims.split("\"iat\":").nth(1).unwrap()[..10].parse().unwrap();
    ((now_ms() / 1_000 - issued_s + 2).div_euclid(60), claims.contains("stamp"))
}

#[tokio::test]
async fn a_reported_time_dates_tokens_back_but_never_ahead() {
    for (act, expected) in [(region_ahead_by(-600), (10, false)), (region_ahead_by(600), (0, true))] {
        let node = Fake::start(1, "eu").await;
        let (client, _) = signing_client(node.address);
        node.script([act]);
        client.create(create(), CallOptions::default()).await.unwrap();
        client.create(create(), CallOptions::default()).await.unwrap();
        assert_eq!(node.seen().iter().map(token).collect::<Vec<_>>(), [(0, false), expected, expected]);
    }
}

#[tokio::test]
async fn a_larger_or_endless_difference_is_reported() {
    for (seconds, requests) in [(3_600, 1), (-3_600, 1), (600, 4)] {
        let node = Fake::start(1, "eu").await;
        node.script(vec![region_ahead_by(seconds); 10]);
        let error =
            signing_client(node.address).0.create(create(), CallOptions::default()).await.unwrap_err();
        assert_eq!((error.reason(), node.seen().len()), (Some(reason::UNAUTHENTICATED), requests));
    }
}

#[tokio::test]
async fn a_request_id_with_a_refused_time_is_replaced_by_one_with_the_regions_time() {
    for (kind, minutes) in
        [(Kind::RequestFromFuture(skew(600_000)), -10), (Kind::RequestLate(skew(610_000)), 10)]
    {
        let node = Fake::start(1, "eu").await;
        node.script([refusal(kind)]);
        client_of(&[node.address]).create(create(), CallOptions::default()).await.unwrap();
        let times: Vec<_> =
            node.seen().iter().map(|it| it.request_id().parse::<RequestId>().unwrap().time_ms()).collect();
        assert_eq!((times[1] - times[0] + 1_000).div_euclid(60_000), minutes);
    }
}

#[tokio::test]
async fn a_request_id_is_kept_if_the_caller_chose_it_or_an_attempt_was_lost() {
    let node = Fake::start(1, "eu").await;
    let client = client_of(&[node.address]);
    let from_future = || refusal(Kind::RequestFromFuture(skew(70_000)));

    node.script([from_future()]);
    let own = CallOptions { request_id: Some(pi_client::new_request_id()), ..CallOptions::default() };
    assert!(client.create(create(), own).await.unwrap_err().needs_new_request_id());

    node.script([Act::Cut, from_future()]);
    let error = client.create(create(), CallOptions::default()).await.unwrap_err();
    assert!(matches!(error, Error::Unknown { .. }) && !error.needs_new_request_id(), "{error}");
    assert!(node.applied().is_empty());
}
