//! Measures how long writes wait while all certificates and the CA are replaced.
//!
//! The certificates are real files. Servers read them on a blocking thread, and the simulated clock
//! stands still until that thread is done.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use pi_auth::pki::{self, Ca, Validity};
use pi_client::{CallOptions, Pair, admin};
use pi_gateway::config::{Config, Tls};
use pi_net::PeerIdentity;
use pi_net::config::Files;
use tokio::time::sleep;

use super::Times;
use super::stage::{self, GATEWAY, Stage};
use super::writes::{self, Writer};
use crate::hosts::{self, Machine};
use crate::operator;

/// The file of the CAs that all processes trust.
const TRUSTED: &str = "trusted.crt";
/// Servers reload changed files within 3 s.
const RELOADED_WITHIN: Duration = Duration::from_millis(3_050);
/// The pause between two writes. It is long, because the scenario lasts 10 simulated seconds.
const PAUSE: Duration = Duration::from_millis(50);

/// Creates a CA and all certificates in `dir`, and makes the nodes and the gateway use them.
/// Returns the file of trusted CAs.
pub fn configure(dir: &Path, machines: &mut [Machine], gateway: &mut Config) -> Result<PathBuf> {
    let ca = create_ca(&dir.join("old"))?;
    issue_all(dir, &ca, machines.iter())?;
    trust(dir, &[&ca])?;

    for machine in machines {
        let Pair { certificate, key } = pair(dir, machine.address);
        machine.tls = Some(Files { ca: dir.join(TRUSTED), certificate, key });
    }
    let Pair { certificate, key } = gateway_pair(dir);
    gateway.insecure_plaintext = false;
    gateway.tls =
        Some(Tls { ca: dir.join(TRUSTED), certificate, key, user_certificate: None, user_key: None });
    Ok(dir.join(TRUSTED))
}

/// Replaces the CA in three steps, then restarts the leader so that new connections are needed.
pub async fn replace(stage: &Stage) -> Result<Times> {
    let writer = Writer::new(stage, PAUSE).await?;
    let dir = &stage.dir;
    let old = Ca::open(&dir.join("old"))?;
    let new = create_ca(&dir.join("new"))?;
    let mut times = Times::new();

    trust(dir, &[&old, &new])?;
    times.push(writer.during("trust both CAs", await_reload()).await?);

    issue_all(dir, &new, stage.hosts.iter().map(|host| &host.machine))?;
    times.push(writer.during("replace the certificates", await_reload()).await?);
    check_servers(stage, &new).await.context("a server has not reloaded its certificate")?;

    trust(dir, &[&new])?;
    times.push(writer.during("trust only the new CA", await_reload()).await?);
    times.push(writer.during("restart the leader", writes::restart_leader(stage)).await?);
    Ok(times)
}

/// The gateway's certificate and key.
pub fn gateway_pair(dir: &Path) -> Pair {
    pair(dir, GATEWAY)
}

fn pair(dir: &Path, address: Ipv4Addr) -> Pair {
    Pair { certificate: dir.join(format!("{address}.crt")), key: dir.join(format!("{address}.key")) }
}

async fn await_reload() -> Result<()> {
    sleep(RELOADED_WITHIN).await;
    Ok(())
}

/// Calls each server with a client that trusts only `ca`.
async fn check_servers(stage: &Stage, ca: &Ca) -> Result<()> {
    let trusted = || Some(ca.certificate_path().to_owned());
    for host in &stage.hosts {
        let node = stage.direct(&host.machine, trusted())?;
        node.status(admin::StatusRequest::default(), CallOptions::default()).await?;
    }
    let gateway = stage::builder(&hosts::gateway_address(GATEWAY), operator::TOKEN, trusted())?;
    gateway.connect_lazy()?.list_regions(CallOptions::default()).await?;
    Ok(())
}

fn create_ca(dir: &Path) -> Result<Ca> {
    Ok(pki::create_ca(dir, &hosts::CLUSTER.parse()?, SystemTime::now())?)
}

fn trust(dir: &Path, cas: &[&Ca]) -> Result<()> {
    let mut pem = Vec::new();
    for ca in cas {
        pem.extend(fs::read(ca.certificate_path())?);
    }
    let next = dir.join("next.crt");
    fs::write(&next, pem)?;
    Ok(fs::rename(next, dir.join(TRUSTED))?)
}

/// Creates or replaces the certificates of the nodes and the gateway.
fn issue_all<'m>(dir: &Path, ca: &Ca, machines: impl Iterator<Item = &'m Machine>) -> Result<()> {
    let cluster = ca.cluster();
    for machine in machines {
        let region = machine.region.clone();
        let node = PeerIdentity::Node { cluster: cluster.clone(), region, id: machine.id() };
        issue(dir, ca, &node, machine.address)?;
    }
    let gateway = PeerIdentity::Gateway { cluster: cluster.clone(), name: "gateway".parse()? };
    issue(dir, ca, &gateway, GATEWAY)
}

fn issue(dir: &Path, ca: &Ca, peer: &PeerIdentity, address: Ipv4Addr) -> Result<()> {
    let issued = pki::issue(ca, peer, &[address.to_string()], Validity::days(SystemTime::now(), 60))?;
    let next = issued.write(dir, "next")?;
    let used = pair(dir, address);
    fs::rename(next.key, used.key)?;
    Ok(fs::rename(next.certificate, used.certificate)?)
}
