//! Tests that a reload of the configuration finds a region wherever a restart would, and does not
//! lose a working one.
//!
//! `Gateway::reload` sets the contacts. A restore gives a region a new Raft *group*, usually with a
//! greater id, while nodes of the old group may still answer. On a `Fake` node, `join` sets the
//! group's id, `lead` sets the members and the leader (0 for none), and `wipe` clears all three.
//! `seen` lists the requests that it got from clients.

use pi_test_support::node::Fake;
use pi_test_support::until;

use crate::support::{Gateway, QUICK_SILENCE, get};

/// Starts a node that is the only member and the leader of the Raft group with the id `group`.
async fn leader(id: u64, group: u8) -> Fake {
    let node = Fake::start(id, "eu").await;
    node.join(group);
    node
}

/// Starts a node that belongs to no group, like one with a new disk.
async fn empty(id: u64) -> Fake {
    let node = Fake::start(id, "eu").await;
    node.wipe();
    node
}

async fn until_served_by(gateway: &Gateway, node: &Fake) {
    let before = node.seen().len();
    let is_served = async || gateway.raw().await.get(get()).await.is_ok() && node.seen().len() > before;
    until("the node gets a request", is_served).await;
}

/// Returns when the gateway has processed several further answers of `node`.
async fn until_polled(node: &Fake) {
    let before = node.polled_from().len();
    until("the node is polled", async || node.polled_from().len() >= before + 4).await;
}

#[tokio::test]
async fn a_reload_finds_the_region_although_an_empty_node_answers() {
    let (current, empty) = (leader(1, 5).await, empty(2).await);
    let gateway = Gateway::start(&[("eu", vec![empty.address])], &[]).await;
    until_polled(&empty).await;

    gateway.reload(&[&current, &empty]);
    gateway.until_available("eu").await;
}

#[tokio::test]
async fn a_reload_replaces_the_contacts_of_a_region_that_is_not_formed() {
    let (wrong, right) = (empty(1).await, empty(2).await);
    let gateway = Gateway::start(&[("eu", vec![wrong.address])], &[]).await;

    gateway.reload(&[&right]);
    until_polled(&right).await;
    for _ in 0..2 {
        until_served_by(&gateway, &right).await;
    }
    assert!(wrong.seen().is_empty());
}

#[tokio::test]
async fn a_reload_finds_the_region_although_a_removed_member_answers() {
    let (removed, current) = (leader(1, 5).await, leader(2, 5).await);
    let gateway = Gateway::for_nodes(&[&removed]).await;
    removed.lead(&[&removed], 0);
    // The gateway believes the member list with the highest index, and each `lead` raises a node's
    // index by one. Two calls put `current` ahead of `removed`.
    (0..2).for_each(|_| current.lead(&[&current], 2));

    gateway.reload(&[&removed, &current]);
    until_served_by(&gateway, &current).await;
}

#[tokio::test]
async fn changed_contacts_lead_to_another_group_and_back() {
    let (first, second) = (leader(1, 5).await, leader(1, 9).await);
    let gateway = Gateway::for_nodes(&[&first]).await;

    for node in [&second, &first, &second] {
        gateway.reload(&[node]);
        until_served_by(&gateway, node).await;
    }
}

#[tokio::test]
async fn contacts_without_data_do_not_replace_a_working_region() {
    let (current, empty) = (leader(1, 5).await, empty(2).await);
    let gateway = Gateway::with(&[&current], &[("nodes.silent_after_ms", "60000")]).await;

    gateway.reload(&[&empty]);
    until_polled(&empty).await;
    gateway.raw().await.get(get()).await.unwrap();
    assert!(empty.seen().is_empty());
}

#[tokio::test]
async fn a_reload_with_the_same_contacts_does_not_lead_to_old_data() {
    let (current, old) = (leader(1, 9).await, empty(2).await);
    let gateway = Gateway::with(&[&current, &old], &[QUICK_SILENCE]).await;
    old.join(5);
    old.lead(&[&old], 2);
    current.wipe();
    until("the region is lost", async || gateway.raw().await.get(get()).await.is_err()).await;

    gateway.reload(&[&old, &current]);
    until_polled(&old).await;
    gateway.raw().await.get(get()).await.unwrap_err();
}
