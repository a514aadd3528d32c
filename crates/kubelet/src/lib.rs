//! The kubelet: the agent of one machine. It pulls the images of the pods that are bound to the machine, with the secrets that
//! they name, and waits for those that are not there yet.
//!
//! Built as observe → plan → execute. [`stream`] and [`heartbeat`] observe, [`plan`] decides and does nothing, [`agent`] does
//! and decides nothing; [`pull`] gets an image. Read `plan/mod.rs` first, then `tests/scripts`.
//!
//! What is here is soft: a kubelet that was killed asks its region for everything and goes on from there; what it finished is
//! in the pods' status and in its image layout.
//!
//! **Invariant:** payloads are in memory alone, and wiped when the last pod that names them goes, or they do.
//! **Invariant:** a kubelet that its region has not acknowledged for three quarters of the grace pulls and reports nothing; nor
//! does one while another one acts for its machine.
//!
//! Absent on purpose: running containers.

mod agent;
pub mod config;
pub mod heartbeat;
mod instance;
mod metrics;
pub mod plan;
pub mod pull;
pub mod secrets;
mod stream;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use pi_auth::Grant;
use pi_client::{Client, KeyFile};
use pi_net::monitor;
use pi_runtime::shutdown::Shutdown;
use pi_runtime::tasks::Supervisor;
use tokio::sync::{mpsc, watch};

use agent::Agent;
use config::Config;
use instance::Instance;
use metrics::Page;
use plan::Planner;
use pull::Puller;
use pull::cri::Cri;
use pull::oci::Oci;

/// Inputs that wait for the planner; then the stream waits.
const INPUTS_MAX: usize = 256;
/// How long the parts are given to end.
const DRAIN: Duration = Duration::from_secs(5);

/// Runs a kubelet until `shutdown`.
///
/// # Errors
/// The configuration, the credential or the data directory cannot be used, or a part failed.
pub async fn run(config: Config, shutdown: Shutdown) -> anyhow::Result<()> {
    config.check()?;
    let client = client(&config)?;
    let monitor_listener = monitor::bind(monitor::address(&config.monitor_listen, &config.monitor)?).await?;
    std::fs::create_dir_all(&config.data_dir)
        .with_context(|| format!("key `data_dir`: cannot make {}", config.data_dir.display()))?;
    let instance = Arc::new(Instance::begin(&config.data_dir)?);
    let puller = puller(&config).await?;
    let (to_planner, inputs) = mpsc::channel(INPUTS_MAX);
    let (acknowledged, until) = watch::channel(None);
    let planner =
        Planner::new(config.region.clone(), config.node_name.to_string(), config.policy()?, rand::random());
    let agent = Agent::new(&config, instance.id, planner, client.clone(), puller, inputs, until.clone());

    let mut supervisor = Supervisor::new(shutdown.clone());
    let page = Arc::new(Page { metrics: agent.metrics(), shutdown: shutdown.clone() });
    supervisor.spawn("monitoring", monitor::serve(monitor_listener, page, shutdown.clone()));
    let beats = heartbeat::keep(
        client.clone(),
        config.clone(),
        Arc::clone(&instance),
        acknowledged,
        shutdown.clone(),
    );
    supervisor.spawn("heartbeats", beats);
    let follow = stream::follow(client, config.clone(), instance.id, to_planner, until, shutdown.clone());
    supervisor.spawn("stream", follow);
    supervisor.spawn("agent", agent.run(shutdown));
    tracing::info!(region = %config.region, node_name = %config.node_name, "serving");
    pi_runtime::notify::ready();
    let stopped = supervisor.run(DRAIN).await.context("the kubelet stopped");
    // Nothing acts any more, and whoever comes next need not wait.
    if let Err(error) = instance.end() {
        tracing::warn!(%error, "the next kubelet here may have to wait until this one was silent for long enough");
    }
    stopped
}

/// A client with the kubelet's own credential, which must be this machine's.
fn client(config: &Config) -> anyhow::Result<Client> {
    let key = KeyFile::read(&config.credential).context("key `credential`")?;
    match &key.grant {
        Grant::Kubelet { node_name, region } => ensure!(
            *node_name == config.node_name && *region == config.region,
            "key `credential`: {} is for machine {node_name} in region {region}, this is {} in {}; make one with: pi \
             credential create NAME --kubelet {1} --region {2}",
            config.credential.display(),
            config.node_name,
            config.region
        ),
        Grant::Tenant { .. } | Grant::Operator => bail!(
            "key `credential`: {} is no kubelet's; make one with: pi credential create NAME --kubelet {} --region {}",
            config.credential.display(),
            config.node_name,
            config.region
        ),
    }
    let builder = Client::builder()
        .endpoints(config.gateways.clone())
        .region(config.region.clone())
        .credential(key.credential(config.cluster.clone()));
    let builder = match &config.ca {
        Some(ca) => builder.ca(ca.clone()),
        None => builder.insecure_plaintext(),
    };
    Ok(builder.connect_lazy()?)
}

async fn puller(config: &Config) -> anyhow::Result<Arc<dyn Puller>> {
    if let Some(endpoint) = &config.cri {
        return Ok(Arc::new(Cri::new(endpoint)?));
    }
    let images = config.data_dir.join("images");
    pull::oci::sweep(&images).await.with_context(|| format!("cannot clean up {}", images.display()))?;
    Ok(Arc::new(Oci::new(images, &config.pull)?))
}
