//! Takes periodic backups into a directory, and deletes the oldest ones.
//!
//! Each node takes its own, even while the region has no majority. A file gets its final name only
//! after it was read back and verified.

use std::fs::{self, OpenOptions};
use std::io::{BufReader, BufWriter, ErrorKind};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use jiff::Timestamp;
use pi_raft::{GroupId, Threads};
use pi_runtime::config::{Problem, Problems};
use pi_runtime::time::now_ms;
use serde::{Deserialize, Serialize};

use super::Backups;
use super::file::{Backup, verify};
use crate::operations::Operations;

/// The longest interval between checks whether a backup is due.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// How long a shutdown waits for a backup to notice it. A backup on a hanging disk is abandoned.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
const EXTENSION: &str = "pibackup";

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
}

impl Default for Config {
    fn default() -> Self {
        Self { dir: None, every_s: 6 * 3_600, keep: 28 }
    }
}

impl Config {
    /// Adds each invalid setting to `problems`.
    pub fn check(&self, problems: &mut Problems) {
        self.dir.iter().for_each(|dir| problems.absolute("backup.dir", dir));
        problems.within("backup.every_s", self.every_s, 1..=31_536_000);
        if self.keep == 0 {
            problems.push(Problem::found("backup.keep", self.keep, "1 or more"));
        }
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
    while !shutdown.is_requested() {
        let shared = Arc::clone(backups);
        let dir = dir.clone();
        let done = tokio::select! {
            biased;
            done = threads.blocking(move || Ok(take_if_due(&shared, &dir))) => done?,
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

fn take_if_due(backups: &Backups, dir: &Path) -> anyhow::Result<()> {
    let Backups { core, config, .. } = backups;
    // Nodes of several regions may share a directory, so the file names begin with both.
    let own = format!("{}-node{}-", core.region(), core.node_id());
    let before = list(dir, &own)?;
    let now = now_ms();
    // Ignore backups that a wrong clock dated in the future. They would delay the next backup, or
    // trigger one at every check.
    let last_ms = before.iter().map(|(time_ms, _)| *time_ms).rfind(|time_ms| *time_ms <= now).unwrap_or(0);
    backups.note_success(last_ms);

    let due = now.saturating_sub(last_ms) as u64 >= config.every_s.saturating_mul(1_000);
    if !due || core.is_pristine() {
        return Ok(());
    }
    // If an operator is downloading a backup, retry at the next check.
    let Ok(_permit) = backups.enter() else { return Ok(()) };

    // Only a backup that was read back gets its final name.
    let partial = dir.join(format!("{own}unfinished"));
    let time_ms = write(backups, &partial).with_context(|| format!("cannot write {}", partial.display()))?;
    verify(&partial).with_context(|| format!("cannot verify {}", partial.display()))?;
    let path = dir.join(format!("{own}{}.{EXTENSION}", stamp(time_ms)));
    fs::rename(&partial, &path).with_context(|| format!("cannot rename the backup to {}", path.display()))?;
    pi_runtime::files::sync_dir(dir).context("cannot sync the backup directory")?;
    backups.note_success(time_ms);
    tracing::info!(path = %path.display(), "backup taken");

    // Delete old backups last, so that a failure never reduces their number.
    let earlier = before.into_iter().map(|(_, path)| (group_of(&path), path)).collect();
    for old in surplus(earlier, core.group(), config.keep) {
        fs::remove_file(&old).with_context(|| format!("cannot delete {}", old.display()))?;
    }
    Ok(())
}

/// Chooses the backups to delete after a new one was taken. `earlier` is ordered oldest first.
///
/// The last backup of each other Raft group stays, and does not count. After a region was formed
/// again, restored or recovered, that backup may be the only copy of the former data.
fn surplus<T>(earlier: Vec<(Option<GroupId>, T)>, own: GroupId, keep: u64) -> Vec<T> {
    let mut groups = vec![own];
    let mut counted = Vec::new();
    for (group, backup) in earlier.into_iter().rev() {
        match group.filter(|group| !groups.contains(group)) {
            Some(other) => groups.push(other),
            None => counted.push(backup),
        }
    }

    let kept = usize::try_from(keep.saturating_sub(1)).unwrap_or(usize::MAX);
    counted.into_iter().skip(kept).rev().collect()
}

/// The Raft group in a backup's header. `None` if the header cannot be read.
fn group_of(path: &Path) -> Option<GroupId> {
    Some(Backup::open(BufReader::new(fs::File::open(path).ok()?)).ok()?.about.group)
}

fn write(backups: &Backups, path: &Path) -> anyhow::Result<i64> {
    // Never write into an existing file, whether an earlier attempt or another user created it.
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    let mut file = BufWriter::new(OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?);
    let time_ms = backups.write(&mut file)?;
    file.into_inner()?.sync_all()?;
    Ok(time_ms)
}

/// Lists the backups with the name prefix `own`, oldest first. Creates a missing directory.
fn list(dir: &Path, own: &str) -> anyhow::Result<Vec<(i64, PathBuf)>> {
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("cannot list {}", dir.display()))? {
        let path = entry?.path();
        found.extend(time_of(&path, own).map(|time_ms| (time_ms, path)));
    }
    found.sort();
    Ok(found)
}

/// Formats a time as `20261217T093000.123Z`, which sorts chronologically and is safe in file names.
fn stamp(time_ms: i64) -> String {
    let time = Timestamp::from_millisecond(time_ms).unwrap_or_default();
    time.strftime("%Y%m%dT%H%M%S%.3fZ").to_string()
}

fn time_of(path: &Path, own: &str) -> Option<i64> {
    let stamp = path.file_name()?.to_str()?.strip_prefix(own)?.strip_suffix(EXTENSION)?.strip_suffix('.')?;
    let time = jiff::civil::DateTime::strptime("%Y%m%dT%H%M%S%.fZ", stamp).ok()?;
    Some(time.to_zoned_datetime(jiff::tz::TimeZone::UTC).ok()?.timestamp().as_millisecond())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_are_listed_by_the_time_in_their_names() {
        let dir = tempfile::tempdir().unwrap();
        let times = [1_797_499_800_123, 1_797_499_800_000, 5];
        for time_ms in times {
            fs::write(dir.path().join(format!("eu-west1-node1-{}.{EXTENSION}", stamp(time_ms))), "").unwrap();
        }
        for other in [
            "eu-west1-node1-unfinished",
            "notes.txt",
            "eu-west1-node1-yesterday.pibackup",
            "eu-west1-node12-20261217T093000.000Z.pibackup",
        ] {
            fs::write(dir.path().join(other), "").unwrap();
        }
        let found: Vec<_> =
            list(dir.path(), "eu-west1-node1-").unwrap().into_iter().map(|(time_ms, _)| time_ms).collect();
        assert_eq!(found, [5, 1_797_499_800_000, 1_797_499_800_123]);
    }

    #[test]
    fn the_last_backup_of_a_former_raft_group_is_never_deleted() {
        let [first, second, own] = [1, 2, 3].map(|byte| GroupId::from_bytes([byte; 16]));
        let groups = [Some(first), Some(first), Some(second), None, Some(own), Some(own)];
        let deleted = |keep| surplus(groups.into_iter().zip(1..).collect(), own, keep);

        assert_eq!(deleted(1), [1, 4, 5, 6]);
        assert_eq!(deleted(3), [1, 4]);
        assert_eq!(deleted(4), [1]);
        assert!(deleted(5).is_empty());
    }
}
