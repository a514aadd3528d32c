//! Runs `helm upgrade`, and shows what Helm waits for, or why the chart's hook has refused.
//!
//! **Invariant:** the hook does not outlive its upgrade. Helm leaves the hook's Job when it is
//! stopped, and a pod that starts later would remove members, or stop the whole region.

use std::path::Path;

use serde_json::Value;

use super::chart::Overrides;
use super::helm::Helm;
use super::objects::{HOOK, JOB, Objects, POD, ROLLOUT};
use super::progress::{Causes, LOOK_EVERY, Log};
use super::release::{Applier, Release};
use crate::cluster::wait::RetryDeadline;
use crate::cluster::workload::{name_of, text};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// The beginning of Helm's error if the release has an unfinished upgrade.
const HELM_IS_BUSY: &str = "another operation";

impl Release<'_> {
    /// Runs `helm upgrade`. Returns the name of the new rollout Job, unless a node is held.
    pub(super) async fn upgrade(
        &self,
        helm: &Helm,
        overrides: &Overrides,
        cx: &Context,
    ) -> Result<Option<String>> {
        let earlier =
            self.kubectl.objects().await.map_err(|failure| self.failed("list the pods", &failure))?;
        cx.changes.record_setup();
        helm.may_have_hook.set(true);

        let dir: &Path = &self.file.beside("");
        let upgraded = tokio::select! {
            upgraded = helm.upgrade(&self.chart, dir, overrides) => upgraded,
            failure = self.watch_hook(&earlier, cx) => Err(failure),
        };
        let failure = match upgraded {
            Ok(revision) => {
                helm.may_have_hook.set(false);
                return Ok(revision.objects.of_app(JOB, ROLLOUT).first().map(|job| name_of(job).to_owned()));
            }
            Err(failure) => self.failed("upgrade the Helm release", &failure),
        };

        // Helm has created nothing then, so a running hook belongs to another command.
        if failure.cause.to_string().contains(HELM_IS_BUSY) {
            helm.may_have_hook.set(false);
            return Err(failure);
        }

        // A hook that has refused keeps its pod, which has the log.
        if let Some(log) = self.refusal_of_hook(&earlier).await {
            helm.may_have_hook.set(false);
            return Err(Failure::local(format!("the chart's hook has refused the change:\n{log}")));
        }
        Err(self.stop_hook(failure).await)
    }

    /// Deletes the hook of this command's unfinished upgrade, and waits until its pod is gone. If
    /// that fails, the returned `failure` says so.
    pub(super) async fn stop_hook(&self, failure: Failure) -> Failure {
        let Applier::Helm(helm) = &self.applier else { return failure };
        if !helm.may_have_hook.get() {
            return failure;
        }

        let delete = ["delete", "jobs,pods", &format!("--selector=app={HOOK}")];
        let deleted = self.kubectl.run(&[&delete[..], &["--timeout=30s"]].concat()).await;
        helm.may_have_hook.set(false);
        let Err(cause) = deleted else { return failure };
        Failure::local(format!(
            "{failure}\nThe chart's hook may still stop nodes, because it could not be deleted: {cause}"
        ))
        .advise(format!("\nTo delete it: {}", self.kubectl.advice(&delete.join(" "))))
    }

    /// Shows what Helm waits for without a message: the hook with its log, and pods that do not
    /// run. Returns only if the hook has not started within `--wait`. A hook that runs limits its
    /// own waits.
    async fn watch_hook(&self, earlier: &Objects, cx: &Context) -> Failure {
        let (mut retry, mut causes) = (RetryDeadline::new(self.file.wait), Causes::default());
        let mut log = Log::default();
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let Ok(objects) = self.kubectl.objects().await else { continue };
            let job = new_hook(&objects, JOB, earlier);
            let phase =
                new_hook(&objects, POD, earlier).map_or("Pending", |pod| text(&pod["status"]["phase"]));

            let awaited = match (job, phase) {
                (Some(_), "Pending") => "the pod of the chart's hook to start",
                (Some(_), "Running") => "the chart's hook, which checks the change and removes leaving nodes",
                _ => "Helm to apply the release",
            };
            retry.note(self.labelled(&format!("waiting for {awaited}")), cx);
            self.show_causes(&objects, &mut causes, cx).await;
            if let (Some(job), "Running") = (job, phase) {
                self.show_log(job, &objects, &mut log, cx).await;
            }

            if job.is_none() || phase != "Pending" {
                retry.restart();
            } else if let Err(failure) =
                retry.pause(&format!("the chart's hook has not started{}", causes.list())).await
            {
                return failure;
            }
        }
    }

    /// The log of this upgrade's hook, if that has failed.
    async fn refusal_of_hook(&self, earlier: &Objects) -> Option<String> {
        let objects = self.kubectl.objects().await.ok()?;
        let pod = new_hook(&objects, POD, earlier).filter(|pod| pod["status"]["phase"] == "Failed")?;
        let log = self.kubectl.run(&["logs", name_of(pod), "-c", "rollout"]).await.ok()?;
        Some(log.trim().to_owned()).filter(|log| !log.is_empty())
    }
}

/// The hook's Job or pod, unless it is among the `earlier` objects.
fn new_hook<'a>(objects: &'a Objects, kind: &str, earlier: &Objects) -> Option<&'a Value> {
    let is_earlier =
        |new: &Value| earlier.of_kind(kind).any(|it| it["metadata"]["uid"] == new["metadata"]["uid"]);
    objects.of_app(kind, HOOK).into_iter().find(|object| !is_earlier(object))
}
