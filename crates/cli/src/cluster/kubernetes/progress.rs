//! Follows a rollout: shows the log of the chart's Job until that succeeds, and waits for the
//! gateways. Both continue without this command.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::objects::{GATEWAY, JOB, NODE, Objects, POD, ROLLOUT};
use super::release::Release;
use crate::cluster::wait::RetryDeadline;
use crate::cluster::workload::{has_condition, label, name_of};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// Added to the pause of [`RetryDeadline`], because each look starts kubectl.
const LOOK_EVERY: Duration = Duration::from_millis(1500);

/// The result of one look at the namespace.
pub(super) enum Look {
    Done,
    /// Something has happened, which restarts the time of `--wait`.
    Progress,
    /// Has what the command waits for.
    Waiting(String),
}

/// The lines that a Job has logged.
#[derive(Default)]
struct Log {
    shown: BTreeSet<String>,
    last: Option<String>,
}

impl Release<'_> {
    /// Passes the namespace's objects to `look` until it is done. Fails after `--wait` without
    /// progress, with the state of each pod that does not run.
    pub(super) async fn wait(&self, mut look: impl AsyncFnMut(&Objects) -> Result<Look>) -> Result {
        let mut retry = RetryDeadline::new(self.file.wait);
        loop {
            match self.kubectl.objects().await {
                Ok(objects) => match look(&objects).await? {
                    Look::Done => return Ok(()),
                    Look::Progress => retry.restart(),
                    Look::Waiting(cause) => {
                        let pods = objects.troubles(&[ROLLOUT, NODE, GATEWAY]);
                        retry.pause(&format!("{}{pods}", self.labelled(&cause))).await?;
                    }
                },
                // The API server may be restarting.
                Err(failure) => retry.pause(&self.failed("list the pods", &failure).to_string()).await?,
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Shows the log of a rollout Job until it has succeeded. Without a name, that is the newest
    /// Job.
    pub(super) async fn follow_job(&self, name: Option<&str>, cx: &Context) -> Result {
        let mut log = Log::default();
        self.wait(async |objects| {
            let jobs = objects.of_app(JOB, ROLLOUT);
            let job = match name {
                Some(name) => objects.named(JOB, name).ok_or_else(|| replaced(name))?,
                None if let Some(newest) = jobs.last() => newest,
                None => return Ok(Look::Waiting("the chart's rollout Job does not exist yet".to_owned())),
            };

            let has_progress = self.show_log(job, objects, &mut log, cx).await;
            let last = log.last.as_deref().unwrap_or("its pod has not started");
            if has_condition(job, "Complete") {
                Ok(Look::Done)
            } else if has_condition(job, "Failed") {
                Err(Failure::local(self.labelled(&format!(
                    "the Job {} has failed: {last}\nRemove the cause, and repeat the command",
                    name_of(job)
                ))))
            } else if has_progress {
                Ok(Look::Progress)
            } else {
                Ok(Look::Waiting(format!("the Job {} continues, and is here: {last}", name_of(job))))
            }
        })
        .await
    }

    /// Shows the lines that the Job has not logged before, and returns whether there were any. A
    /// repeated line is no progress: the Job may alternate between two causes of its wait.
    async fn show_log(&self, job: &Value, objects: &Objects, log: &mut Log, cx: &Context) -> bool {
        let pods = objects.of_app(POD, ROLLOUT);
        let Some(pod) = pods.iter().rfind(|pod| label(pod, "job-name") == Some(name_of(job))) else {
            return false;
        };
        // A pod that has not started has no log.
        let text = self.kubectl.run(&["logs", name_of(pod), "-c", "rollout"]).await.unwrap_or_default();

        let shown_before = log.shown.len();
        for line in text.lines() {
            if log.shown.insert(line.to_owned()) {
                cx.show(&self.labelled(line));
            }
            log.last = Some(line.to_owned());
        }
        log.shown.len() > shown_before
    }

    /// Waits until all gateways have their latest template, and are available.
    pub(super) async fn wait_for_gateways(&self, cx: &Context) -> Result {
        let mut most_updated = None;
        self.wait(async |objects| {
            if objects.are_gateways_done() {
                return Ok(Look::Done);
            }
            let updated = objects.gateways().and_then(|it| it["status"]["updatedReplicas"].as_u64());
            if Some(updated) <= most_updated {
                return Ok(Look::Waiting("the gateways are not all replaced and ready".to_owned()));
            }

            if most_updated.replace(updated).is_none() {
                cx.note(&self.labelled("waiting for the gateways"));
            }
            Ok(Look::Progress)
        })
        .await
    }
}

fn replaced(job: &str) -> Failure {
    Failure::local(format!(
        "the Job {job} is gone, so another upgrade has replaced this one. Get the latest files, and repeat the command"
    ))
}
