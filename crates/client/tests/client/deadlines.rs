//! Tests that the last attempt before a call's deadline does not erase a known cause.

use std::time::Duration;

use pi_client::Error;
use pi_proto::problem::{Kind, Problem};
use pi_proto::reason;
use pi_proto::secrets::v1::GetRequest;
use pi_test_support::ignore_pauses;
use pi_test_support::node::{Act, Fake};
use pi_types::phrases::{NO_CHANGE, NO_CHANGE_BY_ATTEMPT, NO_CHANGE_CLAUSE};
use tonic::Status;

use crate::support::{DEADLINE, client_of, named, within};

fn refusal(kind: Kind, retry_after: Duration) -> Status {
    Problem::in_region("eu", kind).into_details().retry_after(retry_after).build()
}

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

#[track_caller]
fn assert_unchanged(error: &Error, expected: &str) {
    assert!(matches!(error, Error::Unavailable(_)), "{error}");
    assert_eq!(error.reason(), Some(expected), "{error}");
}

#[tokio::test]
async fn a_gateways_timeout_does_not_replace_an_earlier_cause() {
    ignore_pauses();
    // A gateway's deadline is 100 ms before the client's. It then reports one of these two.
    for timeout in [Kind::LeaderUnreachable(()), Kind::RegionTimedOut("no response".into())] {
        let gateway = Fake::start(1, "eu").await;
        let empty = refusal(Kind::NotBootstrapped(()), Duration::ZERO);
        gateway.script([Act::Fail(empty), Act::FailAfter(ms(890), refusal(timeout, DEADLINE))]);

        let client = client_of(&[gateway.address]);
        let error = client.get(GetRequest::default(), within(1_000)).await.unwrap_err();
        assert_unchanged(&error, reason::NOT_BOOTSTRAPPED);
    }
}

#[tokio::test]
async fn a_cause_that_arrives_in_time_replaces_an_earlier_one() {
    ignore_pauses();
    let gateway = Fake::start(1, "eu").await;
    let empty = refusal(Kind::NotBootstrapped(()), Duration::ZERO);
    gateway.script([Act::Fail(empty), Act::Fail(refusal(Kind::LeaderUnreachable(()), DEADLINE))]);

    let error = client_of(&[gateway.address]).get(GetRequest::default(), within(30_000)).await.unwrap_err();
    assert_unchanged(&error, reason::NO_LEADER);
}

#[tokio::test]
async fn a_refused_change_is_not_retried_without_time_for_an_answer() {
    ignore_pauses();
    for gateway_count in [1, 2] {
        let gateways = [Fake::start(1, "eu").await, Fake::start(2, "eu").await];
        for gateway in &gateways {
            gateway.script([Act::FailAfter(ms(1_700), refusal(Kind::NoLeader(()), ms(1))), Act::Hang]);
        }

        let addresses = gateways.each_ref().map(|gateway| gateway.address);
        let client = client_of(&addresses[..gateway_count]);
        let error = client.create(named("a"), within(2_000)).await.unwrap_err();
        assert_unchanged(&error, reason::NO_LEADER);
        assert_eq!(gateways.iter().map(|gateway| gateway.seen().len()).sum::<usize>(), 1);
    }
}

#[tokio::test]
async fn a_change_whose_retry_is_unanswered_has_an_unknown_outcome() {
    ignore_pauses();
    let unanswered = refusal(Kind::ChangeUnanswered("no response".into()), DEADLINE);
    for last in [Act::Hang, Act::FailAfter(ms(890), unanswered)] {
        let gateway = Fake::start(1, "eu").await;
        gateway.script([Act::Fail(refusal(Kind::NoLeader(()), Duration::ZERO)), last]);

        let error = client_of(&[gateway.address]).create(named("a"), within(1_000)).await.unwrap_err();
        assert!(matches!(error, Error::Unknown { .. }), "{error}");
        let claims = [NO_CHANGE, NO_CHANGE_BY_ATTEMPT, NO_CHANGE_CLAUSE];
        assert!(!claims.iter().any(|claim| error.to_string().contains(claim)), "{error}");
    }
}
