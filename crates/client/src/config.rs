//! The types and the path of the configuration file (`~/.pi/config` or `PI_CONFIG`), which has
//! clusters, users and contexts like a kubeconfig.
//!
//! [`crate::ConfigFile`] reads the file, and [`crate::settings`] decides which values apply.

use std::path::{Path, PathBuf};

use crate::options::{Unusable, Var};

pub use crate::key_file::is_key_file;
pub use crate::model::entries::{Cluster, Context, NamedCluster, NamedContext, NamedUser, User};
pub use crate::model::keyless::{InteractiveMode, Keyless, LoginCommand, LoginVariable};
pub use crate::model::{Config, REDACTED};

/// The configuration's path: `PI_CONFIG`, or else `~/.pi/config`.
pub fn path(var: Var<'_>) -> Result<PathBuf, Unusable> {
    if let Some(path) = var("PI_CONFIG") {
        let path = PathBuf::from(path);
        pi_runtime::misplaced::check_path(&path)
            .map_err(|why| Unusable::configured(format!("PI_CONFIG: {why}")))?;
        return Ok(path);
    }
    let home = var("HOME").ok_or_else(|| {
        Unusable::configured("cannot locate the configuration file: set HOME, or set PI_CONFIG to its path")
    })?;
    Ok(Path::new(&home).join(".pi").join("config"))
}
