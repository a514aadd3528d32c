//! Invariant: replicas are equal at equal log indexes, and finally converge to a valid state.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use pi_raft::store::Store as _;
use pi_state::{Header, check};

use super::Node;

/// The state's digest by the index of the last applied entry.
#[derive(Default)]
pub struct Replicas(BTreeMap<u64, (u64, [u8; 16])>);

impl Replicas {
    pub(super) fn verify(&mut self, nodes: &[Node]) -> Result<()> {
        for node in nodes {
            let Some(applied) = node.live.applied()?.0 else { continue };
            let digest = Header::read(&*node.live.reader())?.digest;
            let (other, known) = *self.0.entry(applied.index).or_insert((node.id, digest));
            ensure!(
                known == digest,
                "nodes {other} and {} both applied entry {} and are not the same",
                node.id,
                applied.index
            );
        }
        Ok(())
    }
}

/// Whether all nodes have the same applied position and digest.
///
/// # Errors
/// A state cannot be read.
pub fn converged(nodes: &[Node]) -> Result<bool> {
    let mut applied = Vec::new();
    for node in nodes {
        applied.push((node.live.applied()?.0, Header::read(&*node.live.reader())?.digest));
    }
    Ok(applied.windows(2).all(|pair| pair[0] == pair[1]))
}

/// Checks each node's whole state against the state machine's invariants.
///
/// # Errors
/// The first violation.
pub fn check_states(nodes: &[Node]) -> Result<()> {
    for node in nodes {
        check::check(&*node.live.reader()).with_context(|| format!("the state of node {}", node.id))?;
    }
    Ok(())
}
