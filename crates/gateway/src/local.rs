//! The gRPC services that the gateway serves itself: health and reflection.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::stream::{self, BoxStream, StreamExt as _};
use http::Uri;
use pi_net::monitor::{CheckResult, Monitored};
use pi_proto::methods::unknown_method;
use pi_proto::methods::{PUBLIC_SERVICES, is_public};
use pi_runtime::shutdown::Shutdown;
use prost::Message;
use prost_types::FileDescriptorSet;
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{self, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::config::Reflection;

/// The path prefixes of these services.
pub(crate) const PACKAGES: [&str; 2] = ["/grpc.health.v1.", "/grpc.reflection."];
/// How often the health is evaluated for watches. A `Check` call evaluates it immediately.
const HEALTH_EVERY: Duration = Duration::from_millis(500);

/// The gRPC health service. It reports SERVING exactly when `/readyz` succeeds.
///
/// `tonic_health`'s own service would end the watch of an unknown service with NOT_FOUND.
pub(crate) struct Health {
    gateway: Arc<dyn Monitored>,
    status: watch::Sender<ServingStatus>,
    ending: Shutdown,
}

impl Health {
    /// Evaluates the readiness checks. Watches get only changes.
    fn update(&self) {
        // Evaluated under the channel's lock, so that an older result cannot replace a newer one.
        self.status.send_if_modified(|reported| {
            let is_unready =
                self.gateway.checks().iter().any(|check| matches!(check.result, CheckResult::Unready(_)));
            let status = if is_unready { ServingStatus::NotServing } else { ServingStatus::Serving };
            std::mem::replace(reported, status) != status
        });
    }

    /// Keeps watches current. Returns after it has reported the shutdown.
    pub(crate) async fn follow(&self, shutdown: &Shutdown) {
        while shutdown.sleep(HEALTH_EVERY).await {
            self.update();
        }
        self.update();
    }

    /// Ends the health watches, which would otherwise delay the shutdown until its deadline.
    pub(crate) fn end_watches(&self) {
        self.ending.trigger();
    }
}

#[tonic::async_trait]
impl health_server::Health for Health {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        if !is_known(request.get_ref()) {
            return Err(Status::not_found("service not registered"));
        }
        self.update();
        Ok(Response::new(response(*self.status.borrow())))
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        if !is_known(request.get_ref()) {
            // As gRPC specifies, the call stays open.
            let unknown =
                stream::iter([Ok(response(ServingStatus::ServiceUnknown))]).chain(stream::pending());
            return Ok(Response::new(unknown.take_until(self.ending.requested()).boxed()));
        }

        self.update();
        let mut status = self.status.subscribe();
        status.mark_changed();
        let changes = stream::unfold((status, self.ending.clone()), |(mut status, ending)| async move {
            // `biased` checks for a new status first, so that a slow watcher still gets the last
            // status before the shutdown ends its stream.
            tokio::select! {
                biased;
                changed = status.changed() => changed.ok()?,
                () = ending.requested() => return None,
            }
            let next = response(*status.borrow_and_update());
            Some((Ok(next), (status, ending)))
        });
        Ok(Response::new(changes.boxed()))
    }
}

/// The empty name stands for the whole gateway.
fn is_known(request: &HealthCheckRequest) -> bool {
    request.service.is_empty() || PUBLIC_SERVICES.contains(&request.service.as_str())
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

pub(crate) fn services(
    reflection: Reflection,
    gateway: Arc<dyn Monitored>,
) -> anyhow::Result<(Arc<Health>, Routes)> {
    let status = watch::Sender::new(ServingStatus::NotServing);
    let health = Arc::new(Health { gateway, status, ending: Shutdown::new() });
    let mut routes = Routes::new(HealthServer::from_arc(Arc::clone(&health)));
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
