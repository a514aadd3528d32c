//! The systems that Pi Secrets is compared with. Each has three nodes on loopback.
//!
//! - `etcd`, `vault`, `kubernetes`: the servers of one peer, and its client.
//! - `programs`, `process`, `rest`: find the programs, run them, and call their HTTP APIs.

mod etcd;
mod kubernetes;
mod process;
mod programs;
mod rest;
mod vault;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail};
use futures::future::try_join_all;
use pi_auth::pki;
use pi_client::Pair;
use rustix::process::Signal;
use tonic::transport::Channel;

use self::etcd::{Etcd, Protection};
use self::kubernetes::Kubernetes;
use self::process::Process;
pub use self::programs::{Programs, old_etcd_warning};
use self::vault::Vault;
use crate::args::{Api, Load, Service};
use crate::connect;
use crate::failover::{Fault, Group, Writer};
use crate::servers::Server;
use crate::target::{self, Name, TENANTS, Target};

/// Timeout of one attempt to reach a server.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of tenants that are set up concurrently in etcd and Kubernetes.
const CONCURRENT_TENANTS: usize = 64;

/// The peers that a run can start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    EtcdSecured,
    EtcdBare,
    Vault,
    Kubernetes,
}

impl Kind {
    /// The peer's name in the table, and the name of its directory.
    pub const fn name(self) -> &'static str {
        match self {
            Self::EtcdSecured => "etcd-secured",
            Self::EtcdBare => "etcd-bare",
            Self::Vault => "vault",
            Self::Kubernetes => "kubernetes",
        }
    }
}

/// A running peer. Dropping it kills its processes.
pub struct Peer {
    kind: Kind,
    servers: Servers,
}

enum Servers {
    Etcd(Etcd),
    Vault(Vault),
    Kubernetes(Box<Kubernetes>),
}

impl Peer {
    /// Starts the peers concurrently, each in a new directory below `dir` and with `tenants`
    /// tenants.
    pub async fn start_all(
        kinds: &[Kind],
        programs: &Programs,
        dir: &Path,
        tenants: usize,
    ) -> Result<Vec<Self>> {
        let start = async |kind: Kind| {
            eprintln!("  starting {}", kind.name());
            let began = std::time::Instant::now();
            let peer = Self::start(kind, programs, &dir.join(kind.name()), tenants).await;
            let peer = peer.with_context(|| format!("cannot start {}", kind.name()))?;
            eprintln!("  {} is ready after {:.1} s", kind.name(), began.elapsed().as_secs_f64());
            anyhow::Ok(peer)
        };
        try_join_all(kinds.iter().copied().map(start)).await
    }

    async fn start(kind: Kind, programs: &Programs, dir: &Path, tenants: usize) -> Result<Self> {
        // Each server runs in its own directory, where a relative path would not resolve.
        let dir = &std::path::absolute(dir)?;
        let tls = Certificates::create(&dir.join("pki"))?;
        let servers = match kind {
            Kind::EtcdSecured => {
                Servers::Etcd(Etcd::start(programs, dir, Protection::Users(&tls, tenants)).await?)
            }
            Kind::EtcdBare => Servers::Etcd(Etcd::start(programs, dir, Protection::None).await?),
            Kind::Vault => Servers::Vault(Vault::start(programs, dir, &tls, tenants).await?),
            Kind::Kubernetes => {
                Servers::Kubernetes(Box::new(Kubernetes::start(programs, dir, &tls, tenants).await?))
            }
        };
        Ok(Self { kind, servers })
    }

    pub fn service(&self) -> Service {
        match &self.servers {
            Servers::Etcd(etcd) => etcd.service(),
            Servers::Vault(vault) => vault.service(),
            Servers::Kubernetes(kubernetes) => kubernetes.service(),
        }
    }

    /// Writes the kubeconfig of an administrator who reaches this peer at `address`.
    pub fn write_kubeconfig(&self, address: &str) -> Result<PathBuf> {
        match &self.servers {
            Servers::Kubernetes(kubernetes) => kubernetes.write_kubeconfig(address),
            Servers::Etcd(_) | Servers::Vault(_) => bail!("{} has no kubeconfig", self.kind.name()),
        }
    }

    /// The processes whose CPU time counts for this peer.
    pub fn servers(&self) -> Result<Vec<Server>> {
        let members = self.nodes().iter().map(|node| Ok(Server { part: "member", pid: node.pid()? }));
        let mut servers = members.collect::<Result<Vec<Server>>>()?;
        if let Servers::Kubernetes(kubernetes) = &self.servers {
            servers.push(Server { part: Server::API_SERVER, pid: kubernetes.api_server.pid()? });
        }
        Ok(servers)
    }

    /// Kills every process and waits until it has exited.
    pub async fn stop(&mut self) -> Result<()> {
        if let Servers::Kubernetes(kubernetes) = &mut self.servers {
            kubernetes.api_server.kill().await?;
        }
        for node in self.nodes_mut() {
            node.kill().await?;
        }
        Ok(())
    }

    /// The members of the peer's Raft group.
    fn nodes(&self) -> &[Process] {
        match &self.servers {
            Servers::Etcd(etcd) => &etcd.members,
            Servers::Vault(vault) => &vault.nodes,
            Servers::Kubernetes(kubernetes) => &kubernetes.etcd.members,
        }
    }

    fn nodes_mut(&mut self) -> &mut [Process] {
        match &mut self.servers {
            Servers::Etcd(etcd) => &mut etcd.members,
            Servers::Vault(vault) => &mut vault.nodes,
            Servers::Kubernetes(kubernetes) => &mut kubernetes.etcd.members,
        }
    }
}

impl Group for Peer {
    type Node = usize;

