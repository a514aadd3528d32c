//! Takes periodic backups, and deletes the oldest ones. `directory` finds the node's own files.
//!
//! Each node takes its own, even while the region has no majority. A file gets its final name only
//! after it was read back and verified.

use std::fs::{self, OpenOptions};
use std::io::{BufWriter, ErrorKind};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use pi_raft::Threads;
use pi_runtime::config::{Problem, Problems};
use pi_runtime::time::now_ms;
use pi_types::duration::span;
use serde::{Deserialize, Serialize};

use super::Backups;
use super::confirm::confirm;
use super::directory::{Directory, OwnBackup};
use super::file::{Confirmation, Metadata, verify};
use crate::operations::Operations;

/// One year.
const EVERY_S_MAX: u64 = 31_536_000;
/// The longest interval between checks whether a backup is due.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// How long a shutdown waits for a backup to notice it. A backup on a hanging disk is abandoned.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The section `[backup]` of a node's configuration.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Absolute path of the directory for this node's scheduled backups of its region, preferably
    /// on a different disk from `data_dir`. Default: no scheduled backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dir: Option<PathBuf>,
    /// Interval between backups, in seconds.
    pub every_s: u64,
    /// Number of backups to keep; older ones are deleted.
    pub keep: u64,
    /// Interval at which the Helm chart's CronJob stores backups, in seconds. After two intervals
    /// without its report, the region raises the alarm `BACKUP_FAILS`. Default: the chart derives
    /// it from the value `backup.schedule`. Without the CronJob, no report is expected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_every_s: Option<u64>,
}

impl Default for Config {
    fn default() -> Self {
        Self { dir: None, every_s: 6 * 3_600, keep: 28, expected_every_s: None }
    }
}

impl Config {
    /// Adds each invalid setting to `problems`.
    pub fn check(&self, problems: &mut Problems) {
        self.dir.iter().for_each(|dir| problems.absolute("backup.dir", dir));
        problems.within("backup.every_s", self.every_s, 1..=EVERY_S_MAX);
        if let Some(every_s) = self.expected_every_s {
            problems.within("backup.expected_every_s", every_s, 1..=EVERY_S_MAX);
        }
        if self.keep == 0 {
            problems.push(Problem::found("backup.keep", self.keep, "1 or more"));
        }
    }

    /// Describes a schedule that has had no success for `age_ms`, if that is two intervals or more.
    pub(super) fn overdue(&self, age_ms: i64) -> Option<String> {
        let dir = self.dir.as_ref()?.display();
        (u64::try_from(age_ms / 1_000).ok()? >= 2 * self.every_s).then(|| {
            format!(
                "it has had no good one for {}, although `backup.every_s` is {}. Either {dir} hangs, or no \
                 majority confirms the node's data",
                span(age_ms),
                self.every_s
            )
        })
    }

    /// Whether an interval has passed since `time_ms`.
    fn has_passed(&self, time_ms: i64) -> bool {
        u64::try_from(now_ms().saturating_sub(time_ms)).is_ok_and(|age_ms| age_ms / 1_000 >= self.every_s)
    }
}

/// Takes backups until shutdown. A failure is logged and retried.
pub(crate) async fn run(node: Arc<Operations>, threads: Threads) -> anyhow::Result<()> {
    let Backups { config, shutdown, .. } = &*node.backups;
    let Some(dir) = config.dir.clone() else {
        shutdown.requested().await;
        return Ok(());
    };
    let check_every = CHECK_EVERY.min(Duration::from_secs(config.every_s));
    let backups = &node.backups;
    let mut last = None;
    while !shutdown.is_requested() {
        let done = tokio::select! {
            biased;
            done = take_if_due(&node, &dir, &mut last, threads) => done,
            () = async {
                shutdown.requested().await;
                tokio::time::sleep(STOP_TIMEOUT).await;
            } => break,
        };
        let cause = done.err().map(|error| format!("{error:#}")).unwrap_or_default();
        // A failure repeats at every check, so log it only when its cause changes.
        if !cause.is_empty() && cause != backups.failure() && !shutdown.is_requested() {
            tracing::error!(cause, "the scheduled backup failed; retrying");
        }
        *backups.failure.lock() = cause;
        shutdown.sleep(check_every).await;
    }
    Ok(())
}

