//! The gRPC services that the gateway serves itself: health and reflection.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use http::Uri;
use pi_net::monitor::{CheckResult, Monitored};
use pi_proto::methods::unknown_method;
use pi_proto::methods::{PUBLIC_SERVICES, is_public};
use pi_runtime::shutdown::Shutdown;
use prost::Message;
use prost_types::FileDescriptorSet;
use tonic::service::Routes;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::config::Reflection;

/// The path prefixes of these services.
pub(crate) const PACKAGES: [&str; 2] = ["/grpc.health.v1.", "/grpc.reflection."];
/// How often the health is evaluated for watches. A `Check` call evaluates it immediately.
const HEALTH_EVERY: Duration = Duration::from_millis(500);

/// The gRPC health service. It reports SERVING exactly when `/readyz` succeeds.
pub(crate) struct Health {
    reporter: HealthReporter,
    gateway: Arc<dyn Monitored>,
    reported: tokio::sync::Mutex<Option<ServingStatus>>,
}

impl Health {
    /// Evaluates the readiness checks. Watches get only changes.
    pub(crate) async fn update(&self) {
        let mut reported = self.reported.lock().await;
        let is_unready =
            self.gateway.checks().iter().any(|check| matches!(check.result, CheckResult::Unready(_)));
        let status = if is_unready { ServingStatus::NotServing } else { ServingStatus::Serving };

        if reported.replace(status) != Some(status) {
            for service in [""].iter().chain(PUBLIC_SERVICES) {
                self.reporter.set_service_status(service, status).await;
            }
        }
    }

    /// Keeps watches current. Returns after it has reported the shutdown.
    pub(crate) async fn follow(&self, shutdown: &Shutdown) {
        while shutdown.sleep(HEALTH_EVERY).await {
            self.update().await;
        }
        self.update().await;
    }

    /// Ends the health watches, which would otherwise delay the shutdown until its deadline.
    pub(crate) async fn end_watches(&self) {
        let mut reporter = self.reporter.clone();
        for service in [""].iter().chain(PUBLIC_SERVICES) {
            reporter.clear_service_status(service).await;
        }
    }
}

pub(crate) fn services(
    reflection: Reflection,
    gateway: Arc<dyn Monitored>,
) -> anyhow::Result<(Health, Routes)> {
    let (reporter, health) = tonic_health::server::health_reporter();
    let mut routes = Routes::new(health);
    if reflection == Reflection::On {
        let public = public_descriptors()?;
        let builder = || {
            tonic_reflection::server::Builder::configure()
                .register_file_descriptor_set(public.clone())
                .register_encoded_file_descriptor_set(pi_proto::ERROR_DETAILS_DESCRIPTOR_SET)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        };
        routes = routes
            .add_service(builder().build_v1().context("cannot build the gRPC reflection service v1")?)
            .add_service(
                builder().build_v1alpha().context("cannot build the gRPC reflection service v1alpha")?,
            );
    }
    let unknown = |uri: Uri| async move { unknown_method(uri.path()).into_http::<tonic::body::Body>() };
    let health = Health { reporter, gateway, reported: tokio::sync::Mutex::default() };
    Ok((health, routes.into_axum_router().fallback(unknown).into()))
}

/// The descriptors of the API, without those of the protocol between nodes.
fn public_descriptors() -> anyhow::Result<FileDescriptorSet> {
    let mut set = FileDescriptorSet::decode(pi_proto::FILE_DESCRIPTOR_SET)
        .context("cannot decode the built-in protobuf descriptors")?;
    set.file.retain(|file| is_public(file.package()) || file.package().starts_with("google."));
    Ok(set)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reflection_shows_public_packages_only() {
        let set = public_descriptors().unwrap();
        let packages: Vec<_> = set.file.iter().map(|file| file.package()).collect();
        assert!(packages.contains(&"pi.secrets.v1"), "{packages:?}");
        assert!(!packages.contains(&"pi.raft.v1"), "{packages:?}");
    }

    /// A wrong mark would report an unanswered read as an unknown outcome, or an unanswered write
    /// as "nothing changed".
    #[test]
    fn exactly_the_methods_named_like_reads_are_marked_as_reads() {
        let set = public_descriptors().unwrap();
        let mut count = 0;
        for file in set.file.iter().filter(|file| file.package().starts_with("pi.")) {
            for (service, method) in file.service.iter().flat_map(|it| it.method.iter().map(move |m| (it, m)))
            {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let reads = ["Get", "List", "Watch", "Access", "Status", "Inspect", "Backup"];
                let reads =
                    service.name() == "DryRuns" || reads.iter().any(|name| method.name().starts_with(name));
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