    fn name(&self) -> &'static str {
        self.kind.name()
    }

    async fn writer(&self, serial: usize) -> Result<Writer> {
        let service = self.service();
        let servers = service.endpoints.len();
        let client = async move || {
            let connect = |address| connect::channel(address, service.ca.as_deref(), ATTEMPT_TIMEOUT);
            let channels = try_join_all(service.endpoints.iter().map(String::as_str).map(connect)).await?;
            Client::new(&service, channels, 1).await
        };
        Writer::of_peer(client, servers, serial)
    }

    async fn leader(&self) -> Result<usize> {
        match &self.servers {
            Servers::Etcd(etcd) => etcd.leader().await,
            Servers::Vault(vault) => vault.leader().await,
            Servers::Kubernetes(kubernetes) => kubernetes.etcd.leader().await,
        }
    }

    async fn inject(&mut self, fault: Fault, node: usize) -> Result<()> {
        match fault {
            Fault::Kill => self.nodes_mut()[node].kill().await,
            Fault::Freeze => self.nodes()[node].signal(Signal::STOP),
        }
    }

    async fn recover(&mut self, fault: Fault, node: usize) -> Result<()> {
        match fault {
            Fault::Kill => self.nodes_mut()[node].restart()?,
            Fault::Freeze => self.nodes()[node].signal(Signal::CONT)?,
        }
        match &self.servers {
            Servers::Etcd(etcd) => etcd.await_member(node).await,
            Servers::Vault(vault) => vault.rejoin(node).await,
            Servers::Kubernetes(kubernetes) => kubernetes.etcd.await_member(node).await,
        }
    }
}

/// A client of one peer, with the credentials of its tenants.
pub enum Client {
    Etcd(etcd::Client),
    Vault(vault::Client),
    Kubernetes(kubernetes::Client),
}

impl Client {
    /// The client of a load process.
    pub async fn connect(load: &Load) -> Result<Self> {
        let mut service = load.service.clone();
        if service.api == Api::Vault {
            // Only the active node serves requests.
            let leader = vault::active_node(&service.endpoints, service.ca.as_deref()).await?;
            service.endpoints = vec![service.endpoints[leader].clone()];
        }
        Self::new(&service, target::channels(&service, load.serial).await?, TENANTS).await
    }

    /// A client for the first `tenants` tenants.
    async fn new(service: &Service, channels: Vec<Channel>, tenants: usize) -> Result<Self> {
        Ok(match service.api {
            Api::Etcd => Self::Etcd(etcd::Client::new(service, channels, tenants).await?),
            Api::Vault => Self::Vault(vault::Client::new(service, channels)?),
            Api::Kubernetes => Self::Kubernetes(kubernetes::Client::new(service, channels)?),
            Api::Pi => bail!("Pi Secrets is not a peer"),
        })
    }
}

impl Target for Client {
    async fn create(&self, connection: usize, name: Name) -> Result<()> {
        match self {
            Self::Etcd(client) => client.create(connection, name).await,
            Self::Vault(client) => client.create(connection, name).await,
            Self::Kubernetes(client) => client.create(connection, name).await,
        }
    }

    async fn access(&self, connection: usize, name: Name) -> Result<()> {
        match self {
            Self::Etcd(client) => client.access(connection, name).await,
            Self::Vault(client) => client.access(connection, name).await,
            Self::Kubernetes(client) => client.access(connection, name).await,
        }
    }
}

/// The TLS material of one peer, of the same kind as that of Pi Secrets.
struct Certificates {
    ca: PathBuf,
    /// The server and client certificate of all of the peer's processes.
    own: Pair,
}

impl Certificates {
    fn create(dir: &Path) -> Result<Self> {
        // The certificate's `pi://` identity grants nothing: no node or gateway trusts this CA.
        let now = SystemTime::now();
        let ca = pki::create_ca(dir, &"peer".parse()?, now)?;
        let identity = "pi://peer/gateway/server".parse()?;
        let names = ["127.0.0.1", "localhost"].map(str::to_owned);
        let own = pki::issue(&ca, &identity, &names, pki::Validity::days(now, 7))?.write(dir, "server")?;
        Ok(Self { ca: ca.certificate_path().to_owned(), own })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failover;

    /// Vault is left out, because the tests do not install it.
    #[tokio::test]
    async fn etcd_and_kubernetes_store_secrets_and_survive_a_killed_leader() {
        let kinds = [Kind::EtcdSecured, Kind::Kubernetes];
        let Ok(programs) = Programs::installed(&kinds) else {
            return pi_test_report::skip("Kubernetes is not installed (cargo xtask setup)");
        };
        let dir = tempfile::tempdir().expect("a directory");

        for mut peer in Peer::start_all(&kinds, &programs, dir.path(), 2).await.expect("the peers start") {
            let service = peer.service();
            let channels = target::channels(&service, 0).await.expect("connections");
            let client = Client::new(&service, channels, 2).await.expect("a client");
            client.create(0, Name::prepared(1)).await.expect("a new secret");
            client.access(1, Name::prepared(1)).await.expect("the payload that was written");
            assert!(client.create(0, Name::prepared(1)).await.is_err(), "the secret exists");
            assert!(client.access(0, Name::prepared(0)).await.is_err(), "the secret does not exist");

            let steps = failover::measure(&mut peer, 1, 0).await.expect("writes continue");
            assert_eq!((steps[0].system, steps[0].what), (peer.name(), "leader killed"));
            // etcd's election timeout is at least 1 s, so a shorter pause means a follower was hit.
            assert!(steps[0].milliseconds[0] > 500.0, "{:?}", steps[0].milliseconds);
            peer.stop().await.expect("the peer stops");
        }
    }
}
