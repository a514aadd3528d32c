//! What the error of an unfinished restore says about the region: whether it is down, and how to
//! return to the old nodes.

use std::collections::BTreeSet;

use super::Restore;
use crate::cluster::kubernetes::GUIDES;
use crate::cluster::kubernetes::objects::CLAIM;
use crate::cluster::kubernetes::release::Applier;
use crate::failure::Failure;

const FINISH: &str = "To finish the restore, remove the cause, and repeat the command";

impl Restore<'_> {
    /// Adds the state of the region to a failure of the steps 2 to 5.
    pub(super) async fn with_outage(&self, failure: Failure) -> Failure {
        let (region, old) = (self.release.region, self.old_nodes());
        let state = match self.release.kubectl.objects().await {
            Ok(now) if !old.is_empty() && old.iter().all(|id| now.nodes().contains(id)) => {
                let later = match self.release.applier {
                    Applier::Helm(_) => "",
                    Applier::GitOps => {
                        ". The GitOps tool stops them if you have pushed the commit with `hold`"
                    }
                };
                return Failure::local(format!("{failure}\nThe old nodes {old:?} were not stopped{later}"));
            }
            Ok(now) if now.serving_nodes().iter().any(|id| region.nodes.contains_key(id)) => {
                // `deploy --hold` refuses a region that serves, so there is no way back to offer.
                let state = "The region is down or incomplete, and may already have accepted new writes";
                return Failure::local(format!("{failure}\n{state}")).advise(FINISH);
            }
            Ok(_) => "The region is down",
            Err(_) => "The region is down if the old nodes have stopped",
        };
        Failure::local(format!("{failure}\n{state}")).advise(format!("{FINISH}{}", self.way_back(&old)))
    }

    /// The nodes that this run replaces. Empty if an earlier run has stopped them.
    pub(super) fn old_nodes(&self) -> Vec<u64> {
        let release = &self.release;
        Vec::from_iter(
            release.objects.nodes().into_iter().filter(|id| !release.region.nodes.contains_key(id)),
        )
    }

    /// How to abandon the restore. Empty if no old node has a volume.
    fn way_back(&self, old: &[u64]) -> String {
        let (release, region) = (&self.release, self.release.region);
        let guide = format!("{GUIDES}/backups.md#abandon-a-restore-in-kubernetes");
        // Held nodes belong to an earlier restore that is unfinished too.
        let Some(first) = old.first().filter(|_| release.objects.held_nodes().is_empty()) else {
            let has_volumes = release.objects.of_nodes(CLAIM).keys().any(|id| region.removed.contains(id));
            return if has_volumes {
                format!(".\nTo return to the old nodes instead: {guide}")
            } else {
                String::new()
            };
        };

        let all = region.removed.iter().chain(region.nodes.keys());
        let removed = Vec::from_iter(BTreeSet::from_iter(all.filter(|id| !old.contains(id))));
        format!(
            ".\nTo return to the old nodes instead, whose volumes are unchanged, write `nodes = {old:?}` and \
             `removed = {removed:?}` into {}. Run {}, and then {} ({guide})",
            release.file.path.display(),
            release.deploy(&format!(" --hold {first}")),
            release.deploy("")
        )
    }
}
