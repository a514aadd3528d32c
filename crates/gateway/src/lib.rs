//! The gateway: a stateless gRPC proxy between clients and regions.
//!
//! Protobuf field 1 of every request names a region. The gateway forwards the bytes to that
//! region's leader, and retries after failures. It decrypts no payload, and leaves authentication
//! to the nodes. It remembers only members, leaders, and the signed revocations that it carries
//! between regions (`revocations.rs`).
//!
//! A request passes `server.rs` (sockets), `service.rs` (limits), `forward/` (retries), `route.rs`
//! (choice of node) and `node.rs` (connections). `docs/internals/admission.md` shows all limits.
//!
//! **Invariants:**
//! - Forwarding decodes only field 1, so a new RPC in a public package needs no change here.
//! - Each region has its own connections, queues, tasks and limits, so a failed one does not slow
//!   the others. Only the totals of requests, large requests and unread answers are shared. A
//!   region that returns from an outage waits up to 2 s for the others' revocations (`hold.rs`).
//! - The answer is "nothing changed" only if no attempt can have reached a node that would act on
//!   it. That includes the earlier attempts of a client's gRPC library (`repeated.rs`).
//!
//! Out of scope: caches, authorization, and balancing reads over followers.

#![warn(unreachable_pub)]

mod backlog;
mod balancers;
mod body;
mod cancel;
pub mod config;
mod contact_check;
mod contacts;
mod fair_share;
mod follow;
mod forward;
mod frames;
mod groups;
mod headers;
mod hold;
mod local;
mod metrics;
mod node;
mod read_budget;
mod refusal;
mod region;
mod regions;
mod relay;
mod repeated;
mod revocations;
mod route;
mod secure;
mod server;
mod service;
mod source;
mod tasks;
mod token_limit;
mod view;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use pi_net::{Listener, monitor};
use pi_runtime::shutdown::Shutdown;
use pi_runtime::tasks::Supervisor;
use tokio::sync::Semaphore;

use balancers::Balancers;
use config::Config;
use metrics::Page;
use regions::Regions;
use secure::Certificates;
use service::Gateway;
use source::Sources;

/// Minimum time between reporting NOT_SERVING and refusing requests, so that health watchers can
/// move to another gateway.
const HEALTH_LEAD: Duration = Duration::from_millis(100);
/// Extra time after the drain for the tasks to exit.
const DRAIN_MARGIN: Duration = Duration::from_secs(1);

/// A gateway that is bound to its address but does not serve yet.
pub struct Server {
    listener: Listener,
    monitor_listener: Option<monitor::Listener>,
    regions: Arc<Regions>,
    balancers: Arc<Balancers>,
    address: SocketAddr,
    config: Arc<Config>,
    certificates: Certificates,
}

impl Server {
    /// Validates the configuration, loads the certificates and binds the listeners.
    pub async fn bind(config: Config) -> anyhow::Result<Self> {
        config.check()?;
        let certificates = Certificates::load(&config)?;
        let listener = Listener::bind(config.listen)
            .await
            .with_context(|| format!("key `listen`: cannot listen on {}", config.listen))?;
        let address = listener.local_addr().context("cannot get the listening socket's address")?;
        let monitor_listener =
            monitor::bind(monitor::address(&config.monitor_listen, &config.monitor)?).await?;
        let config = Arc::new(config);
        let regions = Regions::new(Arc::clone(&config), certificates.clone())?;
        let balancers = Arc::new(Balancers::new(&config.proxy_protocol_from));
        Ok(Self { listener, monitor_listener, regions, balancers, address, config, certificates })
    }

    /// Returns a function that gives the running gateway the regions, their node addresses and the
    /// load balancers from a reloaded configuration.
    pub fn reloader(&self) -> impl Fn(&Config) + Send + use<> {
        let (regions, balancers) = (Arc::clone(&self.regions), Arc::clone(&self.balancers));
        move |config| {
            regions.reload(&config.regions);
            balancers.reload(&config.proxy_protocol_from);
        }
    }

    /// The client address, with the actual port if port 0 was configured.
    pub fn local_address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until `shutdown`. Then reports NOT_SERVING, accepts requests for another
    /// `limits.stop_delay_ms`, and gives open ones `limits.drain_ms` to finish.
    pub async fn run(self, shutdown: Shutdown) -> anyhow::Result<()> {
        let Self { listener, monitor_listener, regions, balancers, address, config, certificates } = self;
        // Triggered after `shutdown` and the stop delay.
        let draining = Shutdown::new();
        let acceptor = certificates.client_acceptor()?;
        let sources = Sources::new(&config.limits);
        let page = Arc::new(Page::new(regions.clone(), &sources, certificates.clone(), shutdown.clone()));
        let (health, local) = local::services(config.reflection, page.clone())?;
        let traces = config.traces.start("pi-gateway", &[]).context("[traces]")?;
        let gateway = Arc::new(Gateway {
            config: Arc::clone(&config),
            regions: Arc::clone(&regions),
            cluster: certificates.cluster.as_ref().map(ToString::to_string).unwrap_or_default(),
            requests: Semaphore::new(config.limits.requests_max),
            large_requests: Semaphore::new(config.limits.large_requests_max),
            sources,
            balancers,
            clients: Arc::default(),
            local,
            counts: Arc::clone(&page.requests),
            traces: traces.clone(),
            draining: draining.clone(),
        });

        let mut supervisor = Supervisor::new(shutdown.clone());
        supervisor.spawn("regions", tasks::follow_all(regions, draining.clone()));
        let streams_max = config.limits.streams_per_region_max;
        supervisor
            .spawn("backlogs", Arc::clone(&gateway.clients).limit_backlogs(streams_max, draining.clone()));
        supervisor.spawn("server", server::serve(listener, acceptor, gateway));
        supervisor.spawn("monitoring", monitor::serve(monitor_listener, page, draining.clone()));
        for security in certificates.all() {
            supervisor.spawn("certificates", pi_net::reload::follow(security.clone(), draining.clone()));
        }
        let stop_delay = Duration::from_millis(config.limits.stop_delay_ms).max(HEALTH_LEAD);
        supervisor.spawn("health", async move {
            health.follow(&shutdown).await;
            tokio::time::sleep(stop_delay).await;
            health.end_watches();
            draining.trigger();
            anyhow::Ok(())
        });
        tracing::info!(%address, regions = config.regions.len(), "serving");
        pi_runtime::notify::ready();
        let drain = Duration::from_millis(config.limits.drain_ms) + stop_delay + DRAIN_MARGIN;
        let ended = supervisor.run(drain).await.context("the gateway stopped");
        if let Some(traces) = traces {
            traces.stop().await;
        }
        ended
    }
}
