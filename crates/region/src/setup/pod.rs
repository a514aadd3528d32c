//! `pi-region pod prepare`: formats the volume of a new node in Kubernetes. Keys and configuration
//! need no installation, because the node reads them where Kubernetes mounts them.
//!
//! **Invariant:** a volume is formatted only if it is empty, and only until the time in the node's
//! Secret.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use pi_node::config::Checked;
use pi_runtime::files;

use super::disk;
use super::install::MARKER_FILE;

/// The file beside the configuration that says until when the volume may be formatted, in seconds
/// since the Unix epoch.
pub(crate) const FORMAT_UNTIL_FILE: &str = "format-until";

/// Formats the volume of a new node. Returns the command's output.
pub(crate) fn prepare(config_path: &Path) -> Result<String> {
    let config = Checked::load(config_path)?;
    let (id, dir) = (config.identity.node_id, &config.plain.data_dir);
    if dir.join(MARKER_FILE).try_exists().with_context(|| format!("cannot read {}", dir.display()))? {
        return Ok(format!("node {id} has its data\n"));
    }

    let until = disk::read_if_exists(&files::parent_dir(config_path).join(FORMAT_UNTIL_FILE))?;
    let until = until.and_then(|text| text.trim().parse::<i64>().ok());
    ensure!(
        until.is_some_and(|until| Timestamp::now().as_second() < until),
        "node {id} has no data in {}, and may have run before, so its volume was not formatted.\n  \
         If its volume is lost: in the cluster file, replace {id} by a new id, and add {id} to `removed`.\n  \
         If the volumes of most nodes are lost: restore or recover the region \
         (/usr/share/doc/pi-secrets/operating/kubernetes-backups.md).\n  \
         If it has never joined the region: run `pi cluster deploy -f FILE --format {region}/{id}`, or \
         `pi-region generate` with that option, and apply secrets.yaml",
        dir.display(),
        region = config.identity.region
    );
    config.format_data_dir(&config.new_marker())?;
    Ok(format!("node {id} is formatted\n"))
}
