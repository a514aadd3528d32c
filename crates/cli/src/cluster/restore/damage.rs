//! The payloads of a backup that do not open. A restore brings back all others, and then fails.

use pi_cluster_file::Region;
use pi_cluster_file::restore::{Backup, InstalledNode};

use crate::failure::{Failure, Result};

/// How many payloads of the restored data do not open.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Damage(u64);

impl Damage {
    /// What the node that has restored `backup` has recorded, in this run or in an earlier one.
    pub(crate) fn of<'a>(
        nodes: impl IntoIterator<Item = &'a InstalledNode>,
        region: &Region,
        backup: &Backup,
    ) -> Self {
        let restored = nodes.into_iter().find(|node| node.is_restored(region, backup));
        Self(restored.and_then(|node| node.damaged).unwrap_or_default())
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
