//! The leader's background work on the membership. It finishes interrupted changes, records the
//! members' store ids after a restore, and checks their disk space. It transfers leadership when it
//! is drained or another node is fitter.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pi_raft::Change;
use tokio::time::timeout;

use super::lead::fitter;
use super::slow::has_stalled_disk;
use crate::operations::Operations;
use crate::operations::disk::Disks;

const CHECK_EVERY: Duration = Duration::from_millis(500);
const INSPECT_EVERY: Duration = Duration::from_secs(1);
/// The minimum interval between this node's transfers to a fitter node. It keeps nodes with
/// intermittent faults from passing leadership around.
const YIELD_EVERY: Duration = Duration::from_secs(10);
/// Replaces [`YIELD_EVERY`] while this node's disk stalls, because all pulls wait meanwhile.
const YIELD_STALLED_EVERY: Duration = Duration::from_secs(1);
const CHECK_DISKS_EVERY: Duration = Duration::from_millis(200);
/// A joint consensus that lasts this long was abandoned. Until it ends, every commit needs a
/// majority of both voter sets.
const SETTLE_AFTER: Duration = Duration::from_secs(5);
/// The timeout of the membership changes in this file.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Never returns. Failures are logged and retried.
pub async fn run(node: Arc<Operations>, hands_over: fn() -> bool) -> anyhow::Result<()> {
    tokio::join!(inspect(&node, hands_over), maintain(&node));
    Ok(())
}

/// While this node leads, checks all nodes' disk space and whether another node should lead.
async fn inspect(node: &Operations, hands_over: fn() -> bool) {
    let mut disks = Disks::default();
    let mut was_hindered = false;
    let mut yielded_at: Option<Instant> = None;
    let mut logged = String::new();
    loop {
        let mut is_hindered = false;
        if node.core.leads() {
            let seen = node.inspect_patiently().await;
            disks.update(&seen, &node.local.disk);
            is_hindered = seen.penalty(seen.me) > 0;
            let rested = |pause| yielded_at.is_none_or(|at| at.elapsed() >= pause);
            let is_due = if seen.stalls_alone(seen.me) {
                rested(YIELD_STALLED_EVERY)
            } else {
                // Require two consecutive findings: a node that just started may still be opening
                // the region's seed.
                was_hindered && rested(YIELD_EVERY)
            };
            if let Some(to) = fitter(&seen).filter(|_| is_due && hands_over()) {
                yielded_at = Some(Instant::now());
                log_once(node.yield_to(to, &seen).await.map_err(|failure| failure.to_string()), &mut logged);
            }
        } else {
            disks.forget(&node.local.disk);
            node.core.refused().clear();
        }
        was_hindered = is_hindered;
        _ = timeout(INSPECT_EVERY, disk_stalls(node)).await;
    }
}

/// Resolves when one of this node's disks stalls, after a short pause at the earliest.
async fn disk_stalls(node: &Operations) {
    loop {
        tokio::time::sleep(CHECK_DISKS_EVERY).await;
        if has_stalled_disk(&node.speed()) {
            return;
        }
    }
}

/// While this node leads, acts on a drain, finishes abandoned changes and records store ids.
async fn maintain(node: &Operations) {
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
            done = done.and(settle(node, &mut unsettled).await).and(node.record_stores().await);
            log_once(done, &mut logged);
        }
        _ = timeout(CHECK_EVERY, drained.changed()).await;
    }
}

/// Logs a failure only if it differs from the previous one, because every iteration repeats it.
pub(super) fn log_once(done: Result<(), String>, logged: &mut String) {
    let cause = done.err().unwrap_or_default();
    if !cause.is_empty() && cause != *logged {
        tracing::warn!(cause, "cannot update the region's membership or leadership; retrying");
    }
    *logged = cause;
}

/// Finishes an abandoned joint consensus. `seen` is its log index and when this node first saw it.
async fn settle(node: &Operations, seen: &mut Option<(u64, Instant)>) -> Result<(), String> {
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
    settled.map_err(|error| format!("cannot finish an interrupted membership change: {error}"))?;
    tracing::info!("finished an interrupted membership change");
    Ok(())
}
