//! Who leads next, and handing leadership over without an election.
//!
//! While openraft hands over, nobody serves: it refuses writes from the moment it begins, whether its choice lives or not. So the
//! voters are asked first, and one is chosen that answers, has caught up and is not about to be stopped itself.

use std::time::{Duration, Instant};

use pi_raft::store::Store;
use pi_raft::{NodeId, ReadError};

use super::plan::Refusal;
use super::{CAUGHT_UP, Inspection};
use crate::Result;
use crate::operations::Operations;

/// How long the chosen one may take to lead; then the others have elected somebody, or will.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How often it is looked whether it does.
const CHECK_EVERY: Duration = Duration::from_millis(5);
/// How long giving up leadership takes at most.
pub const HANDING_OVER_MAX: Duration = super::ASK_TIMEOUT.saturating_add(HAND_OVER_TIMEOUT);

/// Who should lead instead of the node that asks: the wanted one, if it can; else the voter against which least speaks
/// ([`super::fitness`]), and among equals the one with the longest log.
pub fn successor(seen: &Inspection, wanted: Option<NodeId>) -> Result<NodeId, Refusal> {
    let refuse = |why: String| Err(Refusal::NotReady(why));
    let Some(wanted) = wanted else {
        let others = seen.answering().filter(|(id, status)| {
            *id != seen.me && seen.votes(*id) && !status.drained && seen.behind(*id) <= Some(CAUGHT_UP)
        });
        let best = others
            .min_by_key(|(id, status)| (seen.burden(*id), std::cmp::Reverse(status.last_log_index), *id));
        let why = "no other voter answers, has caught up and is not drained; see `pi cluster status`";
        return best.map_or_else(|| refuse(why.to_owned()), |(id, _)| Ok(id));
    };
    if !seen.votes(wanted) {
        return refuse(format!("node {wanted} has no vote in this region; see `pi cluster status`"));
    }
    match (seen.status(wanted), seen.behind(wanted)) {
        (None, _) | (_, None) => refuse(format!("node {wanted} does not answer: {}", seen.silence(wanted))),
        (Some(status), _) if status.drained => {
            refuse(format!("node {wanted} is drained; restart or undrain it, or choose another one"))
        }
        (_, Some(behind)) if behind > CAUGHT_UP => {
            refuse(format!("node {wanted} lacks {behind} log entries; ask again when it has caught up"))
        }
        _ if seen.burden(wanted) > seen.burden(seen.me) => refuse(format!(
            "node {wanted} would serve worse than node {} does: {}; see `pi cluster status`",
            seen.me,
            seen.against(wanted).unwrap_or_default()
        )),
        _ => Ok(wanted),
    }
}

impl<S: Store> Operations<S> {
    /// Hands leadership to `to`, which was found fit, and waits until somebody else leads. Returns who does.
    /// Fails if no node does in time. This node has then stopped leading anyway.
    pub async fn hand_over(&self, to: NodeId) -> Result<NodeId> {
        self.core.replica().transfer_leader(to).await?;
        let leader = self.await_other_leader(Instant::now() + HAND_OVER_TIMEOUT).await;
        let leader = leader.ok_or(ReadError::NotLeader { leader: None })?;
        tracing::info!(wanted = to, leader, "leadership was handed over");
        Ok(leader)
    }

    pub(super) async fn await_other_leader(&self, deadline: Instant) -> Option<NodeId> {
        loop {
            match self.core.replica().leader() {
                Some(leader) if leader != self.core.node_id() => return Some(leader),
                _ if Instant::now() >= deadline => return None,
                _ => tokio::time::sleep(CHECK_EVERY).await,
            }
        }
    }

    /// Gives up leadership if there is a node that serves users better ([`super::fitness`]).
    pub async fn give_way(&self, seen: &Inspection) -> Result<()> {
        let me = self.core.node_id();
        match successor(seen, None) {
            Ok(to) if seen.burden(to) < seen.burden(me) => {
                let why = seen.against(me).unwrap_or_default();
                tracing::warn!(to, why, "another node leads, which serves users better");
                self.hand_over(to).await.map(drop)
            }
            // It stays, and serves what it can.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Gives up leadership, if this node has it, to whoever is best.
    /// If this fails, the others elect a leader once this node has stopped.
    pub async fn stop_leading(&self) -> Result<()> {
        let members = self.core.replica().members();
        // The only voter has nobody to give it to.
        if members.leader == Some(self.core.node_id()) && members.voters.len() > 1 {
            self.hand_over(successor(&self.inspect().await, None)?).await?;
        }
        Ok(())
    }
}
