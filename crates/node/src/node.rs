//! Starts and stops a node: builds the core, `secrets`, `pods` and `operations`, and spawns
//! their tasks.
//!
//! Start: open the store and read the certificates, which must both name this cluster, region and
//! node. Then open the KMS, bind the listeners, start the replica and serve.
//!
//! Stop: background tasks and watches end, health reports NOT_SERVING, another node takes over as
//! leader, running requests finish, the listeners close, and the replica stops. A broken group or
//! store ends the process with an error, and the service manager restarts it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use pi_net::config::Mode;
use pi_net::{PeerIdentity, Security, monitor};
use pi_raft::store::Store;
use pi_raft::{Options, Replica, Timing};
use pi_runtime::process::User;
use pi_runtime::shutdown::{CLOSING_MAX, Shutdown};
use pi_runtime::tasks::Supervisor;
use pi_seal::kms::monitor::Monitor;
use pi_storage::rocks::{self, RocksStore};
use pi_transport::{LocalNode, Network, ReportedHead};
use pi_types::terminal::shell_path;
use tokio::sync::mpsc;

use crate::config::{Checked, Config, Identity, Raft};
use crate::core::{Core, clock, duty, issuers, operator};
use crate::disk::Disk;
use crate::listing::Watches;
use crate::metrics::Metrics;
use crate::operations::keys::{Keys, keeper, reseal};
use crate::operations::monitoring::{Monitoring, health, survey, totals};
use crate::operations::{Local, Operations, anchor, backup, disk, history, members, speed};
use crate::pods::{PodService, scheduler};
use crate::sealing::Sealing;
use crate::secrets::SecretService;
use crate::server::{self, Services};

/// How much longer than its own drain time a task may take before it counts as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(5);
/// The least time left for closing, so that the audit trail is stored even if the data disk hangs.
const CLOSING_MIN: Duration = Duration::from_millis(500);

/// A running node, which ends with the cause of its failure, if any.
pub type Running = BoxFuture<'static, anyhow::Result<()>>;

/// Formats the data directory for this node. Refuses one that is not empty.
pub fn init(config: &Checked) -> anyhow::Result<()> {
    // The marker file fixes cluster, region and node permanently, so compare them with the
    // certificate first. A certificate that is not issued yet is checked by `serve`.
    if matches!(&config.mode, Mode::Tls(files) if files.certificate.exists()) {
        load_certificates(config)?;
    }
    config.format_data_dir(&config.new_marker())?;
    let Config { data_dir, node_id, .. } = &config.plain;
    tracing::info!(data_dir = %data_dir.display(), node_id, "data directory formatted");

    if let Some(owner) = User::other_owner(data_dir) {
        tracing::warn!(
            "the data directory belongs to user {owner}, who cannot open the new files. If the node runs as \
             that user, run `chown -R {owner} {}`",
            shell_path(data_dir)
        );
    }
    Ok(())
}

/// Runs the node until it is asked to stop or fails.
// Not a `pub async fn`: rustc compiles those for the unit tests too, with all that they call.
pub fn serve(config: Checked, shutdown: Shutdown) -> Running {
    open_and_run(config, shutdown).boxed()
}

/// Runs the node like [`serve`], but on a store that is already open.
pub fn run(config: Checked, store: Arc<dyn Store>, shutdown: Shutdown) -> Running {
    run_on(config, store, shutdown).boxed()
}

async fn open_and_run(config: Checked, shutdown: Shutdown) -> anyhow::Result<()> {
    for warning in config.plain.warnings() {
        tracing::warn!("{warning}");
    }

    let dir = &config.plain.data_dir;
    let store = RocksStore::open(dir, &config.expected_marker(), rocks::Options::default())
        .with_context(|| format!("cannot open data_dir {}", dir.display()))?;
    run_on(config, Arc::new(store), shutdown).await
}

