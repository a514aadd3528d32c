//! `Admin/ReportBackup`: the Helm chart's CronJob reports each backup that it has stored and
//! verified. The time is replicated, so it survives restarts and a change of the leader.
//! `pi-health` raises the alarm when the reports stop.

use std::sync::atomic::Ordering;

use pi_proto::admin::v1::{ReportBackupRequest, ReportBackupResponse, ReportedBackups};
use pi_runtime::time::now_ms;
use pi_state::{BACKUP_REPORTS, CommandKind, Header};
use serde_json::json;

use super::Backups;
use crate::core::Call;
use crate::operations::Operations;
use crate::{Failure, Result};

impl Operations {
    pub(crate) async fn record_backup(
        &self,
        call: &mut Call,
        request: ReportBackupRequest,
    ) -> Result<ReportBackupResponse> {
        let ReportBackupRequest { group_id, data_ms, .. } = request;
        if data_ms <= 0 {
            return Err(Failure::invalid("data_ms", format!("Invalid value: {data_ms}: must be above 0")));
        }

        // Only the leader compares the groups, because a node that has not joined yet has none.
        drop(self.core.view(call).await?);
        let group = self.core.group();
        if group_id != group.to_string() {
            let why = format!(
                "Invalid value: the region has the Raft group {group}, so the backup is from another \
                 installation, or from before a restore or a recovery. Take a new backup"
            );
            return Err(Failure::invalid("group_id", why));
        }

        call.detail(json!({ "data_ms": data_ms }));
        let response = self.core.propose(call, None, CommandKind::ReportBackup { data_ms }).await?;
        call.revision = Some(response.revision);
        Ok(ReportBackupResponse {})
    }
}

impl Backups {
    /// The reports, as this node has applied them. `None` while the region cannot record any.
    pub(crate) fn reported(&self) -> Result<Option<ReportedBackups>> {
        let header = self.core.stop_if_fatal(Header::read(&*self.core.replica().read_stale()))?;
        if header.log_format < BACKUP_REPORTS {
            // The node reads its status every few seconds, so this ends near the finalization.
            self.unreportable_ms.store(now_ms(), Ordering::Relaxed);
            return Ok(None);
        }

        Ok(Some(ReportedBackups {
            last_ms: header.reported_backup_ms,
            every_s: self.config.expected_every_s.unwrap_or_default(),
            waiting_since_ms: self.unreportable_ms.load(Ordering::Relaxed),
        }))
    }
}
