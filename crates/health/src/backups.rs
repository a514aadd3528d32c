//! The alarm for a region whose backups the Helm chart's CronJob no longer reports. A node judges
//! its own scheduled backups itself.

use pi_proto::admin::v1::Alarm;
use pi_proto::alarm::{Name, alarm};
use pi_types::duration::span;

use crate::Inspection;
use crate::advice::Region;

/// Raises `BACKUP_FAILS` after two expected intervals without a report.
pub(crate) fn check_reports(seen: &Inspection, region: Region<'_>) -> Option<Alarm> {
    // A node may lag behind, have restarted, or not have a changed setting yet.
    let reports = || seen.answering().filter_map(|(_, status)| status.reported_backups);
    let expecting = || reports().filter(|it| it.every_s > 0);
    let every_ms = i64::try_from(expecting().map(|it| it.every_s).max()?).ok()?.saturating_mul(1_000);
    let last_ms = reports().map(|it| it.last_ms).max().filter(|last_ms| *last_ms > 0);
    let since_ms = last_ms.or_else(|| expecting().map(|it| it.waiting_since_ms).min())?;

    let age_ms = seen.now_ms.saturating_sub(since_ms);
    if age_ms / 2 < every_ms {
        return None;
    }

    let text = format!(
        "the CronJob pi-backup has reported no stored backup for {}, although one is expected every {}",
        span(age_ms),
        span(every_ms)
    );
    let remedy = format!(
        "read what its runs have printed, in the namespace of region {region}: `kubectl logs -n NAMESPACE -l \
         app=pi-backup --all-containers --prefix --ignore-errors` \
         (/usr/share/doc/pi-secrets/operating/kubernetes-backups.md#if-a-run-fails)"
    );
    Some(alarm(Name::BackupFails, 0, text, remedy))
}