async fn run_on(config: Checked, store: Arc<dyn Store>, shutdown: Shutdown) -> anyhow::Result<()> {
    // Find configuration errors before Raft starts: load the keys and bind the listeners.
    let security = load_certificates(&config)?;
    let kms = (config.open_kms)(&config.seal).context("[seal]")?;
    let client_listener = server::bind(config.client_listen).await?;
    let raft_listener = pi_transport::listen(&config.raft_listen.to_string()).await.context("raft_listen")?;
    let monitor_listener = monitor::bind(config.monitor_listen.clone()).await?;

    // Join the Raft group.
    let Identity { cluster, region, node_id } = config.identity.clone();
    let peer = pi_transport::Identity { cluster, region, node_id, store: store.id(), group: store.group() };
    let network = Network::new(peer.clone(), security.clone(), config.threads);
    let replica = start_replica(&config, Arc::clone(&store), network.clone()).await?;
    network.follow(&replica);

    // Build the services on top of the replica.
    let metrics = Arc::new(Metrics::new(&config.identity, replica.metrics()));
    let sealing = Arc::new(Sealing::new(Monitor::new(metrics.counted(kms), config.seal.windows())));
    let audit = crate::audit::start(&config)?;
    audit.record_amendments(&config.plain.data_dir).await;
    let local = Local { sealing, audit, disk: Arc::new(Disk::new(&config.plain.disk)), security };
    let services = services(&config, &replica, &network, &local, &shutdown);
    let Services { core, operations, .. } = &services;
    let Local { audit, security, .. } = local;

    // Route the gRPC methods to them.
    let (reporter, routes) = health::service().await;
    let place = [("pi.region", core.region().to_string()), ("pi.node", node_id.to_string())];
    let traces = config.plain.traces.start("pi-region", &place).context("[traces]")?;
    let routes = server::routes(routes, &services, &config, &metrics, traces.clone(), &shutdown)?;
    let monitoring = Arc::new(Monitoring::new(operations.clone(), metrics, shutdown.clone()));

    // The listeners outlive `shutdown`. The health task closes them after handing over leadership.
    let close = Shutdown::new();
    let mut tasks = Supervisor::new(shutdown.clone());
    let clients = server::serve(client_listener, security.clone(), config.clone(), routes, close.clone());
    tasks.spawn("client listener", clients);
    let is_monitored = monitor_listener.is_some();
    tasks.spawn("monitoring", monitor::serve(monitor_listener, monitoring.clone(), close.clone()));

    // Serve the other nodes.
    let handler = operations.clone();
    let fatal = core.fatal().clone();
    let (heads, reports) = mpsc::channel(anchor::REPORTS_MAX);
    let raft = replica.raft().clone();
    let elections = replica.elections().clone();
    let raft_node = LocalNode { identity: peer, raft, elections, store, fatal, threads: config.threads };
    let for_peers = pi_transport::Operations { handler, network: network.clone(), audit_heads: heads };
    let served =
        pi_transport::serve(raft_listener, security.clone(), raft_node, for_peers, close.requested());
    tasks.spawn("raft listener", served);

    // These tasks watch for shutdown themselves, because they must not be cancelled midway.
    tasks.spawn("certificates", pi_net::reload::follow(security, shutdown.clone()));
    tasks.spawn("health", health::run(monitoring.clone(), reporter, close));
    tasks.spawn("backups", backup::schedule::run(operations.clone(), config.threads));

    // Shutdown cancels the remaining tasks at any await point.
    let mut background = background_tasks(&config, &services, &monitoring, network, reports);
    if is_monitored {
        background.push(("survey", survey::run(monitoring).boxed()));
    }
    for (name, task) in background {
        let shutdown = shutdown.clone();
        tasks.spawn(name, async move { shutdown.run(task).await.unwrap_or(Ok(())) });
    }

    let Checked { client_listen: client, raft_listen: raft, .. } = config;
    tracing::info!(%client, %raft, region = %core.region(), node_id, "serving");
    pi_runtime::notify::ready();

    // Run until shutdown or a task's failure. The audit trail stops after the replica, so that it
    // records every outcome.
    let drain = Duration::from_millis(config.plain.limits.drain_ms);
    let ended = tasks.run(health::STOPPING_MAX + drain + STUCK_AFTER).await;

    // Nothing that was acknowledged depends on the remaining steps, so a write that has already
    // hung gets no more time.
    let hung = replica.metrics().pending_write().max(audit.trail().pending_write());
    shutdown.exit_within(CLOSING_MAX.saturating_sub(hung).max(CLOSING_MIN));
    replica.shutdown().await;
    audit.stop().await;
    if let Some(traces) = traces {
        traces.stop().await;
    }
    tracing::info!("stopped");
    Ok(ended?)
}

/// Builds the core, and gives each part what it needs.
fn services(
    config: &Checked,
    replica: &Replica,
    network: &Network,
    local: &Local,
    shutdown: &Shutdown,
) -> Services {
    if config.plain.insecure_tokens == pi_auth::InsecurePolicy::LoopbackOnly {
        tracing::warn!(
            "insecure_tokens = \"loopback-only\": any process on this machine can claim any identity"
        );
    }

    let core = Arc::new(Core::new(config, replica.clone(), local.audit.clone(), local.disk.clone()));
    let watches = Watches::new(&config.plain.limits, shutdown.child());
    let grace = Duration::from_millis(config.plain.limits.machine_grace_ms);

    Services {
        secrets: Arc::new(SecretService::new(core.clone(), local.sealing.clone(), watches.clone())),
        pods: Arc::new(PodService::new(core.clone(), watches, grace)),
        operations: Arc::new(Operations::new(core.clone(), network.clone(), local.clone(), config, shutdown)),
        keys: Arc::new(Keys::new(core.clone(), local.sealing.clone(), local.disk.clone())),
        core,
    }
}

