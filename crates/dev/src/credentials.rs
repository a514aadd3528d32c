//! API credentials of a cluster: an operator's, whose public half every node is configured with, and those of tenants and
//! kubelets, which the service is told of like any other.
//!
//! The keys lie in `DIR/keys`, in files of mode 0600 as `pi credential create` writes them, so that `pi` can use and resume
//! them. Whoever has the directory has the cluster: it is for development.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use pi_auth::jwt::Signer;
use pi_auth::{AccessKeyId, Grant, SecretKey};
use pi_client::{Credential, KeyFile};
use zeroize::Zeroizing;

use crate::files::CLUSTER;

/// The holder of every credential that `pi-dev` makes.
pub(crate) const PRINCIPAL: &str = "pi-dev";

/// Both keys of an API credential. No `Debug`: one is secret.
#[derive(Clone)]
pub struct Keys {
    /// Names it.
    pub access_key_id: AccessKeyId,
    /// Proves it.
    pub secret_key: SecretKey,
}

impl Keys {
    /// A new credential's keys.
    pub fn generate() -> Result<Self> {
        let (access_key_id, secret_key) = pi_auth::credential::generate()?;
        Ok(Self { access_key_id, secret_key })
    }

    /// What a client signs with.
    pub fn credential(&self) -> Credential {
        let signer = Arc::new(Signer::new(self.access_key_id, &self.secret_key));
        Credential::Signer { signer, cluster: CLUSTER.parse().expect("the cluster's name is a label") }
    }

    /// The lines of a `user` in the configuration of `pi`.
    pub(crate) fn user_config(&self) -> Zeroizing<String> {
        let (access, secret) = (self.access_key_id, self.secret_key.to_text());
        Zeroizing::new(format!("    access-key: {access}\n    secret-key: {}\n", secret.as_str()))
    }
}

/// The file of a credential: `operator`, or a tenant's or a kubelet's name behind what it is.
fn file(dir: &Path, name: &str) -> PathBuf {
    dir.join("keys").join(format!("{name}.yaml"))
}

/// The operator's keys; `None` for a cluster of a version that made none.
pub(crate) fn operator(dir: &Path) -> Result<Option<Keys>> {
    let path = file(dir, "operator");
    if path.exists() { read(&path).map(Some) } else { Ok(None) }
}

/// The operator's keys, made where there are none.
pub(crate) fn make_operator(dir: &Path) -> Result<Keys> {
    read_or_make(&file(dir, "operator"), Grant::Operator)
}

/// The keys of a tenant's admin, made where there are none. Regions are not told.
pub(crate) fn make_tenant(dir: &Path, tenant: &str) -> Result<Keys> {
    let grant = Grant::Tenant { tenant: tenant.parse()?, roles: "admin".parse()? };
    read_or_make(&file(dir, &format!("tenant-{tenant}")), grant)
}

/// The file of a kubelet's credential, which its configuration names.
pub(crate) fn kubelet_file(dir: &Path, machine: &str) -> PathBuf {
    file(dir, &format!("kubelet-{machine}"))
}

/// The keys of the kubelet on a machine, made where there are none. Its region is not told.
pub(crate) fn make_kubelet(dir: &Path, machine: &str, region: &str) -> Result<Keys> {
    let grant = Grant::Kubelet { node_name: machine.parse()?, region: region.parse()? };
    read_or_make(&kubelet_file(dir, machine), grant)
}

fn read_or_make(path: &Path, grant: Grant) -> Result<Keys> {
    if !path.exists() {
        let dir = path.parent().unwrap_or(Path::new("."));
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
        made.with_context(|| format!("cannot make {}", dir.display()))?;
        KeyFile::generate(PRINCIPAL.parse()?, grant)?.write(path)?;
    }
    read(path)
}

fn read(path: &Path) -> Result<Keys> {
    let file =
        KeyFile::read(path).context("remove the cluster's directory: its credentials cannot be used")?;
    Ok(Keys { access_key_id: file.access_key, secret_key: file.secret_key().clone() })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn keys_are_made_once_in_a_private_file_and_read_again() {
        let dir = tempfile::tempdir().unwrap();
        assert!(operator(dir.path()).unwrap().is_none());
        let made = make_operator(dir.path()).unwrap();
        let again = make_operator(dir.path()).unwrap();
        assert_eq!(made.access_key_id, again.access_key_id);
        assert_eq!(made.secret_key.public_key(), again.secret_key.public_key());
        assert_ne!(make_tenant(dir.path(), "acme").unwrap().access_key_id, made.access_key_id);
        let kubelet = make_kubelet(dir.path(), "us-central1-1", "us-central1").unwrap();
        let file = kubelet_file(dir.path(), "us-central1-1");
        assert_eq!(file, dir.path().join("keys/kubelet-us-central1-1.yaml"));
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.contains("\nkubelet: us-central1-1\nregion: us-central1\n"));
        assert!(text.contains(kubelet.access_key_id.as_str()));
        assert!(make_kubelet(dir.path(), "No_Machine", "us-central1").is_err());
        let mode = fs::metadata(dir.path().join("keys/operator.yaml")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        fs::write(dir.path().join("keys/operator.yaml"), "kind: Credential\n").unwrap();
        assert!(operator(dir.path()).err().unwrap().to_string().contains("remove the cluster's directory"));
    }
}
