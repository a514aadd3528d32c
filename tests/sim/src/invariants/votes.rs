//! Invariant: a saved vote survives any crash. Otherwise a node could vote twice in one term.

use std::cmp::Ordering;

use anyhow::{Result, ensure};
use pi_raft::store::Store as _;

use super::Node;

pub(super) fn verify(nodes: &[Node]) -> Result<()> {
    for node in nodes {
        let Some(saved) = node.vote else { continue };
        let now = node.live.read_vote()?;
        let is_kept = now.and_then(|vote| vote.partial_cmp(&saved)).is_some_and(Ordering::is_ge);
        let shown = now.map_or_else(|| "none".to_owned(), |vote| vote.to_string());
        ensure!(is_kept, "node {} had saved vote {saved}, and has {shown}", node.id);
    }
    Ok(())
}
