//! The systems under test: regions of three nodes behind a gateway, and their peers.
//!
//! Everything listens on loopback and keeps its data below one directory.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt, stream};
use pi_client::{CallOptions, admin};
use pi_dev::{Cluster, Role, Spec};
use rustix::process::Signal;

use crate::args::{Api, Run, Service};
use crate::failover::Group;
use crate::peers::Peer;
use crate::target::{self, REGION};

/// Nodes of each system.
pub const NODES: usize = 3;
/// Quota of each tenant: more than any run creates.
const QUOTA: u32 = 1_000_000;
/// Number of quotas that are set concurrently.
const CONCURRENT_QUOTAS: usize = 64;

/// One server process.
#[derive(Clone, Debug)]
pub struct Server {
    /// `gateway`, `leader`, `follower`, `member` or `api-server`.
    pub part: &'static str,
    pub pid: u32,
}

impl Server {
    pub const API_SERVER: &str = "api-server";

    /// Whether the server stores data. Memory is reported for nodes only.
    pub fn is_node(&self) -> bool {
        ![GATEWAY, Self::API_SERVER].contains(&self.part)
    }
}

const GATEWAY: &str = "gateway";

/// The Pi Secrets clusters that a run can start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variant {
    /// The cluster under test, configured by the command line.
    Measured,
    /// A baseline with plaintext and unsigned tokens.
    Insecure,
    /// A baseline that runs another build.
    Build,
    /// An idle cluster for timing failovers and single commands.
    Idle,
    /// A baseline with fewer tenants, regions or items.
    Small,
}

impl Variant {
    const ALL: [Self; 5] = [Self::Measured, Self::Insecure, Self::Build, Self::Idle, Self::Small];

    /// The cluster's name in the table, and the name of its directory.
    const fn name(self) -> &'static str {
        match self {
            Self::Measured => "pi",
            Self::Insecure => "insecure",
            Self::Build => "build",
            Self::Idle => "alone",
            Self::Small => "small",
        }
    }
}

/// A system under test, running.
pub enum System {
    Pi(Box<Pi>),
    Peer(Box<Peer>),
}

impl System {
    /// The system's name in the table.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Pi(pi) => pi.variant.name(),
            Self::Peer(peer) => peer.name(),
        }
    }

    pub fn service(&self) -> Service {
        match self {
            Self::Pi(pi) => {
                let spec = pi.cluster.spec();
                Service {
                    api: Api::Pi,
                    endpoints: pi.cluster.gateways(),
                    ca: pi.cluster.ca(),
                    keys: (!spec.insecure_tokens).then(|| spec.dir.join("keys")),
                    users: false,
                }
            }
            Self::Peer(peer) => peer.service(),
        }
    }

    /// The processes with their current roles; leadership can move between rounds.
    pub async fn servers(&self) -> Result<Vec<Server>> {
        match self {
            Self::Pi(pi) => pi.servers().await,
            Self::Peer(peer) => peer.servers(),
        }
    }
}

/// A running Pi Secrets cluster.
pub struct Pi {
    variant: Variant,
    pub cluster: Cluster,
}

impl Pi {
    pub async fn start(dir: &Path, run: &Run, variant: Variant) -> Result<Self> {
        Self::start_with(dir, run, variant, |_| {}).await
    }

    /// Starts a cluster whose size or settings `adjust` changes.
    pub async fn start_with(
        dir: &Path,
        run: &Run,
        variant: Variant,
        adjust: impl FnOnce(&mut Spec),
    ) -> Result<Self> {
        let insecure = run.insecure || variant == Variant::Insecure;
        let other_build = if variant == Variant::Build { run.build.as_ref() } else { None };
        let mut spec = Spec {
            region_program: other_build.map(|dir| dir.join("pi-region")),
            gateway_program: other_build.map(|dir| dir.join("pi-gateway")),
            regions: vec![REGION.parse()?],
            nodes: NODES as u64,
            kubelets: 0,
            insecure_plaintext: insecure,
            insecure_tokens: insecure,
            region_settings: run.region_settings.clone(),
            gateway_settings: run.gateway_settings.clone(),
            ..Spec::new(dir.join(variant.name()))
        };
        adjust(&mut spec);
        let cluster =
            Cluster::up(spec, &mut |what| eprintln!("  {what}")).await.context("starting Pi Secrets")?;
        Ok(Self { variant, cluster })
    }

    /// Stops all clusters under `dir`, including one whose startup was interrupted.
    pub async fn stop(dir: &Path) -> Result<()> {
        let mut ended = Ok(());
        for variant in Variant::ALL {
            // A cluster that cannot be opened was never started.
            if let Ok(mut cluster) = Cluster::open(&dir.join(variant.name())) {
                // A frozen leader cannot shut down.
                for process in cluster.processes() {
                    ended = ended.and(process.signal(Signal::CONT));
                }
                ended = ended.and(cluster.down().await);
            }
        }
        ended
    }

    /// Raises each tenant's quota and, if tokens are signed, creates its credential.
    pub async fn raise_quotas(&self, tenants: usize) -> Result<()> {
        let operator = self.cluster.operator(REGION)?;
        let began = Instant::now();
        stream::iter((0..tenants).map(|number| {
            let operator = operator.clone();
            async move {
                if !self.cluster.spec().insecure_tokens {
                    self.cluster.tenant_keys(&target::tenant(number)).await?;
                }
                let request = admin::SetQuotaRequest {
                    region: REGION.to_owned(),
                    tenant: target::tenant(number),
                    secrets_max: Some(QUOTA),
                    pods_max: None,
                };
                operator.set_quota(request, CallOptions::default()).await?;
                anyhow::Ok(())
            }
        }))
        .buffer_unordered(CONCURRENT_QUOTAS)
        .try_collect::<()>()
        .await
        .context("raising quotas")?;
        eprintln!("  quotas of {tenants} tenants raised in {:.1} s", began.elapsed().as_secs_f64());
        Ok(())
    }

    async fn servers(&self) -> Result<Vec<Server>> {
        let mut servers = Vec::new();
        for process in self.cluster.status().await {
            let part = match (process.role, process.leader) {
                (Role::Gateway, _) => GATEWAY,
                (Role::Region, true) => "leader",
                (Role::Region, false) => "follower",
                (Role::Kubelet, _) => continue,
            };
            let pid = process.pid.with_context(|| format!("{part} {} is not running", process.node))?;
            servers.push(Server { part, pid });
        }
        Ok(servers)
    }
}
