//! The backup file that `pi cluster restore` reads, also with `--drill`, and the call that restores
//! it on a machine. The file stays on the operator's computer, and is sent over `ssh` as the
//! standard input of `pi-region restore`.

use std::fs::File;
use std::path::Path;

use pi_cluster_file::reports::Restored;
use pi_cluster_file::restore::Backup;
use pi_cluster_file::{Host, Region};

use super::super::pi_region::NODE_CONFIG;
use super::super::ssh::{AS_NODE, Machine};
use crate::cluster::file::ClusterFile;
use crate::cluster::pi_region;
use crate::cluster::program::Printed;
use crate::cluster::restore::{self, RESTORE_FACTOR};
use crate::failure::{Failure, Result};

/// Restores the backup on standard input, with the installed node as the region's only member.
const RESTORE: &[&str] = &["restore", "--config", NODE_CONFIG, "--alone", "-"];

/// A checked backup, and the region that it is for.
pub(super) struct Source<'a> {
    pub file: &'a ClusterFile<'a>,
    pub region: &'a Region,
    pub path: &'a Path,
    pub backup: Backup,
}

/// What the checks have found out about the region that a restore replaces.
pub(super) struct Replaced {
    /// Whether it has a leader, or a gateway has reached its leader during the checks. The checks
    /// are then stricter, and the new nodes are tested before the old ones stop.
    pub is_serving: bool,
    /// The machines that have one of its nodes.
    pub hosts: Vec<Host>,
}

impl<'a> Source<'a> {
    /// Lets the local `pi-region` describe the backup at `path`. Fails if it is another region's.
    pub(super) async fn read(file: &'a ClusterFile<'a>, region: &'a Region, path: &'a Path) -> Result<Self> {
        Ok(Self { file, region, path, backup: restore::read_backup(file, region, path).await? })
    }

    /// The machines of the region's nodes in the cluster file, by ascending node id. The first one
    /// gets the backup, because only nodes with higher ids can join a restored node.
    pub(super) fn machines(&self) -> Vec<Machine<'a>> {
        self.region.nodes.values().map(|node| self.file.machine(&node.host)).collect()
    }

    /// Runs a dry run of `pi-region restore` with the machine's installed configuration.
    pub(super) async fn try_on(&self, machine: Machine<'_>) -> Result<Restored> {
        let words = [AS_NODE, RESTORE, &["--dry-run", "--json"]].concat();
        pi_region::description(&with_restore_timeout(machine).run(&words, Some(self.path)).await?)
    }

    /// Checks that the login may run `pi-region` as the node's user, as [`restore_on`] does.
    /// The rules of sudo may not allow `runuser`, and no earlier step would show that.
    pub(super) async fn try_runuser(&self, machine: Machine<'_>) -> Result {
        let tried = machine.run(&[AS_NODE, &["--version"]].concat(), None).await;
        tried.map(drop).map_err(|failure| {
            Failure::local(format!(
                "{failure}\nA restore needs `sudo {}` with any arguments",
                AS_NODE.join(" ")
            ))
        })
    }
}

/// Runs `pi-region restore` with the machine's installed configuration.
pub(super) async fn restore_on(machine: Machine<'_>, backup: File) -> Result<Printed> {
    with_restore_timeout(machine).run_with_file(&[AS_NODE, RESTORE].concat(), backup).await
}

/// The machine, with the time that a restore needs.
pub(super) fn with_restore_timeout(machine: Machine<'_>) -> Machine<'_> {
    Machine { wait: machine.wait.saturating_mul(RESTORE_FACTOR), ..machine }
}
