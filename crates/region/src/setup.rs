//! From a cluster file to running servers.
//!
//! On the operator's machine, [`generate`] checks an edit of the file (`edit.rs`), keeps the
//! cluster's keys (`keys.rs`, `certificates.rs`, `operator.rs`, `import.rs`), works out what each
//! server needs (`servers.rs`, `shipped.rs`), and writes a [`bundle`] for each machine and the
//! files of `pi` and Prometheus (`clients.rs`). [`rotate`] changes a key before it generates. On
//! each machine, [`install`] puts the bundle in place, and [`machine`] handles owners and systemd.
//! For a region in Kubernetes, `kubernetes.rs` turns the bundles into Secrets and Helm values, and
//! [`pod`] prepares a volume. [`restore`] describes a backup and a machine for
//! `pi cluster restore`. [`report`] prints what `generate` and `rotate` have done.
//!
//! - **Invariant:** `generate` never overwrites or deletes a key.
//! - **Invariant:** `install` formats only an empty directory, and only until `format_until`.
//! - **Invariant:** `install` never removes the key that a node encrypts with.
//! - **Invariant:** `install` never undoes a step in the rotation of a key or CA (`stages.rs`),
//!   except on request after `rotate KEY abandon` (`steps_back.rs`).

pub(crate) mod bundle;
mod certificates;
mod clients;
mod disk;
mod edit;
pub(crate) mod generate;
mod import;
pub(crate) mod install;
mod keys;
mod kubernetes;
pub(crate) mod machine;
mod operator;
mod output;
pub(crate) mod pod;
pub(crate) mod report;
pub(crate) mod restore;
pub(crate) mod rotate;
mod servers;
mod shipped;
mod stages;
mod steps_back;

use std::path::Path;

use anyhow::{Result, ensure};
use pi_health::Setup;

/// How the node with this configuration file was set up.
pub(crate) fn of(config: &Path) -> Setup {
    if config.with_file_name(pod::FORMAT_UNTIL_FILE).exists() {
        Setup::Chart
    } else if config.is_file() && disk::read(config).is_ok_and(|text| text.contains(install::STAMP.0)) {
        Setup::ClusterFile
    } else {
        Setup::SingleCommands
    }
}

/// The values of all `results`, or one error with all of their errors.
fn all<T>(results: impl IntoIterator<Item = Result<T>>) -> Result<Vec<T>> {
    let (mut values, mut errors) = (Vec::new(), Vec::new());
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) => errors.push(format!("{error:#}")),
        }
    }
    errors.dedup();
    ensure!(errors.is_empty(), errors.join(".\nAlso, "));
    Ok(values)
}
