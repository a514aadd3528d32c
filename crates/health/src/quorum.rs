//! Computes how many failures a region tolerates. During joint consensus it has two voter sets.

use std::collections::BTreeSet;

use pi_raft::NodeId;

/// How far a region is from losing or regaining its majority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuorumState {
    /// How many more voters, in any combination, may fail without losing the majority.
    pub tolerance: usize,
    /// How many voters must return to restore the majority. 0 if there is one.
    pub missing: usize,
}

impl QuorumState {
    /// Each of the voter sets needs its own majority among the nodes in `up`.
    pub fn of(sets: &[BTreeSet<NodeId>], up: &BTreeSet<NodeId>) -> Self {
        let counts = || sets.iter().map(|set| (set.intersection(up).count(), majority(set.len())));
        Self {
            tolerance: counts().map(|(up, needed)| up.saturating_sub(needed)).min().unwrap_or_default(),
            missing: counts().map(|(up, needed)| needed.saturating_sub(up)).max().unwrap_or_default(),
        }
    }
}

/// The smallest number that is more than half of `voters`.
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The voter sets, the nodes that are up, and the expected `(tolerance, missing)`.
    type Row<'a> = (&'a [&'a [NodeId]], &'a [NodeId], (usize, usize));

    #[test]
    fn each_voter_set_needs_its_own_majority() {
        let table: [Row<'_>; 11] = [
            (&[], &[], (0, 0)),
            (&[&[1]], &[1], (0, 0)),
            (&[&[1, 2, 3]], &[1, 2, 3], (1, 0)),
            (&[&[1, 2, 3]], &[1, 3], (0, 0)),
            (&[&[1, 2, 3]], &[3], (0, 1)),
            (&[&[1, 2, 3]], &[4, 5], (0, 2)),
            (&[&[1, 2, 3, 4]], &[1, 2, 3, 4], (1, 0)),
            (&[&[1, 2, 3, 4, 5]], &[1, 2, 3, 4, 5], (2, 0)),
            // Joint consensus while node 4 replaces node 3.
            (&[&[1, 2, 3], &[1, 2, 4]], &[1, 2, 4], (0, 0)),
            (&[&[1, 2, 3], &[1, 2, 4]], &[1, 2, 3, 4], (1, 0)),
            (&[&[1, 2, 3], &[1, 4, 5]], &[1, 2, 3], (0, 1)),
        ];
        for (sets, up, (tolerance, missing)) in table {
            let of: Vec<BTreeSet<NodeId>> = sets.iter().map(|set| set.iter().copied().collect()).collect();
            let found = QuorumState::of(&of, &up.iter().copied().collect());
            assert_eq!(found, QuorumState { tolerance, missing }, "{sets:?}, {up:?} are up");
        }
    }
}
