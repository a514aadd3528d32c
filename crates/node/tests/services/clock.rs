//! Regions in which the leader or a majority of nodes has a wrong clock.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use pi_proto::admin::v1::{BootstrapRequest, ListCredentialsRequest};
use pi_runtime::time::now_ms;

use crate::harness::*;

const HOUR_MS: i64 = 3_600_000;

/// Starts three nodes and returns them with their operator. The first one leads and uses `clock`.
async fn led_by(clock: fn() -> i64) -> (Vec<Harness>, Holder) {
    let operator = Holder::new();
    let mut nodes = vec![Harness::pristine_with_clock(1, clock, 300, &operator).await];
    for id in 2..=3 {
        // A long election timeout keeps the leader in place on a busy machine.
        nodes.push(Harness::pristine_with_clock(id, now_ms, 10_000, &operator).await);
    }
    let members = nodes.iter().map(|node| node.member.clone()).collect();
    let request = BootstrapRequest { region: REGION.into(), members };
    nodes[0].admin().bootstrap(crate::harness::operator(request)).await.unwrap();
    (nodes, operator)
}

/// Asserts that a caller with a correct clock can authenticate and write, and gets correct times.
async fn assert_serves(node: &Harness, operator: &Holder, name: &str) {
    retry("know its operator", || {
        let request = ListCredentialsRequest { region: REGION.into(), ..Default::default() };
        let (mut credentials, request) = (node.credentials(), operator.sign(request));
        async move { credentials.list_credentials(request).await }
    })
    .await;
    let create = || with_id(&new_id(), tenant("acme", create_request(name)));
    let created = retry("create", || async { node.secrets().create(create()).await }).await.into_inner();
    let off_ms = created.secret.unwrap().create_time_ms - now_ms();
    assert!(off_ms.abs() < HOUR_MS / 2, "created {off_ms} ms from now");
}

/// A leader proposes seeds and the first operator right after startup. These commands must not
/// advance the log's time, or the next leader would refuse all changes for an hour.
#[tokio::test]
async fn a_wrong_leader_clock_affects_neither_callers_nor_the_log() {
    let wrong: [fn() -> i64; 2] = [|| now_ms() + HOUR_MS, || now_ms() - HOUR_MS];
    for clock in wrong {
        let (mut nodes, operator) = led_by(clock).await;
        assert_serves(&nodes[0], &operator, "a").await;
        // A stopping leader transfers its leadership.
        nodes.remove(0).stop().await.unwrap();
        let mut next = None;
        for _ in 0..800 {
            for node in &nodes {
                if node.secrets().list(tenant("acme", list_request())).await.is_ok() {
                    next = Some(node);
                }
            }
            if next.is_some() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert_serves(next.expect("a leader within 40 s"), &operator, "b").await;
    }
}

/// How far the clocks of most nodes are ahead.
static MOST_AHEAD_MS: AtomicI64 = AtomicI64::new(0);

/// The region's time follows the majority, so callers with correct clocks are refused. The region's
/// own commands must not prolong this after the clocks are corrected.
#[tokio::test]
async fn writes_resume_once_a_majority_of_clocks_is_corrected() {
    let clock = || now_ms() + MOST_AHEAD_MS.load(Ordering::Relaxed);
    let operator = Holder::new();
    let mut nodes = vec![Harness::pristine_with_clock(1, now_ms, 10_000, &operator).await];
    for id in 2..=3 {
        nodes.push(
            Harness::pristine_with_clock(id, clock, if id == 2 { 300 } else { 10_000 }, &operator).await,
        );
    }
    let members = nodes.iter().map(|node| node.member.clone()).collect();
    let request = BootstrapRequest { region: REGION.into(), members };
    nodes[1].admin().bootstrap(crate::harness::operator(request)).await.unwrap();
    assert_serves(&nodes[1], &operator, "before").await;

    MOST_AHEAD_MS.store(24 * HOUR_MS, Ordering::Relaxed);
    let create = |name: &str| with_id(&new_id(), tenant("acme", create_request(name)));
    let refused = loop {
        match nodes[1].secrets().create(create("meanwhile")).await {
            Err(status) if pi_proto::status::decode(&status).reason.as_deref() == Some("REQUEST_TOO_OLD") => {
                break status;
            }
            _ => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    };
    assert!(refused.message().contains("Nothing was changed; the clocks of the nodes"), "{refused:?}");
    // Let audit anchoring and seed maintenance run with the wrong time.
    tokio::time::sleep(Duration::from_secs(2)).await;

    MOST_AHEAD_MS.store(0, Ordering::Relaxed);
    // A region that kept the wrong time would refuse all attempts for a day.
    let accepted = async {
        while nodes[1].secrets().create(create("after")).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    within_ticks(3_000, accepted).await;
}
