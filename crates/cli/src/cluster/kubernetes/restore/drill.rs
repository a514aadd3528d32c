//! `pi cluster restore --drill` for a region in Kubernetes. The local `pi-region` restores the
//! backup with the directory `keys`, so the drill needs neither Kubernetes nor the region.

use std::cell::Cell;
use std::path::Path;
use std::time::Instant;

use pi_cluster_file::Region;
use pi_cluster_file::restore::Rehearsal;
use pi_types::terminal::{shell_path, shell_word};

use super::super::interrupt::until_interrupted;
use crate::cluster::file::ClusterFile;
use crate::cluster::pi_region;
use crate::cluster::preview::Preview;
use crate::cluster::restore::{drill, read_backup};
use crate::cluster::workload::pod_name;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// Runs the drill of the backup at `path`.
pub(super) async fn run(file: &ClusterFile<'_>, region: &Region, path: &Path, cx: &Context) -> Result {
    let begun = Instant::now();
    let backup = read_backup(file, region, path).await?;

    // The scratch directory gets a copy of the seal keys, as a preview does.
    let scratch = Preview::create(file)?;
    let lacks_kms = Cell::new(false);
    let rehearse = async {
        let mut command = pi_region::command();
        command.args(["describe", "drill", "--"]).args([file.path, path, scratch.dir()]);
        let rehearsal = pi_region::description(&pi_region::run(&mut command).await?)?;
        lacks_kms.set(matches!(rehearsal, Rehearsal::KeyUnavailable(_)));
        Ok(rehearsal)
    };

    let work = drill::run(&backup, begun, rehearse, cx);
    match until_interrupted(work, async || Failure::local("interrupted")).await {
        Err(failure) if lacks_kms.get() => Err(failure.advise(check_in_pod(region, path))),
        outcome => outcome,
    }
}

/// The advice for a KMS that this computer does not reach.
fn check_in_pod(region: &Region, path: &Path) -> String {
    let kubernetes = region.kubernetes.as_ref().expect("the region is in Kubernetes");
    let context = kubernetes.context.as_ref().map(|name| format!(" --context {}", shell_word(name)));
    format!(
        "\nIf only the pods reach the KMS, check there that it has the backup's key. This changes nothing, and \
         must print no warning: `kubectl{} -n {} exec -i {} -- pi-region restore --dry-run --alone --config \
         /etc/pi-region/pi-region.toml - <{}`",
        context.unwrap_or_default(),
        kubernetes.namespace(),
        pod_name(*region.nodes.keys().next().expect("a region has a node")),
        shell_path(path)
    )
}
