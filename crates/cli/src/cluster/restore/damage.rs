//! The payloads of a backup that do not open. A restore brings back all others, and then fails.

use pi_cluster_file::Region;
use pi_cluster_file::phrases::DAMAGED;

use crate::failure::{Failure, Result};

/// How many payloads of the restored data do not open.
#[derive(Clone, Copy, Default)]
pub(crate) struct Damage(u64);

impl Damage {
    /// Reads the warnings of `pi-region restore`.
    pub(crate) fn reported_in(warnings: &str) -> Self {
        let before = warnings.split_once(DAMAGED).map(|(before, _)| before);
        Self(before.and_then(|it| it.split_whitespace().next_back()?.parse().ok()).unwrap_or_default())
    }

    /// The outcome of a restore whose steps have all succeeded.
    pub(crate) fn check(self, region: &Region) -> Result {
        if self.0 == 0 {
            return Ok(());
        }
        Err(Failure::local(format!(
            "region {} is restored, but {} of its payloads do not open, so pulls with them fail",
            region.name, self.0
        ))
        .advise(
            "Ask the tenants to store those passwords again, or restore another backup with new node ids",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_is_found_among_other_warnings() {
        assert_eq!(Damage::reported_in("Warning: node 3\nWarning: 12 payload(s) are damaged, and do").0, 12);
        assert_eq!(Damage::reported_in("Warning: node 3\n").0, 0);
    }
}
