//! A region's seeds: the node addresses in the gateway's configuration. `seed_check.rs` finds those
//! that are outdated.

use std::collections::BTreeSet;

/// The addresses at which the gateway looks for a region when it knows no member that answers.
#[derive(Clone)]
pub(crate) struct Seeds {
    pub(crate) configured: Vec<String>,
    /// The configured seeds at which no member answers.
    pub(crate) outdated: Vec<String>,
    /// A configuration reload that the polling task (`view.rs`) has not acted on yet.
    pub(crate) reload: Option<Reload>,
}

/// What a reload of the configuration did to a region's seeds. Of several, `OtherSeeds` wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reload {
    SameSeeds,
    OtherSeeds,
}

impl Seeds {
    /// Takes the seeds of a reloaded configuration.
    pub(crate) fn replace(&mut self, seeds: &[String]) {
        let is_same = BTreeSet::from_iter(seeds) == BTreeSet::from_iter(&self.configured);
        let reload = if is_same { Reload::SameSeeds } else { Reload::OtherSeeds };

        self.reload = self.reload.max(Some(reload));
        self.configured = seeds.to_vec();
        self.outdated.retain(|seed| seeds.contains(seed));
    }
}
