//! The gRPC health service, and the first steps of a shutdown.
//!
//! The empty service name stands for the process, which is healthy unless an operator has drained
//! it. A service is healthy while the node can serve linearizable requests. Create and Access
//! report the KMS and the audit trail under their own names, because a restart fixes neither.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pi_proto::methods::PUBLIC_SERVICES;
use pi_runtime::shutdown::Shutdown;
use tokio::time::{sleep, sleep_until};
use tonic::service::Routes;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use super::Monitoring;
use crate::operations::Operations;
use crate::operations::members::lead::HANDING_OVER_MAX;

const CREATE: &str = "pi.secrets.v1.Secrets/Create";
const ACCESS: &str = "pi.secrets.v1.Secrets/Access";
/// How often a majority is asked to confirm this leader. Watches end without a recent confirmation.
const PROBE_EVERY: Duration = Duration::from_millis(500);
/// A read may need three round trips. Without a majority it fails sooner, at the majority timeout.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long gateways get to see NOT_SERVING before connections close.
const HEALTH_LEAD: Duration = Duration::from_millis(100);
/// The longest time from the request to stop until the listeners close.
pub(crate) const STOPPING_MAX: Duration = HEALTH_LEAD.saturating_add(HANDING_OVER_MAX);

/// The service and its reporter. At first only the process is healthy.
pub(crate) async fn service() -> (HealthReporter, Routes) {
    let (reporter, service) = tonic_health::server::health_reporter();
    set(&reporter, &[PUBLIC_SERVICES, &[CREATE, ACCESS]].concat(), false).await;
    (reporter, Routes::new(service))
}

/// Reports health until shutdown. Then hands over leadership and triggers `close`.
pub(crate) async fn run(
    monitoring: Arc<Monitoring>,
    mut reporter: HealthReporter,
    close: Shutdown,
) -> anyhow::Result<()> {
    let condition = report_condition(&monitoring.node, &reporter);
    monitoring
        .shutdown
        .run(futures::future::join(condition, report_leadership(&monitoring, &reporter)))
        .await;
    let names = [&[""], PUBLIC_SERVICES, &[CREATE, ACCESS]].concat();
    set(&reporter, &names, false).await;
    sleep(HEALTH_LEAD).await;
    // Hand over first. Otherwise the region would have no leader while open requests finish, and
    // for an election timeout after that.
    if let Err(failure) = monitoring.node.stop_leading().await {
        tracing::warn!(%failure, "cannot transfer leadership before shutdown");
    }
    // Ends the streams of health watchers, which would delay the shutdown until its timeout.
    for name in names {
        reporter.clear_service_status(name).await;
    }
    close.trigger();
    Ok(())
}

async fn report_leadership(monitoring: &Monitoring, reporter: &HealthReporter) {
    let node = &monitoring.node;
    let mut serving = false;
    loop {
        monitoring.leaders.observe(node.core.replica().leader().unwrap_or_default());
        if node.core.probe(Instant::now() + PROBE_TIMEOUT).await != serving {
            serving = !serving;
            set(reporter, PUBLIC_SERVICES, serving).await;
            tracing::info!(serving, "the node's gRPC health status changed");
        }
        sleep_until(node.core.ticks().next(PROBE_EVERY)).await;
    }
}

async fn report_condition(node: &Operations, reporter: &HealthReporter) {
    // The statuses that `service` set at the start. Only changes are set, because watchers are
    // notified of every call.
    let mut last = [true, false, false];
    loop {
        let now = node.condition();
        let states = [("", !now.is_drained), (CREATE, now.serves_creates()), (ACCESS, now.serves_accesses())];
        for ((name, serving), last) in states.into_iter().zip(&mut last) {
            if std::mem::replace(last, serving) != serving {
                set(reporter, &[name], serving).await;
            }
        }
        sleep_until(node.core.ticks().next(PROBE_EVERY)).await;
    }
}

async fn set(reporter: &HealthReporter, names: &[&str], serving: bool) {
    let status = if serving { ServingStatus::Serving } else { ServingStatus::NotServing };
    for name in names {
        reporter.set_service_status(name, status).await;
    }
}
