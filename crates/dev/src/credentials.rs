//! The API credentials of a local cluster. The operator's public key is in every node's
//! configuration. Tenants and kubelets are registered through the API.
//!
//! The files in `DIR/keys` have the format and mode (0600) of `pi credential create`, so `pi` can
//! use them. Access to the directory gives full control, which is acceptable only for development.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use pi_auth::jwt::Signer;
use pi_auth::{AccessKeyId, Grant, SecretKey};
use pi_client::{Credential, KeyFile};
use zeroize::Zeroizing;

use crate::spec::CLUSTER;

/// The principal of every credential that `pi-dev` creates.
pub(crate) const PRINCIPAL: &str = "pi-dev";

/// Both keys of an API credential. No `Debug`: one is secret.
#[derive(Clone)]
pub struct Keys {
    /// The credential's public identifier.
    pub access_key_id: AccessKeyId,
    /// The key that signs request tokens.
    pub secret_key: SecretKey,
}

impl Keys {
    /// Generates a random pair.
    pub fn generate() -> Result<Self> {
        let (access_key_id, secret_key) = pi_auth::credential::generate()?;
        Ok(Self { access_key_id, secret_key })
    }

    /// The credential for a client's builder.
    pub fn credential(&self) -> Credential {
        let signer = Arc::new(Signer::new(self.access_key_id, &self.secret_key));
        Credential::Signer { signer, cluster: CLUSTER.parse().expect("the cluster's name is a label") }
    }

    /// The lines of a `user` in the configuration of `pi`.
    pub(crate) fn user_config(&self) -> Zeroizing<String> {
        let access = self.access_key_id;
        let secret = self.secret_key.to_text();
        Zeroizing::new(format!("    access-key: {access}\n    secret-key: {}\n", secret.as_str()))
    }
}

/// A credential's file. `name` is `operator`, `tenant-NAME` or `kubelet-MACHINE`.
fn file(dir: &Path, name: &str) -> PathBuf {
    dir.join("keys").join(format!("{name}.yaml"))
}

/// Reads the operator's keys. `None` if their file is missing.
pub(crate) fn operator(dir: &Path) -> Result<Option<Keys>> {
    let path = file(dir, "operator");
    if path.exists() { read(&path).map(Some) } else { Ok(None) }
}

/// Reads or creates the operator's keys.
pub(crate) fn make_operator(dir: &Path) -> Result<Keys> {
    read_or_make(&file(dir, "operator"), Grant::Operator)
}

/// Reads or creates a tenant admin's keys, without registering them in a region.
pub(crate) fn make_tenant(dir: &Path, tenant: &str) -> Result<Keys> {
    let grant = Grant::Tenant { tenant: tenant.parse()?, roles: "admin".parse()? };
    read_or_make(&file(dir, &format!("tenant-{tenant}")), grant)
}

/// The file of a kubelet's credential, which its configuration names.
pub(crate) fn kubelet_file(dir: &Path, machine: &str) -> PathBuf {
    file(dir, &format!("kubelet-{machine}"))
}

/// Reads or creates a kubelet's keys, without registering them in its region.
pub(crate) fn make_kubelet(dir: &Path, machine: &str, region: &str) -> Result<Keys> {
    let grant = Grant::Kubelet { node_name: machine.parse()?, region: region.parse()? };
    read_or_make(&kubelet_file(dir, machine), grant)
}

fn read_or_make(path: &Path, grant: Grant) -> Result<Keys> {
    if !path.exists() {
        let dir = path.parent().unwrap_or(Path::new("."));
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
        made.with_context(|| format!("cannot create {}", dir.display()))?;
        KeyFile::generate(PRINCIPAL.parse()?, grant)?.write_outside_git(path)?;
    }
    read(path)
}

fn read(path: &Path) -> Result<Keys> {
    let file = KeyFile::read(path)
        .context("cannot read the cluster's credentials. Remove the cluster's directory and start again")?;
    Ok(Keys { access_key_id: file.access_key, secret_key: file.secret_key().clone() })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn keys_are_created_once_in_a_private_file() {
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
        assert!(operator(dir.path()).err().unwrap().to_string().contains("Remove the cluster's directory"));
    }
}
