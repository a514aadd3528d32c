//! Purges the log in the two cases in which openraft does not: at a start, and after this node has
//! stopped leading. Without them, the log could exceed `snapshot_every + keep_logs` entries.
//!
//! A purge is always safe: openraft never purges entries after the snapshot, and the store never
//! purges entries that its stored state lacks.

use std::convert::Infallible;

use crate::Group;
use crate::fatal::chain;
use crate::options::StartError;
use crate::store::Store;
use crate::types::{LogId, NodeId, Vote};

/// The index up to which the log should be purged: all of the snapshot but its last `keep_logs`.
fn due(snapshot: Option<LogId>, keep_logs: u64) -> Option<u64> {
    snapshot?.index.checked_sub(keep_logs)
}

/// Purges the log of a node that has just started.
///
/// At a start, the stored state becomes the current snapshot. openraft counts `snapshot_every` from
/// there, and purges only after it has built a snapshot itself. Without this function, each restart
/// would therefore postpone the purge.
pub(crate) async fn at_start(group: &Group, store: &dyn Store, keep_logs: u64) -> Result<(), StartError> {
    let snapshot = store.current()?.and_then(|view| view.meta().last_log_id);
    let Some(upto) = due(snapshot, keep_logs) else { return Ok(()) };

    group.trigger().purge_log(upto).await.map_err(|error| StartError::Group(chain(&error)))
}

/// Finishes a postponed purge whenever node `me` is deposed. Returns when openraft has stopped.
///
/// A leader postpones the purge of entries that it is sending. openraft retries when replication
/// advances, which never happens on a follower.
pub(crate) async fn after_leading(group: Group, me: NodeId, keep_logs: u64) -> Option<Infallible> {
    let is_mine = |vote: Vote| vote.leader_id.voted_for == me;
    // The vote changes only in elections, whereas the metrics change with every request.
    let mut votes = group.watch_vote_progress();

    loop {
        votes.wait_until(|vote| vote.is_some_and(|vote| vote.committed && is_mine(vote))).await.ok()?;
        let successor = votes.wait_until(|vote| !vote.is_some_and(is_mine)).await.ok()??;

        // The metrics are published after the vote.
        let metrics = group.wait(None).metrics(|now| now.vote >= successor, "the new vote").await.ok()?;
        if let Some(upto) = due(metrics.snapshot, keep_logs)
            && metrics.purged.is_none_or(|purged| purged.index < upto)
        {
            // One entry further, because openraft ignores a purge that it has already scheduled.
            group.trigger().purge_log(upto + 1).await.ok()?;
        }
    }
}