/// Endless loops that shutdown cancels at any await point. A loop belongs here only if it needs no
/// cleanup. Its proposals may commit after the cancellation.
fn background_tasks(
    config: &Checked,
    Services { core, pods, operations, keys, .. }: &Services,
    monitoring: &Arc<Monitoring>,
    network: Network,
    audit_heads: mpsc::Receiver<ReportedHead>,
) -> Vec<(&'static str, BoxFuture<'static, anyhow::Result<()>>)> {
    let anchor_every = Duration::from_secs(config.plain.audit.anchor_every_s);
    vec![
        ("audit heads", anchor::run(operations.clone(), audit_heads, anchor_every).boxed()),
        ("KMS", keeper::poll(keys.clone()).boxed()),
        ("seeds", keeper::run(keys.clone()).boxed()),
        ("seed checks", keeper::check(keys.clone()).boxed()),
        ("operator", duty::run(core.clone(), operator::FirstOperator(core.clone())).boxed()),
        ("wrapping", duty::run(core.clone(), keeper::Wrapper::new(keys.clone())).boxed()),
        ("resealing", duty::run(core.clone(), reseal::Resealer::new(keys.clone())).boxed()),
        ("summaries", duty::run(core.clone(), reseal::Summaries::new(keys.clone())).boxed()),
        ("history", duty::run(core.clone(), history::Eraser::new(core.clone())).boxed()),
        ("clocks", clock::run(core.clone(), network).boxed()),
        ("issuers", issuers::run(core.clone()).boxed()),
        ("totals", totals::count_totals(monitoring.clone(), config.threads).boxed()),
        ("expiry", totals::count_expiry(monitoring.clone(), config.threads).boxed()),
        ("members", members::watch::run(operations.clone(), config.hands_over).boxed()),
        ("moves", members::moves::run(operations.clone(), config.moved.clone()).boxed()),
        ("disk", disk::run(operations.clone(), config.threads).boxed()),
        ("speed", speed::run(operations.clone(), config.threads, config.cpu_wait).boxed()),
        ("scheduling", duty::run(core.clone(), scheduler::Scheduler::new(pods.clone())).boxed()),
        ("fatal", await_fatal(core.clone()).boxed()),
    ]
}

async fn await_fatal(core: Arc<Core>) -> anyhow::Result<()> {
    tokio::select! {
        cause = core.replica().fatal() => anyhow::bail!("fatal Raft error on this node: {cause}"),
        cause = core.fatal().wait() => anyhow::bail!("this node must stop: {cause}"),
    }
}

/// Loads the certificates. Fails early if they belong to another node, as peers would refuse them.
fn load_certificates(config: &Checked) -> anyhow::Result<Security> {
    let security = config.mode.load().context("[tls]")?;
    if let Mode::Tls(files) = &config.mode {
        let Identity { cluster, region, node_id: id } = config.identity.clone();
        let expected = PeerIdentity::Node { cluster, region, id };
        let found = security.identity();
        if found.as_ref() != Some(&expected) {
            let file = files.certificate.display();
            let problem = found.map_or_else(
                || format!("{file} is not a node or gateway certificate"),
                |found| format!("the certificate {file} was issued to {found}"),
            );
            anyhow::bail!(
                "key `tls.certificate`: {problem}. This node needs a certificate issued to {expected}. \
                 Create one with `pi-region cert node`"
            );
        }
    }
    Ok(security)
}

async fn start_replica(config: &Checked, store: Arc<dyn Store>, network: Network) -> anyhow::Result<Replica> {
    let Raft { heartbeat_ms, election_min_ms, election_max_ms, snapshot_every, keep_logs, .. } =
        config.plain.raft;
    let timing = Timing { heartbeat_ms, election_min_ms, election_max_ms, ..Timing::default() };
    let options =
        Options { timing, snapshot_every, keep_logs, threads: config.threads, ..Options::default() };
    let Identity { cluster, region, node_id } = config.identity.clone();
    let started = Replica::start(cluster, region, node_id, store, network, options).await;
    started.context("cannot start Raft")
}

#[cfg(test)]
mod tests;
