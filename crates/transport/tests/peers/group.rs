//! Tests a group over real sockets: elections, replication and partitions.

use std::time::Duration;

use crate::support::{self, Group};
use pi_raft::{Options, Timing};
use pi_test_support::proxy::State;
use pi_test_support::{ignore_pauses, until};

/// No election timeout expires, however slow the machine is.
fn steady() -> Options {
    let timing = Timing { election_min_ms: 60_000, election_max_ms: 90_000, ..Timing::default() };
    Options { timing, ..Options::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_elects_replicates_and_agrees() {
    let group = Group::start(Options::default()).await;
    for number in 0..200 {
        group.write(number, None).await;
    }
    for node in [2, 3] {
        group.same_state(node, 1).await;
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writes_are_replicated() {
    let group = Group::start(steady()).await;
    let leader = group.leader(None).await;
    let replica = &group.nodes[&leader].replica;
    let writes = (0..2_000).map(|number| {
        replica.propose(support::set_quota(number), tokio::time::Instant::now() + Duration::from_secs(60))
    });
    for outcome in futures::future::join_all(writes).await {
        outcome.unwrap();
    }
    for node in [1, 2, 3] {
        group.same_state(node, leader).await;
    }
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_catches_up_by_snapshot_during_writes() {
    let options = Options { snapshot_every: 100, keep_logs: 10, ..Options::default() };
    let group = Group::start(options).await;
    group.write(0, None).await;
    let leader = group.leader(None).await;
    let behind = if leader == 3 { 2 } else { 3 };
    let status = |id: u64| group.nodes[&id].replica.status().unwrap();

    group.isolate(behind, State::Broken);
    let before = status(behind).last_log_index;
    for number in 1..400 {
        group.write(number, Some(behind)).await;
    }
    let leader = group.leader(Some(behind)).await;
    until("a log purged beyond the follower", async || status(leader).purged_index > before).await;

    group.isolate(behind, State::Open);
    for number in 400..600 {
        group.write(number, None).await;
    }
    group.same_state(behind, leader).await;
    assert!(status(behind).snapshot_index > before, "it must have come by snapshot: {:?}", status(behind));
    group.stop().await;
}

/// Runs for both kinds of partition: a broken link fails immediately, a stalled one by timeouts.
async fn rejoins_without_an_election(state: State) {
    let group = Group::start(Options::default()).await;
    group.write(0, None).await;
    let leader = group.leader(None).await;
    let isolated = if leader == 3 { 2 } else { 3 };
    let term = |id: u64| group.nodes[&id].replica.status().unwrap().members.term;
    let before = term(leader);

    group.isolate(isolated, state);
    // Several election timeouts. Without Pre-Vote, each would raise the isolated node's term.
    tokio::time::sleep(Duration::from_secs(4)).await;
    group.write(1, Some(isolated)).await;
    assert_eq!(term(isolated), before, "an isolated node must not raise its term");

    group.isolate(isolated, State::Open);
    group.write(2, None).await;
    group.same_state(isolated, leader).await;
    assert_eq!(group.leader(None).await, leader, "the rejoining node must not depose the leader");
    assert_eq!(term(leader), before);
    group.stop().await;
}

#[tokio::test]
async fn a_follower_with_broken_links_rejoins_without_an_election() {
    ignore_pauses();
    rejoins_without_an_election(State::Broken).await;
}

#[tokio::test]
async fn a_follower_with_stalled_links_rejoins_without_an_election() {
    ignore_pauses();
    rejoins_without_an_election(State::Stalled).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_leader_is_replaced_and_follows_when_it_returns() {
    let group = Group::start(Options::default()).await;
    group.write(0, None).await;
    let old = group.leader(None).await;
    group.isolate(old, State::Stalled);
    group.write(1, Some(old)).await;
    let new = group.leader(Some(old)).await;
    assert_ne!(new, old);
    group.isolate(old, State::Open);
    group.same_state(old, new).await;
    group.stop().await;
}

#[tokio::test]
async fn leadership_can_be_handed_over() {
    ignore_pauses();
    let group = Group::start(Options::default()).await;
    group.write(0, None).await;
    let old = group.leader(None).await;
    let new = if old == 3 { 2 } else { 3 };
    group.nodes[&old].replica.transfer_leader(new).await.unwrap();
    until("the new leader", async || group.nodes[&new].replica.status().unwrap().role.as_str() == "leader")
        .await;
    group.write(1, Some(old)).await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_does_not_wait_for_open_peer_streams() {
    let mut group = Group::start(Options::default()).await;
    group.write(0, None).await;
    let leader = group.leader(None).await;
    let follower = if leader == 3 { 2 } else { 3 };
    let node = group.nodes.remove(&follower).unwrap();
    tokio::time::timeout(Duration::from_secs(30), node.stop()).await.expect("it must not wait for its peers");
    group.stop().await;
}

#[tokio::test]
async fn a_follower_that_the_leader_cannot_reach_does_not_depose_it() {
    ignore_pauses();
    let group = Group::start(Options::default()).await;
    group.write(0, None).await;
    let leader = group.leader(None).await;
    let isolated = if leader == 3 { 2 } else { 3 };
    let term = |id: u64| group.nodes[&id].replica.status().unwrap().members.term;
    let before = term(leader);
    // The follower can still request votes, but the others have a leader and refuse.
    group.link(leader, isolated).set(State::Stalled);
    tokio::time::sleep(Duration::from_secs(3)).await;
    group.write(1, Some(isolated)).await;
    assert_eq!((group.leader(None).await, term(leader), term(isolated)), (leader, before, before));
    group.link(leader, isolated).set(State::Open);
    group.same_state(isolated, leader).await;
    group.stop().await;
}

/// Pins a side effect that campaigns rely on: a leader transfer ends a follower's lease.
///
/// One thread, so that no standby heartbeat arrives after the leader's death. A follower would then
/// wait for its election timeout.
#[tokio::test]
async fn a_dead_leader_is_replaced_before_its_lease_expires() {
    ignore_pauses();
    let mut group = Group::start(steady()).await;
    group.write(0, None).await;
    let old = group.leader(None).await;
    // A write needs only one follower. The other cannot probe before it knows the leader's address.
    for node in [1, 2, 3] {
        group.same_state(node, old).await;
    }

    group.nodes.remove(&old).unwrap().stop().await;
    // Waits at most 20 s, far less than the election timeout.
    let new = group.leader(None).await;
    assert_ne!(new, old);
    group.write(1, None).await;
    group.stop().await;
}

#[tokio::test]
async fn a_wrongly_suspected_leader_is_not_deposed() {
    ignore_pauses();
    let mut group = Group::start(Options::default()).await;
    group.write(0, None).await;
    let leader = group.leader(None).await;
    let followers: Vec<_> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
    let term = |group: &Group| group.nodes[&leader].replica.status().unwrap().members.term;
    let before = term(&group);
    // The leader's port refuses connections, and its links to the followers break in turn.
    group.nodes.get_mut(&leader).unwrap().close().await;
    for number in 1..20 {
        let mistaken = followers[usize::try_from(number).unwrap() % followers.len()];
        group.link(leader, mistaken).set(State::Broken);
        tokio::time::sleep(Duration::from_millis(20)).await;
        group.link(leader, mistaken).set(State::Open);
        group.write(number, None).await;
        group.same_state(mistaken, leader).await;
    }
    assert_eq!((group.leader(None).await, term(&group)), (leader, before));
    group.stop().await;
}
