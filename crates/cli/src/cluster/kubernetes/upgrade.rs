//! Runs `helm upgrade`, and shows why the chart's hook does not run, or has refused the release.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use super::chart::Overrides;
use super::helm::Helm;
use super::objects::{HOOK, JOB, Objects, POD, ROLLOUT, trouble};
use super::release::Release;
use crate::cluster::wait::RetryDeadline;
use crate::cluster::workload::name_of;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// How often the hook's pod is looked at. A hook that starts normally has ended by then.
const HOOK_POLL: Duration = Duration::from_secs(10);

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
        let dir: &Path = &self.file.beside("");
        let upgraded = tokio::select! {
            upgraded = helm.upgrade(&self.chart, dir, overrides) => upgraded,
            () = self.watch_hook(&earlier, cx) => unreachable!("it never ends"),
        };

        match upgraded {
            Ok(revision) => {
                let jobs = revision.objects.of_app(JOB, ROLLOUT);
                Ok(jobs.first().map(|job| name_of(job).to_owned()))
            }
            Err(failure) => Err(match self.refusal_of_hook(&earlier).await {
                Some(log) => Failure::local(format!("the chart's hook has refused the change:\n{log}")),
                None => self.failed("upgrade the Helm release", &failure),
            }),
        }
    }

    /// Shows why the hook's pod does not run. Helm would wait for it without a message.
    async fn watch_hook(&self, earlier: &Objects, cx: &Context) {
        let mut notes = RetryDeadline::new(Duration::MAX);
        loop {
            tokio::time::sleep(HOOK_POLL).await;
            let pod = self.hook_pod(earlier).await;
            let Some(pod) = pod.filter(|pod| pod["status"]["phase"] == "Pending") else { continue };
            if let Some(cause) = trouble(&pod) {
                notes.note(format!("waiting: the hook's pod {} {cause}", name_of(&pod)), cx);
            }
        }
    }

    /// The log of this upgrade's hook, if that has failed.
    async fn refusal_of_hook(&self, earlier: &Objects) -> Option<String> {
        let pod = self.hook_pod(earlier).await.filter(|pod| pod["status"]["phase"] == "Failed")?;
        let log = self.kubectl.run(&["logs", name_of(&pod), "-c", "rollout"]).await.ok()?;
        Some(log.trim().to_owned()).filter(|log| !log.is_empty())
    }

    /// The hook's pod, unless it is among the `earlier` objects.
    async fn hook_pod(&self, earlier: &Objects) -> Option<Value> {
        let pods = self.kubectl.get(&["pods", "--selector", &format!("app={HOOK}")]).await.ok()?;
        pods.into_iter().find(|pod| earlier.named(POD, name_of(pod)).is_none())
    }
}
