//! One node from start to stop: store, replica, listeners, health, and what ends the process.
//!
//! Start: check the configuration, open the store (its marker must name this cluster, region and node), read the
//! certificates (which must name it, too) and the key file, bind both listeners, start the replica, serve. Stop: health says NOT_SERVING, leadership goes to another node, watches end,
//! requests under way finish, the Raft listener closes, the replica stops. Anything that must not be survived (the group
//! or the store is broken) ends the process with a cause; restarting it is the service manager's business.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use pi_auth::jwt::Audience;
use pi_net::config::Mode;
use pi_net::{PeerIdentity, Security, monitor};
use pi_raft::store::Store;
use pi_raft::{FatalSignal, Options, ReadError, Replica, Timing};
use pi_runtime::rate::RateLimit;
use pi_runtime::shutdown::Shutdown;
use pi_runtime::tasks::Supervisor;
use pi_seal::kms::monitor::Monitor;
use pi_storage::marker::{Expect, Marker};
use pi_storage::rocks::{self, RocksStore};
use pi_transport::{Network, RaftService};
use pi_types::limits::CREDENTIALS_MAX;
use tokio::sync::mpsc;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::audit::anchor;
use crate::backup::{Backups, schedule};
use crate::clock::{self, Clock};
use crate::config::Checked;
use crate::disk::{self, Disk};
use crate::expiry;
use crate::failure::Failure;
use crate::identity::Identities;
use crate::members::lead::HANDING_OVER_MAX;
use crate::members::{self, ForPeers, Own};
use crate::metrics::{Metrics, Page};
use crate::operator::{self, Operator};
use crate::scheduling::{self, Heartbeats};
use crate::sealing::{Sealing, keeper, reseal};
use crate::server;
use crate::services::watches::Watches;
use crate::services::{Confirmed, Identity, Node};
use crate::totals;

/// How often a node asks itself whether it can serve linearizable requests; see also `CONFIRMED_WITHIN` in `services/outlet.rs`.
const PROBE_EVERY: Duration = Duration::from_millis(500);
/// How long that may take.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_000);
/// How long gateways are given to see NOT_SERVING before connections close.
const HEALTH_LEAD: Duration = Duration::from_millis(100);
/// How much longer than its own drain time a task may take before it counts as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(5);

/// Formats the data directory for this node. Refuses one that is not empty.
pub fn init(config: &Checked) -> anyhow::Result<()> {
    // The marker names cluster, region and node for good, so a mismatch must be found before it is
    // written. A certificate that is not issued yet is checked by `serve`.
    if matches!(&config.mode, Mode::Tls(files) if files.certificate.exists()) {
        load_certificates(config)?;
    }
    let marker = Marker::new(&config.cluster, &config.region, config.node_id);
    RocksStore::format(&config.data_dir, &marker)
        .with_context(|| format!("formatting data_dir {}", config.data_dir.display()))?;
    tracing::info!(data_dir = %config.data_dir.display(), node_id = config.node_id, "data directory formatted");
    Ok(())
}

/// What the data directory's marker must say.
pub(crate) fn expect(config: &Checked) -> Expect {
    Expect { cluster: config.cluster.clone(), region: config.region.clone(), node_id: config.node_id }
}

/// Runs the node until it is asked to stop, or must.
pub async fn serve(config: Checked, shutdown: Shutdown) -> anyhow::Result<()> {
    let store = RocksStore::open(&config.data_dir, &expect(&config), rocks::Options::default())
        .with_context(|| format!("opening data_dir {}", config.data_dir.display()))?;
    run(config, Arc::new(store), shutdown).await
}

