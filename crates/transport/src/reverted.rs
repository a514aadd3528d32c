//! The followers that have lost entries which they had acknowledged to this leader, as after their
//! machine was reverted to a snapshot.
//!
//! A heartbeat names the last entry that its follower has acknowledged, so a conflict there proves
//! the loss. openraft would resend the following entries forever, without a pause. The follower may
//! also have forgotten a vote. So it is treated as unreachable: it gets no entries and no snapshot,
//! and confirms no read. Heartbeats continue, and show when its original disk is back.

use std::collections::BTreeMap;

use openraft::raft::{AppendError, AppendResult};
use parking_lot::Mutex;
use pi_raft::types::{NodeId, TypeConfig, Vote};

use crate::error::Error;

/// The term in which each follower was found to be reverted. The finding ends with that term,
/// because a new leader knows of no earlier acknowledgement.
#[derive(Debug, Default)]
pub(crate) struct Reverted(Mutex<BTreeMap<NodeId, u64>>);

impl Reverted {
    /// Records a follower's answer to a heartbeat of `leader`. Fails if it shows a loss.
    pub(crate) fn observe(
        &self,
        follower: NodeId,
        leader: &Vote,
        answer: &AppendResult<TypeConfig>,
    ) -> Result<(), Error> {
        let term = leader.leader_id.term;
        match answer {
            Err(AppendError::Conflict { log_id, .. }) => {
                if self.0.lock().insert(follower, term) != Some(term) {
                    let error = Error::Reverted(follower);
                    tracing::error!(missing_entry = log_id.index, "{error}. See `pi cluster status`");
                }
                return Err(Error::Reverted(follower));
            }
            Ok(Some(_)) => _ = self.0.lock().remove(&follower),
            Ok(None) | Err(AppendError::HigherVote(_)) => {}
        }
        Ok(())
    }

    /// Fails if `leader` must send no data to the follower.
    pub(crate) fn check(&self, follower: NodeId, leader: &Vote) -> Result<(), Error> {
        let is_reverted = self.0.lock().get(&follower) == Some(&leader.leader_id.term);
        if is_reverted { Err(Error::Reverted(follower)) } else { Ok(()) }
    }

    pub(crate) fn in_term(&self, term: u64) -> Vec<NodeId> {
        self.0.lock().iter().filter(|(_, found_in)| **found_in == term).map(|(id, _)| *id).collect()
    }
}
