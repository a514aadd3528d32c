//! What `pi cluster restore` shows before it asks for confirmation: what is lost, what comes back,
//! and what becomes of the region that it replaces.

use pi_cluster_file::Region;
use pi_cluster_file::restore::Backup;

use super::revocations::OldRegion;
use crate::context::Context;

/// The consequences of one restore.
pub(crate) struct Consequences<'a> {
    pub region: &'a Region,
    pub backup: &'a Backup,
    pub old: OldRegion,
    /// The highest revision that an old node reports.
    pub revision: Option<u64>,
    /// The sentences about the old nodes that stop. `None` if there are none.
    pub stopping: Option<String>,
    /// What to add to the warning that the old region does not answer.
    pub if_silent: &'a str,
}

impl Consequences<'_> {
    pub(crate) fn print(&self, cx: &Context) {
        let Self { backup, if_silent, .. } = self;
        let name = &self.region.name;
        cx.text(&format!("The backup: {}\n{}", backup.summary, backup.what_comes_back));
        if let Some(revision) = self.revision {
            cx.line(format!(
                "The running region is at revision {revision}. Its changes after the backup are lost."
            ));
        }
        cx.lines(self.stopping.iter().cloned());

        let saved = "The command saves a backup of it before it stops a node.";
        match self.old {
            OldRegion::Serves => cx.line(format!("Region {name} still serves. {saved}")),
            OldRegion::Answers => cx.line(format!("Region {name} has no leader, but still answers. {saved}")),
            OldRegion::Silent if self.stopping.is_none() => {}
            OldRegion::Silent => {
                cx.warn(&format!("region {name} does not answer, so no backup of it is saved{if_silent}"));
            }
        }
    }
}
