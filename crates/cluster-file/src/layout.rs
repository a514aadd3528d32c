//! The names in a cluster's directory that both `pi` and `pi-region` use. That directory is the one
//! of the cluster file. Only `pi-region` knows the other files in `keys`.

use std::path::{Path, PathBuf};

use pi_types::{ClusterName, RegionName};

use crate::Host;

/// The generated configuration of `pi`.
pub const CONFIG: &str = "config";
/// The directory with a record of each formed region.
pub const FORMED: &str = "formed";
/// The directory with each machine's file.
pub const HOSTS: &str = "hosts";
/// The directory with all keys and certificates.
pub const KEYS: &str = "keys";
/// The name of the operator credential of the Helm chart's Jobs, and of its Kubernetes Secret.
pub const ROLLOUT: &str = "pi-rollout";
/// The operator's file with the cluster's CAs, and the CA of the gateways' public certificate.
pub const TRUSTED: &str = "trusted.crt";

/// Maximum length of the name in a gateway's certificate identity.
const GATEWAY_NAME_BYTES_MAX: usize = 128;

/// The files of a certificate and its key.
#[derive(Clone, Debug)]
pub struct Pair {
    /// The certificate, in PEM.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

impl Pair {
    /// The files `STEM.crt` and `STEM.key` in `dir`.
    pub fn new(dir: &Path, stem: &str) -> Self {
        Self { certificate: dir.join(format!("{stem}.crt")), key: dir.join(format!("{stem}.key")) }
    }
}

/// The paths below the directory [`KEYS`], or below a copy of it.
#[derive(Clone, Debug)]
pub struct KeyPaths {
    /// The directory itself.
    pub dir: PathBuf,
}

impl KeyPaths {
    /// The directory beside the cluster file at `file`.
    pub fn beside(file: &Path) -> Self {
        Self { dir: file.with_file_name(KEYS) }
    }

    /// The directory with the present and the earlier CAs.
    pub fn ca_dir(&self) -> PathBuf {
        self.dir.join("ca")
    }

    /// The CAs that the servers trust, and the key of the first one.
    pub fn ca(&self) -> Pair {
        Pair::new(&self.ca_dir(), "ca")
    }

    /// The first operator's credential. It may be kept elsewhere.
    pub fn credential(&self) -> PathBuf {
        self.dir.join("root.yaml")
    }

    /// The file with the nodes' section `[operator]`. It names the operator of
    /// [`Self::credential`], until that operator is replaced.
    pub fn operator(&self) -> PathBuf {
        self.dir.join("operator.toml")
    }

    /// The directory with the gateways' certificates.
    pub fn gateways_dir(&self) -> PathBuf {
        self.dir.join("gateways")
    }

    /// A gateway's certificate from the cluster's CA.
    pub fn gateway(&self, host: &Host) -> Pair {
        Pair::new(&self.gateways_dir(), host.as_str())
    }

    /// The directory with a directory for each region.
    pub fn regions_dir(&self) -> PathBuf {
        self.dir.join("regions")
    }

    /// The directory with the keys of a region and its nodes.
    pub fn region(&self, region: &RegionName) -> PathBuf {
        self.regions_dir().join(region.as_str())
    }

    /// The credential of the Helm chart's Jobs in a region.
    pub fn job_credential(&self, region: &RegionName) -> PathBuf {
        self.region(region).join("rollout.yaml")
    }
}

/// The name in a gateway's identity, under which it reports to the nodes. `certified` has the names
/// in its certificate, if it has one. A running gateway refuses a certificate with another name, so
/// an imported name stays.
pub fn gateway_name<'a>(
    cluster: &ClusterName,
    host: &Host,
    certified: impl IntoIterator<Item = &'a String>,
) -> String {
    let prefix = format!("pi://{cluster}/gateway/");
    let existing = certified.into_iter().find_map(|name| name.strip_prefix(&prefix));
    let by_host = || host.as_str().replace(':', "-").chars().take(GATEWAY_NAME_BYTES_MAX).collect();
    existing.map_or_else(by_host, str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_is_named_by_its_certificate_or_else_by_its_host() {
        let name = |host: &str, certified: &[&str]| {
            let certified = Vec::from_iter(certified.iter().map(ToString::to_string));
            gateway_name(&"pi".parse().unwrap(), &host.parse().unwrap(), &certified)
        };
        assert_eq!(name("a.example.com", &["a.example.com", "pi://pi/gateway/imported"]), "imported");
        assert_eq!(name("a.example.com", &["pi://other/gateway/imported"]), "a.example.com");
        assert_eq!(name("fd00::1", &[]), "fd00--1");
    }
}