/// Takes a backup if the data in the last one is older than the interval, or if a majority confirms
/// data that it did not confirm for the last one. Updates `last`, the node's newest backup.
async fn take_if_due(
    node: &Operations,
    dir: &Path,
    last: &mut Option<OwnBackup>,
    threads: Threads,
) -> anyhow::Result<()> {
    let Backups { core, config, shutdown, .. } = &*node.backups;
    // Read this before the group. A node stores its group before it learns the members, so a node
    // that is not pristine already has its group.
    let is_pristine = core.is_pristine();
    let directory =
        Directory { path: dir.to_owned(), identity: core.identity().clone(), group: core.group() };

    let (listed, known) = (directory.clone(), last.clone());
    *last = threads.blocking(move || Ok(listed.last(now_ms(), known.as_ref()))).await??;
    let about = last.as_ref().map(|last| &last.about);
    node.backups.note_success(about.map_or(0, |about| about.data_ms));

    let is_current = |about: &Metadata| {
        about.confirmation != Confirmation::Unconfirmed && !config.has_passed(about.data_ms)
    };
    if is_pristine || about.is_some_and(is_current) {
        return Ok(());
    }

    let time_ms = now_ms();
    let Some(confirmation) = shutdown.run(confirm(node)).await else { return Ok(()) };
    let applied_index = core.replica().status()?.applied_index;
    if confirmation == Confirmation::Unconfirmed
        && about.is_some_and(|about| !config.has_passed(about.time_ms) || is_repetition(about, applied_index))
    {
        return Ok(());
    }

    // If an operator is downloading a backup, retry at the next check.
    let Ok(permit) = node.backups.enter() else { return Ok(()) };
    let backups = Arc::clone(&node.backups);
    let take = move || {
        let _permit = permit;
        Ok(take(&backups, &directory, time_ms, confirmation))
    };
    *last = Some(threads.blocking(take).await??);
    Ok(())
}

/// Whether an unconfirmed backup at `applied_index` would equal `last`. Such copies would have new
/// dates, and would displace the earlier backups.
fn is_repetition(last: &Metadata, applied_index: u64) -> bool {
    let last_index = last.manifest.meta.last_log_id.map_or(0, |log_id| log_id.index);
    last.confirmation == Confirmation::Unconfirmed && last_index == applied_index
}

/// Takes a backup, and then deletes the oldest ones. Blocks.
fn take(
    backups: &Backups,
    dir: &Directory,
    time_ms: i64,
    confirmation: Confirmation,
) -> anyhow::Result<OwnBackup> {
    let surplus = dir.surplus(backups.config.keep)?;

    // Only a backup that was read back gets its final name.
    let partial = dir.unfinished();
    write(backups, &partial, time_ms, confirmation)
        .with_context(|| format!("cannot write {}", partial.display()))?;
    let about = verify(&partial).with_context(|| format!("cannot verify {}", partial.display()))?;
    let path = dir.finished(time_ms);
    fs::rename(&partial, &path).with_context(|| format!("cannot rename the backup to {}", path.display()))?;
    pi_runtime::files::sync_dir(&dir.path).context("cannot sync the backup directory")?;

    backups.note_success(about.data_ms);
    tracing::info!(path = %path.display(), "backup taken");
    if confirmation == Confirmation::Unconfirmed {
        tracing::warn!("the backup may be out of date: no majority of the region confirmed this node's data");
    }

    // Delete old backups last, so that a failure never reduces their number.
    for old in surplus {
        fs::remove_file(&old).with_context(|| format!("cannot delete {}", old.display()))?;
    }
    Ok(OwnBackup { path, about })
}

fn write(backups: &Backups, path: &Path, time_ms: i64, confirmation: Confirmation) -> anyhow::Result<()> {
    // Never write into an existing file, whether an earlier attempt or another user created it.
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    let mut file = BufWriter::new(OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?);
    backups.write(time_ms, confirmation, &mut file)?;
    Ok(file.into_inner()?.sync_all()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_schedule_is_overdue_and_only_after_two_intervals() {
        let hourly = Config { dir: Some("/backups".into()), every_s: 3_600, ..Config::default() };
        let overdue = [-1, 7_199_999, 7_200_000].map(|age_ms| hourly.overdue(age_ms).is_some());
        assert_eq!(overdue, [false, false, true]);
        assert_eq!(Config::default().overdue(i64::MAX), None);
    }
}
