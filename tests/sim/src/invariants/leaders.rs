//! Invariant: each term has at most one leader.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use pi_raft::store::Store as _;

use super::Node;

/// The leader of each term, according to committed votes.
#[derive(Default)]
pub struct Leaders(BTreeMap<u64, u64>);

impl Leaders {
    pub(super) fn verify(&mut self, nodes: &[Node]) -> Result<()> {
        for node in nodes {
            let Some(vote) = node.live.read_vote()?.filter(|vote| vote.committed) else { continue };
            let (term, leader) = (vote.leader_id.term, vote.leader_id.voted_for);
            let known = *self.0.entry(term).or_insert(leader);
            ensure!(known == leader, "in term {term} both {known} and {leader} led");
        }
        Ok(())
    }

    pub(super) fn of(&self, term: u64) -> Option<u64> {
        self.0.get(&term).copied()
    }

    pub(super) fn terms(&self) -> usize {
        self.0.len()
    }
}