/// [`serve`] on any store.
pub async fn run<S: Store>(config: Checked, store: Arc<S>, shutdown: Shutdown) -> anyhow::Result<()> {
    let security = load_certificates(&config)?;
    let kms = (config.open_kms)(&config.seal).context("[seal]")?;
    let client_listener = server::bind(config.client_listen).await?;
    let raft_listener = pi_transport::listen(&config.raft_listen.to_string()).await.context("raft_listen")?;
    let monitor_listener = monitor::bind(config.monitor_listen.clone()).await?;
    let peer = peer_identity(&config, &*store);
    let network = Network::new(peer.clone(), security.clone(), config.threads);
    let replica = start_replica(&config, Arc::clone(&store), network.clone()).await?;
    let fatal = FatalSignal::default();
    let identity =
        Identity { cluster: config.cluster.clone(), region: config.region.clone(), node_id: config.node_id };
    let operator = Arc::new(Operator::new(config.operator, replica.members().nodes.is_empty()));
    let identities = identities(&config, &replica, &operator);
    let metrics = Arc::new(Metrics::new(&identity, replica.counts()));
    let node = Arc::new(Node {
        identity,
        replica: replica.clone(),
        store: store.id(),
        own: Own::new(security.clone(), &config),
        disk: Disk::new(&config.plain.disk),
        network: network.clone(),
        clock: Clock::new(config.clock),
        threads: config.threads,
        sealing: Sealing::new(Monitor::new(metrics.counted(kms), config.seal.windows())),
        metrics,
        identities,
        operator,
        audit: crate::audit::config::start(&config)?,
        backups: Backups::new(&config.plain.backup),
        watches: Watches::new(&config.plain.limits),
        heartbeats: Heartbeats::default(),
        limits: config.plain.limits.clone(),
        confirmed: Confirmed::default(),
        shutdown: shutdown.child(),
        fatal: fatal.clone(),
    });
    warn_of_what_is_insecure(&node);

    let (reporter, health) = server::health().await;
    let place = [("pi.region", config.region.to_string()), ("pi.node", config.node_id.to_string())];
    let traces = config.plain.traces.start("pi-region", &place).context("[traces]")?;
    let routes = server::routes(&node, config.plain.reflection, traces.clone(), health)?;
    // The listeners stop later than the request to stop: first health, then watches, then they.
    let close = Shutdown::new();
    let mut tasks = Supervisor::new(shutdown.clone());
    let (limits, stop) = (node.limits.clone(), close.clone());
    let cluster = config.cluster.clone();
    tasks.spawn(
        "client listener",
        server::serve(client_listener, security.clone(), cluster, limits, routes, stop),
    );
    if monitor_listener.is_some() {
        tasks.spawn("survey", members::survey::run(Arc::clone(&node), shutdown.clone()));
    }
    let page = Arc::new(Page(Arc::clone(&node)));
    tasks.spawn("monitoring", monitor::serve(monitor_listener, page, close.clone()));
    let service = RaftService::new(peer, replica.raft().clone(), store, fatal, config.threads);
    let (heads, reports) = mpsc::channel(anchor::REPORTS_MAX);
    service.on_audit_head(heads);
    service.on_duty(Arc::new(ForPeers(Arc::clone(&node))));
    let every = Duration::from_secs(config.plain.audit.anchor_every_s);
    tasks.spawn("audit heads", anchor::run(Arc::clone(&node), network, reports, every, shutdown.clone()));
    let served = pi_transport::serve(raft_listener, security.clone(), service, close.requested());
    tasks.spawn("raft listener", served);
    tasks.spawn("certificates", pi_net::reload::follow(security, shutdown.clone()));
    tasks.spawn("payload health", report_payloads(Arc::clone(&node), reporter.clone(), shutdown.clone()));
    tasks.spawn("KMS", keeper::poll(Arc::clone(&node), shutdown.clone()));
    tasks.spawn("seeds", keeper::run(Arc::clone(&node), shutdown.clone()));
    tasks.spawn("sealing anew", reseal::run(Arc::clone(&node), shutdown.clone()));
    tasks.spawn("health", report_health(Arc::clone(&node), reporter, shutdown.clone(), close.clone()));
    tasks.spawn("clocks", clock::run(Arc::clone(&node), shutdown.clone()));
    tasks.spawn("operator", operator::run(Arc::clone(&node), shutdown.clone()));
    tasks.spawn("totals", totals::run(Arc::clone(&node), shutdown.clone()));
    tasks.spawn("expiry", expiry::run(Arc::clone(&node), shutdown.clone()));
    tasks.spawn("members", members::watch::run(Arc::clone(&node), shutdown.clone()));
    tasks.spawn("moves", members::moves::run(Arc::clone(&node), config.moved.clone(), shutdown.clone()));
    let backups = schedule::run(Arc::clone(&node), config.plain.backup.clone(), shutdown.clone());
    tasks.spawn("backups", backups);
    tasks.spawn("disk", disk::watch::run(Arc::clone(&node), shutdown.clone()));
    tasks.spawn("scheduling", scheduling::run(Arc::clone(&node), shutdown.clone()));
    tasks.spawn("fatal", watch_fatal(Arc::clone(&node), shutdown.clone()));
    tracing::info!(
        client = %config.client_listen, raft = %config.raft_listen, region = %config.region,
        node_id = config.node_id, "serving"
    );
    pi_runtime::notify::ready();
    // Each task keeps its own time to end; this is for one that does not.
    let drain =
        HEALTH_LEAD + HANDING_OVER_MAX + Duration::from_millis(config.plain.limits.drain_ms) + STUCK_AFTER;
    let ended = tasks.run(drain).await;
    replica.shutdown().await;
    node.audit.trail().stop().await;
    if let Some(traces) = traces {
        traces.stop().await;
    }
    tracing::info!("stopped");
    ended.map_err(anyhow::Error::from)
}

