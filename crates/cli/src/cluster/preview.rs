//! The directory in which `pi-region generate` shows what it would write. It has the servers' keys,
//! so it lies below `hosts`, which Git ignores, and is deleted as soon as possible.
//!
//! Several commands may have a preview at the same time. Each holds a shared lock on the cluster
//! file's directory, so a command that gets the exclusive lock knows that all previews are
//! leftovers.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use pi_cluster_file::layout::{CONFIG, HOSTS};
use pi_runtime::files::parent_dir;

use super::file::ClusterFile;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// The start of a preview's name.
const PREFIX: &str = ".dry-run";

/// The files that `generate` would write. Dropping this deletes them.
pub(super) struct Preview {
    dir: PathBuf,
    /// The lines that `generate` has warned with.
    pub warnings: String,
    /// `None` on a file system without locks.
    lock: Option<File>,
}

impl Preview {
    /// Creates the empty directory.
    pub(super) fn create(file: &ClusterFile<'_>) -> Result<Self> {
        let lock = File::open(parent_dir(file.path)).ok().filter(|dir| dir.lock_shared().is_ok());
        let hosts = file.beside(HOSTS);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&hosts).and_then(|()| {
            let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
            tempfile::Builder::new().prefix(PREFIX).permissions(private).tempdir_in(&hosts)
        });
        let created = created.map_err(|cause| {
            let cause = pi_client::plain(&cause);
            Failure::local(format!("cannot create a temporary directory in {}: {cause}", hosts.display()))
        })?;

        // A relative path stays relative, so that messages name the files as the operator does.
        let dir = hosts.join(created.keep().file_name().expect("it starts with the prefix"));
        Ok(Self { dir, warnings: String::new(), lock })
    }

    /// Deletes the previews of commands that were killed.
    pub(super) fn remove_leftovers(file: &ClusterFile<'_>) {
        sweep(&file.beside(HOSTS));
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn show_warnings(&self, cx: &Context) {
        self.warnings.lines().for_each(|line| cx.show(line));
    }

    /// Replaces this preview's paths in a message. The operator must repair the original files, not
    /// the links to them.
    pub(super) fn of_originals(&self, message: &str) -> String {
        let name = self.dir.file_name().unwrap_or_default().display();
        message.replace(&format!("{HOSTS}/{name}/"), "")
    }

    /// The context with which `pi` asks the regions before it generates. A new clone of the cluster
    /// file's directory has a configuration of `pi` only in the preview. `None` if there is none.
    pub(super) fn operator_context(&self, file: &ClusterFile<'_>, cx: &Context) -> Option<Context> {
        let (cx, previewed) = (file.operator_context(cx), self.dir.join(CONFIG));
        if ClusterFile::is_configured(&cx) {
            return Some(cx);
        }
        previewed.exists().then(|| cx.with_config(previewed))
    }
}

impl Drop for Preview {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.dir);
        drop(self.lock.take());
        sweep(parent_dir(&self.dir));
    }
}

/// Unless a preview is in use, deletes all of them, and `hosts` itself if only they have used it.
fn sweep(hosts: &Path) {
    let lock = File::open(parent_dir(hosts)).ok();
    if lock.as_ref().is_some_and(|dir| matches!(dir.try_lock(), Err(fs::TryLockError::WouldBlock))) {
        return;
    }

    for entry in hosts.read_dir().into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(PREFIX) {
            _ = fs::remove_dir_all(entry.path());
        }
    }
    _ = fs::remove_dir(hosts);
}
