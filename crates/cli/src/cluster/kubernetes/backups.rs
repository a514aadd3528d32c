//! A region's scheduled backups: the chart's CronJob, or the nodes' own `backup.dir`.

use super::GUIDES;
use super::objects::{Objects, STATEFUL_SET};
use super::release::Release;
use crate::cluster::file::losses::backup_dirs;
use crate::cluster::workload::{config_of, items, pod_spec};
use crate::context::Context;
use crate::failure::Result;

const CRON_JOB: &str = "CronJob";

impl Release<'_> {
    /// Whether the region has scheduled backups now.
    pub(super) async fn takes_backups(&self) -> Result<bool> {
        let mut configs = self.objects.of_nodes(STATEFUL_SET).into_values().filter_map(config_of);
        if configs.any(|config| config.get("backup").is_some_and(|backup| backup.get("dir").is_some())) {
            return Ok(true);
        }
        let found = self.kubectl.get(&["cronjob", "pi-backup"]).await;
        Ok(!found.map_err(|failure| self.failed("read the CronJob", &failure))?.is_empty())
    }

    /// Whether it has them once these objects are applied.
    pub(super) fn will_take_backups(&self, rendered: &Objects) -> bool {
        rendered.of_kind(CRON_JOB).count() > 0
            || backup_dirs(self.region).flatten().any(|dir| !dir.is_empty())
    }

    /// Warns of each Secret that the CronJob needs, and that a new namespace does not have yet.
    pub(super) async fn warn_of_missing_upload_key(&self, rendered: &Objects, cx: &Context) {
        let pods = rendered.of_kind(CRON_JOB).map(|job| pod_spec(&job["spec"]["jobTemplate"]));
        let sources = pods.flat_map(|pod| items(&pod["containers"])).flat_map(|it| items(&it["envFrom"]));
        let required = sources.map(|source| &source["secretRef"]).filter(|it| it["optional"] != true);

        for name in Vec::from_iter(required.filter_map(|it| it["name"].as_str())) {
            if self.kubectl.get(&["secret", name]).await.is_ok_and(|found| found.is_empty()) {
                cx.warn(&format!(
                    "{} lacks the Secret {name}, so no backup is uploaded until you create it: \
                     {GUIDES}/kubernetes-backups.md#schedule-backups",
                    self.kubectl
                ));
            }
        }
    }
}
