//! A cluster's certificate authority in `DIR/pki`, and the certificates of nodes and gateways.
//! A local registry has an authority of its own.
//!
//! `pi-dev` gets a gateway certificate to call nodes directly. Kubelets need no certificate,
//! because they authenticate with API credentials.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result};
use pi_auth::pki::{CA_CERTIFICATE_FILE, Ca, Validity, create_ca, issue};
use pi_auth::tls::{Material, Pair, Paths};

use crate::process::{Process, Role};
use crate::spec::CLUSTER;

const DAYS: u32 = 365;
/// `up` renews a certificate that expires within this time.
const RENEW_BEFORE_MS: i64 = 30 * 86_400_000;
/// The name under which `pi-dev`'s own certificate is stored.
pub(crate) const RUNNER: &str = "pi-dev";

pub(crate) fn ca(dir: &Path) -> PathBuf {
    dir.join("pki").join(CA_CERTIFICATE_FILE)
}

/// The certificate and key of `holder`, which is the name of a process or [`RUNNER`].
pub(crate) fn pair(dir: &Path, holder: &str) -> Pair {
    let file = |ending: &str| dir.join(format!("pki/{}.{ending}", holder.replace('/', "-")));
    Pair { certificate: file("crt"), key: file("key") }
}

/// Creates the authority if it is missing, and the certificates that are missing or expire soon.
pub(crate) fn ensure(dir: &Path, processes: &[Process]) -> Result<()> {
    let authority = authority(&dir.join("pki"), CLUSTER).context("cannot open or create the cluster's CA")?;
    let holders = processes.iter().filter_map(|process| match process.role {
        Role::Region => Some((process.name(), format!("region/{}/node/{}", process.region, process.node))),
        Role::Gateway => Some((process.name(), format!("gateway/gateway-{}", process.node))),
        Role::Kubelet => None,
    });

    for (holder, path) in holders.chain([(RUNNER.to_owned(), format!("gateway/{RUNNER}"))]) {
        let pair = pair(dir, &holder);
        let material = Material::load(Paths { ca: Some(ca(dir)), pair: Some(pair.clone()) });
        let end_ms = material.ok().and_then(|material| material.not_after_ms());
        if end_ms.is_none_or(|end_ms| end_ms <= pi_runtime::time::now_ms() + RENEW_BEFORE_MS) {
            // The processes read the new files when they start.
            _ = fs::remove_file(pair.certificate);
            _ = fs::remove_file(pair.key);
            let identity = format!("pi://{CLUSTER}/{path}").parse()?;
            let names = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
            let issued = issue(&authority, &identity, &names, Validity::days(SystemTime::now(), DAYS))?;
            issued.write(&dir.join("pki"), &holder.replace('/', "-"))?;
        }
    }
    Ok(())
}

/// Opens the authority in the directory `pki`, or creates it.
fn authority(pki: &Path, name: &str) -> Result<Ca> {
    let exists = pki.join(CA_CERTIFICATE_FILE).exists();
    Ok(if exists { Ca::open(pki)? } else { create_ca(pki, &name.parse()?, SystemTime::now())? })
}

/// The CA directory of the demo's registry. It exists before kubelets start, so that they trust it.
pub(crate) fn registry_dir(dir: &Path) -> PathBuf {
    dir.join("registry-pki")
}

/// Opens or creates a CA in `pki`, issues a new registry certificate, and returns the CA's file.
///
/// The certificate's `pi://` identity grants nothing: registry clients ignore it, and no node or
/// gateway trusts this CA.
pub(crate) fn issue_for_registry(pki: &Path) -> Result<PathBuf> {
    let authority = authority(pki, "registry")?;
    let names = ["127.0.0.1", "localhost"].map(str::to_owned);
    let identity = "pi://registry/gateway/registry".parse()?;
    for file in ["registry.crt", "registry.key"] {
        _ = fs::remove_file(pki.join(file));
    }
    issue(&authority, &identity, &names, Validity::days(SystemTime::now(), 1))?.write(pki, "registry")?;
    Ok(authority.certificate_path().to_path_buf())
}
