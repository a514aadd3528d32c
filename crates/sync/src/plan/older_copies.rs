//! Infers the installation of a copy that a sync of 0.2.0 or 0.3.0 wrote, and that records none.
//! `step` decides what happens to the copy.

use super::{Facts, GROUP, Observed, Ownership, Plan};

impl Plan<'_> {
    /// Infers which Raft group wrote a copy that does not record it, from the other `secrets` of
    /// its namespace, and notes the result in `facts`.
    ///
    /// Compatibility with 0.3.0: it recorded no group, and kept all its copies equal to one region.
    /// If a group has the secret of one such copy, the others are from that group too. For example,
    /// the copies `app` and `ci` record no group, and the region lists only the uid of `app`. Then
    /// it also had `ci`, whose copy may be deleted.
    ///
    /// Compatibility with 0.2.0: its copies do not record their tenant either. The region lists
    /// only the secrets of the sync's tenant, so the same match shows that they belong to that
    /// tenant.
    ///
    /// The result is remembered, because rewriting `app` adds a group to it, after which it proves
    /// nothing about `ci`.
    pub(crate) fn infer_group<'f>(
        &self,
        observed: &Observed,
        mut secrets: impl Iterator<Item = &'f Observed>,
        facts: &mut Facts,
    ) {
        if !self.is_copy(observed) || observed.mark(GROUP).is_some() {
            return;
        }
        let entry = self.inference_for(observed);
        if facts.inferred_groups.contains(&entry) {
            return;
        }

        let ownership = self.ownership(observed);
        let is_proof = |other: &Observed| {
            self.is_listed(other) && other.mark(GROUP).is_none() && self.ownership(other) == ownership
        };
        if secrets.any(is_proof) {
            facts.inferred_groups.insert(entry);
        }
    }

    /// Whether [`Self::infer_group`] has shown that a copy without a recorded group is from the
    /// group that answers.
    pub(super) fn has_inferred_group(&self, observed: &Observed, facts: &Facts) -> bool {
        observed.is_written_by_sync
            && self.restores_of(observed) == self.listing.restores
            && facts.inferred_groups.contains(&self.inference_for(observed))
    }

    /// The entry of [`Facts::inferred_groups`] that covers a copy.
    fn inference_for(&self, observed: &Observed) -> (Ownership, String) {
        (self.ownership(observed), self.listing.group.clone())
    }
}