/// Reads the certificates. Peers would refuse a node with those of another; it says so itself first.
fn load_certificates(config: &Checked) -> anyhow::Result<Security> {
    let security = config.mode.load().context("[tls]")?;
    if let Mode::Tls(files) = &config.mode {
        let (cluster, region, id) = (config.cluster.clone(), config.region.clone(), config.node_id);
        let expected = PeerIdentity::Node { cluster, region, id };
        let found = security.identity();
        if found.as_ref() != Some(&expected) {
            let found = found.map_or_else(|| "names no peer".to_owned(), |found| format!("is of {found}"));
            anyhow::bail!(
                "key `tls.certificate`: {} {found}; this node is {expected} (make its certificate with `pi-region cert \
                 node`)",
                files.certificate.display()
            );
        }
    }
    Ok(security)
}

async fn start_replica<S: Store>(
    config: &Checked,
    store: Arc<S>,
    network: Network,
) -> anyhow::Result<Replica<S>> {
    let raft = &config.plain.raft;
    let timing = Timing {
        heartbeat_ms: raft.heartbeat_ms,
        election_min_ms: raft.election_min_ms,
        election_max_ms: raft.election_max_ms,
        ..Timing::default()
    };
    let options = Options {
        timing,
        snapshot_every: raft.snapshot_every,
        keep_logs: raft.keep_logs,
        threads: config.threads,
        ..Options::default()
    };
    Replica::start(config.cluster.clone(), config.region.clone(), config.node_id, store, network, options)
        .await
        .context("starting the region's replica")
}

/// Who callers are, by the replica's credentials.
fn identities<S: Store>(config: &Checked, replica: &Replica<S>, operator: &Arc<Operator>) -> Identities {
    let limits = &config.plain.limits;
    let (per_s, burst) = (limits.requests_per_credential_per_s, limits.requests_per_credential_burst);
    // Only verified credentials get as far, so that there is room for each of them.
    let rate = RateLimit::new(per_s, burst, CREDENTIALS_MAX as usize);
    let audience = Audience { cluster: config.cluster.clone(), region: config.region.clone() };
    let credentials = Arc::clone(replica.credentials());
    Identities::new(audience, credentials, Arc::clone(operator), config.plain.insecure_tokens, rate)
}

fn peer_identity(config: &Checked, store: &impl Store) -> pi_transport::Identity {
    pi_transport::Identity {
        cluster: config.cluster.clone(),
        region: config.region.clone(),
        node_id: config.node_id,
        store: store.id(),
        group: store.group(),
    }
}

fn warn_of_what_is_insecure<S: Store>(node: &Node<S>) {
    if node.identities.policy() == pi_auth::InsecurePolicy::LoopbackOnly {
        tracing::warn!(
            "insecure_tokens = \"loopback-only\": whoever reaches this machine's loopback is anyone"
        );
    }
}

