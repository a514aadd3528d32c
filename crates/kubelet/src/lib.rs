//! The kubelet: the agent of one machine. It pulls the images of the machine's pods with their pull
//! secrets, and waits for secrets that do not exist yet. It does not run containers.
//!
//! `stream` and `heartbeat` observe, [`plan`] decides, `agent` and `worker` execute, and [`pull`]
//! gets an image. Read `plan.rs` first, then `tests/scripts`.
//!
//! After a crash, the kubelet rebuilds its state from the pods' status in the region and from the
//! images on disk.
//!
//! **Invariants:**
//! - A pod waits for its secrets, and uses only blobs that its namespace may use (`docs/adr/0011`).
//! - Payloads are only in memory. One is wiped when its secret is deleted or no pod names it.
//! - No text from a registry reaches a status or an event, because it could echo the credential.
//!   The log has only the host and port of a server that cannot be reached (`pi-registry`).
//! - The kubelet pulls and reports only while it has a lease. The lease ends when the region has
//!   not acknowledged the kubelet for three quarters of the heartbeat timeout, or when another
//!   kubelet takes over the machine.
//! - If a machine has two kubelets, only one acts (`instance.rs`; the rule is in
//!   `crates/node/src/pods/heartbeats.rs`).

#![warn(unreachable_pub)]

mod agent;
pub mod config;
mod context;
mod heartbeat;
mod instance;
mod metrics;
pub mod plan;
pub mod pull;
mod stream;
mod wire;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt as _;
use pi_net::monitor;
use pi_runtime::shutdown::Shutdown;
use pi_runtime::tasks::Supervisor;
use tokio::sync::{mpsc, watch};

/// Capacity of the planner's input queue. The watch waits while it is full.
const INPUTS_MAX: usize = 256;
/// How long the tasks may take to stop.
const DRAIN: Duration = Duration::from_secs(5);

/// Runs a kubelet until `shutdown`.
pub async fn run(config: config::Config, shutdown: Shutdown) -> anyhow::Result<()> {
    pi_runtime::config::Settings::problems(&config).finish()?;
    let client = context::client(&config)?;
    let monitor_listener = monitor::bind(monitor::address(&config.monitor_listen, &config.monitor)?).await?;
    std::fs::create_dir_all(&config.data_dir).with_context(|| {
        format!("configuration key `data_dir`: cannot create {}", config.data_dir.display())
    })?;
    let instance = instance::Instance::begin(&config.data_dir)?;
    let puller = pull::Puller::new(&config).await?;
    let region = config.region.clone();
    let node_name = config.node_name.to_string();
    let planner = plan::Planner::new(region.clone(), node_name.clone(), config.policy()?, rand::random());
    let context = Arc::new(context::Context { config, client, instance, lease: watch::Sender::new(None) });
    let metrics = Arc::new(metrics::Metrics::new(shutdown.clone()));
    let agent = agent::Agent::new(Arc::clone(&context), planner, puller, Arc::clone(&metrics));
    let (to_planner, inputs) = mpsc::channel(INPUTS_MAX);

    let mut supervisor = Supervisor::new(shutdown.clone());
    supervisor.spawn("monitoring", monitor::serve(monitor_listener, metrics, shutdown.clone()));
    for (name, task) in [
        ("heartbeats", heartbeat::run(Arc::clone(&context)).boxed()),
        ("stream", stream::run(Arc::clone(&context), to_planner).boxed()),
        ("agent", agent.run(inputs).boxed()),
    ] {
        let shutdown = shutdown.clone();
        supervisor.spawn(name, async move { shutdown.run(task).await.unwrap_or(Ok(())) });
    }
    tracing::info!(%region, %node_name, "serving");
    pi_runtime::notify::ready();
    let stopped = supervisor.run(DRAIN).await.context("pi-kubelet stopped");
    // All tasks have stopped, so the next kubelet need not wait for the heartbeat timeout.
    if let Err(error) = context.instance.end() {
        tracing::warn!(
            %error,
            "cannot record the clean shutdown in the lock file. After a restart, pi-kubelet may have to \
             wait for the heartbeat timeout before it pulls images"
        );
    }
    stopped
}
