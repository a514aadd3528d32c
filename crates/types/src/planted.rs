//! Deliberate bugs that the simulation must catch, and cannot plant from outside the product.
//!
//! Each is one line in the code that it breaks. Only `pi-sim` turns one on, in its own process, and
//! a release build has none. All planted bugs are listed in `tests/sim/src/planted.rs`.

use std::sync::OnceLock;

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A node serves reads although no majority confirmed that it leads.
    ReadsAlone,
    /// Right after another change the quota is one too high, as if the proposer had checked it.
    QuotaByProposer,
    /// The client sends no request id, so each retry is a new request.
    RetriesWithoutId,
    /// A payload is sealed without the name of its secret.
    SealsNameless,
    /// A node's id is given to another node.
    ReusesNodeIds,
}

static PLANTED: OnceLock<Bug> = OnceLock::new();

impl Bug {
    /// Whether this process has the bug.
    #[inline]
    pub fn is_planted(self) -> bool {
        cfg!(debug_assertions) && PLANTED.get() == Some(&self)
    }

    /// Gives this process the bug, unless it already has one.
    pub fn plant(self) {
        PLANTED.get_or_init(|| self);
    }
}
