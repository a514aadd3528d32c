//! The leader's background work on the membership. It finishes interrupted changes, records the
//! members' store ids after a restore, and checks their disk space. It transfers leadership when it
//! is drained or another node would serve better.

use std::sync::Arc;
use std::time::Duration;

use pi_health::leadership::HandOvers;
use pi_raft::Change;
use pi_transport::StatusDetail;
use tokio::time::{Instant, sleep, timeout};

use crate::operations::Operations;
use crate::operations::disk::Disks;

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// A joint consensus that lasts this long was abandoned. Until it ends, every commit needs a
/// majority of both voter sets.
const SETTLE_AFTER: Duration = Duration::from_secs(5);
/// The timeout of the membership changes in this file.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Never returns. Failures are logged and retried.
pub(crate) async fn run(node: Arc<Operations>, hands_over: fn() -> bool) -> anyhow::Result<()> {
    tokio::join!(inspect(&node, hands_over), maintain(&node));
    Ok(())
}

/// While this node leads, checks all nodes' disk space and whether another node should lead.
async fn inspect(node: &Operations, hands_over: fn() -> bool) {
    let mut disks = Disks::default();
    let mut hand_overs = HandOvers::default();
    let limit = node.core.replica().elections().timing().delay_max();
    loop {
        sleep(CHECK_EVERY).await;
        if !node.core.leads() {
            disks.forget(&node.local.disk);
            node.core.refused().clear();
            hand_overs.follow();
            continue;
        }

        let seen = node.collect(StatusDetail::Brief, limit).await;
        disks.update(&seen, &node.local.disk);

        let health = seen.health();
        if hands_over()
            && let Some(to) = hand_overs.decide(&health, Instant::now())
        {
            let why = health.describe_defects(health.me);
            tracing::warn!(to, why, "transferring leadership to a healthier node");
            if node.hand_over(to).await.is_err() {
                tracing::warn!(to, "this node has not heard of a new leader in time");
            }
            hand_overs.ended(&health, Instant::now());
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
    let deadline = (Instant::now() + SETTLE_TIMEOUT).into_std();
    let settled = node.core.replica().change_members(Change::Settle, at, deadline).await;
    settled.map_err(|error| format!("cannot finish an interrupted membership change: {error}"))?;
    tracing::info!("finished an interrupted membership change");
    Ok(())
}
