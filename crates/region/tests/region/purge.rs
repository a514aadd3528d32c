//! The Raft log stays bounded, however often its node restarts.

use pi_client::CallOptions;
use pi_client::admin::{SetQuotaRequest, StatusRequest, StatusResponse};
use pi_client::secrets::GetRequest;
use pi_test_support::wait_for;

use crate::support::{Machine, Node};

const SNAPSHOT_EVERY: u64 = 20;
const KEEP_LOGS: u64 = 2;

fn shorten_log(machine: &Machine) {
    let seal = format!("provider = 'key-file'\npath = {:?}", machine.path("seal-keys"));
    machine.configure(&format!("{seal}\n[raft]\nsnapshot_every = {SNAPSHOT_EVERY}\nkeep_logs = {KEEP_LOGS}"));
}

async fn status(node: &Node) -> StatusResponse {
    node.operator.status(StatusRequest::default(), CallOptions::default()).await.unwrap()
}

/// Adds `count` entries to the log.
async fn write(node: &Node, count: u64) {
    for number in 0..count {
        let request = SetQuotaRequest {
            tenant: "acme".into(),
            secrets_max: Some(100 + u32::try_from(number).unwrap()),
            ..Default::default()
        };
        node.operator.set_quota(request, CallOptions::default()).await.unwrap();
    }
}

async fn assert_exists(node: &Node, name: &str) {
    let request = GetRequest { name: name.into(), ..Default::default() };
    node.acme.get(request, CallOptions::default()).await.unwrap();
}

#[tokio::test]
async fn restarts_do_not_postpone_the_purge_of_the_log() {
    let machine = Machine::new();
    shorten_log(&machine);
    let mut node = machine.form(None).await;
    let names = ["a", "b", "c", "d", "e"];

    // No run has enough entries for a snapshot. Dropping the node kills it.
    for name in names {
        node.create(name).await;
        write(&node, SNAPSHOT_EVERY / 3).await;
        drop(node);
        node = machine.serve(None).await;
    }

    let is_bounded = |it: &StatusResponse| it.last_log_index - it.purged_index <= SNAPSHOT_EVERY + KEEP_LOGS;
    assert!(wait_for("purge", || status(&node), is_bounded).await.purged_index > 0);
    for name in names {
        assert_exists(&node, name).await;
    }
    node.stop().await;
}

#[tokio::test]
async fn a_node_that_starts_with_a_long_log_purges_it_and_serves() {
    let machine = Machine::new();
    let node = machine.form(None).await;
    node.create("before").await;
    write(&node, 2 * SNAPSHOT_EVERY).await;
    let before = status(&node).await;
    assert_eq!(before.purged_index, 0);
    node.stop().await;

    shorten_log(&machine);
    let node = machine.serve(None).await;
    node.create("after").await;
    let after = wait_for("purge", || status(&node), |it| it.purged_index > 0).await;
    assert_eq!(after.snapshot_index - after.purged_index, KEEP_LOGS);
    assert!(after.snapshot_index >= before.applied_index, "{after:?}");

    drop(node);
    let node = machine.serve(None).await;
    for name in ["before", "after"] {
        assert_exists(&node, name).await;
    }
    node.stop().await;
}
