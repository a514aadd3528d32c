//! The gateway: clients speak to it, it speaks to the regions.
//!
//! Responsible for finding the leader of the region that a request names in field 1, passing the bytes on and the answer
//! back, and repeating what failed on the way. It knows no message type, keeps no state but the member lists it can ask
//! for again, opens no payload, and decides nothing about identity: credentials pass through to the node.
//!
//! Reading order: `service.rs` (the door), `forward.rs` (retries), `region.rs` (whom to ask), `node.rs` (connections),
//! `body.rs` (what the client gets), `refusal.rs` (own errors), `server.rs` (sockets), `source.rs` (what one address may
//! take), `secure.rs` (certificates), `metrics.rs` (what monitoring reads).
//!
//! **Invariant:** the forwarding path decodes field 1 and nothing else; a new RPC in a public package needs no change.
//! **Invariant:** regions share no connection, queue, limit or task: a dead one costs another nothing.
//!
//! Absent on purpose: caches, authorization, load balancing of reads over followers.

mod body;
pub mod config;
mod follow;
mod forward;
mod metrics;
mod node;
mod refusal;
mod region;
mod relay;
mod secure;
mod seeds;
mod server;
mod service;
mod source;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use http::Uri;
use pi_net::{Listener, monitor};
use pi_proto::methods::{PUBLIC_SERVICES, is_public};
use pi_proto::status::unknown_method;
use pi_runtime::shutdown::Shutdown;
use pi_runtime::tasks::Supervisor;
use prost::Message;
use tonic::service::Routes;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use config::{Config, Reflection};
use metrics::Page;
use region::Region;
use secure::Certificates;
use service::Gateway;

/// Between health turning to not-serving and the first refusal, so that those who look can stay away.
const HEALTH_LEAD: Duration = Duration::from_millis(100);
/// On top of the drain time, for the tasks themselves to end.
const DRAIN_MARGIN: Duration = Duration::from_secs(1);

/// A gateway that has its address but does not serve yet.
pub struct Server {
    listener: Listener,
    monitor_listener: Option<monitor::Listener>,
    regions: Vec<Arc<Region>>,
    address: SocketAddr,
    config: Arc<Config>,
    certificates: Certificates,
}

impl Server {
    /// Checks the configuration, reads the certificates and takes the address.
    ///
    /// # Errors
    /// A setting out of bounds, a certificate that cannot be used, or an address that is taken.
    pub async fn bind(config: Config) -> anyhow::Result<Self> {
        config.check()?;
        let certificates = Certificates::load(&config)?;
        let listener = Listener::bind(config.listen)
            .await
            .with_context(|| format!("key `listen`: cannot listen on {}", config.listen))?;
        let address = listener.local_addr().context("the listener has no address")?;
        let monitor_listener =
            monitor::bind(monitor::address(&config.monitor_listen, &config.monitor)?).await?;
        let regions = config
            .regions
            .iter()
            .map(|it| Region::new(it, &config, certificates.dialer(&it.name)).map(Arc::new));
        let regions = regions.collect::<Result<_, _>>()?;
        Ok(Self { listener, monitor_listener, regions, address, config: Arc::new(config), certificates })
    }

    /// Returns a function that gives the running gateway the seeds of a reloaded configuration.
    pub fn seed_setter(&self) -> impl Fn(&Config) + Send + use<> {
        let regions = self.regions.clone();
        move |config| {
            for new in &config.regions {
                if let Some(region) = regions.iter().find(|region| region.name == new.name.as_str()) {
                    region.set_seeds(&new.seeds);
                }
            }
        }
    }

