//! *Holds* nodes: the chart's value `hold` starts a node's pod without its server, so that
//! `pi-region restore` or `recover` can work on its volume. `deploy --hold` and `restore` use this.

use std::collections::BTreeSet;

use serde_json::Value;

use super::chart::Overrides;
use super::objects::{Objects, POD, STATEFUL_SET};
use super::progress::Look;
use super::release::{Applier, Release};
use crate::cluster::wait::RetryDeadline;
use crate::cluster::workload::{
    SEAL_SECRET, annotation, is_held, is_observed, is_outdated, is_ready, is_terminating, name_of, pod_name,
    pod_spec,
};
use crate::context::Context;
use crate::failure::{Failure, Result};

impl Release<'_> {
    /// Refuses `deploy --hold` for a region that works.
    pub(super) fn check_may_hold(&self) -> Result {
        if !self.serves() {
            return Ok(());
        }
        Err(Failure::local(format!(
            "region {name} serves in {}, so it needs no recovery, and no node was held",
            self.kubectl,
            name = self.region.name
        ))
        .advise(format!(
            "Replace a lost node without --hold. To replace the region's data: `pi cluster restore -f {} -r \
             {name} BACKUP`",
            self.file.quoted_path(),
            name = self.region.name
        )))
    }

    /// The refusal of a plain `deploy` whose values would keep a hold.
    pub(super) fn values_set_hold(&self) -> Failure {
        let (name, files) = (&self.region.name, self.chart.values_files());
        Failure::local(format!("the values of region {name} set `hold`, with which no Job changes the nodes"))
            .advise(format!("Remove that line from {files}. For a recovery, pass --hold ID instead"))
    }

    /// Holds these nodes, and stops those that are not in the cluster file's `nodes`. Returns when
    /// the held pods are ready, and the others are gone. `rendered` has the held release's objects.
    pub(super) async fn hold(&self, ids: &BTreeSet<u64>, rendered: &Objects, cx: &Context) -> Result {
        match &self.applier {
            Applier::Helm(helm) => {
                self.upgrade(helm, &Overrides { hold: Some(ids.clone()), gateway_image: None }, cx).await?;
            }
            Applier::GitOps => {
                let edit = format!("write the line `hold: {:?}` into", Vec::from_iter(ids));
                self.wait_for_commit(&edit, rendered, cx).await?;
            }
        }
        // Only now has the hook passed. Earlier, other keys could have harmed a region that it
        // keeps.
        self.apply_secrets(cx).await?;

        let (mut notes, mut reached) = (RetryDeadline::new(self.file.wait), BTreeSet::new());
        self.wait(cx, async |objects| {
            self.restart_outdated_pods(objects, cx).await?;
            let Some(cause) = self.missing_for_hold(ids, objects) else { return Ok(Look::Done) };
            notes.note(format!("waiting: {cause}"), cx);
            Ok(if reached.insert(cause.clone()) { Look::Progress } else { Look::Waiting(cause) })
        })
        .await?;

        cx.lines(ids.iter().map(|id| format!("node/{id} is held in the pod {}", pod_name(*id))));
        Ok(())
    }

    /// Asks the operator for a commit, and waits until the StatefulSets are those of `rendered`.
    /// `edit` says what to do with the values.
    pub(super) async fn wait_for_commit(&self, edit: &str, rendered: &Objects, cx: &Context) -> Result {
        let own = if self.file.all_regions.len() > 1 { ", in a file that only this region uses" } else { "" };
        let request = format!(
            "{edit} {}{own}. Commit and push that with {} and {}",
            self.chart.values_files(),
            self.file.path.display(),
            self.chart.generated_values(&self.file.beside("")).display()
        );

        let mut notes = RetryDeadline::new(self.file.wait);
        self.wait(cx, async |objects| {
            if outline(objects) == outline(rendered) {
                return Ok(Look::Done);
            }
            notes.note(format!("waiting for a commit: {request}"), cx);
            Ok(Look::Waiting(format!(
                "the GitOps tool has not applied the commit. If you have not pushed it, {request}. If the chart's \
                 hook has refused it: {}",
                self.kubectl.advice("logs -l app=pi-check --tail=-1")
            )))
        })
        .await
    }

    /// Deletes each outdated pod that is held or should be. No Job does that during a hold.
    async fn restart_outdated_pods(&self, objects: &Objects, cx: &Context) -> Result {
        let sets = objects.of_nodes(STATEFUL_SET);
        for (id, pod) in objects.of_nodes(POD) {
            let Some(set) = sets.get(&id).filter(|set| is_observed(set)) else { continue };
            let concerns_hold = is_held(&pod["spec"]) || is_held(pod_spec(set));
            if concerns_hold && is_outdated(pod, set) && !is_terminating(pod) {
                let delete = ["delete", "pod", name_of(pod), "--wait=false", "--ignore-not-found"];
                self.kubectl.run(&delete).await.map_err(|failure| self.failed("delete a pod", &failure))?;
                cx.line(format!("node/{id} restarts"));
            }
        }
        Ok(())
    }

    /// What must still happen until the nodes `ids` are held. `None` if nothing.
    fn missing_for_hold(&self, ids: &BTreeSet<u64>, objects: &Objects) -> Option<String> {
        let (sets, pods) = (objects.of_nodes(STATEFUL_SET), objects.of_nodes(POD));
        let must_stop = |id: &u64, pod: &Value| {
            !self.region.nodes.contains_key(id) || (ids.contains(id) && is_terminating(pod))
        };
        if let Some((_, pod)) = pods.iter().find(|(id, pod)| must_stop(id, pod)) {
            return Some(format!(
                "the pod {} has not stopped. If it stays because its machine is lost, make sure that the machine is \
                 off, and run {}",
                name_of(pod),
                self.kubectl.advice(&format!("delete pod {} --force", name_of(pod)))
            ));
        }

        let is_held_and_ready = |id: &u64| {
            let (Some(set), Some(pod)) = (sets.get(id), pods.get(id)) else { return false };
            is_observed(set) && !is_outdated(pod, set) && is_held(&pod["spec"]) && is_ready(pod)
        };
        let late = ids.iter().find(|id| !is_held_and_ready(id))?;
        Some(format!("the held pod {} is not ready", pod_name(*late)))
    }
}

/// What the commits of a restore or a recovery change: each node's id, its hold and its seal keys.
fn outline(objects: &Objects) -> Vec<(u64, bool, Option<&str>)> {
    let sets = objects.of_nodes(STATEFUL_SET).into_iter();
    sets.map(|(id, set)| (id, is_held(pod_spec(set)), annotation(set, SEAL_SECRET))).collect()
}