/// Keeps the health service truthful, and leads the way when the node is asked to stop.
async fn report_health<S: Store>(
    node: Arc<Node<S>>,
    mut reporter: HealthReporter,
    shutdown: Shutdown,
    close: Shutdown,
) -> anyhow::Result<()> {
    let mut serving = false;
    let mut drained = false;
    while !shutdown.is_requested() {
        if node.is_drained() != drained {
            drained = !drained;
            let status = if drained { ServingStatus::NotServing } else { ServingStatus::Serving };
            reporter.set_service_status("", status).await;
        }
        node.metrics.leaders.saw(node.replica.leader().unwrap_or_default());
        let leads = || node.replica.leader() == Some(node.identity.node_id);
        let led = leads();
        // Also what keeps watches alive on a leader that nobody reads from.
        let probe = node.view(Instant::now() + PROBE_TIMEOUT);
        let probed = tokio::select! {
            result = probe => result,
            () = shutdown.requested() => break,
        };
        let alone = matches!(&probed, Err(Failure::Read(ReadError::NotLeader { .. } | ReadError::Timeout)));
        node.confirmed.tried(led && alone && leads());
        let now = probed.is_ok();
        if now != serving {
            serving = now;
            let status = if now { ServingStatus::Serving } else { ServingStatus::NotServing };
            for service in pi_proto::methods::PUBLIC_SERVICES {
                reporter.set_service_status(service, status).await;
            }
            tracing::info!(serving, "can serve linearizable requests");
        }
        tokio::select! {
            () = tokio::time::sleep(PROBE_EVERY) => {}
            () = shutdown.requested() => break,
        }
    }
    let services = [vec![""], server::health_names()].concat();
    for service in &services {
        reporter.set_service_status(service, ServingStatus::NotServing).await;
    }
    tokio::time::sleep(HEALTH_LEAD).await;
    // Else nobody would serve the region while this node drains, and the others would wait an election timeout after that.
    if let Err(failure) = node.stop_leading().await {
        tracing::warn!(%failure, "leadership was not handed over");
    }
    // Ends the streams of those who watch health. They know by now, and would hold the drain up to its last moment.
    for service in services {
        reporter.clear_service_status(service).await;
    }
    close.trigger();
    Ok(())
}

/// Keeps the health of [`server::HEALTH_CREATE`] and [`server::HEALTH_ACCESS`] truthful: whether payloads are taken, which
/// needs a seed, a KMS that is well, and room; whether they are given away, which needs both and an audit trail that can be written.
/// The process's own health does not depend on them: a restart mends neither.
async fn report_payloads<S: Store>(
    node: Arc<Node<S>>,
    reporter: HealthReporter,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    let mut last = [None; 2];
    while !shutdown.is_requested() {
        let recorded = !matches!(node.audit.trail().status().state, pi_audit::State::Failing { .. });
        let now = [
            (server::HEALTH_CREATE, node.sealing.can_seal() && node.disk.full().is_none()),
            (server::HEALTH_ACCESS, recorded && node.sealing.can_open()),
        ];
        for ((service, serving), last) in now.into_iter().zip(&mut last) {
            if last.replace(serving) != Some(serving) {
                let status = if serving { ServingStatus::Serving } else { ServingStatus::NotServing };
                reporter.set_service_status(service, status).await;
            }
        }
        tokio::select! {
            () = tokio::time::sleep(PROBE_EVERY) => {}
            () = shutdown.requested() => break,
        }
    }
    Ok(())
}

/// Fails, and with it the process, when the group or the state is broken.
async fn watch_fatal<S: Store>(node: Arc<Node<S>>, shutdown: Shutdown) -> anyhow::Result<()> {
    tokio::select! {
        cause = node.replica.fatal() => Err(anyhow::anyhow!("the region's group died on this node: {cause}")),
        cause = node.fatal.wait() => Err(anyhow::anyhow!("this node must stop: {cause}")),
        () = shutdown.requested() => Ok(()),
    }
}
