//! Waits for Kubernetes, and shows why a pod does not run as soon as that is known. It follows the
//! chart's rollout Job and the gateways, which both continue without this command.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::causes::{self, Cause, Kind};
use super::objects::{GATEWAY, JOB, Objects, POD, ROLLOUT};
use super::release::Release;
use crate::cluster::wait::RetryDeadline;
use crate::cluster::workload::{has_condition, label, name_of};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// Added to the pause of [`RetryDeadline`], because each look starts kubectl.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(1500);
/// How long an obstacle must last until it is shown. A new pod always waits briefly for its claim.
const STUCK_FOR: Duration = Duration::from_secs(3);
/// How long a pod may be pending without a known obstacle, until it is named.
const PENDING_FOR: Duration = Duration::from_secs(10);
/// How long a first installation waits for its pods to start.
const INSTALL_WAIT: Duration = Duration::from_secs(20);

/// The result of one look at the namespace.
pub(super) enum Look {
    Done,
    /// Something has happened, which restarts the time of `--wait`.
    Progress,
    /// Has what the command waits for.
    Waiting(String),
}

/// What one wait has seen of the pods that do not run.
#[derive(Default)]
pub(super) struct Causes {
    present: Vec<Cause>,
    first_seen: BTreeMap<Cause, Instant>,
    shown: BTreeSet<Cause>,
}

impl Causes {
    /// One line for each present cause, each after a line break.
    pub(super) fn list(&self) -> String {
        self.present.iter().flat_map(|cause| ["\n- ".to_owned(), cause.to_string()]).collect()
    }
}

/// The lines that a Job has logged.
#[derive(Default)]
pub(super) struct Log {
    shown: BTreeSet<String>,
    last: Option<String>,
}

impl Release<'_> {
    /// Passes the namespace's objects to `look` until it is done. Fails after `--wait` without
    /// progress, with the state of each pod that does not run.
    pub(super) async fn wait(
        &self,
        cx: &Context,
        mut look: impl AsyncFnMut(&Objects) -> Result<Look>,
    ) -> Result {
        let (mut retry, mut causes) = (RetryDeadline::new(self.file.wait), Causes::default());
        loop {
            match self.kubectl.objects().await {
                Ok(objects) => match look(&objects).await? {
                    Look::Done => return Ok(()),
                    Look::Progress => retry.restart(),
                    Look::Waiting(what) => {
                        self.show_causes(&objects, &mut causes, cx).await;
                        retry.pause(&format!("{}{}", self.labelled(&what), causes.list())).await?;
                    }
                },
                // The API server may be restarting.
                Err(failure) => {
                    let cause = self.failed("list the pods", &failure).to_string();
                    retry.note(format!("waiting: {cause}"), cx);
                    retry.pause(&cause).await?;
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Finds out why pods do not run, and prints the causes that are new.
    pub(super) async fn show_causes(&self, objects: &Objects, causes: &mut Causes, cx: &Context) {
        let mut warnings = Vec::new();
        if causes::needs_events(objects) {
            warnings =
                self.kubectl.get(&["events", "--field-selector=type=Warning"]).await.unwrap_or_default();
        }

        causes.present = causes::find(objects, &warnings);
        for cause in &causes.present {
            let since = causes.first_seen.entry(cause.clone()).or_insert_with(Instant::now);
            let is_notable = match cause.kind {
                Kind::Refused => true,
                Kind::Stuck => since.elapsed() >= STUCK_FOR,
                Kind::Pending => since.elapsed() >= PENDING_FOR,
                Kind::Unready => false,
            };
            if is_notable && causes.shown.insert(cause.clone()) {
                cx.note(&self.labelled(&format!("waiting: {cause}")));
            }
        }
    }

    /// Waits briefly for the pods of a region that is not formed yet, and so cannot get ready.
    /// Fails if Kubernetes refuses one, or cannot pull its image.
    pub(super) async fn watch_installation(&self, cx: &Context) -> Result {
        cx.note(&self.labelled("waiting for the pods to start"));
        let (until, mut causes) = (Instant::now() + INSTALL_WAIT.min(self.file.wait), Causes::default());
        loop {
            let objects = self.kubectl.objects().await.map_err(|it| self.failed("list the pods", &it))?;
            self.show_causes(&objects, &mut causes, cx).await;
            causes.present.retain(|cause| cause.kind != Kind::Unready);

            let have_started = causes.present.is_empty() && !objects.of_app(POD, GATEWAY).is_empty();
            let left = until.saturating_duration_since(Instant::now());
            if have_started || left.is_zero() {
                break;
            }
            tokio::time::sleep(LOOK_EVERY.min(left)).await;
        }

        let (name, list) = (&self.region.name, causes.list());
        if causes.present.iter().any(|cause| cause.kind == Kind::Refused) {
            return Err(Failure::local(format!(
                "region {name} is installed, but its pods cannot start:{list}"
            ))
            .advise(format!("\nRemove the cause, and run {}", self.deploy(""))));
        }
        if !list.is_empty() {
            let get = self.kubectl.advice("get pods");
            cx.note(&format!(
                "note: not all pods of region {name} have started yet. To see them: {get}{list}"
            ));
        }
        Ok(())
    }

    /// Shows the log of a rollout Job until it has succeeded. Without a name, that is the newest
    /// Job.
    pub(super) async fn follow_job(&self, name: Option<&str>, cx: &Context) -> Result {
        cx.note(&self.labelled("waiting for the chart's Job, which adds and restarts nodes"));
        let mut log = Log::default();
        self.wait(cx, async |objects| {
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

    /// Shows the lines that the Job has not logged before, and returns whether one reports
    /// progress. A cause of the Job's wait does not, even if its text changes.
    pub(super) async fn show_log(&self, job: &Value, objects: &Objects, log: &mut Log, cx: &Context) -> bool {
        let pods = objects.of_app(POD, label(job, "app").unwrap_or_default());
        let Some(pod) = pods.iter().rfind(|pod| label(pod, "job-name") == Some(name_of(job))) else {
            return false;
        };
        // A pod that has not started has no log.
        let text = self.kubectl.run(&["logs", name_of(pod), "-c", "rollout"]).await.unwrap_or_default();

        let mut has_progress = false;
        for line in text.lines() {
            if log.shown.insert(line.to_owned()) {
                cx.show(&self.labelled(line));
                has_progress |= !line.starts_with("waiting: ");
            }
            log.last = Some(line.to_owned());
        }
        has_progress
    }

    /// Waits until all gateways have their latest template, and are available.
    pub(super) async fn wait_for_gateways(&self, cx: &Context) -> Result {
        let mut most_updated = None;
        self.wait(cx, async |objects| {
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
    Failure::local(format!("the Job {job} is gone, so another upgrade has replaced this one"))
        .advise("Get the latest files, and repeat the command")
}
