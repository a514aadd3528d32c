//! Moves the data of a removed node into a subdirectory, so that a new node can use the disk.
//!
//! **Invariant:** nothing is deleted or overwritten. The marker, which names the data's node, moves
//! last, so an interrupted run continues in the same subdirectory.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use pi_node::config::Checked;
use pi_node::parsers::anchors;
use pi_runtime::files;
use pi_storage::marker::{Expect, Marker};
use pi_storage::rocks::RocksStore;
use toml::Table;

use super::MARKER_FILE;
use crate::setup::disk;

/// The subdirectory of the data and audit directories, with one directory for each earlier node.
pub(super) const SET_ASIDE_DIR: &str = ".set-aside";
/// The entries of a data directory that belong to no current node.
pub(super) const STAYING: [&str; 3] = [SET_ASIDE_DIR, ".before-restore", "lost+found"];
/// The file with the hashes that `pi-region audit verify --heads` checks the audit trail against.
pub(crate) const HEADS_FILE: &str = "heads.jsonl";

/// A removed node whose data is still in the data directory.
pub(super) struct EarlierNode {
    owner: Expect,
    data_dir: PathBuf,
    /// The directory of the audit trail, unless it is inside the data directory.
    audit_dir: Option<PathBuf>,
}

impl EarlierNode {
    /// Finds out whether the data directory of `config` belongs to one of the nodes `removed`.
    /// `installed` is the machine's present configuration.
    pub(super) fn find(config: &Checked, installed: Option<&Table>, removed: &[u64]) -> Option<Self> {
        let data_dir = config.plain.data_dir.clone();
        let audit_dir = config.plain.audit.dir.clone().filter(|dir| !dir.starts_with(&data_dir));
        let installed_id = installed.and_then(|config| config.get("node_id")?.as_integer());

        // A damaged or new disk has no readable marker. Its files are the installed node's.
        let has_data = data_dir.exists() && RocksStore::check_empty(&data_dir).is_err();
        let has_files = has_data || audit_dir.as_deref().is_some_and(|dir| !trail_files(dir).is_empty());
        let marker = fs::read(data_dir.join(MARKER_FILE)).unwrap_or_default();
        let has_only_remains = has_files && serde_json::from_slice::<serde_json::Value>(&marker).is_err();
        let owns_data = |owner: &Expect| {
            let owns_remains = has_only_remains && installed_id == Some(owner.node_id.cast_signed());
            Marker::check(&data_dir, owner).is_ok() || owns_remains
        };

        let others = removed.iter().filter(|id| **id != config.identity.node_id);
        let owner = others.map(|&node_id| Expect { node_id, ..config.expected_marker() }).find(owns_data)?;
        Some(Self { owner, data_dir, audit_dir })
    }

    pub(super) const fn id(&self) -> u64 {
        self.owner.node_id
    }

    /// Refuses a mount point among the data, which could not be moved after the node has stopped.
    pub(super) fn check_movable(&self) -> Result<()> {
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let Ok(dir) = self.data_dir.canonicalize() else { return Ok(()) };
        for escaped in mounts.lines().filter_map(|line| line.split(' ').nth(1)) {
            let mount = PathBuf::from(escaped.replace("\\040", " "));
            ensure!(
                mount.parent() != Some(&dir),
                "{} is a mount point, so the data of node {} cannot be set aside. Mount that disk outside the data \
                 directory, and name it in `data_dir` or `audit.dir`",
                mount.display(),
                self.id()
            );
        }
        Ok(())
    }

    /// Moves the data of the stopped node, and returns its new place.
    pub(super) fn set_aside(&self) -> Result<PathBuf> {
        // The new node must not continue this node's audit trail.
        if let Some(dir) = &self.audit_dir {
            let trail = trail_files(dir);
            if !trail.is_empty() {
                move_into(&self.free_directory(dir, &trail), &trail)?;
            }
        }

        let entries = disk::entries(&self.data_dir).into_iter();
        let mut entries: Vec<_> =
            entries.filter(|path| !STAYING.iter().any(|it| path.ends_with(it))).collect();
        entries.sort_by_key(|path| path.ends_with(MARKER_FILE));

        let target = self.free_directory(&self.data_dir, &entries);
        if let Some(heads) = self.audit_heads() {
            disk::create_dir(&target)?;
            disk::write(&target.join(HEADS_FILE), &heads)?;
        }
        move_into(&target, &entries)?;
        Ok(target)
    }

    /// The first of `node-ID`, `node-ID.2`, … below `dir` in which no entry would replace a file.
    fn free_directory(&self, dir: &Path, entries: &[PathBuf]) -> PathBuf {
        let first = dir.join(SET_ASIDE_DIR).join(format!("node-{}", self.id()));
        let further = (2..u64::MAX).map(|number| first.with_extension(number.to_string()));
        let is_free = |dir: &PathBuf| !entries.iter().any(|entry| in_directory(dir, entry).exists());
        [first.clone()].into_iter().chain(further).find(is_free).expect("a disk has finitely many files")
    }

    /// The output of `pi-region audit heads`. `None` if the database is damaged or already moved.
    fn audit_heads(&self) -> Option<String> {
        let state = RocksStore::read_only(&self.data_dir, &self.owner).ok()?;
        Some(anchors(&state).ok()?.iter().map(|anchor| anchor.line() + "\n").collect())
    }
}

/// The records and the forwarding position of an audit trail. Its directory may have other files.
fn trail_files(dir: &Path) -> Vec<PathBuf> {
    let segments = pi_audit::files::segments(dir).into_iter().flatten().map(|segment| segment.path);
    let forwarded = Some(dir.join(pi_audit::files::FORWARDED)).filter(|path| path.exists());
    forwarded.into_iter().chain(segments).collect()
}

/// Moves the entries durably, in their order.
fn move_into(target: &Path, entries: &[PathBuf]) -> Result<()> {
    disk::create_dir(target)?;
    for path in entries {
        let moved = in_directory(target, path);
        fs::rename(path, &moved)
            .and_then(|()| files::sync_dir(target))
            .and_then(|()| files::sync_parent(path))
            .with_context(|| format!("cannot move {} to {}", path.display(), moved.display()))?;
    }
    Ok(())
}

fn in_directory(dir: &Path, entry: &Path) -> PathBuf {
    dir.join(entry.file_name().unwrap_or_default())
}
