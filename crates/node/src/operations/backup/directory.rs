//! Names a node's scheduled backups, and finds them in a directory that other nodes may share.
//!
//! Two installations can have the same cluster name, region and node id, but never the same Raft
//! group. So a file is the node's own only if its header names the node's current group. A former
//! group's files are never deleted: after a restore, that group may be another installation's.
//!
//! A name is `REGION-nodeID-TIME-GROUP.pibackup` ([`backup_name`]).
//! Stored data: the names of backups up to 0.6.2 have no `-GROUP`.

use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use jiff::Timestamp;
use pi_raft::GroupId;
use pi_types::backup_name::{self, EXTENSION, TIME_FORMAT};

use super::file::{Backup, Metadata};
use crate::config::Identity;

/// The directory of scheduled backups, as one node sees it.
#[derive(Clone)]
pub(super) struct Directory {
    pub path: PathBuf,
    pub identity: Identity,
    pub group: GroupId,
}

/// One of the node's own backups.
#[derive(Clone)]
pub(super) struct OwnBackup {
    pub path: PathBuf,
    pub about: Metadata,
}

impl Directory {
    /// The path of a backup that is being written.
    pub(super) fn unfinished(&self) -> PathBuf {
        self.path.join(format!("{}-unfinished{}", self.prefix(), self.suffix()))
    }

    /// The path of a verified backup.
    pub(super) fn finished(&self, time_ms: i64) -> PathBuf {
        let time = Timestamp::from_millisecond(time_ms).unwrap_or_default().strftime(TIME_FORMAT);
        self.path.join(backup_name::of(&self.prefix(), time, &self.group.to_bytes()))
    }

    /// The node's newest backup. Ignores backups that a wrong clock dated after `now_ms`, because
    /// they would delay the next one.
    ///
    /// The file of `known` is not opened again, and counts as long as it exists. An operator's job
    /// may encrypt each backup or change its owner, which must not cause a backup at every check.
    pub(super) fn last(&self, now_ms: i64, known: Option<&OwnBackup>) -> anyhow::Result<Option<OwnBackup>> {
        let read = |path: PathBuf| match known {
            Some(known) if known.path == path => Some(known.clone()),
            _ => Some(OwnBackup { about: self.read_own(&path)?, path }),
        };
        Ok(self.list()?.into_iter().filter_map(read).find(|backup| backup.about.time_ms <= now_ms))
    }

    /// The backups to delete after one more was taken, so that `keep` of them remain.
    pub(super) fn surplus(&self, keep: u64) -> anyhow::Result<Vec<PathBuf>> {
        let kept = usize::try_from(keep.saturating_sub(1)).unwrap_or(usize::MAX);
        Ok(self.list()?.into_iter().filter(|path| self.read_own(path).is_some()).skip(kept).collect())
    }

    /// The files whose names this node may have written, newest first. Creates a missing directory.
    fn list(&self) -> anyhow::Result<Vec<PathBuf>> {
        let shown = self.path.display();
        fs::create_dir_all(&self.path).with_context(|| format!("cannot create {shown}"))?;

        let mut found = Vec::new();
        for entry in fs::read_dir(&self.path).with_context(|| format!("cannot list {shown}"))? {
            let path = entry?.path();
            found.extend(self.time_in_name(&path).map(|time| (time, path)));
        }
        found.sort();
        Ok(found.into_iter().rev().map(|(_, path)| path).collect())
    }

    /// A backup's metadata. `None` if the file is another node's, or cannot be read.
    fn read_own(&self, path: &Path) -> Option<Metadata> {
        let about = Backup::open(BufReader::new(File::open(path).ok()?)).ok()?.about;
        (about.group == self.group && about.node_id == self.identity.node_id).then_some(about)
    }

    fn time_in_name(&self, path: &Path) -> Option<jiff::civil::DateTime> {
        let name = path.file_name()?.to_str()?;
        let rest = name.strip_prefix(&self.prefix())?.strip_circumfix('-', EXTENSION)?;
        let time = rest.strip_suffix(&self.suffix()).unwrap_or(rest);
        jiff::civil::DateTime::strptime("%Y%m%dT%H%M%S%.fZ", time).ok()
    }

    fn prefix(&self) -> String {
        format!("{}-node{}", self.identity.region, self.identity.node_id)
    }

    fn suffix(&self) -> String {
        format!("-{}", backup_name::short_group(&self.group.to_bytes()))
    }
}

#[cfg(test)]
mod tests;
