//! A region's scheduled backups: the chart's CronJob, or the nodes' own `backup.dir`.

use super::GUIDES;
use super::objects::{Objects, STATEFUL_SET};
use super::release::Release;
use crate::cluster::file::losses::{self, backup_dirs};
use crate::cluster::findings::{Findings, Override};
use crate::cluster::workload::{config_of, items, pod_spec};
use crate::failure::Result;

const CRON_JOB: &str = "CronJob";

impl Release<'_> {
    /// Refuses to end the scheduled backups by applying these objects.
    pub(super) async fn check_backups_continue(&self, rendered: &Objects, found: &Findings) {
        if !self.has_namespace || self.will_take_backups(rendered) {
            return;
        }
        match self.takes_backups().await {
            Ok(true) => losses::refuse_ended_backups(self.region, found),
            Ok(false) => {}
            // An operator whose region has no CronJob may lack the permission to read one.
            Err(failure) => {
                let advice = "If the region needs no scheduled backups, add --force";
                found.refuse_unless(Override::Force, "backups", failure.advise(advice));
            }
        }
    }

    /// Whether the region has scheduled backups now.
    async fn takes_backups(&self) -> Result<bool> {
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
    pub(super) async fn warn_of_missing_upload_key(&self, rendered: &Objects, found: &Findings) {
        let pods = rendered.of_kind(CRON_JOB).map(|job| pod_spec(&job["spec"]["jobTemplate"]));
        let sources = pods.flat_map(|pod| items(&pod["initContainers"])).flat_map(|it| items(&it["envFrom"]));
        let required = sources.map(|source| &source["secretRef"]).filter(|it| it["optional"] != true);

        for name in Vec::from_iter(required.filter_map(|it| it["name"].as_str())) {
            if self.kubectl.get(&["secret", name]).await.is_ok_and(|secrets| secrets.is_empty()) {
                found.warn(format!(
                    "{} lacks the Secret {name}, so no backup is uploaded until you create it: \
                     {GUIDES}/kubernetes-backups.md#schedule-backups",
                    self.kubectl
                ));
            }
        }
    }
}
