//! Step 4 of a restore: sends the backup to the held pod.
//!
//! **Invariants:**
//! - It never overwrites data, and never creates a second restored node. It first asks the running
//!   pods of all new nodes, and restores only if each of them answers that it has no data.
//! - Only the pod's own report counts as success, because `kubectl exec` exits with 0 if its
//!   connection breaks.

use std::collections::BTreeSet;
use std::fs::File;

use futures::future::join_all;
use pi_cluster_file::restore::{self, Answer, Evidence, InstalledNode, Stage};
use serde_json::Value;

use super::Restore;
use crate::cluster::findings::{Findings, Override};
use crate::cluster::kubernetes::kubectl::NODE_CONFIG;
use crate::cluster::kubernetes::objects::{Objects, POD};
use crate::cluster::kubernetes::progress::Look;
use crate::cluster::restore::RESTORE_FACTOR;
use crate::cluster::restore::damage::Damage;
use crate::cluster::wait::RetryDeadline;
use crate::cluster::workload::{is_held, is_ready, name_of, pod_name, runs_node};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// What the pods of the cluster file's nodes report about their volumes.
#[derive(Default)]
pub(super) struct Reports {
    pub nodes: Vec<InstalledNode>,
    /// A sentence for each pod that runs, but has not answered.
    pub silent: Vec<String>,
}

impl Restore<'_> {
    /// Returns when the first node, or an earlier run's, has the data of `backup`.
    pub(super) async fn restore_data(&self, backup: File, cx: &Context) -> Result {
        // The pods may not have answered before, and an interrupted run's restore may have ended
        // since.
        let (stage, pod) = self.wait_for_reports(cx).await?;
        match stage {
            Stage::Restored => return Ok(()),
            Stage::NeedsEdit(edit) => return Err(self.advice.needs_edit(&edit)),
            _ => {}
        }

        let words = ["restore", "--config", NODE_CONFIG, "--alone", "-"];
        let limit = self.release.file.wait.saturating_mul(RESTORE_FACTOR);
        let sent = self.release.kubectl.pi_region(&pod, &words, backup.into(), limit).await;
        if let Ok(printed) = &sent {
            printed.err.lines().for_each(|line| cx.show(line));
        }

        let cause = match (self.wait_for_reports(cx).await, sent) {
            (Ok((Stage::Restored, _)), _) => {
                cx.line(format!("node/{} has the backup's data", self.first));
                return Ok(());
            }
            (_, Err(failure)) | (Err(failure), _) => failure.to_string(),
            _ => "its pod reports no restored data, so the connection of `kubectl exec` may have broken"
                .to_owned(),
        };
        Err(Failure::local(format!("cannot restore the backup on node {}: {cause}", self.first)))
    }

    /// The stage that the pods report, and the first node's pod. With `--force`, only that pod must
    /// answer.
    async fn wait_for_reports(&self, cx: &Context) -> Result<(Stage, Value)> {
        let (mut notes, mut reported) = (RetryDeadline::new(self.release.file.wait), None);
        let overrides = self.args.overrides();
        let look = async |objects: &Objects| {
            let Reports { nodes, silent } = self.ask_nodes(objects).await;
            let has_first = nodes.iter().any(|node| node.id == self.first);
            let found = Findings::default();
            for cause in &silent {
                found.refuse_unless(Override::Force, "empty volumes", Failure::local(cause.as_str()));
            }
            if has_first && !found.has_error(&overrides) {
                reported = objects.named(POD, &pod_name(self.first)).map(|pod| (nodes, pod.clone()));
                return found.settle(Ok(Look::Done), &overrides, cx);
            }

            // A denial does not end by itself.
            let mut cause = silent.join("\n");
            if ["forbidden", "denied"].iter().any(|word| cause.to_lowercase().contains(word)) {
                return Err(Failure::local(cause));
            } else if has_first {
                cause += "\nIf that node has no data, add --force";
            } else if cause.is_empty() {
                cause = format!("the held pod {} does not run", pod_name(self.first));
            }
            notes.note(format!("waiting: {cause}"), cx);
            Ok(Look::Waiting(cause))
        };
        self.release.wait(cx, look).await?;

        let (nodes, pod) = reported.expect("the first node's pod has answered");
        self.note_damage(&nodes);
        let evidence =
            Evidence { used_ids: BTreeSet::new(), installed: Answer::Known(nodes), serving: Vec::new() };
        Ok((restore::stage(self.release.region, &self.backup, &evidence), pod))
    }

    /// Keeps the damage that the restored node reports, for the end of the command.
    pub(super) fn note_damage(&self, nodes: &[InstalledNode]) {
        self.damage.update(|known| known.max(Damage::of(nodes, self.release.region, &self.backup)));
    }

    pub(super) async fn ask_nodes(&self, objects: &Objects) -> Reports {
        let mut pods = objects.of_nodes(POD);
        pods.retain(|id, _| self.release.region.nodes.contains_key(id));
        let answers = join_all(pods.values().map(|pod| self.release.kubectl.describe_node(pod))).await;

        let mut reports = Reports::default();
        for (pod, answer) in pods.into_values().zip(answers) {
            let runs = runs_node(pod) || (is_held(&pod["spec"]) && is_ready(pod));
            match answer {
                // A pod reports no CAs, but the namespace's Secrets have shown that it is this
                // cluster's.
                Ok(node) => reports.nodes.push(InstalledNode { cas: self.backup.cas.clone(), ..node }),
                Err(cause) if runs => {
                    reports
                        .silent
                        .push(format!("cannot ask the pod {} whether it has data: {cause}", name_of(pod)));
                }
                Err(_) => {}
            }
        }
        reports
    }
}
