//! Rotates a running cluster's certificate authority as the operator docs describe: trust both
//! authorities, switch to new certificates, then remove the old authority.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::SystemTime;

use anyhow::{Context, Result};
use pi_auth::pki::{CA_KEY_FILE, Validity, create_ca, issue};
use pi_dev::{Cluster, Process, Role, eventually};
use tokio::net::TcpStream;

/// Replaces every certificate and the authority. Returns when every process uses them.
///
/// # Errors
/// The cluster speaks plaintext, a file cannot be written, or a process does not take the new
/// files.
pub async fn replace_certificates(cluster: &Cluster) -> Result<()> {
    let trusted = cluster.ca().context("the cluster speaks plaintext")?;
    let pki = trusted.parent().context("the file has no parent directory")?;
    let next = tempfile::tempdir()?;
    let ca = create_ca(next.path(), &"pi-dev".parse()?, SystemTime::now())?;
    let (old, new) = (fs::read(&trusted)?, fs::read(ca.certificate_path())?);

    await_started(cluster).await?;
    let before = reloads(cluster);
    put(&[old, new.clone()].concat(), &trusted)?;
    await_reloads(cluster, &before).await?;

    let before = reloads(cluster);
    let processes = cluster.processes().iter().filter_map(owner);
    let own = ("pi-dev".to_owned(), "pi://pi-dev/gateway/pi-dev".to_owned());
    for (stem, uri) in processes.chain([own]) {
        let names = ["localhost", "127.0.0.1"].map(str::to_owned);
        let issued = issue(&ca, &uri.parse()?, &names, Validity::days(SystemTime::now(), 60))?;
        let pair = issued.write(next.path(), &stem)?;
        put(&fs::read(pair.key)?, &pki.join(format!("{stem}.key")))?;
        put(&fs::read(pair.certificate)?, &pki.join(format!("{stem}.crt")))?;
    }
    await_reloads(cluster, &before).await?;

    let before = reloads(cluster);
    put(&fs::read(next.path().join(CA_KEY_FILE))?, &pki.join(CA_KEY_FILE))?;
    put(&new, &trusted)?;
    await_reloads(cluster, &before).await
}

/// The file stem and URI of a process's certificate; `None` for a kubelet.
fn owner(process: &Process) -> Option<(String, String)> {
    let stem = process.name().replace('/', "-");
    let whom = match process.role {
        Role::Region => format!("region/{}/node/{}", process.region, process.node),
        Role::Gateway => format!("gateway/{stem}"),
        Role::Kubelet => return None,
    };
    Some((stem, format!("pi://pi-dev/{whom}")))
}

/// Replaces a file atomically, as a certificate manager does.
fn put(text: &[u8], path: &Path) -> Result<()> {
    let next = path.with_extension("next");
    fs::write(&next, text)?;
    fs::set_permissions(&next, PermissionsExt::from_mode(0o600))?;
    fs::rename(next, path).with_context(|| format!("cannot replace {}", path.display()))
}

/// Waits until every server listens, and so has read its certificates. A server that is still
/// starting would read the new files directly and never log a reload.
async fn await_started(cluster: &Cluster) -> Result<()> {
    for process in cluster.processes().iter().filter(|it| it.role != Role::Kubelet) {
        // A node may be behind a proxy, which accepts connections even while the node is down.
        let address = match process.role {
            Role::Region => cluster.spec().listen(&process.address)?,
            _ => process.address.parse()?,
        };
        let listens = || async { TcpStream::connect(address).await.ok() };
        eventually(&format!("{} listens", process.name()), listens).await?;
    }
    Ok(())
}

/// The number of certificate reloads in a process's log.
fn reloads_of(process: &Process) -> usize {
    let log = fs::read_to_string(process.log()).unwrap_or_default();
    log.matches("reloaded the TLS certificates").count()
}

fn reloads(cluster: &Cluster) -> Vec<usize> {
    cluster.processes().iter().map(reloads_of).collect()
}

/// Waits until every server has logged more reloads than in `before`.
async fn await_reloads(cluster: &Cluster, before: &[usize]) -> Result<()> {
    let processes = cluster.processes().iter().zip(before);
    for (process, before) in processes.filter(|(process, _)| process.role != Role::Kubelet) {
        let again = || async { (reloads_of(process) > *before).then_some(()) };
        eventually(&format!("{} uses new certificates", process.name()), again).await?;
    }
    Ok(())
}
