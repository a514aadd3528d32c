//! Decides whether a hold may end: a held node must have data with which the region can elect a
//! leader. That is true after a restore or a recovery, and of the old nodes of an abandoned
//! restore.
//!
//! **Invariant:** a pod that cannot be asked, or that is still starting, never counts as an empty
//! volume.

use std::collections::BTreeSet;
use std::process::Stdio;

use pi_cluster_file::Region;
use pi_cluster_file::reports::Survey;
use serde_json::Value;

use super::kubectl::NODE_CONFIG;
use super::objects::POD;
use super::release::{Applier, Release};
use super::{GUIDES, causes};
use crate::cluster::findings::{Findings, Override};
use crate::cluster::pi_region;
use crate::cluster::program::CALL_TIMEOUT;
use crate::cluster::workload::{is_held, pod_name};
use crate::failure::{Failure, Result};

const ACCEPT_LOSS: &str = "--accept-loss";

/// What a held node's volume has.
enum Volume {
    Empty,
    /// Data whose voters are mostly gone, or a recovery that was interrupted.
    Unrecovered {
        /// The voters that are still in the cluster file's `nodes`, but could not vote.
        lost: BTreeSet<u64>,
    },
    Usable,
}

impl Volume {
    /// Judges a node's data. `lost` has the voters in the region's `nodes` that could not vote.
    fn with_data(survey: &Survey, region: &Region, lost: BTreeSet<u64>) -> Self {
        let is_usable = can_elect(survey, |id| region.nodes.contains_key(id) && !lost.contains(id));
        if is_usable { Self::Usable } else { Self::Unrecovered { lost } }
    }
}

/// Whether the nodes that are left can elect a leader with the surveyed data.
fn can_elect(survey: &Survey, is_left: impl Fn(&u64) -> bool) -> bool {
    let has_majority =
        |voters: &BTreeSet<u64>| 2 * voters.iter().filter(|id| is_left(id)).count() > voters.len();
    !survey.is_interrupted && survey.voters.iter().all(has_majority)
}

impl Release<'_> {
    /// Refuses to end a hold after which the region could not serve.
    pub(super) async fn check_may_end_hold(&self, found: &Findings) {
        self.check_volumes(async |id, pod| self.ask_for_volume(id, pod).await, found).await;
    }

    /// Decides that with the answers of the held pods that run, which `ask` gets.
    async fn check_volumes(&self, ask: impl AsyncFn(u64, &Value) -> Result<Volume>, found: &Findings) {
        let held = self.objects.held_nodes();
        if held.is_empty() || self.serves() {
            return;
        }

        let mut pods = self.objects.of_nodes(POD);
        pods.retain(|id, pod| {
            self.region.nodes.contains_key(id) && is_held(&pod["spec"]) && pod["status"]["phase"] == "Running"
        });
        let (mut unrecovered, mut all_lost) = (BTreeSet::new(), BTreeSet::new());
        for (id, pod) in pods {
            match ask(id, pod).await {
                Ok(Volume::Empty) => {}
                Ok(Volume::Unrecovered { lost }) => {
                    unrecovered.insert(id);
                    all_lost.extend(lost);
                }
                Ok(Volume::Usable) => return,
                Err(cause) => {
                    return found
                        .warn(format!("cannot check that the held node {id} can start the region: {cause}"));
                }
            }
        }

        if !unrecovered.is_empty() {
            return found.refuse_unless(Override::Force, "hold", self.not_recovered(&unrecovered, &all_lost));
        }

        let cause = format!(
            "the nodes {:?} are held in {}, and none of them is in `nodes` and runs with data. The region would \
             start without its data",
            Vec::from_iter(held),
            self.kubectl
        );
        let refusal = Failure::local(cause).advise(format!(
            "\nTo finish a restore: `pi cluster restore -f {} -r {} BACKUP`. To abandon it: \
             {GUIDES}/backups.md#abandon-a-restore-in-kubernetes\n\
             For a recovery, hold a node that has its data: {}\n\
             If the held pod has the data but cannot start, add --force",
            self.file.quoted_path(),
            self.region.name,
            self.deploy(" --hold ID")
        ));
        found.refuse_unless(Override::Force, "hold", refusal);
    }

    async fn ask_for_volume(&self, held: u64, pod: &Value) -> Result<Volume> {
        if !self.kubectl.describe_node(pod).await?.has_joined {
            return Ok(Volume::Empty);
        }

        let recover = ["recover", "--config", NODE_CONFIG, "--json"];
        let printed = self.kubectl.pi_region(pod, &recover, Stdio::null(), CALL_TIMEOUT).await?;
        let survey: Survey = pi_region::description(&printed)?;

        let mut lost = BTreeSet::new();
        for (id, other) in self.objects.of_nodes(POD) {
            let is_needed =
                self.region.nodes.contains_key(&id) && survey.voters.iter().any(|it| it.contains(&id));
            if is_needed && id != held && self.is_lost(other).await {
                lost.insert(id);
            }
        }
        Ok(Volume::with_data(&survey, self.region, lost))
    }

    /// Whether a node's pod cannot run, or runs with an empty volume.
    async fn is_lost(&self, pod: &Value) -> bool {
        causes::is_stuck(pod) || self.kubectl.describe_node(pod).await.is_ok_and(|node| !node.has_joined)
    }

    fn not_recovered(&self, held: &BTreeSet<u64>, lost: &BTreeSet<u64>) -> Failure {
        let mut steps = self.steps_after_hold(held);
        if !lost.is_empty() {
            let holds = String::from_iter(held.iter().map(|id| format!(" --hold {id}")));
            let edit = format!(
                "The nodes {:?} have empty volumes, or their pods cannot run. If their data still exists, get \
                 those pods running, and repeat the command instead of a recovery. If this deploy repairs them, add \
                 --force. Otherwise move them to \
                 `removed`, add new ids, and run {}",
                Vec::from_iter(lost),
                self.deploy(&holds)
            );
            steps.insert(0, edit);
        }

        Failure::local(format!(
            "the held nodes {:?} are not recovered yet, so the region could not elect a leader",
            Vec::from_iter(held)
        ))
        .advise(format!("Take these steps, or end the hold anyway with --force:\n- {}", steps.join("\n- ")))
    }

    /// What the operator does once these nodes are held.
    pub(super) fn steps_after_hold(&self, ids: &BTreeSet<u64>) -> Vec<String> {
        let recover = |id: &u64, option: &str| {
            let words = format!("exec {} -- pi-region recover --config {NODE_CONFIG}{option}", pod_name(*id));
            self.kubectl.advice(&words)
        };

        let show = |id| format!("For a recovery, see what node {id} would lose: {}", recover(id, ""));
        let mut steps = Vec::from_iter(ids.iter().map(show));
        steps.push(match ids.first().filter(|_| ids.len() == 1) {
            Some(id) => format!(
                "For a recovery, accept that loss, which makes node {id} the only member: {}",
                recover(id, &format!(" {ACCEPT_LOSS}"))
            ),
            None => format!(
                "For a recovery, repeat one of those commands with {ACCEPT_LOSS}, and then hold only that node. To \
                 choose it: /usr/share/doc/pi-secrets/rare-cases.md#several-disks-have-survived"
            ),
        });

        let start = match self.applier {
            Applier::Helm(_) => "Start the region",
            Applier::GitOps => "Remove the line `hold`, run this command, and commit",
        };
        steps.push(format!("{start}: {}", self.deploy("")));
        steps
    }
}

#[cfg(test)]
mod tests;
