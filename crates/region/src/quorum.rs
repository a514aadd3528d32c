//! How many failures a region survives: arithmetic over its sets of voters, of which there are two during a change.

use std::collections::BTreeSet;

use pi_raft::NodeId;

/// What a region can still lose, or lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Strength {
    /// How many of those who are there may fail, whichever they are, and the rest still decides.
    pub tolerance: usize,
    /// How many must come back before anything is decided; 0 when enough are there.
    pub missing: usize,
}

impl Strength {
    /// Of voters of whom `up` are there. Each set needs a majority of its own.
    pub fn of(sets: &[BTreeSet<NodeId>], up: &BTreeSet<NodeId>) -> Self {
        let counts = || sets.iter().map(|set| (set.intersection(up).count(), majority(set.len())));
        Self {
            tolerance: counts().map(|(up, needed)| up.saturating_sub(needed)).min().unwrap_or_default(),
            missing: counts().map(|(up, needed)| needed.saturating_sub(up)).max().unwrap_or_default(),
        }
    }
}

/// How many of so many voters decide.
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sets of voters, who is up, and tolerance and missing.
    type Row<'a> = (&'a [&'a [NodeId]], &'a [NodeId], (usize, usize));

    #[test]
    fn a_region_survives_what_leaves_a_majority_of_each_set() {
        let table: [Row<'_>; 11] = [
            (&[], &[], (0, 0)),
            (&[&[1]], &[1], (0, 0)),
            (&[&[1, 2, 3]], &[1, 2, 3], (1, 0)),
            (&[&[1, 2, 3]], &[1, 3], (0, 0)),
            (&[&[1, 2, 3]], &[3], (0, 1)),
            (&[&[1, 2, 3]], &[4, 5], (0, 2)),
            (&[&[1, 2, 3, 4]], &[1, 2, 3, 4], (1, 0)),
            (&[&[1, 2, 3, 4, 5]], &[1, 2, 3, 4, 5], (2, 0)),
            // Half-way from three to two of them and another one.
            (&[&[1, 2, 3], &[1, 2, 4]], &[1, 2, 4], (0, 0)),
            (&[&[1, 2, 3], &[1, 2, 4]], &[1, 2, 3, 4], (1, 0)),
            (&[&[1, 2, 3], &[1, 4, 5]], &[1, 2, 3], (0, 1)),
        ];
        for (sets, up, (tolerance, missing)) in table {
            let of: Vec<BTreeSet<NodeId>> = sets.iter().map(|set| set.iter().copied().collect()).collect();
            let found = Strength::of(&of, &up.iter().copied().collect());
            assert_eq!(found, Strength { tolerance, missing }, "{sets:?}, {up:?} are up");
        }
    }
}
