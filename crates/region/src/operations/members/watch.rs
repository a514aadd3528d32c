//! What a leader does about the members by itself: it ends a change that was interrupted half-way, notes the stores of members that a
//! restored region was founded with, judges how much room there is on all disks, and gives up leadership once it is drained or another
//! node serves users better.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pi_raft::store::Store;
use pi_raft::{Change, Member, StoreId};
use tokio::time::timeout;

use crate::operations::Operations;
use crate::operations::disk::Disks;

/// How often a node looks.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// How often a leader asks the others how they are.
const INSPECT_EVERY: Duration = Duration::from_secs(1);
/// How long a node that gave way keeps leadership at least when it gets it again: nodes that are hindered in turn must not pass it
/// around.
const GIVE_WAY_EVERY: Duration = Duration::from_secs(10);
/// A change of voters that lasts so long was left by whoever began it. Until it ends, two sets of voters need a majority each.
const SETTLE_AFTER: Duration = Duration::from_secs(5);
/// How long ending it may take.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Never returns. Failures are logged and retried.
pub async fn run<S: Store>(node: Arc<Operations<S>>) -> anyhow::Result<()> {
    tokio::join!(inspect(&node), maintain(&node));
    Ok(())
}

/// Looks at all nodes while this one leads: how much room their disks have, and whether another one should lead.
async fn inspect<S: Store>(node: &Operations<S>) {
    let mut disks = Disks::default();
    let mut was_hindered = false;
    let mut gave_way: Option<Instant> = None;
    let mut logged = String::new();
    loop {
        let mut is_hindered = false;
        if node.core.leads() {
            let seen = node.inspect().await;
            disks.judge(&seen, &node.local.disk);
            is_hindered = seen.burden(node.core.node_id()) > 0;
            // A node that just started may not have opened the region's seed yet: a second look tells.
            if is_hindered && was_hindered && gave_way.is_none_or(|at| at.elapsed() >= GIVE_WAY_EVERY) {
                gave_way = Some(Instant::now());
                log_once(node.give_way(&seen).await.map_err(|failure| failure.to_string()), &mut logged);
            }
        } else {
            disks.forget(&node.local.disk);
            node.core.refused().clear();
        }
        was_hindered = is_hindered;
        tokio::time::sleep(INSPECT_EVERY).await;
    }
}

/// Ends what was left half-way, and notes what was not known, while this node leads.
async fn maintain<S: Store>(node: &Operations<S>) {
    let mut drained = node.drained.subscribe();
    let mut unsettled = None;
    let mut logged = String::new();
    loop {
        let is_drained = *drained.borrow_and_update();
        if node.core.leads() {
            let mut done = Ok(());
            if is_drained {
                done = node.stop_leading().await.map_err(|failure| failure.to_string());
            }
            done = done.and(settle(node, &mut unsettled).await).and(record_store_ids(node).await);
            log_once(done, &mut logged);
        }
        _ = timeout(CHECK_EVERY, drained.changed()).await;
    }
}

/// Each failure once, until it is another one: it comes again with every look.
pub(super) fn log_once(done: Result<(), String>, logged: &mut String) {
    let cause = done.err().unwrap_or_default();
    if !cause.is_empty() && cause != *logged {
        tracing::warn!(cause, "the region's members are not as they should be; trying on");
    }
    *logged = cause;
}

/// Notes members' stores that nobody knew when the group was founded: without that, one could come back with an empty disk and vote.
async fn record_store_ids<S: Store>(node: &Operations<S>) -> Result<(), String> {
    let members = node.core.replica().members();
    let unknown = members.nodes.iter().filter(|(_, member)| member.store == StoreId::UNKNOWN);
    for (id, member) in unknown.filter(|_| node.core.replica().store().id() != StoreId::UNKNOWN) {
        let store = match node.network.identify(*id, member).await {
            Ok(answer) if answer.store != StoreId::UNKNOWN => answer.store,
            // It may not have been started yet.
            Ok(_) | Err(_) => continue,
        };
        let change = Change::Update(*id, Member { store, ..member.clone() });
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        let noted = node.core.replica().change_members(change, members.membership_index, deadline).await;
        // With the next one the members are others: the next look goes on.
        return noted.map_err(|error| format!("the store of node {id} is not noted: {error}"));
    }
    Ok(())
}

/// Ends a change of voters that lasts. `seen`: the membership entry that began one, and since when it is known.
async fn settle<S: Store>(node: &Operations<S>, seen: &mut Option<(u64, Instant)>) -> Result<(), String> {
    let members = node.core.replica().members();
    if members.voter_sets.len() < 2 {
        *seen = None;
        return Ok(());
    }
    let at = members.membership_index;
    let since = seen.filter(|(before, _)| *before == at).map_or_else(Instant::now, |(_, since)| since);
    *seen = Some((at, since));
    if since.elapsed() < SETTLE_AFTER {
        return Ok(());
    }
    let settled =
        node.core.replica().change_members(Change::Settle, at, Instant::now() + SETTLE_TIMEOUT).await;
    settled.map_err(|error| format!("a change of members was interrupted: {error}"))?;
    tracing::info!("a change of members that was interrupted is ended");
    Ok(())
}