    /// Where clients reach it; tells the port when port 0 was configured.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until `shutdown`: then health says not-serving, new requests are taken for
    /// `limits.stop_delay_ms` more, open ones end within the drain time, and this returns.
    ///
    /// # Errors
    /// A task failed.
    pub async fn run(self, shutdown: Shutdown) -> anyhow::Result<()> {
        let Self { listener, monitor_listener, regions, address, config, certificates } = self;
        // Follows `shutdown` after health has told.
        let draining = Shutdown::new();
        let (reporter, local) = local_services(&config).await?;
        let users = certificates.users()?;
        let cluster = certificates.cluster_name();
        let material: Vec<_> = certificates.into_material().collect();
        let page = Arc::new(Page::new(&regions, &material, config.nodes.ready_needs, shutdown.clone()));
        let (known, requests) = (regions.iter().cloned(), page.requests());
        let traces = config.traces.start("pi-gateway", &[]).context("[traces]")?;
        let gateway = Arc::new(Gateway::new(
            known,
            cluster,
            &config,
            local,
            draining.clone(),
            requests,
            traces.clone(),
        ));

        let mut supervisor = Supervisor::new(shutdown.clone());
        for region in regions {
            supervisor.spawn("seeds", seeds::check(Arc::clone(&region), draining.clone()));
            supervisor.spawn("region", follow::follow(region, config.nodes.clone(), draining.clone()));
        }
        let limits = config.limits.clone();
        supervisor.spawn("server", server::serve(listener, users, gateway, limits, draining.clone()));
        supervisor.spawn("monitoring", monitor::serve(monitor_listener, page, draining.clone()));
        for security in material {
            supervisor.spawn("certificates", pi_net::reload::follow(security, draining.clone()));
        }
        let stop_delay = Duration::from_millis(config.limits.stop_delay_ms).max(HEALTH_LEAD);
        supervisor.spawn("health", async move {
            shutdown.requested().await;
            report(&reporter, ServingStatus::NotServing).await;
            tokio::time::sleep(stop_delay).await;
            end_watches(reporter).await;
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

/// Health, and reflection where configured.
async fn local_services(config: &Config) -> anyhow::Result<(HealthReporter, Routes)> {
    let (reporter, health) = tonic_health::server::health_reporter();
    report(&reporter, ServingStatus::Serving).await;
    let mut routes = Routes::new(health);
    if config.reflection == Reflection::On {
        let public = public_descriptors()?;
        let builder = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(&public)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        };
        routes = routes
            .add_service(builder().build_v1().context("building reflection v1")?)
            .add_service(builder().build_v1alpha().context("building reflection v1alpha")?);
    }
    let unknown = |uri: Uri| async move { unknown_method(uri.path()).into_http::<tonic::body::Body>() };
    Ok((reporter, routes.into_axum_router().fallback(unknown).into()))
}

async fn report(reporter: &HealthReporter, status: ServingStatus) {
    reporter.set_service_status("", status).await;
    for service in PUBLIC_SERVICES {
        reporter.set_service_status(service, status).await;
    }
}

/// Ends the streams of those who watch our health. They know by now, and would hold the drain up to its last moment.
async fn end_watches(mut reporter: HealthReporter) {
    for service in PUBLIC_SERVICES.iter().chain([&""]) {
        reporter.clear_service_status(service).await;
    }
}

/// The public part of `/proto`: what nodes say to each other is nobody's business.
fn public_descriptors() -> anyhow::Result<Vec<u8>> {
    let mut set = prost_types::FileDescriptorSet::decode(pi_proto::FILE_DESCRIPTOR_SET)
        .context("the compiled-in descriptors do not decode")?;
    set.file.retain(|file| {
        let package = file.package();
        is_public(package) || package.starts_with("google.")
    });
    Ok(set.encode_to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reflection_shows_public_packages_only() {
        let set = prost_types::FileDescriptorSet::decode(&public_descriptors().unwrap()[..]).unwrap();
        let packages: Vec<_> = set.file.iter().map(|file| file.package()).collect();
        assert!(packages.contains(&"pi.secrets.v1"), "{packages:?}");
        assert!(!packages.contains(&"pi.raft.v1"), "{packages:?}");
    }

    /// Else an attempt without an answer is reported as an unknown outcome where nothing can have changed, or as nothing
    /// changed where something may have.
    #[test]
    fn exactly_the_methods_named_like_reads_are_marked_as_reads() {
        let set = prost_types::FileDescriptorSet::decode(&public_descriptors().unwrap()[..]).unwrap();
        let mut count = 0;
        for file in set.file.iter().filter(|file| file.package().starts_with("pi.")) {
            for (service, method) in file.service.iter().flat_map(|it| it.method.iter().map(move |m| (it, m)))
            {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let reads = ["Get", "List", "Watch", "Access", "Status", "Inspect", "Backup"];
                let reads = reads.iter().any(|name| method.name().starts_with(name));
                assert_eq!(
                    pi_proto::methods::only_reads(&path),
                    reads,
                    "{path}: idempotency_level in /proto"
                );
                count += 1;
            }
        }
        assert!(count > 20, "{count} methods");
    }
}
