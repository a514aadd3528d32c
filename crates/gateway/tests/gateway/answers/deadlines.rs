//! Tests the last attempt before a deadline. It must not erase a cause that the gateway knows, and
//! a change that a node may have executed must keep its unknown outcome.

use std::time::Duration;

use pi_proto::reason;
use pi_test_support::ignore_pauses;
use tonic::Code;

use super::{Node, Part, create, gateway, is, kind, nodes, not_proposed};
use crate::support::get;

const ONE_SECOND: (&str, &str) = ("limits.deadline_default_ms", "1000");

/// An answer that takes `delay_ms`, as from a distant node.
fn after(delay_ms: u64, answer: Vec<Part>) -> Vec<Part> {
    [vec![Part::Wait(Duration::from_millis(delay_ms))], answer].concat()
}

fn empty() -> Vec<Part> {
    not_proposed(reason::NOT_BOOTSTRAPPED, None)
}

#[tokio::test]
async fn a_read_keeps_a_nodes_refusal_if_the_deadline_ends_its_retry() {
    ignore_pauses();
    let [node] = nodes().await;
    let mut raw = gateway(std::slice::from_ref(&node), &[ONE_SECOND]).await;

    node.script([empty(), vec![Part::Hang]]);
    let error = raw.get(get()).await.unwrap_err();
    assert_eq!(kind(&error), is(Code::Unavailable, reason::NOT_BOOTSTRAPPED));
    assert_eq!(node.seen().len(), 2);
}

#[tokio::test]
async fn a_redirect_does_not_explain_why_the_leader_leaves_a_read_unanswered() {
    ignore_pauses();
    let all: [Node; 2] = nodes().await;
    let mut raw = gateway(&all, &[ONE_SECOND]).await;

    // The node names itself, so that the gateway stays with it.
    all[0].script([not_proposed(reason::NO_LEADER, Some(1)), vec![Part::Hang]]);
    let error = raw.get(get()).await.unwrap_err();
    assert_eq!(kind(&error), is(Code::DeadlineExceeded, reason::REGION_UNAVAILABLE));
}

#[tokio::test]
async fn a_refused_change_is_not_retried_without_time_for_an_answer() {
    ignore_pauses();
    for (refusal, expected) in [
        (empty(), reason::NOT_BOOTSTRAPPED),
        (not_proposed(reason::NO_LEADER, None), reason::NO_LEADER),
        (not_proposed(reason::NO_LEADER, Some(2)), reason::NO_LEADER),
    ] {
        let all: [Node; 3] = nodes().await;
        let mut raw = gateway(&all, &[ONE_SECOND]).await;
        for node in &all {
            node.script(vec![after(600, refusal.clone()); 2]);
        }

        let error = raw.create(create()).await.unwrap_err();
        assert_eq!(kind(&error), is(Code::Unavailable, expected));
        assert_eq!(all.map(|node| node.seen().len()), [1, 0, 0]);
    }
}

#[tokio::test]
async fn a_change_whose_retry_is_unanswered_has_an_unknown_outcome() {
    ignore_pauses();
    let [node] = nodes().await;
    let mut raw = gateway(std::slice::from_ref(&node), &[ONE_SECOND]).await;

    node.script([empty(), vec![Part::Hang]]);
    let error = raw.create(create()).await.unwrap_err();
    assert_eq!(kind(&error), is(Code::DeadlineExceeded, reason::OUTCOME_UNKNOWN));
}

#[tokio::test]
async fn a_change_whose_outcome_is_already_unknown_is_retried_until_the_deadline() {
    ignore_pauses();
    let [node] = nodes().await;
    let mut raw = gateway(std::slice::from_ref(&node), &[("limits.deadline_default_ms", "1500")]).await;

    node.script([vec![Part::Reset], after(600, empty())]);
    raw.create(create()).await.unwrap();
    assert_eq!(node.seen().len(), 3);
}
